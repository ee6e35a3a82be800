//! Runs the accessors and the arithmetic of a path (manual, 9.16.2).
//!
//! A step gets one item, and runs the rest of the path on each item that it finds. The last step's items go to a
//! [`Sink`]. So only the operands of predicates and of signs are ever listed.

use std::cell::{Cell, OnceCell};

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, PathVar, Session, SqlJsonItem};
use rupg_types::{Chain, JSONPATH_LAST, JsonPath, Numeric, PathItem, PathOp, Value, oid};

use super::item::{Item, Scalar};
use crate::{
    StackGuard,
    functions::native::{
        self,
        json::{
            document::{Document, Kind},
            memory, normalize,
        },
    },
    interrupt,
};

/// Why a path ends early.
pub(super) enum Stop {
    /// The sink needs no more items.
    Found,
    /// The path does not fit the document, and the scope is silent.
    Failed,
    Error(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Error(error)
    }
}

pub(super) type Flow<T = ()> = Result<T, Stop>;

/// Collects the items of a path.
pub(super) struct Sink<'a> {
    pub items: Vec<Item<'a>>,
    /// The number of all items, also those that were not kept.
    pub count: usize,
    max_kept: usize,
    stops_at_first: bool,
    /// An array is added as its elements.
    unwraps_arrays: bool,
}

impl<'a> Sink<'a> {
    pub fn keeping(max_kept: usize) -> Self {
        Sink { items: Vec::new(), count: 0, max_kept, stops_at_first: false, unwraps_arrays: false }
    }

    /// Finds out whether there is an item. A strict path runs to its end, because it may still fail.
    pub fn existence(is_lax: bool) -> Self {
        Sink { stops_at_first: is_lax, ..Sink::keeping(0) }
    }

    fn add(&mut self, item: &Item<'a>) -> Flow {
        if self.unwraps_arrays && item.container(Kind::Array).is_some() {
            return item.members().try_for_each(|element| self.add_one(element));
        }
        self.add_one(item.clone())
    }

    fn add_one(&mut self, item: Item<'a>) -> Flow {
        interrupt::step(1)?;
        self.count += 1;
        if self.count <= self.max_kept {
            memory::push(&mut self.items, item)?;
        }
        if self.stops_at_first { Err(Stop::Found) } else { Ok(()) }
    }

    /// Returns the only item, if it is a number.
    fn single_number(&self) -> Result<Option<Numeric>> {
        let Some(item) = self.items.first().filter(|_| self.count == 1) else { return Ok(None) };
        Ok(if let Scalar::Number(number) = item.scalar()? { Some(number.into_owned()) } else { None })
    }
}

/// What the steps before a step have settled for it.
#[derive(Clone, Copy)]
pub(super) struct Scope<'s, 'a> {
    /// The value of `@`.
    pub current: &'s Item<'a>,
    /// The value of `last`.
    pub last_index: i64,
    /// A step finds nothing in an item of the wrong shape. That holds in the lax mode, and after `.**`.
    pub ignores_shape: bool,
    /// A path that does not fit the document ends with [`Stop::Failed`], and not with an error.
    pub is_silent: bool,
}

impl Scope<'_, '_> {
    pub fn fail(&self, state: SqlState, message: impl Into<String>) -> Stop {
        self.suppress(Error::new(state, message))
    }

    /// Converts an error. Only one about the data can be silenced, and not a cancel or a lack of memory.
    pub fn suppress(&self, error: Error) -> Stop {
        if self.is_silent && error.state().class() == "22" { Stop::Failed } else { Stop::Error(error) }
    }

    /// Ends a step whose item has the wrong shape.
    pub fn mismatch(&self, state: SqlState, message: &str) -> Flow {
        if self.ignores_shape { Ok(()) } else { Err(self.fail(state, message)) }
    }
}

/// The values of a path's variables.
pub(super) enum Variables<'a> {
    /// The fields of an object.
    Fields(Item<'a>),
    /// The arguments of PASSING, each with its item once that has been used.
    Passing(Vec<(&'a PathVar, OnceCell<Item<'a>>)>),
}

/// One run of a path.
pub(super) struct Executor<'a> {
    pub session: &'a dyn Session,
    path: &'a JsonPath,
    root: Item<'a>,
    variables: Variables<'a>,
    /// The session's time zone may convert between values with and without a zone.
    pub uses_time_zone: bool,
    /// The number of the next object that `.keyvalue()` makes.
    pub next_source: Cell<i64>,
}

impl<'a> Executor<'a> {
    pub fn new(
        target: Document<'a>,
        path: &'a JsonPath,
        variables: Variables<'a>,
        uses_time_zone: bool,
        session: &'a dyn Session,
    ) -> Self {
        let variable_sources = match &variables {
            Variables::Fields(_) => 1,
            Variables::Passing(arguments) => arguments.len() as i64,
        };
        let next_source = Cell::new(1 + variable_sources);
        Executor { session, path, root: Item::root(target, 0), variables, uses_time_zone, next_source }
    }

    pub fn is_lax(&self) -> bool {
        self.path.lax
    }

    /// Runs the path. Returns false if it fails silently; `sink` then has the items up to there.
    pub fn execute(&self, is_silent: bool, sink: &mut Sink<'a>) -> Result<bool> {
        let scope = Scope { current: &self.root, last_index: 0, ignores_shape: self.is_lax(), is_silent };
        match self.run(&self.path.expr, &self.root, &scope, sink) {
            Ok(()) | Err(Stop::Found) => Ok(true),
            Err(Stop::Failed) => Ok(false),
            Err(Stop::Error(error)) => Err(error),
        }
    }

    /// Returns whether the path has an item, or `None` if it fails silently.
    pub fn finds_item(&self, is_silent: bool) -> Result<Option<bool>> {
        let mut sink = Sink::existence(self.is_lax());
        let fits = self.execute(is_silent, &mut sink)?;
        Ok(fits.then_some(sink.count > 0))
    }

    /// Runs `steps` on `item`.
    pub fn run(&self, steps: &'a [PathItem], item: &Item<'a>, scope: &Scope<'_, 'a>, sink: &mut Sink<'a>) -> Flow {
        let Some((step, rest)) = steps.split_first() else { return sink.add(item) };
        let _guard = StackGuard::enter()?;

        let takes_arrays = match step {
            PathItem::Key(_) | PathItem::AnyKey | PathItem::Unary(PathOp::Filter, _) => false,
            PathItem::Method(method, _) => matches!(method, PathOp::Type | PathOp::Size),
            _ => true,
        };
        if takes_arrays || !self.is_lax() || item.container(Kind::Array).is_none() {
            return self.step(step, rest, item, scope, sink);
        }
        item.members().try_for_each(|element| self.step(step, rest, &element, scope, sink))
    }

    /// Runs `step` on `item`, and `rest` on each of its results.
    fn step(
        &self,
        step: &'a PathItem,
        rest: &'a [PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
        sink: &mut Sink<'a>,
    ) -> Flow {
        interrupt::step(1)?;
        match step {
            PathItem::AnyKey | PathItem::AnyArray => self.wildcard(step, rest, item, scope, sink),
            PathItem::Any { first, last } => self.descend([*first, *last], rest, item, scope, sink),
            PathItem::IndexArray(ranges) => self.subscripts(ranges, rest, item, scope, sink),
            PathItem::Unary(sign @ (PathOp::Plus | PathOp::Minus), operand) => {
                let operand = self.operand(operand, item, scope, usize::MAX)?;
                self.apply_sign(*sign, &operand.items, rest, scope, sink)
            }
            PathItem::Method(PathOp::KeyValue, _) => self.key_values(rest, item, scope, sink),
            _ => match self.single_result(step, item, scope)? {
                Some(result) => self.run(rest, &result, scope, sink),
                None => Ok(()),
            },
        }
    }

    /// Runs a step that has at most one result.
    fn single_result(&self, step: &'a PathItem, item: &Item<'a>, scope: &Scope<'_, 'a>) -> Flow<Option<Item<'a>>> {
        use PathOp::{Add, Div, Mod, Mul, Sub};

        match step {
            PathItem::Root => Ok(Some(self.root.clone())),
            PathItem::Current => Ok(Some(scope.current.clone())),
            PathItem::Last => Ok(Some(Item::integer(scope.last_index))),
            PathItem::Variable(name) => self.variable(name).map(Some).map_err(Stop::Error),
            PathItem::Key(key) => field(key, item, scope),
            PathItem::Method(method, arguments) => self.method(*method, arguments, item, scope),
            PathItem::Binary(operator @ (Add | Sub | Mul | Div | Mod), left, right) => {
                self.arithmetic(*operator, [left, right], item, scope).map(Some)
            }
            PathItem::Unary(PathOp::Filter, condition) => {
                let truth = self.test(condition, item, &Scope { current: item, ..*scope })?;
                Ok((truth == Some(true)).then(|| item.clone()))
            }
            PathItem::Binary(..) | PathItem::Unary(..) | PathItem::LikeRegex { .. } => {
                let truth = self.test(std::slice::from_ref(step), item, scope)?;
                Ok(Some(Item::computed(truth.map_or(SqlJsonItem::Null, SqlJsonItem::Bool))))
            }
            literal => Ok(Some(Item::Literal(literal))),
        }
    }

    /// Fails with 42704 if there is no such variable.
    fn variable(&self, name: &str) -> Result<Item<'a>> {
        let missing = || pg_error!(UNDEFINED_OBJECT, "could not find jsonpath variable \"{name}\"");
        let arguments = match &self.variables {
            Variables::Fields(fields) => {
                let value = fields.container(Kind::Object).and_then(|object| object.field(name));
                return value.map(|value| fields.at(value)).ok_or_else(missing);
            }
            Variables::Passing(arguments) => arguments,
        };

        interrupt::step(arguments.len())?;
        let at = arguments.iter().position(|(argument, _)| argument.name == name).ok_or_else(missing)?;
        let (argument, known) = &arguments[at];
        if let Some(item) = known.get() {
            return Ok(item.clone());
        }

        let item = match (argument.ty, &argument.value) {
            (oid::JSONB, Value::Text(text)) => Item::parse(text.as_str(), 1 + at as i64)?,
            (oid::JSON, Value::Text(text)) => Item::parse(normalize(text)?, 1 + at as i64)?,
            _ => Item::computed(self.convert_scalar(argument)?),
        };
        Ok(known.get_or_init(|| item).clone())
    }

    /// Runs `.*` or `[*]`.
    fn wildcard(
        &self,
        step: &PathItem,
        rest: &'a [PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
        sink: &mut Sink<'a>,
    ) -> Flow {
        let kind = if matches!(step, PathItem::AnyKey) { Kind::Object } else { Kind::Array };
        if item.container(kind).is_some() {
            item.members().try_for_each(|member| self.run(rest, &member, scope, sink))
        } else if kind == Kind::Object {
            let message = "jsonpath wildcard member accessor can only be applied to an object";
            scope.mismatch(SqlState::SQL_JSON_OBJECT_NOT_FOUND, message)
        } else if self.is_lax() {
            self.run(rest, item, scope, sink)
        } else {
            let message = "jsonpath wildcard array accessor can only be applied to an array";
            scope.mismatch(SqlState::SQL_JSON_ARRAY_NOT_FOUND, message)
        }
    }

    /// Runs `.**{first to last}`.
    fn descend(
        &self,
        [first, last]: [u32; 2],
        rest: &'a [PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
        sink: &mut Sink<'a>,
    ) -> Flow {
        let scope = &Scope { ignores_shape: true, ..*scope };
        if first == 0 {
            match self.run(rest, item, scope, sink) {
                // PostgreSQL forgets a silent failure at a container itself, but none below it.
                Err(Stop::Failed) if item.is_container() => {}
                outcome => outcome?,
            }
        }

        let wants_leaves = first == JSONPATH_LAST && last == JSONPATH_LAST;
        // The containers around the next item, each with the number of its members that have been visited.
        let mut open = Vec::from_iter((last > 0).then(|| (item.clone(), 0)));
        while let Some((container, visited)) = open.last_mut() {
            interrupt::step(1)?;
            let Some(member) = container.member(*visited) else {
                open.pop();
                continue;
            };
            *visited += 1;

            let level = open.len() as u32;
            if level >= first || (wants_leaves && !member.is_container()) {
                self.run(rest, &member, scope, sink)?;
            }
            if level < last && member.is_container() {
                memory::push(&mut open, (member, 0))?;
            }
        }
        Ok(())
    }

    /// Runs `[a, b to c]`. In the lax mode, any other item is an array of itself.
    fn subscripts(
        &self,
        ranges: &'a [(Chain, Option<Chain>)],
        rest: &'a [PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
        sink: &mut Sink<'a>,
    ) -> Flow {
        let array = item.container(Kind::Array);
        if array.is_none() && !self.is_lax() {
            let message = "jsonpath array accessor can only be applied to an array";
            return scope.mismatch(SqlState::SQL_JSON_ARRAY_NOT_FOUND, message);
        }

        let last_index = array.map_or(0, |array| array.len() as i64 - 1);
        let scope = &Scope { last_index, ..*scope };
        for (from, to) in ranges {
            let from = self.index(from, item, scope)?;
            let to = to.as_ref().map_or(Ok(from), |to| self.index(to, item, scope))?;
            if from < 0 || from > to || to > last_index {
                scope.mismatch(SqlState::INVALID_SQL_JSON_SUBSCRIPT, "jsonpath array subscript is out of bounds")?;
            }

            for at in from.max(0)..=to.min(last_index) {
                let element = array.map_or_else(|| item.clone(), |array| item.at(array.member(at as usize)));
                self.run(rest, &element, scope, sink)?;
            }
        }
        Ok(())
    }

    fn index(&self, subscript: &'a [PathItem], item: &Item<'a>, scope: &Scope<'_, 'a>) -> Flow<i64> {
        let mut sink = Sink::keeping(1);
        self.run(subscript, item, scope, &mut sink)?;

        let fail =
            |problem| scope.fail(SqlState::INVALID_SQL_JSON_SUBSCRIPT, format!("jsonpath array subscript {problem}"));
        let number = sink.single_number()?.ok_or_else(|| fail("is not a single numeric value"))?;
        let index = number.trunc(0).ok().and_then(|whole| i32::try_from(whole.to_decimal(0)?).ok());
        index.map(i64::from).ok_or_else(|| fail("is out of integer range"))
    }

    /// Returns the first `max_kept` items of an operand. In the lax mode, an array stands for its elements.
    pub fn operand(
        &self,
        steps: &'a [PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
        max_kept: usize,
    ) -> Flow<Sink<'a>> {
        let mut sink = Sink { unwraps_arrays: self.is_lax(), ..Sink::keeping(max_kept) };
        self.run(steps, item, scope, &mut sink)?;
        Ok(sink)
    }

    fn apply_sign(
        &self,
        sign: PathOp,
        operands: &[Item<'a>],
        rest: &'a [PathItem],
        scope: &Scope<'_, 'a>,
        sink: &mut Sink<'a>,
    ) -> Flow {
        for operand in operands {
            match operand.scalar()? {
                Scalar::Number(number) if sign == PathOp::Minus => {
                    self.run(rest, &Item::computed(SqlJsonItem::Numeric(number.negate())), scope, sink)?;
                }
                Scalar::Number(_) => self.run(rest, operand, scope, sink)?,
                // PostgreSQL passes over other items while it looks for the first result.
                _ if sink.stops_at_first && rest.is_empty() => {}
                _ => {
                    let message = format!("operand of unary jsonpath operator {} is not a numeric value", sign.name());
                    return Err(scope.fail(SqlState::SQL_JSON_NUMBER_NOT_FOUND, message));
                }
            }
        }
        Ok(())
    }

    fn arithmetic(
        &self,
        operator: PathOp,
        [left, right]: [&'a Chain; 2],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
    ) -> Flow<Item<'a>> {
        let left = self.operand(left, item, scope, 1)?;
        let right = self.operand(right, item, scope, 1)?;
        self.calculate(operator, [&left, &right], scope)
    }

    fn calculate(&self, operator: PathOp, [left, right]: [&Sink<'a>; 2], scope: &Scope<'_, 'a>) -> Flow<Item<'a>> {
        let number = |side: &str, operand: &Sink<'a>| {
            operand.single_number()?.map(Value::Numeric).ok_or_else(|| {
                let name = operator.name();
                let message = format!("{side} operand of jsonpath operator {name} is not a single numeric value");
                scope.fail(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, message)
            })
        };
        let operands = [number("left", left)?, number("right", right)?];

        // The `pg_proc.oid` of `numeric_add` and its kin.
        let function = match operator {
            PathOp::Add => 1724,
            PathOp::Sub => 1725,
            PathOp::Mul => 1726,
            PathOp::Div => 1727,
            _ => 1729,
        };
        match self.call(function, &[oid::NUMERIC; 2], oid::NUMERIC, &operands).map_err(|error| scope.suppress(error))? {
            Value::Numeric(result) => Ok(Item::computed(SqlJsonItem::Numeric(result))),
            _ => Err(Error::internal("arithmetic has no numeric result").into()),
        }
    }

    /// Calls a built-in function, whose arguments have the types `types`.
    pub fn call(&self, function: u32, types: &[u32], result: u32, arguments: &[Value]) -> Result<Value> {
        let call = Call { session: self.session, args: types, ret: result, variadic: false, want: None };
        native::body(function).call(&call, arguments)
    }
}

/// Runs `.key`.
fn field<'a>(key: &str, item: &Item<'a>, scope: &Scope<'_, 'a>) -> Flow<Option<Item<'a>>> {
    const STATE: SqlState = SqlState::SQL_JSON_MEMBER_NOT_FOUND;

    interrupt::step(key.len() / 16)?;
    let Some(object) = item.container(Kind::Object) else {
        return scope.mismatch(STATE, "jsonpath member accessor can only be applied to an object").map(|()| None);
    };
    match object.field(key) {
        None if !scope.ignores_shape => Err(scope.fail(STATE, format!("JSON object does not contain key \"{key}\""))),
        value => Ok(value.map(|value| item.at(value))),
    }
}

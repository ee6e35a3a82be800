//! Expressions: natively where Arrow computes the same, otherwise one function of `pg` for the whole tree above the columns it reads.

use std::sync::Arc;

use arrow::datatypes::DataType;
use catalog::{
    access::SequenceUse,
    error::SqlResult,
    types::{ColumnType, PgType, numeric::MAX_PRECISION},
};
use datafusion::{
    common::ScalarValue,
    functions::core::expr_fn::coalesce,
    logical_expr::{Expr as Df, Like, Operator, Volatility, cast, expr::InList, is_null, lit, not, when},
};
use pg::{
    Computation, Value,
    tree::{self, BoolOp, BoolTest, Expr, ExprKind, Func, FuncForm, Var},
};

use super::{
    Binder, arithmetic, compare,
    function::{self, Work},
    held::{Held, data_type, fixed, form_of, unified},
    next_value, planned, refused,
};

/// The digits that integers need.
fn integer_digits(pg_type: PgType) -> Option<u8> {
    Some(match pg_type {
        PgType::Int2 => 5,
        PgType::Int4 => 10,
        PgType::Int8 => 19,
        _ => return None,
    })
}

fn truth(expr: Df) -> Held {
    Held { expr, form: PgType::Bool.plain() }
}

impl Binder<'_> {
    /// A condition of which only TRUE counts.
    pub(super) fn condition(&mut self, expr: &Expr) -> SqlResult<Df> {
        match &expr.kind {
            ExprKind::Bool(BoolOp::And, parts) => {
                let parts = parts.iter().map(|part| self.condition(part)).collect::<SqlResult<Vec<_>>>()?;
                Ok(parts.into_iter().reduce(Df::and).unwrap_or_else(|| lit(true)))
            }
            ExprKind::Bool(BoolOp::Not, parts) => match &parts[..] {
                [Expr { kind: ExprKind::SubLink(subquery), .. }] => match self.excluded(subquery)? {
                    Some(condition) => Ok(condition),
                    None => Ok(self.scalar(expr)?.expr),
                },
                _ => Ok(self.scalar(expr)?.expr),
            },
            ExprKind::SubLink(subquery) => match self.included(subquery)? {
                Some(condition) => Ok(condition),
                None => Ok(self.scalar(expr)?.expr),
            },
            _ => Ok(self.scalar(expr)?.expr),
        }
    }

    /// What a step below has computed.
    fn done(&self, expr: &Expr) -> Option<Held> {
        let level = self.levels.last()?;
        level.done.iter().find(|(known, _)| known.ty == expr.ty && known.same(expr)).map(|(_, held)| held.clone())
    }

    /// Two copies of the expression may have different values.
    pub(super) fn is_volatile(&self, expr: &Expr) -> bool {
        self.context.statement.recall_functions();
        pg::is_volatile(expr)
    }

    fn scalars(&mut self, exprs: &[Expr]) -> SqlResult<Vec<Held>> {
        exprs.iter().map(|expr| self.scalar(expr)).collect()
    }

    /// An expression.
    pub(super) fn scalar(&mut self, expr: &Expr) -> SqlResult<Held> {
        if let Some(held) = self.done(expr) {
            return Ok(held);
        }
        let native = match &expr.kind {
            ExprKind::Const(value) => Some(Held::constant(value, expr.ty)?),
            ExprKind::Var(_) if let Some(var) = pg::locators::read_by(expr) => {
                let level = self.levels.last().filter(|level| var.levels_up == 0 && !level.grouped);
                let locator = level.and_then(|level| level.locators.get(var.relation)?.clone());
                Some(locator.ok_or_else(|| refused("ctid in this place"))?)
            }
            ExprKind::Var(var) => Some(self.column(*var)?),
            ExprKind::SubColumn(at) => Some(self.sub.get(*at).cloned().ok_or_else(|| refused("this column"))?),
            ExprKind::CaseTest => Some(self.cases.last().cloned().ok_or_else(|| refused("this value"))?),
            // An integer and an oid have the same bits, in columns of different types.
            ExprKind::Relabel(inner, _)
                if (tree::base_type(inner.ty) == pg::oid::INT4) == (tree::base_type(expr.ty) == pg::oid::INT4) =>
            {
                let inner = self.scalar(inner)?;
                Some(inner.in_form(relabelled(inner.form, form_of(expr.ty)?)))
            }
            ExprKind::Bool(op, parts) => Some(truth(self.logic(*op, parts)?)),
            ExprKind::NullTest(inner, is) if !is_row(inner.ty) => {
                let inner = self.scalar(inner)?.expr;
                Some(truth(if *is { is_null(inner) } else { inner.is_not_null() }))
            }
            ExprKind::BooleanTest(inner, test) => {
                let inner = Box::new(self.scalar(inner)?.expr);
                Some(truth(match test {
                    BoolTest::IsTrue => Df::IsTrue(inner),
                    BoolTest::IsNotTrue => Df::IsNotTrue(inner),
                    BoolTest::IsFalse => Df::IsFalse(inner),
                    BoolTest::IsNotFalse => Df::IsNotFalse(inner),
                    BoolTest::IsUnknown => Df::IsUnknown(inner),
                    BoolTest::IsNotUnknown => Df::IsNotUnknown(inner),
                }))
            }
            ExprKind::SubLink(subquery) => Some(self.subquery(subquery, expr.ty)?),
            // Each WHEN gets a copy of the operand.
            ExprKind::Case(case) if !case.arg.as_deref().is_some_and(|operand| self.is_volatile(operand)) => {
                Some(self.case(case, expr.ty)?)
            }
            // DataFusion writes each part but the last twice, so nested ones would double with each level.
            ExprKind::Coalesce(parts)
                if !parts.iter().rev().skip(1).any(|part| has_coalesce(part) || self.is_volatile(part)) =>
            {
                let (parts, form) = unified(self.scalars(parts)?, expr.ty)?;
                Some(Held { expr: coalesce(parts.into_iter().map(|part| part.expr).collect()), form })
            }
            ExprKind::Distinct { not, args, .. } => match &args[..] {
                [a, b] => compare::distinct(*not, &self.scalar(a)?, &self.scalar(b)?).map(truth),
                _ => None,
            },
            ExprKind::ScalarArrayOp { func, any, args } => self.listed(*func, *any, args)?.map(truth),
            ExprKind::Func(call) => self.call(call, expr.ty)?,
            ExprKind::Agg(_) | ExprKind::Window(_) | ExprKind::Grouping(_) => return Err(refused("this aggregate")),
            _ => None,
        };
        match native {
            Some(held) => Ok(held),
            None => self.computed(expr),
        }
    }

    fn logic(&mut self, op: BoolOp, parts: &[Expr]) -> SqlResult<Df> {
        let mut parts = self.scalars(parts)?.into_iter().map(|part| part.expr);
        let first = parts.next().unwrap_or_else(|| lit(true));
        Ok(match op {
            BoolOp::Not => not(first),
            BoolOp::And => parts.fold(first, Df::and),
            BoolOp::Or => parts.fold(first, Df::or),
        })
    }

    /// A column of this query or of one around it.
    fn column(&self, var: Var) -> SqlResult<Held> {
        let at = self.levels.len().checked_sub(1 + var.levels_up).ok_or_else(|| refused("this column"))?;
        let level = &self.levels[at];
        // A subquery in FROM sees what is around its query, and with LATERAL what stands beside it: that no plan of columns has.
        if self.levels.get(at + 1).is_some_and(|inner| inner.in_from) {
            return Err(refused("LATERAL"));
        }
        let place = usize::try_from(var.attnum - 1).map_err(|_| refused("a whole row or a system column"))?;
        let held = match level.grouped {
            false => level.relations.get(var.relation).and_then(|columns| columns.get(place)).cloned(),
            // Of a group only its keys are known.
            true => {
                let own = Var { levels_up: 0, ..var };
                let known = level.done.iter().find(|(known, _)| known.kind == ExprKind::Var(own));
                known.map(|(_, held)| held.clone())
            }
        };
        let held = held.ok_or_else(|| refused("this column"))?;
        if var.levels_up == 0 {
            return Ok(held);
        }
        match held.expr {
            Df::Column(column) => {
                let field = super::held::field(&column.name, held.form);
                Ok(Held { expr: Df::OuterReferenceColumn(field, column), form: held.form })
            }
            _ => Err(refused("this column of an outer query")),
        }
    }

    fn case(&mut self, case: &tree::Case, oid: u32) -> SqlResult<Held> {
        let operand = case.arg.as_deref().map(|operand| self.scalar(operand)).transpose()?;
        let has_operand = operand.is_some();
        self.cases.extend(operand);
        let conditions: SqlResult<Vec<Held>> = case.whens.iter().map(|(when, _)| self.scalar(when)).collect();
        if has_operand {
            self.cases.pop();
        }
        let results = case.whens.iter().map(|(_, then)| then).chain([&*case.default]);
        let results = results.map(|result| self.scalar(result)).collect::<SqlResult<Vec<_>>>()?;
        let (mut results, form) = unified(results, oid)?;
        let default = results.pop().ok_or_else(|| refused("an empty CASE"))?;
        let mut branches = conditions?.into_iter().zip(results);
        let (first, then) = branches.next().ok_or_else(|| refused("an empty CASE"))?;
        let mut built = when(first.expr, then.expr);
        for (condition, then) in branches {
            built = built.when(condition.expr, then.expr);
        }
        Ok(Held { expr: built.otherwise(default.expr).map_err(planned)?, form })
    }

    /// `x = ANY (list)` and `x <> ALL (list)`, of a list that is written out.
    fn listed(&mut self, function: u32, any: bool, args: &[Expr]) -> SqlResult<Option<Df>> {
        let negated = match (compare::operator(function), any) {
            (Some(Operator::Eq), true) => false,
            (Some(Operator::NotEq), false) => true,
            _ => return Ok(None),
        };
        let [value, list] = args else { return Ok(None) };
        let items: Vec<Held> = match &list.kind {
            ExprKind::Array { elements, multidims: false, .. } => self.scalars(elements)?,
            ExprKind::Const(Value::Array(array)) => {
                let Some(element) = pg::types::row(list.ty).map(|row| row.elem) else { return Ok(None) };
                let constant = |item: &Option<Value>| Held::constant(item.as_ref().unwrap_or(&Value::Null), element);
                array.values.iter().map(constant).collect::<SqlResult<_>>()?
            }
            _ => return Ok(None),
        };
        let value = self.scalar(value)?;
        let mut side = None;
        let mut list = Vec::with_capacity(items.len());
        for item in &items {
            let Some((left, right)) = compare::pair(&value, item) else { return Ok(None) };
            // All items are compared with one form of the value.
            if side.get_or_insert_with(|| left.clone()) != &left {
                return Ok(None);
            }
            list.push(right);
        }
        let Some(side) = side else { return Ok(Some(lit(negated))) };
        Ok(Some(Df::InList(InList { expr: Box::new(side), list, negated })))
    }

    /// A function that Arrow has.
    fn call(&mut self, call: &Func, oid: u32) -> SqlResult<Option<Held>> {
        if tree::function(call.oid).is_none() {
            self.context.statement.recall_functions();
        }
        let Some(known) = tree::function(call.oid) else { return Ok(None) };
        if call.retset {
            return Err(refused("a set in an expression"));
        }
        if let (Some(distance), [a, b]) = (pg::extensions::distance(known.body), &call.args[..])
            && [a, b].iter().all(|operand| pg::types::is_of_extension(operand.ty))
        {
            let form = PgType::Float8.plain();
            let expr = function::call(known.body, Work::Distance(distance), self.scalars(&call.args)?, form);
            return Ok(Some(Held { expr, form }));
        }
        if let ("nextval", [sequence]) = (known.name, &call.args[..]) {
            return self.next_value(sequence).map(Some);
        }
        if let ([a, b], Some(operator)) = (&call.args[..], compare::operator(call.oid)) {
            return Ok(compare::compared(operator, &self.scalar(a)?, &self.scalar(b)?).map(truth));
        }
        if let (
            "textlike" | "textnlike" | "bpcharlike" | "bpcharnlike" | "texticlike" | "texticnlike",
            [text, pattern],
        ) = (known.body, &call.args[..])
        {
            return self.like(known.body, text, pattern);
        }
        let is_cast = matches!(call.form, FuncForm::ExplicitCast | FuncForm::ImplicitCast);
        if let (true, [inner]) = (is_cast, &call.args[..]) {
            let inner = self.scalar(inner)?;
            return Ok(widened(&inner, form_of(oid)?));
        }
        let FuncForm::Operator(_) = call.form else { return Ok(None) };
        let operator = match tree::operator(call.oid) {
            Some("+") => Operator::Plus,
            Some("-") => Operator::Minus,
            Some("*") => Operator::Multiply,
            Some("/") => Operator::Divide,
            Some("%") => Operator::Modulo,
            _ => return Ok(None),
        };
        let [a, b] = &call.args[..] else { return Ok(None) };
        let (a, b) = (self.scalar(a)?, self.scalar(b)?);
        arithmetic(operator, &a, &b, form_of(oid)?)
    }

    /// nextval of a sequence that is known.
    fn next_value(&mut self, sequence: &Expr) -> SqlResult<Held> {
        let oid = sequence.as_const().and_then(Value::as_i64).and_then(|oid| u32::try_from(oid).ok());
        let named = oid.and_then(|oid| self.context.statement.names().relation(oid));
        let (schema, name) = named.ok_or_else(|| refused("nextval of a sequence that is computed"))?;
        let sequence = self.context.catalog.resolve_sequence(Some(schema), name)?.clone();
        let written = self.context.statement.write().and_then(|write| pg::oids::id_of(write.table));
        self.context.catalog.check_sequence(&sequence, SequenceUse::Next(written.as_slice()))?;
        Ok(Held { expr: next_value::call(sequence), form: PgType::Int8.plain() })
    }

    /// LIKE with a pattern that is known; one that ends in the escape character is an error that `pg` reports.
    fn like(&mut self, body: &str, text: &Expr, pattern: &Expr) -> SqlResult<Option<Held>> {
        let Some(Value::Text(known)) = pattern.as_const() else { return Ok(None) };
        if known.chars().rev().take_while(|letter| *letter == '\\').count() % 2 == 1
            || (body.contains("ic") && !known.is_ascii())
        {
            return Ok(None);
        }
        let text = self.scalar(text)?;
        // The text of a char(n) has its blanks.
        if text.form.pg_type == PgType::Bpchar || body.contains("ic") {
            return Ok(None);
        }
        let like = Like {
            negated: body.contains("nlike"),
            expr: Box::new(text.expr),
            pattern: Box::new(lit(known.clone())),
            escape_char: None,
            case_insensitive: false,
        };
        Ok(Some(truth(Df::Like(like))))
    }

    /// One function for a whole tree: its arguments are what no function computes.
    fn computed(&mut self, expr: &Expr) -> SqlResult<Held> {
        self.context.statement.recall_functions();
        let (volatility, asks) = tree::behaviour(expr);
        if asks {
            return Err(refused("a function that asks the session"));
        }
        let form = form_of(expr.ty)?;
        let mut leaves = Leaves { binder: self, found: Vec::new() };
        let mut tree = expr.clone();
        leaves.take(&mut tree)?;
        let found = leaves.found;
        let columns = found.iter().map(|(leaf, _)| tree::column("", leaf.ty, leaf.typmod)).collect();
        let text = text_of(&tree);
        let computation = Computation::of_values(vec![tree], columns, self.context.statement, self.context.facts)?;
        let volatility = match volatility {
            tree::Volatility::Volatile => Volatility::Volatile,
            // Within one run they give one value.
            _ => Volatility::Immutable,
        };
        let arguments = found.into_iter().map(|(_, held)| held).collect();
        let work = Work::Computed(Arc::new(computation), text);
        Ok(Held { expr: function::called(name_of(expr), work, arguments, form, volatility), form })
    }
}

/// Takes what an expression reads out of it, and leaves columns of one row in its place.
pub(super) struct Leaves<'a, 'b> {
    pub binder: &'a mut Binder<'b>,
    pub found: Vec<(Expr, Held)>,
}

impl Leaves<'_, '_> {
    pub fn take(&mut self, expr: &mut Expr) -> SqlResult<()> {
        let mut failed = None;
        // CASE and casts of arrays have such values of their own.
        let is_own = |kind: &ExprKind| match kind {
            ExprKind::Case(case) => case.arg.is_some(),
            kind => matches!(kind, ExprKind::ArrayCoerce { .. } | ExprKind::FieldStore(_)),
        };
        let has_own = expr.find(0, &mut |expr, _| is_own(&expr.kind).then_some(())).is_some();
        if has_own && !self.binder.cases.is_empty() {
            return Err(refused("such an expression in a CASE"));
        }
        expr.each_mut(0, &mut |expr, depth| {
            if failed.is_some() {
                return true;
            }
            let is_leaf = (matches!(expr.kind, ExprKind::CaseTest) && !has_own)
                || matches!(expr.kind, ExprKind::Var(_) | ExprKind::SubLink(_) | ExprKind::SubColumn(_))
                || self.binder.done(expr).is_some();
            if !is_leaf || depth > 0 {
                return false;
            }
            let known = self.found.iter().position(|(known, _)| known.ty == expr.ty && known.same(expr));
            let at = match known {
                Some(at) => at,
                None => match self.binder.scalar(expr) {
                    Ok(held) => {
                        self.found.push((expr.clone(), held));
                        self.found.len() - 1
                    }
                    Err(error) => {
                        failed = Some(error);
                        return true;
                    }
                },
            };
            let attnum = i16::try_from(at + 1).unwrap_or(i16::MAX);
            expr.kind = ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 });
            true
        });
        failed.map_or(Ok(()), Err)
    }
}

/// A text that no expression of another meaning has.
fn text_of(expr: &Expr) -> String {
    let mut expr = expr.clone();
    expr.each_mut(0, &mut |expr, _| {
        expr.location = None;
        false
    });
    format!("{expr:?}")
}

/// For EXPLAIN.
fn name_of(expr: &Expr) -> &'static str {
    match &expr.kind {
        ExprKind::Func(call) => tree::function(call.oid).map_or("function", |known| known.name),
        ExprKind::CoerceViaIo(..) => "cast",
        _ => "expression",
    }
}

fn has_coalesce(expr: &Expr) -> bool {
    expr.find(0, &mut |expr, depth| (depth == 0 && matches!(expr.kind, ExprKind::Coalesce(_))).then_some(())).is_some()
}

fn is_row(oid: u32) -> bool {
    oid == pg::oid::RECORD || pg::types::row(oid).is_some_and(|row| row.kind == b'c')
}

/// The form of a value that is taken for one of another type of the same bytes.
fn relabelled(from: ColumnType, to: ColumnType) -> ColumnType {
    let same = from.pg_type == to.pg_type && from.pg_type == PgType::Numeric;
    if same { from } else { to }
}

/// A cast that loses nothing, which Arrow makes.
fn widened(inner: &Held, to: ColumnType) -> Option<Held> {
    let from = inner.form.pg_type;
    let cast_to = |form: ColumnType| Held { expr: cast(inner.expr.clone(), data_type(form)), form };
    match (from, to.pg_type) {
        (PgType::Int2, PgType::Int4 | PgType::Int8)
        | (PgType::Int4, PgType::Int8)
        | (PgType::Int2 | PgType::Int4 | PgType::Int8, PgType::Float8)
        | (PgType::Float4, PgType::Float8) => Some(cast_to(to)),
        (integer, PgType::Numeric) => integer_digits(integer).map(|digits| cast_to(fixed(digits, 0))),
        // char(n) is held without its blanks, which the cast takes off.
        (PgType::Bpchar, PgType::Text | PgType::Varchar) if inner.form.max_characters().is_some() => {
            Some(Held { expr: inner.expr.clone(), form: to })
        }
        _ => None,
    }
}

/// `+ - * / %` of numbers, with PostgreSQL's errors.
fn arithmetic(operator: Operator, a: &Held, b: &Held, gives: ColumnType) -> SqlResult<Option<Held>> {
    let is = |wanted: fn(PgType) -> bool| wanted(a.form.pg_type) && wanted(b.form.pg_type) && wanted(gives.pg_type);
    let form = if is(PgType::is_integer) || is(|found| matches!(found, PgType::Float4 | PgType::Float8)) {
        gives
    } else {
        let (Some((p, s)), Some((q, t))) = (a.form.precision_scale(), b.form.precision_scale()) else {
            return Ok(None);
        };
        match operator {
            Operator::Plus | Operator::Minus if (p - s).max(q - t) + s.max(t) < MAX_PRECISION => {
                fixed((p - s).max(q - t) + s.max(t) + 1, s.max(t))
            }
            Operator::Multiply if s + t <= MAX_PRECISION => fixed(p.saturating_add(q).min(MAX_PRECISION), s + t),
            // A quotient has as many digits as PostgreSQL finds right for each value.
            _ => return Ok(None),
        }
    };
    let (left, right) = (data_type(a.form), data_type(b.form));
    let computed = arithmetic::call(operator, a.expr.clone(), b.expr.clone(), &left, &right).map_err(planned)?;
    // Arrow's decimals of the result have all digits that there are.
    let expr = if form.pg_type == PgType::Numeric || form.pg_type.is_integer() {
        cast(computed, data_type(form))
    } else {
        computed
    };
    Ok(Some(Held { expr, form }))
}

/// NULL as a truth value.
pub(super) fn unknown() -> Df {
    Df::Literal(ScalarValue::Boolean(None), None)
}

/// The type of rows in a count.
pub(super) const COUNT: DataType = DataType::Int64;

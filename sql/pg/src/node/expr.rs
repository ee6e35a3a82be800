//! Scalar expressions. Each node knows its type, its collation and where it stands in the statement's text.

use rupg_types::{Value, oid};

use super::{IsJson, JsonCtor, JsonExpr, JsonTable, JsonValue, Query, SortGroup, XmlExpr, XmlTable};
use crate::{interrupt, size::value_bytes};

/// A typed expression. Two are equal if they compute the same: positions, derived collations and the
/// forms of casts do not count.
#[derive(Debug)]
pub struct Expr {
    /// The operation and its operands.
    pub kind: ExprKind,
    /// The type of the result.
    pub ty: u32,
    /// The type modifier of the result, or −1.
    pub typmod: i32,
    /// The collation of the result. It is 0 if the type has none, or if the operands' collations conflict.
    pub collation: u32,
    /// The collation under which a call, comparison, aggregate or window function treats its operands. It is 0 if no
    /// operand has one, or if they conflict.
    pub input_collation: u32,
    /// The byte offset of the node's own token, such as its operator. See also [`Expr::place`].
    pub location: Option<usize>,
}

impl Expr {
    /// Estimates the bytes of this node, without its operands.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        size_of::<Expr>() + if let ExprKind::Const(value) = &self.kind { value_bytes(value) } else { 0 }
    }
}

/// Inside of [`interrupt::abortable`], a copy checks for a cancel and for memory.
impl Clone for Expr {
    fn clone(&self) -> Self {
        interrupt::allocate_or_abort(self.own_bytes());
        Expr { kind: self.kind.clone(), ..*self }
    }
}

impl PartialEq for Expr {
    fn eq(&self, other: &Expr) -> bool {
        use ExprKind::{ArrayCoerce, CoerceToDomain, CoerceViaIo, Const, ConvertRow, Func, Relabel, Row};
        (self.ty, self.typmod) == (other.ty, other.typmod)
            && match (&self.kind, &other.kind) {
                (Const(a), Const(b)) => is_identical(a, b),
                (Func(a), Func(b)) => (a.oid, a.variadic, &a.args) == (b.oid, b.variadic, &b.args),
                (Relabel(a, _), Relabel(b, _))
                | (CoerceViaIo(a, _), CoerceViaIo(b, _))
                | (CoerceToDomain(a, _), CoerceToDomain(b, _))
                | (ConvertRow(a, _), ConvertRow(b, _)) => a == b,
                (ArrayCoerce { .. }, ArrayCoerce { .. }) => self.children().into_iter().eq(other.children()),
                (Row(a, _), Row(b, _)) => a == b,
                (a, b) => a == b,
            }
    }
}

/// Returns whether one constant can stand for another. Unlike for `==`, NaN is the same as NaN, and 0 differs from −0.
fn is_identical(one: &Value, other: &Value) -> bool {
    fn are_identical<'a>(one: impl Iterator<Item = &'a Value>, other: impl Iterator<Item = &'a Value>) -> bool {
        one.zip(other).all(|(a, b)| is_identical(a, b))
    }

    match (one, other) {
        (Value::Float4(a), Value::Float4(b)) => a.to_bits() == b.to_bits(),
        (Value::Float8(a), Value::Float8(b)) => a.to_bits() == b.to_bits(),
        (Value::Array(a), Value::Array(b)) => {
            let [left, right] =
                [a, b].map(|array| array.values.iter().map(|item| item.as_ref().unwrap_or(&Value::Null)));
            a.dims == b.dims && a.values.len() == b.values.len() && are_identical(left, right)
        }
        (Value::Record(a), Value::Record(b)) => {
            (&a.types, &a.names) == (&b.types, &b.names) && are_identical(a.values.iter(), b.values.iter())
        }
        (Value::Range(a), Value::Range(b)) => is_same_range(a, b),
        (Value::Multirange(a), Value::Multirange(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_range(a, b))
        }
        _ => one == other,
    }
}

fn is_same_range(one: &rupg_types::Range, other: &rupg_types::Range) -> bool {
    one.flags == other.flags && is_identical(&one.lower, &other.lower) && is_identical(&one.upper, &other.upper)
}

/// What an expression computes.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    /// A constant. A literal of type `unknown` is a `Value::Text` or NULL.
    Const(Value),
    /// `$n`, counted from 1. Variables of routines are parameters too.
    Param(usize),
    /// A column, or a whole row.
    Var(Var),
    /// A call of a function, an operator or a cast function.
    Func(Func),
    /// `name => value` among the arguments of a call. Finishing a statement puts the arguments in order.
    NamedArg(Box<NamedArg>),
    /// A cast that leaves the value as it is.
    Relabel(Box<Expr>, CastForm),
    /// A cast by way of the text form.
    CoerceViaIo(Box<Expr>, CastForm),
    /// A cast of an array, element by element.
    ArrayCoerce {
        /// The array.
        arg: Box<Expr>,
        /// The cast of one element, which it reads as [`ExprKind::CaseTest`].
        element: Box<Expr>,
        /// Whether the statement spells the cast out.
        form: CastForm,
    },
    /// A cast from a domain's base type to the domain. It checks the domain's constraints.
    CoerceToDomain(Box<Expr>, CastForm),
    /// A cast of a table's row to the row type of an ancestor table. Fields are matched by name.
    ConvertRow(Box<Expr>, CastForm),
    /// `operand COLLATE name`, with the collation's oid. Lowering removes it.
    Collate(Box<Expr>, u32),
    /// `VALUE` in the constraint of a domain.
    DomainValue,
    /// `DEFAULT` in place of a written value. The rewriter replaces it.
    Default,
    /// `merge_action()` in RETURNING. The rewriter replaces it with the column [`super::MERGE_ACTION_ATTNUM`].
    MergeAction,
    /// Reads or replaces a part of an array, of a `jsonb` value, or of another type that takes subscripts.
    Subscript(Box<Subscript>),
    /// AND, OR or NOT.
    Bool(BoolOp, Vec<Expr>),
    /// IS NULL if the flag is set, else IS NOT NULL.
    NullTest(Box<Expr>, bool),
    /// IS TRUE and its relatives.
    BooleanTest(Box<Expr>, BoolTest),
    /// CASE.
    Case(Case),
    /// The value that the nearest enclosing node supplies: the operand of CASE, an element under a cast, the part that
    /// an assignment replaces, or the current item of JSON_TABLE.
    CaseTest,
    /// COALESCE.
    Coalesce(Vec<Expr>),
    /// GREATEST or LEAST.
    MinMax {
        /// True for GREATEST.
        greatest: bool,
        /// The function behind the type's `<`, or 0 if it has none.
        less: u32,
        /// The candidates.
        args: Vec<Expr>,
    },
    /// NULLIF.
    NullIf {
        /// The oid of the `=` operator.
        operator: u32,
        /// The operator's function.
        equal: u32,
        /// The two operands.
        args: Vec<Expr>,
    },
    /// IS DISTINCT FROM.
    Distinct {
        /// The oid of the `=` operator.
        operator: u32,
        /// The operator's function.
        equal: u32,
        /// True for IS NOT DISTINCT FROM.
        not: bool,
        /// The two operands.
        args: Vec<Expr>,
    },
    /// Compares a value with the elements of an array.
    ScalarArrayOp {
        /// The oid of the operator.
        operator: u32,
        /// The operator's function.
        func: u32,
        /// True for ANY, false for ALL.
        any: bool,
        /// The value and the array.
        args: Vec<Expr>,
    },
    /// A row constructor. Its type is `record`, or a composite type that it was cast to in the given form.
    Row(Vec<Expr>, CastForm),
    /// A row with named fields, such as the whole row of a join.
    JoinRow(Box<JoinRow>),
    /// Orders two rows field by field.
    RowCompare(Box<RowCompare>),
    /// An array constructor.
    Array {
        /// The type of the innermost elements.
        element: u32,
        /// True if `elements` are arrays themselves.
        multidims: bool,
        /// The items between the brackets.
        elements: Vec<Expr>,
    },
    /// A keyword such as CURRENT_DATE.
    SqlValue(SqlValue),
    /// One field of a row, counted from 0 among the fields that are not dropped.
    FieldSelect(Box<Expr>, usize),
    /// A row with some fields replaced.
    FieldStore(Box<FieldStore>),
    /// An aggregate call.
    Agg(Box<Aggref>),
    /// A call with OVER.
    Window(Box<WindowFunc>),
    /// GROUPING.
    Grouping(Box<GroupingFunc>),
    /// A subquery.
    SubLink(Box<SubLink>),
    /// In [`SubLink::test`], a column of the subquery's row, counted from 0.
    SubColumn(usize),
    /// An operand of an SQL/JSON function, with its FORMAT.
    JsonValue(Box<JsonValue>),
    /// An SQL/JSON constructor.
    JsonCtor(Box<JsonCtor>),
    /// IS JSON.
    IsJson(Box<IsJson>),
    /// An SQL/JSON query function.
    JsonExpr(Box<JsonExpr>),
    /// JSON_TABLE. It has type `record`, and is the only call of a [`super::FromFunction`].
    JsonTable(Box<JsonTable>),
    /// An SQL/XML function.
    Xml(Box<XmlExpr>),
    /// XMLTABLE. It has type `record`, and is the only call of a [`super::FromFunction`].
    XmlTable(Box<XmlTable>),
    /// The condition CURRENT OF. The rewriter replaces it.
    CurrentOf(Box<CurrentOf>),
}

/// A reference to a column of a relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Var {
    /// The relation's position in [`Query::relations`].
    pub relation: usize,
    /// The position among the visible columns, from 1. The whole row is 0, and system columns are negative.
    pub attnum: i16,
    /// How many queries out the relation is.
    pub levels_up: usize,
}

/// A call of a plain function.
#[derive(Clone, Debug, PartialEq)]
pub struct Func {
    /// The function's oid.
    pub oid: u32,
    /// The arguments, cast to the declared types.
    pub args: Vec<Expr>,
    /// The syntax of the call.
    pub form: FuncForm,
    /// True if the variadic arguments come as one array, which is the last of `args`.
    pub variadic: bool,
    /// True if the function returns a set.
    pub retset: bool,
}

/// The syntax by which a function is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FuncForm {
    /// By its name.
    Call,
    /// As the operator with this oid.
    Operator(u32),
    /// By a cast that the statement spells out.
    ExplicitCast,
    /// By a cast that the context demands.
    ImplicitCast,
    /// By keywords, as in `EXTRACT(year FROM x)`.
    SqlSyntax,
}

/// Where a cast comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CastForm {
    /// The statement spells it out.
    Explicit,
    /// The context demands it.
    Implicit,
}

/// An argument in named notation.
#[derive(Clone, Debug, PartialEq)]
pub struct NamedArg {
    /// The value.
    pub arg: Expr,
    /// The parameter's name.
    pub name: String,
    /// The parameter's position among those that take an argument, from 0.
    pub number: usize,
}

/// A logical connective.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoolOp {
    /// AND, of any number of operands.
    And,
    /// OR, of any number of operands.
    Or,
    /// NOT.
    Not,
}

/// A test of a truth value, which is never NULL itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoolTest {
    /// IS TRUE.
    IsTrue,
    /// IS NOT TRUE.
    IsNotTrue,
    /// IS FALSE.
    IsFalse,
    /// IS NOT FALSE.
    IsNotFalse,
    /// IS UNKNOWN.
    IsUnknown,
    /// IS NOT UNKNOWN.
    IsNotUnknown,
}

/// The branches of CASE.
#[derive(Clone, Debug, PartialEq)]
pub struct Case {
    /// The operand of the simple form. The conditions read it as [`ExprKind::CaseTest`].
    pub arg: Option<Box<Expr>>,
    /// The condition and the result of each WHEN.
    pub whens: Vec<(Expr, Expr)>,
    /// ELSE, or a NULL in its place.
    pub default: Box<Expr>,
}

/// A value of the session that a keyword names. The numbers are precisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlValue {
    /// CURRENT_DATE.
    CurrentDate,
    /// CURRENT_TIME.
    CurrentTime(Option<i32>),
    /// CURRENT_TIMESTAMP.
    CurrentTimestamp(Option<i32>),
    /// LOCALTIME.
    LocalTime(Option<i32>),
    /// LOCALTIMESTAMP.
    LocalTimestamp(Option<i32>),
    /// CURRENT_ROLE.
    CurrentRole,
    /// CURRENT_USER.
    CurrentUser,
    /// USER.
    User,
    /// SESSION_USER.
    SessionUser,
    /// CURRENT_CATALOG.
    CurrentCatalog,
    /// CURRENT_SCHEMA.
    CurrentSchema,
}

/// Subscripts on a container. Those of an array are `integer`; those of `jsonb` are `integer` or `text`.
#[derive(Clone, Debug, PartialEq)]
pub struct Subscript {
    /// The value that is subscripted. Its type is no domain.
    pub container: Expr,
    /// For each dimension the subscript, or the end of the slice unless that is open.
    pub upper: Vec<Option<Expr>>,
    /// For a slice, its start in each dimension unless that is open.
    pub lower: Option<Vec<Option<Expr>>>,
    /// The replacement for the part, which makes the whole container the result. If the replacement is itself an
    /// assignment, it reads the former part as [`ExprKind::CaseTest`].
    pub assign: Option<Expr>,
}

impl Subscript {
    /// Returns the subscripts and the bounds that are not open.
    pub fn bounds(&self) -> impl Iterator<Item = &Expr> {
        self.upper.iter().flatten().chain(self.lower.iter().flatten().flatten())
    }
}

/// An assignment to fields of a row.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldStore {
    /// The row before the assignment. NULL counts as a row of NULLs.
    pub arg: Expr,
    /// Positions from 0 with their replacements, which may read the former field as [`ExprKind::CaseTest`].
    pub fields: Vec<(usize, Expr)>,
    /// The types of all the row's fields.
    pub types: Vec<u32>,
}

/// A row whose fields have names.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinRow {
    /// The join's alias, if the row was written as that alias.
    pub alias: Option<String>,
    /// The fields' names.
    pub names: Vec<String>,
    /// The fields' values.
    pub fields: Vec<Expr>,
}

/// An inequality between two row constructors.
#[derive(Clone, Debug, PartialEq)]
pub struct RowCompare {
    /// Which inequality it is.
    pub kind: RowCompareKind,
    /// For each position, the operator applied to the two fields there.
    pub ops: Vec<Expr>,
    /// For each position, the three-way comparison function of the operator's B-tree family.
    pub compares: Vec<u32>,
}

/// An inequality.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCompareKind {
    /// `<`.
    Less,
    /// `<=`.
    LessEqual,
    /// `>=`.
    GreaterEqual,
    /// `>`.
    Greater,
}

impl RowCompareKind {
    /// Returns whether the inequality holds, given the result of a three-way comparison.
    pub fn test(self, order: i32) -> bool {
        match order {
            0 => matches!(self, Self::LessEqual | Self::GreaterEqual),
            _ => (order < 0) == matches!(self, Self::Less | Self::LessEqual),
        }
    }
}

/// A call of an aggregate.
#[derive(Clone, Debug, PartialEq)]
pub struct Aggref {
    /// The aggregate's oid as a function.
    pub oid: u32,
    /// `pg_aggregate.aggkind`.
    pub kind: u8,
    /// The arguments before WITHIN GROUP.
    pub direct: Vec<Expr>,
    /// What is computed for each row: `nargs` arguments, followed by further sort keys.
    pub args: Vec<Expr>,
    /// How many of `args` the aggregate receives.
    pub nargs: usize,
    /// The call's ORDER BY, with positions in `args`.
    pub order: Vec<SortGroup>,
    /// With DISTINCT, one entry for each argument, beginning with those of `order`.
    pub distinct: Vec<SortGroup>,
    /// True if the argument list is `*`.
    pub star: bool,
    /// As [`Func::variadic`].
    pub variadic: bool,
    /// FILTER.
    pub filter: Option<Box<Expr>>,
    /// How many queries out the one is whose rows are aggregated. Columns in the arguments count their levels from
    /// where the call stands.
    pub levels_up: usize,
}

/// A call of GROUPING.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupingFunc {
    /// The grouping expressions that it asks about.
    pub args: Vec<Expr>,
    /// The position of each among the targets of the grouped query.
    pub refs: Vec<usize>,
    /// How many queries out the grouped query is.
    pub levels_up: usize,
}

/// A call of a window function, or of an aggregate over a window.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowFunc {
    /// The function's oid.
    pub oid: u32,
    /// The arguments.
    pub args: Vec<Expr>,
    /// The window's position in [`Query::windows`], counted from 1.
    pub winref: usize,
    /// True if the argument list is `*`.
    pub star: bool,
    /// True if the function is an aggregate.
    pub agg: bool,
    /// FILTER.
    pub filter: Option<Box<Expr>>,
}

/// A subquery that yields a value.
#[derive(Clone, Debug, PartialEq)]
pub struct SubLink {
    /// How its rows become one value.
    pub kind: SubLinkKind,
    /// The comparison with one of its rows, if the kind has one. It belongs to the enclosing query's level.
    pub test: Option<Expr>,
    /// The subquery.
    pub query: Query,
}

/// The ways in which an expression uses a subquery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubLinkKind {
    /// EXISTS.
    Exists,
    /// ALL.
    All,
    /// ANY and IN.
    Any,
    /// A scalar subquery.
    Expr,
    /// ARRAY.
    Array,
    /// A row constructor compared with the subquery's only row.
    RowCompare,
    /// One column of `SET (a, b) = (SELECT …)`. Every column holds the subquery, which runs once for them all.
    Multi {
        /// The same for the columns of one assignment, and for no others in the statement.
        id: u32,
        /// The subquery's column, counted from 0.
        column: usize,
    },
}

/// The operands of CURRENT OF.
#[derive(Clone, Debug, PartialEq)]
pub struct CurrentOf {
    /// The oid of the table that the statement writes.
    pub table: u32,
    /// The cursor's name, as a constant or a parameter, and whatever identifies the row.
    pub args: Vec<Expr>,
}

impl Expr {
    /// Builds an expression without a modifier, a collation or a position.
    pub fn new(kind: ExprKind, ty: u32) -> Expr {
        Expr { kind, ty, typmod: -1, collation: 0, input_collation: 0, location: None }
    }

    /// Builds a constant.
    pub fn constant(value: Value, ty: u32, typmod: i32, location: Option<usize>) -> Expr {
        Expr { typmod, location, ..Expr::new(ExprKind::Const(value), ty) }
    }

    /// Builds a NULL of a type.
    pub fn null(ty: u32) -> Expr {
        Expr::new(ExprKind::Const(Value::Null), ty)
    }

    /// Builds TRUE or FALSE.
    pub fn boolean(value: bool) -> Expr {
        Expr::new(ExprKind::Const(Value::Bool(value)), oid::BOOL)
    }

    /// Builds a call by name of a function that returns one value of type `ty`.
    pub fn call(function: u32, args: Vec<Expr>, ty: u32) -> Expr {
        let call = Func { oid: function, args, form: FuncForm::Call, variadic: false, retset: false };
        Expr::new(ExprKind::Func(call), ty)
    }

    /// Builds the AND or the OR of conditions. Returns a single one as it is, and `None` for none.
    pub fn connect(connective: BoolOp, conditions: impl IntoIterator<Item = Expr>) -> Option<Expr> {
        let mut conditions = Vec::from_iter(conditions);
        match conditions.len() {
            0 | 1 => conditions.pop(),
            _ => Some(Expr::new(ExprKind::Bool(connective, conditions), oid::BOOL)),
        }
    }

    /// Returns the expression with this position.
    #[must_use]
    pub fn at(self, location: Option<usize>) -> Expr {
        Expr { location, ..self }
    }

    /// Returns the expression with this type modifier.
    #[must_use]
    pub fn with_typmod(self, typmod: i32) -> Expr {
        Expr { typmod, ..self }
    }

    /// Returns the expression with this collation.
    #[must_use]
    pub fn with_collation(self, collation: u32) -> Expr {
        Expr { collation, ..self }
    }

    /// Moves the expression out, and leaves a NULL of its type.
    pub fn take(&mut self) -> Expr {
        std::mem::replace(self, Expr::null(self.ty))
    }

    /// Returns the value if the expression is a constant.
    pub fn as_const(&self) -> Option<&Value> {
        if let ExprKind::Const(value) = &self.kind { Some(value) } else { None }
    }

    /// Returns the reference if the expression is a column.
    pub fn as_var(&self) -> Option<Var> {
        if let ExprKind::Var(var) = self.kind { Some(var) } else { None }
    }

    /// The same as `==`.
    pub fn same(&self, other: &Expr) -> bool {
        self == other
    }

    /// If the expression is a cast, returns its operand and its form.
    pub fn as_cast(&self) -> Option<(&Expr, CastForm)> {
        match &self.kind {
            ExprKind::Func(Func { form: FuncForm::ImplicitCast, args, .. }) => {
                Some((args.first()?, CastForm::Implicit))
            }
            ExprKind::Func(Func { form: FuncForm::ExplicitCast, args, .. }) => {
                Some((args.first()?, CastForm::Explicit))
            }
            ExprKind::ArrayCoerce { arg: operand, form, .. }
            | ExprKind::CoerceToDomain(operand, form)
            | ExprKind::CoerceViaIo(operand, form)
            | ExprKind::ConvertRow(operand, form)
            | ExprKind::Relabel(operand, form) => Some((operand, *form)),
            _ => None,
        }
    }

    /// Returns what lies beneath the implicit casts at the top of the expression.
    pub fn strip_implicit(&self) -> &Expr {
        let mut inner = self;
        while let Some((operand, CastForm::Implicit)) = inner.as_cast() {
            inner = operand;
        }
        inner
    }

    /// Returns the offset at which the expression's text begins, which is where an error about it points. An infix or
    /// postfix construct begins with its first operand.
    pub fn place(&self) -> Option<usize> {
        use ExprKind::{Agg, Array, Case, Coalesce, Collate, Grouping, JoinRow, JsonCtor, MinMax, Row, Window};
        let operand = match &self.kind {
            Collate(operand, _) => return operand.place().or(self.location),
            Agg(_) | Array { .. } | Case(_) | Coalesce(_) | Grouping(_) | JoinRow(_) | JsonCtor(_) => None,
            MinMax { .. } | Row(..) | Window(_) => None,
            ExprKind::Subscript(subscript) => Some(&subscript.container),
            _ => self.children().into_iter().next(),
        };
        self.location.into_iter().chain(operand.and_then(Expr::place)).min()
    }
}

#[cfg(test)]
mod tests {
    use rupg_common::{Error, Result};

    use super::*;

    #[test]
    fn a_copy_fails_only_where_it_may_abort() {
        let expr = Expr::new(ExprKind::Const(Value::Text("x".repeat(1 << 20))), oid::TEXT);
        let copy = || Ok(expr.clone());
        let succeeds =
            |work: &dyn Fn() -> Result<Expr>| interrupt::checked(|_| Err(Error::internal("interrupted")), work).is_ok();
        let copy_in_function = || {
            let _scope = interrupt::AbortScope::forbidding();
            copy()
        };

        assert!(!succeeds(&|| interrupt::abortable(copy)));
        assert!(succeeds(&copy));
        assert!(succeeds(&|| interrupt::abortable(copy_in_function)));
    }
}

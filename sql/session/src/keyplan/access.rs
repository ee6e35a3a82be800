//! Derives the keys to read from a WHERE clause. Pure logic, without I/O.
//!
//! ```text
//!   k = 5                        one point
//!   a = 1 AND b IN (2, 3)        two points of the key (a, b)
//!   a = 1 AND b >= 5 AND v > 0   a range of the key (a, b), and a filter
//! ```
//!
//! If the primary key does not narrow the read, a secondary index may: by all columns of a unique index, or by the
//! leading columns of any index. An index with more equalities also replaces a range of the primary key, such as an
//! index on (tenant, name) beside the key (tenant, id).

use std::sync::Arc;

use catalog::{
    TableDescriptor,
    error::{SqlResult, SqlState},
    types::{Datum, Decimal, PgType, text},
};
use pg::CastContext;
use scalar::{CompileError, Compiler, Env, Function, Scalar, TypedScalar};
use sqlparser::ast::{BinaryOperator, Expr, InTarget};
use table::read::bounds::FittedValue;

/// Maximum number of keys that a key plan looks up. A statement with more goes through the planner and the executor.
const MAX_POINT_KEYS: usize = 1000;

/// An expression that a key column is compared with. Its value is cast to the column's type when the statement runs.
#[derive(Clone, Debug)]
pub struct KeyValue {
    value_expr: Scalar,
    /// The column's type.
    column_type: PgType,
    comparison_operator: ComparisonOperator,
    /// The cast of the value to the key column's type; needed only between integer types of different widths.
    cast: Option<Box<Function>>,
}

impl KeyValue {
    /// Evaluates the expression and converts the result to the key column's type. Fails with 0A000 if it is a range
    /// bound of type numeric with more digits than a key can hold.
    pub fn eval(&self, env: &Env<'_>) -> SqlResult<FittedValue> {
        let datum = self.value_expr.eval(env)?;
        match (datum, &self.cast) {
            (Datum::Null, _) => Ok(FittedValue::Nothing),
            (wide @ Datum::Other(_), _) => match Decimal::parse(&text::without_padding(&wide, self.column_type)) {
                // No key equals a number that has more digits than a key can hold.
                Err(_) if self.comparison_operator == ComparisonOperator::Equal => Ok(FittedValue::Nothing),
                narrow => Ok(FittedValue::Value(Datum::Numeric(narrow?))),
            },
            (Datum::Text(text), _) if self.column_type == PgType::Bpchar => {
                // Trailing blanks do not count when `char(n)` values are compared.
                let unpadded_len = text.as_str().trim_end_matches(' ').len();
                Ok(FittedValue::Value(Datum::Text(text.truncated(unpadded_len))))
            }
            (datum, None) => Ok(FittedValue::Value(datum)),
            (datum, Some(cast)) => match cast.call(std::slice::from_ref(&datum), env) {
                // An integer outside the column's range is no error: it lies below or above all keys.
                Err(error) if error.sqlstate == SqlState::NUMERIC_VALUE_OUT_OF_RANGE => {
                    let is_negative = datum.as_i64() < Some(0);
                    Ok(if is_negative { FittedValue::Below } else { FittedValue::Above })
                }
                converted => Ok(FittedValue::Value(converted?)),
            },
        }
    }
}

/// How a condition compares a key column with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ComparisonOperator {
    Equal,
    Above { inclusive: bool },
    Below { inclusive: bool },
}

/// The lower or upper bound of a range scan, such as `b >= 5` in `a = 1 AND b >= 5`.
#[derive(Clone, Debug)]
pub struct Bound {
    /// The bounding value.
    pub value: KeyValue,
    /// Whether the range includes the value.
    pub inclusive: bool,
}

/// The keys that a statement reads.
#[derive(Clone, Debug)]
pub enum Access {
    /// Point lookups, each with a value for every key column.
    Points(Arc<[Vec<KeyValue>]>),
    /// A range scan: the leading key columns equal `prefix`, and the next column lies between `low` and `high`.
    Range {
        /// Values of the first key columns.
        prefix: Vec<KeyValue>,
        /// The lower bound.
        low: Option<Bound>,
        /// The upper bound.
        high: Option<Bound>,
    },
}

/// A compiled WHERE clause: a key access and a residual filter.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The position of the secondary index that `access` refers to; `None` for the primary key.
    pub index: Option<usize>,
    /// The keys to read.
    pub access: Access,
    /// The conditions of the WHERE clause that must be checked on each row that is read.
    pub filter: Option<Scalar>,
    /// Whether `filter` has a condition that `access` does not ensure, so that it may reject a current row.
    pub has_residual_condition: bool,
    /// Whether the secondary index was preferred to a bounded range of the primary key.
    pub replaces_key_range: bool,
}

/// The conditions on one key column.
#[derive(Default)]
struct ColumnBounds {
    equal_values: Option<Vec<KeyValue>>,
    lower_bound: Option<Bound>,
    upper_bound: Option<Bound>,
}

impl ColumnBounds {
    fn comparison_count(&self) -> usize {
        usize::from(self.equal_values.is_some()) + self.bound_count()
    }

    fn bound_count(&self) -> usize {
        usize::from(self.lower_bound.is_some()) + usize::from(self.upper_bound.is_some())
    }
}

/// Leaves the statement to the planner and the executor if `condition` holds.
pub(super) fn decline_if(condition: bool) -> Result<(), CompileError> {
    if condition { Err(CompileError::Unknown) } else { Ok(()) }
}

/// Splits a WHERE clause into a key access and a filter. Returns a `CompileError` if a part of it does not compile.
pub fn select(
    compiler: &mut Compiler<'_>,
    table: &TableDescriptor,
    selection: Option<&Expr>,
) -> Result<Selection, CompileError> {
    let mut conjuncts = Vec::new();
    if let Some(selection) = selection {
        collect_conjuncts(selection, &mut conjuncts);
    }

    let primary = select_by_primary_key(compiler, table, &conjuncts);
    // The number of equalities on the primary key, or `None` if the key does not narrow the read.
    let key_equalities = match &primary {
        Ok(Selection { access: Access::Points(_), .. }) | Err(CompileError::Error(_)) => return primary,
        Ok(Selection { access: Access::Range { prefix, low, high }, .. }) => {
            (!prefix.is_empty() || (low.is_some() && high.is_some())).then_some(prefix.len())
        }
        Err(_) => None,
    };

    // An index cannot help if there is no condition, or if the key's range serves all of them.
    let has_filter = primary.as_ref().is_ok_and(|primary| primary.filter.is_some());
    if conjuncts.is_empty() || (key_equalities.is_some() && !has_filter) {
        return primary;
    }

    // A secondary index wins if it finds single rows, or fixes more columns by equality than the primary key does.
    let is_narrower = |access: &Access| match access {
        Access::Points(_) => true,
        Access::Range { prefix, .. } => key_equalities.is_none_or(|count| prefix.len() > count),
    };
    match choose_best_index(compiler, table, &conjuncts) {
        Ok(Some(secondary)) if is_narrower(&secondary.access) => {
            Ok(Selection { replaces_key_range: key_equalities.is_some(), ..secondary })
        }
        Ok(_) | Err(CompileError::Unknown) => primary,
        Err(error) => Err(error),
    }
}

/// Turns the conditions on the primary key into a key access, and the other conditions into a filter.
fn select_by_primary_key(
    compiler: &mut Compiler<'_>,
    table: &TableDescriptor,
    conjuncts: &[&Expr],
) -> Result<Selection, CompileError> {
    let mut bounds: Vec<ColumnBounds> = table.key.iter().map(|_| ColumnBounds::default()).collect();
    let mut filters: Vec<Scalar> = Vec::new();
    for conjunct in conjuncts {
        if !try_add_key_condition(compiler, table, &table.key, conjunct, &mut bounds)? {
            filters.push(compile_filter(compiler, conjunct)?);
        }
    }

    let access = primary_key_access(bounds)?;
    decline_if(scans_all_hash_shards(&access, table.hash_shards))?;

    let filter = filters.into_iter().reduce(|a, b| Scalar::And(Box::new(a), Box::new(b)));
    let has_residual_condition = filter.is_some();
    Ok(Selection { index: None, access, filter, has_residual_condition, replaces_key_range: false })
}

/// Returns whether the access is a range over all shards of a hash-sharded index. Only the general executor can read
/// such a range.
fn scans_all_hash_shards(access: &Access, hash_shards: u8) -> bool {
    hash_shards > 0 && matches!(access, Access::Range { prefix, .. } if prefix.is_empty())
}

fn compile_filter(compiler: &mut Compiler<'_>, conjunct: &Expr) -> Result<Scalar, CompileError> {
    let filter = compiler.expr(conjunct)?;
    decline_if(filter.column_type.pg_type != PgType::Bool)?;
    Ok(filter.scalar)
}

/// Chooses the secondary index that best fits the WHERE conditions, if any does. The returned filter still contains all
/// conditions, including those that the index serves.
fn choose_best_index(
    compiler: &mut Compiler<'_>,
    table: &TableDescriptor,
    conjuncts: &[&Expr],
) -> Result<Option<Selection>, CompileError> {
    let mut best: Option<((bool, usize, usize), Selection)> = None;
    for (index_position, index) in table.indexes.iter().enumerate().filter(|(_, index)| index.public) {
        let key: Vec<usize> = index.columns.iter().map(|column| column.at).collect();
        let mut bounds: Vec<ColumnBounds> = key.iter().map(|_| ColumnBounds::default()).collect();
        let mut filters = Vec::with_capacity(conjuncts.len());
        let mut has_only_key_conditions = true;
        for conjunct in conjuncts {
            has_only_key_conditions &= try_add_key_condition(compiler, table, &key, conjunct, &mut bounds)?;
            filters.push(compile_filter(compiler, conjunct)?);
        }

        let comparison_count: usize = bounds.iter().map(ColumnBounds::comparison_count).sum();
        let Some((rank, access)) = index_access(bounds, index.is_strict()) else { continue };
        let (_, equality_count, bound_count) = rank;
        let has_residual_condition = !has_only_key_conditions || equality_count + bound_count < comparison_count;

        // A key plan reads a single key range, so it cannot use an index whose range spans all hash shards.
        if !scans_all_hash_shards(&access, index.hash_shards)
            && best.as_ref().is_none_or(|(best_rank, _)| *best_rank < rank)
        {
            let filter = filters.into_iter().reduce(|a, b| Scalar::And(Box::new(a), Box::new(b)));
            let index = Some(index_position);
            best = Some((rank, Selection { index, access, filter, has_residual_condition, replaces_key_range: false }));
        }
    }
    Ok(best.map(|(_, selection)| selection))
}

/// Turns the conditions on an index's columns into a point lookup or a range scan. Returns `None` unless the first
/// column has an equality or both bounds.
///
/// Also returns a rank, higher for a better index: (is a point lookup, equality columns, range bounds).
fn index_access(bounds: Vec<ColumnBounds>, unique: bool) -> Option<((bool, usize, usize), Access)> {
    let has_one_value = |column: &ColumnBounds| column.equal_values.as_ref().is_some_and(|values| values.len() == 1);
    let width = bounds.len();
    let prefix_len = bounds.iter().take_while(|column| has_one_value(column)).count();
    let mut bounds = bounds.into_iter();
    let prefix: Vec<KeyValue> =
        bounds.by_ref().take(prefix_len).flat_map(|column| column.equal_values.unwrap_or_default()).collect();

    if prefix_len == width && unique {
        return Some(((true, prefix_len, 0), Access::Points([prefix].into())));
    }

    let next = bounds.next().unwrap_or_default();
    let bound_count = next.bound_count();
    if prefix_len == 0 && bound_count < 2 {
        return None;
    }
    Some(((false, prefix_len, bound_count), Access::Range { prefix, low: next.lower_bound, high: next.upper_bound }))
}

fn collect_conjuncts<'a>(expr: &'a Expr, out: &mut Vec<&'a Expr>) {
    match expr {
        Expr::Nested(inner) => collect_conjuncts(inner, out),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            collect_conjuncts(left, out);
            collect_conjuncts(right, out);
        }
        other => out.push(other),
    }
}

/// If one AND-ed condition of a WHERE clause restricts a key column, records it in `bounds`. Otherwise returns `false`,
/// and the condition must be applied as a row filter.
fn try_add_key_condition(
    compiler: &mut Compiler<'_>,
    table: &TableDescriptor,
    key: &[usize],
    conjunct: &Expr,
    bounds: &mut [ColumnBounds],
) -> Result<bool, CompileError> {
    match conjunct {
        Expr::In { expr, target: InTarget::List(list), negated: false, global: false }
            if list.len() <= MAX_POINT_KEYS =>
        {
            let column = compiler.expr(expr)?;
            let Some(at) = key_column_position(key, &column) else { return Err(CompileError::Unknown) };
            // Compiling `column = item` gives each item the type that it has in the comparison.
            let mut values = Vec::with_capacity(list.len());
            for item in list {
                let equality =
                    Expr::BinaryOp { left: expr.clone(), op: BinaryOperator::Eq, right: Box::new(item.clone()) };
                let Some((_, value)) = as_key_comparison(table, key, &compiler.expr(&equality)?.scalar)? else {
                    return Err(CompileError::Unknown);
                };
                values.push(value);
            }

            decline_if(bounds[at].equal_values.is_some())?;
            bounds[at].equal_values = Some(values);
            Ok(true)
        }
        Expr::BinaryOp { .. } | Expr::Between { .. } => {
            let compiled = compiler.expr(conjunct)?.scalar;
            // BETWEEN compiles to two comparisons.
            let parts = match compiled {
                Scalar::And(a, b) => vec![*a, *b],
                other => vec![other],
            };
            let comparisons: Option<Vec<_>> =
                parts.iter().map(|part| as_key_comparison(table, key, part)).collect::<Result<_, _>>()?;
            let Some(comparisons) = comparisons else { return Ok(false) };

            // Each column can contribute one equality, one lower bound and one upper bound to the key range. A
            // condition that needs one already taken becomes a row filter; for BETWEEN, as a whole.
            let is_already_bounded = |(at, value): &(usize, KeyValue)| {
                let column_bounds = &bounds[*at];
                match value.comparison_operator {
                    ComparisonOperator::Equal => column_bounds.equal_values.is_some(),
                    ComparisonOperator::Above { .. } => column_bounds.lower_bound.is_some(),
                    ComparisonOperator::Below { .. } => column_bounds.upper_bound.is_some(),
                }
            };
            if comparisons.iter().any(is_already_bounded) {
                return Ok(false);
            }

            for (at, value) in comparisons {
                match value.comparison_operator {
                    ComparisonOperator::Equal => bounds[at].equal_values = Some(vec![value]),
                    ComparisonOperator::Above { inclusive } => {
                        bounds[at].lower_bound = Some(Bound { value, inclusive })
                    }
                    ComparisonOperator::Below { inclusive } => {
                        bounds[at].upper_bound = Some(Bound { value, inclusive })
                    }
                }
            }
            Ok(true)
        }
        _ => Ok(false),
    }
}

/// Returns the position in `key` of the column that `expr` is; `None` if it is no key column.
fn key_column_position(key: &[usize], expr: &TypedScalar) -> Option<usize> {
    let Scalar::Column(column) = expr.scalar else { return None };
    key.iter().position(|at| *at == column)
}

/// If `scalar` compares a key column with a constant, returns the column's position in the key and the comparison.
/// Fails with `CompileError::Unknown` if only the general executor can encode keys of the column's type.
fn as_key_comparison(
    table: &TableDescriptor,
    key: &[usize],
    scalar: &Scalar,
) -> Result<Option<(usize, KeyValue)>, CompileError> {
    let Scalar::Call(operator, operands) = scalar else { return Ok(None) };
    let (column, constant_side) = match operands[..] {
        [Scalar::Column(column), _] => (column, 1),
        [_, Scalar::Column(column)] => (column, 0),
        _ => return Ok(None),
    };
    let Some(at) = key.iter().position(|at| *at == column).filter(|_| operands[constant_side].is_constant()) else {
        return Ok(None);
    };

    let inclusive = operator.name().ends_with('=');
    // With the constant on the left the direction is reversed: `5 < k` means `k > 5`.
    let comparison_operator = match (operator.name(), constant_side) {
        ("=", _) => ComparisonOperator::Equal,
        (">" | ">=", 1) | ("<" | "<=", 0) => ComparisonOperator::Above { inclusive },
        ("<" | "<=", 1) | (">" | ">=", 0) => ComparisonOperator::Below { inclusive },
        _ => return Ok(None),
    };

    // Keys of an opaque type, which is stored in PostgreSQL's binary form, are left to the executor.
    decline_if(table.columns[column].column_type.is_opaque())?;

    // The constant must have the column's type to be encoded as a key. Other comparisons stay row filters.
    let from = operator.takes[constant_side].pg_type;
    let to = table.columns[column].column_type.pg_type;
    let cast = match (from, to) {
        _ if from == to => None,
        (PgType::Text, PgType::Varchar) => None,
        _ if from.is_integer() && to.is_integer() => {
            let Some(cast) = Function::cast(from.plain(), to.plain(), CastContext::Assignment) else { return Ok(None) };
            Some(Box::new(cast))
        }
        _ => return Ok(None),
    };
    let value_expr = operands[constant_side].clone();
    Ok(Some((at, KeyValue { value_expr, column_type: to, comparison_operator, cast })))
}

/// Turns the conditions on the key columns into point lookups or a range scan. Fails with `CompileError::Unknown` if
/// the access cannot express all of them.
fn primary_key_access(bounds: Vec<ColumnBounds>) -> Result<Access, CompileError> {
    let width = bounds.len();
    let prefix_len = bounds.iter().take_while(|column| column.equal_values.is_some()).count();
    if prefix_len == width {
        // Point lookups cannot apply a range bound as well, and the bound is not in the row filter.
        decline_if(bounds.iter().any(|column| column.bound_count() > 0))?;

        // The points are all combinations of the columns' values.
        let mut points: Vec<Vec<KeyValue>> = vec![Vec::with_capacity(width)];
        for column in bounds {
            let values = column.equal_values.unwrap_or_default();
            decline_if(points.len() * values.len() > MAX_POINT_KEYS)?;
            points = points
                .into_iter()
                .flat_map(|point| {
                    values.iter().map(move |value| {
                        let mut longer = point.clone();
                        longer.push(value.clone());
                        longer
                    })
                })
                .collect();
        }
        return Ok(Access::Points(points.into()));
    }

    // Otherwise scan a range: each leading column must have exactly one value, and the next one may have bounds.
    let mut bounds = bounds.into_iter();
    let mut prefix = Vec::with_capacity(prefix_len);
    for column in bounds.by_ref().take(prefix_len) {
        let mut values = column.equal_values.unwrap_or_default();
        decline_if(values.len() != 1 || column.lower_bound.is_some() || column.upper_bound.is_some())?;
        prefix.append(&mut values);
    }

    let next = bounds.next().unwrap_or_default();
    // A condition on a later key column, such as `b` in `a > 1 AND b = 2`, cannot be part of the range, and it was not
    // added to the row filter. So leave such a statement to the planner.
    decline_if(bounds.any(|column| column.comparison_count() > 0))?;
    Ok(Access::Range { prefix, low: next.lower_bound, high: next.upper_bound })
}

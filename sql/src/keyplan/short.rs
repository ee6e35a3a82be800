//! Short reads: a sort or plain aggregates over the few rows that a key plan can find.
//!
//! ```text
//!   SELECT count(*) FROM orders WHERE customer = $1
//!   SELECT * FROM orders WHERE customer = $1 ORDER BY placed DESC LIMIT 10
//!   SELECT DISTINCT c FROM t WHERE id BETWEEN $1 AND $2 ORDER BY c
//! ```
//!
//! A short read belongs to a plan of the row engine, which has checked the statement and describes its result.
//! The short read runs first, on the session's own thread. It gives up beyond [`MAX_ROWS`] keys or [`FIRST_BYTES`], and for every value that it can't compute.
//! The row engine then runs the statement, and reports the errors.

use std::{
    cmp::Ordering,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, TableDescriptor,
    error::{SqlError, SqlResult},
    types::{ColumnType, Datum, Decimal, PgType},
};
use kv::{ScanOptions, Txn};
use sqlparser::ast::{
    Distinct, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, LimitClause, OrderByKind, OrderBySort, Query,
    Select, SelectItem,
};

use super::{
    Access, KeyPlan, ReadPlan, access,
    by_index::ROWS_AT_ONCE,
    compile,
    run::{self, Rows},
};
use crate::{
    counters::Counter,
    dml::{Projection, Target, returning::mark},
    query::scan::{bounds::Spans, by_index::may_be_gone},
    row_engine::FIRST_BYTES,
    scalar::{Compiler, Env, Scalar, StatementInputs},
    statement::identifier::folded,
    work::Work,
};

/// Keys that a short read looks at.
pub const MAX_ROWS: usize = 1024;

/// A compiled short read.
#[derive(Debug)]
pub struct ShortRead {
    /// Finds the rows. Its projection has the result's columns or the aggregates' arguments, then the sort keys.
    pub read: KeyPlan,
    /// Of the result's columns.
    pub types: Vec<PgType>,
    finish: Finish,
    offset: Option<Scalar>,
    limit: Option<Scalar>,
    /// A run has given up. Later runs leave the statement to the row engine at once.
    has_given_up: AtomicBool,
}

#[derive(Debug)]
enum Finish {
    Sort { keys: Vec<SortKey>, distinct: bool },
    Aggregates(Vec<Aggregate>),
}

#[derive(Debug)]
struct SortKey {
    /// In the projection.
    at: usize,
    descending: bool,
    nulls_first: bool,
}

/// An aggregate, and its argument's place in the projection.
#[derive(Clone, Copy, Debug)]
enum Aggregate {
    Rows,
    Count(usize),
    /// The argument's place, and the type of the sum.
    Sum(usize, PgType),
    /// The value that compares so with all others.
    Extreme(usize, Ordering),
}

/// Values of the type have the order of [`Datum::compare`], and equal values look the same.
fn is_plainly_ordered(column_type: ColumnType) -> bool {
    use PgType::*;
    let is_listed = matches!(
        column_type.pg_type,
        Bool | Int2 | Int4 | Int8 | Numeric | Text | Varchar | Bpchar | Bytea | Date | Timestamp | TimestampTz | Uuid
    );
    is_listed && !column_type.is_opaque()
}

/// Compiles a query that the row engine has accepted, and that calls no function of a user. `None` for another form.
pub fn compile(query: &Query, catalog: &CatalogSnapshot, params: StatementInputs) -> Option<ShortRead> {
    let (select, table, alias) = compile::one_table(query, catalog).ok().filter(|_| query.locks.is_empty())?;
    let mut compiler = Compiler::over(&table, alias, params);
    let selection = access::select(&mut compiler, &table, select.selection.as_ref()).ok()?;
    if matches!(&selection.access, Access::Range { prefix, low, high } if prefix.is_empty() && (low.is_none() || high.is_none()))
    {
        return None;
    }
    let (projection, types, finish) = match query.order_by {
        Some(_) => sorted(&mut compiler, &table, query, select)?,
        None => aggregated(&mut compiler, &table, select).filter(|_| select.distinct.is_none())?,
    };
    let mut count = |expr: Option<&Expr>| match expr {
        Some(expr) => compiler.assigned(expr, PgType::Int8.plain(), "limit").ok().filter(Scalar::is_constant).map(Some),
        None => Some(None),
    };
    let (offset, limit) = match &query.limit_clause {
        None => (None, None),
        Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
            (count(offset.as_ref().map(|offset| &offset.value))?, count(limit.as_ref())?)
        }
        Some(_) => return None,
    };
    let mut wanted = vec![false; table.columns.len()];
    projection.mark_columns(&mut wanted);
    selection.filter.iter().for_each(|filter| mark(filter, &mut wanted));
    let target = Target::new(table.clone());
    let read =
        KeyPlan::Read(ReadPlan { target, selection, projection, wanted, reverse: false, limit: None, lock: None });
    Some(ShortRead { read, types, finish, offset, limit, has_given_up: AtomicBool::new(false) })
}

type Shape = (Projection, Vec<PgType>, Finish);

fn sorted(compiler: &mut Compiler<'_>, table: &TableDescriptor, query: &Query, select: &Select) -> Option<Shape> {
    let OrderByKind::Expressions(items) = &query.order_by.as_ref()?.kind else { return None };
    let mut projection = Projection::compile(compiler, table, &select.projection).ok()?;
    let types = projection.types();
    let mut keys = Vec::new();
    for item in items {
        let descending = match item.options.sort {
            None | Some(OrderBySort::Asc) => false,
            Some(OrderBySort::Desc) => true,
            Some(OrderBySort::Using(_)) => return None,
        };
        let column = compile::sorted_column(compiler, select, &item.expr).ok()?;
        let at = projection.place_of(table, column);
        keys.push(SortKey { at, descending, nulls_first: item.options.nulls_first.unwrap_or(descending) });
    }
    let distinct = match select.distinct {
        None | Some(Distinct::All) => false,
        Some(Distinct::Distinct) => true,
        Some(Distinct::On(_)) => return None,
    };
    // Equal rows must meet, so the other columns break ties.
    keys.extend((0..types.len()).filter(|_| distinct).map(|at| SortKey { at, descending: false, nulls_first: false }));
    let all = projection.types();
    let is_ordered = keys.iter().all(|key| is_plainly_ordered(all[key.at]));
    is_ordered.then(|| (projection, types.iter().map(|shown| shown.pg_type).collect(), Finish::Sort { keys, distinct }))
}

fn aggregated(compiler: &mut Compiler<'_>, table: &TableDescriptor, select: &Select) -> Option<Shape> {
    let (mut projection, mut types, mut aggregates) = (Projection::compile(compiler, table, &[]).ok()?, vec![], vec![]);
    for item in &select.projection {
        let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else { return None };
        let (name, argument) = plain_call(expr)?;
        let (aggregate, pg_type) = match (name.as_str(), argument) {
            ("count", FunctionArgExpr::Wildcard) => (Aggregate::Rows, PgType::Int8),
            (name, FunctionArgExpr::Expr(argument)) => {
                let Scalar::Column(column) = compiler.expr(argument).ok()?.scalar else { return None };
                of_column(name, projection.place_of(table, column), table.columns[column].column_type)?
            }
            _ => return None,
        };
        aggregates.push(aggregate);
        types.push(pg_type);
    }
    Some((projection, types, Finish::Aggregates(aggregates)))
}

/// The name and the one argument of a call without further clauses.
fn plain_call(expr: &Expr) -> Option<(String, &FunctionArgExpr)> {
    let Expr::Function(call) = expr else { return None };
    let (FunctionArguments::List(list), [name]) = (&call.args, &call.name.0[..]) else { return None };
    let [FunctionArg::Unnamed(argument)] = &list.args[..] else { return None };
    let is_plain = call.filter.is_none()
        && call.over.is_none()
        && call.within_group.is_empty()
        && list.duplicate_treatment.is_none()
        && list.clauses.is_empty();
    Some((folded(name.as_ident()?), argument)).filter(|_| is_plain)
}

/// The aggregate and its type (manual, table 9.58).
fn of_column(name: &str, at: usize, column_type: ColumnType) -> Option<(Aggregate, PgType)> {
    let is_ordered = is_plainly_ordered(column_type);
    Some(match (name, column_type.pg_type) {
        ("count", _) => (Aggregate::Count(at), PgType::Int8),
        ("sum", PgType::Int2 | PgType::Int4) => (Aggregate::Sum(at, PgType::Int8), PgType::Int8),
        ("sum", PgType::Int8 | PgType::Numeric) if is_ordered => (Aggregate::Sum(at, PgType::Numeric), PgType::Numeric),
        // The result has no length, so it would lack the blanks of `char(n)`.
        ("min" | "max", pg_type) if is_ordered && pg_type != PgType::Bpchar => {
            let wins = if name == "min" { Ordering::Less } else { Ordering::Greater };
            (Aggregate::Extreme(at, wins), if pg_type == PgType::Varchar { PgType::Text } else { pg_type })
        }
        _ => return None,
    })
}

impl ShortRead {
    /// The statement's result. `None`: the row engine has to run the statement.
    pub async fn run(&self, work: &Work<'_>) -> SqlResult<Option<Rows>> {
        // EXPLAIN ANALYZE times the plan that it shows.
        if self.has_given_up.load(Relaxed) || work.reader.profile().is_some() {
            return Ok(None);
        }
        let rows = match self.found(work).await {
            Ok(found) => found.and_then(|found| self.finished(found, &work.env(&[]))),
            Err(error) if ["0A", "22", "54"].iter().any(|class| error.sqlstate.0.starts_with(class)) => None,
            Err(error) => return Err(error),
        };
        match rows {
            Some(_) => work.reader.count(Counter::Scans, self.read.scanned(), 1),
            None => self.has_given_up.store(true, Relaxed),
        }
        Ok(rows)
    }

    /// The projections of the rows that pass the filter.
    async fn found(&self, work: &Work<'_>) -> SqlResult<Option<Rows>> {
        let env = work.env(&[]);
        let (KeyPlan::Read(read), Some(spans)) = (&self.read, run::spans(&self.read, &env)?) else { return Ok(None) };
        let txn = work.reader.txn(read.target.table.storage_id);
        let mut stored = stored(txn, spans).await?;
        if stored.len() > MAX_ROWS {
            return Ok(None);
        }
        if let Some(index) = self.read.index() {
            let keys = stored.iter().map(|(key, value)| index.row_key(key, value)).collect::<SqlResult<Vec<_>>>()?;
            let entries = keys.len();
            stored = self::stored(txn, Spans::Points(keys)).await?;
            if stored.len() < entries {
                may_be_gone(txn)?;
            }
        }
        let mut rows = Rows::default();
        run::project(read, stored.iter().map(|(key, value)| (key, value)), &env, &mut rows)?;
        Ok(Some(rows))
    }

    fn finished(&self, found: Rows, env: &Env<'_>) -> Option<Rows> {
        let count = |scalar: &Option<Scalar>, absent: usize| match scalar.as_ref().map(|scalar| scalar.eval(env)) {
            None | Some(Ok(Datum::Null)) => Some(absent),
            Some(number) => usize::try_from(number.ok()?.as_i64()?).ok(),
        };
        let (offset, limit) = (count(&self.offset, 0)?, count(&self.limit, usize::MAX)?);
        let width = self.read.projection()?.fields.len();
        let totals: Vec<Datum>;
        let mut rows = Vec::from_iter((0..found.count).map(|at| &found.datums[at * width..][..width]));
        match &self.finish {
            Finish::Aggregates(all) => {
                totals = all.iter().map(|aggregate| aggregate.over(&rows)).collect::<Option<_>>()?;
                rows = vec![&totals];
            }
            Finish::Sort { keys, distinct } => {
                rows.sort_by(|one, other| compare(keys, one, other));
                rows.dedup_by(|one, other| *distinct && compare(keys, one, other).is_eq());
            }
        }
        let rows = rows.into_iter().skip(offset).take(limit);
        Some(Rows { count: rows.len(), datums: rows.flat_map(|row| &row[..self.types.len()]).cloned().collect() })
    }
}

/// The keys and values in `spans`; of a range one more than [`MAX_ROWS`] at most. 0A000 beyond [`FIRST_BYTES`].
async fn stored(txn: &Txn, spans: Spans) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let mut keep = |found: Vec<(Bytes, Bytes)>| {
        bytes += found.iter().map(|(_, value)| value.len()).sum::<usize>();
        rows.extend(found);
        if bytes > FIRST_BYTES { Err(SqlError::unsupported("a short read of large rows")) } else { Ok(()) }
    };
    match spans {
        Spans::Points(keys) => {
            for keys in keys.chunks(ROWS_AT_ONCE) {
                let values = txn.get_many(keys).await?;
                keep(keys.iter().zip(values).filter_map(|(key, value)| Some((key.clone(), value?))).collect())?;
            }
        }
        Spans::Ranges(ranges) => {
            for range in ranges {
                let mut scan = txn.scan(ScanOptions { range, limit: MAX_ROWS as u64 + 1, ..ScanOptions::default() });
                while let Some(page) = scan.next_page().await? {
                    keep(page.rows)?;
                }
            }
        }
    }
    Ok(rows)
}

fn compare(keys: &[SortKey], one: &[Datum], other: &[Datum]) -> Ordering {
    let by = |key: &SortKey| match (&one[key.at], &other[key.at]) {
        (one, other) if let Some(order) = one.compare(other) => {
            if key.descending {
                order.reverse()
            } else {
                order
            }
        }
        (one, other) if key.nulls_first => other.is_null().cmp(&one.is_null()),
        (one, other) => one.is_null().cmp(&other.is_null()),
    };
    keys.iter().map(by).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

impl Aggregate {
    /// `None` for a sum with NaN or of more than 38 digits.
    fn over(self, rows: &[&[Datum]]) -> Option<Datum> {
        let values = |at: usize| rows.iter().map(move |row| &row[at]).filter(|value| !value.is_null());
        Some(match self {
            Aggregate::Rows => Datum::Int8(rows.len() as i64),
            Aggregate::Count(at) => Datum::Int8(values(at).count() as i64),
            Aggregate::Extreme(at, wins) => {
                let better = |best, next| if Datum::compare(next, best) == Some(wins) { next } else { best };
                values(at).reduce(better).cloned().unwrap_or_default()
            }
            Aggregate::Sum(at, pg_type) => {
                let mut terms = values(at).map(|value| match value {
                    Datum::Numeric(number) => Some(*number).filter(|number| !number.is_nan()),
                    integer => integer.as_i64().map(Decimal::from_i64),
                });
                let Some(first) = terms.next() else { return Some(Datum::Null) };
                let sum = terms.try_fold(first?, |sum, term| {
                    let term = term.filter(|term| term.scale() == sum.scale())?;
                    Decimal::new(sum.mantissa().checked_add(term.mantissa())?, sum.scale())
                })?;
                if pg_type == PgType::Int8 { Datum::Int8(sum.mantissa().try_into().ok()?) } else { Datum::Numeric(sum) }
            }
        })
    }
}

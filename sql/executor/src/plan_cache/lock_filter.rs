//! Translates the filter of a scan for a leader, which then locks only the rows that pass it. Pure logic, without I/O.

use catalog::types::{Datum, PgType, values};
use pg::{
    NoHost, Runtime, SessionSnapshot, Statement, Value,
    eval::{
        as_column,
        predicate::{Predicate, Test},
    },
    operators::Strategy,
    tree::Expr,
};
use planner::plan::{Scan, ScanColumn};
use proto::wire::RowFilter;
use table::read::row_filter::{ColumnTest, Condition, encode_filter};

/// What gives the constants of a filter their values in one run of a statement.
pub(super) struct FilterInputs<'a> {
    pub statement: &'a Statement,
    pub parameters: &'a [Value],
    pub session: &'a SessionSnapshot,
}

impl FilterInputs<'_> {
    /// Returns the filter of `scan`, or `None` if a leader cannot decide all of it.
    pub fn lock_filter(&self, scan: &Scan) -> Option<RowFilter> {
        // While the runtime lives, the thread knows the statement's types.
        let runtime =
            Runtime::new(self.session, self.statement.catalog(), &NoHost).with_types(self.statement.user_types());
        let conditions: Option<Vec<_>> =
            scan.filter.iter().map(|filter| self.condition(scan, filter.expr(), &runtime)).collect();
        encode_filter(&scan.table, &conditions?)
    }

    fn condition(&self, scan: &Scan, expr: &Expr, runtime: &Runtime<'_>) -> Option<Condition> {
        let reads_row = |expr: &Expr| expr.find_local(&|part: &Expr| as_column(part).is_some()).is_some();
        let predicate = Predicate::of(expr, &reads_row).filter(|predicate| predicate.is_about(predicate.subject))?;
        let register = as_column(predicate.subject)?;
        let (_, ScanColumn::Column(column)) = scan.columns.iter().find(|(id, _)| *id == register)? else { return None };

        // The statement reports an error of a constant itself, if a row needs the value.
        let evaluate = |expr: &Expr| {
            let folded = pg::fold::expression(expr.clone(), Some(self.parameters), runtime).ok()?;
            folded.as_const().cloned()
        };
        let (strategy, constants) = match predicate.test {
            Test::IsNull(is_null) => return Some(Condition { column: *column, test: ColumnTest::IsNull(is_null) }),
            Test::Compare(strategy, value) => (strategy, vec![evaluate(value)?]),
            Test::OneOf(items) => (Strategy::Equal, items.into_iter().map(evaluate).collect::<Option<Vec<_>>>()?),
            Test::ElementOf(array) => {
                let Value::Array(array) = &evaluate(array)? else { return None };
                (Strategy::Equal, Vec::from_iter(array.values.iter().flatten().cloned()))
            }
            Test::CompareAcross(..) | Test::Operator(..) => return None,
        };

        let pg_type = scan.table.columns.get(*column)?.column_type.pg_type;
        let datums: Option<Vec<_>> = constants.into_iter().map(|value| compared_datum(value, pg_type)).collect();
        Some(Condition { column: *column, test: ColumnTest::Compare(strategy, datums?) })
    }
}

/// Converts a value that is compared with a column of `pg_type`. An integer keeps its width.
fn compared_datum(value: Value, pg_type: PgType) -> Option<Datum> {
    let value_type = if matches!(value, Value::Int8(_)) { PgType::Int8 } else { pg_type };
    values::narrow_datum(value, value_type.plain()).ok()
}

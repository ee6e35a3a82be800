//! JSON_TABLE (manual, 9.16.4). A NESTED path is an outer join with its parent, and sibling paths form a union.

use rupg_common::Result;
use rupg_func::PathVar;
use rupg_types::{Array, Value};

use super::query::Passing;
use crate::{
    eval::{
        compiler::Compiler,
        is_reservation_due,
        node::{CompiledExpr, EvalScope},
        record_of, value_bytes,
    },
    functions::{jsonb_index::JsonbText, native::json::path::SqlJsonPath},
    tree::{JsonTable, JsonTablePlan},
};

impl Compiler<'_> {
    /// Compiles JSON_TABLE to an expression that gives the array of its rows, or NULL for a NULL document.
    pub fn json_table(self, table: &JsonTable) -> Result<CompiledExpr> {
        let document = self.compile(&table.context)?;
        let passing = Passing::new(self, &table.passing)?;
        let columns = table.columns.iter().map(|column| column.expr.as_ref().map(|value| self.compile(value)));
        let columns = columns.map(Option::transpose).collect::<Result<Vec<_>>>()?;
        let plan = table.plan.clone();
        let types = Vec::from_iter(table.columns.iter().map(|column| column.ty));

        Ok(CompiledExpr::computation(move |scope| {
            let document = document.value(scope)?;
            if document.is_null() {
                return Ok(Value::Null);
            }

            let variables = passing.variables(scope)?;
            let current = vec![Value::Null; columns.len()];
            let mut table =
                RowCollector { columns: &columns, types: &types, variables, current, rows: Vec::new(), bytes: 0 };
            table.add_rows(&plan, &document, scope)?;
            Ok(Value::Array(Box::new(Array::one(table.rows))))
        }))
    }
}

/// The rows of one call of JSON_TABLE.
struct RowCollector<'a> {
    /// The expression of each column over the placeholder, which is the path's item. `None` for FOR ORDINALITY.
    columns: &'a [Option<CompiledExpr>],
    types: &'a [u32],
    variables: Vec<PathVar>,
    /// The values of the columns of the enclosing paths. All other columns are NULL.
    current: Vec<Value>,
    rows: Vec<Option<Value>>,
    /// The approximate memory use of `rows`.
    bytes: usize,
}

impl RowCollector<'_> {
    fn add_rows(&mut self, plan: &JsonTablePlan, parent: &Value, scope: &mut EvalScope<'_>) -> Result<()> {
        let scan = match plan {
            JsonTablePlan::Scan(scan) => scan,
            JsonTablePlan::Sibling(left, right) => {
                self.add_rows(left, parent, scope)?;
                return self.add_rows(right, parent, scope);
            }
        };

        let session = scope.runtime();
        session.activate();
        let path = SqlJsonPath { path: &scan.path, passing: &self.variables, is_silent: !scan.error_on_error, session };
        let target = JsonbText { text: parent.as_str().unwrap_or_default(), index: None };
        let items = path.items(target, usize::MAX)?.unwrap_or_default();

        for (number, item) in (1..).zip(items) {
            scope.runtime().host().interrupted()?;
            let item = Value::Text(item.jsonb());
            for at in scan.columns.clone() {
                self.current[at] = match &self.columns[at] {
                    Some(column) => scope.with_placeholder(item.clone(), |scope| column.value(scope))?,
                    None => Value::Int4(number),
                };
            }

            let rows_before = self.rows.len();
            if let Some(nested) = &scan.child {
                self.add_rows(nested, &item, scope)?;
            }
            if self.rows.len() == rows_before {
                self.add_current_row(scope)?;
            }
        }

        self.current[scan.columns.clone()].fill(Value::Null);
        Ok(())
    }

    /// Fails with 53200 if the rows outgrow the session's memory. Each repeats the columns of its enclosing paths, so
    /// they can be much larger than the document.
    fn add_current_row(&mut self, scope: &EvalScope<'_>) -> Result<()> {
        let row = record_of(self.types.to_vec(), self.current.clone());
        let before = self.bytes;
        self.bytes += value_bytes(&row);
        self.rows.push(Some(row));
        if is_reservation_due(before, self.bytes) {
            scope.runtime().host().reserve(self.bytes)?;
        }
        Ok(())
    }
}

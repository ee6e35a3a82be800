//! Converts the executor's values to rows for the client.

use std::sync::Arc;

use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, Format, PgType, values},
};
use executor::plan_cache::CachedQuery;
use pg::{Value, eval::value_bytes};

use crate::session::{RowBatch, RowShape, Session, host::HostScope};

/// Approximate size in bytes of a batch of result rows. A statement can be retried until its first batch is sent.
const BATCH_BYTES: usize = 512 << 10;
/// `pg_type.oid` of aclitem and of its array, which have no binary form.
const ACLITEM_TYPES: [u32; 2] = [1033, 1034];

/// Collects the rows of one batch.
#[derive(Default)]
pub(crate) struct RowBuffer {
    /// The column values of all buffered rows, in row-major order.
    pub values: Vec<Value>,
    pub count: usize,
    bytes: usize,
    discards: bool,
}

impl RowBuffer {
    /// Creates a buffer that only counts rows, for MOVE.
    pub fn discarding() -> Self {
        RowBuffer { discards: true, ..RowBuffer::default() }
    }

    /// Creates an empty buffer in the memory of `values`.
    pub fn reusing(mut values: Vec<Value>) -> Self {
        values.clear();
        RowBuffer { values, ..RowBuffer::default() }
    }

    /// Adds a row. Returns whether the buffer can take another one.
    pub fn push(&mut self, row: impl Iterator<Item = Value>) -> bool {
        self.count += 1;
        if !self.discards {
            self.values.extend(row.inspect(|value| self.bytes += size_of::<Value>() + value_bytes(value)));
        }
        self.bytes + self.count < BATCH_BYTES
    }
}

impl Session {
    /// Converts the executor's rows to a batch of result rows, for a client that has requested the column `formats`.
    /// Some types, such as `regclass`, need the session to be formatted, so they are converted to text here.
    pub(crate) fn client_rows(
        &mut self,
        query: &CachedQuery,
        rows: RowBuffer,
        shape: &Arc<RowShape>,
        formats: &[Format],
    ) -> SqlResult<RowBatch> {
        let is_plain = |column: &ColumnType| {
            !column.is_opaque() && !column.pg_type.is_shown() && column.pg_type != PgType::Numeric
        };
        let mut datums = Vec::with_capacity(rows.values.len());
        let cells = rows.values.into_iter().zip(shape.types.iter().enumerate().cycle());
        if shape.types.iter().all(is_plain) {
            for (value, (_, column)) in cells {
                datums.push(values::datum(value, *column)?);
            }
            return Ok(RowBatch::from_datums(Arc::clone(shape), rows.count, datums));
        }
        let names = query.statement().names();
        self.with_runtime(names, HostScope { query: Some(query), ..HostScope::default() }, |_, runtime| {
            for (value, (at, column)) in cells {
                let (oid, is_binary) =
                    (query.column_types[at], formats.get(at).or(formats.first()) == Some(&Format::Binary));
                datums.push(match value {
                    Value::Null => Datum::Null,
                    value if is_plain(column) => values::datum(value, *column)?,
                    value if !is_binary || ACLITEM_TYPES.contains(&oid) => Datum::text(runtime.output(oid, &value)?),
                    value if column.pg_type.is_shown() => {
                        Datum::shown(&names.send(oid, &value)?, &runtime.output(oid, &value)?)
                    }
                    value if column.is_opaque() => Datum::Other(names.send(oid, &value)?.into()),
                    value => values::datum(value, *column)?,
                });
            }
            Ok(RowBatch::from_datums(Arc::clone(shape), rows.count, datums))
        })
    }
}

//! A table's rows in another form: they are copied, changed one by one, to where a new descriptor keeps them.
//!
//! The table is locked. The copy is committed in batches under a storage id that nobody knows; the commit of the schema change swaps the
//! descriptor, and without one the new storage id is garbage. Indexes are filled with their rows.

use std::sync::Arc;

use kv::{ScanOptions, Txn};

use super::{Pending, check::Check, constraint::Alone, index::not_created};
use crate::{
    catalog::{Sequence, Table, TableDescriptor, garbage, store},
    codec::TableCodec,
    dml::{BulkWriter, Target, target::contains_null},
    error::{SqlError, SqlResult, SqlState},
    eval::{Env, Scalar},
    gateway::Gateway,
    types::{Datum, FormatSettings},
};

/// Values of a sequence that are drawn at a time.
const DRAWN: u64 = 1000;

/// Where a column of the new row comes from.
pub enum Source {
    /// A column of the old row.
    Column(usize),
    /// A function of a column of the old row.
    Mapped(usize, Mapping),
    /// An expression over the old row.
    Computed(Scalar),
    /// The next value of a sequence.
    Drawn(Sequence),
    /// A new row id.
    RowId,
}

/// Makes a new value of an old value.
pub type Mapping = Arc<dyn Fn(&Datum) -> SqlResult<Datum> + Send + Sync>;

/// What becomes of the rows of a table.
pub struct Rewrite {
    /// The table as it will be; its storage id is given to it here.
    pub new: TableDescriptor,
    /// Of its columns.
    pub sources: Vec<Source>,
    /// Constraints that the new rows have to keep, which the old ones may not have kept.
    pub checks: Vec<Check>,
    /// When the transaction began, in microseconds since 1970 UTC.
    pub now_us: i64,
    /// What is being done, for 0A000.
    pub what: &'static str,
}

/// Copies the rows of `old` and puts the new table into `pending`. 23502, 23505 and 23514 for rows that don't fit.
pub async fn rewrite(
    gateway: &Arc<Gateway>,
    pending: &mut Pending,
    old: &Table,
    mut rewrite: Rewrite,
    alone: &Alone,
) -> SqlResult<()> {
    let reader = alone.reader(gateway, &[old], rewrite.what).await?;
    let storage_id = gateway.new_ids(1).await?;
    rewrite.new.storage_id = storage_id;
    // Every row has all of its columns now.
    rewrite.new.columns.iter_mut().for_each(|column| column.missing = None);
    match alone.guard.run(copy(gateway, (old, &reader), &mut rewrite)).await {
        Ok(()) => {
            pending.replace_storage(old.storage_id, Arc::new(rewrite.new));
            Ok(())
        }
        Err(error) => {
            gateway.collect(vec![storage_id]);
            Err(error)
        }
    }
}

async fn copy(gateway: &Gateway, (old, reader): (&TableDescriptor, &Txn), rewrite: &mut Rewrite) -> SqlResult<()> {
    let Rewrite { new, sources, checks, now_us, .. } = rewrite;
    let client = gateway.client();
    garbage::note(client, gateway.id(), garbage::Garbage::Storage(new.storage_id)).await?;
    let from = TableCodec::new(old);
    let target = Target::new(Arc::new(new.clone()));
    let mut writer = BulkWriter::new(client.clone(), target.clone());
    let mut scan = reader.scan(ScanOptions { range: old.rows(), ..Default::default() });
    let mut drawn: Vec<Vec<i64>> = sources.iter().map(|_| Vec::new()).collect();
    let settings = FormatSettings { now_us: *now_us, ..FormatSettings::default() };
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let row = from.decode(&key, &value)?;
            let mut made = Vec::with_capacity(sources.len());
            for (source, drawn) in sources.iter().zip(&mut drawn) {
                made.push(match source {
                    Source::Column(at) => row[*at].clone(),
                    Source::Mapped(at, map) => map(&row[*at])?,
                    Source::Computed(scalar) => {
                        scalar.eval(&Env { row: &row, params: &[], now_us: *now_us, settings: &settings })?
                    }
                    Source::Drawn(sequence) => next_of(client, sequence, drawn).await?,
                    Source::RowId => Datum::Int8(gateway.row_ids().next().await?),
                });
            }
            if let Some(at) =
                new.columns.iter().zip(&made).position(|(column, value)| !column.nullable && value.is_null())
            {
                return Err(contains_null(new, at));
            }
            for check in checks.iter() {
                if !check.holds(&made)? {
                    return Err(violated(new, &check.name));
                }
            }
            let (key, value) = (target.codec.key(&made)?, target.codec.value(&made)?);
            writer.push(key, value, &made).await.map_err(not_created)?;
        }
    }
    for (source, left) in sources.iter().zip(drawn) {
        // Nobody else knows a sequence that comes with its column: what was drawn and not used is not lost.
        if let (Source::Drawn(sequence), Some(next)) = (source, left.last())
            && !sequence.published
        {
            store::set_value(client, sequence, *next, false).await?;
        }
    }
    writer.finish().await.map_err(not_created)
}

async fn next_of(client: &kv::Client, sequence: &Sequence, drawn: &mut Vec<i64>) -> SqlResult<Datum> {
    if drawn.is_empty() {
        *drawn = store::reserve(client, sequence, DRAWN).await?.values().collect();
        drawn.reverse();
    }
    let value = drawn.pop().ok_or_else(|| SqlError::internal("a sequence gave no value"))?;
    Ok(match sequence.pg_type {
        crate::types::PgType::Int2 => Datum::Int2(value as i16),
        crate::types::PgType::Int4 => Datum::Int4(value as i32),
        _ => Datum::Int8(value),
    })
}

/// 23514 for a row that was there before its constraint.
pub fn violated(table: &TableDescriptor, name: &str) -> SqlError {
    let message = format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", table.name);
    SqlError::new(SqlState::CHECK_VIOLATION, message).with_table(&table.schema, &table.name).with_constraint(name)
}

//! Reads a table that was created, truncated or rewritten after the transaction's snapshot (PostgreSQL manual, 13.6).
//!
//! Such a table has a new storage (key range), which was filled before its descriptor was committed. So the timestamps
//! of its rows say nothing about visibility, and the table is read at a substitute timestamp instead. The table below
//! lists each cause of a new storage, the rows that the old snapshot sees, and the substitute timestamp:
//!
//! ```text
//!   CREATE, TRUNCATE                 no rows              a time before the first row
//!   REFRESH MATERIALIZED VIEW        the new rows         now
//!   a rewrite                        the snapshot's rows  now, corrected by a comparison with the old storage
//! ```
//!
//! If a rewrite has given a column new values, the snapshot's rows have none for it, and the read fails with 40001.
//! PostgreSQL shows an empty table after its own rewrites. But it rewrites less often, so that is never done here.
//!
//! The comparison first sums the row hashes of each storage into buckets. It then matches rows only in the buckets that
//! differ, so its memory use grows only with the number of changes since the snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    RelationId, TableDescriptor,
    annotation::AnnotationKind,
    error::{SqlError, SqlResult, unless_invalid},
    store,
    types::{ColumnType, Datum, PgType, binary, values},
};
use kv::{Client, ScanOptions, SubstituteSnapshot, Txn};
use pg::Value;
use proto::{KeyRange, Timestamp};

use crate::{
    codec::TableCodec,
    read::long_values::{Detoaster, column_flags},
};

/// Number of hash buckets for comparing a table's rows before and after a rewrite. The buckets take 4 MiB in total. All
/// rows of a bucket that differs are loaded into memory, so more buckets mean fewer loaded rows.
const BUCKETS: usize = 1 << 19;
/// Maximum total size of the rows held in memory while comparing a table before and after a rewrite.
const MAX_DIFFERENCE_BYTES: usize = 32 << 20;
/// Estimated memory overhead, in bytes, of each row that is held while comparing a table before and after a rewrite.
const ROW_OVERHEAD: usize = 128;

/// How a transaction reads a table that was created, truncated or rewritten after its snapshot.
pub struct OldSnapshot {
    /// The substitute for the transaction's snapshot: another timestamp at which to read the table, and the keys of the
    /// rows to skip there because the real snapshot does not see them.
    pub substitute: Arc<SubstituteSnapshot>,
    /// The keys and values of the rows that the transaction's snapshot sees, but that have since been deleted or
    /// updated.
    pub dead_rows: Vec<(Bytes, Bytes)>,
}

impl OldSnapshot {
    /// Determines how `txn` must read `table`, which may have been rewritten since the transaction's snapshot. Returns
    /// `None` if an ordinary read at the snapshot gives the right rows.
    ///
    /// Fails with [`unreadable`] (40001) if the old rows cannot be reconstructed: a column has got new values, or too
    /// many rows have changed.
    pub async fn of(txn: &Txn, database: u32, table: &TableDescriptor) -> SqlResult<Option<Self>> {
        let client = txn.client();
        let ts = txn.read_ts().await?;
        let snapshot_at = |ts| OldSnapshot {
            substitute: SubstituteSnapshot::new(client, ts, BTreeSet::new()),
            dead_rows: Vec::new(),
        };

        match store::descriptor(&client.begin_at(ts), RelationId { database, oid: table.id }).await? {
            Some(old) if old.storage_id == table.storage_id => Ok(None),
            // The replaced storage of a temporary table is not kept for older snapshots.
            Some(old) if txn.is_historical() || old.is_temporary() => Err(unreadable()),
            Some(old) if old.origin() == table.origin() && has_keys(&client.begin_at(ts), old.rows()).await? => {
                Ok(Some(compare(txn, &old, table).await?))
            }
            Some(old) if old.origin() != table.origin() && table.family.materialized.is_some() => {
                Ok(Some(snapshot_at(client.timestamp().await?)))
            }
            _ => {
                let empty_ts = find_empty_ts(client, table.storage_id, ts).await?;
                Ok((empty_ts != ts).then(|| snapshot_at(empty_ts)))
            }
        }
    }

    /// Whether the rewritten table's rows differ from the snapshot's, so that reads must add or skip rows.
    pub fn differs(&self) -> bool {
        !self.dead_rows.is_empty() || !self.substitute.newer_keys().is_empty()
    }
}

/// Fails with [`unreadable`] (40001) if `table` had rows at the snapshot of `txn`, but would be read as empty because it
/// was truncated since.
pub async fn check_rows_kept(txn: &Txn, database: u32, table: &TableDescriptor) -> SqlResult<()> {
    let past = txn.client().begin_at(txn.read_ts().await?);
    let Some(old) = store::descriptor(&past, RelationId { database, oid: table.id }).await? else { return Ok(()) };
    let is_emptied = old.origin() != table.origin() && table.family.materialized.is_none();
    if is_emptied && has_keys(&past, old.rows()).await? { Err(unreadable()) } else { Ok(()) }
}

/// Returns error 40001 for a snapshot that cannot read a table.
pub fn unreadable() -> SqlError {
    SqlError::serialization("A table was changed since the transaction began.")
}

/// Finds a timestamp at or before `ts` at which no key exists under `storage_id`. Goes back in time in doubling steps.
async fn find_empty_ts(client: &Client, storage_id: u64, mut ts: Timestamp) -> SqlResult<Timestamp> {
    let mut step_ms = 16;
    loop {
        match has_keys(&client.begin_at(ts), store::rows_of(storage_id)).await {
            Ok(false) => return Ok(ts),
            Ok(true) if ts.physical_ms() > step_ms => ts = Timestamp::new(ts.physical_ms() - step_ms, 0),
            Ok(true) | Err(kv::Error::SnapshotTooOld { .. }) => return Err(unreadable()),
            Err(error) => return Err(error.into()),
        }
        step_ms *= 2;
    }
}

async fn has_keys(txn: &Txn, range: KeyRange) -> Result<bool, kv::Error> {
    let mut scan = txn.scan(ScanOptions { range, limit: 1, keys_only: true, ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        if !page.rows.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A row's key and value, re-encoded for the table's current descriptor so that old and new rows can be compared. A
/// hidden row id is replaced by an empty key, because a table rewrite assigns new row ids.
type ComparableRow = (Bytes, Bytes);

/// A table before or after a rewrite, as one side of the comparison of its rows.
struct ComparedTable<'a> {
    txn: &'a Txn,
    /// The descriptor with which to decode the stored rows. For the table before the rewrite, this is its old
    /// descriptor with the columns that were added since.
    stored_descriptor: &'a TableDescriptor,
    table: &'a TableDescriptor,
}

impl ComparedTable<'_> {
    /// Scans this version of the table, and calls `visit` for each row. The arguments are the row's stored key, the row
    /// re-encoded for the current descriptor, and the hash of the re-encoded row.
    async fn scan(&self, mut visit: impl FnMut(&[u8], ComparableRow, u64) -> SqlResult<()>) -> SqlResult<()> {
        let ComparedTable { txn, stored_descriptor: stored, table } = *self;
        let from = TableCodec::new(stored);
        let to = TableCodec::new(table);
        let sources =
            Vec::from_iter(table.columns.iter().map(|new| stored.columns.iter().position(|old| old.id == new.id)));

        let mut scan = txn.scan(ScanOptions { range: stored.rows(), ..Default::default() });
        // A rewrite gives long values new pointers, so the values themselves are compared. Those of dropped columns are
        // not needed.
        let kept_columns = column_flags(stored, sources.iter().flatten().copied());
        let detoaster = Detoaster { txn, table: stored, wanted_columns: Some(&kept_columns) };
        let mut pending_rows = Vec::new();
        while let Some(page) = detoaster.next_page(&mut scan, &mut pending_rows).await? {
            for (key, value) in &page.rows {
                let stored_row = from.decode_keeping_pointers(key, value)?;
                let mut row = Vec::with_capacity(sources.len());
                for (source, column) in sources.iter().zip(&table.columns) {
                    row.push(match *source {
                        Some(at) => retype(&stored_row[at], stored.columns[at].column_type, column.column_type)?,
                        None => Datum::Null,
                    });
                }

                let new_key = match table.row_id() {
                    Some(_) => Bytes::new(),
                    None if table.key.iter().any(|at| row[*at].is_null()) => return Err(unreadable()),
                    None => to.key(&row)?,
                };

                let content = (new_key, to.value(&row)?);
                let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&content);
                visit(key, content, hash)?;
            }
        }
        Ok(())
    }
}

/// Returns the same value as one of the type `to`, which ALTER COLUMN TYPE has given its column without computing new
/// values. Fails with 40001 if the two types have no common stored form.
fn retype(datum: &Datum, from: ColumnType, to: ColumnType) -> SqlResult<Datum> {
    if from == to || datum.is_null() {
        return Ok(datum.clone());
    }

    let integer = || values::value(datum, from).ok()?.as_i64();
    let value = match (from.pg_type.below_domains(), to.pg_type.below_domains()) {
        (PgType::Int2, PgType::Int4) => integer().and_then(|number| number.try_into().ok()).map(Value::Int4),
        (PgType::Int2 | PgType::Int4, PgType::Int8) => integer().map(Value::Int8),
        _ => values::opaque_value(&binary::stored(datum, from), to.pg_type).ok(),
    };
    unless_invalid(values::datum(value.ok_or_else(unreadable)?, to))?.ok_or_else(unreadable)
}

/// Returns a descriptor for decoding the rows from before a rewrite: `old`, with the columns that `table` has gained.
/// Fails with 40001 if a column has got new values since, or if the old keys can no longer be decoded.
fn with_columns_of(old: &TableDescriptor, table: &TableDescriptor) -> SqlResult<TableDescriptor> {
    let has_dropped_type = |at: &usize| pg::catalog::type_of(old.columns[*at].column_type.pg_type.oid()).is_none();
    if old.key.iter().any(has_dropped_type) {
        return Err(unreadable());
    }

    let mut stored = old.clone();
    for (_, column) in table.visible() {
        if old.annotation(AnnotationKind::Conversion, column.id)
            != table.annotation(AnnotationKind::Conversion, column.id)
        {
            return Err(unreadable());
        }
        if old.columns.iter().all(|candidate| candidate.id != column.id) {
            stored.columns.push(column.clone());
        }
    }
    Ok(stored)
}

/// Finds the differences between a table's rows before a rewrite, as `txn` sees them, and its rows now. `old` and
/// `table` are the descriptors from before and after the rewrite.
async fn compare(txn: &Txn, old: &TableDescriptor, table: &TableDescriptor) -> SqlResult<OldSnapshot> {
    let now = txn.client().begin().await?;
    let stored = with_columns_of(old, table)?;
    let before = ComparedTable { txn, stored_descriptor: &stored, table };
    let after = ComparedTable { txn: &now, stored_descriptor: table, table };
    txn.track_substituted(&table.rows())?;

    let mut sums = vec![0_u64; BUCKETS];
    for (side, sign) in [(&before, 1), (&after, u64::MAX)] {
        let add = |_: &[u8], _, hash: u64| {
            let sum = &mut sums[hash as usize % BUCKETS];
            *sum = sum.wrapping_add(hash.wrapping_mul(sign));
            Ok(())
        };
        side.scan(add).await?;
    }

    let mut unmatched = BTreeMap::<ComparableRow, usize>::new();
    let mut newer_keys = BTreeSet::new();
    let mut bytes = 0;
    if sums.iter().any(|sum| *sum != 0) {
        for (side, is_old) in [(&before, true), (&after, false)] {
            let pair_off = |key: &[u8], content: ComparableRow, hash: u64| {
                if sums[hash as usize % BUCKETS] == 0 {
                    return Ok(());
                }
                if is_old {
                    bytes += ROW_OVERHEAD + content.0.len() + content.1.len();
                    *unmatched.entry(content).or_default() += 1;
                } else if let Some(count @ 1..) = unmatched.get_mut(&content) {
                    *count -= 1;
                } else {
                    bytes += ROW_OVERHEAD + key.len();
                    newer_keys.insert(Bytes::copy_from_slice(key));
                }
                if bytes > MAX_DIFFERENCE_BYTES { Err(unreadable()) } else { Ok(()) }
            };
            side.scan(pair_off).await?;
        }
    }

    let codec = TableCodec::new(table);
    let mut dead_rows = Vec::new();
    for (key, value) in unmatched.into_iter().flat_map(|(content, count)| std::iter::repeat_n(content, count)) {
        let unused_id = Datum::Int8(-1 - dead_rows.len() as i64);
        dead_rows.push((if key.is_empty() { codec.key_of(&[unused_id])? } else { key }, value));
    }

    Ok(OldSnapshot { substitute: SubstituteSnapshot::new(txn.client(), now.start_ts(), newer_keys), dead_rows })
}

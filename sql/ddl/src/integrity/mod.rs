//! Checks a table's stored rows against its indexes and constraints, for `flaredb.check_table`.
//!
//! ```text
//!   each batch of rows   check NOT NULL, domains, CHECK, the partition bound and foreign keys; hash their index entries
//!   each index           hash its entries; where the hashes differ, look up the entries of rows and the rows of entries
//!   long values          hash the keys of the chunks that rows point to, and of those that exist
//! ```
//!
//! The check reads one snapshot and takes no row locks. It skips invalid indexes and NOT VALID constraints, which
//! guarantee nothing about stored rows.

mod chunks;
pub mod index;

use std::ops::ControlFlow;

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState, unless_invalid},
    name::quoted,
    types::{Datum, FormatSettings, values},
};
use kv::Txn;
use table::{
    codec::IndexCodec,
    constraint::{
        exclusion::ExclusionSearch,
        foreign::{orphan, orphans},
        unique,
    },
    expression::SharedEvaluator,
    reader::Reader,
    write::{
        Target,
        target::{Violation, failing_row},
    },
};

use self::index::{Batches, ExpectedEntry, IndexComparison, IndexDigest};

/// Maximum number of faults that one check reports. They are held in memory.
pub const MAX_FAULTS: usize = 1000;

/// The kind of inconsistency that the check has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A stored row does not decode, lacks a chunk of a long value, or its key does not match its values.
    CorruptRow,
    /// An index lacks an entry of a row.
    MissingEntry,
    /// An index has an entry that no row accounts for.
    DanglingEntry,
    /// No row points to a chunk of a long value.
    OrphanedChunk,
    /// Several rows have the same value in a unique index.
    Unique,
    /// Two rows violate an exclusion constraint. Only one such pair is reported for each constraint.
    Exclusion,
    /// A NOT NULL column holds NULL.
    NotNull,
    /// A value violates a constraint of its domain.
    Domain,
    /// A row violates a CHECK constraint.
    Check,
    /// A row is outside of the bound of its partition.
    Partition,
    /// A row references a row that does not exist.
    ForeignKey,
}

impl FaultKind {
    /// Returns the name shown in the `kind` column of `flaredb.check_table`.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::CorruptRow => "corrupt_row",
            FaultKind::MissingEntry => "missing_entry",
            FaultKind::DanglingEntry => "dangling_entry",
            FaultKind::OrphanedChunk => "orphaned_chunk",
            FaultKind::Unique => "unique",
            FaultKind::Exclusion => "exclusion",
            FaultKind::NotNull => "not_null",
            FaultKind::Domain => "domain",
            FaultKind::Check => "check",
            FaultKind::Partition => "partition",
            FaultKind::ForeignKey => "foreign_key",
        }
    }
}

/// A row of `flaredb.check_table`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of inconsistency that was found.
    pub kind: FaultKind,
    /// The affected object: `table` for a table or partition, or `table.name` for an index, constraint or column.
    pub object: String,
    /// A sentence that describes the faulty row or entry.
    pub detail: String,
}

/// Checks the integrity of a table and its partitions, and returns the first [`MAX_FAULTS`] inconsistencies. The caller
/// must have locked these tables and those that they reference. Domain constraints are evaluated with the time and user
/// in `settings`.
pub async fn check(
    catalog: &CatalogSnapshot,
    reader: &Reader,
    settings: &FormatSettings,
    evaluator: SharedEvaluator<'_>,
    table: u32,
) -> SqlResult<Vec<Fault>> {
    let mut faults = Vec::new();
    for member in catalog.with_partitions(table) {
        let target = Target::new(Table::clone(member));
        let target = &target;
        let txn = reader.txn(member.storage_id);
        TableCheck { catalog, reader, txn, target, settings, evaluator, faults: &mut faults }.run().await?;
    }
    Ok(faults)
}

/// Decodes a stored row with its long values, or returns why it is corrupt.
async fn fetch_row(txn: &Txn, target: &Target, key: &Bytes, value: Bytes) -> SqlResult<Result<Vec<Datum>, String>> {
    match table::toast::detoast(txn, &target.table, value, None).await {
        Ok(value) => Ok(decode_row(target, key, &value)),
        Err(error) if error.sqlstate == SqlState::DATA_CORRUPTED => Ok(Err(error.message.clone())),
        Err(error) => Err(error),
    }
}

/// Decodes a detoasted row, or returns why it is corrupt.
fn decode_row(target: &Target, key: &Bytes, value: &Bytes) -> Result<Vec<Datum>, String> {
    let row = target.codec.decode(key, value).map_err(|error| error.message.clone())?;
    let has_key = target.table.key.iter().all(|at| !row[*at].is_null());
    if has_key && target.codec.key(&row).is_ok_and(|encoded_key| encoded_key == key) {
        Ok(row)
    } else {
        Err("its values have another key".into())
    }
}

/// The state of the integrity check of one table or partition.
struct TableCheck<'a> {
    catalog: &'a CatalogSnapshot,
    reader: &'a Reader,
    txn: &'a Txn,
    target: &'a Target,
    settings: &'a FormatSettings,
    evaluator: SharedEvaluator<'a>,
    faults: &'a mut Vec<Fault>,
}

impl<'a> TableCheck<'a> {
    fn is_full(&self) -> bool {
        self.faults.len() >= MAX_FAULTS
    }

    fn report(&mut self, kind: FaultKind, part: Option<&str>, detail: String) {
        let table = quoted(&self.target.table.name);
        let object = part.map_or_else(|| table.clone(), |part| format!("{table}.{}", quoted(part)));
        if !self.is_full() {
            self.faults.push(Fault { kind, object, detail });
        }
    }

    /// Reports a row. Fails instead if `error` is an interruption, which is no fault of the row.
    fn report_row(
        &mut self,
        kind: FaultKind,
        part: Option<&str>,
        row: &[Datum],
        error: Option<SqlError>,
    ) -> SqlResult<()> {
        let cause = match error {
            Some(error) if error.is_interruption() => return Err(error),
            Some(error) => format!(" Error: {}.", error.message),
            None => String::new(),
        };
        self.report(kind, part, failing_row(&self.target.table, row) + &cause);
        Ok(())
    }

    async fn run(&mut self) -> SqlResult<()> {
        let target = self.target;
        let valid = target.indexes.iter().filter(|index| index.descriptor.public);
        let mut indexes = Vec::from_iter(valid.map(|index| (index, IndexDigest::default())));

        let mut chunk_digest = IndexDigest::default();
        let mut batches = Batches::new(self.txn, target.table.rows()).of_rows(&target.table);
        while !self.is_full()
            && let Some(batch) = batches.next().await?
        {
            for (_, value) in &batch {
                chunks::add_expected(&mut chunk_digest, &target.table, value);
            }
            let (keys, rows) = self.decode(batch).await?;
            for row in &rows {
                self.check_row(row)?;
            }
            self.check_domains(&rows)?;
            for (index, digest) in &mut indexes {
                self.add_expected_entries(index, digest, &keys, &rows)?;
            }
            self.check_foreign_keys(&rows).await?;
        }

        for (index, digest) in indexes {
            if !self.is_full() {
                self.check_index(index, digest).await?;
            }
        }

        if !self.is_full() {
            for key in chunks::orphans(self.txn, &target.table, chunk_digest).await? {
                self.report(FaultKind::OrphanedChunk, None, format!("No row points to the chunk at key {key:x}."));
            }
        }
        Ok(())
    }

    /// Decodes a batch into keys and rows. Corrupt rows are reported and left out.
    async fn decode(&mut self, batch: Vec<(Bytes, Bytes)>) -> SqlResult<(Vec<Bytes>, Vec<Vec<Datum>>)> {
        let mut keys = Vec::new();
        let mut rows = Vec::new();
        for (key, value) in batch {
            match fetch_row(self.txn, self.target, &key, value).await? {
                Ok(row) => {
                    keys.push(key);
                    rows.push(row);
                }
                Err(reason) => self.report(FaultKind::CorruptRow, None, format!("Row at key {key:x}: {reason}.")),
            }
        }
        Ok((keys, rows))
    }

    fn check_row(&mut self, row: &[Datum]) -> SqlResult<()> {
        let target = self.target;
        let table = &self.target.table;
        let evaluator = self.evaluator;
        for (violation, error) in target.violations(row, &evaluator) {
            let (kind, part) = match violation {
                Violation::NotNull(at) if table.columns[at].nullable => continue,
                Violation::NotNull(at) => (FaultKind::NotNull, Some(table.columns[at].name.as_str())),
                Violation::Check(name) if table.checks.iter().any(|check| check.name == name && check.not_valid) => {
                    continue;
                }
                Violation::Check(name) => (FaultKind::Check, Some(name)),
                Violation::Partition => (FaultKind::Partition, None),
            };
            self.report_row(kind, part, row, error)?;
        }
        Ok(())
    }

    fn check_domains(&mut self, rows: &[Vec<Datum>]) -> SqlResult<()> {
        let target = self.target;
        let catalog = self.catalog;
        let session_snapshot = values::session_snapshot(self.settings, self.settings.now_us);
        for (at, column) in target.table.visible() {
            let column_type = column.column_type;
            let oid = column.column_type.pg_type.oid();
            if !catalog.has_domain(oid) {
                continue;
            }

            for row in rows {
                let value = values::value(&row[at], column_type);
                match value.and_then(|value| Ok(pg::io::check_domain(oid, &value, &session_snapshot)?)) {
                    // Skip the column if its domain constraint reads tables, because such a constraint cannot be
                    // evaluated here.
                    Err(error) if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => break,
                    Err(error) => self.report_row(FaultKind::Domain, Some(&column.name), row, Some(error))?,
                    Ok(()) => {}
                }
            }
        }
        Ok(())
    }

    fn comparison<'i>(&self, index: &'i IndexCodec) -> IndexComparison<'i>
    where
        'a: 'i,
    {
        IndexComparison { txn: self.txn, target: self.target, index, evaluator: self.evaluator }
    }

    /// Adds the entries of rows to the digest of an index. Reports the rows whose entries cannot be computed.
    fn add_expected_entries(
        &mut self,
        index: &IndexCodec,
        digest: &mut IndexDigest,
        keys: &[Bytes],
        rows: &[Vec<Datum>],
    ) -> SqlResult<()> {
        for (key, row) in keys.iter().zip(rows) {
            match self.comparison(index).entries_of(key, row) {
                Ok(entries) => entries.iter().for_each(|expected| digest.add_expected(&expected.entry)),
                Err(error) => {
                    self.report_row(FaultKind::MissingEntry, Some(&index.descriptor.name), row, Some(error))?
                }
            }
        }
        Ok(())
    }

    /// Reports the rows whose entries an index lacks. It skips corrupt rows, which the first scan has reported.
    async fn find_missing_entries(&mut self, index: &IndexCodec, digest: &IndexDigest) -> SqlResult<()> {
        let target = self.target;
        let comparison = self.comparison(index);
        let mut batches = Batches::new(self.txn, target.table.rows()).of_rows(&target.table);
        while !self.is_full()
            && let Some(batch) = batches.next().await?
        {
            let mut rows = Vec::new();
            for (key, value) in &batch {
                if let Ok(row) = fetch_row(self.txn, target, key, value.clone()).await? {
                    rows.push((key, row));
                }
            }

            let mut suspects = Vec::new();
            for (key, row) in &rows {
                let expected = unless_invalid(comparison.entries_of(key, row))?.unwrap_or_default();
                suspects.extend(expected.into_iter().filter(|expected| digest.may_differ(&expected.entry.key)));
            }
            for (ExpectedEntry { row, .. }, is_duplicate) in comparison.missing(suspects).await? {
                let kind = if is_duplicate { FaultKind::Unique } else { FaultKind::MissingEntry };
                self.report_row(kind, Some(&index.descriptor.name), row, None)?;
            }
        }
        Ok(())
    }

    /// Reports the entries of an index that no row accounts for.
    async fn find_dangling_entries(&mut self, index: &IndexCodec, digest: &IndexDigest) -> SqlResult<()> {
        let mut batches = Batches::new(self.txn, index.form().range());
        while !self.is_full()
            && let Some(mut batch) = batches.next().await?
        {
            batch.retain(|(key, _)| digest.may_differ(key));
            for key in self.comparison(index).dangling(batch).await? {
                let detail = format!("No row has the entry at key {key:x}.");
                self.report(FaultKind::DanglingEntry, Some(&index.descriptor.name), detail);
            }
        }
        Ok(())
    }

    /// Checks an index against `digest`, which has the entries of the table's rows, and then checks its constraint.
    async fn check_index(&mut self, index: &IndexCodec, mut digest: IndexDigest) -> SqlResult<()> {
        let txn = self.txn;
        let target = self.target;
        let name = Some(index.descriptor.name.as_str());
        self.comparison(index).subtract_stored(&mut digest).await?;

        if !digest.is_match() {
            self.find_missing_entries(index, &digest).await?;
            // The search for violations of the index's constraint relies on its entries.
            return self.find_dangling_entries(index, &digest).await;
        }

        if index.exclusion().is_some() {
            let evaluator = self.evaluator;
            let search = ExclusionSearch { target, index, evaluator: &evaluator };
            match search.validate(txn, self.catalog, self.settings).await {
                Err(error) if error.sqlstate == SqlState::EXCLUSION_VIOLATION => {
                    self.report(FaultKind::Exclusion, name, error.detail.clone().unwrap_or_default())
                }
                other => other?,
            }
        } else if index.descriptor.is_deferrable() {
            let report = |error: SqlError| {
                if error.sqlstate == SqlState::UNIQUE_VIOLATION {
                    self.report(FaultKind::Unique, name, error.detail.clone().unwrap_or_default());
                }
                if self.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            unique::each_violation(txn, &target.table, &index.descriptor, report).await?;
        }
        Ok(())
    }

    async fn check_foreign_keys(&mut self, rows: &[Vec<Datum>]) -> SqlResult<()> {
        let catalog = self.catalog;
        let reader = self.reader;
        let child = &self.target.table;
        for key in &child.foreign_keys {
            let Some(parent) = catalog.by_id(key.parent) else { continue };
            if !key.validated {
                continue;
            }

            let zone = &self.settings.time_zone;
            for values in orphans(|storage_id| reader.txn(storage_id), catalog, child, parent, key, rows, zone).await? {
                let detail = orphan(child, parent, key, &values).detail.clone().unwrap_or_default();
                self.report(FaultKind::ForeignKey, Some(&key.name), detail);
            }
        }
        Ok(())
    }
}

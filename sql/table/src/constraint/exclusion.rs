//! Exclusion constraints. A row is checked after it was written, by a search of the constraint's index.
//!
//! ```text
//!   lock the row's guard keys ─► search at a fresh snapshot ─► no conflict: keep the locks until the commit
//!            ▲                              └─► conflict: release them, and wait for the other row's writer
//!            └───────────────── that row is gone or has changed ◄──┴──► it still conflicts: 23P01
//! ```
//!
//! Uncommitted rows are in their gateway's buffer, where no search finds them. So two writers whose rows may conflict
//! meet at their guard keys ([`GuardKeys`]) instead: the second waits until the first has ended, and then searches at a
//! snapshot that has its rows. A commit verifies that its locks were never lost, so after a leader change it fails with
//! 40001 rather than let both rows in.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot,
    error::{Redaction, SqlError, SqlResult, sql_error},
    indexes::exclusions::key_list,
    planted::Planted,
    types::{Datum, FormatSettings, text},
};
use kv::{LockedRow, OnLocked, RowLock, RowLockMode, ScanOptions, SpanOptions, Txn};
use proto::KeyRange;

use super::{ConstraintEnforcer, Event, EventKind};
use crate::{
    codec::{ExclusionKey, GuardKeys, IndexCodec},
    expression::Evaluator,
    read::long_values::{decode_fetching, rows_keep_changing_error},
    toast::has_pointers,
    write::{
        Target,
        locking::{MAX_ROUNDS, check_duplicate},
    },
};

/// Maximum number of rows that are locked and searched for together. Each may need a hundred guard keys.
pub(super) const ROWS_AT_ONCE: usize = 256;
/// Maximum number of key ranges in one request of a search.
const SPANS_AT_ONCE: usize = 512;
/// Maximum number of entries that one request reads from all its key ranges. Their rows may all be fetched.
const ENTRIES_AT_ONCE: usize = 8192;
/// A transaction that has written more keys than this tries to lock whole groups, which takes one lock for each.
const ESCALATION_WRITES: usize = 1000;
/// How often a writer gives up its guard keys in order to wait for one. After that it keeps them while it waits, so
/// that a stream of other writers cannot starve it.
const POLITE_WAITS: usize = 8;

/// A row whose conflicts are searched for.
struct Probe {
    /// The row's position in the order of writing.
    position: usize,
    key: ExclusionKey,
}

/// Two rows that violate an exclusion constraint.
pub struct Conflict {
    /// The index of the first row in the list of probes.
    probe: usize,
    /// The exclusion keys of the two rows.
    keys: [ExclusionKey; 2],
    /// The second row's key in the table.
    row_key: Bytes,
}

/// Searches the index of one exclusion constraint.
pub struct ExclusionSearch<'a, E> {
    /// The table of the constraint.
    pub target: &'a Target,
    /// The index of the constraint.
    pub index: &'a IndexCodec,
    /// Computes the index's keys and predicate.
    pub evaluator: &'a E,
}

impl<E: Evaluator> ExclusionSearch<'_, E> {
    /// Decodes a stored row with the long values that the index reads.
    async fn decode(&self, txn: &Txn, row_key: &[u8], value: &Bytes) -> SqlResult<Vec<Datum>> {
        let codec = &self.target.codec;
        if !has_pointers(value) {
            return codec.decode(row_key, value);
        }
        let positions = self.index.input_columns();
        Box::pin(decode_fetching(txn, &self.target.table, codec, (row_key, value), &positions)).await
    }

    async fn key_of(&self, txn: &Txn, row_key: &[u8], value: &Bytes) -> SqlResult<Option<ExclusionKey>> {
        let row = self.decode(txn, row_key, value).await?;
        self.index.exclusion_key(&row, self.evaluator)
    }

    /// Returns the conflict between `probes[probe]` and a stored row, if there is one.
    async fn conflict_with_row(
        &self,
        txn: &Txn,
        probes: &[Probe],
        probe: usize,
        row_key: Bytes,
        value: &Bytes,
    ) -> SqlResult<Option<Conflict>> {
        let Some(other) = self.key_of(txn, &row_key, value).await? else { return Ok(None) };
        let own_key = &probes[probe].key;
        Ok(self.index.conflicts(own_key, &other)?.then(|| Conflict { probe, keys: [own_key.clone(), other], row_key }))
    }

    /// Returns a conflict of the first probe that has one. `positions` has the rows that are being checked, by key. A
    /// probe ignores those written after it, as if each row were checked when it is written.
    async fn first_conflict(
        &self,
        txn: &Txn,
        probes: &[Probe],
        positions: &BTreeMap<Bytes, usize>,
    ) -> SqlResult<Option<Conflict>> {
        let mut pending_spans = VecDeque::new();
        for (at, probe) in probes.iter().enumerate() {
            pending_spans.extend(self.index.conflict_spans(&probe.key)?.into_iter().map(|span| (at, span)));
        }

        let mut first = None::<Conflict>;
        while !pending_spans.is_empty() {
            let (probed, spans): (Vec<usize>, Vec<KeyRange>) =
                pending_spans.drain(..pending_spans.len().min(SPANS_AT_ONCE)).unzip();
            let options = SpanOptions { limit: ENTRIES_AT_ONCE / spans.len(), reverse: false };
            let pages = txn.scan_spans(&spans, options).await?;

            let mut finders = Vec::new();
            let mut row_keys = Vec::new();
            for (at, page) in probed.into_iter().zip(pages) {
                for (entry, value) in page.rows.iter() {
                    let row_key = self.index.row_key(entry, value)?;
                    if positions.get(&row_key).is_none_or(|position| *position < probes[at].position)
                        && self.index.may_conflict(&probes[at].key, entry)?
                    {
                        finders.push(at);
                        row_keys.push(row_key);
                    }
                }
                pending_spans.extend(page.rest.map(|rest| (at, rest)));
            }

            let values = txn.get_many(&row_keys).await?;
            for ((at, row_key), value) in finders.into_iter().zip(row_keys).zip(values) {
                if let Some(value) = value.filter(|_| first.as_ref().is_none_or(|first| at < first.probe)) {
                    first = self.conflict_with_row(txn, probes, at, row_key, &value).await?.or(first);
                }
            }

            pending_spans.retain(|(at, _)| first.as_ref().is_none_or(|first| *at < first.probe));
        }
        Ok(first)
    }

    /// Returns for each of `keys` the stored rows that conflict with it, by their row keys. Takes no locks.
    pub(super) async fn conflicting_rows(
        &self,
        txn: &Txn,
        keys: &[Option<ExclusionKey>],
    ) -> SqlResult<Vec<BTreeMap<Bytes, Vec<Datum>>>> {
        let mut pending_spans = VecDeque::<((usize, &ExclusionKey), KeyRange)>::new();
        for (at, key) in keys.iter().enumerate() {
            let Some(key) = key else { continue };
            pending_spans.extend(self.index.conflict_spans(key)?.into_iter().map(|span| ((at, key), span)));
        }

        let mut conflicts = vec![BTreeMap::<Bytes, Vec<Datum>>::new(); keys.len()];
        while !pending_spans.is_empty() {
            let (probes, spans): (Vec<(usize, &ExclusionKey)>, Vec<KeyRange>) =
                pending_spans.drain(..pending_spans.len().min(SPANS_AT_ONCE)).unzip();
            let options = SpanOptions { limit: ENTRIES_AT_ONCE / spans.len(), reverse: false };
            let pages = txn.scan_spans(&spans, options).await?;

            let mut finders = Vec::new();
            let mut row_keys = Vec::new();
            for ((at, key), page) in probes.into_iter().zip(pages) {
                for (entry, value) in page.rows.iter() {
                    if self.index.may_conflict(key, entry)? {
                        finders.push((at, key));
                        row_keys.push(self.index.row_key(entry, value)?);
                    }
                }
                pending_spans.extend(page.rest.map(|rest| ((at, key), rest)));
            }

            let values = txn.get_many(&row_keys).await?;
            for (((at, key), row_key), value) in finders.into_iter().zip(row_keys).zip(values) {
                let Some(value) = value else { continue };
                let row = self.decode(txn, &row_key, &value).await?;
                if let Some(other) = self.index.exclusion_key(&row, self.evaluator)?
                    && self.index.conflicts(key, &other)?
                {
                    conflicts[at].insert(row_key, row);
                }
            }
        }
        Ok(conflicts)
    }

    /// Searches the whole table for two rows that conflict. Takes no locks.
    pub async fn any_conflict(&self, txn: &Txn) -> SqlResult<Option<Conflict>> {
        let mut scan = txn.scan(ScanOptions { range: self.target.table.rows(), ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            for rows in page.rows.chunks(ROWS_AT_ONCE) {
                let mut probes = Vec::new();
                let mut positions = BTreeMap::new();
                for (position, (row_key, value)) in rows.iter().enumerate() {
                    let key = self.key_of(txn, row_key, value).await?;
                    probes.extend(key.map(|key| Probe { position, key }));
                    positions.insert(row_key.clone(), position);
                }

                if let Some(mut conflict) = self.first_conflict(txn, &probes, &positions).await? {
                    // Name the earlier row first, as a scan that checks one row at a time would.
                    if positions.contains_key(&conflict.row_key) {
                        conflict.keys.reverse();
                    }
                    return Ok(Some(conflict));
                }
            }
        }
        Ok(None)
    }

    /// Validates the table's rows, as after building the index. Fails with 23P01 if two of them conflict.
    pub async fn validate(&self, txn: &Txn, catalog: &CatalogSnapshot, settings: &FormatSettings) -> SqlResult<()> {
        let Some(conflict) = self.any_conflict(txn).await? else { return Ok(()) };
        Err(self.violation(&conflict, "could not create exclusion constraint", "key", catalog, settings))
    }

    /// Builds error 23P01. `message` precedes the constraint's name, and `other` is the detail's word for the second
    /// key.
    fn violation(
        &self,
        conflict: &Conflict,
        message: &str,
        other: &str,
        catalog: &CatalogSnapshot,
        settings: &FormatSettings,
    ) -> SqlError {
        let table = &self.target.table;
        let index = &self.index.descriptor;
        let format_key = |(at, value): (usize, &Datum)| {
            if value.is_null() {
                return "null".to_owned();
            }
            let mut out = String::new();
            self.index.key_type(at).into_iter().for_each(|key_type| text::format(value, key_type, settings, &mut out));
            out
        };
        let [first, second] = conflict
            .keys
            .each_ref()
            .map(|key| Vec::from_iter(key.values.iter().enumerate().map(format_key)).join(", "));
        let keys = key_list(catalog, table, index.id);
        let detail = format!("Key ({keys})=({first}) conflicts with {other} ({keys})=({second}).");
        let redaction = Redaction::for_table(table.id).with_redacted_detail("Key conflicts with existing key.");

        sql_error!(EXCLUSION_VIOLATION, "{message} \"{}\"", index.name)
            .with_row_detail(detail, redaction)
            .with_table(&table.schema, &table.name)
            .with_constraint(&index.name)
    }

    /// Fails with 40001 if a serializable transaction has read the place where another has since put the row `found`.
    async fn check_read_conflict(&self, txn: &Txn, row_key: &Bytes, found: &LockedRow) -> SqlResult<()> {
        let Some(value) = found.value.as_ref().filter(|_| txn.is_serializable()) else { return Ok(()) };
        let row = self.decode(txn, row_key, value).await?;
        let entries = self.index.entries(&row, row_key, self.evaluator)?;
        entries.iter().map(|entry| &entry.key).chain([row_key]).try_for_each(|key| check_duplicate(txn, key, found))
    }
}

impl ConstraintEnforcer<'_> {
    /// Checks the rows of [`EventKind::Exclusion`] events, as they are now. Fails with 23P01 for a conflict. Events of
    /// dropped constraints and of removed rows do nothing.
    pub async fn check_exclusions(
        &self,
        events: Vec<Event>,
        settings: &FormatSettings,
        evaluator: &impl Evaluator,
    ) -> SqlResult<()> {
        let mut by_constraint = BTreeMap::<(u32, u32), Vec<Bytes>>::new();
        for Event { table, constraint, kind, .. } in events {
            if let EventKind::Exclusion(row_key) = kind {
                by_constraint.entry((table, constraint)).or_default().push(row_key);
            }
        }

        for ((table, constraint), row_keys) in by_constraint {
            let Some(target) = self.state.catalog.by_id(table).map(Target::of) else { continue };
            let Some(index) = target.indexes.iter().find(|index| index.descriptor.id == constraint) else { continue };
            self.check_rows(&ExclusionSearch { target: &target, index, evaluator }, row_keys, settings).await?;
        }
        Ok(())
    }

    async fn check_rows<E: Evaluator>(
        &self,
        search: &ExclusionSearch<'_, E>,
        mut row_keys: Vec<Bytes>,
        settings: &FormatSettings,
    ) -> SqlResult<()> {
        let table = &search.target.table;
        let fresh = self.reader.at_fresh_snapshot();
        // A key outside of the table's range predates a rewrite, which has validated all rows.
        let range = table.rows();
        row_keys.retain(|row_key| range.contains(row_key));

        // A row that was written several times is checked at its last position.
        let positions = BTreeMap::<Bytes, usize>::from_iter(row_keys.iter().cloned().zip(0..));
        let row_keys = Vec::from_iter((0..).zip(row_keys).filter(|(at, row_key)| positions.get(row_key) == Some(at)));

        for batch in row_keys.chunks(ROWS_AT_ONCE) {
            let row_keys = Vec::from_iter(batch.iter().map(|(_, row_key)| row_key.clone()));
            self.mark_as_written(self.reader.txn(table.storage_id), &row_keys).await?;
            let values = fresh.txn(table.storage_id).get_many(&row_keys).await?;

            let mut probes = Vec::new();
            for ((position, row_key), value) in batch.iter().zip(values) {
                let Some(value) = value else { continue };
                let key = search.key_of(fresh.txn(table.storage_id), row_key, &value).await?;
                probes.extend(key.map(|key| Probe { position: *position, key }));
            }

            if let Some((conflict, newest_row)) = self.find_conflict(search, &probes, &positions).await? {
                search.check_read_conflict(self.reader.txn(table.storage_id), &conflict.row_key, &newest_row).await?;
                let message = "conflicting key value violates exclusion constraint";
                return Err(search.violation(&conflict, message, "existing key", &self.state.catalog, settings));
            }
        }
        Ok(())
    }

    /// Makes other checks wait for these rows, which the transaction has changed. A row that was locked FOR UPDATE
    /// before still has that mode, for which a check does not wait.
    async fn mark_as_written(&self, txn: &Txn, row_keys: &[Bytes]) -> SqlResult<()> {
        let is_unmarked =
            |key: &&Bytes| txn.holds_row(key, RowLockMode::Update) && !txn.holds_row(key, RowLockMode::KeyWrite);
        let keys = Vec::from_iter(row_keys.iter().filter(is_unmarked).cloned());
        txn.lock_rows(&keys, &self.state.locking.request(RowLockMode::KeyWrite, OnLocked::Wait)).await?;
        Ok(())
    }

    /// For ON CONFLICT DO NOTHING: returns whether a row that is not written yet would violate the constraint. If not,
    /// its guard keys stay locked. At REPEATABLE READ and above, fails with 40001 for a conflict with a row that is
    /// newer than the snapshot.
    pub async fn is_excluded<E: Evaluator>(&self, search: &ExclusionSearch<'_, E>, row: &[Datum]) -> SqlResult<bool> {
        let key = search.index.exclusion_key(row, search.evaluator)?;
        let probes = Vec::from_iter(key.map(|key| Probe { position: 0, key }));
        let Some((_, found)) = self.find_conflict(search, &probes, &BTreeMap::new()).await? else { return Ok(false) };
        self.state.locking.check_unchanged(self.reader.txn(search.target.table.storage_id), &[found]).map(|()| true)
    }

    /// Like [`ExclusionSearch::first_conflict`], but waits for concurrent writers, and keeps later ones away if there
    /// is no conflict. Also returns the newest version of the conflicting row, unless only this transaction knows it.
    async fn find_conflict<E: Evaluator>(
        &self,
        search: &ExclusionSearch<'_, E>,
        probes: &[Probe],
        positions: &BTreeMap<Bytes, usize>,
    ) -> SqlResult<Option<(Conflict, LockedRow)>> {
        let storage_id = search.target.table.storage_id;
        let txn = self.reader.txn(storage_id);
        if self.reader.is_unpublished(storage_id) || probes.is_empty() {
            let conflict = search.first_conflict(txn, probes, positions).await?;
            return Ok(conflict.map(|conflict| (conflict, LockedRow::default())));
        }

        for _ in 0..MAX_ROUNDS {
            let place = txn.lock_place();
            let exclusive = self.lock_guards(txn, search.index, probes).await?;
            // The snapshot is taken after the locks, so that it has the rows of their earlier holders.
            let fresh = self.reader.at_fresh_snapshot();
            let Some(conflict) = search.first_conflict(fresh.txn(storage_id), probes, positions).await? else {
                // A large transaction turns its exclusive locks into stored ones. It must verify them at that time.
                txn.guard_rows(exclusive);
                return Ok(None);
            };

            txn.restore_locks(place).await;
            if txn.own(&conflict.row_key).is_some() {
                return Ok(Some((conflict, LockedRow::default())));
            }

            let wait = self.state.locking.request(RowLockMode::Probe, OnLocked::Wait);
            let newest_row =
                txn.lock_rows(std::slice::from_ref(&conflict.row_key), &wait).await?.pop().unwrap_or_default();
            if let Some(value) = &newest_row.value
                && let Some(conflict) =
                    search.conflict_with_row(txn, probes, conflict.probe, conflict.row_key, value).await?
            {
                return Ok(Some((conflict, newest_row)));
            }
        }
        Err(rows_keep_changing_error())
    }

    /// Locks the guard keys of the probes, and returns those that it has locked exclusively.
    ///
    /// A writer that finds a key taken releases the others before it waits. So two writers of one row each never
    /// deadlock.
    async fn lock_guards(&self, txn: &Txn, index: &IndexCodec, probes: &[Probe]) -> SqlResult<Vec<Bytes>> {
        if self.state.plant.has(Planted::ExclusionCheckWithoutLock) {
            return Ok(Vec::new());
        }
        let request = |mode, on_locked| RowLock { absent: true, ..self.state.locking.request(mode, on_locked) };

        let mut groups = index.guard_groups(probes.iter().map(|probe| &probe.key))?;
        groups.retain(|root, _| !txn.holds_row(root, RowLockMode::Update));

        let mut whole = Vec::new();
        if txn.write_count() > ESCALATION_WRITES {
            let roots = Vec::from_iter(groups.keys().cloned());
            let rows = txn.lock_rows(&roots, &request(RowLockMode::Update, OnLocked::Skip)).await?;
            whole.extend(roots.into_iter().zip(rows).filter(|(_, row)| !row.skipped).map(|(root, _)| root));
            groups.retain(|root, _| whole.binary_search(root).is_err());
        }

        let GuardKeys { mut exclusive, mut shared } = GuardKeys::new(&groups);
        exclusive.retain(|key| !txn.holds_row(key, RowLockMode::Update));
        shared.retain(|key| !txn.holds_row(key, RowLockMode::Share));

        let place = txn.lock_place();
        'attempts: for attempt in 0..=POLITE_WAITS {
            let on_locked = if attempt < POLITE_WAITS { OnLocked::Skip } else { OnLocked::Wait };
            for (keys, mode) in [(&exclusive, RowLockMode::Update), (&shared, RowLockMode::Share)] {
                let rows = txn.lock_rows(keys, &request(mode, on_locked)).await?;
                if let Some(skipped_position) = rows.iter().position(|row| row.skipped) {
                    txn.restore_locks(place).await;
                    txn.lock_rows(&keys[skipped_position..=skipped_position], &request(mode, OnLocked::Wait)).await?;
                    continue 'attempts;
                }
            }
            break;
        }

        whole.append(&mut exclusive);
        Ok(whole)
    }
}

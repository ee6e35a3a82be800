//! Runs key plans: simple statements compiled to direct key accesses.

use std::{future::Future, sync::Arc};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, FormatSettings},
};
use kv::{LockedRow, OnLocked, RowLockMode, RowStatus, Scan, ScanOptions, Txn};
use scalar::{Env, Scalar};
use syntax::row_lock::RowLockClause;
use table::{
    codec::{KeyForm, TableCodec, row::StoredValue},
    constraint::RowChange,
    counters::Counter,
    read::bounds::{FittedValue, Spans},
    write::{
        RowLocking, Target,
        entry_locks::Assignment,
        locking::{follow_row, unique_columns},
        target::Change,
    },
};

use super::{
    Access, InsertPlan, KeyPlan, ModifyPlan, ReadPlan, Selection,
    access::KeyValue,
    by_index::{self, IndexRead, index_scan_range},
    execution_state::ExecutionState,
    hint::HintedLookup,
    index_only,
    long_values::{DecodedRow, RowSelector, fetch_values_of_failing_rows},
    returning::Projection,
    scan_review::ScanReview,
    stored::StoredRows,
};

/// The rows of a result, stored in one flat vector.
#[derive(Debug, Default)]
pub struct Rows {
    /// How many rows were read or written.
    pub count: usize,
    /// The result values, row after row.
    pub datums: Vec<Datum>,
}

/// The result of a read: a few rows, or a streaming scan.
pub enum Read {
    /// All result rows of a read by point lookups.
    Rows(Rows),
    /// A scan of a primary key range, or the rows of point lookups if they have long values.
    Range(Box<RangeScan>),
    /// A read through a secondary index.
    Index(Box<IndexRead>),
}

/// Returns the distinct keys of a statement's point lookups, omitting those that no row can have.
pub(super) fn point_lookup_keys(points: &[Vec<KeyValue>], codec: &TableCodec, env: &Env<'_>) -> SqlResult<Vec<Bytes>> {
    let mut keys = Vec::with_capacity(points.len());
    'points: for point in points {
        let mut values = Vec::with_capacity(point.len());
        for value in point {
            let FittedValue::Value(datum) = value.eval(env)? else { continue 'points };
            values.push(datum);
        }

        let key = codec.key_of(&values)?;
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    Ok(keys)
}

/// Returns the primary keys for a statement's point lookups, reading a unique index if necessary. The index is not read
/// again after a lock wait, so a row that gets the wanted value meanwhile is missed, as in PostgreSQL.
async fn resolve_primary_keys(
    points: &[Vec<KeyValue>],
    selection: &Selection,
    target: &Target,
    txn: &Txn,
    env: &Env<'_>,
) -> SqlResult<Vec<Bytes>> {
    match selection.index {
        None => point_lookup_keys(points, &target.codec, env),
        Some(place) => by_index::rows_at(points, &target.indexes[place], txn, env).await,
    }
}

/// If the plan looks up exactly one primary key, returns that key encoded. A read of a single row is atomic, so it
/// needs no snapshot.
pub fn single_key(plan: &ReadPlan, env: &Env<'_>) -> SqlResult<Option<Vec<Bytes>>> {
    match &plan.selection.access {
        Access::Points(points) if points.len() == 1 && plan.limit.is_none() && plan.selection.index.is_none() => {
            Ok(Some(point_lookup_keys(points, &plan.target.codec, env)?))
        }
        _ => Ok(None),
    }
}

/// Returns the keys that a plan would touch, for EXPLAIN. `None` for an INSERT whose keys are not known yet.
pub fn spans(plan: &KeyPlan, env: &Env<'_>) -> SqlResult<Option<Spans>> {
    let codec = &plan.target().codec;
    let selection = match plan {
        KeyPlan::Read(plan) => &plan.selection,
        KeyPlan::Modify(plan) => &plan.selection,
        KeyPlan::Insert(insert) => {
            let key = &insert.target.table.key;
            // Row ids and sequence values are only assigned when the INSERT runs.
            if insert.target.table.row_id().is_some() || !insert.draws.is_empty() {
                return Ok(None);
            }

            let key_of = |row: &Vec<Scalar>| {
                codec.key_of(&key.iter().map(|at| row[*at].eval(env)).collect::<SqlResult<Vec<Datum>>>()?)
            };
            return Ok(Some(Spans::Points(insert.rows.iter().map(key_of).collect::<SqlResult<_>>()?)));
        }
    };

    let spans = match (plan.index(), &selection.access) {
        (Some(index), access) => by_index::spans(access, index.form(), env)?,
        (None, Access::Points(points)) => Spans::Points(point_lookup_keys(points, codec, env)?),
        (None, range) => by_index::spans(range, &KeyForm::primary(&plan.target().table), env)?,
    };
    Ok(Some(spans))
}

/// Decodes stored rows, and appends the select list's values to `out` for each row that passes the WHERE filter.
pub fn project<'r>(
    plan: &ReadPlan,
    stored: impl IntoIterator<Item = (&'r Bytes, &'r Bytes)>,
    env: &Env<'_>,
    out: &mut Rows,
) -> SqlResult<()> {
    let stored = stored.into_iter();
    let mut row = vec![Datum::Null; plan.needed_columns.len()];
    out.datums.reserve(stored.size_hint().0 * plan.projection.fields.len());

    for (key, value) in stored {
        row.fill(Datum::Null);
        plan.target.codec.decode_into(key, StoredValue::Shared(value), Some(&plan.needed_columns), &mut row)?;
        if passes_filter(&plan.selection, &Env { row: &row, ..*env })? {
            plan.projection.consume(&mut row, env, &mut out.datums)?;
            out.count += 1;
        }
    }
    Ok(())
}

pub(super) fn passes_filter(selection: &Selection, env: &Env<'_>) -> SqlResult<bool> {
    match &selection.filter {
        Some(filter) => Ok(filter.truth(env)? == Some(true)),
        None => Ok(true),
    }
}

fn eval_limit(plan: &ReadPlan, env: &Env<'_>) -> SqlResult<Option<u64>> {
    let Some(limit) = &plan.limit else { return Ok(None) };
    match limit.eval(env)? {
        Datum::Null => Ok(None),
        datum => match datum.as_i64().map(u64::try_from) {
            Some(Ok(limit)) => Ok(Some(limit)),
            _ => Err(SqlError::new(SqlState("2201W"), "LIMIT must not be negative")),
        },
    }
}

/// Runs a read at the transaction's snapshot.
pub async fn read(plan: &Arc<KeyPlan>, state: &ExecutionState<'_>) -> SqlResult<Read> {
    let KeyPlan::Read(read) = &**plan else { return Err(SqlError::internal("a writing plan was run as a read")) };
    let env = state.env(&[]);
    let limit = eval_limit(read, &env)?;
    state.reader.count(Counter::Scans, plan.scanned(), 1);
    let txn = state.reader.txn(read.target.table.storage_id);

    if read.is_index_only
        && matches!(read.selection.access, Access::Points(_))
        && let Some(index) = plan.index()
    {
        if limit == Some(0) {
            return Ok(Read::Rows(Rows::default()));
        }
        return Box::pin(index_only::read_points(read, index, txn, &env)).await.map(Read::Rows);
    }

    // A hint is the matching row on this node's own, possibly stale, replica. One request to the leader then confirms
    // it, which saves fetching a snapshot timestamp first.
    let needs_snapshot = read.selection.index.is_some() || (read.lock.is_some() && read.selection.filter.is_some());
    if needs_snapshot
        && limit != Some(0)
        && let Some(lookup) = HintedLookup::new(read.selector(), state)
        && let Some(rows) = Box::pin(read_via_replica_guess(read, lookup)).await?
    {
        return eval_returning(Some(&read.projection), &rows, state).map(Read::Rows);
    }

    if let (Some(lock), Access::Points(points)) = (&read.lock, &read.selection.access) {
        let keys = resolve_primary_keys(points, &read.selection, &read.target, txn, &env).await?;
        return Ok(Read::Rows(select_locking_rows(read, lock, state, txn, keys).await?));
    }

    if plan.index().is_some() {
        let scan = by_index::IndexRead::new(plan, state, limit)?;
        return Ok(Read::Index(Box::new(scan)));
    }

    match &read.selection.access {
        Access::Points(points) => {
            let keys = point_lookup_keys(points, &read.target.codec, &env)?;
            let values = match keys.as_slice() {
                _ if limit == Some(0) => Vec::new(),
                [] => Vec::new(),
                [one] => vec![txn.get_alone(one).await?],
                many => txn.get_many(many).await?,
            };

            if values.iter().flatten().any(|value| !matches!(read.needs_detoast(value), Ok(false))) {
                return Box::pin(stream_long_rows(plan, state, txn, keys, values)).await;
            }

            let mut rows = Rows::default();
            let stored_rows = keys.iter().zip(&values).filter_map(|(key, value)| Some((key, value.as_ref()?)));
            project(read, stored_rows, &env, &mut rows)?;
            Ok(Read::Rows(rows))
        }
        Access::Range { prefix, low, high } => {
            let range =
                index_scan_range(prefix, low.as_ref(), high.as_ref(), &KeyForm::primary(&read.target.table), &env)?;
            let Some(range) = range.filter(|_| limit != Some(0)) else { return Ok(Read::Rows(Rows::default())) };

            // To a scan, a limit of 0 means no limit.
            let options =
                ScanOptions { range, limit: limit.unwrap_or(0), reverse: read.reverse, ..ScanOptions::default() };
            let mut range_scan = RangeScan::new(plan, state, txn);
            range_scan.scan = Some(range_scan.txn.scan(options));
            Ok(Read::Range(range_scan))
        }
    }
}

/// Returns the rows of point lookups as a stream, which fetches their long values in batches.
async fn stream_long_rows(
    plan: &Arc<KeyPlan>,
    state: &ExecutionState<'_>,
    txn: &Txn,
    keys: Vec<Bytes>,
    mut values: Vec<Option<Bytes>>,
) -> SqlResult<Read> {
    // A version that was read without a snapshot may lose its chunks at any moment.
    if txn.read_ts_taken().is_none() {
        values = txn.get_many(&keys).await?;
    }

    let mut range_scan = RangeScan::new(plan, state, txn);
    range_scan.queue_rows(keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect());
    Ok(Read::Range(range_scan))
}

async fn read_via_replica_guess(plan: &ReadPlan, lookup: HintedLookup<'_>) -> SqlResult<Option<Vec<Vec<Datum>>>> {
    let Some(clause) = &plan.lock else { return lookup.read_newest_rows().await };
    Ok(lookup.lock_row_guessed_from_replica(|_| Some(clause.mode)).await?.map(|row| vec![row.datums]))
}

/// Locks the rows under `keys` and returns their projections, for SELECT … FOR UPDATE and the like.
async fn select_locking_rows(
    plan: &ReadPlan,
    clause: &RowLockClause,
    state: &ExecutionState<'_>,
    txn: &Txn,
    keys: Vec<Bytes>,
) -> SqlResult<Rows> {
    let locking = state.locking.as_ref().ok_or_else(|| SqlError::internal("a statement without a way to lock rows"))?;
    let lock = |keys: Vec<Bytes>| async move {
        let table = &plan.target.table;
        let rows = locking.lock_as(txn, table, &keys, clause.mode, clause.on_locked).await?;
        Ok(keys.into_iter().zip(rows).collect())
    };
    let locked_rows = lock_rows(plan.selector(), state, txn, keys, clause.mode, clause.on_locked, lock).await?;

    let mut rows = Rows { count: locked_rows.len(), datums: Vec::new() };
    for row in &locked_rows {
        plan.projection.eval(&state.env(&row.datums), &mut rows.datums)?;
    }
    Ok(rows)
}

/// One batch of rows from a range scan.
pub enum RangePage {
    /// Rows whose selected columns are plain table columns, not decoded yet.
    Stored(StoredRows),
    /// Decoded result rows, after the WHERE filter and the select list were applied.
    Computed(Rows),
}

/// A range scan in progress.
pub struct RangeScan {
    plan: Arc<KeyPlan>,
    txn: Txn,
    /// `None` if `pending_rows` are all the rows.
    scan: Option<Scan>,
    /// The stored rows that have been read, but whose long values have not.
    pending_rows: Vec<(Bytes, Bytes)>,
    params: Vec<Datum>,
    now_us: i64,
    format_settings: FormatSettings,
    review: ScanReview,
}

impl RangeScan {
    /// Creates a scan without rows.
    fn new(plan: &Arc<KeyPlan>, state: &ExecutionState<'_>, txn: &Txn) -> Box<Self> {
        Box::new(RangeScan {
            plan: Arc::clone(plan),
            // The transaction may delete a row's long values between two fetches from this portal.
            txn: txn.as_statement(),
            scan: None,
            pending_rows: Vec::new(),
            params: state.params.to_vec(),
            now_us: state.now_us,
            format_settings: state.settings.clone(),
            review: ScanReview::new(plan, state),
        })
    }

    fn queue_rows(&mut self, mut rows: Vec<(Bytes, Bytes)>) {
        self.review.count_rows_read(rows.len());
        if let KeyPlan::Read(plan) = &*self.plan {
            let env = Env { row: &[], params: &self.params, now_us: self.now_us, settings: &self.format_settings };
            plan.selector().discard_rejected_rows(&mut rows, &env);
        }
        self.pending_rows = rows;
    }

    /// Returns the next batch of the scan's rows; `None` at the end of the range.
    pub async fn next(&mut self) -> SqlResult<Option<RangePage>> {
        if self.pending_rows.is_empty() {
            let Some(scan) = &mut self.scan else { return Ok(None) };
            let Some(page) = scan.next_page().await? else { return Ok(None) };
            self.queue_rows(page.rows);
        }
        let KeyPlan::Read(plan) = &*self.plan else { return Ok(None) };
        let stored_rows = plan.selector().next_batch(&self.txn, &mut self.pending_rows).await?;

        // Plain columns without a filter need no evaluation, so their rows stay undecoded until they are sent.
        if let Some(columns) = plan.projection.plain_columns().filter(|_| plan.selection.filter.is_none()) {
            let rows = StoredRows::new(Arc::clone(&self.plan), columns.collect(), stored_rows);
            return Ok(Some(RangePage::Stored(rows)));
        }

        let mut rows = Rows::default();
        let env = Env { row: &[], params: &self.params, now_us: self.now_us, settings: &self.format_settings };
        project(plan, stored_rows.iter().map(|(key, value)| (key, value)), &env, &mut rows)?;
        self.review.rows_kept += rows.count as u64;
        Ok(Some(RangePage::Computed(rows)))
    }
}

/// Runs an INSERT, UPDATE or DELETE, buffering its writes in the transaction. Returns the row count and the RETURNING
/// values.
pub async fn write(plan: &KeyPlan, state: &ExecutionState<'_>) -> SqlResult<Rows> {
    tracing::trace!(write_path = "key plan");
    match plan {
        KeyPlan::Insert(plan) => run_insert(plan, state).await,
        KeyPlan::Modify(modify) => {
            state.reader.count(Counter::Scans, plan.scanned(), 1);
            run_update_or_delete(modify, state).await
        }
        KeyPlan::Read(_) => Err(SqlError::internal("a reading plan was run as a write")),
    }
}

/// Evaluates and inserts the VALUES rows, checks their constraints, and returns the RETURNING values.
async fn run_insert(plan: &InsertPlan, state: &ExecutionState<'_>) -> SqlResult<Rows> {
    let row_id = plan.target.table.row_id();
    let mut rows = Vec::with_capacity(plan.rows.len());
    // Fetch the results of all `nextval` calls at once. Each row's expressions read theirs as input columns.
    let drawn = state.sequences.next_for_rows(&plan.draws).await?;
    for (at, scalars) in plan.rows.iter().enumerate() {
        let env = state.env(drawn.get(at).map_or(&[], Vec::as_slice));
        let mut row = scalars.iter().map(|scalar| scalar.eval(&env)).collect::<SqlResult<Vec<Datum>>>()?;
        if let Some(at) = row_id {
            row[at] = Datum::Int8(state.row_ids.next().await?);
        }
        rows.push(row);
    }

    let txn = state.reader.txn(plan.target.table.storage_id);
    // Work out the locks that the rows' foreign keys need, so that the insert can save separate requests for them.
    let locks = state.insert_locks(&plan.target, &rows).await;
    plan.target.insert(txn, &rows, &locks, state.options(plan.target.table.storage_id)).await?;
    state.reader.wrote(Counter::Inserted, &plan.target.table, rows.len());

    // Constraints are checked after all rows are written, since the rows may refer to each other.
    let result = state.enforce_constraints(&plan.target.table, rows.len(), |at| RowChange::Insert(&rows[at])).await;

    // A duplicate key whose check was left to the commit takes precedence over a missing parent.
    if result.as_ref().is_err_and(|error| error.sqlstate == SqlState::FOREIGN_KEY_VIOLATION) {
        Box::pin(state.verify_inserted_keys(&plan.target, &rows)).await?;
    }
    result?;
    eval_returning(plan.returning.as_ref(), &rows, state)
}

fn eval_returning(returning: Option<&Projection>, rows: &[Vec<Datum>], state: &ExecutionState<'_>) -> SqlResult<Rows> {
    let mut out = Rows { count: rows.len(), datums: Vec::new() };
    if let Some(returning) = returning {
        for row in rows {
            returning.eval(&state.env(row), &mut out.datums)?;
        }
    }
    Ok(out)
}

/// Runs an UPDATE or DELETE: finds and changes its rows, checks their constraints, and returns the RETURNING values.
async fn run_update_or_delete(plan: &ModifyPlan, state: &ExecutionState<'_>) -> SqlResult<Rows> {
    let target = &plan.target;
    let txn = state.reader.txn(target.table.storage_id);
    let mut changes = compute_row_changes(plan, state, rows_to_change(plan, state, txn).await?)?;

    if plan.assignments.is_some() {
        if changes.iter().any(|change| !change.old_pointers.is_empty()) {
            Box::pin(fetch_values_of_failing_rows(target, txn, &mut changes, state.settings)).await?;
        }
        let order = target.update(txn, &changes, state.options(target.table.storage_id)).await?;
        state.reader.wrote(Counter::Updated, &target.table, changes.len());
        state
            .enforce_constraints(&target.table, order.len(), |at| {
                RowChange::Update(&changes[order[at]].old, &changes[order[at]].row)
            })
            .await?;
    } else {
        target.delete(txn, &changes, state.options(target.table.storage_id)).await?;
        state.reader.wrote(Counter::Deleted, &target.table, changes.len());
        state.enforce_constraints(&target.table, changes.len(), |at| RowChange::Delete(&changes[at].row)).await?;
    }

    let rows: Vec<Vec<Datum>> = changes.into_iter().map(|change| change.row).collect();
    eval_returning(plan.returning.as_ref(), &rows, state)
}

/// Computes the change that the UPDATE or DELETE makes to each row.
fn compute_row_changes(plan: &ModifyPlan, state: &ExecutionState<'_>, rows: Vec<DecodedRow>) -> SqlResult<Vec<Change>> {
    let txn = state.reader.txn(plan.target.table.storage_id);
    let change = |DecodedRow { key: old_key, datums: mut row, pointers: mut old_pointers }| {
        let Some(assignments) = &plan.assignments else {
            return Ok(Change { old_key, old: Vec::new(), row, old_pointers });
        };

        // Keep the old values that the write needs later, before the assignments overwrite them.
        let old = plan.target.kept(txn, &row);

        // All expressions see the old row, so none is assigned before all are evaluated.
        let env = state.env(&row);
        let values: Vec<Datum> = assignments.iter().map(|(_, scalar)| scalar.eval(&env)).collect::<SqlResult<_>>()?;
        for ((at, _), value) in assignments.iter().zip(values) {
            row[*at] = value;
        }
        plan.target.renew_assigned_values(txn, &mut old_pointers, assignments.iter().map(|(at, _)| *at));
        Ok(Change { old_key, old, row, old_pointers })
    };
    rows.into_iter().map(change).collect()
}

/// Whether the statement assigns a column of the primary key or of a unique index.
pub(super) fn assigns_key_column(plan: &ModifyPlan) -> bool {
    let table = &plan.target.table;
    let is_key = |at: &usize| table.key.contains(at) || unique_columns(table).any(|unique| unique == *at);
    plan.assignments.iter().flatten().any(|(at, _)| is_key(at))
}

/// Returns the assignments to the columns of unique indexes. `env` has no row. The statement reports an error of a
/// value itself.
pub(super) fn unique_assignments(plan: &ModifyPlan, env: &Env<'_>) -> Vec<Assignment> {
    let is_unique = |at: usize| unique_columns(&plan.target.table).any(|unique| unique == at);
    let value =
        |scalar: &Scalar| if scalar.is_constant() && !scalar.is_volatile() { scalar.eval(env).ok() } else { None };
    let assignments = plan.assignments.iter().flatten().filter(|(at, _)| is_unique(*at));
    assignments.map(|(at, scalar)| (*at, value(scalar))).collect()
}

/// Returns the mode in which an UPDATE or DELETE locks `rows`. They matter only to an UPDATE of a key column, which
/// needs a stronger lock if the value really changes.
fn write_lock_mode(plan: &ModifyPlan, state: &ExecutionState<'_>, rows: Vec<DecodedRow>) -> SqlResult<RowLockMode> {
    if !assigns_key_column(plan) {
        return Ok(if plan.assignments.is_some() { RowLockMode::NoKeyWrite } else { RowLockMode::KeyWrite });
    }
    Ok(plan.target.update_lock(&compute_row_changes(plan, state, rows)?))
}

/// Returns the rows that an UPDATE or DELETE changes. Locks them, unless the statement runs without row locks or reads
/// its row speculatively.
async fn rows_to_change(plan: &ModifyPlan, state: &ExecutionState<'_>, txn: &Txn) -> SqlResult<Vec<DecodedRow>> {
    let Access::Points(points) = &plan.selection.access else {
        return Err(SqlError::internal("a range was compiled into a write"));
    };

    // A statement that would first read its row at a snapshot may lock it in one round trip instead. For that it
    // guesses the row from a hint: this node's own, possibly stale, replica.
    if (plan.selection.filter.is_some() || assigns_key_column(plan))
        && let Some(lookup) = HintedLookup::new(plan.selector(), state)
        && let Some(row) =
            Box::pin(lookup.lock_row_guessed_from_replica(|row| write_lock_mode(plan, state, vec![row.clone()]).ok()))
                .await?
    {
        return Ok(vec![row]);
    }

    let keys = resolve_primary_keys(points, &plan.selection, &plan.target, txn, &state.env(&[])).await?;
    let Some(locking) = state.locking(plan.target.table.storage_id) else {
        return read_rows_at_snapshot(plan.selector(), state, txn, keys).await;
    };

    // Try to read the row from a local follower without locking it; the commit then verifies that it was current. Do
    // not do this for an UPDATE of a key column, which must take a stronger row lock.
    if let [key] = &keys[..]
        && state.may_speculate
        && !assigns_key_column(plan)
        && let Some(value) = Box::pin(txn.get_speculative(key)).await
    {
        return Ok(vec![plan.selector().fetch(txn, key.clone(), value).await?]);
    }

    // The lock mode for an assignment to a key column depends on whether the value changes, so read the rows first.
    let visible_rows = if assigns_key_column(plan) {
        Box::pin(read_rows_at_snapshot(plan.selector(), state, txn, keys.clone())).await?
    } else {
        Vec::new()
    };
    let mode = write_lock_mode(plan, state, visible_rows)?;

    let lock = |keys: Vec<Bytes>| async move {
        let rows = if may_violate_constraint(plan, state.params) {
            Box::pin(check_constraints_then_wait_for_locks(plan, state, locking, &keys, mode)).await?
        } else {
            locking.lock(txn, &keys, mode, false).await?
        };
        Ok(keys.into_iter().zip(rows).collect())
    };
    lock_rows(plan.selector(), state, txn, keys, mode, OnLocked::Wait, lock).await
}

/// Returns whether an UPDATE could violate a constraint: the table has a CHECK or a partition bound, or the statement
/// assigns NULL to a NOT NULL column.
fn may_violate_constraint(plan: &ModifyPlan, params: &[Datum]) -> bool {
    let Some(assignments) = &plan.assignments else { return false };
    let table = &plan.target.table;
    !plan.target.checks.is_empty()
        || !plan.target.not_valid_not_nulls.is_empty()
        || table.family.partition.is_some()
        || assignments.iter().any(|(at, scalar)| !table.columns[*at].nullable && is_always_null(scalar, params))
}

/// Whether an expression is NULL for every row.
fn is_always_null(scalar: &Scalar, params: &[Datum]) -> bool {
    match scalar {
        Scalar::Literal(value) => value.is_null(),
        Scalar::Param(at) => params.get(*at).is_some_and(Datum::is_null),
        Scalar::Fit(inner, _) => is_always_null(inner, params),
        Scalar::Call(_, arguments) => arguments.iter().any(|argument| is_always_null(argument, params)),
        _ => false,
    }
}

/// Locks the rows of an UPDATE. Before waiting for another transaction's lock, checks the new values (computed from the
/// snapshot) against the constraints, so that a violation is reported at once.
async fn check_constraints_then_wait_for_locks(
    plan: &ModifyPlan,
    state: &ExecutionState<'_>,
    locking: &RowLocking,
    keys: &[Bytes],
    mode: RowLockMode,
) -> SqlResult<Vec<LockedRow>> {
    let txn = state.reader.txn(plan.target.table.storage_id);
    let blocked_key = match locking.try_lock(txn, keys, mode).await? {
        Ok(rows) => return Ok(rows),
        Err(blocked_key) => blocked_key,
    };

    let visible_rows = read_rows_at_snapshot(plan.selector(), state, txn, keys.to_vec()).await?;
    // Check only the rows up to the blocked one, which a row-by-row UPDATE would have reached before its wait.
    for change in compute_row_changes(plan, state, visible_rows)?.iter().filter(|change| change.old_key <= blocked_key)
    {
        plan.target.check_row(&change.row, state.settings)?;
    }
    locking.lock(txn, keys, mode, false).await
}

/// Returns the rows under `keys` that the snapshot sees and that pass the WHERE filter.
async fn read_rows_at_snapshot(
    selector: RowSelector<'_>,
    state: &ExecutionState<'_>,
    txn: &Txn,
    keys: Vec<Bytes>,
) -> SqlResult<Vec<DecodedRow>> {
    let values = match keys.as_slice() {
        [] => Vec::new(),
        [one] => vec![txn.get(one).await?],
        many => txn.get_many(many).await?,
    };

    let mut rows = Vec::with_capacity(keys.len());
    for (key, value) in keys.into_iter().zip(values) {
        let Some(value) = value else { continue };
        let row = selector.fetch(txn, key, value).await?;
        if passes_filter(selector.selection, &state.env(&row.datums))? {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// Locks the rows under `keys` by calling `lock`. Returns the newest version of each row, if it passes the filter.
///
/// With a filter, or under REPEATABLE READ or SERIALIZABLE, the rows are first read at the snapshot. Only those that
/// match there are locked, so the others cause no lock wait. As in PostgreSQL, a row that no longer matches after the
/// wait stays locked.
async fn lock_rows<L>(
    selector: RowSelector<'_>,
    state: &ExecutionState<'_>,
    txn: &Txn,
    mut keys: Vec<Bytes>,
    mode: RowLockMode,
    on_locked: OnLocked,
    lock: impl FnOnce(Vec<Bytes>) -> L,
) -> SqlResult<Vec<DecodedRow>>
where
    L: Future<Output = SqlResult<Vec<(Bytes, LockedRow)>>>,
{
    let RowSelector { target, selection, .. } = selector;
    let keeps_snapshot = state.locking.as_ref().is_some_and(|locking| locking.isolation.keeps_snapshot());
    if keeps_snapshot || selection.filter.is_some() {
        let visible_rows = read_rows_at_snapshot(selector, state, txn, keys).await?;
        keys = visible_rows.into_iter().map(|row| row.key).collect();
    }

    if keys.is_empty() {
        return Ok(Vec::new());
    }
    if keys.len() > 1 {
        // Only with a snapshot can the leader tell which of several rows were replaced during a wait.
        txn.read_ts().await?;
    }

    // Note which locks the transaction has now, so that unlocking below releases only those taken here.
    let place = txn.lock_place();
    let mut rows = Vec::<DecodedRow>::with_capacity(keys.len());
    let mut keys_to_unlock = Vec::new();
    let mut rejected_keys = Vec::new();
    for (requested_key, mut locked) in lock(keys).await? {
        let mut key = requested_key.clone();
        if let Some(locking) = state.locking.as_ref().filter(|_| locked.fate != RowStatus::Same) {
            // The row was deleted or got a new primary key during the lock wait, so follow it to its new key. If a
            // different row has taken the old key, it is unlocked again below.
            if locked.value.is_some() {
                keys_to_unlock.push(requested_key.clone());
            }
            (key, locked) = follow_row(txn, &target.table, key, locked, &locking.request(mode, on_locked)).await?;
        }

        let Some(mut value) = locked.value.filter(|_| !locked.skipped) else { continue };
        if mode == RowLockMode::KeyShare && !keeps_snapshot && selector.needs_detoast(&value)? {
            value = Box::pin(selector.detoaster(txn).key_shared_row(&key)).await?;
        }
        let row = selector.fetch(txn, key, value).await?;
        // Recheck the WHERE clause on the locked row. The filter lacks the conditions on the primary key, so for a
        // lookup by primary key also check that the key is unchanged.
        if (selection.index.is_some() || row.key == requested_key) && passes_filter(selection, &state.env(&row.datums))?
        {
            rows.push(row)
        } else {
            rejected_keys.push(row.key)
        }
    }

    // One of the statement's rows may have moved to one of these keys, and must stay locked.
    let is_returned = |key: &Bytes| rows.iter().any(|row| row.key == *key);
    keys_to_unlock.retain(|key| !is_returned(key) && !rejected_keys.contains(key));
    if !keys_to_unlock.is_empty() {
        Box::pin(txn.unlock_rows(&keys_to_unlock, place)).await;
    }

    // A row that is locked but not written does not keep another transaction's ON CONFLICT DO NOTHING waiting.
    rejected_keys.retain(|key| !is_returned(key));
    if !rejected_keys.is_empty() {
        Box::pin(txn.downgrade_unwritten(&rejected_keys)).await;
    }
    Ok(rows)
}

//! Row locking for FOR UPDATE, FOR SHARE and their variants (PostgreSQL manual, 13.2.1 and 13.3.2).
//!
//! Rows are locked in input order, and never more of them than the parent node is certain to read. One request locks a
//! batch of rows, and stops at the first row that another transaction has locked.
//!
//! SKIP LOCKED under a LIMIT reads spare rows if their leader is remote. The leader locks the first free ones, so the
//! rows that other workers hold cost no round trips.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use kv::{LockedRow, OnLocked, OwnChange, RowLock, RowLockMode, Txn};
use pg::tree::WaitPolicy;
use planner::plan::{LockReadAhead, LockRows, LockedTable};
use table::{
    dead_rows::is_dead,
    read::long_values::Detoaster,
    toast::has_pointers,
    write::locking::{RowVersion, concurrent_change, known_version, lock_error},
};

use super::row_buffer::{BATCH_ROWS, RowBuffer, passes_eval_plan_qual, table_oid_and_key};
use crate::execution::{Demand, Execution, Operator, StatementWriteContext, TypedPlanNode};

/// The spare rows in the first request of SKIP LOCKED, for each wanted row.
const READ_AHEAD_ROWS_PER_WANTED_ROW: usize = 16;
/// The maximum number of spare rows in that first request. Later ones have up to [`BATCH_ROWS`].
const MAX_FIRST_READ_AHEAD_ROWS: usize = 64;

#[derive(Default)]
pub(super) struct LockRowsState {
    input_buffer: RowBuffer,
    /// The results of a batched lock request, per buffered row and locked table. `None`: that lock is not requested
    /// yet.
    lock_results: VecDeque<Option<LockedRow>>,
    /// The number of further rows that the consumer is certain to request.
    min_rows_demanded: u64,
    /// The maximum number of rows in the next lock request. It shrinks after a request that met a conflicting lock.
    lock_batch_size: usize,
    /// The number of rows that SKIP LOCKED reads beyond `min_rows_demanded`. It doubles whenever they run out.
    read_ahead_rows: usize,
    /// Whether a FOR KEY SHARE request has had to wait for another transaction. That transaction may have changed the
    /// row's key, so the newest version of the row must then be read.
    has_waited_for_key_share: bool,
}

impl Operator for LockRowsState {
    type Node = LockRows;

    fn rescan(&mut self, node: TypedPlanNode<LockRows>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.lock_results.clear();
        self.lock_batch_size = BATCH_ROWS;
        // A lock outlasts the statement, so batches cover only rows that are certain to be read.
        self.min_rows_demanded = match demand {
            Demand::All if node.is_batched => u64::MAX,
            Demand::AtMost(rows) if node.is_batched => rows,
            _ => 0,
        };

        // SKIP LOCKED may read spare rows beyond those wanted, so that rows locked by others cost no further round
        // trips.
        self.read_ahead_rows = 0;
        if node.read_ahead == LockReadAhead::Always
            && let Some(table) = node.tables.first().and_then(|table| table.members.values().next())
        {
            self.enable_skip_locked_read_ahead(execution.state.reader.main(), &table.rows().start);
        }

        let input_demand = demand.rows().map_or(Demand::All, |rows| Demand::About(rows + self.read_ahead_rows as u64));
        self.input_buffer.rescan(input_demand);
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<LockRows>, execution: &mut Execution) -> SqlResult<bool> {
        let session = execution.write_session()?;
        loop {
            // Lock several rows in one request where possible. `lock_current_row` uses those results, or else locks its
            // row itself.
            if self.lock_results.is_empty() && self.read_ahead_rows > 0 {
                self.lock_first_unlocked_rows(&node, &session, execution)?;
            } else if self.lock_results.is_empty() && self.min_rows_demanded > 1 {
                self.lock_batch(&node, &session, execution)?;
            }

            if !self.input_buffer.next(&node.input, execution)? {
                return Ok(false);
            }
            if self.lock_current_row(&node, &session, execution)? {
                self.min_rows_demanded = self.min_rows_demanded.saturating_sub(1);
                return Ok(true);
            }

            // The row was skipped. Others probably will be too, so spare rows now pay off.
            if self.read_ahead_rows == 0
                && node.read_ahead != LockReadAhead::Never
                && let [table] = &node.tables[..]
                && let pg::Value::Bytea(key) = execution.get(table.row.key)
            {
                self.enable_skip_locked_read_ahead(session.reader.main(), key);
            }
        }
    }
}

impl LockRowsState {
    /// Turns the spare rows on, if the node is under a LIMIT and another node leads `key`.
    fn enable_skip_locked_read_ahead(&mut self, txn: &Txn, key: &[u8]) {
        if self.min_rows_demanded < BATCH_ROWS as u64 && txn.client().is_remote(key) && txn.may_read_lock_candidates() {
            self.read_ahead_rows =
                MAX_FIRST_READ_AHEAD_ROWS.min(READ_AHEAD_ROWS_PER_WANTED_ROW * self.min_rows_demanded as usize);
        }
    }

    /// For SKIP LOCKED: buffers the wanted and the spare rows, and locks the first `min_rows_demanded` that are free.
    fn lock_first_unlocked_rows(
        &mut self,
        node: &LockRows,
        session: &StatementWriteContext,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let [table] = &node.tables[..] else { return Ok(()) };
        let limit = self.min_rows_demanded as usize;
        self.input_buffer.fill(&node.input, execution, BATCH_ROWS.min(limit + self.read_ahead_rows));
        self.input_buffer.check_interruption()?;

        let keys = Vec::from_iter(
            (0..self.input_buffer.len()).map_while(|row| self.key_for_batched_lock(node, table, row, session)),
        );
        let rows =
            execution.wait(session.reader.main().lock_first_free(&keys, limit, &lock_request(table, session)))?;

        // The request went through all buffered rows, so the next one needs more spare rows.
        if rows.len() == self.input_buffer.len() {
            self.read_ahead_rows = BATCH_ROWS.min(2 * self.read_ahead_rows);
        }
        self.lock_results.extend(rows.into_iter().map(Some));
        Ok(())
    }

    /// Returns the key that the buffered row at index `row` has in `table`, if a batched request can lock it.
    fn key_for_batched_lock(
        &self,
        node: &LockRows,
        table: &LockedTable,
        row: usize,
        session: &StatementWriteContext,
    ) -> Option<Bytes> {
        let value = |column| self.input_buffer.value(&node.input, row, column);
        let (oid, key) = table_oid_and_key(value(table.row.table_oid), value(table.row.key))?;
        let txn = session.reader.txn(table.members.get(&oid)?.storage_id);
        // A deleted row that only the snapshot still sees cannot be locked. Nor can a row in another KV transaction,
        // since a request serves only one.
        (!is_dead(&key) && std::ptr::eq(txn, session.reader.main())).then_some(key)
    }

    /// Buffers the next rows, locks as many as it can in one request without waiting, and fills `lock_results`.
    fn lock_batch(
        &mut self,
        node: &LockRows,
        session: &StatementWriteContext,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let count = self.min_rows_demanded.min(self.lock_batch_size as u64) as usize;
        self.input_buffer.fill(&node.input, execution, count);

        // `lock_results` has one entry for each table of each row. Remember which entry each request answers.
        let txn = session.reader.main();
        let mut requests = Vec::new();
        let mut result_indexes = Vec::new();
        let result_count = self.input_buffer.len().min(count) * node.tables.len();
        for (result_index, table) in (0..result_count).zip(node.tables.iter().cycle()) {
            if let Some(key) = self.key_for_batched_lock(node, table, result_index / node.tables.len(), session) {
                requests.push((key, table.lock_mode()));
                result_indexes.push(result_index);
            }
        }

        self.lock_results.resize(result_count, None);
        // A single lock gains nothing from a batch, and is left to `lock_current_row`.
        if requests.len() < 2 {
            return Ok(());
        }

        // SKIP LOCKED passes over locked rows. Otherwise the request stops at the first, because holding later rows
        // while waiting for it could deadlock.
        let rows = match &node.tables[..] {
            [only] if only.wait == WaitPolicy::Skip => {
                let keys: Vec<Bytes> = requests.into_iter().map(|(key, _)| key).collect();
                execution.wait(txn.lock_rows(&keys, &lock_request(only, session)))?
            }
            _ => execution.wait(session.constraints.locking.lock_free_prefix(txn, &requests, false))?,
        };

        // The batch ends with the first row that could not be locked.
        let row_count = result_indexes.get(rows.len()).map_or(count, |blocked| blocked / node.tables.len() + 1);
        self.lock_results.truncate(row_count * node.tables.len());
        self.lock_batch_size = BATCH_ROWS.min(2 * row_count);
        for (result_index, row) in result_indexes.into_iter().zip(rows) {
            self.lock_results[result_index] = Some(row);
        }
        Ok(())
    }

    /// Locks the table rows that the current joined row was built from. Returns `false` if the joined row must be
    /// skipped.
    fn lock_current_row(
        &mut self,
        node: &LockRows,
        session: &StatementWriteContext,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        let mut batch_results = self.lock_results.drain(..node.tables.len().min(self.lock_results.len()));
        let mut has_changed = false;
        for table in &node.tables {
            let batch_result = batch_results.next().flatten();
            let Some((oid, key)) = table_oid_and_key(execution.get(table.row.table_oid), execution.get(table.row.key))
            else {
                // The table is on the NULL side of an outer join, so there is no row to lock.
                continue;
            };
            let member = table
                .members
                .get(&oid)
                .ok_or_else(|| SqlError::internal("a locked row is in no table of its statement"))?;

            if session.reader.is_unpublished(member.storage_id) {
                // Such a table needs no locks. But other statements may run between the rows of a cursor.
                if self.min_rows_demanded > 0 {
                    continue;
                }
                match session.reader.txn(member.storage_id).own_change(&key) {
                    Some(OwnChange::None) => continue,
                    Some(_) => return Ok(false),
                    // After a spill only the store knows of the row's last change, and tells it with a lock.
                    None => {}
                }
            }

            // The row is deleted, and only this snapshot still sees it, so it cannot be locked.
            if is_dead(&key) {
                return Err(concurrent_change());
            }

            let lock = lock_request(table, session);
            let version = execution.wait(lock_row(
                session,
                member,
                &key,
                &lock,
                batch_result,
                &mut self.has_waited_for_key_share,
            ))?;
            match version {
                RowVersion::Unchanged => {}
                RowVersion::Absent | RowVersion::SelfModified(_) => return Ok(false),
                RowVersion::Updated(key, mut value) => {
                    if lock.mode == RowLockMode::KeyShare && has_pointers(&value) {
                        let txn = session.reader.txn(member.storage_id);
                        let detoaster = Detoaster { txn, table: member, wanted_columns: None };
                        value = execution.wait(Box::pin(detoaster.key_shared_row(&key)))?;
                    }
                    self.input_buffer.replace(&node.input, &table.row, member, &key, &value, execution)?;
                    has_changed = true;
                }
            }
        }

        // As in PostgreSQL's EvalPlanQual, the newer versions must still pass the query's conditions.
        Ok(!has_changed || passes_eval_plan_qual(&node.recheck, &node.input, execution)?)
    }
}

/// Locks one row, and returns whether it has been updated or deleted since the snapshot. `batch_result` is the row's
/// result from a batched lock request, if there was one; no new request is then needed to lock it.
async fn lock_row(
    session: &StatementWriteContext,
    table: &catalog::Table,
    key: &Bytes,
    lock: &RowLock,
    mut batch_result: Option<LockedRow>,
    has_waited_for_key_share: &mut bool,
) -> SqlResult<RowVersion> {
    let txn = session.reader.txn(table.storage_id);
    let locking = &session.constraints.locking;
    let keys = std::slice::from_ref(key);
    // FOR KEY SHARE first tries without waiting, to learn whether it has to wait; see `has_waited_for_key_share`.
    if batch_result.is_none()
        && lock.mode == RowLockMode::KeyShare
        && lock.on_locked != OnLocked::Skip
        && !locking.isolation.keeps_snapshot()
    {
        batch_result =
            txn.lock_rows(keys, &locking.request(lock.mode, OnLocked::Skip)).await?.pop().filter(|row| !row.skipped);
        *has_waited_for_key_share |= batch_result.is_none();
    }

    let mut row = match batch_result {
        Some(row) => row,
        None => txn.lock_rows(keys, lock).await.map_err(|error| lock_error(table, error))?.pop().unwrap_or_default(),
    };
    // The write buffer knows of this transaction's changes to the row that the store has not received yet.
    row.own_change = txn.own_change(key).unwrap_or(row.own_change);

    // After a wait, another transaction's change may have affected the row's key, so the newest version is needed.
    if *has_waited_for_key_share && known_version(txn.read_ts().await?, &row).is_none() {
        locking.newer_version(txn, table, key, row, lock).await
    } else {
        locking.version(txn, table, key, row, lock).await
    }
}

fn lock_request(table: &LockedTable, session: &StatementWriteContext) -> RowLock {
    let on_locked = match table.wait {
        WaitPolicy::Block => OnLocked::Wait,
        WaitPolicy::Skip => OnLocked::Skip,
        WaitPolicy::Error => OnLocked::Refuse,
    };
    session.constraints.locking.request(table.lock_mode(), on_locked)
}

//! Finds the row that WHERE CURRENT OF means. A cursor knows the storage key that its row had at the cursor's snapshot.

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::values,
};
use kv::{LockedRow, OnLocked, OwnChange, RowLockMode, RowStatus, Txn};
use pg::{Statement, Value, WriteKind, current_of::CursorTable};
use planner::plan::{NodeKind, Plan};
use proto::{Timestamp, keyspace::PREFIX_LEN};
use table::{
    codec::TableCodec,
    dead_rows::is_dead,
    write::locking::{RowLocking, concurrent_change, moved_away},
};

use crate::session::{
    Session,
    host::SessionHost,
    query::running::ExecutorRowSource,
    state::{CursorHoldState, no_cursor_error},
};

fn invalid_cursor_state_error(cursor: &str, problem: impl std::fmt::Display) -> SqlError {
    SqlError::new(SqlState("24000"), format!("cursor \"{cursor}\" {problem}"))
}

/// Returns the error 24000 for a cursor that does not read `table` in a way that identifies its rows.
fn table_not_scanned_error(table: &Table, cursor: &str, query: &Statement) -> SqlError {
    let name = &table.name;
    if query.query().row_marks.is_empty() {
        invalid_cursor_state_error(cursor, format!("is not a simply updatable scan of table \"{name}\""))
    } else {
        invalid_cursor_state_error(cursor, format!("does not have a FOR UPDATE/SHARE reference to table \"{name}\""))
    }
}

/// Returns the position among the cursor's tables of the one whose scan includes `target`. Fails with 24000 unless
/// there is exactly one.
fn target_position_in_cursor_tables(
    target: &Table,
    cursor: &str,
    query: &Statement,
    catalog: &CatalogSnapshot,
) -> SqlResult<usize> {
    let includes = |scanned: &CursorTable| {
        scanned.oid == target.id
            || (!scanned.only && catalog.descendants(scanned.oid).iter().any(|member| member.id == target.id))
    };

    let tables = query.cursor_tables();
    let name = &target.name;
    let positions = Vec::from_iter((0..tables.len()).filter(|position| includes(&tables[*position])));
    match positions[..] {
        [position] => Ok(position),
        [] if query.has_cursor_subquery() => {
            Err(SqlError::unsupported("WHERE CURRENT OF a cursor over a view or a subquery"))
        }
        [] => Err(table_not_scanned_error(target, cursor, query)),
        _ => Err(invalid_cursor_state_error(
            cursor,
            format!("has multiple FOR UPDATE/SHARE references to table \"{name}\""),
        )),
    }
}

/// Returns whether an index of `table` may deliver the order of a query that reads it alone.
fn index_may_provide_order(table: &Table, query: &Statement) -> bool {
    let has_index = |(at, _): (usize, _)| {
        table.key.contains(&at) || table.indexes.iter().flat_map(|index| &index.columns).any(|column| column.at == at)
    };
    let column = query.first_sort_column().and_then(|place| table.visible().nth(place));
    !table.expression_indexes.is_empty() || column.is_some_and(has_index)
}

/// Fails with 24000 unless the cursor's plan scans each of `members`, the tables that the statement changes. A cursor
/// that locks no rows must not sort them either. It may if it has an index for that, which PostgreSQL's plan may use.
fn check_cursor_is_updatable(members: &[&Table], cursor: &str, query: &Statement, plan: &Plan) -> SqlResult<()> {
    let scans = plan.nodes().into_iter().filter_map(|node| match &*node.kind {
        NodeKind::Scan(scan) => Some(scan.table.id),
        _ => None,
    });
    let scanned = BTreeSet::from_iter(scans);
    let sorts = query.query().row_marks.is_empty() && plan.root.has_sort();

    for member in members.iter().filter(|member| member.family.partitioned_by.is_none()) {
        if !scanned.contains(&member.id) || (sorts && !index_may_provide_order(member, query)) {
            return Err(table_not_scanned_error(member, cursor, query));
        }
    }
    Ok(())
}

/// Returns the storage key of the row that has this primary key.
fn encode_row_key(table: &Table, primary_key: &[Value]) -> SqlResult<Vec<u8>> {
    let datum = |(value, at): (&Value, &usize)| values::datum(value.clone(), table.columns[*at].column_type);
    let datums = primary_key.iter().zip(&table.key).map(datum).collect::<SqlResult<Vec<_>>>()?;
    Ok(TableCodec::new(table).key_of(&datums)?.to_vec())
}

fn table_by_oid(oid: u32, catalog: &CatalogSnapshot) -> SqlResult<&Table> {
    catalog.by_id(oid).ok_or_else(|| SqlError::undefined_table(&oid.to_string()))
}

/// Returns the table and the storage key that a cursor's current row had at the cursor's snapshot. `place` is the
/// position of the scanned table among those of the cursor.
fn cursor_row_table_and_key<'c>(
    cursor: &str,
    source: &ExecutorRowSource,
    place: usize,
    catalog: &'c CatalogSnapshot,
) -> SqlResult<(&'c Table, Vec<u8>)> {
    let address =
        source.rows.address().ok_or_else(|| invalid_cursor_state_error(cursor, "is not positioned on a row"))?;
    let (member, key) = source.decode_address(address, place, catalog)?;
    // The cursor's snapshot still sees this row, but it has been deleted since.
    if is_dead(&key) {
        return Err(concurrent_change());
    }
    Ok((member, key_in_present_storage(member, &key)))
}

/// Gives a key the prefix of its table, because ROLLBACK TO may have moved the rows to new storage.
fn key_in_present_storage(table: &Table, key: &[u8]) -> Vec<u8> {
    [&table.rows().start[..PREFIX_LEN], key.get(PREFIX_LEN..).unwrap_or_default()].concat()
}

impl ExecutorRowSource {
    /// Returns the table and the key of a row with the hidden columns `address`, for the cursor's table at `place`. They
    /// are either the primary key of the cursor's only table, or a pair of table oid and storage key for each table.
    fn decode_address<'c>(
        &self,
        address: &[Value],
        place: usize,
        catalog: &'c CatalogSnapshot,
    ) -> SqlResult<(&'c Table, Vec<u8>)> {
        match (self.query.cursor_key_table(), address.get(2 * place..)) {
            (Some(table), _) => Ok((table_by_oid(table.id, catalog)?, encode_row_key(table, address)?)),
            (_, Some([Value::Oid(member), Value::Bytea(key), ..])) => {
                Ok((table_by_oid(*member, catalog)?, key.clone()))
            }
            _ => Err(SqlError::internal("a cursor lacks its hidden columns")),
        }
    }

    /// Returns whether the cursor locks the stored row with the hidden columns `address`, and its transaction has changed
    /// that row since. PostgreSQL locks a row only at its FETCH, and then skips such a one.
    pub(crate) fn is_superseded(&self, address: &[Value], session: &Session) -> SqlResult<bool> {
        let locks_own_tables = !self.query.statement().query().row_marks.is_empty();
        let Some((_, reader)) = self.scan.as_deref().filter(|_| locks_own_tables && !address.is_empty()) else {
            return Ok(false);
        };

        let catalog = session.snapshot();
        for place in 0..self.query.statement().cursor_tables().len() {
            let (member, key) = self.decode_address(address, place, &catalog)?;
            let change = reader.txn(member.storage_id).own_change(&key_in_present_storage(member, &key));
            if change == Some(OwnChange::LaterStatement) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether the transaction may have taken a cursor's row away from `key`: the key is now free, or may hold a
/// new row. `txn` is the view of the writing statement, and `cursor_txn` that of the cursor.
async fn may_have_displaced(
    txn: &Txn,
    cursor_txn: &Txn,
    key: &[u8],
    locking: &RowLocking,
    mode: RowLockMode,
) -> SqlResult<bool> {
    let own_change = match cursor_txn.own_change(key) {
        Some(change) => change,
        None if key.is_empty() => OwnChange::None,
        // Only the store knows what a large transaction has written.
        None => {
            let request = locking.request(mode, OnLocked::Wait);
            cursor_txn.lock_rows(&[Bytes::copy_from_slice(key)], &request).await?.pop().unwrap_or_default().own_change
        }
    };
    if own_change == OwnChange::None {
        return Ok(false);
    }
    Ok(cursor_txn.may_have_inserted(key) || txn.get(key).await?.is_none())
}

/// Locks the row that `key` held at the snapshot `since`, and returns the key that it has now. That is empty if another
/// transaction has deleted the row. Fails with 40001 if the statement of `txn` cannot see the row under its new key.
async fn lock_latest_version(
    txn: &Txn,
    key: Bytes,
    since: Timestamp,
    locking: &RowLocking,
    mode: RowLockMode,
) -> SqlResult<Vec<u8>> {
    // Describe the row as one that has moved to `key` at `since`, so that `follow_row` traces its later changes of key.
    let old = LockedRow { fate: RowStatus::Moved { key: key.clone(), at: since }, ..LockedRow::default() };
    let (new_key, row) = txn.follow_row(key.clone(), old, &locking.request(mode, OnLocked::Wait)).await?;
    match row.value {
        _ if row.fate == RowStatus::Untraceable => Err(moved_away()),
        None => Ok(Vec::new()),
        _ if new_key != key && txn.read_ts_taken().is_some_and(|ts| row.commit_ts > ts) => Err(concurrent_change()),
        Some(_) => Ok(new_key.to_vec()),
    }
}

impl SessionHost<'_> {
    /// Returns the storage key of a cursor's current row, or an empty one if the row is gone. `arguments` are the
    /// cursor's name, the oid of the table that the statement changes, and whether it has ONLY. Fails with 34000 for an
    /// unknown cursor, and with 24000 if it is on no row of that table.
    pub(crate) fn current_of_row_key(&self, arguments: &[Value]) -> SqlResult<Value> {
        let [Value::Text(name), Value::Oid(target), Value::Bool(only)] = arguments else {
            sql_bail!(UNDEFINED_OBJECT, "the cursor variable of WHERE CURRENT OF is null");
        };
        let name = name.as_str();
        let catalog = self.catalog_seen_by_functions();

        let mut session = self.session.borrow_mut();
        let locking = session.transaction().row_lock_options(self.scope.query.map_or("", |query| &**query.text()))?;
        let portal = session.state.portals.get_mut(name).ok_or_else(|| no_cursor_error(name))?;
        if portal.hold == CursorHoldState::Held {
            return Err(invalid_cursor_state_error(name, "is held from a previous transaction"));
        }

        let is_cursor = portal.cursor.is_some();
        let source = portal.executor_row_source().filter(|_| is_cursor);
        let source = source.ok_or_else(|| SqlError::unsupported("WHERE CURRENT OF a portal of the protocol"))?;
        let scan = source.scan.as_deref().filter(|_| source.query.write_kind.is_none());
        let (plan, reader) = scan.ok_or_else(|| invalid_cursor_state_error(name, "is not a SELECT query"))?;

        let target = table_by_oid(*target, &catalog)?;
        let statement = source.query.statement();
        let place = target_position_in_cursor_tables(target, name, statement, &catalog)?;
        let members = if *only { vec![target] } else { catalog.visible_descendants(target.id) };
        check_cursor_is_updatable(&members, name, statement, plan)?;

        // An earlier WHERE CURRENT OF on this row may have found its newer key already.
        let (member, key) = cursor_row_table_and_key(name, &*source, place, &catalog)?;
        let mut key = source.rows.current_key.clone().unwrap_or(key);
        let Some(txn) = self.scope.reader.map(|statement_reader| statement_reader.txn(member.storage_id)) else {
            return Ok(Value::Bytea(key));
        };

        let cursor_txn = reader.txn(member.storage_id);
        let has_key = member.row_id().is_none();
        let deletes = self.scope.query.is_some_and(|query| query.write_kind == Some(WriteKind::Delete));
        let mode = if deletes { RowLockMode::Update } else { RowLockMode::NoKeyUpdate };

        // A transaction cannot follow a row that it has moved to another key, nor tell that from deleting the row.
        if has_key
            && self.statement_guard.block_on(Box::pin(may_have_displaced(txn, cursor_txn, &key, &locking, mode)))??
        {
            if source.rows.is_deleted {
                return Ok(Value::Bytea(Vec::new()));
            }
            let feature = "WHERE CURRENT OF a row that the transaction may have deleted or given another primary key";
            return Err(SqlError::unsupported(feature).with_hint("Name the row by its primary key."));
        }

        // Under READ COMMITTED, another transaction may have changed an unlocked row's key since the cursor's snapshot.
        let is_protected = source.query.locks_rows
            || source.rows.current_key.is_some()
            || locking.isolation.keeps_snapshot()
            || reader.is_unpublished(member.storage_id);
        if let Some(since) = cursor_txn.read_ts_taken().filter(|_| has_key && !is_protected) {
            key = self.statement_guard.block_on(Box::pin(lock_latest_version(
                txn,
                Bytes::from(key),
                since,
                &locking,
                mode,
            )))??;
            source.rows.current_key = Some(key.clone());
        }

        source.rows.is_deleted |= deletes;
        Ok(Value::Bytea(key))
    }
}

//! Finds the row that WHERE CURRENT OF means. A cursor knows the storage key that its row had at the cursor's snapshot.

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
    types::values,
};
use pg::{
    Statement, Value, WriteKind,
    current_of::CursorTable,
    oids::{id_of, oid_of},
};
use proto::keyspace::PREFIX_LEN;
use table::{codec::TableCodec, dead_rows::is_dead, write::locking::concurrent_change};

use super::{host::SessionHost, portal::HoldState};

fn invalid_state(cursor: &str, problem: impl std::fmt::Display) -> SqlError {
    SqlError::new(SqlState("24000"), format!("cursor \"{cursor}\" {problem}"))
}

/// Returns the position among the cursor's tables of the one whose scan includes `target`. Fails with 24000 unless
/// there is exactly one.
fn place_of(target: &Table, (cursor, query): (&str, &Statement), catalog: &CatalogSnapshot) -> SqlResult<usize> {
    let includes = |scanned: &CursorTable| match id_of(scanned.oid) {
        Some(id) if !scanned.only => catalog.descendants(id).iter().any(|member| member.id == target.id),
        id => id == Some(target.id),
    };
    let (tables, name) = (query.cursor_tables(), &target.name);
    let places = Vec::from_iter((0..tables.len()).filter(|at| includes(&tables[*at])));
    let problem = match places[..] {
        [place] => return Ok(place),
        [] if query.has_cursor_subquery() => {
            return Err(SqlError::unsupported("WHERE CURRENT OF a cursor over a view or a subquery"));
        }
        [] if query.query().row_marks.is_empty() => format!("is not a simply updatable scan of table \"{name}\""),
        [] => format!("does not have a FOR UPDATE/SHARE reference to table \"{name}\""),
        _ => format!("has multiple FOR UPDATE/SHARE references to table \"{name}\""),
    };
    Err(invalid_state(cursor, problem))
}

/// Returns the storage key of the row that has this primary key.
fn storage_key(table: &Table, primary_key: &[Value]) -> SqlResult<Vec<u8>> {
    let datum = |(value, at): (&Value, &usize)| values::datum(value.clone(), table.columns[*at].column_type);
    let datums = primary_key.iter().zip(&table.key).map(datum).collect::<SqlResult<Vec<_>>>()?;
    Ok(TableCodec::new(table).key_of(&datums)?.to_vec())
}

impl SessionHost<'_> {
    /// Returns the storage key of a cursor's current row. `arguments` are the cursor's name and the oid of the table
    /// that the statement changes. Fails with 34000 for an unknown cursor, and with 24000 if it is on no row of that
    /// table.
    pub(super) fn current_of(&self, arguments: &[Value]) -> SqlResult<Value> {
        let [Value::Text(name), Value::Oid(target)] = arguments else {
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, "the cursor variable of WHERE CURRENT OF is null"));
        };
        let catalog = self.function_catalog();
        let table_of = |oid: u32| {
            id_of(oid).and_then(|id| catalog.by_id(id)).ok_or_else(|| SqlError::undefined_table(&oid.to_string()))
        };
        let mut session = self.session.borrow_mut();
        let portal = session.portals.get_mut(name.as_str()).ok_or_else(|| super::cursor::no_cursor(name))?;
        if portal.hold == HoldState::Done {
            return Err(invalid_state(name, "is held from a previous transaction"));
        }
        let is_cursor = portal.cursor.is_some();
        let source = portal.query_rows().filter(|_| is_cursor);
        let source = source.ok_or_else(|| SqlError::unsupported("WHERE CURRENT OF a portal of the protocol"))?;
        if source.query.write_kind.is_some() {
            return Err(invalid_state(name, "is not a SELECT query"));
        }
        let place = place_of(table_of(*target)?, (name.as_str(), source.query.statement()), &catalog)?;
        let address = source.rows.address().ok_or_else(|| invalid_state(name, "is not positioned on a row"))?;
        let (member, key) = match (source.query.cursor_key_table(), address.get(2 * place..)) {
            (Some(table), _) => (table_of(oid_of(table.id))?, storage_key(table, address)?),
            (_, Some([Value::Oid(member), Value::Bytea(key), ..])) => (table_of(*member)?, key.clone()),
            _ => return Err(SqlError::internal("a cursor lacks its hidden columns")),
        };
        if is_dead(&key) {
            return Err(concurrent_change());
        }
        // Take the key's prefix from the table, because ROLLBACK TO may have moved its rows to new storage.
        let key = [&member.rows().start[..PREFIX_LEN], key.get(PREFIX_LEN..).unwrap_or_default()].concat();
        let is_gone = self.scope.reader.is_some_and(|reader| reader.txn(member.storage_id).own(&key) == Some(None));
        // A transaction cannot follow a row that it has moved to another key, nor tell that from deleting the row.
        if is_gone && member.row_id().is_none() && !source.rows.is_deleted {
            let feature = "WHERE CURRENT OF a row that the transaction has deleted or given another primary key";
            return Err(SqlError::unsupported(feature));
        }
        source.rows.is_deleted |= self.scope.query.is_some_and(|query| query.write_kind == Some(WriteKind::Delete));
        Ok(Value::Bytea(key))
    }
}

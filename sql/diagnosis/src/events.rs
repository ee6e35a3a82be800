//! The names of waits, and of what a lock is on.

use catalog::{CatalogSnapshot, Table, table_locks::record::table_of_queue};
use gateway::advisory::Name;
use kv::waits::WaitEvent;
use table::codec::key_text;

/// Returns `wait_event_type` and `wait_event` as `pg_stat_activity` shows them; `None` for a session that runs, or whose
/// wait has no name. The names are PostgreSQL's where it has such a wait.
pub fn names(event: WaitEvent) -> Option<(&'static str, &'static str)> {
    Some(match event {
        WaitEvent::None | WaitEvent::Other => return None,
        WaitEvent::CpuShare | WaitEvent::CpuSlot => ("Admission", "CPU"),
        WaitEvent::Memory => ("Admission", "Memory"),
        WaitEvent::FlowControl => ("Admission", "FlowControl"),
        WaitEvent::Relation => ("Lock", "relation"),
        WaitEvent::Advisory => ("Lock", "advisory"),
        WaitEvent::Transaction => ("Lock", "transactionid"),
        WaitEvent::Tuple => ("Lock", "tuple"),
        WaitEvent::SafeSnapshot => ("IPC", "SafeSnapshot"),
        WaitEvent::SyncRep => ("IPC", "SyncRep"),
        WaitEvent::Columnar => ("IPC", "ExecuteGather"),
        WaitEvent::WriteInFlight => ("IPC", "WriteInFlight"),
        WaitEvent::ReadIndex => ("IPC", "ReadIndex"),
        WaitEvent::Lease => ("IPC", "Lease"),
        WaitEvent::Store => ("IPC", "StoreRequest"),
        WaitEvent::Timestamp => ("IPC", "PdRequest"),
        WaitEvent::ReadAhead => ("IPC", "ReadAhead"),
        WaitEvent::Retry => ("Timeout", "Retry"),
        WaitEvent::Sleep => ("Timeout", "PgSleep"),
        WaitEvent::CpuCore => ("CPU", "RunQueue"),
        WaitEvent::ClientRead => ("Client", "ClientRead"),
        WaitEvent::ClientWrite => ("Client", "ClientWrite"),
    })
}

/// Returns the event of a wait in the lock queue of `key`. Table locks and advisory locks queue like rows.
pub fn of_lock_queue(key: &[u8]) -> WaitEvent {
    match (Name::of_queue(key), table_of_queue(key)) {
        (Some(_), _) => WaitEvent::Advisory,
        (None, Some(_)) => WaitEvent::Relation,
        (None, None) => WaitEvent::Tuple,
    }
}

/// Returns the table that the lock of `key` is on or in, if it is one of the database of `catalog`.
pub fn locked_table<'a>(catalog: &'a CatalogSnapshot, key: &[u8]) -> Option<&'a Table> {
    match table_of_queue(key) {
        Some(id) => catalog.by_id(id.oid).filter(|_| id.database == catalog.database_id()),
        None => key_text::table_of(catalog, key),
    }
}

/// Describes what the lock of `key` is on. A row's values are hidden unless the user of `catalog` may read them.
pub fn locked_object(catalog: &CatalogSnapshot, key: &[u8]) -> Option<String> {
    match (Name::of_queue(key), table_of_queue(key)) {
        (Some(Name::One(key)), _) => Some(format!("advisory lock {key}")),
        (Some(Name::Two(first, second)), _) => Some(format!("advisory lock {first}, {second}")),
        (None, Some(_)) => Some("table lock".to_owned()),
        (None, None) => key_text::shown_to_user(catalog, key),
    }
}

//! The parts of table locking that the catalog lease needs: the lock modes, the stored lock records, and each node's
//! local copy of the locks (`Barriers`).
//!
//! Sessions take these locks in `gateway::table_locks`, which also describes the protocol.

mod barriers;
pub mod mode;
pub mod record;

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::{Client, ScanOptions, Txn};

use self::record::Holder;
pub use self::{
    barriers::Barriers,
    mode::{Mode, Modes},
    record::SessionId,
};
use crate::{
    RelationId,
    error::{SqlError, SqlResult, sql_error},
};

/// Reads the holders of all strong table locks.
pub async fn read_all(client: &Client) -> SqlResult<BTreeMap<RelationId, Vec<Holder>>> {
    let txn = client.begin().await?;
    let mut records = BTreeMap::new();
    let mut scan = txn.scan(ScanOptions { range: record::all_holders(), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let table = record::table_of_holders(&key).ok_or_else(corrupt_record_error)?;
            records.insert(table, record::decode(value).ok_or_else(corrupt_record_error)?);
        }
    }
    Ok(records)
}

pub(super) fn decode_holders(stored: Option<Bytes>) -> SqlResult<Vec<Holder>> {
    stored.map_or(Some(Vec::new()), record::decode).ok_or_else(corrupt_record_error)
}

/// Writes the holders of a table's lock in `txn`. An empty list deletes the record.
pub fn put(txn: &Txn, table: RelationId, holders: &[Holder]) -> SqlResult<()> {
    let key = record::holders_key(table);
    Ok(if holders.is_empty() { txn.delete(key) } else { txn.put(key, record::encode(holders)) }?)
}

/// Builds the error for a stored table lock record that cannot be decoded (XX001).
fn corrupt_record_error() -> SqlError {
    sql_error!(DATA_CORRUPTED, "the record of a table's lock is damaged")
}

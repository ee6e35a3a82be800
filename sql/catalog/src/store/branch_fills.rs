//! The branches that may still need their snapshots.
//!
//! ```text
//!   system table 27    the branch's unique id u64 → BranchFill
//! ```
//!
//! The commit that creates a branch writes its record. The record outlives the branch's origin, until the service safe
//! point of the branch is removed. So a record without an origin proves that nobody needs that safe point any more.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::Txn;
use prost::Message;
use proto::keyspace::PREFIX_LEN;

use super::{BRANCH_FILLS, loading, number, rows_of, storage_key};
use crate::{
    envelope::{record_of, versioned},
    error::SqlResult,
};

/// The record of a branch. Field 2 is reserved.
#[derive(Clone, PartialEq, Message)]
pub struct BranchFill {
    /// The id of the gateway that has created the branch. A node of cluster version 8 fills it once that is dead.
    #[prost(uint64, tag = "1")]
    pub gateway: u64,
}

/// Returns the records of all branches, by their [unique ids](crate::Database::unique_id).
pub async fn read_all(txn: &Txn) -> SqlResult<BTreeMap<u64, BranchFill>> {
    let mut fills = BTreeMap::new();
    let mut add = |key: Bytes, value: Bytes| {
        let branch = number(key.get(PREFIX_LEN..).unwrap_or_default(), "the key of a branch's fill")?;
        fills.insert(u64::from_be_bytes(branch), record_of(&value)?);
        Ok(())
    };
    loading::scan(txn, vec![rows_of(BRANCH_FILLS)], &mut add).await?;
    Ok(fills)
}

/// Writes the record of a branch in `txn`.
pub fn put(txn: &Txn, branch: u64, fill: &BranchFill) -> SqlResult<()> {
    Ok(txn.put(storage_key(BRANCH_FILLS, branch), versioned(fill))?)
}

/// Deletes the record of a branch in `txn`.
pub fn delete(txn: &Txn, branch: u64) -> SqlResult<()> {
    Ok(txn.delete(storage_key(BRANCH_FILLS, branch))?)
}

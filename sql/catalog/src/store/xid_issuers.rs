//! The gateways that issue transaction ids, which `gateway::xids` describes.
//!
//! ```text
//!   system table 49    store id u64 ‖ gateway id u64 → version u8 (1)
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::{Scan, ScanOptions, Txn};
use proto::{StoreId, keyspace::PREFIX_LEN};

use super::{XID_ISSUERS, number, rows_of, storage_key};
use crate::error::SqlResult;

const VERSION: u8 = 1;

/// A gateway whose transactions may have ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Issuer {
    /// The store of the gateway's node.
    pub store: StoreId,
    /// The id of the gateway, which no other process has.
    pub gateway: u64,
}

impl Issuer {
    fn key(self) -> Bytes {
        [&storage_key(XID_ISSUERS, self.store.0)[..], &self.gateway.to_be_bytes()].concat().into()
    }

    fn from_key(key: &[u8]) -> SqlResult<Self> {
        let ids = number(key.get(PREFIX_LEN..).unwrap_or_default(), "the key of an issuer of transaction ids")?;
        let ids = u128::from_be_bytes(ids);
        Ok(Issuer { store: StoreId((ids >> u64::BITS) as u64), gateway: ids as u64 })
    }
}

async fn collect(mut scan: Scan) -> SqlResult<BTreeSet<Issuer>> {
    let mut issuers = BTreeSet::new();
    while let Some(page) = scan.next_page().await? {
        for (key, _) in page.rows {
            issuers.insert(Issuer::from_key(&key)?);
        }
    }
    Ok(issuers)
}

/// Returns the issuers that `txn` sees.
pub async fn read(txn: &Txn) -> SqlResult<BTreeSet<Issuer>> {
    collect(txn.scan(ScanOptions { range: rows_of(XID_ISSUERS), ..ScanOptions::default() })).await
}

/// Returns the issuers that were added or removed between the snapshots of two transactions.
pub async fn changed_between(earlier: &Txn, later: &Txn) -> SqlResult<BTreeSet<Issuer>> {
    collect(later.changed_since(earlier, rows_of(XID_ISSUERS)).await?).await
}

/// Adds an issuer in `txn`.
pub fn put(txn: &Txn, issuer: Issuer) -> SqlResult<()> {
    Ok(txn.put(issuer.key(), vec![VERSION])?)
}

/// Removes an issuer in `txn`.
pub fn delete(txn: &Txn, issuer: Issuer) -> SqlResult<()> {
    Ok(txn.delete(issuer.key())?)
}

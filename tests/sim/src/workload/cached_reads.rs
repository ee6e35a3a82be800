//! Reads as the SQL executor makes them: from the row cache of the node's own store if that can answer, and otherwise
//! by a request. After a read barrier, that store may be a follower.

use bytes::Bytes;
use kv::{Error, SpanOptions, Txn};
use proto::KeyRange;

/// The number of rows in a page of a scan, so small that a scan takes several pages.
const PAGE_ROWS: usize = 2;

/// Returns a pseudo-random number below 4 that depends only on the transaction.
fn txn_random(txn: &Txn) -> u64 {
    /// 2^64 divided by the golden ratio (Fibonacci hashing).
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    txn.start_ts().0.wrapping_mul(MULTIPLIER) >> 62
}

/// For half of all transactions, returns a handle that prefers the node's own replicas.
pub(super) fn maybe_prefer_local(txn: &Txn) -> Option<Txn> {
    (txn_random(txn) < 2).then(|| with_barrier(txn.clone()))
}

/// Returns a handle whose first read at another node sends a read barrier for all regions.
pub(super) fn with_barrier(mut txn: Txn) -> Txn {
    txn.expect_reads(&vec![KeyRange::default(); 2].into());
    txn
}

/// Returns the value of `key`.
pub(super) async fn get(txn: &Txn, key: Bytes) -> Result<Option<Bytes>, Error> {
    Ok(get_many(txn, &[key]).await?.pop().flatten())
}

/// Returns the values of `keys`, in their order.
pub(super) async fn get_many(txn: &Txn, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
    match txn.get_cached(keys) {
        Some(values) => Ok(values),
        None => txn.get_many(keys).await,
    }
}

/// Returns all rows of `range`. Half of all transactions scan backwards.
pub(super) async fn scan(txn: &Txn, range: KeyRange) -> Result<Vec<(Bytes, Bytes)>, Error> {
    let options = SpanOptions { limit: PAGE_ROWS, reverse: txn_random(txn).is_multiple_of(2) };
    let mut rows = Vec::new();
    let mut rest = Some(range);
    while let Some(span) = rest {
        let page = match txn.scan_cached(&span, options) {
            Some(page) => page,
            None => txn.scan_spans(&[span], options).await?.swap_remove(0),
        };
        rows.extend(page.rows.into_pairs());
        rest = page.rest;
    }
    Ok(rows)
}

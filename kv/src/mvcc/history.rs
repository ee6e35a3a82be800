//! Write histories: the part of a lock or version that lists the writes of its key in one transaction. Pure logic,
//! without I/O.
//!
//! ```text
//!   length u32 BE ‖ the Protobuf message WriteHistory
//! ```
//!
//! A version has only a transaction's net effect on a key. Logical replication needs every write, in the order of
//! execution, so the writer of a published row also records it ([`crate::Txn::record_write`]).
//!
//! A history has a size limit. Beyond it, old entries are dropped, so that the following entry stands for both writes.
//! The last entry always stays.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
pub use proto::wire::HistoryEntry as Entry;
use proto::wire::WriteHistory;

use super::MvccError;

/// The flag in a record's kind byte that says it has a history.
pub(super) const FLAG: u8 = 0x10;

/// The size limit of the history of a small value. The history stays with the key's newest version, and makes reads of
/// it slower.
const SMALL_VALUE_LIMIT_BYTES: usize = 1 << 20;
/// The size limit of the history of a large value. Both must fit into one proposal.
const LARGE_VALUE_LIMIT_BYTES: usize = 6 << 20;
/// The size limit of a deleted key's history, which has room for the largest value that was inserted before.
const DELETE_LIMIT_BYTES: usize = 9 << 20;
/// An upper bound for the encoded size of an entry without its value.
const ENTRY_BYTES: usize = 36;

/// Encodes the history of a record that has `value`, or is a delete. Drops old entries beyond the size limit.
pub fn encode(entries: Vec<Entry>, value: Option<&Bytes>) -> Bytes {
    let limit = value
        .map_or(DELETE_LIMIT_BYTES, |value| (3 * value.len()).clamp(SMALL_VALUE_LIMIT_BYTES, LARGE_VALUE_LIMIT_BYTES));
    encode_within(entries, value, limit)
}

/// Like [`encode`], with a size limit of `limit` bytes.
pub fn encode_within(mut entries: Vec<Entry>, value: Option<&Bytes>, limit: usize) -> Bytes {
    if let Some(last) = entries.last_mut().filter(|last| value.is_some() && last.value.as_ref() == value) {
        (last.value, last.has_record_value) = (None, true);
    }
    let size = |entry: &Entry| ENTRY_BYTES + entry.value.as_ref().map_or(0, Bytes::len);
    let mut excess = entries.iter().map(size).sum::<usize>().saturating_sub(limit);
    if excess > 0 {
        let last = entries.pop();
        // Other rows' writes may depend on one that frees or takes a unique key, so such entries go last.
        for drops_any in [false, true] {
            entries.retain(|entry| {
                let is_dropped = excess > 0 && (drops_any || entry.keeps_unique_keys);
                excess = excess.saturating_sub(if is_dropped { size(entry) } else { 0 });
                !is_dropped
            });
        }
        entries.extend(last);
    }
    WriteHistory { entries }.encode_to_vec().into()
}

/// Decodes the history of the record of `key` that has `value`, or is a delete. The entries are oldest first.
pub fn decode(key: &[u8], history: &Bytes, value: Option<&Bytes>) -> Result<Vec<Entry>, MvccError> {
    let decoded = WriteHistory::decode(history.clone());
    let mut entries = decoded.map_err(|_| MvccError::corrupt(key, "write history does not decode"))?.entries;
    for entry in entries.iter_mut().filter(|entry| entry.has_record_value) {
        (entry.value, entry.has_record_value) = (value.cloned(), false);
    }
    Ok(entries)
}

/// Returns the flag for the kind byte of a record with this history.
pub(super) fn flag(history: &[u8]) -> u8 {
    if history.is_empty() { 0 } else { FLAG }
}

/// Returns the number of bytes that a history takes in a record.
pub(super) fn stored_len(history: &[u8]) -> usize {
    if history.is_empty() { 0 } else { 4 + history.len() }
}

/// Appends a history to a record, unless it is empty.
pub(super) fn put(history: &[u8], out: &mut BytesMut) {
    if !history.is_empty() {
        out.put_u32(history.len() as u32);
        out.put_slice(history);
    }
}

/// Splits a history off the front of `record`.
pub(super) fn split_off<'a>(record: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = record.try_get_u32().ok()? as usize;
    record.split_off(..len)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    fn entries(writes: Vec<(Option<Vec<u8>>, bool)>) -> Vec<Entry> {
        let entry = |((value, keeps_unique_keys), sequence): ((Option<Vec<u8>>, bool), u64)| Entry {
            sequence,
            value: value.map(Bytes::from),
            keeps_unique_keys,
            ..Entry::default()
        };
        writes.into_iter().zip(1..).map(entry).collect()
    }

    proptest! {
        #[test]
        fn a_history_keeps_its_last_entry_and_loses_plain_updates_first(
            writes in vec((option::of(vec(any::<u8>(), 0..9)), any::<bool>()), 1..9),
            limit in 0usize..500,
        ) {
            let all = entries(writes);
            let value = all[all.len() - 1].value.clone();
            prop_assert_eq!(&decode(b"k", &encode(all.clone(), value.as_ref()), value.as_ref()).unwrap(), &all);

            let encoded = encode_within(all.clone(), value.as_ref(), limit);
            let kept = decode(b"k", &encoded, value.as_ref()).unwrap();
            prop_assert!(encoded.len() <= limit.max(ENTRY_BYTES) && kept.last() == all.last());
            let has_lost_key_change = all.iter().any(|entry| !entry.keeps_unique_keys && !kept.contains(entry));
            let has_plain_update = kept[..kept.len() - 1].iter().any(|entry| entry.keeps_unique_keys);
            prop_assert!(!(has_lost_key_change && has_plain_update));
        }

        #[test]
        fn garbage_does_not_panic(history in vec(any::<u8>(), 0..40)) {
            let _ = decode(b"k", &history.into(), None);
        }
    }
}

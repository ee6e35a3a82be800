//! Keeps the borders of regions out of the records of any one key.
//!
//! The engine stores a key's lock under the key, and its versions under `key ‖ !commit_ts` (`kv::codec`). A region's
//! range bounds those engine keys. So a border must not be a key plus further bytes:
//!
//! ```text
//!   key      key ‖ 00      key ‖ !ts₂   key ‖ !ts₁
//!   lock  ───── border ──── version ──── version       requests go to the left region, which cannot write versions
//! ```
//!
//! That holds for the keys of the future too, and only a key's owner knows where one ends. But keys are prefix-free, so
//! a key, and each prefix of one, is a valid border. Splits by size, SQL, placement rules and restores choose only such
//! borders. This module serves the two sources that may not: sampled requests, and administrators.

use bytes::Bytes;
use proto::{Cf, KeyRange, keyspace::PREFIX_LEN};
use raftstore::engine::{Engine, EngineError};

/// Returns the first key of `range` that has a version at or after the engine key `position`. Fails if the engine does.
pub fn stored_key_from(engine: &dyn Engine, range: &KeyRange, position: &[u8]) -> Result<Option<Bytes>, EngineError> {
    let snapshot = engine.snapshot();
    let mut cursor = snapshot.cursor(Cf::Data, position.max(&range.start[..]), &range.end);
    if !cursor.seek_to_first()? {
        return Ok(None);
    }
    Ok(kv::codec::split_versioned(cursor.key()).map(|(key, _)| Bytes::copy_from_slice(key)))
}

/// Returns whether the keys stored in `range` prove that no key, present or future, is a proper prefix of `border`.
/// Fails if the engine does.
pub fn is_valid_border(engine: &dyn Engine, range: &KeyRange, border: &[u8]) -> Result<bool, EngineError> {
    // No key is shorter than the prefix of an index.
    if border.len() <= PREFIX_LEN {
        return Ok(true);
    }

    // If a stored key continues the border's longest proper prefix, then neither that nor a shorter one is a key.
    let prefix = &border[..border.len() - 1];
    let stored_key = stored_key_from(engine, range, prefix)?;
    Ok(stored_key.is_some_and(|key| key.len() > prefix.len() && key.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use proto::{Timestamp, keyspace};
    use raftstore::engine::{WriteBatch, WriteOp, memory::MemoryEngine};

    use super::*;

    fn key(rest: &[u8]) -> Vec<u8> {
        [&keyspace::index_prefix(1, 100, 0)[..], rest].concat()
    }

    /// Returns an engine with two versions each of the keys `aa` and `cc`.
    fn engine() -> MemoryEngine {
        let engine = MemoryEngine::default();
        let version = |rest: &[u8], ts| kv::codec::versioned(&key(rest), Timestamp(ts));
        let versions = [version(b"aa", 5), version(b"aa", 9), version(b"cc", 5), version(b"cc", 9)];
        let ops = Vec::from(versions.map(|key| WriteOp::Put(Cf::Data, key, Bytes::from_static(b"v"))));
        engine.write(WriteBatch { ops }).unwrap();
        engine
    }

    #[test]
    fn a_position_among_the_versions_of_a_key_leads_to_that_key() {
        let engine = engine();
        let from = |rest: &[u8]| stored_key_from(&engine, &KeyRange::default(), &key(rest)).unwrap();

        assert_eq!(from(b"aa\0"), Some(key(b"aa").into()));
        assert_eq!(from(b"bb\0"), Some(key(b"cc").into()));
        assert_eq!(from(&kv::codec::behind_versions(b"aa")), Some(key(b"cc").into()));
        assert_eq!(from(&kv::codec::behind_versions(b"cc")), None);
    }

    #[test]
    fn a_border_may_not_continue_a_present_or_future_key() {
        let engine = engine();
        let is_valid = |rest: &[u8]| is_valid_border(&engine, &KeyRange::default(), &key(rest)).unwrap();

        for rest in [&b""[..], b"a", b"b", b"aa", b"ab", b"cc"] {
            assert!(is_valid(rest), "{rest:?}");
        }
        for rest in [&b"aa\0"[..], b"aa\0\0", b"aa\xff\xff", b"ab\0", b"bb\0", b"dd\0"] {
            assert!(!is_valid(rest), "{rest:?}");
        }
    }
}

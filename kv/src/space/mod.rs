//! Namespaces of the public KV service, on top of transactions: names, and the operations of `strong` ones.
//!
//! ```text
//!   put, delete, several     one transaction, retried on a conflict: all or nothing
//!   compare-and-swap         read, compare and write in one transaction, retried if another write comes in between
//!   get (one)                the newest committed value, under the leader's lease
//!   get (several), scan      a snapshot at a timestamp from PD; a scan's next pages are of the same snapshot
//! ```
//!
//! So every operation takes effect at one instant between its call and its response. A write whose outcome cannot be
//! determined fails with [`Error::CommitUnknown`]. It is not retried, because it might be applied twice.
//!
//! For `eventual` namespaces this module has only the access to regions ([`Namespaces::merge`],
//! [`Namespaces::stored`]). [`lww`] has their conflict rule, and the queue of accepted writes is in `node`.
//!
//! [`keys`] describes the record formats. Namespaces are never dropped, and have their own keyspace, separate from
//! SQL's.

pub mod keys;
pub mod lww;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use parking_lot::RwLock;
use proto::{Timestamp, keyspace::LAST_TABLE};

use crate::{Client, CommitOptions, CommitTsFloor, Error, ScanOptions, Txn, planted::Planted};
use keys::{Token, after};
use lww::StampedWrite;

pub use keys::{Mode, Namespace};

/// Maximum length of a key, in bytes. Even if escaping doubles that, the key is well below the size limits for locks
/// and region boundaries.
pub const KEY_BYTES_MAX: usize = 2048;
/// Maximum length of a value, in bytes. A write of several values must fit into one proposal.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keys in one request, which is one transaction or one snapshot read.
pub const BATCH_KEYS_MAX: usize = 1000;
/// Maximum bytes of keys and values in one request.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Maximum number of rows in one scan response, and the default limit.
pub const PAGE_ROWS_MAX: usize = 1000;
/// A scan response ends with the row that takes it past this many bytes.
pub const PAGE_BYTES_ABOUT: usize = 4 << 20;

/// Why an operation on a namespace did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpaceError {
    /// The request is invalid; retrying it cannot help.
    #[error("{0}")]
    Bad(String),
    /// There is no namespace of this name.
    #[error("there is no namespace {0:?}")]
    NoNamespace(String),
    /// The namespace already exists in the other mode.
    #[error("namespace {0:?} exists already, in the other mode")]
    OtherMode(String),
    /// The operation needs a strongly consistent namespace, but this one is eventually consistent.
    #[error("namespace {0:?} is eventual: {1}")]
    NotStrong(String, &'static str),
    /// An error of the underlying transaction.
    #[error(transparent)]
    Kv(#[from] Error),
}

type Result<T> = std::result::Result<T, SpaceError>;

/// A key with its new value, or with `None` to delete it.
pub type Change = (Bytes, Option<Bytes>);

/// The parameters of a scan of a namespace.
#[derive(Clone, Debug, Default)]
pub struct ScanQuery {
    /// The first key; empty starts at the beginning.
    pub start: Bytes,
    /// The exclusive end key; empty scans to the end.
    pub end: Bytes,
    /// Maximum number of rows in the response, up to [`PAGE_ROWS_MAX`]; 0 means that maximum.
    pub limit: usize,
    /// Whether to scan from the end to the start.
    pub reverse: bool,
    /// Leave the values out.
    pub keys_only: bool,
    /// The continuation token from the previous response of this scan; empty for the first request.
    pub token: Bytes,
}

/// One page of a scan's results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpacePage {
    /// The keys and values in scan order. For eventual namespaces, the values are undecoded records.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The continuation token for the next request; empty if the scan has ended.
    pub token: Bytes,
}

/// The namespaces of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Namespaces {
    client: Client,
    /// A cache of namespaces, which never change once they are created.
    cache: Arc<RwLock<BTreeMap<String, Namespace>>>,
}

fn corruption_error(description: &str) -> SpaceError {
    SpaceError::Kv(Error::Corrupt(format!("{description} of the public KV service does not decode")))
}

/// Decodes the record of a key in a strong namespace, if it has one.
fn decode_strong_namespace_value(record: Option<Bytes>) -> Result<Option<Bytes>> {
    record.map(|record| keys::decode_value(record).ok_or_else(|| corruption_error("a value"))).transpose()
}

/// Checks that a key's length is within the limits.
pub fn check_key(key: &[u8]) -> Result<()> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(SpaceError::Bad(format!("a key has 1 to {KEY_BYTES_MAX} bytes, this one has {}", key.len())));
    }
    Ok(())
}

/// Checks that `changes` are within the limits of one request, and name no key twice.
pub fn check_changes(changes: &[Change]) -> Result<()> {
    if !(1..=BATCH_KEYS_MAX).contains(&changes.len()) {
        let count = changes.len();
        return Err(SpaceError::Bad(format!("a write changes 1 to {BATCH_KEYS_MAX} keys, this one {count}")));
    }

    let mut bytes = 0;
    for (key, value) in changes {
        check_key(key)?;
        let length = value.as_ref().map_or(0, Bytes::len);
        if length > VALUE_BYTES_MAX {
            return Err(SpaceError::Bad(format!("a value has up to {VALUE_BYTES_MAX} bytes, this one has {length}")));
        }
        bytes += key.len() + length;
    }
    if bytes > BATCH_BYTES_MAX {
        let message = format!("a write has up to {BATCH_BYTES_MAX} bytes of keys and values, this one {bytes}");
        return Err(SpaceError::Bad(message));
    }

    let mut changed_keys: Vec<_> = changes.iter().map(|(key, _)| key).collect();
    changed_keys.sort_unstable();
    if changed_keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(SpaceError::Bad("a write names a key twice".into()));
    }
    Ok(())
}

/// Checks that `keys` are within the limits of one read request.
pub fn check_keys(keys: &[Bytes]) -> Result<()> {
    if !(1..=BATCH_KEYS_MAX).contains(&keys.len()) {
        return Err(SpaceError::Bad(format!("a get names 1 to {BATCH_KEYS_MAX} keys, this one {}", keys.len())));
    }
    keys.iter().try_for_each(|key| check_key(key))
}

impl Namespaces {
    /// Creates the namespace API on top of `client`.
    pub fn new(client: Client) -> Namespaces {
        Namespaces { client, cache: Arc::default() }
    }

    /// Creates a namespace. Also succeeds if it already exists in the same mode.
    pub async fn create(&self, name: &str, mode: Mode) -> Result<Namespace> {
        keys::check_name(name).map_err(SpaceError::Bad)?;
        let mut retry = self.client.new_retry_state();
        loop {
            match self.try_create(name, mode).await {
                Err(SpaceError::Kv(error)) if error.is_retryable() => retry.back_off(error).await?,
                other => return other,
            }
        }
    }

    /// Makes one attempt of [`Namespaces::create`], in one transaction.
    async fn try_create(&self, name: &str, mode: Mode) -> Result<Namespace> {
        let txn = self.client.begin().await?;
        let key = keys::registry_key(name);
        if let Some(record) = txn.get(&key).await? {
            let (existing_mode, id) = keys::decode_namespace(&record).ok_or_else(|| corruption_error("a namespace"))?;
            let namespace = self.cache_namespace(Namespace { name: name.into(), mode: existing_mode, id });
            return if existing_mode == mode { Ok(namespace) } else { Err(SpaceError::OtherMode(name.into())) };
        }

        let id = self.client.pd().alloc_ids(1).await.map_err(Error::from)?;
        if id > LAST_TABLE {
            return Err(Error::TooLarge("the ids of namespaces are used up".into()).into());
        }

        txn.insert(key, keys::encode_namespace(mode, id))?;
        // Another client may have just created this namespace. Make that error retryable: the next attempt finds it.
        let make_retryable = |error| if matches!(error, Error::AlreadyExists { .. }) { Error::Aborted } else { error };
        txn.commit(NAMESPACE_COMMIT_OPTIONS).await.map_err(make_retryable)?;
        Ok(self.cache_namespace(Namespace { name: name.into(), mode, id }))
    }

    fn cache_namespace(&self, namespace: Namespace) -> Namespace {
        self.cache.write().insert(namespace.name.clone(), namespace.clone());
        namespace
    }

    /// Looks up a namespace by name. Fails with `SpaceError::NoNamespace` if there is none.
    pub async fn find(&self, name: &str) -> Result<Namespace> {
        if let Some(cached) = self.cache.read().get(name) {
            return Ok(cached.clone());
        }

        keys::check_name(name).map_err(SpaceError::Bad)?;
        let record = self.client.get_latest(&keys::registry_key(name)).await?;
        let record = record.ok_or_else(|| SpaceError::NoNamespace(name.into()))?;
        let (mode, id) = keys::decode_namespace(&record).ok_or_else(|| corruption_error("a namespace"))?;
        Ok(self.cache_namespace(Namespace { name: name.into(), mode, id }))
    }

    /// All namespaces, by name.
    pub async fn list(&self) -> Result<Vec<Namespace>> {
        let txn = self.client.begin().await?;
        let mut scan = txn.scan(ScanOptions { range: keys::registry(), ..ScanOptions::default() });
        let mut namespaces = Vec::new();
        while let Some(page) = scan.next_page().await? {
            for (key, record) in page.rows {
                let name = keys::decode(&key).and_then(|name| String::from_utf8(name.to_vec()).ok());
                let namespace = name.zip(keys::decode_namespace(&record));
                let (name, (mode, id)) = namespace.ok_or_else(|| corruption_error("a namespace"))?;
                namespaces.push(Namespace { name, mode, id });
            }
        }
        Ok(namespaces)
    }

    /// Returns the values of the keys at one instant, in the requested order.
    pub async fn get(&self, namespace: &Namespace, requested_keys: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        check_keys(requested_keys)?;
        let records = self.stored(namespace, requested_keys).await?;
        records.into_iter().map(decode_strong_namespace_value).collect()
    }

    /// Like `get`, but returns the stored records without decoding them, so that it works for both namespace modes.
    pub async fn stored(&self, namespace: &Namespace, requested_keys: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        let stored_keys: Vec<_> = requested_keys.iter().map(|key| keys::encode(namespace.id, key)).collect();
        match &stored_keys[..] {
            // One key needs no snapshot, which saves the timestamp from PD.
            [key] => Ok(vec![self.client.get_latest(key).await?]),
            _ => Ok(self.client.begin().await?.get_many(&stored_keys).await?),
        }
    }

    /// Applies `changes` atomically.
    pub async fn write(&self, namespace: &Namespace, changes: &[Change]) -> Result<()> {
        check_changes(changes)?;
        let mut retry = self.client.new_retry_state();
        loop {
            match self.try_commit_changes(namespace, changes).await {
                Err(error) if error.is_retryable() => retry.back_off(error).await?,
                other => return Ok(other?),
            }
        }
    }

    async fn try_commit_changes(&self, namespace: &Namespace, changes: &[Change]) -> std::result::Result<(), Error> {
        let txn = self.client.begin().await?;
        for (key, value) in changes {
            put_or_delete(&txn, keys::encode(namespace.id, key), value.as_deref())?;
        }
        txn.commit(NAMESPACE_COMMIT_OPTIONS).await.map(drop)
    }

    /// Sets a key to `value` (`None` deletes it) if its value is `expected` (`None` means absent). Otherwise returns
    /// its actual value as the inner error.
    pub async fn compare_and_swap(
        &self,
        namespace: &Namespace,
        key: &Bytes,
        expected: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<std::result::Result<(), Option<Bytes>>> {
        check_changes(&[(key.clone(), value.cloned())])?;
        let key = keys::encode(namespace.id, key);
        let mut retry = self.client.new_retry_state();
        loop {
            match self.compare_and_swap_once(&key, expected, value).await {
                Err(SpaceError::Kv(error)) if error.is_retryable() => retry.back_off(error).await?,
                other => return other,
            }
        }
    }

    /// Makes one attempt of [`Namespaces::compare_and_swap`]. A concurrent write of `key` fails the commit.
    async fn compare_and_swap_once(
        &self,
        key: &Bytes,
        expected: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<std::result::Result<(), Option<Bytes>>> {
        let txn = self.client.begin().await?;
        let actual = decode_strong_namespace_value(txn.get(key).await?)?;
        if actual.as_ref() != expected {
            return Ok(Err(actual));
        }

        // Reading and writing in one transaction makes the swap atomic. The planted bug, for tests, uses two.
        let txn = if self.client.has_planted_bug(Planted::SwapUnchecked) { self.client.begin().await? } else { txn };
        put_or_delete(&txn, key.clone(), value.map(|value| &value[..]))?;
        txn.commit(NAMESPACE_COMMIT_OPTIONS).await?;
        Ok(Ok(()))
    }

    /// Returns one page of a scan's results. All pages of one scan read the same snapshot.
    pub async fn scan(&self, namespace: &Namespace, query: &ScanQuery) -> Result<SpacePage> {
        let mut page = self.scan_stored(namespace, query).await?;
        if !query.keys_only {
            for (_, record) in &mut page.rows {
                *record = keys::decode_value(std::mem::take(record)).ok_or_else(|| corruption_error("a value"))?;
            }
        }
        Ok(page)
    }

    /// Like `scan`, but returns the undecoded records instead of the values.
    pub async fn scan_stored(&self, namespace: &Namespace, query: &ScanQuery) -> Result<SpacePage> {
        let (mut range, read_ts) = self.remaining_scan_range(namespace, query).await?;
        if range.is_empty() {
            return Ok(SpacePage::default());
        }

        let limit = if query.limit == 0 { PAGE_ROWS_MAX } else { query.limit.min(PAGE_ROWS_MAX) };
        let options = ScanOptions {
            range: range.clone(),
            limit: limit as u64,
            reverse: query.reverse,
            keys_only: query.keys_only,
            ..ScanOptions::default()
        };
        let mut scan = self.client.begin_at(read_ts).scan(options);

        // Shrink `range` past each row, so that it is the part left to scan when the page is full.
        let mut page = SpacePage::default();
        let mut bytes = 0;
        while let Some(rows) = scan.next_page().await? {
            for (key, value) in rows.rows {
                bytes += key.len() + value.len();
                if query.reverse {
                    range.end = key.clone();
                } else {
                    range.start = after(&key);
                }
                page.rows.push((keys::decode(&key).ok_or_else(|| corruption_error("a key"))?, value));
            }

            if page.rows.len() >= limit || bytes >= PAGE_BYTES_ABOUT {
                let border = if query.reverse { range.end } else { range.start };
                let token = Token { namespace_id: namespace.id, read_ts, reverse: query.reverse, border };
                page.token = token.encode();
                return Ok(page);
            }
        }
        Ok(page)
    }

    /// Returns the range that is left to scan, and the scan's timestamp.
    async fn remaining_scan_range(
        &self,
        namespace: &Namespace,
        query: &ScanQuery,
    ) -> Result<(proto::KeyRange, Timestamp)> {
        for bound in [&query.start, &query.end] {
            if bound.len() > KEY_BYTES_MAX {
                return Err(SpaceError::Bad(format!("a border of a scan has up to {KEY_BYTES_MAX} bytes")));
            }
        }

        let mut range = keys::range(namespace.id, &query.start, &query.end);
        if query.token.is_empty() {
            return Ok((range, self.client.timestamp().await?));
        }

        // The token comes from the client, and must not lead outside the requested range.
        let token = Token::decode(query.token.clone());
        let is_own_token = |token: &Token| {
            let is_inside = token.border >= range.start && token.border <= range.end;
            token.namespace_id == namespace.id && token.reverse == query.reverse && is_inside
        };
        let Some(token) = token.filter(is_own_token) else {
            return Err(SpaceError::Bad("the token is not from a page of this scan".into()));
        };

        if token.reverse {
            range.end = token.border;
        } else {
            range.start = token.border;
        }
        Ok((range, token.read_ts))
    }

    /// Merges timestamped writes into an eventually consistent namespace. A write older than the stored one has no
    /// effect.
    pub async fn merge(&self, namespace_id: u64, writes: &[(Bytes, StampedWrite)]) -> Result<()> {
        let mut retry = self.client.new_retry_state();
        loop {
            match self.try_store_writes_if_newer(namespace_id, writes).await {
                Err(SpaceError::Kv(error)) if error.is_retryable() => retry.back_off(error).await?,
                other => return other,
            }
        }
    }

    /// Makes one attempt of [`Namespaces::merge`]: stores each write that is newer than its key's stored one.
    async fn try_store_writes_if_newer(&self, namespace_id: u64, writes: &[(Bytes, StampedWrite)]) -> Result<()> {
        let stored_keys: Vec<_> = writes.iter().map(|(key, _)| keys::encode(namespace_id, key)).collect();
        let txn = self.client.begin().await?;
        let records = txn.get_many(&stored_keys).await?;

        for ((key, record), (_, write)) in stored_keys.into_iter().zip(records).zip(writes) {
            let decode = |record| StampedWrite::decode(record).ok_or_else(|| corruption_error("an eventual value"));
            let stored_write = record.map(decode).transpose()?;
            if write.beats(stored_write.as_ref()) {
                txn.put(key, write.encode())?;
            }
        }
        txn.commit(NAMESPACE_COMMIT_OPTIONS).await?;
        Ok(())
    }
}

/// The commit options of all namespace operations. They need no second timestamp from PD, because each operation has
/// just fetched its start timestamp.
const NAMESPACE_COMMIT_OPTIONS: CommitOptions = CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None };

fn put_or_delete(txn: &Txn, key: Bytes, value: Option<&[u8]>) -> std::result::Result<(), Error> {
    match value {
        Some(value) => txn.put(key, keys::encode_value(value)),
        None => txn.delete(key),
    }
}

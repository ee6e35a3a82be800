//! The stored form of large objects (PostgreSQL manual, 35). They are data, not part of the cached catalog: each
//! database keeps them in a key range of its own, which transactions, backups and region splits treat like a table's.
//!
//! ```text
//!   index 2   oid u32             → owner, ACL, length and time of creation
//!   index 3   oid u32 ‖ page u32  → up to 2,048 bytes; missing bytes read as zeros
//!   index 4   oid u32             → comment
//!   index 5   oid u32 ‖ created   → the last metadata of an object that one transaction has given away and deleted
//! ```
//!
//! Whoever changes an object holds the row lock of its metadata key, and writes that key too.

use bytes::Bytes;
use kv::{ScanOptions, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_prefix},
};

pub use crate::role::large_object::Metadata;
use crate::{
    CatalogSnapshot,
    access::{Class, default_acl, past::LastVersion},
    envelope::{record_of, versioned},
    error::{SqlError, SqlResult, sql_error},
    role::acl::{Acl, Privileges},
    store,
};

/// The length of a page, as in PostgreSQL's `pg_largeobject`.
pub const PAGE_BYTES: u64 = 2048;
/// The maximum length of a large object: PostgreSQL numbers pages with an `integer`.
pub const MAX_BYTES: u64 = i32::MAX as u64 * PAGE_BYTES;
/// `pg_class.oid` of `pg_largeobject`, the class of large objects in `pg_description`.
pub const PG_LARGEOBJECT: u32 = 2613;

/// The index id of the metadata. Each kind of record has an index of its own.
pub const METADATA: u32 = 2;
const PAGES: u32 = 3;
const COMMENTS: u32 = 4;
const LAST_STATES: u32 = 5;
/// The indexes that have all which a reader of the present sees.
pub const CONTENT_INDEXES: [u32; 3] = [METADATA, PAGES, COMMENTS];

/// Builds the error for a large object that does not exist (42704).
pub fn missing(oid: u32) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "large object {oid} does not exist")
}

impl Metadata {
    /// Returns the object's ACL, or the default one.
    pub fn effective_acl(&self) -> Acl {
        self.acl.clone().unwrap_or_else(|| default_acl(Class::LargeObject, self.owner))
    }

    /// Returns whether `other` is a version of this object, and not of another one that has had its oid.
    pub fn is_same_object(&self, other: &Metadata) -> bool {
        self.created_ts == other.created_ts
    }

    /// Returns whether `role` has all of these privileges on the object.
    pub fn grants(&self, catalog: &CatalogSnapshot, role: u32, privileges: Privileges) -> bool {
        let held_privileges = || self.effective_acl().held(&catalog.roles_of(role, true), self.owner).privileges;
        catalog.roles().is_superuser(role) || held_privileges() & privileges == privileges
    }

    /// Returns whether the role owns the object, or has or has granted a privilege on it.
    pub fn mentions(&self, role: u32) -> bool {
        self.owner == role || self.acl.as_ref().is_some_and(|acl| acl.mentions(role))
    }
}

/// Finds out what has become of the large object with this metadata `key`, which was `then` at `then_ts`. `present` is a
/// new transaction. The caller must keep `then_ts` readable.
pub async fn last_version(
    present: &Txn,
    client: &kv::Client,
    key: &[u8],
    then: &Metadata,
    then_ts: Timestamp,
) -> SqlResult<LastVersion> {
    let version_in = |stored: Option<Bytes>| -> SqlResult<Option<Metadata>> {
        let found = stored.map(|stored| record_of::<Metadata>(&stored)).transpose()?;
        Ok(found.filter(|found| found.is_same_object(then)))
    };
    if let Some(today) = version_in(present.get(key).await?)? {
        return Ok(LastVersion::Live(today));
    }

    let (_, storage_id, ..) =
        proto::keyspace::split_prefix(key).ok_or_else(|| store::corrupt("a large object's key"))?;
    let noted = present.get(&last_state_key(storage_id, number_from_key_end(key, 0)?, then)).await?;
    if let Some(last) = version_in(noted)? {
        return Ok(LastVersion::Deleted(last));
    }

    // Any other deletion leaves no note, so the last version is searched by bisection.
    let mut last = then.clone();
    let mut seen_ts = then_ts.0;
    let mut gone_ts = present.read_ts().await?.0;
    while seen_ts + 1 < gone_ts {
        let middle = seen_ts.midpoint(gone_ts);
        match version_in(client.begin_at(Timestamp(middle)).get(key).await?)? {
            Some(version) => {
                last = version;
                seen_ts = middle;
            }
            None => gone_ts = middle,
        }
    }
    Ok(LastVersion::Deleted(last))
}

/// Like [`last_version`], for a `branch`, which may get its privileges from a rewind of its template. If that rewind
/// lacks the object, no grant on it is known to be in force.
pub async fn last_version_for_branch(
    (present, client): (&Txn, &kv::Client),
    branch: &crate::Database,
    key: &[u8],
    (then, then_ts): (&Metadata, Timestamp),
) -> SqlResult<LastVersion> {
    let in_template = last_version(present, client, key, then, then_ts).await?;
    let oid = number_from_key_end(key, 0)?;
    let newest_key = branch.predecessors.last().map(|newest| metadata_key(newest.unique_id, oid));
    let Some(newest_key) = newest_key.filter(|newest_key| newest_key[..] != *key) else { return Ok(in_template) };

    let newest = present.get(&newest_key).await?.map(|stored| record_of::<Metadata>(&stored)).transpose()?;
    if let Some(today) = newest.filter(|today| today.is_same_object(then)) {
        return Ok(LastVersion::Live(today));
    }
    let (LastVersion::Live(last) | LastVersion::Deleted(last)) = in_template;
    Ok(LastVersion::Deleted(Metadata { acl: None, ..last }))
}

/// The large objects of one database, as a KV transaction sees them.
#[derive(Clone)]
pub struct LargeObjects {
    txn: Txn,
    storage_id: u64,
}

fn key(storage_id: u64, index: u32, numbers: &[u32]) -> Bytes {
    let mut key = index_prefix(SQL_KEYSPACE, storage_id, index).to_vec();
    key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    key.into()
}

/// Returns the key of an object's metadata, whose row lock protects the whole object.
pub fn metadata_key(storage_id: u64, oid: u32) -> Bytes {
    key(storage_id, METADATA, &[oid])
}

fn last_state_key(storage_id: u64, oid: u32, object: &Metadata) -> Bytes {
    [&key(storage_id, LAST_STATES, &[oid])[..], &object.created_ts.to_be_bytes()].concat().into()
}

/// Returns whether a key of a database's large objects holds [`Metadata`], as opposed to a page or a comment.
pub fn is_metadata_key(key: &[u8]) -> bool {
    proto::keyspace::split_prefix(key).is_some_and(|(_, _, index, _)| index == METADATA)
}

/// Returns the number in a key that has `skipped` further numbers after it.
fn number_from_key_end(key: &[u8], skipped: usize) -> SqlResult<u32> {
    let bytes = key.rchunks_exact(4).nth(skipped).unwrap_or_default();
    store::number(bytes, "the key of a large object").map(u32::from_be_bytes)
}

impl LargeObjects {
    /// Accesses the large objects of a database through `txn`. `storage_id` is its [`crate::Database::large_objects`].
    pub fn new(txn: Txn, storage_id: u64) -> Self {
        LargeObjects { txn, storage_id }
    }

    fn page_key(&self, oid: u32, page: u64) -> Bytes {
        key(self.storage_id, PAGES, &[oid, u32::try_from(page).unwrap_or(u32::MAX)])
    }

    fn range(&self, index: u32) -> KeyRange {
        KeyRange::new(key(self.storage_id, index, &[]), key(self.storage_id, index + 1, &[]))
    }

    /// Calls `see` with each key and value of a scan.
    async fn scan(
        &self,
        options: ScanOptions,
        mut see: impl FnMut(Bytes, Bytes) -> SqlResult<()> + Send,
    ) -> SqlResult<()> {
        let mut scan = self.txn.scan(options);
        while let Some(page) = scan.next_page().await? {
            page.rows.into_iter().try_for_each(|(key, value)| see(key, value))?;
        }
        Ok(())
    }

    /// Returns whether the database has no large object.
    pub async fn is_empty(&self) -> SqlResult<bool> {
        let mut count = 0;
        let options = ScanOptions { range: self.range(METADATA), limit: 1, ..Default::default() };
        self.scan(options, |_, _| {
            count += 1;
            Ok(())
        })
        .await?;
        Ok(count == 0)
    }

    /// Returns an object's metadata, or `None` if it does not exist.
    pub async fn metadata(&self, oid: u32) -> SqlResult<Option<Metadata>> {
        self.txn.get(&metadata_key(self.storage_id, oid)).await?.map(|stored| record_of(&stored)).transpose()
    }

    /// Returns the oid and the metadata of each object that `is_wanted` selects, ordered by oid.
    pub async fn list(&self, is_wanted: impl Fn(&Metadata) -> bool + Send + Sync) -> SqlResult<Vec<(u32, Metadata)>> {
        let mut objects = Vec::new();
        self.scan(ScanOptions { range: self.range(METADATA), ..Default::default() }, |key, value| {
            let object = (number_from_key_end(&key, 0)?, record_of::<Metadata>(&value)?);
            if is_wanted(&object.1) {
                objects.push(object);
            }
            Ok(())
        })
        .await?;
        Ok(objects)
    }

    /// Calls `see` with the oid, the number and the bytes of each page of each object.
    pub async fn each_page(&self, mut see: impl FnMut(u32, u32, Bytes) -> SqlResult<()> + Send) -> SqlResult<()> {
        let options = ScanOptions { range: self.range(PAGES), ..Default::default() };
        self.scan(options, |key, value| see(number_from_key_end(&key, 1)?, number_from_key_end(&key, 0)?, value)).await
    }

    /// Returns the comment on an object.
    pub async fn comment(&self, oid: u32) -> SqlResult<Option<String>> {
        let stored = self.txn.get(&key(self.storage_id, COMMENTS, &[oid])).await?;
        Ok(stored.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }

    /// Returns the oid and the comment of each object that has one.
    pub async fn comments(&self) -> SqlResult<Vec<(u32, String)>> {
        let mut found = Vec::new();
        self.scan(ScanOptions { range: self.range(COMMENTS), ..Default::default() }, |key, text| {
            found.push((number_from_key_end(&key, 0)?, String::from_utf8_lossy(&text).into_owned()));
            Ok(())
        })
        .await?;
        Ok(found)
    }

    /// Stores an object's metadata, which creates the object if it is new.
    pub async fn put(&self, oid: u32, metadata: &Metadata) -> SqlResult<()> {
        self.txn.put(metadata_key(self.storage_id, oid), versioned(metadata))?;
        Ok(self.txn.make_room().await?)
    }

    /// Sets the comment on an object. An empty text removes it.
    pub async fn set_comment(&self, oid: u32, metadata: &Metadata, text: &str) -> SqlResult<()> {
        let key = key(self.storage_id, COMMENTS, &[oid]);
        if text.is_empty() { self.txn.delete_covered(key) } else { self.txn.put_covered(key, text.to_owned().into()) }?;
        self.put(oid, metadata).await
    }

    /// Reads `length` bytes from `offset`. The caller keeps that range within the object.
    pub async fn read(&self, oid: u32, offset: u64, length: usize) -> SqlResult<Vec<u8>> {
        let mut data = vec![0; length];
        let end = offset + length as u64;
        if length == 0 {
            return Ok(data);
        }

        let range =
            KeyRange::new(self.page_key(oid, offset / PAGE_BYTES), self.page_key(oid, end.div_ceil(PAGE_BYTES)));
        self.scan(ScanOptions { range, ..Default::default() }, |key, page| {
            let start = u64::from(number_from_key_end(&key, 0)?) * PAGE_BYTES;
            let source = page.get(offset.saturating_sub(start) as usize..).unwrap_or_default();
            let target = data.get_mut(start.saturating_sub(offset) as usize..).unwrap_or_default();
            let count = source.len().min(target.len());
            target[..count].copy_from_slice(&source[..count]);
            Ok(())
        })
        .await?;
        Ok(data)
    }

    /// Returns the stored bytes of a page; none if the page lies behind the object's end.
    async fn read_page(&self, oid: u32, metadata: &Metadata, page: u64) -> SqlResult<Vec<u8>> {
        if page * PAGE_BYTES >= metadata.length {
            return Ok(Vec::new());
        }
        Ok(self.txn.get(&self.page_key(oid, page)).await?.unwrap_or_default().to_vec())
    }

    /// Writes `data` at `offset`, which together must not exceed [`MAX_BYTES`], and stores the metadata.
    pub async fn write(&self, oid: u32, mut metadata: Metadata, mut offset: u64, mut data: &[u8]) -> SqlResult<()> {
        while !data.is_empty() {
            let number = offset / PAGE_BYTES;
            let within = (offset % PAGE_BYTES) as usize;
            let (piece, rest) = data.split_at(data.len().min(PAGE_BYTES as usize - within));
            let is_whole = piece.len() as u64 == PAGE_BYTES;

            let mut page = if is_whole { Vec::new() } else { self.read_page(oid, &metadata, number).await? };
            page.resize(page.len().max(within + piece.len()), 0);
            page[within..][..piece.len()].copy_from_slice(piece);
            self.txn.put_covered(self.page_key(oid, number), page.into())?;

            offset += piece.len() as u64;
            data = rest;
            metadata.length = metadata.length.max(offset);
            self.txn.make_room().await?;
        }

        self.put(oid, &metadata).await
    }

    /// Deletes the pages of an object from the page `first` on.
    async fn delete_pages(&self, oid: u32, first: u64) -> SqlResult<()> {
        let range = KeyRange::new(self.page_key(oid, first), self.page_key(oid, u64::MAX));
        let mut scan = self.txn.scan(ScanOptions { range, keys_only: true, ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            page.rows.into_iter().try_for_each(|(key, _)| self.txn.delete_covered(key))?;
            self.txn.make_room().await?;
        }
        Ok(())
    }

    /// Cuts an object to `length` bytes, or extends it with zeros, and stores the metadata.
    pub async fn truncate(&self, oid: u32, metadata: Metadata, length: u64) -> SqlResult<()> {
        let last = length / PAGE_BYTES;
        let mut page = self.read_page(oid, &metadata, last).await?;
        page.resize((length % PAGE_BYTES) as usize, 0);
        self.delete_pages(oid, last + 1).await?;
        self.txn.put_covered(self.page_key(oid, last), page.into())?;
        self.put(oid, &Metadata { length, ..metadata }).await
    }

    /// Gives `metadata` a new owner, who also replaces the old one in the ACL. The caller stores it.
    pub fn transfer(&self, metadata: &mut Metadata, to: u32) {
        let old = std::mem::replace(&mut metadata.owner, to);
        let rewound = metadata.rewound.iter_mut().flat_map(|grants| &mut grants.acl);
        metadata.acl.iter_mut().chain(rewound).for_each(|acl| acl.transfer(old, to));
        metadata.transferred_ts = self.txn.start_ts().0;
    }

    /// Deletes the object that has this `metadata`, with its data and its comment.
    pub async fn delete(&self, oid: u32, metadata: &Metadata) -> SqlResult<()> {
        // No stored version will show an owner whom this transaction has appointed, but the past belongs to that role.
        if metadata.transferred_ts == self.txn.start_ts().0 {
            self.txn.put(last_state_key(self.storage_id, oid, metadata), versioned(metadata))?;
        }

        self.delete_pages(oid, 0).await?;
        self.txn.delete_covered(key(self.storage_id, COMMENTS, &[oid]))?;
        self.txn.delete(metadata_key(self.storage_id, oid))?;
        Ok(self.txn.make_room().await?)
    }
}

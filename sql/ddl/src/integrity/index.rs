//! Compares an index with the rows of its table, in both directions. The integrity check reports the differences, and
//! REINDEX removes them.
//!
//! A look-up for each entry would be a random read, which costs many times more once the index outgrows the caches. So
//! rows and index are each scanned in key order into an [`IndexDigest`]. Only entries in buckets that differ are looked up.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
};

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlResult, unless_invalid},
    types::Datum,
};
use gateway::thread::yield_now;
use kv::{Scan, ScanOptions, Txn};
use proto::KeyRange;
use table::{
    codec::{Entry, IndexCodec},
    expression::SharedEvaluator,
    toast,
    write::Target,
};

/// Maximum number of rows or index entries in a batch. A batch is also no larger than one scan response.
const BATCH_KEYS: usize = 1024;
/// Maximum number of rows fetched by key at a time. Small because their size is unknown in advance.
const FETCHED_ROWS: usize = 64;
/// The number of buckets of an [`IndexDigest`]. One wrong entry causes look-ups of this part of the index.
const BUCKETS: usize = 4096;

/// The difference between the entries that an index should have and those that it has, in 32 KiB.
///
/// Entries fall into buckets by key. Each bucket is a sum of hashes, so their order does not matter (the additive
/// multiset hash of Clarke et al., 2003). Accidental damage goes unnoticed with a probability of 2^-52 at most.
pub struct IndexDigest(Vec<u64>);

impl Default for IndexDigest {
    fn default() -> Self {
        IndexDigest(vec![0; BUCKETS])
    }
}

impl IndexDigest {
    /// Adds an entry that the index should have.
    pub fn add_expected(&mut self, entry: &Entry) {
        self.update(&entry.key, &entry.value, u64::wrapping_add);
    }

    /// Adds a key that should exist, whatever its value. It is subtracted with an empty value.
    pub(super) fn add_expected_key(&mut self, key: &[u8]) {
        self.update(key, &[], u64::wrapping_add);
    }

    /// Subtracts an entry that the index has.
    pub fn subtract_stored(&mut self, key: &[u8], value: &[u8]) {
        self.update(key, value, u64::wrapping_sub);
    }

    /// Returns whether the index has exactly the expected entries.
    pub fn is_match(&self) -> bool {
        self.0.iter().all(|sum| *sum == 0)
    }

    /// Returns whether the entry with this key may be missing, dangling or wrong.
    pub fn may_differ(&self, key: &[u8]) -> bool {
        self.0[Self::locate(key).0] != 0
    }

    fn update(&mut self, key: &[u8], value: &[u8], combine: fn(u64, u64) -> u64) {
        let (bucket, mut hasher) = Self::locate(key);
        hasher.write(value);
        self.0[bucket] = combine(self.0[bucket], hasher.finish());
    }

    /// Returns the bucket of `key`, and the hasher that has consumed it.
    fn locate(key: &[u8]) -> (usize, DefaultHasher) {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        (hasher.finish() as usize % BUCKETS, hasher)
    }
}

/// The keys and values of a range, in batches of bounded size.
pub struct Batches {
    scan: Scan,
    page: VecDeque<(Bytes, Bytes)>,
    /// The table whose rows are scanned, if their long values count towards the size of a batch.
    table: Option<Table>,
}

impl Batches {
    /// Starts a scan of `range` at the snapshot of `txn`.
    pub fn new(txn: &Txn, range: KeyRange) -> Self {
        Batches { scan: txn.scan(ScanOptions { range, ..Default::default() }), page: VecDeque::new(), table: None }
    }

    /// Makes the batches small enough to be detoasted. The range must have the rows of `table`.
    #[must_use]
    pub fn of_rows(self, table: &Table) -> Self {
        Batches { table: Some(Table::clone(table)), ..self }
    }

    /// Returns the next batch of keys and values, which is never empty; `None` at the end of the range.
    pub async fn next(&mut self) -> SqlResult<Option<Vec<(Bytes, Bytes)>>> {
        // Reads from a local store may never suspend, so yield to let a cancel request be noticed.
        yield_now().await;
        while self.page.is_empty() {
            let Some(page) = self.scan.next_page().await? else { return Ok(None) };
            self.page.extend(page.rows);
        }

        let mut pairs = VecDeque::from_iter(self.page.drain(..self.page.len().min(BATCH_KEYS)));
        let Some(table) = &self.table else { return Ok(Some(pairs.into())) };
        let batch = toast::take_batch(table, &mut pairs, None);
        while let Some(pair) = pairs.pop_back() {
            self.page.push_front(pair);
        }
        Ok(Some(batch))
    }
}

/// An entry that an index must have.
pub struct ExpectedEntry<'r> {
    /// The entry's key and value.
    pub entry: Entry,
    /// The row that the entry belongs to.
    pub row: &'r [Datum],
}

/// An index and the rows of its table, as one transaction sees them.
#[derive(Clone, Copy)]
pub struct IndexComparison<'a> {
    /// The transaction that reads the table's rows and the index's entries.
    pub txn: &'a Txn,
    /// The index's table.
    pub target: &'a Target,
    /// The index to compare; it computes the entries that a row should have.
    pub index: &'a IndexCodec,
    /// Computes the index's expressions.
    pub evaluator: SharedEvaluator<'a>,
}

impl IndexComparison<'_> {
    /// Decodes a stored row, with those of its long values that the index reads.
    pub async fn indexed_row(&self, key: &[u8], mut value: Bytes) -> SqlResult<Vec<Datum>> {
        if toast::has_pointers(&value) {
            let input_columns = self.index.input_flags(&self.target.table);
            value = toast::detoast(self.txn, &self.target.table, value, Some(&input_columns)).await?;
        }
        self.target.codec.decode_keeping_pointers(key, &value)
    }

    /// Computes the distinct index entries of the row under `key`. Fails if an index expression raises an error.
    pub fn entries_of<'r>(&self, key: &[u8], row: &'r [Datum]) -> SqlResult<Vec<ExpectedEntry<'r>>> {
        let mut entries = self.index.entries(row, key, &self.evaluator)?;
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        entries.dedup();
        Ok(entries.into_iter().map(|entry| ExpectedEntry { entry, row }).collect())
    }

    /// Returns the `expected` entries that the index lacks. Each comes with `true` if another row's valid entry
    /// occupies its key, which means a unique violation.
    pub async fn missing<'r>(&self, expected: Vec<ExpectedEntry<'r>>) -> SqlResult<Vec<(ExpectedEntry<'r>, bool)>> {
        let keys = Vec::from_iter(expected.iter().map(|expected| expected.entry.key.clone()));
        let mut stored = Vec::with_capacity(keys.len());
        for keys in keys.chunks(BATCH_KEYS) {
            stored.extend(self.txn.get_many(keys).await?);
        }

        let mut missing = Vec::new();
        for (expected, stored) in expected.into_iter().zip(stored) {
            let is_duplicate = match stored {
                Some(value) if value == expected.entry.value => continue,
                Some(value) => self.dangling(vec![(expected.entry.key.clone(), value)]).await?.is_empty(),
                None => false,
            };
            missing.push((expected, is_duplicate));
        }
        Ok(missing)
    }

    /// Returns the keys of the dangling index entries in `stored`: those that do not decode, whose row is gone, or
    /// whose row does not produce them.
    pub async fn dangling(&self, stored: Vec<(Bytes, Bytes)>) -> SqlResult<Vec<Bytes>> {
        let mut dangling = Vec::new();
        let mut entries = Vec::new();
        let mut row_keys = Vec::new();
        for (key, value) in stored {
            match self.index.row_key(&key, &value) {
                Ok(row_key) => {
                    row_keys.push(row_key);
                    entries.push((key, value));
                }
                Err(_) => dangling.push(key),
            }
        }

        for (entries, row_keys) in entries.chunks(FETCHED_ROWS).zip(row_keys.chunks(FETCHED_ROWS)) {
            let rows = self.txn.get_many(row_keys).await?;
            for (((key, value), row_key), row) in entries.iter().zip(row_keys).zip(rows) {
                let Some(row) = row else {
                    dangling.push(key.clone());
                    continue;
                };

                let row = self.indexed_row(row_key, row).await;
                let entries = row.and_then(|row| self.index.entries(&row, row_key, &self.evaluator));
                let is_own = |entry: &Entry| (&entry.key, &entry.value) == (key, value);
                // If computing the row's entries fails, do not call this entry dangling. The row's check reports that.
                if unless_invalid(entries)?.is_some_and(|entries| !entries.iter().any(is_own)) {
                    dangling.push(key.clone());
                }
            }
        }
        Ok(dangling)
    }

    /// Completes `digest`, which has the expected entries of all rows, with the index's stored entries.
    pub async fn subtract_stored(&self, digest: &mut IndexDigest) -> SqlResult<()> {
        let mut batches = Batches::new(self.txn, self.index.form().range());
        while let Some(batch) = batches.next().await? {
            batch.iter().for_each(|(key, value)| digest.subtract_stored(key, value));
        }
        Ok(())
    }
}

//! Reads the rows that a cluster had at one timestamp, also those that a branch has not copied yet.
//!
//! An ordinary scan would fill the branch, which needs room. It also relies on the origins that the gateway knows now,
//! and those lack a branch that is very new, or was dropped. So the origins come from the snapshot's own catalog, and
//! each index that has one is read as its source with the branch's versions on top. That is right during and after the
//! filling, and fails with 72000 once the source's past is gone. `gateway::branches` keeps it for backups.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{
    Database, database,
    error::{SqlError, SqlResult},
    store::{self, DATABASES},
};
use kv::{Client, FillSource, Scan, ScanOptions, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_range},
};

/// Bytes read per scan request. Kept small because sessions on the same thread wait during the read.
const PAGE_BYTES: u64 = 256 << 10;

/// A cluster at one timestamp.
pub(super) struct Snapshot {
    client: Client,
    txn: Txn,
    /// The databases that have an origin.
    branches: Vec<Database>,
}

/// Where a part of a key range is read.
enum Part<'a> {
    Stored(KeyRange),
    Inherited { keys: KeyRange, source: FillSource, branch: &'a str },
}

impl Snapshot {
    /// Fails with 72000 if `ts` is below the GC safe point.
    pub(super) async fn open(client: &Client, ts: Timestamp) -> SqlResult<Self> {
        let txn = client.begin_at(ts);
        let mut branches = Vec::new();
        for (_, record) in super::read_rows(&txn, [store::rows_of(DATABASES)]).await? {
            branches.extend(Some(database::decode(&record)?).filter(|database| database.origin.is_some()));
        }
        Ok(Snapshot { client: client.clone(), txn, branches })
    }

    /// Begins to read `range`, which has no table of a branch that is missing from backups.
    pub(super) fn rows(&self, range: &KeyRange) -> Rows<'_> {
        let mut inherited = Vec::new();
        for branch in &self.branches {
            for (storage_id, source) in branch.origin.iter().flat_map(|origin| origin.of_tables()) {
                let indexes = source.indexes.iter().map(|index| index_range(SQL_KEYSPACE, storage_id, *index));
                let in_range = indexes.filter_map(|keys| keys.intersect(range));
                inherited.extend(in_range.map(|keys| (keys, source.clone(), branch.name.as_str())));
            }
        }
        inherited.sort_by(|(a, ..), (b, ..)| a.start.cmp(&b.start));

        let mut parts = VecDeque::new();
        let mut start = range.start.clone();
        for (keys, source, branch) in inherited {
            if start < keys.start {
                parts.push_back(Part::Stored(KeyRange::new(start, keys.start.clone())));
            }
            start = keys.end.clone();
            parts.push_back(Part::Inherited { keys, source, branch });
        }
        parts.extend(Some(KeyRange::new(start, range.end.clone())).filter(|rest| !rest.is_empty()).map(Part::Stored));

        Rows { snapshot: self, parts, scan: None }
    }
}

/// The rows of a key range of a [`Snapshot`].
pub(super) struct Rows<'a> {
    snapshot: &'a Snapshot,
    /// What comes after `scan`.
    parts: VecDeque<Part<'a>>,
    scan: Option<Scan>,
}

impl Rows<'_> {
    /// Returns the next rows in key order, or `None` at the end. A page may be empty.
    pub(super) async fn next_page(&mut self) -> SqlResult<Option<Vec<(Bytes, Bytes)>>> {
        let Snapshot { client, txn, .. } = self.snapshot;
        loop {
            if let Some(scan) = &mut self.scan
                && let Some(page) = scan.next_page().await?
            {
                return Ok(Some(page.rows));
            }
            self.scan = None;

            match self.parts.pop_front() {
                None => return Ok(None),
                // A scan would fill a branch that is younger than the snapshot.
                Some(Part::Stored(range)) if client.has_fill_source_in(&range) => {
                    let page = client.read_without_filling(&range, None, txn.start_ts()).await?;
                    if let Some(rest) = page.rest {
                        self.parts.push_front(Part::Stored(rest));
                    }
                    return Ok(Some(page.rows.into_pairs().collect()));
                }
                Some(Part::Stored(range)) => {
                    self.scan = Some(txn.scan(ScanOptions { range, page_bytes: PAGE_BYTES, ..Default::default() }));
                }
                Some(Part::Inherited { keys, source, branch }) => {
                    let page = client.read_without_filling(&keys, Some(&source), txn.start_ts()).await;
                    let page = page.map_err(|error| unreadable_branch_error(error.into(), branch))?;
                    if let Some(keys) = page.rest {
                        self.parts.push_front(Part::Inherited { keys, source, branch });
                    }
                    return Ok(Some(page.rows.into_pairs().collect()));
                }
            }
        }
    }
}

fn unreadable_branch_error(error: SqlError, branch: &str) -> SqlError {
    let message = format!("the branch \"{branch}\" cannot be read: {}", error.message);
    error.with_message(message)
}

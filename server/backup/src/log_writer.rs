//! Writes the change log to a backup location, one segment after another.
//!
//! A segment is a fact about the cluster's history, and each attempt at a file has a new name. So a put that arrives
//! late, or a node that has lost the schedule without noticing, can only add a segment that overlaps others.

use gateway::Gateway;
use platform::clock::on_thread;
use prost::Message;
use proto::{Timestamp, wire::LoggedChange};

use super::{
    Storage,
    format::{self, FORMAT, FileEntry, SegmentManifest},
};
use crate::cluster::{BackupTerm, ChangeLog};

/// Changes are stored as a file once they have this many uncompressed bytes.
const FILE_BYTES: usize = 8 << 20;

/// The changes of the segment that is being written.
struct OpenSegment<'a> {
    storage: &'a Storage,
    term: u64,
    since: Timestamp,
    files: Vec<FileEntry>,
    /// The number of puts of data files in this term, also of those that have failed.
    attempts: u64,
    /// The encoded changes that are in no file yet.
    buffer: Vec<u8>,
    buffered_changes: u64,
}

impl OpenSegment<'_> {
    async fn append(&mut self, changes: Vec<LoggedChange>) -> anyhow::Result<()> {
        // Store first, so that the buffer stays bounded while the location fails.
        if self.buffer.len() >= FILE_BYTES {
            self.store_buffer().await?;
        }
        for change in &changes {
            change.encode_length_delimited(&mut self.buffer)?;
        }
        self.buffered_changes += changes.len() as u64;
        Ok(())
    }

    /// Stores the buffered changes as a file. They stay in the buffer if that fails.
    async fn store_buffer(&mut self) -> anyhow::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }

        let buffer = self.buffer.clone();
        let count = self.buffered_changes;
        let file = on_thread(move || format::compress(&buffer, count)).await?;
        let name = format::changes_path(self.since, self.term, self.attempts);
        self.attempts += 1;
        let entry = FileEntry::of(&[], &file, name);
        self.storage.put(&entry.name, file.content).await?;

        self.files.push(entry);
        self.buffer = Vec::new();
        self.buffered_changes = 0;
        Ok(())
    }
}

/// The change log of one term. After an error, each method may be called again.
pub(crate) struct LogWriter<'a> {
    gateway: &'a Gateway,
    term: &'a BackupTerm,
    cluster_id: u64,
    source: ChangeLog,
    segment: OpenSegment<'a>,
}

impl<'a> LogWriter<'a> {
    /// Continues the log of the cluster `cluster` after `since`.
    pub(crate) async fn open(
        gateway: &'a Gateway,
        term: &'a BackupTerm,
        storage: &'a Storage,
        cluster: u64,
        since: Timestamp,
    ) -> anyhow::Result<Self> {
        let source = ChangeLog::open(gateway.config().client.clone(), since).await?;
        let segment = OpenSegment {
            storage,
            term: term.number(),
            since,
            files: Vec::new(),
            attempts: 0,
            buffer: Vec::new(),
            buffered_changes: 0,
        };
        Ok(LogWriter { gateway, term, cluster_id: cluster, source, segment })
    }

    /// Reads the changes up to now, and ends the segment if it is as long as the schedule's log interval.
    pub(crate) async fn step(&mut self) -> anyhow::Result<()> {
        let segment = &mut self.segment;
        self.source.step(async |changes| segment.append(changes).await).await?;
        let length_ms = self.source.position().physical_ms().saturating_sub(self.segment.since.physical_ms());
        if length_ms >= self.term.schedule().log_interval_ms { self.end_segment().await } else { Ok(()) }
    }

    async fn end_segment(&mut self) -> anyhow::Result<()> {
        self.segment.store_buffer().await?;
        let since = self.segment.since;
        let until = self.source.position();

        // This also fails after an unsafe recovery, before the manifest is written.
        self.term.keep_changes(since).await?;

        let pd = &self.gateway.config().pd;
        let manifest = SegmentManifest {
            format: FORMAT,
            cluster: self.cluster_id,
            since: since.0,
            until: until.0,
            next_id: pd.alloc_ids(1).await?,
            cluster_version: pd.cluster_version().await?.active,
            files: self.segment.files.clone(),
            clock_history: pd.cluster_time().await?.1,
        };

        // The manifest is stored before the state advances. Otherwise a crash in between would leave a gap in the log.
        self.segment.storage.put_segment(&manifest).await?;
        self.term
            .update(|state| {
                state.logged_until = until.0;
                state.log_error = String::new();
            })
            .await?;

        self.segment.since = until;
        self.segment.files = Vec::new();
        Ok(())
    }
}

//! The records of durable jobs (`gateway::jobs`), and the list of all jobs of the cluster.
//!
//! ```text
//!   system table 52, index 0    kind u32 ‖ subject u64 → JobRecord    the job that is under way or paused
//!                    index 1    kind u32 ‖ subject u64 → JobRecord    the last one that has ended
//! ```
//!
//! The *subject* is what a job works on, such as a table's storage id. So each has at most one open job of a kind. The
//! records belong to one cluster, and are in no backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::{Client, Txn};
use prost::Message;
use proto::{
    keyspace::{SQL_KEYSPACE, index_prefix, index_range},
    wire::{JobKind, JobState, JobStatus, ListJobsRequest, gateway_request::Body},
};

use super::{JOBS, loading};
use crate::{
    envelope::{record_of, versioned},
    error::SqlResult,
};

const OPEN: u32 = 0;
const ENDED: u32 = 1;

/// Names the work of one kind on one subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobKey {
    /// The kind of work.
    pub kind: JobKind,
    /// What it is done on. Its meaning depends on the kind.
    pub subject: u64,
}

impl JobKey {
    fn in_index(self, index: u32) -> Bytes {
        let kind = i32::from(self.kind).to_be_bytes();
        [&index_prefix(SQL_KEYSPACE, JOBS, index)[..], &kind, &self.subject.to_be_bytes()].concat().into()
    }

    /// Returns the key of the open job's record. Every change of the job writes it.
    pub fn open_key(self) -> Bytes {
        self.in_index(OPEN)
    }
}

/// The stored state of one job.
#[derive(Clone, PartialEq, Message)]
pub struct JobRecord {
    /// The job's id, kind, state, progress and error.
    #[prost(message, required, tag = "1")]
    pub status: JobStatus,
    /// See [`JobKey::subject`].
    #[prost(uint64, tag = "2")]
    pub subject: u64,
    /// The id of the gateway that runs the job; 0 if none does.
    #[prost(uint64, tag = "3")]
    pub owner: u64,
    /// The timestamp at which the owner has claimed the job. Only that term may change the record.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// Where the next batch begins.
    #[prost(bytes = "bytes", tag = "5")]
    pub position: Bytes,
    /// When the job has ended, in milliseconds by PD's clock.
    #[prost(uint64, tag = "6")]
    pub ended_ms: u64,
}

impl JobRecord {
    /// Returns the job's kind and subject.
    pub fn key(&self) -> JobKey {
        JobKey { kind: self.status.kind(), subject: self.subject }
    }
}

/// The records of one [`JobKey`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JobSlot {
    /// The job that has not ended.
    pub open: Option<JobRecord>,
    /// The last job that has ended.
    pub ended: Option<JobRecord>,
}

/// Decodes the value of a record, if there is one.
pub fn decode(stored: Option<Bytes>) -> SqlResult<Option<JobRecord>> {
    stored.map(|stored| record_of(&stored)).transpose()
}

/// Reads the records of `key`.
pub async fn read(txn: &Txn, key: JobKey) -> SqlResult<JobSlot> {
    let mut stored = txn.get_many(&[key.in_index(OPEN), key.in_index(ENDED)]).await?.into_iter();
    Ok(JobSlot { open: decode(stored.next().flatten())?, ended: decode(stored.next().flatten())? })
}

/// Replaces the records `old` of `key` by `new` in `txn`.
pub fn write(txn: &Txn, key: JobKey, old: &JobSlot, new: &JobSlot) -> SqlResult<()> {
    let write_record = |index: u32, record: &Option<JobRecord>| match record {
        Some(record) => txn.put(key.in_index(index), versioned(record)),
        None => txn.delete(key.in_index(index)),
    };

    write_record(OPEN, &new.open)?;
    if old.ended != new.ended {
        write_record(ENDED, &new.ended)?;
    }
    Ok(())
}

async fn read_index(txn: &Txn, index: u32) -> SqlResult<Vec<JobRecord>> {
    let mut records = Vec::new();
    let mut add = |_: Bytes, value: Bytes| record_of(&value).map(|record| records.push(record));
    loading::scan(txn, vec![index_range(SQL_KEYSPACE, JOBS, index)], &mut add).await?;
    Ok(records)
}

/// Returns the records of the jobs that have not ended.
pub async fn open_jobs(txn: &Txn) -> SqlResult<Vec<JobRecord>> {
    read_index(txn, OPEN).await
}

/// Returns the records of the jobs that have ended.
pub async fn ended_jobs(txn: &Txn) -> SqlResult<Vec<JobRecord>> {
    read_index(txn, ENDED).await
}

/// Deletes the record of the ended job of `key` in `txn`.
pub fn delete_ended(txn: &Txn, key: JobKey) -> SqlResult<()> {
    Ok(txn.delete(key.in_index(ENDED))?)
}

/// Deletes the open job of `key` in `txn`, if it is paused. Its subject is gone, and the pause must not hold for another.
pub async fn forget_paused(txn: &Txn, key: JobKey) -> SqlResult<()> {
    if read(txn, key).await?.open.is_some_and(|open| open.status.state() == proto::wire::JobState::Paused) {
        txn.delete(key.open_key())?;
    }
    Ok(())
}

/// Returns all durable jobs, and the other jobs of the nodes that answer. While the records cannot be read, the
/// nodes' reports alone would hide the paused jobs, so that is an error.
pub async fn list(client: &Client) -> SqlResult<Vec<JobStatus>> {
    let txn = client.begin().await?;
    let records = [ended_jobs(&txn).await?, open_jobs(&txn).await?].concat();
    let gateways = client.ask_gateways(Body::ListJobs(ListJobsRequest {})).await?;
    Ok(merge(records, gateways.into_iter().flat_map(|gateway| gateway.jobs)))
}

/// Returns each job once. The report of the node that runs a durable job is newer than its record.
fn merge(records: Vec<JobRecord>, reports: impl Iterator<Item = JobStatus>) -> Vec<JobStatus> {
    let mut durable = BTreeMap::from_iter(records.into_iter().map(|record| (record.status.id, record.status)));
    let mut others = Vec::new();

    for report in reports {
        let is_newer = |stored: &JobStatus| {
            stored.store_id == report.store_id && !stored.has_ended() && stored.state() != JobState::Paused
        };
        if !report.is_durable {
            others.push(report);
        } else if durable.get(&report.id).is_none_or(is_newer) {
            durable.insert(report.id, report);
        }
    }
    durable.into_values().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_of_a_running_job_knows_more_than_its_record() {
        let job = |id, store_id, state: JobState, done| JobStatus {
            id,
            store_id,
            state: state.into(),
            done,
            is_durable: true,
            ..JobStatus::default()
        };
        let stored = [job(1, 7, JobState::Running, 1), job(2, 7, JobState::Running, 1), job(3, 7, JobState::Paused, 1)];
        let records = stored.map(|status| JobRecord { status, ..JobRecord::default() });
        let reports = [
            job(1, 7, JobState::Running, 2),
            job(2, 8, JobState::Running, 2),
            job(3, 7, JobState::Running, 2),
            job(4, 7, JobState::Succeeded, 2),
            JobStatus { is_durable: false, ..job(1, 7, JobState::Running, 3) },
        ];

        let merged = merge(records.into(), reports.into_iter());
        let progress = Vec::from_iter(merged.iter().map(|job| (job.id, job.done)));
        assert_eq!(progress, [(1, 2), (2, 1), (3, 1), (4, 2), (1, 3)]);
    }
}

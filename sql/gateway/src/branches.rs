//! Fills branches: copies the rows that no statement has touched yet, and then makes the branch an ordinary database.
//!
//! ```text
//!   CREATE DATABASE   service safe point at T ─► commit: the catalog with the origin, and the record of the fill
//!   the job           wait ─► fill span by span ─► commit: the origin goes ─► release
//! ```
//!
//! The job is [durable](crate::jobs). It waits for the fill delay, so that a short-lived branch copies only what it
//! touches. Two jobs would do no harm ([`kv::FillSource`]).
//!
//! The job pauses while the disks are short of room. That state must have a way out, so a branch holds back no garbage
//! collection but that of its own tables and their sources ([`kv::TableClaims`]), and the job deletes what was dropped
//! of those (`expired`).
//!
//! Each branch has its own service safe point. With one for all, a gateway with an outdated catalog could move it past
//! a branch that another gateway is creating.
//!
//! Backups and the change log read a branch as it was at some earlier time, and need its source for that. So the release
//! waits until they have passed the commit that has filled or dropped the branch.

mod expired;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use catalog::{
    Database, LeasedCatalog,
    changes::CatalogChanges,
    database::{BranchOrigin, DatabaseChange},
    error::{SqlError, SqlResult, SqlState},
    store::{
        self,
        branch_fills::{self, BranchFill},
        dropped,
    },
};
use futures::{StreamExt, TryFutureExt, stream};
use kv::{CommitOptions, Job, JobKind, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, table_prefix},
    settings::Setting,
    version::Feature,
    wire::ServiceSafePoint,
};
use tokio::sync::{Mutex, OwnedMutexGuard};

use self::expired::ExpiredStorage;
use crate::{
    Gateway,
    config::GatewayConfig,
    jobs::{BatchEnd, JobService, JobSpec, JobWork, RunningJob},
};

/// The name of the standing task.
pub(crate) const TASK_NAME: &str = "branch fills";
/// The start of the name of a branch's service safe point. The branch's unique id follows.
const SERVICE_PREFIX: &str = "branch-";
/// The start of the names of the service safe points of backups and of the change log. While one lies before the end of
/// a branch's origin, the branch keeps its snapshot.
pub const BACKUP_SERVICE_PREFIX: &str = "backup-";
/// The most filled or dropped branches whose snapshots wait for a backup. PD has room for only so many service safe
/// points, and a change log that is stuck must not stop CREATE DATABASE.
const MAX_KEPT_FOR_BACKUPS: usize = 2_000;
/// The life of a branch's service safe point. It must not end before the branch is filled, however long the cluster is
/// down.
const SAFE_POINT_TTL: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// The age from which a service safe point without a branch counts as that of a failed CREATE DATABASE. The statement
/// sets it just before its commit.
const ORPHAN_AGE: Duration = Duration::from_secs(600);
/// How often a gateway looks at the unfilled branches, if there are any.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a gateway takes the word of a job that has ended, although its own catalog still has the origin.
const END_GRACE: Duration = Duration::from_secs(60);
/// How long the job works on a branch before it deletes what is no longer needed.
const SLICE: Duration = Duration::from_secs(2);

/// Returns the name of the service safe point of the branch with this unique id.
pub(crate) fn service_name(branch: u64) -> String {
    format!("{SERVICE_PREFIX}{branch}")
}

/// Returns the service that fills branches. The subject of a job is its branch's unique id.
pub(crate) fn service(gateway: Weak<Gateway>, catalog: Arc<LeasedCatalog>, config: GatewayConfig) -> JobService {
    let due = stream::unfold((gateway, catalog, config), |(gateway, catalog, config)| async move {
        let version = catalog.current_version();
        if catalog.current().unfilled_branches().next().is_some() {
            config.clock.sleep(POLL_INTERVAL).await;
        } else {
            catalog.reached(version + 1).await;
        }
        (gateway.strong_count() > 0).then(|| (due_jobs(&catalog), (gateway, catalog, config)))
    });

    let turns = Arc::new(Mutex::new(()));
    JobService {
        kind: JobKind::BranchFill,
        task_name: TASK_NAME,
        max_running: usize::MAX,
        max_retries: None,
        due: due.boxed(),
        new_work: Box::new(move || Box::new(FillJob { turns: Arc::clone(&turns), ..FillJob::default() })),
    }
}

/// Returns the jobs of the unfilled branches, oldest first.
fn due_jobs(catalog: &LeasedCatalog) -> Vec<JobSpec> {
    let cluster = catalog.current();
    let mut branches = Vec::from_iter(cluster.unfilled_branches());
    branches.sort_by_key(|(_, origin)| origin.created_ts);

    Vec::from_iter(branches.into_iter().map(|(branch, _)| JobSpec {
        subject: branch.unique_id(),
        key: table_prefix(SQL_KEYSPACE, branch.unique_id()),
        database: branch.id,
        interval: END_GRACE,
        ..JobSpec::default()
    }))
}

/// The job of one branch on this gateway.
#[derive(Default)]
struct FillJob {
    /// Lets a gateway fill one branch at a time. A job gives its turn up only when it cannot go on.
    turns: Arc<Mutex<()>>,
    turn: Option<OwnedMutexGuard<()>>,
    /// Whether the branch's service safe point is known to be as narrow as it can be.
    has_table_claim: bool,
    /// The end of each range that the job has deleted, by its start.
    deleted: BTreeMap<Bytes, Bytes>,
}

/// Why a job has stopped to work on its branch.
enum SliceEnd {
    Filled,
    TimeIsUp,
    NoRoom { reason: String },
}

#[async_trait]
impl JobWork for FillJob {
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd> {
        let turn = self.turn.take();
        let mut cluster = gateway.known_catalog();
        let is_own = |branch: &&Database| branch.unique_id() == job.subject();
        if cluster.database_by_id(job.database()).filter(is_own).is_none() {
            // A job may be adopted before the branch is known here.
            gateway.leased_catalog()?.receive_until(gateway.client().timestamp().await?).await?;
            cluster = gateway.known_catalog();
        }
        let Some(branch) = cluster.database_by_id(job.database()).filter(is_own) else {
            return Ok(BatchEnd::Obsolete("the branch was dropped"));
        };
        let Some(origin) = &branch.origin else { return Ok(BatchEnd::Done) };

        if !self.has_table_claim {
            self.has_table_claim = gateway.narrow_claim(branch, origin).await.unwrap_or(false);
        }

        let now = gateway.client().recent_timestamp(Duration::from_secs(1)).await?;
        let age_ms = now.physical_ms().saturating_sub(Timestamp(origin.created_ts).physical_ms());
        let delay = cluster.cluster_settings().duration(Setting::BranchFillDelay);
        if delay.is_none_or(|delay| Duration::from_millis(age_ms) < delay) {
            return Ok(BatchEnd::Waiting);
        }
        let Some(turn) = turn else {
            // The catalog may change during the wait.
            self.turn = Some(Arc::clone(&self.turns).lock_owned().await);
            return Ok(BatchEnd::More);
        };

        match gateway.fill_slice(branch, origin, job, &mut self.deleted).await? {
            SliceEnd::Filled => Ok(BatchEnd::Done),
            SliceEnd::TimeIsUp => {
                self.turn = Some(turn);
                Ok(BatchEnd::More)
            }
            SliceEnd::NoRoom { reason } => {
                job.progress().wait_because(format!(
                    "the filling waits for room: {reason}. Free space, or drop the template and run \
                     `flaredb ctl cluster purge`, so that its rows are moved"
                ));
                Ok(BatchEnd::Waiting)
            }
        }
    }
}

impl Gateway {
    /// Keeps the snapshot of its `origin` until the new `branch` is filled or dropped. Call it just
    /// before `txn` commits the branch. Fails with 72000 if the snapshot is gone.
    pub async fn begin_branch(&self, txn: &Txn, branch: &Database, origin: &BranchOrigin) -> SqlResult<()> {
        self.claim_snapshot(branch, origin).await?;
        branch_fills::put(txn, branch.unique_id(), &BranchFill { gateway: self.id() })
    }

    /// Returns whether all stores' sweeps know table claims.
    fn allows_table_claims(&self) -> bool {
        self.config.pd.known_cluster_version().allows(Feature::TableClaims)
    }

    /// Sets the service safe point of a branch: on its tables and their sources, or else on the whole cluster.
    async fn claim_snapshot(&self, branch: &Database, origin: &BranchOrigin) -> SqlResult<()> {
        let mut tables = Vec::new();
        if self.allows_table_claims() {
            tables.extend(origin.tables.iter().flat_map(|table| [table.storage_id, table.source_storage_id]));
        }

        let service = service_name(branch.unique_id());
        Ok(self.client().set_table_claim(&service, Timestamp(origin.ts), SAFE_POINT_TTL, tables).await?)
    }

    /// Replaces a claim on the whole cluster, which a branch from before the upgrade has, by one on its tables. Returns
    /// `false` if the upgrade is not finalized yet.
    async fn narrow_claim(&self, branch: &Database, origin: &BranchOrigin) -> SqlResult<bool> {
        if !self.allows_table_claims() {
            return Ok(false);
        }

        let service = service_name(branch.unique_id());
        let points = self.client().service_safe_points().await?;
        if points.iter().any(|point| point.service == service && point.tables.is_empty()) {
            self.claim_snapshot(branch, origin).await?;
        }
        Ok(true)
    }

    /// Fills a branch for the time of a [`SLICE`], and deletes what is no longer needed. A branch that is filled loses
    /// its origin.
    async fn fill_slice(
        &self,
        branch: &Database,
        origin: &BranchOrigin,
        job: &RunningJob,
        deleted: &mut BTreeMap<Bytes, Bytes>,
    ) -> SqlResult<SliceEnd> {
        let client = self.client();
        let expired = self.expired_storage().await?;
        // The job's first position only names the branch.
        let mut position = Some(job.position()).filter(|key| *key != job.progress().status().key).unwrap_or_default();

        let end = match self.fill_from(&mut position, origin, &expired, job.progress()).await {
            Ok(SliceEnd::Filled) => return self.end_origin(branch).await.map(|()| SliceEnd::Filled),
            Ok(end) => end,
            Err(error) if error.sqlstate == SqlState::SNAPSHOT_TOO_OLD => {
                // After an unsafe recovery the branch can never be filled, and must not keep its sources.
                if Timestamp(origin.ts) < client.timeline_start().await? {
                    client.remove_service_safe_point(&service_name(branch.unique_id())).await?;
                }
                return Err(error.with_message("the snapshot of the branch is lost: drop the database"));
            }
            Err(error) => return Err(error),
        };

        job.set_position(position.clone());
        self.delete_unneeded(expired.unneeded_keys(origin, &position), deleted).await?;
        Ok(end)
    }

    /// Fills the keys from `position` on for the time of a [`SLICE`], and advances `position`.
    async fn fill_from(
        &self,
        position: &mut Bytes,
        origin: &BranchOrigin,
        expired: &ExpiredStorage,
        job: &Job,
    ) -> SqlResult<SliceEnd> {
        let clock = &self.config.clock;
        let deadline = clock.now() + SLICE;

        for (mut keys, kind) in expired.remaining_fills(origin, position) {
            loop {
                *position = keys.start.clone();
                if clock.now() >= deadline {
                    return Ok(SliceEnd::TimeIsUp);
                }

                match job.batch(self.client().fill_first_gaps(&keys, kind)).await {
                    Ok(None) => break,
                    Ok(Some((filled_until, key_count))) => {
                        keys.start = filled_until;
                        job.advance(key_count as u64);
                    }
                    Err(kv::Error::DiskFull(reason)) => return Ok(SliceEnd::NoRoom { reason }),
                    Err(error) => return Err(SqlError::from(error)),
                }
            }
        }
        Ok(SliceEnd::Filled)
    }

    /// Returns the storage that was dropped up to the GC safe point, and is still there.
    async fn expired_storage(&self) -> SqlResult<ExpiredStorage> {
        let client = self.client();
        let status = client.gc_status().await?;
        // Only a safe point that all stores enforce will do, and only the newest one can be read.
        if status.collect_below == 0 || status.collect_below < status.refuse_below {
            return Ok(ExpiredStorage::default());
        }

        let garbage = match dropped::expired_storage(client, Timestamp(status.collect_below)).await {
            Err(error) if error.sqlstate == SqlState::SNAPSHOT_TOO_OLD => return Ok(ExpiredStorage::default()),
            outcome => outcome?,
        };
        Ok(ExpiredStorage { garbage, claims: client.table_claims().await? })
    }

    /// Deletes what the job has not deleted yet of these `ranges`.
    async fn delete_unneeded(&self, ranges: Vec<KeyRange>, deleted: &mut BTreeMap<Bytes, Bytes>) -> SqlResult<()> {
        let client = self.client();
        for range in ranges {
            let start = deleted.get(&range.start).unwrap_or(&range.start).clone();
            let rest = KeyRange::new(start, range.end.clone());
            if rest.is_empty() {
                continue;
            }

            // A gateway may have died between the drop and its publication. Others would then still use the data.
            self.publish(store::version(&client.begin().await?).await?.into()).await?;
            let deletion = client.jobs().start(JobKind::DroppedData, Bytes::new(), 1);
            client.delete_range_unsafe(&rest, &deletion).await;
            deletion.advance(1);
            deletion.succeed();
            deleted.insert(range.start, range.end);
        }
        Ok(())
    }

    /// Makes a filled branch an ordinary database. Fails with 40001 if its record has changed since `branch`.
    async fn end_origin(&self, branch: &Database) -> SqlResult<()> {
        let txn = self.client().begin().await?;
        let after = Database { origin: None, filled_ts: txn.start_ts().0, ..branch.clone() };
        let change = DatabaseChange { before: Some(branch.clone()), after: Some(after) };
        let changes = CatalogChanges { databases: BTreeMap::from([(branch.id, change)]), ..CatalogChanges::default() };

        let version = self.write_catalog(&txn, &changes, None).await?;
        txn.commit(CommitOptions::default()).await?;
        tracing::info!(database = branch.name, "a branch has all its rows");

        // The branch is filled whatever happens now, and a periodic job repeats the release.
        if let Err(error) = self.publish(version).and_then(|()| self.release_branches()).await {
            tracing::debug!(%error, "the snapshot of a filled branch was not released yet");
        }
        Ok(())
    }

    /// Removes the service safe points and the records of the branches that are filled or dropped, or were never
    /// committed. Those that a backup may still read stay.
    pub async fn release_branches(&self) -> SqlResult<()> {
        let client = self.client();
        let points = client.service_safe_points().await?;
        let txn = client.begin().await?;
        let fills = branch_fills::read_all(&txn).await?;

        for point in &points {
            let branch = point.service.strip_prefix(SERVICE_PREFIX).and_then(|id| id.parse::<u64>().ok());
            let set_ms = point.expires_ms.saturating_sub(SAFE_POINT_TTL.as_millis() as u64);
            let age = Duration::from_millis(txn.start_ts().physical_ms().saturating_sub(set_ms));
            if branch.is_some_and(|branch| !fills.contains_key(&branch)) && age > ORPHAN_AGE {
                client.remove_service_safe_point(&point.service).await?;
            }
        }
        if fills.is_empty() {
            return Ok(());
        }

        // Afterwards this gateway knows each branch that has a record, and no other still fills one that has ended.
        self.publish(store::version(&txn).await?.into()).await?;
        let unfilled =
            BTreeSet::from_iter(self.known_catalog().unfilled_branches().map(|(branch, _)| branch.unique_id()));
        let ended = BTreeSet::from_iter(fills.into_keys().filter(|branch| !unfilled.contains(branch)));
        // Listed again, because a backup may have begun before one of these branches ended.
        let kept = self.still_read_by_backups(&ended, &client.service_safe_points().await?).await?;

        for &branch in ended.difference(&kept) {
            client.remove_service_safe_point(&service_name(branch)).await?;
            branch_fills::delete(&txn, branch)?;
        }
        Ok(store::commit(&txn).await.map(drop)?)
    }

    /// Returns those of the `ended` branches that had not ended at the oldest of the backups' service safe points.
    async fn still_read_by_backups(
        &self,
        ended: &BTreeSet<u64>,
        points: &[ServiceSafePoint],
    ) -> SqlResult<BTreeSet<u64>> {
        let of_backups = points.iter().filter(|point| point.service.starts_with(BACKUP_SERVICE_PREFIX));
        let Some(oldest) = of_backups.map(|point| point.ts).min().filter(|_| !ended.is_empty()) else {
            return Ok(BTreeSet::new());
        };

        let then = self.client().begin_at(Timestamp(oldest));
        let mut ended_then = branch_fills::read_all(&then).await?;
        for (branch, _) in store::load_cluster(&then).await?.unfilled_branches() {
            ended_then.remove(&branch.unique_id());
        }
        Ok(ended.iter().copied().filter(|branch| !ended_then.contains_key(branch)).take(MAX_KEPT_FOR_BACKUPS).collect())
    }
}

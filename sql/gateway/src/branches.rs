//! Fills branches: copies the rows that no statement has touched yet, and then makes the branch an ordinary database.
//!
//! ```text
//!   CREATE DATABASE   service safe point at T ─► commit: the catalog with the origin, and the record of the fill
//!   the job           wait ─► fill span by span, and store the position ─► commit: the origin goes ─► release
//! ```
//!
//! The job waits for the fill delay, so that a short-lived branch copies only what it touches. It runs on the gateway
//! that has created the branch, or on another one once that is dead. Two jobs would do no harm ([`kv::FillSource`]).
//!
//! Each branch has its own service safe point. With one for all, a gateway with an outdated catalog could move it past
//! a branch that another gateway is creating.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use catalog::{
    Database, LeasedCatalog,
    changes::CatalogChanges,
    database::{BranchOrigin, DatabaseChange},
    error::{SqlResult, SqlState},
    store::{
        self,
        branch_fills::{self, BranchFill},
    },
};
use futures::TryFutureExt;
use kv::{CommitOptions, Job, JobKind, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, table_prefix},
    settings::Setting,
};

use crate::{Gateway, config::GatewayConfig};

/// The start of the name of a branch's service safe point. The branch's unique id follows.
const SERVICE_PREFIX: &str = "branch-";
/// The life of a branch's service safe point. It must not end before the branch is filled, however long the cluster is
/// down.
const SAFE_POINT_TTL: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// The age from which a service safe point without a branch counts as that of a failed CREATE DATABASE. The statement
/// sets it just before its commit.
const ORPHAN_AGE: Duration = Duration::from_secs(600);
/// How often a gateway looks at the unfilled branches, if there are any.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the job works on a branch before it stores its position.
const SLICE: Duration = Duration::from_secs(2);

/// Returns the name of the service safe point of the branch with this unique id.
pub(crate) fn service_name(branch: u64) -> String {
    format!("{SERVICE_PREFIX}{branch}")
}

/// Returns the keys of a branch from `position` to the end of its last table with an origin.
fn remaining_keys(origin: &BranchOrigin, position: &[u8]) -> KeyRange {
    let storage_ids = || origin.tables.iter().map(|table| table.storage_id);
    let start = store::rows_of(storage_ids().min().unwrap_or(0)).start;
    let end = store::rows_of(storage_ids().max().unwrap_or(0)).end;
    KeyRange::new(position.max(&start[..]).to_vec(), end)
}

/// Runs this gateway's share of the jobs. Ends when the gateway is dropped.
pub(crate) async fn fill_forever(gateway: Weak<Gateway>, catalog: Arc<LeasedCatalog>, config: GatewayConfig) {
    let mut jobs = BranchJobs::default();
    loop {
        let cluster = catalog.current();
        if jobs.0.is_empty() && cluster.unfilled_branches().next().is_none() {
            catalog.reached(cluster.version + 1).await;
            continue;
        }

        let Some(live_gateway) = gateway.upgrade() else { return };
        let has_worked = jobs.run_round(&live_gateway).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the branches to fill are not known");
            false
        });
        drop(live_gateway);

        if !has_worked {
            config.clock.sleep(POLL_INTERVAL).await;
        }
    }
}

/// The jobs of the branches that this gateway fills, by the branches' unique ids.
#[derive(Default)]
struct BranchJobs(BTreeMap<u64, Job>);

impl BranchJobs {
    /// Takes over the branches of dead gateways, and works on the oldest branch that is due. Returns whether it has.
    async fn run_round(&mut self, gateway: &Gateway) -> SqlResult<bool> {
        let cluster = gateway.known_catalog();
        let fills = gateway.claim_branches().await?;
        let now = gateway.client().timestamp().await?;

        let mut branches = Vec::from_iter(cluster.unfilled_branches());
        branches.retain(|(branch, _)| fills.contains_key(&branch.unique_id()));
        branches.sort_by_key(|(_, origin)| origin.created_ts);
        self.list(gateway, branches.iter().map(|(branch, _)| branch.unique_id()).collect());

        for (branch, origin) in branches {
            let age =
                Duration::from_millis(now.physical_ms().saturating_sub(Timestamp(origin.created_ts).physical_ms()));
            if cluster.cluster_settings().duration(Setting::BranchFillDelay).is_none_or(|delay| age < delay) {
                break;
            }

            let id = branch.unique_id();
            match gateway.fill_slice(branch, origin, &fills[&id], &self.0[&id]).await {
                Ok(is_filled) => {
                    self.0.extract_if(id..=id, |_, _| is_filled).for_each(|(_, job)| job.succeed());
                    return Ok(true);
                }
                Err(error) => self.0[&id].retry_after(error).await,
            }
        }
        Ok(false)
    }

    /// Makes the jobs those of `branches`. Any other branch was dropped, or has gone to another gateway.
    fn list(&mut self, gateway: &Gateway, branches: BTreeSet<u64>) {
        for (_, job) in self.0.extract_if(.., |branch, _| !branches.contains(branch)) {
            _ = job.end(Err::<(), _>("the branch was dropped, or another node fills it"));
        }

        let start_job =
            |branch| gateway.client().jobs().start(JobKind::BranchFill, table_prefix(SQL_KEYSPACE, branch), 0);
        for branch in branches {
            self.0.entry(branch).or_insert_with(|| start_job(branch));
        }
    }
}

impl Gateway {
    /// Keeps the snapshot `ts` until the new `branch` is filled or dropped, and has this gateway fill it. Call it just
    /// before `txn` commits the branch. Fails with 72000 if the snapshot is gone.
    pub async fn begin_branch(&self, txn: &Txn, branch: &Database, ts: Timestamp) -> SqlResult<()> {
        self.client().set_service_safe_point(&service_name(branch.unique_id()), ts, SAFE_POINT_TTL).await?;
        branch_fills::put(txn, branch.unique_id(), &BranchFill { gateway: self.id(), ..BranchFill::default() })
    }

    /// Takes over the fills of dead gateways, and returns all that this gateway has to run.
    async fn claim_branches(&self) -> SqlResult<BTreeMap<u64, BranchFill>> {
        let txn = self.client().begin().await?;
        let mut fills = branch_fills::read_all(&txn).await?;
        let live_gateways = self.config.pd.live_gateways().await?;

        for (branch, fill) in &mut fills {
            if fill.gateway != self.id() && !live_gateways.contains(&fill.gateway) {
                fill.gateway = self.id();
                branch_fills::put(&txn, *branch, fill)?;
            }
        }
        store::commit(&txn).await?;

        fills.retain(|_, fill| fill.gateway == self.id());
        Ok(fills)
    }

    /// Fills a branch for the time of a [`SLICE`], and stores the position. Returns whether it is filled, and so has
    /// lost its origin.
    async fn fill_slice(
        &self,
        branch: &Database,
        origin: &BranchOrigin,
        fill: &BranchFill,
        job: &Job,
    ) -> SqlResult<bool> {
        let client = self.client();
        let clock = &self.config.clock;
        let deadline = clock.now() + SLICE;

        let mut keys = remaining_keys(origin, &fill.position);
        while clock.now() < deadline {
            match job.batch(client.fill_first_gap(&keys)).await.map_err(catalog::error::SqlError::from) {
                Ok(None) => return self.end_origin(branch).await.map(|()| true),
                Ok(Some((filled_until, key_count))) => {
                    keys.start = filled_until;
                    job.advance(key_count as u64);
                }
                // After an unsafe recovery the branch can never be filled, and must not hold the cluster back.
                Err(error) if error.sqlstate == SqlState::SNAPSHOT_TOO_OLD => {
                    client.remove_service_safe_point(&service_name(branch.unique_id())).await?;
                    return Err(error.with_message("the snapshot of the branch is lost: drop the database"));
                }
                Err(error) => return Err(error),
            }
        }

        let txn = client.begin().await?;
        if branch_fills::read(&txn, branch.unique_id()).await?.as_ref() == Some(fill) {
            branch_fills::put(&txn, branch.unique_id(), &BranchFill { position: keys.start, ..fill.clone() })?;
        }
        store::commit(&txn).await?;
        Ok(false)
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
    /// committed.
    pub async fn release_branches(&self) -> SqlResult<()> {
        let client = self.client();
        let points = client.service_safe_points().await?;
        let txn = client.begin().await?;
        let fills = branch_fills::read_all(&txn).await?;

        for point in points {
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
        for branch in fills.into_keys().filter(|branch| !unfilled.contains(branch)) {
            client.remove_service_safe_point(&service_name(branch)).await?;
            branch_fills::delete(&txn, branch)?;
        }
        Ok(store::commit(&txn).await.map(drop)?)
    }
}

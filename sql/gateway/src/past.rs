//! The cluster's past: the deletion of dropped data once it has expired, and the purge that hastens it.
//!
//! ```text
//!   the GC safe point advances ─► find the dropped notes below it ─► publish the catalog ─► delete keys and notes
//! ```
//!
//! Every gateway looks for such notes, and one runs the [job](crate::jobs). Its position is the key of a note.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use catalog::{
    error::SqlResult,
    store::{self, dropped, jobs},
};
use futures::{StreamExt, stream};
use proto::{
    Timestamp,
    version::Feature,
    wire::{JobKind, JobState, ServiceSafePoint},
};

use crate::{
    Gateway,
    branches::{BACKUP_SERVICE_PREFIX, service_name},
    config::GatewayConfig,
    garbage::BATCH_MAX,
    jobs::{BatchEnd, JobAction, JobService, JobSpec, JobWork, RunningJob, hold_name},
};

/// The name of the standing task.
pub(crate) const TASK_NAME: &str = "dropped data";
/// How often a gateway asks PD for the GC safe point.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// What stands between a purge and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeProgress {
    /// The number of tables, indexes and other objects that are still to be deleted.
    pub remaining: usize,
    /// Describes each transaction, backup, slot, branch or job that holds the purge back.
    pub holders: Vec<String>,
}

/// Returns the service that deletes dropped data whenever the GC safe point has passed its drop.
pub(crate) fn service(gateway: Weak<Gateway>, config: GatewayConfig) -> JobService {
    let due = stream::unfold((gateway, config, Timestamp::ZERO), |(gateway, config, mut swept_until)| async move {
        config.clock.sleep(POLL_INTERVAL).await;
        let is_due = gateway.upgrade()?.has_expired_data(&mut swept_until).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "dropped data was not looked for");
            false
        });
        Some((Vec::from_iter(is_due.then(JobSpec::default)), (gateway, config, swept_until)))
    });

    JobService {
        kind: JobKind::DroppedData,
        task_name: TASK_NAME,
        max_running: 1,
        max_retries: None,
        due: due.boxed(),
        new_work: Box::new(|| Box::<Sweep>::default()),
    }
}

/// One pass over the dropped notes.
#[derive(Default)]
struct Sweep {
    /// The safe point of the pass, and the keys of the notes that it has yet to visit, last first.
    remaining: Option<(Timestamp, Vec<Bytes>)>,
}

#[async_trait]
impl JobWork for Sweep {
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd> {
        let client = gateway.client();
        let Some((safe_point, mut keys)) = self.remaining.take() else {
            let safe_point = Timestamp(client.gc_status().await?.collect_below);
            let txn = client.begin().await?;
            let mut keys = dropped::unclaimed(client, &dropped::expired_notes(&txn, safe_point).await?).await?;
            // A gateway may have died between a drop and its publication. Others would then still use the data.
            gateway.publish(store::version(&txn).await?.into()).await?;

            let position = job.position();
            keys.retain(|key| *key > position);
            keys.reverse();
            self.remaining = Some((safe_point, keys));
            return Ok(BatchEnd::More);
        };

        let batch = keys.split_off(keys.len().saturating_sub(BATCH_MAX));
        let Some(last) = batch.first().cloned() else {
            // The constraints of the deleted storage have gone with its notes.
            gateway.announce_placement().await;
            return Ok(BatchEnd::Done);
        };

        let may_return = gateway.config.pd.known_cluster_version().allows(Feature::Flashback);
        dropped::delete_expired(client, &batch, safe_point, may_return, job.progress()).await?;
        job.set_position(last);
        self.remaining = Some((safe_point, keys));
        Ok(BatchEnd::More)
    }
}

impl Gateway {
    /// Returns whether something was dropped up to the GC safe point, and can be deleted. Nothing is left up to
    /// `swept_until`, which this advances.
    async fn has_expired_data(&self, swept_until: &mut Timestamp) -> SqlResult<bool> {
        let client = self.client();
        let safe_point = Timestamp(client.gc_status().await?.collect_below);
        if safe_point <= *swept_until {
            return Ok(false);
        }

        let expired = dropped::expired_notes(&client.begin().await?, safe_point).await?;
        if expired.is_empty() {
            *swept_until = safe_point;
        }
        let unclaimed = dropped::unclaimed(client, &expired).await?;
        dropped::is_any_due(client, &unclaimed, safe_point).await
    }

    /// Gives up the cluster's past before `until`, so that what was dropped by then is deleted within seconds. The
    /// flashbacks up to then can no longer be undone. Call it again until nothing remains, because a new PD does not
    /// know of the purge.
    pub async fn purge(&self, until: Timestamp) -> SqlResult<PurgeProgress> {
        let client = self.client();
        client.purge(until).await?;

        // The tables that a branch has claimed are its rows, and no past. Its job deletes them as it fills.
        let txn = client.begin().await?;
        let remaining = dropped::unclaimed(client, &dropped::expired_notes(&txn, until).await?).await?.len();
        let mut points = client.service_safe_points().await?;
        points.retain(|point| point.ts < until.0 && point.tables.is_empty());

        for ended in jobs::ended_jobs(&txn).await? {
            let service = hold_name(ended.status.id);
            if points.extract_if(.., |point| point.service == service).count() > 0 {
                self.steer_job(ended.status.id, JobAction::Cancel, None).await?;
            }
        }

        let mut holders = Vec::from_iter(points.iter().map(|point| self.describe_service(point)));
        let sweeps = jobs::open_jobs(&txn).await?.into_iter().filter(|job| job.status.kind() == JobKind::DroppedData);
        let paused = sweeps.filter(|job| job.status.state() == JobState::Paused);
        holders.extend(paused.map(|job| format!("the paused job {} (space reclamation)", job.status.id)));
        holders.extend(self.describe_old_transactions(until).await?);
        Ok(PurgeProgress { remaining, holders })
    }

    fn describe_service(&self, point: &ServiceSafePoint) -> String {
        let service = &point.service;
        let cluster = self.known_catalog();
        let branch = cluster.unfilled_branches().find(|(branch, _)| service_name(branch.unique_id()) == *service);

        if let Some((branch, _)) = branch {
            format!("the branch {}", branch.name)
        } else if let Some(backup) = service.strip_prefix(BACKUP_SERVICE_PREFIX) {
            match backup.strip_prefix("at-") {
                Some(id) => format!("the backup {id}, until it has ended"),
                None => "the change log of the backup schedule, until it has caught up".to_owned(),
            }
        } else if let Some(id) = service.strip_prefix("job-") {
            format!("the running job {id}")
        } else if service.starts_with("slot/") {
            "a replication slot, until its reader has caught up: see pg_replication_slots".to_owned()
        } else {
            format!("the service {service}")
        }
    }

    /// Describes the sessions whose snapshots are older than `until`.
    async fn describe_old_transactions(&self, until: Timestamp) -> SqlResult<Vec<String>> {
        let mut descriptions = Vec::new();
        for session in self.client().gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions) {
            if [session.transaction, session.exported_snapshot].iter().any(|ts| (1..until.0).contains(ts)) {
                let (pid, user, database) = (session.pid, session.user, session.database);
                descriptions.push(format!("the transaction of session {pid} ({user} in database {database})"));
            }
        }
        Ok(descriptions)
    }
}

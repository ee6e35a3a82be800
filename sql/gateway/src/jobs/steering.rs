//! Pauses, resumes and cancels jobs for users.

use catalog::{
    CatalogSnapshot,
    access::Securable,
    error::{SqlResult, sql_error},
    store::jobs::{self, JobRecord, JobSlot},
};
use proto::{keyspace::user_table, version::Feature, wire::JobKind};

use super::{
    records::hold_name,
    transitions::{self, JobAction},
};
use crate::Gateway;

impl Gateway {
    /// Applies `action` to the job with the shown id `id`, for the role of `user`, or else for an administrator. On
    /// return, a node that answers has stopped a job that was paused or cancelled.
    ///
    /// Fails with 42704 if no durable job has the id, and with 42501 unless the role owns what the job works on.
    pub async fn steer_job(&self, id: u64, action: JobAction, user: Option<&CatalogSnapshot>) -> SqlResult<()> {
        let registry = self.jobs()?;
        if !self.config.pd.cluster_version().await?.allows(Feature::DurableJobs) {
            let feature = Feature::DurableJobs.name();
            return Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "{feature} needs a finalized upgrade"));
        }

        let record = self.find_job(id).await?;
        if let Some(user) = user
            && !self.may_steer(user, &record).await?
        {
            return Err(sql_error!(INSUFFICIENT_PRIVILEGE, "permission denied for job {id}")
                .with_detail("Only superusers and the owner of the job's table or flashback may steer it."));
        }

        let now_us = self.config.clock.wall_us();
        let steer =
            |slot: &mut JobSlot, now_ms: u64| transitions::steer(slot, id, action, now_ms, now_us).map(|()| true);
        registry.update(record.key(), &steer).await?;
        registry.announce_change().await;

        if action == JobAction::Cancel && record.status.kind() == JobKind::Flashback {
            self.client().remove_service_safe_point(&hold_name(id)).await?;
        }
        Ok(())
    }

    async fn find_job(&self, id: u64) -> SqlResult<JobRecord> {
        let txn = self.client().begin().await?;
        let records = [jobs::open_jobs(&txn).await?, jobs::ended_jobs(&txn).await?];
        records.into_iter().flatten().find(|record| record.status.id == id).ok_or_else(|| {
            sql_error!(UNDEFINED_OBJECT, "there is no durable job {id}").with_hint(
                "See the column is_durable of flaredb.jobs. The job of a statement ends with pg_cancel_backend.",
            )
        })
    }

    async fn may_steer(&self, user: &CatalogSnapshot, record: &JobRecord) -> SqlResult<bool> {
        if user.is_superuser() {
            return Ok(true);
        }
        let Some(database) = user.database_by_id(record.status.database_id) else { return Ok(false) };

        let owner = match record.status.kind() {
            JobKind::Flashback => record.status.role_oid,
            JobKind::ExpiredRows | JobKind::Statistics => {
                let catalog = self.database_catalog(database.id).await?;
                let table =
                    user_table(&record.status.key).and_then(|storage_id| catalog.table_with_storage(storage_id));
                catalog
                    .protection(&table.map_or_else(|| Securable::database(database), |it| Securable::table(it)))
                    .owner
            }
            // A paused fill would keep the rows of another owner's template.
            _ => return Ok(false),
        };
        Ok(user.acts_as(user.user(), owner))
    }
}

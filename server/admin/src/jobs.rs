//! Lists and steers background jobs.

use catalog::store::jobs;
use gateway::jobs::JobAction;
use platform::admin_api::{self as api, time_of_ms};
use proto::wire::{JobState, JobStatus};
use tonic::Status;

use super::{AdminService, regions::required, status::sql_status};

impl AdminService {
    /// Returns the jobs, the newest first.
    pub(crate) async fn jobs(&self, open_only: bool) -> Result<Vec<api::Job>, Status> {
        self.jobs_with(&|status| !(open_only && status.has_ended())).await
    }

    /// An ended job gets its table's name only if that needs no loading, which would wake an idle database.
    async fn jobs_with(&self, is_wanted: &(dyn Fn(&JobStatus) -> bool + Sync)) -> Result<Vec<api::Job>, Status> {
        let gateway = self.gateway()?;
        let mut statuses = jobs::list(gateway.client()).await.map_err(sql_status)?;
        statuses.retain(is_wanted);
        statuses.sort_by_key(|status| std::cmp::Reverse(status.started_us));

        let cluster = gateway.known_catalog();
        let mut listed = Vec::new();
        for status in statuses {
            let mut job = message(&status);
            if let Some(database) = cluster.database_by_id(status.database_id) {
                job.database.clone_from(&database.name);
                let may_load = !status.has_ended() || gateway.leased_catalog().is_ok_and(|it| it.is_ready(database.id));
                if may_load && let Ok(catalog) = gateway.database_catalog(database.id).await {
                    let table = proto::keyspace::user_table(&status.key).and_then(|id| catalog.table_with_storage(id));
                    job.table = table.map(|table| format!("{}.{}", table.schema, table.name)).unwrap_or_default();
                }
            }
            listed.push(job);
        }
        Ok(listed)
    }

    /// Applies `action` to a job, and returns the job.
    pub(crate) async fn steer_job(&self, request: api::JobRequest, action: JobAction) -> Result<api::Job, Status> {
        required("id", request.id)?;
        self.gateway()?.steer_job(request.id, action, None).await.map_err(sql_status)?;
        let job = self.jobs_with(&|status| status.shown_id() == request.id).await?.pop();
        job.ok_or_else(|| Status::not_found(format!("job {} has ended, and another one has followed it", request.id)))
    }
}

fn message(status: &JobStatus) -> api::Job {
    let state = match status.state() {
        JobState::Queued => api::JobState::Queued,
        JobState::Running => api::JobState::Running,
        JobState::Retrying => api::JobState::Retrying,
        JobState::Succeeded => api::JobState::Succeeded,
        JobState::Failed => api::JobState::Failed,
        JobState::Paused => api::JobState::Paused,
        JobState::Cancelled => api::JobState::Cancelled,
    };
    api::Job {
        id: status.shown_id(),
        kind: status.kind().name().to_owned(),
        state: state.into(),
        durable: status.is_durable,
        store_id: status.store_id,
        database: String::new(),
        table: String::new(),
        index: status.index_name.clone(),
        done: status.done,
        total: status.total,
        unit: status.kind().unit().to_owned(),
        failures: status.failures,
        last_error: status.last_error.clone(),
        start_time: time_of_ms(status.started_us / 1000),
        end_time: time_of_ms(status.finished_us / 1000).filter(|_| status.has_ended()),
    }
}

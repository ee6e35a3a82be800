//! Backups through the API: the schedule, the list of a place, and a backup that this node takes as an operation.

use std::{path::Path, time::Duration};

use backup::{
    Storage, Trigger,
    format::{Manifest, rounded_up},
};
use catalog::store::backup_schedule::{BackupStatus, verify_interval_ms};
use kv::{Clock, Pd, supervisor::contain_panic};
use platform::{
    admin_api::{self as api, ProtoDuration, duration_of_ms, time_of_ms},
    background,
    clock::SystemClock,
};
use prost::Message;
use proto::{
    Timestamp,
    store::EncryptionCounts,
    wire::{self, BackupSchedule, Refusal, RefusalCode, operation::Goal, operations_request::Action},
};
use tokio::sync::oneshot;
use tonic::{Code, Status};

use super::{
    AdminService,
    operations::{Start, duration},
    status::{pd_status, sql_status},
};

/// The interval at which a running backup asks whether it was cancelled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn place_status(error: anyhow::Error) -> Status {
    Status::failed_precondition(format!("{error:#}"))
}

/// Returns a schedule that has only this place. No relative path is allowed, because nodes have no working directory
/// that a caller knows.
fn checked_place(place: Option<api::BackupPlace>) -> Result<BackupSchedule, Status> {
    let api::BackupPlace { location, key_file, key_from_nodes } = place.unwrap_or_default();
    if !backup::absolute_place(&location).is_ok_and(|absolute| Path::new(&absolute) == Path::new(&location)) {
        return Err(Status::invalid_argument("place.location must be an absolute path, or the URL of a bucket"));
    }
    if !key_file.is_empty() && (key_from_nodes || Path::new(&key_file).is_relative()) {
        return Err(Status::invalid_argument("place.key_file must be an absolute path, and excludes key_from_nodes"));
    }
    Ok(BackupSchedule { location, key_file, uses_key_command: key_from_nodes, ..BackupSchedule::default() })
}

fn checked_schedule(schedule: api::BackupSchedule) -> Result<BackupSchedule, Status> {
    let ms = |name: &str, value: Option<ProtoDuration>, default: Duration| {
        duration(name, value).map(|value| value.unwrap_or(default).as_millis() as u64)
    };
    Ok(BackupSchedule {
        backup_interval_ms: ms("every", schedule.every, DAY)?,
        retention_ms: ms("keep", schedule.keep, 7 * DAY)?,
        log_interval_ms: ms("log_every", schedule.log_every, Duration::from_secs(10))?,
        catch_up_ms: ms("catch_up", schedule.catch_up, DAY)?,
        verify_interval_ms: ms("verify_every", schedule.verify_every, DAY)?.max(1),
        ..checked_place(schedule.place)?
    })
}

fn schedule_message(schedule: BackupSchedule) -> api::BackupSchedule {
    api::BackupSchedule {
        every: duration_of_ms(schedule.backup_interval_ms),
        keep: duration_of_ms(schedule.retention_ms),
        log_every: duration_of_ms(schedule.log_interval_ms),
        catch_up: duration_of_ms(schedule.catch_up_ms),
        verify_every: duration_of_ms(verify_interval_ms(&schedule)),
        place: Some(api::BackupPlace {
            location: schedule.location,
            key_file: schedule.key_file,
            key_from_nodes: schedule.uses_key_command,
        }),
    }
}

fn backup_message(manifest: &Manifest) -> api::Backup {
    api::Backup {
        id: manifest.id,
        time: time_of_ms(manifest.clock_history.unix_ms(Timestamp(manifest.id))),
        file_count: manifest.all_files().count() as u64,
        row_count: manifest.all_files().map(|file| file.rows).fold(0, u64::saturating_add),
        bytes: manifest.all_files().map(|file| file.bytes).fold(0, u64::saturating_add),
        error: String::new(),
    }
}

/// Frees the node for its next backup when it is dropped.
struct BackupTurn(AdminService);

impl Drop for BackupTurn {
    fn drop(&mut self) {
        self.0.running_backup.lock().take();
    }
}

impl AdminService {
    /// Fails if an encrypted cluster would write plain text to `place` unasked.
    async fn check_encryption(&self, place: &BackupSchedule, allows_unencrypted: bool) -> Result<(), Status> {
        let stores = self.pd()?.stores().await.map_err(pd_status)?;
        let is_encrypted = EncryptionCounts::of(stores.iter().filter_map(|status| status.store.as_ref())).on > 0;
        if is_encrypted && place.key_file.is_empty() && !place.uses_key_command && !allows_unencrypted {
            return Err(Status::failed_precondition(
                "the cluster is encrypted, and its backups would be plain text: name a key, or set allow_unencrypted",
            ));
        }
        Ok(())
    }

    pub(crate) async fn schedule_status(&self) -> Result<api::BackupScheduleStatus, Status> {
        let state = backup::cluster::backup_schedule(self.gateway()?).await.map_err(sql_status)?;
        let state = state.ok_or_else(|| Status::not_found("the cluster has no backup schedule"))?;
        let (_, history) = self.pd()?.cluster_time().await.map_err(pd_status)?;
        let time = |ts: Timestamp| time_of_ms(history.unix_ms(ts));

        let status = BackupStatus::of(&state);
        Ok(api::BackupScheduleStatus {
            store_id: if state.owner == 0 { 0 } else { state.store },
            schedule: state.schedule.map(schedule_message),
            last_backup_time: status.last_backup.and_then(time),
            restorable_from: status.restorable.and_then(|(from, to)| time(rounded_up(from).min(to))),
            restorable_to: status.restorable.and_then(|(_, to)| time(to)),
            verify_time: status.proved_at.and_then(time),
            error: status.error.unwrap_or_default(),
            warning: status.warning.unwrap_or_default(),
            last_damage_time: status.damage.as_ref().and_then(|(found_at, _)| time(*found_at)),
            last_damage: status.damage.map(|(_, damage)| damage).unwrap_or_default(),
        })
    }

    pub(crate) async fn set_schedule(&self, request: api::SetBackupScheduleRequest) -> Result<(), Status> {
        let schedule = checked_schedule(request.schedule.unwrap_or_default())?;
        self.check_encryption(&schedule, request.allow_unencrypted).await?;
        self.replace_schedule(Some(schedule), sql_status).await
    }

    /// Sets or removes the backup schedule, once this node has seen that it can write to its place.
    pub async fn replace_schedule(
        &self,
        schedule: Option<BackupSchedule>,
        sql_status: fn(catalog::error::SqlError) -> Status,
    ) -> Result<(), Status> {
        let gateway = self.gateway()?;
        if let Some(schedule) = &schedule {
            backup::cluster::check_backup_schedule(gateway, schedule).await.map_err(sql_status)?;
            let cluster = self.pd()?.cluster_status().await.map_err(pd_status)?.cluster_id;
            let storage = self.backups.open_place(schedule, true).await.map_err(place_status)?;
            storage.reserve_for(cluster).await.map_err(place_status)?;
        }
        backup::cluster::set_backup_schedule(gateway, schedule).await.map_err(sql_status)
    }

    pub(crate) async fn backups_in(&self, place: Option<api::BackupPlace>) -> Result<Vec<api::Backup>, Status> {
        let storage = self.backups.open_place(&checked_place(place)?, false).await.map_err(place_status)?;
        let mut backups = Vec::new();
        for id in storage.ids().await.map_err(place_status)? {
            let unreadable = |error| api::Backup { id, error: format!("{error:#}"), ..api::Backup::default() };
            backups.push(storage.manifest(id).await.map_or_else(unreadable, |manifest| backup_message(&manifest)));
        }
        Ok(backups)
    }

    /// Starts a backup on a thread of its own, and returns its operation.
    pub(crate) async fn start_backup(
        &self,
        start: &Start,
        request: api::CreateBackupRequest,
    ) -> Result<wire::Operation, Status> {
        if let Some(earlier) = self.earlier_operation(start).await? {
            return Ok(earlier);
        }
        let place = checked_place(request.place)?;
        self.check_encryption(&place, request.allow_unencrypted).await?;

        let turn = self.take_backup_turn(&start.operation.id)?;
        let storage = self.backups.open_place(&place, true).await.map_err(place_status)?;
        let goal = Goal::GatewayTask(self.gateway()?.id());
        let start = start.clone();

        // The thread starts the operation too, so that none lacks its work if the caller leaves in between.
        let (started, operation) = oneshot::channel();
        let work = async move || {
            let service = turn.0.clone();
            let operation = service.begin(&start, goal.clone()).await;
            let may_be_own = match &operation {
                Ok(operation) => operation.goal == Some(goal),
                Err(status) => status.code() == start.code_in_doubt(),
            };
            drop(started.send(operation));
            if may_be_own {
                service.run_backup(turn, &start.operation.id, &storage, request.full_speed).await;
            }
        };

        let runtime = background::bulk_runtime(pg::stack::THREAD_STACK_BYTES)?;
        let thread = std::thread::Builder::new().name("backup".to_owned()).stack_size(pg::stack::THREAD_STACK_BYTES);
        thread.spawn(move || runtime.block_on(work()))?;
        operation.await.map_err(|_| Status::internal("the backup's thread has failed"))?
    }

    fn take_backup_turn(&self, id: &str) -> Result<BackupTurn, Status> {
        match &mut *self.running_backup.lock() {
            Some(running) => Err(Status::unavailable(format!("this node is taking the backup of operation {running}"))),
            free => {
                *free = Some(id.to_owned());
                Ok(BackupTurn(self.clone()))
            }
        }
    }

    /// Takes the backup of the operation `id` until that ends, and reports the outcome to PD.
    async fn run_backup(&self, turn: BackupTurn, id: &str, storage: &Storage, full_speed: bool) {
        let take = async {
            let nodes = self.backups.discover_nodes(&self.backups.channels()).await?;
            backup::take(&nodes, storage, Trigger::Command { full_speed }).await
        };
        let supervisor = self.gateway().ok().and_then(|gateway| gateway.config().spawn.supervisor());
        let mut stopping = self.stopping.clone();
        let outcome = tokio::select! {
            outcome = contain_panic(supervisor, "backup", Box::pin(take)) => {
                outcome.unwrap_or_else(|reason| Err(anyhow::anyhow!("internal error: {reason}")))
            }
            () = self.wait_until_ended(id) => return,
            _ = stopping.wait_for(|is_stopping| *is_stopping) => return,
        };
        drop(turn);

        let mut report = wire::Operation { id: id.to_owned(), ..wire::Operation::default() };
        match outcome {
            Ok((manifest, _)) => report.result = backup_message(&manifest).encode_to_vec().into(),
            Err(error) => {
                report.failure =
                    Some(Refusal { code: RefusalCode::FailedPrecondition.into(), reason: format!("{error:#}") });
            }
        }
        let finish = Action::Finish(Box::new(report));
        while self.ask_pd(finish.clone()).await.is_err_and(|status| status.code() == Code::Unavailable)
            && !*self.stopping.borrow()
        {
            SystemClock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_until_ended(&self, id: &str) {
        loop {
            match self.ask_pd_for_one(Action::Get(id.to_owned())).await {
                Ok(operation) if operation.ended_unix_ms != 0 => return,
                Err(status) if status.code() != Code::Unavailable => return,
                _ => SystemClock.sleep(POLL_INTERVAL).await,
            }
        }
    }
}

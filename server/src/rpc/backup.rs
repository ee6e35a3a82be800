//! The Backup gRPC service. It compresses exported rows into backup files, and decompresses such files for a restore.
//! `backup::cluster` does the export and import.

use std::sync::atomic::Ordering;

use admin::retry_status;
use backup::format;
use bytes::Bytes;
use gateway::placement::OnMisplaced;
use kv::SortedRun;
use platform::{clock::on_thread, stubs::backup_server::Backup};
use proto::{
    Timestamp,
    wire::{
        ActivityRequest, ActivityResponse, ApplyLogRequest, BackupFile, BackupSnapshot, BeginBackupRequest,
        BeginBackupResponse, BeginRestoreRequest, BeginRestoreResponse, Done, ExportRequest, ExportResponse,
        GetBackupScheduleRequest, GetBackupScheduleResponse, GetStandbyRequest, GetStandbyResponse, PromoteRequest,
        PromoteResponse, RestoreCatalogResponse, RestoreRequest, SetBackupScheduleRequest, SetStandbyErrorRequest,
    },
};
use tonic::{Request, Response, Status, async_trait};

use super::services::{RpcResult, Services, done_response};

async fn pack_run(run: SortedRun) -> Result<Option<BackupFile>, Status> {
    on_thread(move || format::pack(&run)).await.map(Some).map_err(|error| Status::internal(error.to_string()))
}

async fn unpack_run(content: Bytes) -> Result<SortedRun, Status> {
    on_thread(move || format::unpack(&content)).await.map_err(|error| Status::invalid_argument(error.to_string()))
}

#[async_trait]
impl Backup for Services {
    async fn set_backup_schedule(&self, request: Request<SetBackupScheduleRequest>) -> RpcResult<Done> {
        self.admin.replace_schedule(request.into_inner().schedule, retry_status).await?;
        Ok(Response::new(Done {}))
    }
    async fn get_backup_schedule(&self, _: Request<GetBackupScheduleRequest>) -> RpcResult<GetBackupScheduleResponse> {
        let state = backup::cluster::backup_schedule(self.admin.gateway()?).await.map_err(retry_status)?;
        Ok(Response::new(GetBackupScheduleResponse { state }))
    }
    async fn begin_backup(&self, _: Request<BeginBackupRequest>) -> RpcResult<BeginBackupResponse> {
        let contents = backup::cluster::begin_backup(self.admin.gateway()?).await.map_err(retry_status)?;
        tracing::info!(backup = contents.ts.0, "a backup begins");
        Ok(Response::new(BeginBackupResponse {
            snapshot: Some(BackupSnapshot { ts: contents.ts.0 }),
            next_id: contents.next_id,
            catalog: pack_run(contents.catalog).await?,
            ranges: contents.ranges.iter().map(Into::into).collect(),
        }))
    }
    async fn renew_backup(&self, request: Request<BackupSnapshot>) -> RpcResult<Done> {
        done_response(backup::cluster::renew_backup(self.admin.gateway()?, Timestamp(request.into_inner().ts)).await)
    }
    async fn end_backup(&self, request: Request<BackupSnapshot>) -> RpcResult<Done> {
        done_response(backup::cluster::end_backup(self.admin.gateway()?, Timestamp(request.into_inner().ts)).await)
    }
    async fn export(&self, request: Request<ExportRequest>) -> RpcResult<ExportResponse> {
        let ExportRequest { ts, range } = request.into_inner();
        let range = range.ok_or_else(|| Status::invalid_argument("an export needs a range"))?;
        let (run, resume_key) =
            backup::cluster::export(self.admin.gateway()?, Timestamp(ts), range.into()).await.map_err(retry_status)?;
        Ok(Response::new(ExportResponse { file: pack_run(run).await?, resume_key: resume_key.unwrap_or_default() }))
    }
    async fn activity(&self, _: Request<ActivityRequest>) -> RpcResult<ActivityResponse> {
        Ok(Response::new(ActivityResponse {
            sql_statements: self.sql_listener.counters().statements.load(Ordering::Relaxed),
        }))
    }
    async fn begin_restore(&self, request: Request<BeginRestoreRequest>) -> RpcResult<BeginRestoreResponse> {
        let BeginRestoreRequest { ts, next_id, borders, catalog, allows_misplaced } = request.into_inner();
        let catalog = if catalog.is_empty() { SortedRun::default() } else { unpack_run(catalog).await? };
        let on_misplaced = OnMisplaced::allowed_if(allows_misplaced);
        let begun =
            backup::cluster::begin_restore(self.admin.gateway()?, Timestamp(ts), next_id, &catalog, on_misplaced);
        let finished = !begun.await.map_err(retry_status)?;
        if !finished
            && !borders.is_empty()
            && let Err(error) = backup::cluster::split_for_restore(self.admin.gateway()?, borders).await
        {
            tracing::info!(%error, "regions were not split for the restore; PD splits them when they are full");
        }
        Ok(Response::new(BeginRestoreResponse { finished }))
    }
    async fn restore_rows(&self, request: Request<RestoreRequest>) -> RpcResult<Done> {
        let RestoreRequest { ts, content, .. } = request.into_inner();
        let restored = backup::cluster::restore_run(self.admin.gateway()?, Timestamp(ts), unpack_run(content).await?);
        done_response(restored.await)
    }
    async fn restore_catalog(&self, request: Request<RestoreRequest>) -> RpcResult<RestoreCatalogResponse> {
        let RestoreRequest { ts, content, standby } = request.into_inner();
        let catalog = unpack_run(content).await?;
        let finished =
            backup::cluster::finish_restore(self.admin.gateway()?, Timestamp(ts), &catalog, standby.as_ref());
        finished.await.map_err(retry_status)?;
        tracing::info!(backup = ts, "a restore has finished");

        // A standby keeps such branches, because the log may still bring their rows.
        let left_out_databases = match standby {
            Some(_) => Vec::new(),
            None => self.admin.sql_node()?.drop_branches_without_source().await.map_err(retry_status)?,
        };
        Ok(Response::new(RestoreCatalogResponse { left_out_databases }))
    }
    async fn get_standby(&self, _: Request<GetStandbyRequest>) -> RpcResult<GetStandbyResponse> {
        backup::cluster::standby_state(self.admin.gateway()?).await.map(Response::new).map_err(retry_status)
    }
    async fn apply_log(&self, request: Request<tonic::Streaming<ApplyLogRequest>>) -> RpcResult<Done> {
        done_response(super::apply_log::apply(self.admin.gateway()?, request.into_inner()).await)
    }
    async fn set_standby_error(&self, request: Request<SetStandbyErrorRequest>) -> RpcResult<Done> {
        done_response(backup::cluster::set_standby_error(self.admin.gateway()?, request.into_inner().error).await)
    }
    async fn promote(&self, request: Request<PromoteRequest>) -> RpcResult<PromoteResponse> {
        let promotion = backup::cluster::promote(self.admin.gateway()?, request.into_inner().allows_loss);
        let response = promotion.await.map_err(retry_status)?;
        let left_out_databases = self.admin.sql_node()?.drop_branches_without_source().await.map_err(retry_status)?;
        Ok(Response::new(PromoteResponse { left_out_databases, ..response }))
    }

    type RestoreDatabaseStream = super::call_streams::ResponseStream<proto::wire::RestoreDatabaseResponse>;

    async fn restore_database(
        &self,
        request: Request<tonic::Streaming<proto::wire::RestoreDatabaseRequest>>,
    ) -> RpcResult<Self::RestoreDatabaseStream> {
        Ok(Response::new(super::restore_database::start(self.admin.sql_node()?, &self.tasks, request.into_inner())))
    }
}

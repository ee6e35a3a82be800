//! The calls of `flaredb.admin.v1.Admin`. Their contract is in admin.proto.

use std::mem::take;

use catalog::name::quoted;
use gateway::{jobs::JobAction, login::Verifier, past::PurgeProgress};
use kv::Pd;
use platform::admin_api::{self as api, admin_server::Admin, duration_of_ms, time_of_ms};
use proto::{
    StoreId, Timestamp,
    wire::{
        self, MergeRegionRequest, MoveLeaderRequest, MovePeerRequest, OperatorsRequest, SchedulersRequest, StoreChange,
        StoreChangeRequest, operation::Goal, operations_request::Action, plan_request::Kind,
    },
};
use tonic::{Code, Request, Response, Status, async_trait};

use super::{
    AdminService, messages,
    operations::{Start, deadline},
    regions::{hold_ms, region_change, required},
    status::{pd_lookup_status, pd_status, sql_status},
};

type Answer<T> = Result<Response<T>, Status>;

/// Takes `request_id` and `wait` out of a request, and returns the [`Start`] of its operation.
macro_rules! start {
    ($method:literal, $request:ident) => {
        Start::new($method, take(&mut $request.request_id), $request.wait.take(), &$request)?
    };
}

impl AdminService {
    async fn stores(&self) -> Result<Vec<api::Store>, Status> {
        Ok(self.pd()?.stores().await.map_err(pd_status)?.into_iter().map(messages::store).collect())
    }

    async fn store(&self, id: u64) -> Result<api::Store, Status> {
        required("store_id", id)?;
        let store = self.stores().await?.into_iter().find(|store| store.id == id);
        store.ok_or_else(|| Status::not_found(format!("no store {id}")))
    }

    async fn schedulers(&self, request: SchedulersRequest) -> Result<Vec<api::Scheduler>, Status> {
        let response = self.pd()?.schedulers(request).await.map_err(pd_lookup_status)?;
        Ok(response.schedulers.into_iter().map(messages::scheduler).collect())
    }
}

fn operation_id(id: String) -> Result<String, Status> {
    if id.is_empty() { Err(Status::invalid_argument("id is missing")) } else { Ok(id) }
}

#[async_trait]
impl Admin for AdminService {
    async fn get_cluster(&self, _: Request<api::GetClusterRequest>) -> Answer<api::Cluster> {
        let status = self.pd()?.cluster_status_with_replication().await.map_err(pd_status)?;
        Ok(Response::new(messages::cluster(status, self.gateway().is_ok())))
    }

    async fn finalize_upgrade(&self, request: Request<api::FinalizeUpgradeRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let start = start!("FinalizeUpgrade", request);
        self.run(start, async { Ok(Goal::FinalizeUpgrade(0)) }).await.map(Response::new)
    }

    async fn confirm_time(&self, _: Request<api::ConfirmTimeRequest>) -> Answer<api::ConfirmTimeResponse> {
        let confirmed = self.pd()?.confirm_time().await.map_err(pd_status)?;
        let time = time_of_ms(confirmed.unix_ms);
        Ok(Response::new(api::ConfirmTimeResponse { time, jump: duration_of_ms(confirmed.jump_ms) }))
    }

    async fn purge(&self, request: Request<api::PurgeRequest>) -> Answer<api::PurgeResponse> {
        let gateway = self.gateway()?;
        let now = self.pd()?.timestamp().await.map_err(pd_status)?;
        let until = match Timestamp(request.into_inner().until) {
            Timestamp::ZERO => now,
            until if until > now => return Err(Status::invalid_argument("until lies in the future")),
            until => until,
        };

        let PurgeProgress { remaining, holders } = gateway.purge(until).await.map_err(sql_status)?;
        Ok(Response::new(api::PurgeResponse { until: until.0, remaining: remaining as u64, holders }))
    }

    async fn list_jobs(&self, request: Request<api::ListJobsRequest>) -> Answer<api::ListJobsResponse> {
        Ok(Response::new(api::ListJobsResponse { jobs: self.jobs(request.into_inner().open_only).await? }))
    }

    async fn pause_job(&self, request: Request<api::JobRequest>) -> Answer<api::Job> {
        self.steer_job(request.into_inner(), JobAction::Pause).await.map(Response::new)
    }

    async fn resume_job(&self, request: Request<api::JobRequest>) -> Answer<api::Job> {
        self.steer_job(request.into_inner(), JobAction::Resume).await.map(Response::new)
    }

    async fn cancel_job(&self, request: Request<api::JobRequest>) -> Answer<api::Job> {
        self.steer_job(request.into_inner(), JobAction::Cancel).await.map(Response::new)
    }

    async fn list_regions(&self, request: Request<api::ListRegionsRequest>) -> Answer<api::ListRegionsResponse> {
        self.regions(request.into_inner()).await.map(Response::new)
    }

    async fn get_region(&self, request: Request<api::GetRegionRequest>) -> Answer<api::Region> {
        let request = request.into_inner();
        self.region(request.region_id, request.key.as_ref()).await.map(Response::new)
    }

    async fn split_region(&self, request: Request<api::SplitRegionRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let mut start = start!("SplitRegion", request);
        start.is_idempotent = !request.keys.is_empty();
        self.run(start, self.split_goal(&request)).await.map(Response::new)
    }

    async fn merge_region(&self, request: Request<api::MergeRegionRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let mut start = start!("MergeRegion", request);
        start.is_idempotent = false;
        let goal = async {
            let into_region_id = required("into_region_id", request.into_region_id)?;
            let region_id = self.region_id(request.region_id, request.key.as_ref()).await?;
            Ok(region_change(Kind::Merge(MergeRegionRequest { region_id, into_region_id }), request.epoch))
        };
        self.run(start, goal).await.map(Response::new)
    }

    async fn move_replica(&self, request: Request<api::MoveReplicaRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let mut start = start!("MoveReplica", request);
        start.operation.hold_ms = Some(hold_ms(request.hold, request.pin)?);
        start.operation.unused_keys = self.unused_keys().await;
        let goal = async {
            let from_store = required("from_store_id", request.from_store_id)?;
            let to_store = required("to_store_id", request.to_store_id)?;
            let region_id = self.region_id(request.region_id, request.key.as_ref()).await?;
            Ok(region_change(Kind::Move(MovePeerRequest { region_id, from_store, to_store }), request.epoch))
        };
        self.run(start, goal).await.map(Response::new)
    }

    async fn transfer_leader(&self, request: Request<api::TransferLeaderRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let mut start = start!("TransferLeader", request);
        start.operation.hold_ms = Some(hold_ms(request.hold, request.pin)?);
        start.operation.unused_keys = self.unused_keys().await;
        let goal = async {
            let to_store = required("to_store_id", request.to_store_id)?;
            let region_id = self.region_id(request.region_id, request.key.as_ref()).await?;
            Ok(region_change(Kind::TransferLeader(MoveLeaderRequest { region_id, to_store }), request.epoch))
        };
        self.run(start, goal).await.map(Response::new)
    }

    async fn release_region(&self, request: Request<api::ReleaseRegionRequest>) -> Answer<api::Region> {
        let request = request.into_inner();
        let region_id = self.region_id(request.region_id, request.key.as_ref()).await?;
        self.ask_pd(Action::ReleaseRegion(region_id)).await?;
        self.region(region_id, None).await.map(Response::new)
    }

    async fn verify_region(&self, request: Request<api::VerifyRegionRequest>) -> Answer<api::Verification> {
        self.verify(request.into_inner()).await.map(Response::new)
    }

    async fn check_tables(&self, request: Request<api::CheckTablesRequest>) -> Answer<api::CheckTablesResponse> {
        let api::CheckTablesRequest { database, table } = request.into_inner();
        let request = wire::CheckTablesRequest { database, table };
        let checked = self.sql_node()?.check_tables(&request).await.map_err(sql_status)?;
        let faults = checked.faults.into_iter().map(messages::table_fault).collect();
        Ok(Response::new(api::CheckTablesResponse { table_count: checked.tables, faults }))
    }

    async fn list_stores(&self, _: Request<api::ListStoresRequest>) -> Answer<api::ListStoresResponse> {
        Ok(Response::new(api::ListStoresResponse { stores: self.stores().await? }))
    }

    async fn get_store(&self, request: Request<api::GetStoreRequest>) -> Answer<api::Store> {
        self.store(request.into_inner().store_id).await.map(Response::new)
    }

    async fn may_stop(&self, request: Request<api::MayStopRequest>) -> Answer<api::MayStopResponse> {
        let api::MayStopRequest { store_id, reserve } = request.into_inner();
        let store = StoreId(required("store_id", store_id)?);
        let action = if reserve { wire::StopAction::Reserve } else { wire::StopAction::Ask };
        let response = self.pd()?.may_stop(store, action).await.map_err(pd_lookup_status)?;
        Ok(Response::new(messages::may_stop(response)))
    }

    async fn stop_node(&self, request: Request<api::StopNodeRequest>) -> Answer<()> {
        let api::StopNodeRequest { cluster_id, store_id } = request.into_inner();
        required("store_id", store_id)?;
        // Another node may have the address by now, even one of another cluster.
        let own = self.node.running_store().map(|(cluster, store)| (format!("{:016x}", cluster.0), store.0));
        if !own.is_some_and(|(cluster, store)| cluster == cluster_id && store == store_id) {
            return Err(Status::failed_precondition(format!("this node is not store {store_id} of that cluster")));
        }

        tracing::info!("an administrator stops the cluster");
        self.node.ask_to_stop();
        Ok(Response::new(()))
    }

    async fn drain_store(&self, request: Request<api::DrainStoreRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let start = start!("DrainStore", request);
        self.run(start, async { required("store_id", request.store_id).map(Goal::DrainStore) }).await.map(Response::new)
    }

    async fn undrain_store(&self, request: Request<api::UndrainStoreRequest>) -> Answer<api::Store> {
        let store_id = self.store(request.into_inner().store_id).await?.id;
        let request = StoreChangeRequest { store_id, change: StoreChange::Up.into() };
        let changed = self.pd()?.change_store(request).await.map_err(pd_status)?;
        Ok(Response::new(messages::store(changed.store.unwrap_or_default())))
    }

    async fn remove_store(&self, request: Request<api::RemoveStoreRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let start = start!("RemoveStore", request);
        self.run(start, async { required("store_id", request.store_id).map(Goal::RemoveStore) })
            .await
            .map(Response::new)
    }

    async fn list_operations(
        &self,
        request: Request<api::ListOperationsRequest>,
    ) -> Answer<api::ListOperationsResponse> {
        let listed = self.ask_pd(Action::List(!request.into_inner().running_only)).await?;
        Ok(Response::new(api::ListOperationsResponse {
            operations: listed.into_iter().map(messages::operation).collect(),
        }))
    }

    async fn get_operation(&self, request: Request<api::GetOperationRequest>) -> Answer<api::Operation> {
        let operation = self.ask_pd_for_one(Action::Get(operation_id(request.into_inner().id)?)).await?;
        Ok(Response::new(messages::operation(operation)))
    }

    async fn wait_operation(&self, request: Request<api::WaitOperationRequest>) -> Answer<api::Operation> {
        let request = request.into_inner();
        let deadline = deadline(request.wait)?;
        let operation = self.ask_pd_for_one(Action::Get(operation_id(request.id)?)).await?;
        self.wait_for(operation, deadline, Code::Unavailable).await.map(Response::new)
    }

    async fn cancel_operation(&self, request: Request<api::CancelOperationRequest>) -> Answer<api::Operation> {
        let operation = self.ask_pd_for_one(Action::Cancel(operation_id(request.into_inner().id)?)).await?;
        Ok(Response::new(messages::operation(operation)))
    }

    async fn list_operators(&self, request: Request<api::ListOperatorsRequest>) -> Answer<api::ListOperatorsResponse> {
        let api::ListOperatorsRequest { include_ended, region_id, id } = request.into_inner();
        let request = OperatorsRequest { id, finished: include_ended, region_id };
        let listed = self.pd()?.operators(request).await.map_err(pd_status)?.operators;
        Ok(Response::new(api::ListOperatorsResponse {
            operators: listed.into_iter().map(messages::operator).collect(),
        }))
    }

    async fn cancel_operator(&self, request: Request<api::CancelOperatorRequest>) -> Answer<api::Operator> {
        let id = required("id", request.into_inner().id)?;
        let ended = self.pd()?.cancel_operator(id).await.map_err(pd_lookup_status)?.operator;
        Ok(Response::new(messages::operator(ended.unwrap_or_default())))
    }

    async fn list_schedulers(&self, _: Request<api::ListSchedulersRequest>) -> Answer<api::ListSchedulersResponse> {
        let schedulers = self.schedulers(SchedulersRequest::default()).await?;
        Ok(Response::new(api::ListSchedulersResponse { schedulers }))
    }

    async fn update_scheduler(&self, request: Request<api::UpdateSchedulerRequest>) -> Answer<api::Scheduler> {
        let api::UpdateSchedulerRequest { name, enabled } = request.into_inner();
        let Some(enabled) = enabled.filter(|_| !name.is_empty()) else {
            return Err(Status::invalid_argument("name or enabled is missing"));
        };

        let schedulers = self.schedulers(SchedulersRequest { name: name.clone(), enabled }).await?;
        Ok(Response::new(schedulers.into_iter().find(|scheduler| scheduler.name == name).unwrap_or_default()))
    }

    async fn create_backup(&self, request: Request<api::CreateBackupRequest>) -> Answer<api::Operation> {
        let mut request = request.into_inner();
        let mut start = start!("CreateBackup", request);
        start.is_idempotent = false;
        let operation = self.start_backup(&start, request).await?;
        self.wait_for(operation, start.deadline, start.code_in_doubt()).await.map(Response::new)
    }

    async fn list_backups(&self, request: Request<api::ListBackupsRequest>) -> Answer<api::ListBackupsResponse> {
        Ok(Response::new(api::ListBackupsResponse { backups: self.backups_in(request.into_inner().place).await? }))
    }

    async fn get_backup_schedule(
        &self,
        _: Request<api::GetBackupScheduleRequest>,
    ) -> Answer<api::BackupScheduleStatus> {
        self.schedule_status().await.map(Response::new)
    }

    async fn set_backup_schedule(
        &self,
        request: Request<api::SetBackupScheduleRequest>,
    ) -> Answer<api::BackupScheduleStatus> {
        self.set_schedule(request.into_inner()).await?;
        self.schedule_status().await.map(Response::new)
    }

    async fn delete_backup_schedule(&self, _: Request<api::DeleteBackupScheduleRequest>) -> Answer<()> {
        self.replace_schedule(None, sql_status).await.map(Response::new)
    }

    async fn set_password(&self, request: Request<api::SetPasswordRequest>) -> Answer<()> {
        let api::SetPasswordRequest { role, verifier } = request.into_inner();
        // A valid verifier contains no quote, so it is safe to embed in the statement.
        verifier.parse::<Verifier>().map_err(Status::invalid_argument)?;
        let statement = format!("ALTER ROLE {} LOGIN VALID UNTIL 'infinity' PASSWORD '{verifier}'", quoted(&role));
        self.sql_node()?.administer(&statement).await.map_err(sql_status)?;
        tracing::info!(role, "an administrator has set a password");
        Ok(Response::new(()))
    }

    async fn reset_login_rules(&self, _: Request<api::ResetLoginRulesRequest>) -> Answer<()> {
        self.sql_node()?.administer("ALTER SYSTEM RESET hba").await.map_err(sql_status)?;
        tracing::info!("an administrator has reset the login rules");
        Ok(Response::new(()))
    }
}

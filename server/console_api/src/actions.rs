//! The console API's requests that make changes: cancelling a statement, steering a job, and calling the admin API to drain a store, or
//! to split or move a region.

use std::sync::Arc;

use admin::AdminService;
use axum::{body::Body, extract::State};
use gateway::audit_log::AUDIT_LOG;
use platform::admin_api::{self as api, admin_server::Admin, duration_of_ms};
use proto::wire::SignalRequest;
use serde::Deserialize;
use serde_json::json;
use tonic::{Code, Request, Status};

use super::{
    login::{LoggedInUser, TRANSPORT},
    queries,
    reply::{ApiError, Reply, json, read_json},
    sql::{self, ConsoleTask, SessionIdentity},
};
use crate::Console;

/// How long a change of a region is awaited, in ms. The browser then learns that it still runs.
const WAIT_MS: u64 = 20_000;

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum Action {
    /// `started_us` is the start of the statement that the page has shown, since 1970.
    Cancel {
        pid: u32,
        started_us: u64,
    },
    /// `started_us` is the start of the session.
    Terminate {
        pid: u32,
        started_us: u64,
    },
    Job {
        job: u64,
        verb: JobVerb,
    },
    Drain {
        store: u64,
    },
    Undrain {
        store: u64,
    },
    /// `epoch` is the one that the page has shown, so that a second click does not split again.
    Split {
        region: u64,
        epoch: Option<(u64, u64)>,
    },
    Release {
        region: u64,
    },
    Move {
        region: u64,
        from: u64,
        to: u64,
    },
    TransferLeader {
        region: u64,
        to: u64,
    },
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JobVerb {
    Pause,
    Resume,
    Cancel,
}

impl Action {
    /// Returns whether the action runs as SQL of the viewer's role, which checks its privileges.
    fn is_sql(self) -> bool {
        matches!(self, Action::Cancel { .. } | Action::Terminate { .. } | Action::Job { .. })
    }
}

/// `POST /api/action`: signals a session, steers a job, or changes a store or a region. `running` in the answer tells that the change
/// has not ended yet.
pub(super) async fn run(State(console): State<Arc<Console>>, viewer: LoggedInUser, body: Body) -> Reply {
    let action: Action = read_json(body).await?;
    log_action(&viewer, action);

    let mut operation = None;
    match action {
        Action::Cancel { pid, started_us } | Action::Terminate { pid, started_us } => {
            let terminate = matches!(action, Action::Terminate { .. });
            // A start of 0 would mean any.
            let signal = SignalRequest { pid, terminate, started_us: started_us.max(1), ..SignalRequest::default() };
            if sql::run(&console, &viewer.sql_node, &viewer.identity, ConsoleTask::Signal(signal)).await?.is_empty() {
                let noun = if terminate { "session" } else { "statement" };
                return Err(ApiError::bad_request(format!("That {noun} has ended, or its node does not answer.")));
            }
        }
        Action::Job { job, verb } => {
            let function = match verb {
                JobVerb::Pause => "pause_job",
                JobVerb::Resume => "resume_job",
                JobVerb::Cancel => "cancel_job",
            };
            queries::query_value(&console, &viewer, format!("SELECT flaredb.{function}({job})")).await?;
        }
        _ if !viewer.is_admin() => return Err(ApiError::forbidden("only a superuser may change stores and regions")),
        _ => operation = change_cluster(&console.host.admin, action).await.map_err(api_error)?,
    }
    json(&json!({ "running": operation.is_some_and(|operation| operation.state() == api::OperationState::Running) }))
}

/// Returns the action's operation, if it has one.
async fn change_cluster(admin: &AdminService, action: Action) -> Result<Option<api::Operation>, Status> {
    let wait = duration_of_ms(WAIT_MS);
    let operation = match action {
        Action::Cancel { .. } | Action::Terminate { .. } | Action::Job { .. } => return Ok(None),
        Action::Undrain { store } => {
            return admin.undrain_store(Request::new(api::UndrainStoreRequest { store_id: store })).await.map(|_| None);
        }
        Action::Release { region } => {
            let request = api::ReleaseRegionRequest { region_id: region, key: None };
            return admin.release_region(Request::new(request)).await.map(|_| None);
        }
        Action::Drain { store } => {
            let request = api::DrainStoreRequest { store_id: store, wait: duration_of_ms(0), ..Default::default() };
            admin.drain_store(Request::new(request)).await
        }
        Action::Split { region, epoch } => {
            let epoch = epoch.map(|(conf_version, version)| api::Epoch { conf_version, version });
            let request = api::SplitRegionRequest { region_id: region, epoch, wait, ..Default::default() };
            admin.split_region(Request::new(request)).await
        }
        Action::Move { region: region_id, from: from_store_id, to: to_store_id } => {
            let request = api::MoveReplicaRequest { region_id, from_store_id, to_store_id, wait, ..Default::default() };
            admin.move_replica(Request::new(request)).await
        }
        Action::TransferLeader { region: region_id, to: to_store_id } => {
            let request = api::TransferLeaderRequest { region_id, to_store_id, wait, ..Default::default() };
            admin.transfer_leader(Request::new(request)).await
        }
    };
    Ok(Some(operation?.into_inner()))
}

fn api_error(status: Status) -> ApiError {
    match status.code() {
        Code::Unavailable => ApiError::unavailable(status.message()),
        _ => ApiError::bad_request(status.message()),
    }
}

/// Writes the audit line of an action, before it runs or is refused.
fn log_action(viewer: &LoggedInUser, action: Action) {
    let SessionIdentity { user, system_user, address: client, .. } = &viewer.identity;
    let system_user = system_user.as_deref();
    let admitted = viewer.is_admin() || action.is_sql();
    tracing::info!(target: AUDIT_LOG, event = "call", user, system_user, %client, service = TRANSPORT, method = ?action, admitted);
}

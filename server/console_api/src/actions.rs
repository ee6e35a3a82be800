//! The console API's requests that make changes: cancelling a statement, and asking PD to drain a store, or to split or
//! move a region.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, extract::State};
use gateway::audit_log::AUDIT_LOG;
use kv::PdError;
use node::PdClient;
use proto::wire::{
    MoveLeaderRequest, MovePeerRequest, PlanRequest, SplitRegionRequest, StoreChange, StoreChangeRequest,
    plan_request::Kind,
};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::{
    login::{LoggedInUser, TRANSPORT},
    queries,
    reply::{ApiError, Reply, json, read_json},
    sql::SessionIdentity,
};
use crate::Console;

/// How long a console action waits for PD to accept or refuse it. That is long enough for a PD election.
const PD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum Action {
    Cancel { pid: i32 },
    Terminate { pid: i32 },
    Drain { store: u64 },
    Undrain { store: u64 },
    Split { region: u64 },
    Move { region: u64, from: u64, to: u64 },
    TransferLeader { region: u64, to: u64 },
}

/// `POST /api/action`: signals a session, or asks PD to change a store or region. It responds as soon as PD has
/// accepted the change; the outcome appears later in the event log.
pub(super) async fn run(State(console): State<Arc<Console>>, viewer: LoggedInUser, body: Body) -> Reply {
    let action: Action = read_json(body).await?;
    log_action(&viewer, action);

    let pd = console.host.node.pd_client();
    match action {
        Action::Cancel { pid } => signal_backend(&console, &viewer, "pg_cancel_backend", pid).await,
        Action::Terminate { pid } => signal_backend(&console, &viewer, "pg_terminate_backend", pid).await,
        _ if !viewer.is_admin() => Err(ApiError::forbidden("only a superuser may change stores and regions")),
        Action::Drain { store } => change_store(&pd, store, StoreChange::Drain).await,
        Action::Undrain { store } => change_store(&pd, store, StoreChange::Up).await,
        Action::Split { region } => {
            request_region_change(&pd, Kind::Split(SplitRegionRequest { region_id: region, ..Default::default() }))
                .await
        }
        Action::Move { region, from, to } => {
            request_region_change(
                &pd,
                Kind::Move(MovePeerRequest { region_id: region, from_store: from, to_store: to }),
            )
            .await
        }
        Action::TransferLeader { region, to } => {
            request_region_change(&pd, Kind::TransferLeader(MoveLeaderRequest { region_id: region, to_store: to }))
                .await
        }
    }?;

    json(&json!({}))
}

/// Writes the audit line of an action, before it runs or is refused.
fn log_action(viewer: &LoggedInUser, action: Action) {
    let SessionIdentity { user, system_user, address: client, .. } = &viewer.identity;
    let system_user = system_user.as_deref();
    let admitted = viewer.is_admin() || matches!(action, Action::Cancel { .. } | Action::Terminate { .. });
    tracing::info!(target: AUDIT_LOG, event = "call", user, system_user, %client, service = TRANSPORT, method = ?action, admitted);
}

/// Cancels or terminates the session `pid` by calling the SQL `function` as the viewer's role. That function checks the
/// role's privileges.
async fn signal_backend(console: &Console, viewer: &LoggedInUser, function: &str, pid: i32) -> Result<(), ApiError> {
    match queries::query_value(console, viewer, format!("SELECT {function}({pid})")).await?.as_str() {
        "t" => Ok(()),
        _ => Err(ApiError::bad_request(format!("there is no session with the process id {pid}"))),
    }
}

async fn change_store(pd: &PdClient, store_id: u64, change: StoreChange) -> Result<(), ApiError> {
    await_pd_call(pd.change_store(StoreChangeRequest { store_id, change: change.into() })).await
}

async fn request_region_change(pd: &PdClient, kind: Kind) -> Result<(), ApiError> {
    await_pd_call(pd.plan(PlanRequest { kind: Some(kind), epoch: None })).await
}

async fn await_pd_call<T>(call: impl Future<Output = Result<T, PdError>>) -> Result<(), ApiError> {
    match timeout(PD_TIMEOUT, call).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error @ PdError::Refused(_))) => Err(ApiError::bad_request(error)),
        Ok(Err(error)) => Err(ApiError::unavailable(error)),
        Err(_) => Err(ApiError::unavailable("PD did not answer in time; the change may still happen")),
    }
}

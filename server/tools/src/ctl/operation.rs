//! The subcommand `ctl operation`, and the wait of each command that starts one.

use std::time::Duration;

use anyhow::bail;
use clap::Subcommand;
use kv::Clock;
use platform::{
    admin_api::{
        CancelOperationRequest, DrainStoreRequest, FinalizeUpgradeRequest, GetOperationRequest, ListOperationsRequest,
        MergeRegionRequest, MoveReplicaRequest, Operation, OperationState, ProtoDuration, RemoveStoreRequest,
        SplitRegionRequest, TransferLeaderRequest, WaitOperationRequest,
    },
    clock::SystemClock,
};
use raftstore::MonotonicClock;
use serde_json::json;
use tonic::{Code, Response, Status};

use super::{Client, LOOK_AGAIN_AFTER, WaitOptions, describe_status, message, parse_timeout, state_name, utc_text};
use crate::output::{Column, Output, Table};

/// The longest wait of one call, after which the progress is shown.
const ROUND: Duration = Duration::from_millis(500);
/// The `wait` of a call that starts an operation. A lost connection then loses little.
const NO_WAIT: Option<ProtoDuration> = Some(ProtoDuration { seconds: 0, nanos: 0 });

#[derive(Debug, Subcommand)]
pub(super) enum OperationCommand {
    /// Lists the running operations.
    List {
        /// Also lists those that have ended recently.
        #[arg(long)]
        all: bool,
    },
    /// Shows one operation.
    Show {
        /// The operation's id.
        id: String,
    },
    /// Waits for an operation, and fails unless it succeeds.
    Wait {
        /// The operation's id.
        id: String,
        /// The maximum time to wait. The operation continues after the timeout.
        #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = parse_timeout)]
        timeout: Duration,
    },
    /// Stops an operation. Its finished steps are not undone, but a store is undrained.
    Cancel {
        /// The operation's id.
        id: String,
    },
}

pub(super) async fn run(client: &mut Client, verb: &OperationCommand, output: Output) -> anyhow::Result<String> {
    let operation = match verb {
        OperationCommand::List { all } => {
            let listed = message(client.list_operations(ListOperationsRequest { running_only: !all }).await)?;
            return Ok(Table::of(&listed.operations, COLUMNS).render(output));
        }
        OperationCommand::Show { id } => message(client.get_operation(GetOperationRequest { id: id.clone() }).await)?,
        OperationCommand::Wait { id, timeout } => {
            let started = message(client.wait_operation(WaitOperationRequest { id: id.clone(), wait: NO_WAIT }).await)?;
            wait(client, started, None, *timeout, "the operation still runs").await?
        }
        OperationCommand::Cancel { id } => {
            message(client.cancel_operation(CancelOperationRequest { id: id.clone() }).await)?
        }
    };
    Ok(Table::of(&[operation], COLUMNS).render_one(output))
}

/// A request that starts an operation.
#[derive(Clone)]
pub(super) enum Change {
    Split(SplitRegionRequest),
    Merge(MergeRegionRequest),
    Move(MoveReplicaRequest),
    Transfer(TransferLeaderRequest),
    Drain(u64),
    Remove(u64),
    FinalizeUpgrade,
}

impl Change {
    async fn start(self, client: &mut Client) -> Result<Operation, Status> {
        let wait = NO_WAIT;
        let answer = match self {
            Change::Split(request) => client.split_region(SplitRegionRequest { wait, ..request }).await,
            Change::Merge(request) => client.merge_region(MergeRegionRequest { wait, ..request }).await,
            Change::Move(request) => client.move_replica(MoveReplicaRequest { wait, ..request }).await,
            Change::Transfer(request) => client.transfer_leader(TransferLeaderRequest { wait, ..request }).await,
            Change::Drain(store_id) => {
                client.drain_store(DrainStoreRequest { store_id, wait, ..Default::default() }).await
            }
            Change::Remove(store_id) => {
                client.remove_store(RemoveStoreRequest { store_id, wait, ..Default::default() }).await
            }
            Change::FinalizeUpgrade => {
                client.finalize_upgrade(FinalizeUpgradeRequest { wait, ..Default::default() }).await
            }
        };
        Ok(answer?.into_inner())
    }

    /// Returns the request that goes on with this change, if that is safe. Its first steps may have changed the epoch.
    fn repetition(&self) -> Option<Change> {
        Some(match self.clone() {
            Change::Split(SplitRegionRequest { keys, .. }) if !keys.is_empty() => {
                Change::Split(SplitRegionRequest { keys, ..Default::default() })
            }
            Change::Split(_) | Change::Merge(_) => return None,
            Change::Move(request) => Change::Move(MoveReplicaRequest { epoch: None, ..request }),
            Change::Transfer(request) => Change::Transfer(TransferLeaderRequest { epoch: None, ..request }),
            other => other,
        })
    }

    /// Starts the change, and waits for it as `patience` says. `late` begins the error after the timeout.
    pub async fn make(self, client: &mut Client, patience: WaitOptions, late: &str) -> anyhow::Result<Operation> {
        let repetition = self.repetition();
        let operation = self.start(client).await.map_err(describe_status)?;
        if patience.no_wait { Ok(operation) } else { wait(client, operation, repetition, patience.timeout, late).await }
    }
}

/// Returns the operation once it has succeeded. Until an upgrade is finalized, a new PD forgets it, and gets the
/// `repetition`.
async fn wait(
    client: &mut Client,
    mut operation: Operation,
    repetition: Option<Change>,
    timeout: Duration,
    late: &str,
) -> anyhow::Result<Operation> {
    let started = SystemClock.now();
    let progress = crate::progress::spinner(&operation.method);
    let mut has_warned = false;
    while operation.state() == OperationState::Running {
        let Operation { id, progress: waits_for, .. } = operation.clone();
        let left = timeout.saturating_sub(SystemClock.now().since(started));
        if left.is_zero() {
            bail!("{late} after {} s: {waits_for}. It goes on as operation {id}", timeout.as_secs_f64());
        }
        progress.set_message(waits_for);

        let request = WaitOperationRequest { id: id.clone(), wait: left.min(ROUND).try_into().ok() };
        let answer = match (client.wait_operation(request).await, &repetition) {
            (Err(status), Some(change)) if status.code() == Code::NotFound => change.clone().start(client).await,
            (answer, _) => answer.map(Response::into_inner),
        };
        match answer {
            Ok(current) => operation = current,
            // An error with a source is one of the connection, not the operation's outcome.
            Err(status) if status.code() == Code::Unavailable || std::error::Error::source(&status).is_some() => {
                operation.progress = format!("{:#}", describe_status(status));
                if !std::mem::replace(&mut has_warned, true) {
                    let advice = format!("`flaredb ctl operation wait {id}` works at any node");
                    progress.suspend(|| eprintln!("warning: {}; trying again. {advice}", operation.progress));
                }
                SystemClock.sleep(LOOK_AGAIN_AFTER).await;
            }
            Err(status) => return Err(describe_status(status)),
        }
    }
    Ok(operation)
}

const COLUMNS: &[Column<Operation>] = &[
    ("id", |operation| json!(operation.id)),
    ("method", |operation| json!(operation.method)),
    ("state", |operation| json!(state_name(operation.state().as_str_name(), "OPERATION_STATE_"))),
    ("started_at", |operation| json!(utc_text(operation.start_time))),
    ("ended_at", |operation| json!(utc_text(operation.end_time))),
    ("regions", |operation| json!(operation.region_ids)),
    ("backup", |operation| json!(operation.backup.as_ref().map(|backup| backup.id.to_string()))),
    ("progress", |operation| json!(operation.progress)),
    ("error", |operation| json!(operation.error.as_ref().map(|error| &error.message))),
];

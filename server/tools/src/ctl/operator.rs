//! The subcommands `ctl operator` and `ctl scheduler`.

use anyhow::Context;
use clap::Subcommand;
use platform::admin_api::{
    CancelOperatorRequest, ListOperatorsRequest, ListSchedulersRequest, Operator, UpdateSchedulerRequest, ms_of,
};
use serde_json::json;

use super::{Client, message, state_name};
use crate::output::{Column, Output, Table};

#[derive(Debug, Subcommand)]
pub(super) enum OperatorCommand {
    /// Lists the running operators, the changes that PD is making to regions.
    List {
        /// Also lists recently finished operators (PD's scheduling actions, such as replica moves), the latest first.
        #[arg(long)]
        all: bool,
        /// Lists only the operators (PD's scheduling actions) of this region.
        #[arg(long, value_name = "ID")]
        region: Option<u64>,
    },
    /// Shows one operator (a region change that PD has scheduled), running or finished.
    Show {
        /// The id of the operator (the region change), as `operator list` shows it.
        id: u64,
    },
    /// Cancels an operator (a region change in progress). Its completed steps are not undone.
    Cancel {
        /// The id of the operator (the region change), as `operator list` shows it.
        id: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum SchedulerCommand {
    /// Lists all schedulers.
    List,
    /// Enables a scheduler.
    Enable {
        /// The scheduler's name, as `scheduler list` shows it.
        name: String,
    },
    /// Disables a scheduler. The setting survives a change of the PD leader.
    Disable {
        /// The scheduler's name, as `scheduler list` shows it.
        name: String,
    },
}

pub(super) async fn run(client: &mut Client, verb: &OperatorCommand, output: Output) -> anyhow::Result<String> {
    let operator = match verb {
        OperatorCommand::List { all, region } => {
            let request = ListOperatorsRequest { include_ended: *all, region_id: region.unwrap_or(0), id: 0 };
            let listed = message(client.list_operators(request).await)?;
            return Ok(Table::of(&listed.operators, COLUMNS).render(output));
        }
        OperatorCommand::Show { id } => find(client, *id).await?.with_context(|| format!("no operator {id}"))?,
        OperatorCommand::Cancel { id } => message(client.cancel_operator(CancelOperatorRequest { id: *id }).await)?,
    };
    Ok(Table::of(&[operator], COLUMNS).render_one(output))
}

async fn find(client: &mut Client, id: u64) -> anyhow::Result<Option<Operator>> {
    let request = ListOperatorsRequest { id, ..ListOperatorsRequest::default() };
    Ok(message(client.list_operators(request).await)?.operators.into_iter().find(|operator| operator.id == id))
}

/// Renders the operators with these ids, as far as the present PD knows them.
pub(super) async fn show_operators(client: &mut Client, ids: &[u64], output: Output) -> anyhow::Result<String> {
    let mut found = Vec::new();
    for id in ids {
        found.extend(find(client, *id).await?);
    }
    Ok(Table::of(&found, COLUMNS).render(output))
}

const COLUMNS: &[Column<Operator>] = &[
    ("id", |op| json!(op.id)),
    ("region", |op| json!(op.region_id)),
    ("rule", |op| json!(op.rule)),
    ("state", |op| json!(state_name(op.state().as_str_name(), "OPERATOR_STATE_"))),
    ("age_ms", |op| json!(ms_of(op.duration.or(op.age)))),
    ("done", |op| json!(op.finished_steps)),
    ("steps", |op| json!(op.steps)),
    ("reason", |op| json!(op.reason)),
    ("outcome", |op| json!(op.outcome)),
];

pub(super) async fn run_scheduler(
    client: &mut Client,
    verb: &SchedulerCommand,
    output: Output,
) -> anyhow::Result<String> {
    if let SchedulerCommand::Enable { name } | SchedulerCommand::Disable { name } = verb {
        let enabled = Some(matches!(verb, SchedulerCommand::Enable { .. }));
        message(client.update_scheduler(UpdateSchedulerRequest { name: name.clone(), enabled }).await)?;
    }

    let mut table = Table::new(&["name", "enabled", "does"]);
    for scheduler in message(client.list_schedulers(ListSchedulersRequest {}).await)?.schedulers {
        table.row(vec![json!(scheduler.name), json!(scheduler.enabled), json!(scheduler.description)]);
    }
    Ok(table.render(output))
}

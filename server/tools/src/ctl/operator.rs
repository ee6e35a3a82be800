//! The subcommands `ctl operator` and `ctl scheduler`.

use anyhow::Context;
use clap::Subcommand;
use proto::wire::{CancelOperatorRequest, OperatorState, OperatorStatus, OperatorsRequest, SchedulersRequest};
use serde_json::json;

use super::{Client, describe_status};
use crate::output::{Output, Table};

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
    match verb {
        OperatorCommand::List { all, region } => {
            let request = OperatorsRequest { id: 0, finished: *all, region_id: region.unwrap_or(0) };
            let operators = client.list_operators(request).await.map_err(describe_status)?.into_inner().operators;
            Ok(operators_table(&operators).render(output))
        }
        OperatorCommand::Show { id } => {
            let operator = find(client, *id).await?;
            Ok(operators_table(&[operator]).render_one(output))
        }
        OperatorCommand::Cancel { id } => {
            let request = CancelOperatorRequest { id: *id };
            let ended = client.cancel_operator(request).await.map_err(describe_status)?.into_inner().operator;
            Ok(operators_table(&[ended.context("PD's answer names no operator")?]).render_one(output))
        }
    }
}

async fn find(client: &mut Client, id: u64) -> anyhow::Result<OperatorStatus> {
    let request = OperatorsRequest { id, finished: true, region_id: 0 };
    let found = client.list_operators(request).await.map_err(describe_status)?.into_inner().operators;
    found.into_iter().next().with_context(|| format!("no operator {id}"))
}

/// Fetches PD's operators (scheduled region changes) with these ids, and renders them as a table.
pub(super) async fn show_operators(client: &mut Client, ids: &[u64], output: Output) -> anyhow::Result<String> {
    let mut found = Vec::new();
    for id in ids {
        found.push(find(client, *id).await?);
    }
    Ok(operators_table(&found).render(output))
}

pub(super) fn operators_table(operators: &[OperatorStatus]) -> Table {
    let mut table = Table::new(&["id", "region", "rule", "state", "age_ms", "done", "steps", "reason", "outcome"]);
    for op in operators {
        let state = OperatorState::try_from(op.state).unwrap_or(OperatorState::Running).as_str_name();
        let age = if op.ran_ms > 0 { op.ran_ms } else { op.age_ms };
        table.row(vec![
            json!(op.id),
            json!(op.region_id),
            json!(op.rule),
            json!(state.trim_start_matches("OPERATOR_STATE_").to_lowercase()),
            json!(age),
            json!(op.done),
            json!(op.steps),
            json!(op.reason),
            json!(op.outcome),
        ]);
    }
    table
}

pub(super) async fn run_scheduler(
    client: &mut Client,
    verb: &SchedulerCommand,
    output: Output,
) -> anyhow::Result<String> {
    let (name, enabled) = match verb {
        SchedulerCommand::List => (String::new(), false),
        SchedulerCommand::Enable { name } => (name.clone(), true),
        SchedulerCommand::Disable { name } => (name.clone(), false),
    };
    let list =
        client.schedulers(SchedulersRequest { name, enabled }).await.map_err(describe_status)?.into_inner().schedulers;

    let mut table = Table::new(&["name", "enabled", "does"]);
    for scheduler in list {
        table.row(vec![json!(scheduler.name), json!(scheduler.enabled), json!(scheduler.does)]);
    }
    Ok(table.render(output))
}

//! The subcommand `ctl job`.

use clap::Subcommand;
use platform::admin_api::{Job, JobRequest, ListJobsRequest};
use serde_json::json;

use super::{Client, id_value, message, state_name, utc_text};
use crate::output::{Column, Output, Table};

#[derive(Debug, Subcommand)]
pub(super) enum JobCommand {
    /// Lists the jobs that are under way or paused.
    List {
        /// Also lists those that have ended recently.
        #[arg(long)]
        all: bool,
    },
    /// Stops a durable job at its position, until it is resumed.
    Pause {
        /// The job's id.
        id: u64,
    },
    /// Goes on with a paused job.
    Resume {
        /// The job's id.
        id: u64,
    },
    /// Ends a durable job. A recurring one runs again when it is next due.
    Cancel {
        /// The job's id.
        id: u64,
    },
}

pub(super) async fn run(client: &mut Client, verb: &JobCommand, output: Output) -> anyhow::Result<String> {
    let job = match *verb {
        JobCommand::List { all } => {
            let listed = message(client.list_jobs(ListJobsRequest { open_only: !all }).await)?;
            return Ok(Table::of(&listed.jobs, COLUMNS).render(output));
        }
        JobCommand::Pause { id } => client.pause_job(JobRequest { id }).await,
        JobCommand::Resume { id } => client.resume_job(JobRequest { id }).await,
        JobCommand::Cancel { id } => client.cancel_job(JobRequest { id }).await,
    };
    Ok(Table::of(&[message(job)?], COLUMNS).render_one(output))
}

const COLUMNS: &[Column<Job>] = &[
    ("id", |job| json!(job.id)),
    ("kind", |job| json!(job.kind)),
    ("state", |job| json!(state_name(job.state().as_str_name(), "JOB_STATE_"))),
    ("durable", |job| json!(job.durable)),
    ("store", |job| id_value(job.store_id)),
    ("database", |job| json!(job.database)),
    ("table", |job| json!(job.table)),
    ("index", |job| json!(job.index)),
    ("done", |job| json!(job.done)),
    ("unit", |job| json!(job.unit)),
    ("started_at", |job| json!(utc_text(job.start_time))),
    ("ended_at", |job| json!(utc_text(job.end_time))),
    ("error", |job| json!(job.last_error)),
];

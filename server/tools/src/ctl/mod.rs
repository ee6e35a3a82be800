//! `flaredb ctl`: inspects and changes the cluster through the public admin API of any node.
//!
//! A subcommand that changes the cluster waits for the outcome (`--no-wait` prints the planned operators instead), and
//! can be repeated.

mod check;
pub(crate) mod cluster;
mod encryption;
mod job;
mod login;
mod operation;
mod operator;
pub(crate) mod region;
mod stop;
pub(crate) mod store;
mod unsafe_recover;
mod verify;

use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use platform::{
    MESSAGE_BYTES_MAX,
    admin_api::{ProtoTime, admin_client::AdminClient},
};
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::{
    output::Output,
    remote::{EndpointOptions, describe_status},
    units::{DURATION_MAX, parse_duration},
};

/// The timeout of one call to a node.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// The polling interval while waiting for a change to complete.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Flags and subcommands of `flaredb ctl`.
#[derive(Args, Debug)]
pub struct CtlOptions {
    #[command(flatten)]
    remote: EndpointOptions,
    /// The output format.
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,
    #[command(subcommand)]
    verb: CtlCommand,
}

#[derive(Debug, Subcommand)]
enum CtlCommand {
    /// Shows the status of the cluster, waits until it is ready, or stops it.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Inspects and changes regions (key ranges) and their replicas.
    #[command(subcommand)]
    Region(region::RegionCommand),
    /// Inspects, drains and removes stores, and tells whether one may stop.
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Lists, awaits and cancels operations, the long changes that administrators have asked for.
    #[command(subcommand)]
    Operation(operation::OperationCommand),
    /// Lists, pauses, resumes and cancels background jobs.
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Lists and cancels operators, the changes that PD is making to regions.
    #[command(subcommand)]
    Operator(operator::OperatorCommand),
    /// Lists, enables and disables PD's automatic schedulers.
    #[command(subcommand)]
    Scheduler(operator::SchedulerCommand),
    /// Inspects the placement driver (PD).
    #[command(subcommand)]
    Pd(cluster::PdCommand),
    /// Checks the rows of tables against their indexes and constraints, while they are in use.
    Check(check::CheckOptions),
    /// Shows, rotates and retires the keys that encrypt the data directories.
    Encryption(encryption::EncryptionOptions),
    /// Sets the first SQL password, or restores access after a lock-out.
    #[command(subcommand)]
    Login(login::LoginCommand),
    /// Recovers regions that have permanently lost their quorum, using a surviving replica. Works on stopped nodes, and
    /// can lose data.
    #[command(subcommand)]
    UnsafeRecover(unsafe_recover::UnsafeRecoverCommand),
}

/// Flags that control how long a command waits for its change.
#[derive(Args, Clone, Copy, Debug)]
struct WaitOptions {
    /// Returns as soon as the change is planned, without waiting for it.
    #[arg(long)]
    no_wait: bool,
    /// The maximum time to wait. The change continues after the timeout.
    #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = parse_timeout)]
    timeout: Duration,
}

fn parse_timeout(text: &str) -> anyhow::Result<Duration> {
    parse_duration(text, Some("s"), Duration::ZERO..=DURATION_MAX)
}

pub(crate) type Client = AdminClient<Channel>;

/// Runs a `ctl` subcommand and returns the text to print.
pub async fn answer(options: &CtlOptions) -> anyhow::Result<String> {
    let remote = &options.remote;
    let mut client = connect(remote, Some(CALL_TIMEOUT))?;

    let output = options.output;
    let result = match &options.verb {
        CtlCommand::Cluster(verb) => cluster::run(&mut client, remote, verb, output).await,
        CtlCommand::Region(verb) => region::run(&mut client, remote, verb, output).await,
        CtlCommand::Store(verb) => store::run(&mut client, verb, output).await,
        CtlCommand::Operation(verb) => operation::run(&mut client, verb, output).await,
        CtlCommand::Job(verb) => job::run(&mut client, verb, output).await,
        CtlCommand::Operator(verb) => operator::run(&mut client, verb, output).await,
        CtlCommand::Scheduler(verb) => operator::run_scheduler(&mut client, verb, output).await,
        CtlCommand::Pd(cluster::PdCommand::Leader) => cluster::show_pd_leader(&mut client, output).await,
        CtlCommand::Check(check) => check::run(remote, check, output).await,
        CtlCommand::Encryption(options) => encryption::run(&mut client, remote, options, output).await,
        CtlCommand::Login(verb) => login::run(&mut client, verb, output).await,
        // Unsafe recovery works offline and calls no node.
        CtlCommand::UnsafeRecover(verb) => return unsafe_recover::run(verb, output),
    };

    match result {
        Ok(answer) => Ok(answer),
        Err(error) => Err(remote.explain(error).await),
    }
}

/// Returns a client whose calls fail after `timeout`.
fn connect(remote: &EndpointOptions, timeout: Option<Duration>) -> anyhow::Result<Client> {
    let channel = remote.channels()?.open(&remote.endpoint, timeout);
    let channel = channel.with_context(|| format!("--endpoint {:?} is not HOST:PORT", remote.endpoint))?;
    Ok(AdminClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
}

/// Returns the message of an answer.
pub(crate) fn message<T>(answer: Result<tonic::Response<T>, tonic::Status>) -> anyhow::Result<T> {
    answer.map(tonic::Response::into_inner).map_err(describe_status)
}

/// Returns an id, or null for 0.
fn id_value(id: u64) -> Value {
    json!((id != 0).then_some(id))
}

/// Returns the name of an enum's value without its `prefix`, such as `up` for `STORE_STATE_UP`.
fn state_name(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase()
}

fn utc_text(time: Option<ProtoTime>) -> Option<String> {
    Some(humantime::format_rfc3339_seconds(time?.try_into().ok()?).to_string())
}

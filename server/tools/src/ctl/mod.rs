//! `flaredb ctl`: inspects and changes the cluster through any node, which forwards changes to PD.
//!
//! A subcommand that changes the cluster waits for the outcome (`--no-wait` prints the planned operators instead), and
//! can be repeated.

mod check;
pub(crate) mod cluster;
mod encryption;
mod login;
mod operator;
pub(crate) mod region;
pub(crate) mod store;
mod unsafe_recover;
mod verify;

use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use kv::Clock;
use platform::{MESSAGE_BYTES_MAX, clock::SystemClock, stubs::admin_client::AdminClient};
use proto::wire::{OperatorState, OperatorStatus, OperatorsRequest, Peer};
use raftstore::MonotonicClock;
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
/// The initial interval for polling whether a region change has finished: about the duration of a split or a leader
/// transfer. The interval doubles with each poll, up to `LOOK_AGAIN_AFTER`.
const LOOK_FIRST_AFTER: Duration = Duration::from_millis(10);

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
    /// Shows the status of the cluster, or waits until it is ready.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Inspects and changes regions (key ranges) and their replicas.
    #[command(subcommand)]
    Region(region::RegionCommand),
    /// Inspects, drains and removes stores.
    #[command(subcommand)]
    Store(store::StoreCommand),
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

type Client = AdminClient<Channel>;

/// Runs a `ctl` subcommand and returns the text to print.
pub async fn answer(options: &CtlOptions) -> anyhow::Result<String> {
    let remote = &options.remote;
    let channel = remote.channels()?.open(&remote.endpoint, Some(CALL_TIMEOUT));
    let channel = channel.with_context(|| format!("--endpoint {:?} is not HOST:PORT", remote.endpoint))?;
    let mut client = AdminClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);

    let output = options.output;
    let result = match &options.verb {
        CtlCommand::Cluster(verb) => cluster::run(&mut client, remote, verb, output).await,
        CtlCommand::Region(verb) => region::run(&mut client, verb, output).await,
        CtlCommand::Store(verb) => store::run(&mut client, verb, output).await,
        CtlCommand::Operator(verb) => operator::run(&mut client, verb, output).await,
        CtlCommand::Scheduler(verb) => operator::run_scheduler(&mut client, verb, output).await,
        CtlCommand::Pd(verb) => cluster::run_pd(&mut client, verb, output).await,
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

/// Waits until these operators (PD's region changes) have finished, and fails if one did not succeed. Returns `None` if
/// the PD leader has changed, because the new leader does not know them.
async fn wait_for_operators(
    client: &mut Client,
    ids: &[u64],
    patience: WaitOptions,
) -> anyhow::Result<Option<Vec<OperatorStatus>>> {
    let started = SystemClock.now();
    let mut done = Vec::new();
    for &id in ids {
        match wait_for_operator(client, id, started, patience).await? {
            Some(status) => done.push(status),
            None => return Ok(None),
        }
    }
    Ok(Some(done))
}

async fn wait_for_operator(
    client: &mut Client,
    id: u64,
    started: raftstore::Instant,
    patience: WaitOptions,
) -> anyhow::Result<Option<OperatorStatus>> {
    let mut backoff = kv::Backoff::new(LOOK_FIRST_AFTER, LOOK_AGAIN_AFTER);
    let progress = crate::progress::spinner(&format!("operator {id}"));
    loop {
        let request = OperatorsRequest { id, finished: true, region_id: 0 };
        // A call can fail while PD's leadership moves; the next call reaches the new leader.
        let operator = client.list_operators(request).await.map(|r| r.into_inner().operators.into_iter().next());
        let state = |s: &OperatorStatus| OperatorState::try_from(s.state).unwrap_or(OperatorState::Running);
        let status_text = match operator {
            Ok(Some(status)) if state(&status) == OperatorState::Done => return Ok(Some(status)),
            Ok(Some(status)) if state(&status) != OperatorState::Running => {
                let ended = state(&status).as_str_name().trim_start_matches("OPERATOR_STATE_").to_lowercase();
                anyhow::bail!("operator {id} on region {} {ended}: {}", status.region_id, status.outcome)
            }
            Ok(Some(status)) => {
                let next = status.steps.get(status.done as usize).cloned().unwrap_or_default();
                let reason = if status.outcome.is_empty() { String::new() } else { format!(" ({})", status.outcome) };
                format!("it is at: {next}{reason}")
            }
            // PD does not know this scheduling operator. Operators exist only in the memory of the PD leader that
            // created them.
            Ok(None) => return Ok(None),
            Err(status) => describe_status(status).to_string(),
        };

        if SystemClock.now().since(started) >= patience.timeout {
            anyhow::bail!("operator {id} still runs after {} s: {status_text}", patience.timeout.as_secs_f64());
        }

        progress.set_message(status_text);
        SystemClock.sleep(backoff.next_pause()).await;
    }
}

fn leader_value(peer: Option<&Peer>) -> Value {
    peer.filter(|p| p.store_id != 0).map_or(Value::Null, |p| json!(p.store_id))
}
fn hex(key: &[u8]) -> String {
    hex::encode(key)
}

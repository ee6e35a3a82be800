//! `flaredb debug bundle`: collects the information that a maintainer needs to diagnose a cluster into one archive.
//!
//! The archive holds no secrets, keys, rows or statements. Region boundaries are reduced to their table and index ids.

use std::{collections::BTreeMap, fs::File, path::PathBuf, time::Duration};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use futures::future::join_all;
use kv::Clock;
use platform::{
    MESSAGE_BYTES_MAX,
    admin_api::{
        GetClusterRequest, ListOperatorsRequest, ListRegionsRequest, Operator, Region, Replica, StoreState,
        admin_client::AdminClient, ms_of,
    },
    clock::SystemClock,
    stubs::admin_client::AdminClient as InternalClient,
};
use proto::{keyspace::PREFIX_LEN, wire::DiagnoseRequest};
use serde_json::{Value, json};

use crate::{
    ctl,
    output::{Output, Table},
    remote::{EndpointOptions, describe_status},
};

/// The timeout of one call to a node. It is long enough for the node to report by itself that it cannot reach PD. Calls
/// that time out are listed in the bundle's `errors.txt`.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Flags and verbs of `flaredb debug`.
#[derive(Args, Debug)]
pub struct DebugOptions {
    #[command(flatten)]
    remote: EndpointOptions,
    #[command(subcommand)]
    verb: DebugCommand,
}

#[derive(Debug, Subcommand)]
enum DebugCommand {
    /// Collects the state, metrics and recent log of all nodes into one archive, without secrets or rows.
    Bundle {
        /// The archive to write. It must not exist.
        #[arg(long, value_name = "FILE.tar.zst", default_value = "flaredb-debug.tar.zst")]
        out: PathBuf,
    },
}

/// The files of the archive by path, and the parts that could not be collected.
#[derive(Default)]
struct Bundle {
    files: BTreeMap<String, String>,
    errors: Vec<String>,
}

/// Runs `debug bundle`. Nodes that do not answer are listed in the archive. Fails if nothing could be collected.
pub async fn run(options: DebugOptions) -> anyhow::Result<String> {
    let remote = &options.remote;
    let DebugCommand::Bundle { out } = &options.verb;
    ensure!(!out.exists(), "{} exists already", out.display());

    let channels = remote.channels()?;
    let connect = |address: &str| channels.open(address, Some(CALL_TIMEOUT));
    let mut client = AdminClient::new(connect(&remote.endpoint)?).max_decoding_message_size(MESSAGE_BYTES_MAX);

    let mut bundle = Bundle::default();
    let nodes = match bundle.add_cluster(&mut client).await {
        Ok(nodes) => nodes,
        Err(error) => {
            bundle.errors.push(format!("cluster: {:#}", remote.explain(error).await));
            vec![("endpoint".to_owned(), remote.endpoint.clone())]
        }
    };

    let diagnose = async |address: &str| {
        let mut client = InternalClient::new(connect(address)?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        anyhow::Ok(client.diagnose(DiagnoseRequest {}).await.map_err(describe_status)?)
    };
    let answers = join_all(nodes.iter().map(|(_, address)| diagnose(address))).await;
    for ((name, address), answer) in nodes.iter().zip(answers) {
        match answer {
            Ok(answer) => {
                let files = answer.into_inner().files.into_iter();
                bundle.files.extend(files.map(|(file, text)| (format!("nodes/{name}/{file}"), text)));
            }
            Err(error) => bundle.errors.push(format!("{name} ({address}): {error:#}")),
        }
    }

    let errors: String = bundle.errors.iter().map(|error| format!("missing: {error}\n")).collect();
    ensure!(!bundle.files.is_empty(), "nothing could be collected\n{}", errors.trim_end());

    bundle.files.insert("errors.txt".to_owned(), errors.clone());
    bundle.write(File::create_new(out)?).with_context(|| format!("{} cannot be written", out.display()))?;
    Ok(format!("{errors}{} files written to {}\n", bundle.files.len(), out.display()))
}

impl Bundle {
    /// Adds PD's lists of stores, regions and operators to the debug bundle. Returns the cluster's current stores, each
    /// as (name of its folder in the bundle, gRPC address).
    async fn add_cluster(&mut self, client: &mut ctl::Client) -> anyhow::Result<Vec<(String, String)>> {
        let status = ctl::message(client.get_cluster(GetClusterRequest {}).await)?;
        let regions = ctl::region::scan(client, ListRegionsRequest::default()).await?;
        let request = ListOperatorsRequest { include_ended: true, ..ListOperatorsRequest::default() };
        let operators = ctl::message(client.list_operators(request).await)?.operators;

        let files = [
            ("status", ctl::cluster::render_last_status(&status, Output::Json)),
            ("stores", Table::of(&status.stores, ctl::store::COLUMNS).render(Output::Json)),
            ("regions", format!("{:#}\n", Value::from_iter(regions.iter().map(region_json)))),
            ("operators", format!("{:#}\n", Value::from_iter(operators.iter().map(operator_json)))),
        ];
        self.files.extend(files.map(|(name, text)| (format!("cluster/{name}.json"), text)));

        // A store that was replaced has no address any more.
        let members =
            status.stores.into_iter().filter(|store| store.state() != StoreState::Removed && !store.address.is_empty());
        Ok(members.map(|store| (format!("store-{}", store.id), store.address)).collect())
    }

    fn write(&self, file: File) -> std::io::Result<()> {
        let mut archive = tar::Builder::new(zstd::Encoder::new(file, 0)?);
        for (path, text) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_mtime(SystemClock.wall_ms() / 1000);
            archive.append_data(&mut header, format!("flaredb-debug/{path}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish().map(drop)
    }
}

/// A region as JSON. Its start key is cut after the ids of keyspace, table and index, because the rest is a row's key.
pub fn region_json(region: &Region) -> Value {
    let replica = |replica: &Replica| json!({"id": replica.id, "store": replica.store_id, "role": replica.role().as_str_name(), "entries_behind": replica.entries_behind});
    json!({
        "id": region.id,
        "start_prefix": region.start_key.get(..2 * PREFIX_LEN).unwrap_or(&region.start_key),
        "epoch": ctl::region::epoch_text(region.epoch),
        "peers": Value::from_iter(region.replicas.iter().map(replica)),
        "leader_store": region.leader_store_id,
        "term": region.term,
        "applied_index": region.applied_index,
        "committed_index": region.committed_index,
        "approximate_bytes": region.approximate_bytes,
        "requests_per_s": ctl::region::requests_per_second(region.load),
        "violations": region.violations,
        "is_held": region.hold.is_some(),
    })
}

/// Converts a PD operator (a region change) to JSON, without its descriptions, which may contain split keys.
fn operator_json(operator: &Operator) -> Value {
    json!({
        "id": operator.id,
        "region": operator.region_id,
        "rule": operator.rule,
        "state": operator.state().as_str_name(),
        "steps": operator.steps.len(),
        "steps_done": operator.finished_steps,
        "age_ms": ms_of(operator.age),
        "ran_ms": ms_of(operator.duration),
    })
}

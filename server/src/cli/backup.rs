//! `flaredb backup` and `flaredb restore`.

use anyhow::Context;
use clap::{Args, Subcommand};
use platform::stubs::admin_client::AdminClient;
use proto::{Timestamp, wire::ClusterStatusRequest};
use serde_json::{Value, json};
use tools::{
    output::{Output, Table},
    remote::{EndpointOptions, said},
};

use crate::backup::{
    Nodes, Storage,
    format::Manifest,
    {self},
};

const COLUMNS: [&str; 5] = ["id", "snapshot_at", "files", "keys", "bytes"];

/// Flags and verbs of `flaredb backup`.
#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub struct BackupOptions {
    /// Where to store the backup: a local DIR, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. Unchanged
    /// files of earlier backups there are reused.
    #[arg(long, value_name = "PLACE", required = true)]
    to: Option<String>,
    /// Runs at full speed, instead of slowing down while SQL clients are busy.
    #[arg(long)]
    full_speed: bool,
    #[command(flatten)]
    remote: EndpointOptions,
    /// The output format.
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,
    #[command(subcommand)]
    verb: Option<BackupCommand>,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Reads all files of a backup and checks them. Needs no cluster.
    Verify(Source),
    /// Lists the backups in a location, oldest first. Needs no cluster.
    List {
        /// The backup location, as given to `backup --to`.
        #[arg(long, value_name = "PLACE")]
        from: String,
    },
}

#[derive(Args, Debug)]
struct Source {
    /// The backup location, as given to `backup --to`.
    #[arg(long, value_name = "PLACE")]
    from: String,
    /// The id of the backup [default: the newest]
    #[arg(long)]
    id: Option<u64>,
}

/// Flags of `flaredb restore`.
#[derive(Args, Debug)]
pub struct RestoreOptions {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    remote: EndpointOptions,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

impl Source {
    async fn open(&self) -> anyhow::Result<(Manifest, Storage)> {
        let storage = Storage::open(&self.from, false)?;
        Ok((storage.manifest(self.id).await?, storage))
    }
}

async fn nodes(remote: &EndpointOptions) -> anyhow::Result<Nodes> {
    let channels = remote.channels()?;
    let channel = channels.to(&remote.endpoint.as_str().into()).context("--endpoint is not HOST:PORT")?;
    match AdminClient::new(channel).cluster_status(ClusterStatusRequest {}).await {
        Ok(status) => Nodes::new(&channels, &remote.endpoint, status.get_ref()),
        Err(status) => Err(remote.explain(said(status)).await),
    }
}

fn row(manifest: &Manifest) -> Vec<Value> {
    let at = time::OffsetDateTime::from_unix_timestamp((Timestamp(manifest.id).physical_ms() / 1000) as i64).ok();
    vec![
        // The id is a string, because many JSON parsers round numbers of this size.
        json!(manifest.id.to_string()),
        json!(at.map(|at| format!("{}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second()))),
        json!(manifest.all_files().count()),
        json!(manifest.all_files().map(|file| file.rows).fold(0, u64::saturating_add)),
        json!(manifest.all_files().map(|file| file.bytes).fold(0, u64::saturating_add)),
    ]
}

fn report(manifest: &Manifest, column: &'static str, value: Value, output: Output) -> String {
    let mut table = Table::new(&[&COLUMNS[..], &[column]].concat());
    table.row([row(manifest), vec![value]].concat());
    table.render_one(output)
}

/// Takes, verifies or lists backups.
pub async fn run(options: BackupOptions) -> anyhow::Result<String> {
    match &options.verb {
        None => {
            let nodes = nodes(&options.remote).await?;
            let storage = Storage::open(&options.to.context("--to is missing")?, true)?;
            let (manifest, written) = backup::take(&nodes, &storage, options.full_speed).await?;
            Ok(report(&manifest, "new_bytes", json!(written), options.output))
        }
        Some(BackupCommand::Verify(source)) => {
            let (manifest, storage) = source.open().await?;
            backup::verify(&storage, &manifest).await?;
            Ok(report(&manifest, "outcome", json!("verified"), options.output))
        }
        Some(BackupCommand::List { from }) => {
            let (storage, mut table) = (Storage::open(from, false)?, Table::new(&COLUMNS));
            for id in storage.ids().await? {
                table.row(row(&storage.manifest(Some(id)).await?));
            }
            Ok(table.render(options.output))
        }
    }
}

/// Restores a backup.
pub async fn restore(options: RestoreOptions) -> anyhow::Result<String> {
    let (manifest, storage) = options.source.open().await?;
    let restored = backup::restore(&nodes(&options.remote).await?, &storage, &manifest).await?;
    Ok(report(
        &manifest,
        "outcome",
        json!(if restored { "restored" } else { "restored before, nothing was changed" }),
        options.output,
    ))
}

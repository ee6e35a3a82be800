//! `flaredb fork`: turns the copy of a data directory into a node of a new cluster. It contacts no node.
//! [`node::founding::fork`] has the design.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context, ensure};
use clap::{Args, builder::NonEmptyStringValueParser};
use node::identity::Identity;
use platform::data_dir::DataDir;
use proto::wire::{Build, StoreIdentity};
use raftstore::engine::{
    DamageDetection,
    ledger::SyncLedger,
    rocks::{RocksEngine, RocksOptions},
};

use crate::encryption_key::EncryptionKeyOptions;

/// Flags of `flaredb fork`.
#[derive(Args, Debug)]
pub struct ForkOptions {
    /// The copy of a node's data directory. It can never return to its original cluster.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The name of the new cluster. Give all its copies the same one, and use it for no other fork of the original.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    key: EncryptionKeyOptions,
}

/// Forks the directory, and prints the new cluster's id. May be repeated, also after a crash. Fails if a node runs on
/// the directory, or if it has no store of a cluster.
pub fn run(options: &ForkOptions) -> anyhow::Result<()> {
    let ForkOptions { data_dir: path, name, key } = options;
    // Checked first, because `DataDir::open` would create a missing directory.
    ensure!(path.join("state").is_dir(), "{} is no data directory of a node", path.display());
    let data_dir = DataDir::open(path, &Build::current(), key.source()?.as_ref())
        .context("the node must be stopped, and of this release and key")?;

    // With the ledger, an incomplete copy is refused before RocksDB's recovery can hide what it lacks.
    let ledger_path = data_dir.sync_ledger();
    let is_ledger_lost = SyncLedger::is_lost(&ledger_path).context("the sync ledger cannot be read")?;
    ensure!(!is_ledger_lost, "{} is damaged or missing: copy the directory again", ledger_path.display());

    let ledger = Arc::new(SyncLedger::open(&ledger_path).context("the sync ledger cannot be opened")?);
    let detection = DamageDetection { ledger: Some(ledger.clone()), ..DamageDetection::default() };
    let engine =
        RocksEngine::open_checked(&data_dir.state(), RocksOptions::default(), detection, data_dir.encryption())
            .with_context(|| format!("the store in {} cannot be opened", path.display()))?;

    let no_store = || format!("{} has no store of a cluster yet, so the fork does not need it", path.display());
    let mut identity = Identity::look(Arc::new(engine))?.with_context(no_store)?;
    let store = identity.store.with_context(no_store)?;
    identity.fork(name)?;

    // A store that replaces this one after damage finds its cluster by this file.
    let copy = identity.copy()?.with_context(no_store)?;
    data_dir.write_identity(&StoreIdentity { version: Some(data_dir.version()?), ..copy })?;
    ledger.sync().context("the sync ledger cannot be synced")?;

    let cluster = identity.cluster().with_context(no_store)?;
    println!("Store {} belongs to the fork \"{name}\", whose cluster id is {:016x}.", store.0, cluster.0);
    println!("Fork the other copies with the same name. Then start them all with a --join list of all copies.");
    Ok(())
}

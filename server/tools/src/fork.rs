//! `flaredb fork`: turns the copy of a data directory into a node of a new cluster. It contacts no node.
//! [`node::founding::fork`] has the design.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, builder::NonEmptyStringValueParser};
use proto::wire::StoreIdentity;

use crate::{encryption_key::EncryptionKeyOptions, offline_store::OfflineStore};

/// Flags of `flaredb fork`.
#[derive(Args, Debug)]
pub struct ForkOptions {
    /// The copy of a node's data directory. It can never return to its original cluster.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The name of the new cluster. Give all its copies the same one, and use it for no other fork of the original.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Forks the directory even if its store last ran in this very place. That takes it out of its cluster for good.
    #[arg(long)]
    in_place: bool,
    #[command(flatten)]
    key: EncryptionKeyOptions,
}

/// Forks the directory, gives it data keys of its own if it is encrypted, and prints the new cluster's id. May be
/// repeated, also after a crash. Fails if a node runs on the directory, if it has no store of a cluster, or if it may
/// be the original.
pub fn run(options: &ForkOptions) -> anyhow::Result<()> {
    let ForkOptions { data_dir: path, name, in_place, key } = options;
    let mut store = OfflineStore::open(path, key)?;
    let id = store.id.0;

    let may_be_original = store.identity.may_be_original(&store.data_dir.location()?)?;
    ensure!(
        *in_place || !may_be_original || store.identity.is_in_fork(name),
        "{} may be the original directory of store {id}, which a fork takes out of its cluster for good. Fork a copy, \
         or give --in-place if you mean this one",
        path.display()
    );

    // The keys come first, so that a directory with the fork's name has its own.
    if !store.identity.is_in_fork(name) && !store.replace_data_keys().context("the data keys cannot be replaced")? {
        eprintln!(
            "warning: some files of store {id} still need a data key of the original. Once the fork runs, use \
             `flaredb ctl encryption retire-data-keys`"
        );
    }
    store.identity.fork(name)?;

    // A store that replaces this one after damage finds its cluster by this file.
    let copy = store.identity.copy()?.context("the store has no cluster")?;
    store.data_dir.write_identity(&StoreIdentity { version: Some(store.data_dir.version()?), ..copy })?;
    let cluster = store.identity.cluster().context("the store has no cluster")?;
    store.close()?;

    println!("Store {id} belongs to the fork \"{name}\", whose cluster id is {:016x}.", cluster.0);
    println!("Fork the other copies with the same name. Then start them all with a --join list of all copies.");
    println!("Its cron jobs and row-level TTL will be paused, and its subscriptions disabled.");
    println!("To resume the jobs: SELECT flaredb.resume_jobs();");
    Ok(())
}

//! Opens the store of a stopped node, for the commands that change its identity.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, ensure};
use clap::Args;
use node::identity::Identity;
use platform::data_dir::DataDir;
use proto::{StoreId, wire::Build};
use raftstore::{
    engine::{
        DamageDetection,
        ledger::SyncLedger,
        rocks::{RocksEngine, RocksOptions},
    },
    log::FileLog,
};

use crate::encryption_key::EncryptionKeyOptions;

/// The store in a data directory that no node runs on.
pub(crate) struct OfflineStore {
    pub id: StoreId,
    pub identity: Identity,
    engine: Arc<RocksEngine>,
    ledger: Arc<SyncLedger>,
    /// It is last, so that the directory stays locked until the engine is closed.
    pub data_dir: DataDir,
}

impl OfflineStore {
    /// Fails if a node runs on the directory, or if it has no store of a cluster.
    pub(crate) fn open(path: &Path, key: &EncryptionKeyOptions) -> anyhow::Result<OfflineStore> {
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

        let no_store = || format!("{} has no store of a cluster yet, so it does not need this command", path.display());
        let engine = Arc::new(engine);
        let identity = Identity::look(engine.clone())?.with_context(no_store)?;
        let id = identity.store.with_context(no_store)?;
        Ok(OfflineStore { id, identity, engine, ledger, data_dir })
    }

    /// Writes an encrypted store again under a new data key, and deletes the old keys. Returns false if one must stay,
    /// for a snapshot in transit or for a damaged store that was set aside. May be repeated after a crash.
    pub(crate) fn replace_data_keys(&self) -> anyhow::Result<bool> {
        let Some(key_file) = self.data_dir.key_file() else { return Ok(true) };
        let detection = DamageDetection { ledger: Some(self.ledger.clone()), ..DamageDetection::default() };
        let log = FileLog::open_checked(&self.data_dir.log(), detection, self.data_dir.encryption())?;

        key_file.add_data_key()?;
        self.engine.renew_logs_and_metadata()?;
        if !self.data_dir.quarantined_stores().is_empty() {
            return Ok(false);
        }

        // Compactions that RocksDB has begun under the old key must end before its files are listed.
        self.engine.wait_for_compactions()?;
        self.engine.rewrite_tables_older_than(key_file.data_keys().current_id(), usize::MAX)?;
        self.engine.wait_for_compactions()?;
        ensure!(!self.engine.has_background_errors(), "a compaction has failed: the disk may be full or damaged");

        key_file.delete_unused_keys(&self.engine, &log)?;
        Ok(key_file.data_keys().list().count() == 1)
    }

    /// Records that the changes are on disk.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        self.ledger.sync().context("the sync ledger cannot be synced")
    }
}

/// Flags of `flaredb confirm-move`.
#[derive(Args, Debug)]
pub struct ConfirmMoveOptions {
    /// The node's data directory, in its new place.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    key: EncryptionKeyOptions,
}

/// Runs `flaredb confirm-move`, which lets the directory's next start take the store to another address.
pub fn confirm_move(options: &ConfirmMoveOptions) -> anyhow::Result<()> {
    let store = OfflineStore::open(&options.data_dir, &options.key)?;
    store.identity.confirm_move(&store.data_dir.location()?)?;

    let id = store.id.0;
    store.close()?;
    println!("Store {id} may start from this directory at another address. Never start its old directory again.");
    Ok(())
}

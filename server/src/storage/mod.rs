//! A node's files: opens the engines, watches them for damage, and restarts the process to replace a damaged store.
//!
//! ```text
//!   bad table file ─► the store serves on, and repairs it ─► restart, which drops the file
//!   bad checksum ─► the store serves on, without leaders ─► PD allows it ─┐
//!        └─ a write or the start fails ─► restart without compactions     │
//!                                              └─ fails again ────────────┼─► restart with an empty store
//!   lost synced writes ───────────────────────────────────────────────────┘
//! ```
//!
//! A store that no other can replace keeps its files. It serves on after a bad checksum, and otherwise ends with exit
//! code 74. `docs/operate/damaged-files.md` describes this for operators, and [`node::replacement`] has the cluster's
//! side. An I/O error is no damage ([`io_errors`]), and a store that was set aside may return ([`set_aside`]).

pub mod io_errors;
mod keys;
mod scrubber;
pub mod set_aside;

use std::{
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::Context;
use kv::Clock;
use node::{Node, StartError, identity::Identity, replacement};
use parking_lot::Mutex;
use platform::{
    clock::SystemClock,
    data_dir::{DataDir, quarantine},
};
use proto::wire::StoreIdentity;
use raftstore::{
    BootError,
    damage::{Damage, DamageSlot, Severity},
    driver::tasks::TaskRegistry,
    engine::{DamageDetection, EngineError, ledger::SyncLedger, rocks::RocksEngine},
    log::FileLog,
};
use tokio::sync::watch;
use uuid::Uuid;

use crate::{config::NodeSettings, process::Server};
pub use scrubber::{ScrubPace, Scrubber};

/// The exit code after a disk failure, when acknowledged data may be missing: EX_IOERR of sysexits.
const DISK_FAILED: i32 = 74;
/// The environment variable in which a process tells its restarted self of a bad checksum.
const KNOWN_DAMAGE: &str = "FLAREDB_BAD_CHECKSUM";
/// How often the node looks for damage that makes it restart.
const DAMAGE_POLL: Duration = Duration::from_millis(200);
/// How often the sync ledger and the copy of the store's identity are made durable.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);

/// The locked data directory and its open engines.
pub struct Storage {
    /// The data directory.
    pub data_dir: Arc<DataDir>,
    /// The state engine.
    pub engine: Arc<RocksEngine>,
    /// The Raft log.
    pub log: Arc<FileLog>,
    /// The damage that this process has found.
    pub damage: Arc<DamageSlot>,
    /// Verifies the files in the background.
    pub scrubber: Scrubber,
    ledger: Arc<SyncLedger>,
    /// Locked while a data key is added, and for each step of a retirement.
    key_change: Mutex<()>,
    /// Set to the reason when the store's threads have stopped at damage.
    failure: watch::Sender<Option<String>>,
    /// Set to the reason when they have stopped at an I/O error that may pass.
    io_failure: watch::Sender<Option<String>>,
}

/// Why a process must start again.
#[derive(Debug)]
pub enum Restart {
    /// A write or the start has failed, perhaps because a compaction has met a bad checksum.
    WithoutCompactions(String),
    /// A damaged table file is repaired, and can be dropped only while the database is closed.
    WithoutRepairedTable,
    /// The store must be replaced by an empty one.
    WithEmptyStore(String),
    /// Like `WithEmptyStore`, but the store is put back if it turns out to be sound before its successor is registered.
    WithStandIn(String),
    /// The store with this id, which was set aside, is sound.
    WithPredecessor(u64),
    /// An I/O error has stopped the store or its start.
    AfterIoError(String),
    /// An engine could not be opened, although no read of its files fails now.
    AfterUnexplainedFailure {
        /// The engine's error.
        reason: String,
        /// How many starts in a row have failed in this way.
        failures: u32,
    },
}

impl Storage {
    /// Opens the engines in a locked data directory. See [`Restart::after_failed_start`] for its errors.
    pub fn open(data_dir: Arc<DataDir>, settings: &NodeSettings, tasks: &Arc<TaskRegistry>) -> anyhow::Result<Storage> {
        data_dir.put_back_if_marked()?;
        data_dir.quarantine_if_marked()?;
        let path = data_dir.sync_ledger();
        // Without its ledger a store cannot tell whether it has lost writes, so it must not vote. A single node has no
        // better copy, and goes on.
        let has_peers = |identity: StoreIdentity| identity.store_id != 0 && replacement::can_be_replaced(&identity);
        let identity_copy = quarantine::try_read_identity(data_dir.path())?;
        if identity_copy.clone().is_some_and(has_peers)
            && SyncLedger::is_lost(&path).with_context(|| format!("{} cannot be read", path.display()))?
        {
            let error = EngineError::Corrupt(format!("{} is damaged or missing", path.display()));
            return Err(StartError::Boot(error.into()).into());
        }
        let ledger = Arc::new(SyncLedger::open(&path).with_context(|| format!("{} cannot be opened", path.display()))?);

        let damage = Arc::<DamageSlot>::default();
        if let Ok(reason) = std::env::var(KNOWN_DAMAGE) {
            damage.report(Severity::BadTable, &reason);
        }
        let integrity = DamageDetection { ledger: Some(ledger.clone()), damage: damage.clone() };

        let options = settings.memory.rocks();
        let open = || {
            let engine = Arc::new(RocksEngine::open_checked(
                &data_dir.state(),
                options,
                integrity.clone(),
                data_dir.encryption(),
            )?);
            let log = Arc::new(FileLog::open_checked(&data_dir.log(), integrity, data_dir.encryption())?);
            restore_identity(identity_copy, &engine)?;
            Ok::<_, BootError>((engine, log))
        };
        let (engine, log) = open().map_err(StartError::Boot)?;

        let scrubber = Scrubber::start(&engine, ledger.clone(), damage.clone(), settings.scrub_pace, tasks)
            .context("starting the scrubber's thread")?;
        Ok(Storage {
            data_dir,
            engine,
            log,
            damage,
            scrubber,
            ledger,
            key_change: Mutex::default(),
            failure: watch::Sender::new(None),
            io_failure: watch::Sender::new(None),
        })
    }

    /// Returns the callback for a failure of the store's threads. It ends the process at once, unless damage is known
    /// or a read has failed.
    pub fn failure_callback(&self) -> Arc<dyn Fn(String) + Send + Sync> {
        let damage = self.damage.clone();
        let failure = self.failure.clone();
        let io_failure = self.io_failure.clone();
        let engine = self.engine.clone();
        let ledger = self.ledger.clone();
        let directory = self.data_dir.path().to_owned();
        Arc::new(move |reason| {
            if !damage.is_set() {
                if !io_errors::explains_failure(&engine, &ledger, &directory) {
                    exit_on_disk_failure(&reason);
                }
                io_failure.send_replace(Some(reason));
                return;
            }
            failure.send_replace(Some(reason));
        })
    }

    /// Completes when damage makes the process restart. The flag tells whether the node may drain first.
    pub async fn restart_needed(&self) -> (Restart, bool) {
        loop {
            if let Some(reason) = self.io_failure.borrow().clone() {
                return (Restart::AfterIoError(reason), false);
            }

            let failure = self.failure.borrow().clone();
            if let Some(Damage { severity, reason, blocks_apply }) = self.damage.get() {
                let may_drain = severity != Severity::LostWrites && failure.is_none();
                match (severity, failure) {
                    (Severity::RepairedTable, _) => return (Restart::WithoutRepairedTable, may_drain),
                    (Severity::BadTable | Severity::BadChecksum, None) => {}
                    (Severity::BadTable | Severity::BadChecksum, _) if are_compactions_enabled() => {
                        return (Restart::WithoutCompactions(reason), false);
                    }
                    // The failure has another cause, such as a full disk, which is no reason to give up the data.
                    (Severity::BadTable | Severity::BadChecksum, Some(failure)) if !blocks_apply => {
                        exit_on_disk_failure(&failure)
                    }
                    _ => return (Restart::WithEmptyStore(reason), may_drain),
                }
            }
            SystemClock.sleep(DAMAGE_POLL).await;
        }
    }

    /// Brings the copy of the store's identity up to date. `last` is what the previous call has written.
    fn update_identity_copy(&self, node: &Node, last: &mut Option<StoreIdentity>) -> anyhow::Result<()> {
        // A damaged store may fail to read its identity, and then needs the last copy.
        if let Ok(Some(identity)) = node.identity()
            && last.as_ref() != Some(&identity)
        {
            self.data_dir.write_identity(&identity)?;
            *last = Some(identity);
        }
        Ok(())
    }
}

/// Returns whether this process runs compactions: it does not follow one that has failed at a bad checksum.
fn are_compactions_enabled() -> bool {
    std::env::var_os(KNOWN_DAMAGE).is_none()
}

/// Gives an empty store the identity that its damaged predecessor has left. Fails if the store should not be empty.
fn restore_identity(copy: Option<StoreIdentity>, engine: &Arc<RocksEngine>) -> Result<(), EngineError> {
    let Some(copy) = copy else { return Ok(()) };
    if copy.store_id == 0 {
        tracing::warn!(
            predecessors = ?copy.predecessors,
            "this node replaces a damaged store: it waits until the other nodes have a quorum"
        );
    }

    match (Identity::look(engine.clone())?, copy.store_id) {
        (Some(_), _) => Ok(()),
        (None, 0) => Identity::create_successor(&**engine, Uuid::new_v4().into_bytes(), &copy),
        (None, store) => Err(EngineError::Corrupt(format!("the state of store {store} is missing"))),
    }
}

/// Keeps the ledger and the copy of the identity durable. Runs until the server is dropped.
pub async fn keep_up(server: Weak<Server>) {
    let mut identity = None;
    loop {
        let Some(server) = server.upgrade() else { return };
        server.storage.damage.read_errors().tick();
        identity = platform::clock::on_thread(move || {
            let Server { storage, node, .. } = &*server;
            let outcome = storage
                .ledger
                .sync()
                .context("the sync ledger cannot be synced")
                .and_then(|()| storage.update_identity_copy(node, &mut identity));
            if let Err(error) = outcome {
                tracing::error!(error = format!("{error:#}"), "the data directory cannot be kept up");
            }
            identity
        })
        .await;
        SystemClock.sleep(UPKEEP_EVERY).await;
    }
}

impl Restart {
    /// Returns the restart that a failed start calls for; `None` if the error is no damage.
    fn after(error: &anyhow::Error) -> Option<Restart> {
        let error = error.downcast_ref::<StartError>().filter(|error| error.is_damage())?;
        // RocksDB begins to compact as soon as it is open. Lost writes are found again by the second start.
        if are_compactions_enabled() {
            return Some(Restart::WithoutCompactions(error.to_string()));
        }
        tracing::error!(severity = ?Severity::LostWrites, reason = %error, "A FILE OF THE STORE IS DAMAGED");
        Some(Restart::WithEmptyStore(error.to_string()))
    }

    /// Replaces this process by a new one with the same arguments and process id. Exits with code 74 instead if the
    /// store cannot be replaced. Call it on the main thread, whose scheduling priority the new process inherits.
    pub fn execute(self, data_dir: &Path) -> ! {
        let mut arguments = std::env::args_os();
        // If an upgrade has replaced the binary's file, only the link in /proc still leads to the running one.
        let binary = std::env::current_exe().ok().filter(|path| path.exists());
        let mut command = Command::new(binary.unwrap_or_else(|| "/proc/self/exe".into()));
        command.arg0(arguments.next().unwrap_or_default()).args(arguments).env_remove(KNOWN_DAMAGE);
        command.env_remove(io_errors::IO_ERROR).env_remove(io_errors::UNEXPLAINED_FAILURES);

        match self {
            Restart::WithoutCompactions(reason) => {
                tracing::warn!(reason, "the process restarts without compactions");
                command.env(KNOWN_DAMAGE, reason);
            }
            Restart::WithoutRepairedTable => tracing::warn!("the process restarts to drop a repaired file"),
            Restart::WithEmptyStore(reason) => order_empty_store(data_dir, &reason, quarantine::mark_damaged),
            Restart::WithStandIn(reason) => order_empty_store(data_dir, &reason, quarantine::mark_damaged_until_sound),
            Restart::WithPredecessor(store) => {
                if let Err(error) = quarantine::mark_sound(data_dir, store) {
                    exit_on_disk_failure(&format!("{error:#}"));
                }
                tracing::warn!(store, "the store that was set aside is sound, and the process restarts with it");
            }
            Restart::AfterIoError(reason) => {
                tracing::warn!(reason, "the process restarts after an I/O error");
                io_errors::hand_on(&mut command, &reason);
            }
            Restart::AfterUnexplainedFailure { reason, failures } => {
                tracing::warn!(reason, failures, "the start has failed, and is tried again");
                io_errors::hand_on(&mut command, &reason);
                command.env(io_errors::UNEXPLAINED_FAILURES, failures.to_string());
            }
        }
        exit_on_disk_failure(&format!("the process cannot restart: {}", command.exec()))
    }
}

/// Has `mark` order the next start to set the store aside. Exits instead if the store cannot be replaced.
fn order_empty_store(data_dir: &Path, reason: &str, mark: fn(&Path, &str) -> anyhow::Result<()>) {
    if !quarantine::read_identity(data_dir).is_some_and(|identity| replacement::can_be_replaced(&identity)) {
        let advice = "No other nodes can rebuild it, so its files stay: see docs/operate/damaged-files.md";
        exit_on_disk_failure(&format!("{reason}. {advice}"));
    }
    if let Err(error) = mark(data_dir, reason) {
        exit_on_disk_failure(&format!("{reason}; {error:#}"));
    }
    tracing::warn!(reason, "the process restarts with an empty store");
}

fn exit_on_disk_failure(reason: &str) -> ! {
    tracing::error!(reason, "the store can't go on, the process ends");
    eprintln!("flaredb: the store can't go on: {reason}");
    std::process::exit(DISK_FAILED);
}

//! The settings of a client.

use std::time::Duration;

use crate::{ShortcutSet, planted::PlantedSlot};

/// How long after the start of a commit the client may still ask whether it has succeeded. Later, the outcome is
/// reported as unknown. Garbage collection must retain the primary key's commit record at least this long.
///
/// An undecided commit starts anew whenever flow control refuses it within its catalog lease.
///
/// It exceeds the sum of the default `operation_timeout` and `outcome_grace`.
pub const COMMIT_MEMORY: Duration = Duration::from_secs(22);

/// The settings of a transaction client. The defaults suit a node that serves SQL.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Seeds the jitter of pauses between attempts, and the ids that must differ from those of other clusters.
    pub seed: u64,
    /// How long a read, a page of a scan or a commit is retried. Longer than an election plus a lock's TTL, so that the
    /// loss of one node causes no error.
    pub operation_timeout: Duration,
    /// The extra time that a timed-out commit gets to find out whether it has succeeded. Then the outcome is unknown.
    pub outcome_grace: Duration,
    /// How long a transaction's locks live without a heartbeat; up to five times longer for a large transaction.
    /// Together with the election timeout, this bounds how long a dead coordinator blocks other transactions.
    pub lock_ttl: Duration,
    /// Memory for the writes of one transaction, in bytes. Above it, `Txn::make_room` spills the writes to the stores
    /// as locks.
    pub spill_bytes: usize,
    /// The number of buffered keys at which `Txn::make_room` starts to send the writes to the stores in the background,
    /// while the transaction continues.
    pub flush_keys: usize,
    /// Maximum number of row locks that one transaction keeps in memory. Beyond it, they are written to the stores.
    pub spill_rows: usize,
    /// A two-phase prewrite of this many keys writes run locks, and larger statements send sorted writes.
    pub run_keys: usize,
    /// The size in bytes from which the replicas ingest a bulk load as an SST file. Smaller files would only make work
    /// for compactions.
    pub ingest_bytes: usize,
    /// The number of keys that a table with a `FillSource` copies at the first touch of a span. The spans of one
    /// request share them. The default is about 256 KiB of short rows.
    pub keys_per_fill: usize,
    /// The shortcuts that are off at first. `Client::shortcuts` can switch them at any time.
    pub disabled_shortcuts: ShortcutSet,
    /// The bug to inject, if any, to check that the tests detect it.
    pub plant: PlantedSlot,
}

impl ClientConfig {
    /// Returns the lock TTL for a transaction with `keys` keys. It is longer for a large transaction, whose heartbeats
    /// queue behind its own writes, and which has more work to lose.
    pub(super) fn lock_ttl_for_key_count(&self, keys: usize) -> Duration {
        const KEYS_PER_LOCK_TTL_EXTENSION: usize = 500;
        self.lock_ttl * (keys / KEYS_PER_LOCK_TTL_EXTENSION).clamp(1, 5) as u32
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        ClientConfig {
            seed: 0x5EED,
            operation_timeout: Duration::from_secs(15),
            outcome_grace: Duration::from_secs(5),
            lock_ttl: Duration::from_millis(2000),
            spill_bytes: 32 << 20,
            // Less than half of `spill_rows`, because two batches of writes hold their row locks at once: one being
            // sent and one being filled.
            flush_keys: 48_000,
            spill_rows: 100_000,
            run_keys: 512,
            ingest_bytes: 256 << 10,
            keys_per_fill: 2048,
            disabled_shortcuts: ShortcutSet::default(),
            plant: PlantedSlot::default(),
        }
    }
}

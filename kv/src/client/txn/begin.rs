//! Begins transactions: current, serializable and historical ones.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64},
};

use parking_lot::Mutex;
use proto::Timestamp;

use super::{read_ts::LazyReadTs, state::SharedTxnState};
use crate::{
    Client, Error, Txn,
    client::routing::{ReadSource, stores::UntimestampedReadCounts},
};

impl Client {
    /// Begins a transaction with a current snapshot.
    pub async fn begin(&self) -> Result<Txn, Error> {
        // The counts come first: all reads that they include are then older than the start timestamp.
        let known_read_counts = self.untimestamped_read_counts_by_store();
        Ok(Txn::new(self.clone(), self.timestamp().await?, Some(known_read_counts), ReadSource::Leader))
    }

    /// Begins a transaction without waiting for PD, by using a prefetched start timestamp (`Pd::spare_timestamp`).
    /// Returns `None` if none is cached. That timestamp is too old to read at, so the first read fetches a snapshot
    /// from PD, as with [`Txn::at_fresh_snapshot`].
    pub fn begin_with_spare_timestamp(&self) -> Option<Txn> {
        let start_ts = self.inner.pd.spare_timestamp()?;
        let read_counts = self.untimestamped_read_counts_by_store();
        Some(Txn::new(self.clone(), start_ts, Some(read_counts), ReadSource::Leader).at_fresh_snapshot())
    }

    /// Like [`Client::begin`], but does not wait for a remote PD if a prefetched timestamp can identify the
    /// transaction. The snapshot is then fetched in the background, while the caller sends its lock requests. Only for
    /// READ COMMITTED, because [`Txn::first_snapshot`] is older than that snapshot.
    pub async fn begin_without_waiting(&self) -> Result<Txn, Error> {
        let pd = &self.inner.pd;
        let spare_ts = if pd.is_remote() { pd.spare_timestamp() } else { None };
        let Some(start_ts) = spare_ts else { return self.begin().await };

        let read_counts = self.untimestamped_read_counts_by_store();
        let mut txn = Txn::new(self.clone(), start_ts, Some(read_counts), ReadSource::Leader);
        txn.snapshot = LazyReadTs::prefetch(self);
        txn.inner.state.lock().start_snapshot = Some(txn.snapshot.clone());
        Ok(txn)
    }

    /// Begins a serializable transaction with a current snapshot. If it commits, it appears to happen at one instant
    /// between its start and its end. If that is impossible, a read or the commit fails with [`Error::ReadConflict`].
    ///
    /// The client must be registered with a store: see [`crate::Service::serve_client`].
    pub async fn begin_serializable(&self) -> Result<Txn, Error> {
        loop {
            let txn = self.begin().await?;
            // The registration fails if the conflict tracker has already evicted concurrent writes. A newer start
            // timestamp avoids that.
            if let Some(reads) =
                crate::client::serializable::tracked_reads::TrackedReads::register_txn(self.clone(), txn.start_ts())
            {
                txn.inner.state.lock().tracked_reads = Some(reads);
                return Ok(txn);
            }
        }
    }

    /// Begins a transaction that imports the snapshot `ts` of another transaction. The snapshot is older than the start
    /// timestamp, so the caller must lock each row that it writes, to detect changes in between.
    pub async fn begin_with_snapshot(&self, ts: Timestamp) -> Result<Txn, Error> {
        let mut txn = self.begin().await?;
        if let Some(inner) = Arc::get_mut(&mut txn.inner) {
            inner.first_snapshot_ts = ts.0.into();
            inner._ts_guard = self.inner.active_timestamps.register(ts);
        }
        Ok(Txn { snapshot: LazyReadTs::at(ts), ..txn })
    }

    /// A read-only transaction at a timestamp that PD has issued before.
    pub fn begin_at(&self, ts: Timestamp) -> Txn {
        Txn::new(self.clone(), ts, None, ReadSource::Leader)
    }
}

impl Txn {
    /// Creates a transaction. It is read-only without `read_counts`, which a commit needs to be ordered after
    /// latest-version reads (`newest.rs`). They must be from before `start_ts` was requested.
    pub(crate) fn new(
        client: Client,
        start_ts: Timestamp,
        read_counts: Option<Arc<UntimestampedReadCounts>>,
        read_source: ReadSource,
    ) -> Self {
        let started_at = client.inner.clock.now();
        let in_use = client.inner.active_timestamps.register(start_ts);
        let inner = Arc::new(SharedTxnState {
            client,
            start_ts,
            first_snapshot_ts: start_ts.0.into(),
            writer_id: start_ts.0.into(),
            issued_serials: AtomicU64::new(0),
            commit_gate: Default::default(),
            read_only: read_counts.is_none(),
            untimestamped_read_counts_by_store: read_counts.unwrap_or_default(),
            started_at,
            replica_read_mode: read_source,
            has_renewed_snapshot: AtomicBool::new(false),
            locks_before_reads: Default::default(),
            state: Mutex::default(),
            spill_mutex: tokio::sync::Mutex::default(),
            same_session_txn: OnceLock::new(),
            caller_data: OnceLock::new(),
            _ts_guard: in_use,
        });

        Txn {
            inner,
            snapshot: LazyReadTs::at(start_ts),
            statement_start: None,
            sees_all_own_writes: true,
            is_speculating: false,
            locks_before_snapshot: 0,
            round_trips: None,
            substitute_snapshot: None,
            read_barrier: None,
            index_lookup: None,
        }
    }
}

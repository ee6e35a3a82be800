//! Writes the Raft log: on the store loop, or on a thread of its own if the node has cores to spare.

use std::sync::{
    Arc, OnceLock,
    mpsc::{self, Receiver, Sender},
};

use super::{Drivers, ThreadJoinGuard, become_worker, catch_panic, monitor::EngineWork};
use crate::{Event, MonotonicClock, StoreHandle, effect::LogWrite, log::LogEngine};

/// Performs the log writes of a store.
#[derive(Clone)]
pub(super) struct LogWriter {
    log: Arc<dyn LogEngine>,
    clock: Arc<dyn MonotonicClock>,
    handle: StoreHandle,
}

impl LogWriter {
    pub(super) fn new(drivers: &Drivers, handle: StoreHandle) -> Self {
        LogWriter { log: drivers.log.clone(), clock: drivers.clock.clone(), handle }
    }

    /// Performs all of `writes`, with at most one sync. Returns the event that reports them, unless there are none.
    pub(super) fn write(&self, writes: &mut Vec<LogWrite>) -> Result<Option<Event>, String> {
        let Some(last) = writes.last().map(|write| write.sequence) else { return Ok(None) };
        let sync = writes.iter().any(|write| write.sync);
        let metrics = self.handle.metrics_without_refresh();

        let started_at = self.clock.now();
        let regions = || writes.iter().flat_map(|write| &write.batch.regions);
        let bytes: usize = regions().flat_map(|(_, log)| &log.entries).map(|entry| entry.data.len()).sum();
        metrics.regions_per_log_write.observe(regions().count() as f64);
        metrics.log_write_bytes.observe(bytes as f64);
        // The write shows in the traces of the proposals that it contains, until `_spans` is dropped.
        let _spans = metrics
            .proposal_traces
            .record_log_write(sync, |region| regions().any(|(id, log)| *id == region && !log.entries.is_empty()));

        // A sync of the last write makes the earlier ones durable too.
        for write in writes.drain(..) {
            let sync = sync && write.sequence == last;
            self.log.write(write.batch, sync).map_err(|e| format!("a write to the Raft log failed: {e}"))?;
        }
        metrics.log_write_seconds.observe(self.clock.now().since(started_at).as_secs_f64());
        Ok(Some(Event::LogWritten(last)))
    }

    /// Writes until the channel is closed. What arrives during one write forms the next.
    fn run(&self, receiver: &Receiver<LogWrite>, work: &EngineWork) -> Result<(), String> {
        // The acknowledgements that a write releases then leave without another thread switch.
        become_worker();

        let mut writes = Vec::new();
        for first in receiver {
            writes.push(first);
            writes.extend(receiver.try_iter());
            if let Some(written) = work.log_write.time(self.clock.now(), || self.write(&mut writes))? {
                self.handle.complete(written);
            }
        }
        Ok(())
    }
}

/// Owns the log's thread. Dropping it ends the thread.
pub(super) struct LogThread {
    /// The store loop bounds this queue, because it stalls while a write takes long.
    sender: Sender<LogWrite>,
    failure: Arc<OnceLock<String>>,
    // This field must be declared after the channel, so that it is closed before the thread is joined.
    _thread: ThreadJoinGuard,
}

impl LogThread {
    pub(super) fn start(drivers: &Drivers, writer: LogWriter, work: Arc<EngineWork>) -> std::io::Result<Self> {
        let (sender, receiver) = mpsc::channel();
        let failure = Arc::<OnceLock<String>>::default();

        let thread_failure = failure.clone();
        let run = move || {
            catch_panic(|| writer.run(&receiver, &work)).map_err(|reason| thread_failure.get_or_init(|| reason).clone())
        };
        let thread = drivers.tasks.spawn_vital_thread("store-log", drivers.failed.clone(), run)?;
        Ok(LogThread { sender, failure, _thread: ThreadJoinGuard(Some(thread)) })
    }

    /// Queues a write. Fails with the thread's reason if that has stopped.
    pub(super) fn push(&self, write: LogWrite) -> Result<(), String> {
        self.sender.send(write).map_err(|_| self.failure.get_or_init(|| "the log's thread has ended".into()).clone())
    }
}

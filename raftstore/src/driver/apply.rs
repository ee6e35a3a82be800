//! Applies tasks on the caller's thread, in the apply pool or on the apply thread, as [`ApplyRouter`] decides.

use std::sync::{
    Arc,
    atomic::Ordering,
    mpsc::{self, Receiver, Sender},
};

use super::{
    Drivers, ThreadJoinGuard, become_bulk_thread, become_worker, catch_panic, hasher,
    monitor::{CallTimer, EngineWork},
};
use crate::{
    Applier, Event, MonotonicClock, StoreConfig, StoreHandle,
    apply::{ApplyRouter, is_heavy},
    effect::{ApplyResult, ApplyTask},
    engine::EngineError,
};

/// Another thread than the store loop that applies tasks.
#[derive(Clone, Copy)]
enum ApplyThread {
    Background,
    Worker(usize),
}

/// The outcome of one batch of tasks, with the thread that has applied it.
type FinishedBatch = (ApplyThread, Result<Event, String>);

/// What all threads need to apply tasks.
struct ApplyContext {
    applier: Applier,
    store_handle: StoreHandle,
    clock: Arc<dyn MonotonicClock>,
    consistency_hash_queue: hasher::HashTaskQueue,
    work: Arc<EngineWork>,
}

impl ApplyContext {
    /// Applies committed entries to the state engine, and returns the event that reports the results to the store.
    fn apply(&self, tasks: Vec<ApplyTask>, timer: &CallTimer) -> Result<Event, String> {
        let started_at = self.clock.now();
        let results = timer.time(started_at, || self.applier.run(tasks)).map_err(|error| {
            // Record that the damage keeps this store from applying its log, and does not just fail some reads.
            if matches!(error, EngineError::Corrupt(_)) {
                self.store_handle.damage().mark_apply_blocked();
            }
            format!("applying failed: {error}")
        })?;

        let counters = self.store_handle.metrics_without_refresh();
        counters.apply_seconds.observe(self.clock.now().since(started_at).as_secs_f64());
        for result in &results {
            if let ApplyResult::Entries { region, outcomes, .. } = result {
                counters.count_applied_entries(*region, outcomes.len());
            }
        }

        // A consistency check entry leaves an engine snapshot, which is hashed in the background to compare replicas.
        for hash_task in self.applier.take_marked() {
            self.consistency_hash_queue.push(hash_task);
        }
        Ok(Event::Applied(results))
    }

    /// Runs one thread, until a task fails or a channel is closed.
    fn run(&self, thread: ApplyThread, batches: &Receiver<Vec<ApplyTask>>, results: &Sender<FinishedBatch>) {
        let timer = match thread {
            ApplyThread::Background => {
                become_bulk_thread();
                &self.work.background_apply
            }
            ApplyThread::Worker(number) => {
                // The answers to the batch's proposals then leave without another thread switch.
                become_worker();
                &self.work.pooled_applies[number]
            }
        };

        for tasks in batches {
            let result = catch_panic(|| self.apply(tasks, timer));
            let has_failed = result.is_err();
            let is_closed = results.send((thread, result)).is_err();
            // The empty event makes the store take a turn, which collects the result.
            self.store_handle.complete(Event::Applied(Vec::new()));
            if has_failed || is_closed {
                return;
            }
        }
    }
}

/// Owns one thread. Dropping it ends the thread, after its current batch if the results' channel is closed.
struct ApplyQueue {
    sender: Sender<Vec<ApplyTask>>,
    // This field must be declared after the channel, so that it is closed before the thread is joined.
    _thread: ThreadJoinGuard,
}

impl ApplyQueue {
    fn start(
        drivers: &Drivers,
        thread: ApplyThread,
        context: Arc<ApplyContext>,
        results: Sender<FinishedBatch>,
    ) -> std::io::Result<Self> {
        let (sender, batches) = mpsc::channel();
        let run = move || {
            context.run(thread, &batches, &results);
            Ok(())
        };

        let failed = drivers.failed.clone();
        let handle = match thread {
            ApplyThread::Background => drivers.tasks.spawn_vital_thread("store-apply", failed, run),
            ApplyThread::Worker(_) => drivers.tasks.spawn_vital_thread("store-pool", failed, run),
        };
        Ok(ApplyQueue { sender, _thread: ThreadJoinGuard(Some(handle?)) })
    }

    fn push(&self, tasks: Vec<ApplyTask>) {
        // If the thread has ended, its error is among the results.
        let _ = self.sender.send(tasks);
    }
}

/// Owns the apply thread and the pool. What they have not applied when this is dropped, the next start replays.
pub(super) struct ApplyDriver {
    shared_apply_context: Arc<ApplyContext>,
    router: ApplyRouter,
    // This field must be declared before the queues, so that it is closed before their threads are joined.
    result_receiver: Receiver<FinishedBatch>,
    /// The apply thread's queue, which the store's debt bounds.
    background: ApplyQueue,
    workers: Vec<ApplyQueue>,
}

impl ApplyDriver {
    pub(super) fn start(
        drivers: &Drivers,
        config: &StoreConfig,
        handle: StoreHandle,
        hasher: hasher::HashTaskQueue,
        work: Arc<EngineWork>,
    ) -> std::io::Result<ApplyDriver> {
        let applier = Applier::new(drivers.engine.clone(), config);
        let context = Arc::new(ApplyContext {
            applier,
            store_handle: handle,
            clock: drivers.clock.clone(),
            consistency_hash_queue: hasher,
            work,
        });

        let (result_sender, result_receiver) = mpsc::channel();
        let start = |thread| ApplyQueue::start(drivers, thread, context.clone(), result_sender.clone());
        Ok(ApplyDriver {
            background: start(ApplyThread::Background)?,
            workers: (0..config.apply_workers).map(ApplyThread::Worker).map(start).collect::<Result<_, _>>()?,
            shared_apply_context: context,
            router: ApplyRouter::new(config),
            result_receiver,
        })
    }

    /// Applies the inline tasks and starts the others. The store must get the returned events before those of the next
    /// `collect_results`.
    pub(super) fn apply(&mut self, tasks: Vec<ApplyTask>) -> Result<Vec<Event>, String> {
        let routed = self.router.route(tasks, is_heavy);
        self.publish_backlog();

        // The inline tasks come first, because a region's background task may follow them in its log, and a merge must
        // be applied before later tasks of its source.
        let context = &self.shared_apply_context;
        let events = if routed.inline.is_empty() {
            Vec::new()
        } else {
            vec![context.apply(routed.inline, &context.work.inline_apply)?]
        };
        for task in routed.background {
            self.background.push(vec![task]);
        }
        for batch in routed.pooled {
            self.workers[batch.worker].push(batch.tasks);
        }
        Ok(events)
    }

    /// Appends the threads' results to `events`, and returns the tasks that waited for them to `unrouted_tasks`. Never
    /// waits. Fails if a thread has failed.
    pub(super) fn collect_results(
        &mut self,
        events: &mut Vec<Event>,
        unrouted_tasks: &mut Vec<ApplyTask>,
    ) -> Result<(), String> {
        while let Ok((thread, result)) = self.result_receiver.try_recv() {
            events.push(result?);
            match thread {
                ApplyThread::Background => self.router.finish_oldest(unrouted_tasks),
                ApplyThread::Worker(number) => self.router.finish_batch(number, unrouted_tasks),
            }
            self.publish_backlog();
        }
        Ok(())
    }

    fn publish_backlog(&self) {
        let work = &self.shared_apply_context.work;
        work.apply_bytes.store(self.router.backlog_bytes() as u64, Ordering::Relaxed);
        work.apply_tasks.store(self.router.heavy_task_count() as u64, Ordering::Relaxed);
    }
}

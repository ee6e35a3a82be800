//! Applies tasks on the caller's thread or on the apply thread, as [`ApplyRouter`] decides.

use std::sync::{
    Arc,
    atomic::Ordering,
    mpsc::{self, Receiver, Sender},
};

use super::{
    Drivers, ThreadJoinGuard, become_bulk_thread, catch_panic, hasher,
    monitor::{CallTimer, EngineWork},
};
use crate::{
    Applier, Event, MonotonicClock, StoreConfig, StoreHandle,
    apply::{ApplyRouter, is_heavy},
    effect::{ApplyResult, ApplyTask},
    engine::EngineError,
};

/// What both threads need to apply tasks.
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

    /// Runs the apply thread, until a task fails or a channel is closed.
    fn run_apply_thread(&self, tasks: &Receiver<ApplyTask>, results: &Sender<Result<Event, String>>) {
        become_bulk_thread();
        for task in tasks {
            let result = catch_panic(|| self.apply(vec![task], &self.work.background_apply));
            let has_failed = result.is_err();
            let is_closed = results.send(result).is_err();
            // The empty event makes the store take a turn, which collects the result.
            self.store_handle.complete(Event::Applied(Vec::new()));
            if has_failed || is_closed {
                return;
            }
        }
    }
}

/// Owns the apply thread. Dropping it ends the thread after its current task; the next start replays the log.
pub(super) struct ApplyDriver {
    shared_apply_context: Arc<ApplyContext>,
    router: ApplyRouter,
    /// The thread's queue, which the store's debt bounds.
    task_sender: Sender<ApplyTask>,
    result_receiver: Receiver<Result<Event, String>>,
    // This field must be declared after the channels, so that they are closed before the thread is joined.
    _thread: ThreadJoinGuard,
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
        let (tasks, task_receiver) = mpsc::channel();
        let (result_sender, results) = mpsc::channel();

        let thread_context = context.clone();
        let run = move || {
            thread_context.run_apply_thread(&task_receiver, &result_sender);
            Ok(())
        };
        let thread = drivers.tasks.spawn_vital_thread("store-apply", drivers.failed.clone(), run)?;
        Ok(ApplyDriver {
            shared_apply_context: context,
            router: ApplyRouter::new(config),
            task_sender: tasks,
            result_receiver: results,
            _thread: ThreadJoinGuard(Some(thread)),
        })
    }

    /// Applies the light tasks and starts the heavy ones. The store must get the returned events before those of the
    /// next `collect_results`.
    pub(super) fn apply(&mut self, tasks: Vec<ApplyTask>) -> Result<Vec<Event>, String> {
        let routed = self.router.route(tasks, is_heavy);
        self.publish_backlog();

        // The inline tasks come first, because a region's background task may follow them in its log.
        let context = &self.shared_apply_context;
        let events = if routed.inline.is_empty() {
            Vec::new()
        } else {
            vec![context.apply(routed.inline, &context.work.inline_apply)?]
        };
        for task in routed.background {
            // If the thread has ended, its error is among the results.
            let _ = self.task_sender.send(task);
        }
        Ok(events)
    }

    /// Appends the thread's results to `events`, and returns the tasks that waited for them to `unrouted_tasks`. Never
    /// waits. Fails if the thread has failed.
    pub(super) fn collect_results(
        &mut self,
        events: &mut Vec<Event>,
        unrouted_tasks: &mut Vec<ApplyTask>,
    ) -> Result<(), String> {
        while !self.router.is_idle()
            && let Ok(result) = self.result_receiver.try_recv()
        {
            events.push(result?);
            self.router.finish_oldest(unrouted_tasks);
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

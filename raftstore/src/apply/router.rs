//! Decides which thread applies a task, so that a large write does not hold up the log and the other regions. Pure
//! logic, without I/O.
//!
//! ```text
//!   heavy entry, removal of a replica ─────────────────────────────► background: the apply thread, in order
//!   light entries ── has the region a background task? ── no ──────► inline: the store loop, at once,
//!                                 │                                  or a worker of the apply pool (`pool`)
//!                                 └─ yes ──► wait here until it has none, or until its next one takes them along
//! ```
//!
//! So a region is on one thread at a time, and its tasks keep their order. Light entries wait here and not in the
//! thread's queue, because a busy region would never leave that queue again.
//!
//! Each heavy entry is a task, and thus an engine batch, of its own. RocksDB writes one batch at a time, so an inline
//! write waits for at most one such entry.
//!
//! An ingestion may wait for a flush, and the whole queue with it. So the entries of PD's region, which has neither
//! ingestions nor splits, all count as light. The queue is bounded by the store's [debt](crate::debt).
//!
//! Two kinds of entries touch another region. A split reads the tombstones of its new regions, and is in one queue with
//! the removals that write them. CommitMerge is issued only when neither region has a task, and is always light.

use std::collections::{BTreeMap, VecDeque};

use proto::{PD_REGION, RegionId};
use raft::eraftpb::Entry;

use super::{
    cost::task_bytes,
    pool::{ApplyPool, WorkerBatch},
};
use crate::{
    config::{Planted, StoreConfig},
    effect::{ApplyTask, ApplyWork},
};

/// The tasks that may start. Apply `inline` before the others start, and report the results in that order too.
#[derive(Debug, Default)]
pub struct RoutedTasks {
    /// The tasks to apply at once, in one batch.
    pub inline: Vec<ApplyTask>,
    /// The tasks to append to the apply thread's queue. Call [`ApplyRouter::finish_oldest`] after each.
    pub background: Vec<ApplyTask>,
    /// The batches for idle workers of the pool. Call [`ApplyRouter::finish_batch`] after each.
    pub pooled: Vec<WorkerBatch>,
}

#[derive(Default)]
struct RegionApplyBacklog {
    background_task_count: usize,
    tasks_awaiting_background: Vec<ApplyTask>,
}

/// An unfinished task of the apply thread.
struct BackgroundTask {
    region: RegionId,
    bytes: usize,
    /// False for the light entries that a heavy task has taken along.
    is_heavy: bool,
}

/// Divides a store's apply tasks between the store loop, the apply pool and the apply thread.
#[derive(Default)]
pub struct ApplyRouter {
    /// The oldest comes first.
    background_tasks: VecDeque<BackgroundTask>,
    backlogs_by_region: BTreeMap<RegionId, RegionApplyBacklog>,
    backlog_bytes: usize,
    heavy_task_count: usize,
    pool: ApplyPool,
    has_out_of_order_bug: bool,
}

impl ApplyRouter {
    /// A router without tasks.
    pub fn new(config: &StoreConfig) -> Self {
        ApplyRouter {
            pool: ApplyPool::new(config),
            has_out_of_order_bug: config.has_planted_bug(Planted::ApplyOutOfOrder),
            ..ApplyRouter::default()
        }
    }

    /// Takes tasks in the order in which the store has issued them. `is_heavy` must be true for a split and false for
    /// CommitMerge, as [`super::is_heavy`] is.
    pub fn route(&mut self, mut tasks: Vec<ApplyTask>, is_heavy: impl Fn(&Entry) -> bool) -> RoutedTasks {
        self.pool.hold_back(&mut tasks);
        let mut routed = self.route_by_cost(tasks, is_heavy);
        // A background task starts right after the inline ones, and would overtake those of its region on a worker.
        routed.pooled = self.pool.assign(&mut routed.inline, |region| self.backlogs_by_region.contains_key(&region));
        routed
    }

    fn route_by_cost(&mut self, tasks: Vec<ApplyTask>, is_heavy: impl Fn(&Entry) -> bool) -> RoutedTasks {
        let is_light =
            |task: &ApplyTask| matches!(&task.work, ApplyWork::Entries(entries) if !entries.iter().any(&is_heavy));
        // The common case: all tasks are light, and none has to wait.
        if tasks.iter().all(|task| !self.backlogs_by_region.contains_key(&task.region.id) && is_light(task)) {
            return RoutedTasks { inline: tasks, ..RoutedTasks::default() };
        }

        let mut routed = RoutedTasks::default();
        for task in tasks {
            // A task without entries destroys a replica, which needs an engine sync.
            let ApplyWork::Entries(entries) = &task.work else {
                self.route_to_apply_thread(task, &mut routed);
                continue;
            };
            // Each heavy entry forms a chunk of its own.
            let is_heavy = |entry: &Entry| task.region.id != PD_REGION && is_heavy(entry);
            for entries in entries.chunk_by(|first, second| !is_heavy(first) && !is_heavy(second)) {
                let part = ApplyTask { region: task.region.clone(), work: ApplyWork::Entries(entries.to_vec()) };
                if is_heavy(&entries[0]) {
                    self.route_to_apply_thread(part, &mut routed);
                } else if let Some(backlog) =
                    self.backlogs_by_region.get_mut(&part.region.id).filter(|_| !self.has_out_of_order_bug)
                {
                    self.backlog_bytes += task_bytes(&part);
                    backlog.tasks_awaiting_background.push(part);
                } else {
                    routed.inline.push(part);
                }
            }
        }
        routed
    }

    /// Queues a slow task for the background apply thread, behind the region's tasks that were waiting.
    fn route_to_apply_thread(&mut self, task: ApplyTask, routed: &mut RoutedTasks) {
        self.backlog_bytes += task_bytes(&task);
        self.heavy_task_count += 1;
        let backlog = self.backlogs_by_region.entry(task.region.id).or_default();
        // The region's waiting light entries come earlier in its log, so they go first.
        let light_tasks = backlog.tasks_awaiting_background.drain(..).map(|task| (task, false));
        for (task, is_heavy) in light_tasks.chain([(task, true)]) {
            backlog.background_task_count += 1;
            let bytes = task_bytes(&task);
            self.background_tasks.push_back(BackgroundTask { region: task.region.id, bytes, is_heavy });
            routed.background.push(task);
        }
    }

    /// Records that the oldest background task is applied. The tasks that have waited for it go back to the front of
    /// `unrouted_tasks`. Panics if there is no background task.
    pub fn finish_oldest(&mut self, unrouted_tasks: &mut Vec<ApplyTask>) {
        let BackgroundTask { region, bytes, is_heavy } =
            self.background_tasks.pop_front().expect("a result has a task");
        self.heavy_task_count -= usize::from(is_heavy);
        self.backlog_bytes -= bytes;

        let backlog = self.backlogs_by_region.get_mut(&region).expect("a region with a task has a backlog");
        backlog.background_task_count -= 1;
        // The region has left the apply thread, so its waiting tasks can be routed again, ahead of newer ones.
        if backlog.background_task_count == 0 {
            self.backlog_bytes -= backlog.tasks_awaiting_background.iter().map(task_bytes).sum::<usize>();
            unrouted_tasks.splice(..0, backlog.tasks_awaiting_background.drain(..));
            self.backlogs_by_region.remove(&region);
            debug_assert!(
                !self.is_idle() || (self.backlogs_by_region.is_empty() && self.backlog_bytes == 0),
                "no entry waits for an idle apply thread"
            );
        }
    }

    /// Records that `worker` has applied its batch. The tasks that have waited for it go back to the front of
    /// `unrouted_tasks`.
    pub fn finish_batch(&mut self, worker: usize, unrouted_tasks: &mut Vec<ApplyTask>) {
        unrouted_tasks.splice(..0, self.pool.finish(worker));
    }

    /// Returns whether no background task is unfinished.
    pub fn is_idle(&self) -> bool {
        self.background_tasks.is_empty()
    }

    /// Returns the bytes of the background tasks and of the tasks that wait for them or for a worker.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.backlog_bytes + self.pool.waiting_bytes()
    }

    /// Returns the number of unfinished heavy tasks. The light ones between them do not count: a busy region gathers
    /// hundreds behind one heavy task, and they take little time.
    pub(crate) fn heavy_task_count(&self) -> usize {
        self.heavy_task_count
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, PeerId, Region};

    use super::*;
    use crate::{apply::tests::region, keys::Tombstone};

    /// Builds a task with an entry for each word. Words in capitals are heavy.
    fn task(id: u64, words: &str) -> ApplyTask {
        let entries = words.split(' ').map(|word| Entry { data: word.to_string().into(), ..Entry::default() });
        let region = Region { id: RegionId(id), ..region() }.into();
        ApplyTask { region, work: ApplyWork::Entries(entries.collect()) }
    }

    fn show(tasks: &[ApplyTask]) -> String {
        let letters = |task: &ApplyTask| match &task.work {
            ApplyWork::Entries(entries) => entries.iter().map(|entry| char::from(entry.data[0])).collect(),
            ApplyWork::Destroy(_) => "destroy".to_string(),
        };
        Vec::from_iter(tasks.iter().map(letters)).join(" ")
    }

    fn route(router: &mut ApplyRouter, tasks: Vec<ApplyTask>) -> [String; 2] {
        let routed = router.route(tasks, |entry| entry.data[0].is_ascii_uppercase());
        [show(&routed.inline), show(&routed.background)]
    }

    #[test]
    fn light_entries_wait_only_for_their_own_region() {
        let mut router = ApplyRouter::default();
        assert_eq!(route(&mut router, vec![task(7, "a b C D e"), task(2, "x Y")]), ["ab x", "C D Y"]);
        assert_eq!(route(&mut router, vec![task(7, "f"), task(3, "m")]), ["m", ""]);
        let mut unrouted_tasks = vec![task(7, "g")];
        router.finish_oldest(&mut unrouted_tasks);
        assert_eq!(show(&unrouted_tasks), "g");
        router.finish_oldest(&mut unrouted_tasks);
        assert_eq!(route(&mut router, unrouted_tasks), ["e f g", ""]);
    }

    #[test]
    fn a_background_task_takes_the_waiting_entries_along() {
        let mut router = ApplyRouter::default();
        let work = ApplyWork::Destroy(Tombstone { peer: PeerId(1), epoch: Epoch::default(), merged: None });
        assert_eq!(route(&mut router, vec![task(7, "A b c D e")]), ["", "A bc D"]);
        assert_eq!(route(&mut router, vec![ApplyTask { work, ..task(7, "") }]), ["", "e destroy"]);
        for _ in 0..5 {
            router.finish_oldest(&mut Vec::new());
        }
        assert!(router.is_idle() && router.backlogs_by_region.is_empty() && router.backlog_bytes == 0);
    }

    #[test]
    fn the_backlog_has_the_entries_that_wait_too() {
        let mut router = ApplyRouter::default();
        route(&mut router, vec![task(2, "A b"), task(3, "c")]);
        assert_eq!([router.heavy_task_count(), router.backlog_bytes()], [1, task_bytes(&task(2, "A b"))]);
    }

    #[test]
    fn light_tasks_that_are_taken_along_do_not_count_as_heavy() {
        let mut router = ApplyRouter::default();
        route(&mut router, vec![task(2, "A"), task(2, "b"), task(2, "c")]);
        assert_eq!(route(&mut router, vec![task(2, "D")]), ["", "b c D"]);

        let counts = [(); 4].map(|()| {
            let count = router.heavy_task_count();
            router.finish_oldest(&mut Vec::new());
            count
        });
        assert_eq!(counts, [2, 1, 1, 1]);
        assert_eq!(router.heavy_task_count(), 0);
    }

    #[test]
    fn the_region_of_pd_never_waits_for_the_apply_thread() {
        let mut router = ApplyRouter::default();
        assert_eq!(route(&mut router, vec![task(2, "A"), task(PD_REGION.0, "b C d")]), ["bCd", "A"]);
    }
}

//! Divides light tasks among the workers of the apply pool. Pure logic, without I/O.
//!
//! Applying is most of a store's work, so on one thread it would limit a node with many cores. A worker takes one batch
//! at a time, with the tasks of several regions. Their later tasks wait here until it has finished, so a region is on
//! one thread at a time.
//!
//! Only plain writes go to a worker, because every other entry may touch a second region or the store's records. What
//! no worker takes stays with the store loop: too little to pay for a thread switch, or anything while all are busy.
//! So the pool has no queue, and a store that falls behind slows its loop as it does without a pool.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::{PD_REGION, RegionId};

use super::cost::{has_only_plain_writes, task_bytes};
use crate::{
    config::{Planted, StoreConfig},
    effect::ApplyTask,
};

/// A batch takes no further region beyond this many bytes, if another worker is idle.
const TARGET_BATCH_BYTES: usize = 16 << 10;

/// Tasks that one worker applies in one engine write.
#[derive(Debug)]
pub struct WorkerBatch {
    /// The number of the worker, below [`StoreConfig::apply_workers`].
    pub worker: usize,
    /// The tasks, in the order in which the store has issued them.
    pub tasks: Vec<ApplyTask>,
}

/// What the workers are doing, and what waits for them.
#[derive(Default)]
pub(super) struct ApplyPool {
    /// The one that has been idle for the longest time comes first.
    idle_workers: VecDeque<usize>,
    workers_by_region: BTreeMap<RegionId, usize>,
    /// For each worker, the later tasks of the regions in its batch.
    waiting_tasks: Vec<Vec<ApplyTask>>,
    waiting_bytes: usize,
    min_bytes: usize,
    has_overtaking_bug: bool,
}

impl ApplyPool {
    pub(super) fn new(config: &StoreConfig) -> Self {
        ApplyPool {
            idle_workers: (0..config.apply_workers).collect(),
            waiting_tasks: (0..config.apply_workers).map(|_| Vec::new()).collect(),
            min_bytes: config.min_pooled_bytes,
            has_overtaking_bug: config.has_planted_bug(Planted::OvertakeApplyPool),
            ..ApplyPool::default()
        }
    }

    /// Takes out the tasks of the regions that a worker is applying. [`ApplyPool::finish`] returns them.
    pub(super) fn hold_back(&mut self, tasks: &mut Vec<ApplyTask>) {
        if self.workers_by_region.is_empty() || self.has_overtaking_bug {
            return;
        }

        for task in tasks.extract_if(.., |task| self.workers_by_region.contains_key(&task.region.id)) {
            self.waiting_bytes += task_bytes(&task);
            self.waiting_tasks[self.workers_by_region[&task.region.id]].push(task);
        }
    }

    /// Moves light tasks to idle workers. A region moves with all its tasks or not at all, and never if `must_stay`.
    pub(super) fn assign(
        &mut self,
        tasks: &mut Vec<ApplyTask>,
        must_stay: impl Fn(RegionId) -> bool,
    ) -> Vec<WorkerBatch> {
        if self.idle_workers.is_empty() {
            return Vec::new();
        }

        // Every timestamp and lease waits for PD's region, so it never waits for a worker.
        let stays = |task: &&ApplyTask| {
            task.region.id == PD_REGION || must_stay(task.region.id) || !has_only_plain_writes(task)
        };
        let staying_regions = BTreeSet::from_iter(tasks.iter().filter(stays).map(|task| task.region.id));
        let moves = |task: &ApplyTask| !staying_regions.contains(&task.region.id);
        if tasks.iter().filter(|task| moves(task)).map(task_bytes).sum::<usize>() < self.min_bytes {
            return Vec::new();
        }

        let mut batches = Vec::<WorkerBatch>::new();
        let mut last_batch_bytes = usize::MAX;
        for task in tasks.extract_if(.., |task| moves(task)) {
            let region_worker = self.workers_by_region.get(&task.region.id);
            if let Some(batch) = batches.iter_mut().find(|batch| Some(&batch.worker) == region_worker) {
                batch.tasks.push(task);
                continue;
            }

            if last_batch_bytes >= TARGET_BATCH_BYTES
                && let Some(worker) = self.idle_workers.pop_front()
            {
                batches.push(WorkerBatch { worker, tasks: Vec::new() });
                last_batch_bytes = 0;
            }
            let batch = batches.last_mut().expect("a worker was idle");
            last_batch_bytes += task_bytes(&task);
            self.workers_by_region.insert(task.region.id, batch.worker);
            batch.tasks.push(task);
        }
        batches
    }

    /// Records that `worker` has applied its batch. Returns the tasks that have waited for that, in order.
    pub(super) fn finish(&mut self, worker: usize) -> Vec<ApplyTask> {
        self.idle_workers.push_back(worker);
        self.workers_by_region.retain(|_, busy_worker| *busy_worker != worker);

        let tasks = std::mem::take(&mut self.waiting_tasks[worker]);
        self.waiting_bytes -= tasks.iter().map(task_bytes).sum::<usize>();
        tasks
    }

    /// Returns the bytes of the tasks that wait for a worker.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }
}

#[cfg(test)]
mod tests {
    use proto::{Cf, Region, StoreId};

    use super::*;
    use crate::{
        apply::tests::{batch, entry, region},
        effect::ApplyWork,
    };

    fn pool(apply_workers: usize) -> ApplyPool {
        ApplyPool::new(&StoreConfig { apply_workers, ..StoreConfig::new(StoreId(1), 1) })
    }

    fn task(id: u64, index: u64, writes: proto::Batch) -> ApplyTask {
        let work = ApplyWork::Entries(vec![entry(index, 1, vec![(region().epoch, writes)])]);
        ApplyTask { region: Region { id: RegionId(id), ..region() }.into(), work }
    }

    fn put(id: u64, index: u64, bytes: usize) -> ApplyTask {
        task(id, index, batch(|b| b.put(Cf::Data, "c".into(), vec![0; bytes].into())))
    }

    /// Shows each task as its region and its index.
    fn show(tasks: &[ApplyTask]) -> String {
        let name = |task: &ApplyTask| {
            let ApplyWork::Entries(entries) = &task.work else { panic!("the tests destroy nothing") };
            format!("{}.{}", task.region.id.0, entries[0].index)
        };
        Vec::from_iter(tasks.iter().map(name)).join(" ")
    }

    /// Shows the batches of the workers, and then what stays.
    fn route(pool: &mut ApplyPool, mut tasks: Vec<ApplyTask>) -> String {
        pool.hold_back(&mut tasks);
        let batches = pool.assign(&mut tasks, |region| region.0 == 9);
        let batches = batches.iter().map(|batch| format!("{}: {} | ", batch.worker, show(&batch.tasks)));
        String::from_iter(batches) + &show(&tasks)
    }

    #[test]
    fn a_region_waits_for_its_worker_and_others_do_not() {
        let mut pool = pool(2);
        assert_eq!(route(&mut pool, vec![put(2, 1, 600), put(3, 1, 10)]), "0: 2.1 3.1 | ");
        assert_eq!(route(&mut pool, vec![put(3, 2, 10), put(4, 1, 600), put(2, 2, 10)]), "1: 4.1 | ");
        assert_eq!(route(&mut pool, vec![put(5, 1, 600), put(3, 3, 10)]), "5.1", "no worker is idle");
        assert!(pool.waiting_bytes() > 0);

        assert_eq!(show(&pool.finish(1)), "");
        assert_eq!(show(&pool.finish(0)), "3.2 2.2 3.3");
        assert_eq!(pool.waiting_bytes(), 0);
        assert_eq!(route(&mut pool, vec![put(2, 2, 600)]), "1: 2.2 | ");
    }

    #[test]
    fn much_work_is_spread_and_a_region_stays_together() {
        let tasks = vec![put(2, 1, 20_000), put(3, 1, 20_000), put(2, 2, 10), put(4, 1, 10)];
        assert_eq!(route(&mut pool(2), tasks), "0: 2.1 2.2 | 1: 3.1 4.1 | ");
    }

    #[test]
    fn only_enough_plain_writes_leave_the_store_loop() {
        assert_eq!(route(&mut pool(2), vec![put(2, 1, 10)]), "2.1");
        assert_eq!(route(&mut pool(0), vec![put(2, 1, 600)]), "2.1");

        let check = task(2, 2, batch(|b| b.mark(1)));
        let tasks = vec![put(PD_REGION.0, 1, 600), put(2, 1, 600), put(9, 1, 600), put(3, 1, 600), check];
        assert_eq!(route(&mut pool(2), tasks), "0: 3.1 | 1.1 2.1 9.1 2.2");
    }
}

//! The background tasks that build a graph of a vector index, and that take changed keys into it.
//! [`crate::caches::graphs`] has the logic without I/O.

use std::sync::Arc;

use futures::channel::oneshot;
use proto::{KeyRange, Timestamp};
use raftstore::{RegionSnapshot, Target};

use super::state::{Caches, SharedGraph};
use crate::{
    Clock, RegionStore, Spawn,
    caches::graphs::{MAX_CHANGED_KEYS, VectorGraphId},
    service::request::RequestContext,
    storage::mvcc::{MvccError, Reader},
};

/// The number of entries that one step adds to a graph: about a tenth of a second of work.
const GRAPH_ENTRIES_PER_STEP: usize = 256;

/// What a task needs to work on one graph.
struct VectorGraphTask {
    caches: Arc<Caches>,
    store: Arc<dyn RegionStore>,
    clock: Arc<dyn Clock>,
    addressed_region: Target,
    graph_id: VectorGraphId,
    graph: SharedGraph,
    /// The keys that the task has not reached yet.
    remaining_range: KeyRange,
}

/// Fills a new graph from one engine snapshot. When it is dropped, the graph becomes ready for the keys that it has.
struct GraphBuild {
    task_context: VectorGraphTask,
    snapshot: Option<RegionSnapshot>,
}

/// One pass over the changed keys of a graph.
struct GraphUpdate(VectorGraphTask);

impl RequestContext<'_> {
    /// Starts to fill the graph that `VectorGraphCache::begin_build` has registered for `range`.
    pub(in crate::service) fn start_graph_build(&self, id: VectorGraphId, graph: SharedGraph, range: KeyRange) {
        let task = self.new_vector_graph_task(id, graph, range);
        let mut build = GraphBuild { snapshot: task.snapshot(), task_context: task };
        run_steps_in_background(&self.inner.spawner, Box::new(move || build.add_next_entries()));
    }

    /// Starts the task that `VectorGraphCache::begin_update` has asked for.
    pub(in crate::service) fn start_graph_update(&self, id: VectorGraphId, graph: SharedGraph, range: KeyRange) {
        let mut update = GraphUpdate(self.new_vector_graph_task(id, graph, range));
        run_steps_in_background(&self.inner.spawner, Box::new(move || update.apply_next_changes()));
    }

    fn new_vector_graph_task(
        &self,
        id: VectorGraphId,
        graph: SharedGraph,
        remaining_range: KeyRange,
    ) -> VectorGraphTask {
        VectorGraphTask {
            caches: Arc::clone(&self.inner.caches),
            store: Arc::clone(&self.inner.store),
            clock: Arc::clone(&self.inner.clock),
            addressed_region: self.addressed_region,
            graph_id: id,
            graph,
            remaining_range,
        }
    }
}

/// Runs `step` on a blocking thread until it returns false or fails. A node that stops waits for one step at most.
fn run_steps_in_background(spawn: &Arc<dyn Spawn>, mut step: Box<dyn FnMut() -> Result<bool, MvccError> + Send>) {
    let threads = Arc::clone(spawn);
    spawn.spawn_bulk(Box::pin(async move {
        loop {
            // The closure moves to the thread, and comes back only if there is more to do.
            let (sender, receiver) = oneshot::channel();
            threads.offload(Box::new(move || match step() {
                Ok(true) => drop(sender.send(step)),
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "a graph of a vector index cannot take in its entries"),
            }));
            let Ok(next_step) = receiver.await else { return };
            step = next_step;
        }
    }));
}

impl VectorGraphTask {
    /// Returns the present state of this store's replica, leader or not. `None` if the region has changed its range.
    fn snapshot(&self) -> Option<RegionSnapshot> {
        let as_leader = self.store.try_snapshot(&self.addressed_region).and_then(Result::ok);
        as_leader.or_else(|| self.store.past_snapshot(&self.addressed_region, Timestamp::ZERO))
    }
}

impl GraphBuild {
    /// Adds the next entries to the graph. Returns whether more are left.
    fn add_next_entries(&mut self) -> Result<bool, MvccError> {
        let (Some(snapshot), task) = (&self.snapshot, &mut self.task_context) else { return Ok(false) };

        let mut graph = task.graph.write();
        let mut entries = 0;
        let walk = Reader::new(&*snapshot.engine).committed(
            &task.remaining_range,
            Timestamp::MAX,
            MAX_CHANGED_KEYS,
            |key, value| {
                graph.vector_graph.set(key, Some(value)).map_err(MvccError::Pushdown)?;
                entries += 1;
                Ok(entries < GRAPH_ENTRIES_PER_STEP)
            },
        );
        let Ok(Some(walk)) = walk else {
            // The graph may now have entries beyond the range that the cache knows of.
            task.caches.vector_graphs.lock().abandon(task.graph_id);
            return walk.map(|_| false);
        };

        // The graph now has versions up to this timestamp, so it cannot answer older reads.
        graph.recently_written_keys.raise_floor(walk.newest_ts);
        let bytes = graph.vector_graph.bytes();
        drop(graph);

        // Report the progress and the locked keys to the cache, which returns the range that is still to be built.
        let progress = (walk.range.end, bytes);
        let rest = task.caches.vector_graphs.lock().built(task.graph_id, progress, &walk.changed, task.clock.now());
        task.caches.rebalance_memory();
        let Some(rest) = rest else { return Ok(false) };
        task.remaining_range = rest;
        Ok(true)
    }
}

impl Drop for GraphBuild {
    fn drop(&mut self) {
        self.task_context.caches.vector_graphs.lock().end_build(self.task_context.graph_id);
    }
}

impl GraphUpdate {
    /// Takes the next changed keys into the graph. Returns whether there were any.
    fn apply_next_changes(&mut self) -> Result<bool, MvccError> {
        let task = &mut self.0;
        let changes =
            task.caches.vector_graphs.lock().next_changes(task.graph_id, &task.remaining_range, GRAPH_ENTRIES_PER_STEP);
        let (Some((last, _)), Some(snapshot)) = (changes.last(), task.snapshot()) else { return Ok(false) };
        // The next step begins right after the last key of this one.
        task.remaining_range.start = [&last[..], &[0u8][..]].concat().into();

        let reader = Reader::new(&*snapshot.engine);
        let mut applied_changes = Vec::new();
        for (key, write) in changes {
            // A locked key stays among the changed ones, because its value is not decided yet.
            if reader.lock(&key)?.is_some() {
                continue;
            }
            let (commit_ts, value) = reader.newest_value(&key)?;
            // Lock the graph for each key, so that searches can run in between.
            let mut graph = task.graph.write();
            if let Err(reason) = graph.vector_graph.set(&key, value.as_deref()) {
                task.caches.vector_graphs.lock().remove(task.graph_id);
                return Err(MvccError::Pushdown(reason));
            }
            graph.recently_written_keys.add(key.clone(), commit_ts);
            parking_lot::RwLockWriteGuard::unlock_fair(graph);
            applied_changes.push((key, write));
        }

        // Tell the cache which changes the graph now has, and its new size.
        let graph = task.graph.read();
        let size = (graph.vector_graph.bytes(), graph.vector_graph.needs_rebuild());
        drop(graph);
        task.caches.vector_graphs.lock().updated(task.graph_id, &applied_changes, size, task.clock.now());
        task.caches.rebalance_memory();
        Ok(true)
    }
}

impl Drop for GraphUpdate {
    fn drop(&mut self) {
        self.0.caches.vector_graphs.lock().end_update(self.0.graph_id);
    }
}

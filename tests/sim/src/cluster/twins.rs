//! Starts copies of running nodes (*twins*), and checks that each is refused and that its original does not notice.
//!
//! A twin runs on the machine of another node, and cannot be called. Its store never runs: the check is that it does
//! not get that far, or is told to stop.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{AbortHandle, BoxFuture, Either, abortable, select},
};
use node::{Drivers, Node, StartError, StoreRunner, identity::Identity, replacement};
use parking_lot::Mutex;
use raftstore::{
    StoreCore, StoreHandle, Transport,
    engine::{Engine, memory::MemoryEngine},
    log::MemoryLog,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{
    Cluster,
    nodes::{KvOnly, Nodes},
};
use crate::{
    faults::Fault,
    runtime::{NodeIndex, Owner},
};

/// The faults beside the twins. None ends a node or hides it for long, after which a twin may rightly take its place.
pub const OTHER_FAULTS: &[Fault] = &[Fault::RoughLinks, Fault::Pause, Fault::SlowDisk, Fault::OneWay];

/// The time before the first copy, in which the cluster is founded.
const FIRST_PAUSE: Duration = Duration::from_secs(3);
/// The range of a copy's age at its start.
const AGE: std::ops::Range<Duration> = Duration::ZERO..Duration::from_secs(2);
/// The time within which a twin must be refused.
const REFUSED_WITHIN: Duration = Duration::from_secs(20);

/// How a twin presents itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TwinKind {
    /// It advertises the address of its original, as a cloned machine does.
    SameAddress,
    /// It has found its files damaged, and registers as the successor of its original.
    Successor,
    OtherAddress,
}

/// Starts one twin after the other, until `until`.
pub fn start(cluster: Arc<Cluster<Nodes<KvOnly>>>, until: Duration) {
    let world = cluster.world.clone();
    world.clone().spawn(Owner::Harness, async move {
        let mut rng = world.rng("twins");
        world.sleep(Owner::Harness, FIRST_PAUSE).await;

        for kind in [TwinKind::SameAddress, TwinKind::Successor, TwinKind::OtherAddress].into_iter().cycle() {
            if world.now() >= until {
                return;
            }
            let original = rng.random_range(0..cluster.machines.len());
            if let Err(reason) = run_twin(&cluster, original, kind, &mut rng).await {
                return world.fail(format!("a twin of node {original} ({kind:?}): {reason}"));
            }
        }
    });
}

/// Copies a node's disk, and starts the copy a little later. Fails unless it is refused without harm.
async fn run_twin(
    cluster: &Arc<Cluster<Nodes<KvOnly>>>,
    index: NodeIndex,
    kind: TwinKind,
    rng: &mut ChaCha8Rng,
) -> Result<(), String> {
    let world = &cluster.world;
    let is_serving = cluster.client(index).is_some();
    let image = cluster.machines.image(index);
    let age = rng.random_range(AGE);
    world.sleep(Owner::Harness, age).await;

    let host = (index + 1) % cluster.machines.len();
    let original = cluster.incarnation(index).filter(|_| is_serving).map(|incarnation| incarnation.node);
    let (Some(original), Some(mut machine)) = (original, cluster.machines.with_image(host, image)) else {
        return Ok(());
    };

    let mut config = Nodes::config(cluster, index, rng);
    if kind != TwinKind::SameAddress {
        config.address = "twin:1".into();
    }
    if kind == TwinKind::Successor {
        let identity = original.identity().expect("memory does not fail").expect("the node serves");
        machine.engine = MemoryEngine::crashable();
        machine.log = Arc::new(MemoryLog::crashable());
        Identity::create_successor(&machine.engine, rng.random(), &replacement::successor(identity))
            .expect("memory does not fail");
    }

    let drivers = Nodes::drivers(cluster, machine, rng.random());
    let tasks = Arc::new(TwinTasks { host: drivers.spawn.clone(), handles: Mutex::new(Some(Vec::new())) });
    let drivers = Drivers { runner: Arc::new(IdleRunner), spawn: tasks.clone(), ..drivers };
    let twin = Node::open(config, drivers).expect("a copy opens");

    let (sender, receiver) = tokio::sync::oneshot::channel();
    kv::Spawn::spawn(&*tasks, Box::pin(async move { drop(sender.send(run_to_end(twin).await)) }));
    let end = match select(receiver, pin!(world.sleep(Owner::Harness, REFUSED_WITHIN))).await {
        Either::Left((end, _)) => end.ok(),
        Either::Right(_) => None,
    };
    tasks.end_all();

    end.ok_or("it was not refused")?.map_err(|error| format!("its start has failed: {error}"))?;
    if let Some(reason) = original.must_end().now_or_never().or(cluster.engine(index).damage().reason_to_replace()) {
        return Err(format!("the original has given up: {reason}"));
    }
    world.count("twins refused", 1);
    Ok(())
}

/// Runs a twin until it is refused, at its start or later.
async fn run_to_end(twin: Arc<Node>) -> Result<(), StartError> {
    match twin.start().await {
        Ok(()) => {
            twin.must_end().await;
            Ok(())
        }
        Err(StartError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The tasks of a twin, which end with it although its machine goes on.
struct TwinTasks {
    host: Arc<dyn kv::Spawn>,
    /// `None` once the twin has ended.
    handles: Mutex<Option<Vec<AbortHandle>>>,
}

impl TwinTasks {
    fn end_all(&self) {
        let handles = self.handles.lock().take();
        for handle in handles.into_iter().flatten() {
            handle.abort();
        }
    }
}

impl kv::Spawn for TwinTasks {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let (task, handle) = abortable(task);
        match &mut *self.handles.lock() {
            Some(handles) => handles.push(handle),
            None => handle.abort(),
        }
        self.host.spawn(Box::pin(task.map(drop)));
    }
}

/// Leaves a twin's store stopped.
struct IdleRunner;

impl StoreRunner for IdleRunner {
    fn run(&self, _: StoreCore, _: StoreHandle, _: Arc<dyn Transport>) -> Result<(), String> {
        Ok(())
    }
}

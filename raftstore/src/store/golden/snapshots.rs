//! Simulates Raft snapshots in golden scripts. The `settle` command builds, sends and installs them.

use std::{
    collections::VecDeque,
    error::Error,
    fmt::Write,
    sync::{
        Arc,
        mpsc::{self, Receiver, Sender},
    },
};

use proto::{StoreId, wire::RaftMessage};

use super::Script;
use crate::{
    Event, SnapshotDriver, StoreHandle, Transport, effect::SnapshotTask, engine::Engine, log::LogEngine,
    snapshot::OutgoingSnapshot,
};

/// A transport that queues outgoing snapshots for the script to deliver.
struct SnapshotTransport(Sender<OutgoingSnapshot>);

impl Transport for SnapshotTransport {
    fn send(&self, _: StoreId, _: Vec<RaftMessage>) {}
    fn send_snapshot(&self, snapshot: OutgoingSnapshot) {
        self.0.send(snapshot).expect("the script receives as long as the store lives");
    }
}

/// A running store's pending snapshot tasks and transfers.
pub(super) struct Snapshots {
    driver: SnapshotDriver,
    on_their_way: Receiver<OutgoingSnapshot>,
    pub(super) tasks: VecDeque<SnapshotTask>,
}

impl Snapshots {
    pub(super) fn new(engine: Arc<dyn Engine>, log: Arc<dyn LogEngine>, handle: StoreHandle) -> Self {
        let (couriers, on_their_way) = mpsc::channel();
        let driver = SnapshotDriver::new(engine, log, Arc::new(SnapshotTransport(couriers)), handle);
        Snapshots { driver, on_their_way, tasks: VecDeque::new() }
    }
}

impl Script {
    /// Runs one snapshot task or transfer of a store. Returns whether there was one.
    pub(super) fn complete_snapshots(&mut self, id: u64) -> Result<bool, Box<dyn Error>> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(false) };
        let Some(incarnation) = &mut node.life else { return Ok(false) };

        if let Some(task) = incarnation.snapshots.tasks.pop_front() {
            if let Some(mut installer) = incarnation.snapshots.driver.start(task) {
                let mut steps = 0;
                while steps != node.steps_at_most && !installer.step()? {
                    steps += 1;
                }
                if steps == node.steps_at_most {
                    writeln!(self.output, "s{id} stops in the middle of taking a snapshot")?;
                } else {
                    incarnation.snapshots.driver.taken(&installer);
                }
            }
            self.hear(id)?;
            return Ok(true);
        }

        let Ok(snapshot) = incarnation.snapshots.on_their_way.try_recv() else { return Ok(false) };
        let to = snapshot.to().0;
        let reachable = |id| self.nodes.get(id).is_some_and(|node| !node.cut_off);
        let receiver = self.nodes.get(&to).and_then(|node| node.life.as_ref());
        match receiver.filter(|_| reachable(&id) && reachable(&to)) {
            Some(receiver) => snapshot.carry(|message| receiver.handle.receive_snapshot(message)),
            None => snapshot.finish(Err("nobody answers".into())),
        }

        self.hear(to)?;
        self.hear(id)?;
        Ok(true)
    }

    /// Prints a store's queued snapshot events, and passes them to its `StoreCore`.
    fn hear(&mut self, id: u64) -> Result<(), Box<dyn Error>> {
        let Some(running) = self.nodes.get(&id).and_then(|node| node.life.as_ref()) else { return Ok(()) };
        let events = running.handle.take_events();
        for event in &events {
            match event {
                Event::SnapshotMade(snapshot_id, Ok(content)) => {
                    let region = snapshot_id.region.0;
                    let index = content.position.index.0;
                    writeln!(self.output, "s{id} made a snapshot of r{region} at {index}")?;
                }
                Event::SnapshotMade(snapshot_id, Err(reason)) => {
                    writeln!(self.output, "s{id} made no snapshot of r{}: {reason}", snapshot_id.region.0)?;
                }
                Event::SnapshotSent { id: snapshot_id, peer, outcome } => {
                    let how = match outcome {
                        Ok(()) => "arrived".to_string(),
                        Err(reason) => format!("did not arrive: {reason}"),
                    };
                    writeln!(
                        self.output,
                        "s{id} hears that its snapshot of r{} for p{} {how}",
                        snapshot_id.region.0, peer.0
                    )?;
                }
                Event::SnapshotArrived(arrived) => {
                    writeln!(self.output, "s{id} has the files of a snapshot of r{}", arrived.message.region_id)?;
                }
                Event::SnapshotTaken(region) => writeln!(self.output, "s{id} took a snapshot of r{}", region.0)?,
                _ => {}
            }
        }

        if events.is_empty() {
            return Ok(());
        }
        self.turn(id, events)
    }
}

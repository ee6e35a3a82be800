//! Raft snapshot transfers over the simulated network. Each block of data is sent in its own RPC, which may be lost,
//! cut off or corrupted.

use std::sync::Arc;

use parking_lot::Mutex;
use proto::wire::SnapshotBlock;
use raftstore::snapshot::{OutgoingSnapshot, SnapshotReceiver};

use crate::{
    network::{CallFailure, Network},
    runtime::{NodeIndex, World},
};

/// The receiver's side of a snapshot transfer in progress. It is valid only until the receiving node restarts.
type ReceiverSlot = Arc<Mutex<Option<SnapshotReceiver>>>;

/// One snapshot transfer.
pub struct Transfer {
    /// The simulation that the transfer runs in.
    pub world: World,
    /// The simulated network.
    pub network: Network,
    /// The node that sends the snapshot.
    pub from: NodeIndex,
    /// The node that receives the snapshot.
    pub to: NodeIndex,
}

impl Transfer {
    /// Starts transferring `snapshot`. `begin` runs on the receiver.
    pub fn start(
        self,
        mut snapshot: OutgoingSnapshot,
        begin: impl FnOnce() -> Result<SnapshotReceiver, String> + Send + 'static,
    ) {
        let Some(owner) = self.world.owner(self.from) else { return };
        self.world.clone().spawn(owner, async move {
            let outcome = self.send_blocks(&mut snapshot, begin).await;
            let event = if outcome.is_ok() { "snapshots sent" } else { "snapshot transfers broken" };
            self.world.count(event, 1);
            snapshot.finish(outcome);
        });
    }

    async fn send_blocks(
        &self,
        snapshot: &mut OutgoingSnapshot,
        begin: impl FnOnce() -> Result<SnapshotReceiver, String> + Send + 'static,
    ) -> Result<(), String> {
        let slot = ReceiverSlot::default();
        let receiving = slot.clone();
        self.call_receiver("snapshot begins", move || {
            *receiving.lock() = Some(begin()?);
            Ok(())
        })
        .await?;

        while let Some(mut block) = snapshot.next_block().map_err(|e| e.to_string())? {
            if self.network.bends() {
                self.world.count("snapshot blocks bent", 1);
                corrupt_block(&mut block);
            }
            let receiving = slot.clone();
            self.call_receiver("snapshot block", move || {
                with_receiver(&receiving, |receiving| receiving.block(&block))
            })
            .await?;
        }

        self.call_receiver("snapshot ends", move || slot.lock().take().ok_or("it was broken off")?.finish()).await
    }

    /// Runs `work` on the node that receives the snapshot, as a simulated RPC that may fail.
    async fn call_receiver(
        &self,
        label: &'static str,
        work: impl FnOnce() -> Result<(), String> + Send + 'static,
    ) -> Result<(), String> {
        let answer = self.network.call(self.from, self.to, label, move || async move { work() }).await;
        answer.unwrap_or_else(|failure| match failure {
            CallFailure::Unreachable => Err("unreachable".into()),
            CallFailure::Lost => Err("the connection broke".into()),
        })
    }
}

fn with_receiver(
    slot: &ReceiverSlot,
    work: impl FnOnce(&mut SnapshotReceiver) -> Result<(), String>,
) -> Result<(), String> {
    let mut receiving = slot.lock();
    let result = work(receiving.as_mut().ok_or("it was broken off")?);
    if result.is_err() {
        // Discard the partial snapshot, as when a real stream breaks.
        *receiving = None;
    }
    result
}

fn corrupt_block(block: &mut SnapshotBlock) {
    let mut data = block.data.to_vec();
    if let Some(last) = data.last_mut() {
        *last ^= 1;
    }
    block.data = data.into();
}

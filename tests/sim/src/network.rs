//! The simulated network. Every message has a seeded delay, and may be lost, duplicated or reordered.

use std::{collections::BTreeSet, future::Future, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::Rng;
use rand_chacha::ChaCha8Rng;

use crate::runtime::{NodeIndex, World};

/// The delay, loss and duplication of messages on the simulated network. Faults worsen them temporarily.
#[derive(Clone, Copy, Debug)]
pub struct LinkQuality {
    /// The minimum delay of a message.
    pub delay_min: Duration,
    /// The maximum delay of a message, apart from spikes.
    pub delay_max: Duration,
    /// The share of messages that are lost, in thousandths.
    pub lost_per_mille: u32,
    /// The share of one-way messages that arrive twice, in thousandths.
    pub doubled_per_mille: u32,
    /// The share of messages that are delayed by an extra ten times `delay_max`, in thousandths. Later messages
    /// overtake them.
    pub spiked_per_mille: u32,
}

impl LinkQuality {
    /// A quiet local network.
    pub const CALM: LinkQuality = LinkQuality {
        delay_min: Duration::from_micros(50),
        delay_max: Duration::from_micros(600),
        lost_per_mille: 0,
        doubled_per_mille: 0,
        spiked_per_mille: 1,
    };
    /// A bad network, with long delays, losses and duplicates.
    pub const ROUGH: LinkQuality = LinkQuality {
        delay_min: Duration::from_micros(100),
        delay_max: Duration::from_millis(12),
        lost_per_mille: 40,
        doubled_per_mille: 30,
        spiked_per_mille: 40,
    };
}

/// The maximum time until a caller notices that its connection broke (keep-alive).
const BROKEN_CALL_NOTICED_MAX: Duration = Duration::from_millis(1500);

/// The reason why a call returned no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFailure {
    /// The callee never received the request.
    Unreachable,
    /// The request was sent, and may or may not have been executed.
    Lost,
}

struct Links {
    rng: ChaCha8Rng,
    quality: LinkQuality,
    /// The directed links (from, to) that drop all messages.
    cut: BTreeSet<(NodeIndex, NodeIndex)>,
}

/// The simulated network between all nodes. Clones share the same network.
#[derive(Clone)]
pub struct Network {
    world: World,
    links: Arc<Mutex<Links>>,
}

impl Network {
    /// Creates a network with `LinkQuality::CALM` and no cuts.
    pub fn new(world: World) -> Network {
        let links = Links { rng: world.rng("network"), quality: LinkQuality::CALM, cut: BTreeSet::new() };
        Network { world, links: Arc::new(Mutex::new(links)) }
    }

    /// Sets the quality of all links for future messages.
    pub fn set_quality(&self, quality: LinkQuality) {
        self.links.lock().quality = quality;
    }

    /// Drops all messages from `from` to `to`. The reverse direction is not affected.
    pub fn cut(&self, from: NodeIndex, to: NodeIndex) {
        self.links.lock().cut.insert((from, to));
    }

    /// Restores the link from `from` to `to`.
    pub fn mend(&self, from: NodeIndex, to: NodeIndex) {
        self.links.lock().cut.remove(&(from, to));
    }

    /// Restores all cut links.
    pub fn heal(&self) {
        self.links.lock().cut.clear();
    }

    /// Sends a one-way message, which may be lost or reordered. `deliver` runs on the receiver for every copy that
    /// arrives.
    pub fn send(
        &self,
        from: NodeIndex,
        to: NodeIndex,
        label: &'static str,
        detail: u64,
        deliver: impl Fn() + Send + Sync + 'static,
    ) {
        let Some(delay) = self.transit(from, to) else { return };
        let deliver = Arc::new(deliver);
        let doubled = {
            let mut links = self.links.lock();
            let doubled = links.quality.doubled_per_mille;
            hit(&mut links.rng, doubled)
        };
        if doubled && let Some(later) = self.transit(from, to) {
            self.world.count("messages doubled", 1);
            let again = deliver.clone();
            self.arrive(to, later, label, detail, move || again());
        }
        self.arrive(to, delay, label, detail, move || deliver());
    }

    /// Makes an RPC, which is never duplicated. `serve` runs on the callee. A broken connection is reported to the
    /// caller.
    pub async fn call<Answer, Serving>(
        &self,
        from: NodeIndex,
        to: NodeIndex,
        label: &'static str,
        serve: impl FnOnce() -> Serving + Send + 'static,
    ) -> Result<Answer, CallFailure>
    where
        Answer: Send + 'static,
        Serving: Future<Output = Answer> + Send + 'static,
    {
        let caller = self.world.owner(from).ok_or(CallFailure::Unreachable)?;
        if self.world.owner(to).is_none() {
            // The callee is down, so simulate "connection refused", which takes one round trip.
            let round_trip = self.links.lock().quality.delay_max;
            self.world.sleep(caller, round_trip).await;
            return Err(CallFailure::Unreachable);
        }
        let Some(delay) = self.transit(from, to) else {
            self.notice_broken(from).await;
            return Err(CallFailure::Lost);
        };
        let (answer, answered) = tokio::sync::oneshot::channel();
        let network = self.clone();
        self.arrive(to, delay, label, 0, move || {
            let Some(callee) = network.world.owner(to) else { return };
            let (world, serving) = (network.world.clone(), serve());
            world.spawn(callee, async move {
                let result = serving.await;
                if let Some(delay) = network.transit(to, from) {
                    network.arrive(from, delay, "answer", 0, move || {
                        let _ = answer.send(result);
                    });
                }
            });
        });
        match answered.await {
            Ok(result) => Ok(result),
            // The callee crashed, or a message was lost.
            Err(_) => {
                self.notice_broken(from).await;
                Err(CallFailure::Lost)
            }
        }
    }

    /// Randomly decides whether the next chunk of a bulk transfer is corrupted. The probability equals the message loss
    /// rate.
    pub fn bends(&self) -> bool {
        let mut links = self.links.lock();
        let lost = links.quality.lost_per_mille;
        hit(&mut links.rng, lost)
    }

    /// Waits for the random time until the caller notices its broken connection.
    async fn notice_broken(&self, caller: NodeIndex) {
        let after = self.links.lock().rng.random_range(Duration::from_millis(1)..BROKEN_CALL_NOTICED_MAX);
        if let Some(owner) = self.world.owner(caller) {
            self.world.sleep(owner, after).await;
        }
    }

    /// Draws the delay of a message from `from` to `to`. Returns `None` if the link is cut or the message is lost.
    fn transit(&self, from: NodeIndex, to: NodeIndex) -> Option<Duration> {
        let mut links = self.links.lock();
        let Links { rng, quality, cut } = &mut *links;
        if cut.contains(&(from, to)) {
            self.world.count("messages cut off", 1);
            return None;
        }
        if hit(rng, quality.lost_per_mille) {
            self.world.count("messages lost", 1);
            return None;
        }
        let delay = rng.random_range(quality.delay_min..=quality.delay_max);
        if hit(rng, quality.spiked_per_mille) {
            self.world.count("messages overtaken", 1);
            return Some(delay + quality.delay_max * 10);
        }
        Some(delay)
    }

    fn arrive(
        &self,
        to: NodeIndex,
        delay: Duration,
        label: &'static str,
        detail: u64,
        deliver: impl FnOnce() + Send + 'static,
    ) {
        // Deliver the message even if the node has restarted since it was sent. That can happen with UDP or a fresh
        // connection too, and a node has to cope with it.
        if let Some(owner) = self.world.owner(to) {
            self.world.schedule(owner, delay, label, detail, deliver);
        }
    }
}

fn hit(rng: &mut ChaCha8Rng, per_mille: u32) -> bool {
    per_mille > 0 && rng.random_range(0..1000) < per_mille
}

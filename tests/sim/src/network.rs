//! The simulated network. Every message has a seeded delay, and may be lost, duplicated or reordered.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::RngExt;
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
    cut_links: BTreeSet<(NodeIndex, NodeIndex)>,
    /// The directed links whose quality is not `quality`.
    degraded_links: BTreeMap<(NodeIndex, NodeIndex), LinkQuality>,
    /// The relay that a node has chosen for its traffic to another, by (caller, callee).
    relays: BTreeMap<(NodeIndex, NodeIndex), NodeIndex>,
    /// Whether `relays` is ignored.
    relays_fail: bool,
}

/// The simulated network between all nodes. Clones share the same network.
#[derive(Clone)]
pub struct Network {
    world: World,
    links: Arc<Mutex<Links>>,
    /// Whether the messages of this clone bypass relays.
    is_direct: bool,
}

impl Network {
    /// Creates a network with `LinkQuality::CALM` and no cuts.
    pub fn new(world: World) -> Network {
        let links = Links {
            rng: world.rng("network"),
            quality: LinkQuality::CALM,
            cut_links: BTreeSet::new(),
            degraded_links: BTreeMap::new(),
            relays: BTreeMap::new(),
            relays_fail: false,
        };
        Network { world, links: Arc::new(Mutex::new(links)), is_direct: false }
    }

    /// Returns a clone whose messages use no relay.
    pub fn direct(&self) -> Network {
        Network { is_direct: true, ..self.clone() }
    }

    /// Sends the messages and calls from `from` to `to` through `relay`, or directly if that is `None`.
    pub fn set_relay(&self, from: NodeIndex, to: NodeIndex, relay: Option<NodeIndex>) {
        let relays = &mut self.links.lock().relays;
        relays.remove(&(from, to));
        relays.extend(relay.map(|relay| ((from, to), relay)));
    }

    /// Makes all messages take the direct link until [`Network::heal`].
    pub fn disable_relays(&self) {
        self.links.lock().relays_fail = true;
    }

    /// Sets the quality of one directed link (from, to) until [`Network::heal`].
    pub fn degrade(&self, link: (NodeIndex, NodeIndex), quality: LinkQuality) {
        self.links.lock().degraded_links.insert(link, quality);
    }

    /// Sets the quality of all links for future messages.
    pub fn set_quality(&self, quality: LinkQuality) {
        self.links.lock().quality = quality;
    }

    /// Drops all messages from `from` to `to`. The reverse direction is not affected.
    pub fn cut(&self, from: NodeIndex, to: NodeIndex) {
        self.links.lock().cut_links.insert((from, to));
    }

    /// Restores the link from `from` to `to`.
    pub fn mend(&self, from: NodeIndex, to: NodeIndex) {
        self.links.lock().cut_links.remove(&(from, to));
    }

    /// Restores all cut and degraded links, and the relays.
    pub fn heal(&self) {
        let mut links = self.links.lock();
        links.cut_links.clear();
        links.degraded_links.clear();
        links.relays_fail = false;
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
        let relay = self.relay(from, to);
        let Some(delay) = self.route_delay(from, relay, to) else { return };
        let deliver = Arc::new(deliver);

        let doubled = {
            let mut links = self.links.lock();
            let doubled = links.quality.doubled_per_mille;
            chance_per_mille(&mut links.rng, doubled)
        };
        if doubled && let Some(later) = self.route_delay(from, relay, to) {
            self.world.count("messages doubled", 1);
            let again = deliver.clone();
            self.schedule_delivery(to, later, label, detail, move || again());
        }

        self.schedule_delivery(to, delay, label, detail, move || deliver());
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

        let relay = self.relay(from, to);
        let Some(delay) = self.route_delay(from, relay, to) else {
            self.await_broken_connection(from).await;
            return Err(CallFailure::Lost);
        };

        let (answer, answered) = tokio::sync::oneshot::channel();
        let network = self.clone();
        self.schedule_delivery(to, delay, label, 0, move || {
            let Some(callee) = network.world.owner(to) else { return };
            let world = network.world.clone();
            let serving = serve();
            world.spawn(callee, async move {
                let result = serving.await;
                if let Some(delay) = network.route_delay(to, relay, from) {
                    network.schedule_delivery(from, delay, "answer", 0, move || {
                        let _ = answer.send(result);
                    });
                }
            });
        });

        match answered.await {
            Ok(result) => Ok(result),
            // The callee crashed, or a message was lost.
            Err(_) => {
                self.await_broken_connection(from).await;
                Err(CallFailure::Lost)
            }
        }
    }

    /// Randomly decides whether the next chunk of a bulk transfer is corrupted. The probability equals the message loss
    /// rate.
    pub fn bends(&self) -> bool {
        let mut links = self.links.lock();
        let lost = links.quality.lost_per_mille;
        chance_per_mille(&mut links.rng, lost)
    }

    /// Waits for the random time until the caller notices its broken connection.
    async fn await_broken_connection(&self, caller: NodeIndex) {
        let after = self.links.lock().rng.random_range(Duration::from_millis(1)..BROKEN_CALL_NOTICED_MAX);
        if let Some(owner) = self.world.owner(caller) {
            self.world.sleep(owner, after).await;
        }
    }

    fn relay(&self, from: NodeIndex, to: NodeIndex) -> Option<NodeIndex> {
        let links = self.links.lock();
        links.relays.get(&(from, to)).copied().filter(|_| !self.is_direct && !links.relays_fail)
    }

    /// Draws the delay of a message from `from` to `to`. Returns `None` if it is lost, or if its relay is down.
    fn route_delay(&self, from: NodeIndex, relay: Option<NodeIndex>, to: NodeIndex) -> Option<Duration> {
        let Some(relay) = relay else { return self.link_delay(from, to) };
        self.world.owner(relay)?;
        self.world.count("messages relayed", 1);
        Some(self.link_delay(from, relay)? + self.link_delay(relay, to)?)
    }

    /// Draws the delay of a message on one link. Returns `None` if the link is cut or the message is lost.
    fn link_delay(&self, from: NodeIndex, to: NodeIndex) -> Option<Duration> {
        let mut links = self.links.lock();
        let Links { rng, quality, cut_links: cut, degraded_links: degraded, .. } = &mut *links;
        let quality = degraded.get(&(from, to)).unwrap_or(&*quality);
        if cut.contains(&(from, to)) {
            self.world.count("messages cut off", 1);
            return None;
        }
        if chance_per_mille(rng, quality.lost_per_mille) {
            self.world.count("messages lost", 1);
            return None;
        }

        let delay = rng.random_range(quality.delay_min..=quality.delay_max);
        if chance_per_mille(rng, quality.spiked_per_mille) {
            self.world.count("messages overtaken", 1);
            return Some(delay + quality.delay_max * 10);
        }
        Some(delay)
    }

    fn schedule_delivery(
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

fn chance_per_mille(rng: &mut ChaCha8Rng, per_mille: u32) -> bool {
    per_mille > 0 && rng.random_range(0..1000) < per_mille
}

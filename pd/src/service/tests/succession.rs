//! Tests how the service treats data directories that take each other's place, and nodes without a key.

use proto::wire::{
    StoreChange, StoreChangeRequest,
    StoreEncryption::{self, Off, On, Unknown, Waived},
    StoreState::{self, Down, Removed, Up},
};

use super::*;

/// A PD whose store 1 leads two regions. Only the second has replicas on other stores.
struct PdFixture {
    region: Arc<Region1>,
    pd: Service,
    now_ms: u64,
    /// The stores that send heartbeats.
    running: Vec<Store>,
    /// The stores that have a replica of the second region.
    holders: Vec<u64>,
}

impl PdFixture {
    async fn new(encryption: [StoreEncryption; 3]) -> PdFixture {
        let region = Arc::new(Region1::default());
        let pd = lead(&region, 5, now(0)).await;
        let running =
            (1..).zip(encryption).map(|(id, kind)| Store { encryption: kind.into(), ..founder(id) }).collect();
        let mut scene = PdFixture { region, pd, now_ms: 0, running, holders: vec![1, 2, 3] };
        scene.pass(1).await;
        scene
    }

    /// Lets the running stores report for some seconds. Returns those that are told to await a rebuild.
    async fn pass(&mut self, seconds: u64) -> Vec<u64> {
        let mut waiting = Vec::new();
        for _ in 0..seconds {
            self.now_ms += 1_000;
            waiting.clear();
            for store in &self.running {
                let answer = self.report(store).await;
                assert_eq!(answer.refusal, "");
                waiting.extend(answer.awaits_rebuild.then_some(store.id));
            }
        }
        waiting
    }

    async fn report(&self, store: &Store) -> wire::HeartbeatResponse {
        let peer = |id: &u64| Peer { id: PeerId(*id), store: StoreId(*id), role: PeerRole::Voter };
        let status = |founded: &Region| {
            let holders = if founded.id == PD_REGION { &[1][..] } else { &self.holders[..] };
            let epoch = Epoch { conf_ver: self.now_ms, version: 1 };
            let region = Region { epoch, peers: holders.iter().map(peer).collect(), ..founded.clone() };
            let leader = Some(peer(&1).into());
            wire::RegionStatus { region: Some((&region).into()), leader, term: 5, ..Default::default() }
        };

        let at = now(self.now_ms);
        let regions = self.pd.settings.founded.iter().filter(|_| store.id == 1).map(status).collect();
        let status = StoreStatus { store: Some(store.clone()), ..StoreStatus::default() };
        self.pd.heartbeat(at, HeartbeatRequest { store: Some(status), regions, ..beat(1, at) }).await.expect("leads")
    }

    fn stop(&mut self, id: u64) -> Store {
        let index = self.running.iter().position(|store| store.id == id).expect("it runs");
        self.running.remove(index)
    }

    fn restart(&mut self, store: &Store) {
        self.running.push(Store { boot_id: store.boot_id + 1, ..store.clone() });
    }

    /// Starts a node with an empty directory at the address of the founder `place`. Fails with PD's reason.
    async fn start_empty(&mut self, place: u64, encryption: StoreEncryption) -> Result<u64, String> {
        let uuid = vec![100 + self.pd.stores(now(0)).len() as u8; 16].into();
        let store = Store { id: 0, uuid, encryption: encryption.into(), ..founder(place) };
        let request = RegisterStoreRequest { store: Some(store.clone()), predecessors: vec![] };

        let response = ask(&self.pd, now(self.now_ms), Body::RegisterStore(request)).await;
        let Some(pd_response::Body::RegisterStore(registered)) = response.body else {
            return Err(response.error.map_or(response.refusal, |error| error.message));
        };
        self.running.push(Store { id: registered.store_id, ..store });
        Ok(registered.store_id)
    }

    /// Stops the store `id`, and starts an empty one at the address of the founder `place`. Returns the former.
    async fn wipe(&mut self, id: u64, place: u64, encryption: StoreEncryption) -> Store {
        let former = self.stop(id);
        self.pass(6).await;
        self.start_empty(place, encryption).await.expect("the address is free");
        former
    }

    fn is_ready(&self) -> bool {
        self.pd.cluster_status(now(self.now_ms)).ready
    }

    fn states(&self) -> Vec<StoreState> {
        self.pd.stores(now(self.now_ms)).into_iter().filter_map(|status| Some(status.store?.state())).collect()
    }
}

#[tokio::test]
async fn a_node_that_is_wiped_twice_awaits_the_rebuild_of_both_stores_under_any_pd() {
    let mut scene = PdFixture::new([Off; 3]).await;
    scene.wipe(3, 3, Off).await;
    assert_eq!(scene.pass(1).await, [4]);
    assert_eq!(scene.states(), [Up, Up, Down, Up]);

    scene.wipe(4, 3, Off).await;
    assert_eq!(scene.pass(1).await, [5]);
    assert_eq!(scene.states(), [Up, Up, Down, Removed, Up], "store 4 had no replica yet");

    scene.pd = lead(&scene.region, 6, now(scene.now_ms)).await;
    assert_eq!(scene.start_empty(6, Off).await, Ok(6));
    assert_eq!(scene.pass(1).await, [5], "an additional node waits for nothing");
    assert!(!scene.is_ready());

    scene.holders = vec![1, 2, 5];
    assert!(scene.pass(1).await.is_empty() && scene.is_ready());
    assert_eq!(scene.states(), [Up, Up, Removed, Removed, Up, Up]);
}

#[tokio::test]
async fn the_cluster_is_not_ready_while_an_empty_directory_waits_for_a_silent_address() {
    let mut scene = PdFixture::new([Off; 3]).await;
    scene.start_empty(3, Off).await.expect_err("store 3 has just reported");
    assert!(!scene.is_ready());

    // Store 3 goes on reporting, so the newcomer merely has a wrong address.
    scene.pass(1).await;
    scene.start_empty(3, Off).await.expect_err("store 3 runs");
    assert!(scene.is_ready());
}

#[tokio::test]
async fn the_old_directory_returns_during_and_after_the_rebuild() {
    let mut scene = PdFixture::new([Off; 3]).await;
    let old = scene.wipe(3, 3, Off).await;
    let empty = scene.stop(4);
    scene.restart(&old);
    assert!(scene.pass(2).await.is_empty() && scene.is_ready());
    assert_eq!(scene.states(), [Up, Up, Up, Removed]);

    // The mount fails again, and this time the rebuild ends.
    let old = scene.stop(3);
    scene.restart(&empty);
    assert_eq!(scene.pass(1).await, [4]);
    scene.holders = vec![1, 2, 4];
    assert!(scene.pass(1).await.is_empty());
    assert_eq!(scene.states(), [Up, Up, Removed, Up]);
    assert!(scene.report(&old).await.removed, "a delayed heartbeat is no return");

    scene.stop(4);
    scene.restart(&old);
    assert_eq!(scene.pass(1).await, [3]);
    assert_eq!(scene.states(), [Up, Up, Up, Down]);
    assert!(!scene.is_ready());
}

#[tokio::test]
async fn a_delayed_heartbeat_only_delays_the_rebuild() {
    let mut scene = PdFixture::new([Off; 3]).await;
    let old = scene.wipe(3, 3, Off).await;
    scene.report(&old).await;
    assert_eq!(scene.pass(6).await, [4]);
    assert_eq!(scene.states(), [Up, Up, Down, Up]);
}

#[tokio::test]
async fn members_that_swap_addresses_replace_nobody() {
    let mut scene = PdFixture::new([Off; 3]).await;
    let third = scene.stop(3);
    let second = scene.stop(2);
    scene.restart(&Store { address: third.address, ..second });
    assert!(scene.pass(10).await.is_empty());
    assert_eq!(scene.states(), [Up, Up, StoreState::Disconnected]);
}

#[tokio::test]
async fn an_administrators_removal_is_for_good() {
    let mut scene = PdFixture::new([Off; 3]).await;
    let old = scene.wipe(3, 3, Off).await;
    scene.holders = vec![1, 2, 4];
    scene.pass(1).await;

    for change in [StoreChange::Drain, StoreChange::Remove] {
        let request = StoreChangeRequest { store_id: 3, change: change.into() };
        assert_eq!(ask(&scene.pd, now(scene.now_ms), Body::StoreChange(request)).await.refusal, "");
    }
    assert!(scene.report(&Store { boot_id: 1, ..old }).await.removed);
}

#[tokio::test]
async fn a_node_without_a_key_joins_only_a_plain_cluster_or_in_a_plain_stores_place() {
    for (members, place, newcomer, joins) in [
        ([On, On, On], 3, Off, false),
        ([On, On, On], 9, Off, false),
        ([On, Off, Off], 9, Off, false),
        ([On, On, Unknown], 3, Off, false),
        ([On, On, Off], 3, Off, true),
        ([On, On, On], 9, Waived, true),
        ([On, On, On], 3, On, true),
        ([Off, Off, Off], 9, Off, true),
        ([Off, Off, Off], 9, On, true),
    ] {
        let mut scene = PdFixture::new(members).await;
        scene.stop(3);
        scene.pass(6).await;
        let refusal = scene.start_empty(place, newcomer).await.err();
        assert_eq!(refusal.is_none(), joins, "{members:?}, {newcomer:?} at {place}: {refusal:?}");
        assert!(refusal.is_none_or(|refusal| refusal.contains("--allow-unencrypted")));
    }
}

#[tokio::test]
async fn the_cluster_is_not_ready_after_it_has_refused_a_wiped_node_without_a_key() {
    let mut scene = PdFixture::new([On; 3]).await;
    scene.stop(3);
    scene.pass(6).await;
    scene.start_empty(3, Off).await.expect_err("it has no key");

    scene.pd = lead(&scene.region, 6, now(scene.now_ms)).await;
    scene.pass(20).await;
    assert!(!scene.is_ready());
    scene.start_empty(3, Off).await.expect_err("it still has no key");

    assert_eq!(scene.start_empty(3, On).await, Ok(4));
    assert_eq!(scene.pass(1).await, [4]);
    scene.holders = vec![1, 2, 4];
    assert!(scene.pass(1).await.is_empty() && scene.is_ready());
}

#[tokio::test]
async fn a_retired_plain_store_does_not_return_to_an_encrypted_cluster() {
    let mut scene = PdFixture::new([On, On, Off]).await;
    let old = scene.wipe(3, 3, On).await;
    scene.holders = vec![1, 2, 4];
    scene.pass(1).await;
    assert!(scene.report(&Store { boot_id: 1, ..old }).await.removed);
}

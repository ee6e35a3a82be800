//! Tests the service on an in-memory stand-in for region 1, whose term a test can advance to depose the service.

mod operations;
mod stops;
mod succession;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use async_trait::async_trait;
use bytes::Bytes;
use proto::{
    Epoch, PeerId, PeerRole, RegionId, Timestamp, keyspace,
    version::{LATEST, OLDEST},
    wire::{
        CatalogLeaseRequest, CatalogPublishRequest, HeartbeatRequest, MoveLeaderRequest, PlanRequest,
        RegisterStoreRequest, Store, StoreStatus, TimestampRequest, plan_request,
    },
};

use super::*;

/// A fake region 1: its key-value pairs, and the only term that may access them.
#[derive(Default)]
struct Region1 {
    pairs: Mutex<BTreeMap<Bytes, Bytes>>,
    term: AtomicU64,
}

struct Meta {
    region: Arc<Region1>,
    term: u64,
}

impl Meta {
    fn check(&self) -> Result<(), MetaError> {
        let current = self.region.term.load(Ordering::SeqCst);
        if self.term != current {
            return Err(MetaError::NotLeading(Box::new(RegionError::not_leader(PD_REGION, None, Term(current)))));
        }
        Ok(())
    }
}

#[async_trait]
impl MetaStore for Meta {
    async fn scan(&self, range: &KeyRange) -> Result<Vec<(Bytes, Bytes)>, MetaError> {
        self.check()?;
        let pairs = self.region.pairs.lock();
        Ok(pairs.iter().filter(|(k, _)| range.contains(k)).map(|(k, v)| (k.clone(), v.clone())).collect())
    }
    async fn write(&self, writes: Vec<MetaWrite>) -> Result<(), MetaError> {
        self.check()?;
        for (key, value) in writes {
            match value {
                Some(value) => self.region.pairs.lock().insert(key, value),
                None => self.region.pairs.lock().remove(&key),
            };
        }
        Ok(())
    }
    fn holds_lease(&self) -> bool {
        self.check().is_ok()
    }
    async fn confirm(&self) -> Result<(), MetaError> {
        self.check()
    }
}

const CLUSTER: ClusterId = ClusterId(0xC);

fn founder(id: u64) -> Store {
    let build = Some(wire::Build::current());
    let flags = Some(wire::ClusterSettings::default());
    Store { id, address: format!("n{id}:1"), uuid: vec![id as u8; 16].into(), build, flags, ..Store::default() }
}

async fn lead(region: &Arc<Region1>, term: u64, now: ClockReading) -> Service {
    region.term.store(term, Ordering::SeqCst);
    let me = Peer { id: PeerId(1), store: StoreId(1), role: PeerRole::Voter };
    let pd_region = Region {
        id: PD_REGION,
        range: keyspace::keyspace_range(keyspace::PD_KEYSPACE),
        epoch: Epoch { conf_ver: 1, version: 1 },
        peers: vec![me],
    };
    let user = Region {
        id: RegionId(2),
        range: KeyRange::new(pd_region.range.end.clone(), Bytes::new()),
        ..pd_region.clone()
    };

    let settings = Settings {
        cluster: CLUSTER,
        me,
        term: Term(term),
        founders: (1..=3).map(founder).collect(),
        founded: vec![pd_region, user],
        founded_version: LATEST,
        // The first PD of each test has the term 5. The node of a later one has heard the time from it.
        time_estimate: (term > 5).then_some(wire::TimeEstimate { physical_ms: now.wall_ms, history_revision: 0 }),
        rules: Rules::default(),
        #[cfg(feature = "planted-bugs")]
        planted: None,
    };
    let meta = Arc::new(Meta { region: region.clone(), term });
    Service::start(meta, settings, now).await.expect("region 1 is there")
}

fn now(ms: u64) -> ClockReading {
    ClockReading { monotonic_ms: ms, wall_ms: 1_000_000 + ms, wall_fraction_us: 0 }
}

fn beat(id: u64, at: ClockReading) -> HeartbeatRequest {
    let store = StoreStatus { store: Some(founder(id)), ..StoreStatus::default() };
    HeartbeatRequest {
        cluster_id: CLUSTER.0,
        store: Some(store),
        regions: vec![],
        full: true,
        wall_ms: at.wall_ms,
        ..Default::default()
    }
}

async fn report_all(pd: &Service, at: ClockReading) {
    for id in 1..=3 {
        let answer = pd.heartbeat(at, beat(id, at)).await.expect("leads");
        assert_eq!(answer.refusal, "");
    }
}

async fn ask(pd: &Service, at: ClockReading, body: Body) -> PdResponse {
    match pd.call(at, &PdRequest { header: None, body: Some(body) }).await {
        CallOutcome::Done(response) => response,
        CallOutcome::Wait { otherwise, .. } => panic!("waits: {otherwise:?}"),
    }
}

#[expect(clippy::result_large_err)]
async fn timestamp(pd: &Service, at: ClockReading) -> Result<Timestamp, PdResponse> {
    let response = ask(pd, at, Body::Timestamp(TimestampRequest { count: 1, spare: 0 })).await;
    match response.body {
        Some(pd_response::Body::Timestamp(t)) => Ok(Timestamp(t.last)),
        _ => Err(response),
    }
}

#[tokio::test]
async fn timestamps_grow_over_a_change_of_pd_whose_clock_is_behind() {
    let region = Arc::new(Region1::default());
    let first = lead(&region, 5, now(0)).await;
    assert!(timestamp(&first, now(0)).await.is_err(), "a new cluster waits for its stores' clocks");
    report_all(&first, now(0)).await;
    let before = timestamp(&first, now(10)).await.expect("reported");
    let second = lead(&region, 6, now(0)).await;
    let with_wrong_clock = |ms| ClockReading { wall_ms: 5, ..now(ms) };
    assert!(timestamp(&second, with_wrong_clock(0)).await.is_err(), "no timestamp is ahead of the time");
    let after = timestamp(&second, with_wrong_clock(2_000)).await.expect("the bound has passed");
    assert!(after > before);
    let refused = timestamp(&first, now(20)).await.expect_err("deposed");
    assert!(refused.error.is_some());
    assert_eq!(first.try_timestamps(now(20), 1), None);
}

#[tokio::test]
async fn timestamps_tell_the_time_right_after_a_handover() {
    let region = Arc::new(Region1::default());
    let first = lead(&region, 5, now(0)).await;
    report_all(&first, now(0)).await;
    timestamp(&first, now(10)).await.expect("reported");

    let second = lead(&region, 6, now(20)).await;
    ask(&second, now(20), Body::TimestampHandover(first.resign())).await;
    let after = timestamp(&second, ClockReading { wall_fraction_us: 750, ..now(20) }).await.expect("handed over");
    assert_eq!(after.physical_us(), 1_000_020_750);
}

#[tokio::test]
async fn a_new_pd_waits_for_the_first_heartbeat_of_a_target_store() {
    let pd = lead(&Arc::new(Region1::default()), 5, now(0)).await;
    let waits_for_store = async || {
        let kind = plan_request::Kind::TransferLeader(MoveLeaderRequest { region_id: 2, to_store: 2 });
        let outcome = pd.plan_admin_request(now(0), &PlanRequest { kind: Some(kind), ..PlanRequest::default() }).await;
        matches!(outcome, Err(RequestError::Busy(reason)) if reason.contains("store 2"))
    };

    for store in [1, 3] {
        pd.heartbeat(now(0), beat(store, now(0))).await.expect("leads");
    }
    report(&pd, now(0), 1, vec![led_by(1, &[1, 2, 3])]).await;
    assert!(waits_for_store().await);

    report_all(&pd, now(0)).await;
    assert!(!waits_for_store().await);
}

#[tokio::test]
async fn a_store_registers_once_and_takes_over_the_address_of_a_wiped_one() {
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    let wiped = Store { id: 0, uuid: vec![9; 16].into(), ..founder(2) };
    let register = || Body::RegisterStore(RegisterStoreRequest { store: Some(wiped.clone()), predecessors: vec![] });
    let id = |r: PdResponse| match r.body {
        Some(pd_response::Body::RegisterStore(r)) => r.store_id,
        other => panic!("{other:?}"),
    };

    report_all(&pd, now(0)).await;
    let early = ask(&pd, now(1_000), register()).await.error.expect("store 2 may still be there");
    assert!(early.message.contains("store 2 was heard of there 1000 ms ago"), "{early}");
    let new = id(ask(&pd, now(6_000), register()).await);
    assert_eq!(new, 4, "above every founded id");
    assert_eq!(id(ask(&pd, now(0), register()).await), new);

    let again = lead(&region, 6, now(0)).await;
    assert_eq!(id(ask(&again, now(0), register()).await), new);
    let addresses: Vec<_> = again.stores(now(0)).into_iter().map(|s| s.store.expect("has one").address).collect();
    assert_eq!(addresses, ["n1:1", "", "n3:1", "n2:1"]);

    let old = again.heartbeat(now(0), HeartbeatRequest { cluster_id: 7, ..beat(1, now(0)) }).await.expect("leads");
    assert!(old.refusal.contains("cluster 7"), "{}", old.refusal);
    let other_disk = StoreStatus { store: Some(Store { id: 2, ..wiped.clone() }), ..StoreStatus::default() };
    let old = again.heartbeat(now(0), HeartbeatRequest { store: Some(other_disk), ..beat(1, now(0)) }).await;
    assert!(old.expect("leads").refusal.contains("UUID"));
}

#[tokio::test]
async fn a_ddl_waits_for_a_gateway_and_a_new_pd_for_the_leases_of_the_old_one() {
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    report_all(&pd, now(0)).await;
    let lease = |version| {
        let request = CatalogLeaseRequest {
            gateway_id: 7,
            acknowledged_version: version,
            max_version: LATEST,
            ..Default::default()
        };
        Body::CatalogLease(request)
    };
    let publish = |version| Body::CatalogPublish(CatalogPublishRequest { version, ..Default::default() });

    ask(&pd, now(0), publish(1)).await;
    let waits = pd.call(now(1), &PdRequest { header: None, body: Some(lease(1)) }).await;
    assert!(matches!(waits, CallOutcome::Wait { .. }), "nothing newer yet");
    let ddl = pd.call(now(2), &PdRequest { header: None, body: Some(publish(2)) }).await;
    let CallOutcome::Wait { otherwise, recheck_ms: Some(_) } = ddl else { panic!("{ddl:?}") };
    let Some(pd_response::Body::CatalogPublish(p)) = otherwise.body else { panic!("a publish answer") };
    assert_eq!((p.done, p.waiting_for), (false, vec![7]));

    let mut changes = pd.changes();
    ask(&pd, now(3), lease(1)).await; // Returns at once, with version 2.
    assert!(!changes.has_changed().expect("alive"), "renewals that bring nothing new wake nobody");
    let _ = pd.call(now(4), &PdRequest { header: None, body: Some(lease(2)) }).await;
    assert!(changes.has_changed().expect("alive"));
    changes.mark_unchanged();
    let waits = pd.call(now(4), &PdRequest { header: None, body: Some(lease(2)) }).await;
    assert!(matches!(waits, CallOutcome::Wait { .. }) && !changes.has_changed().expect("alive"));
    ask(&pd, now(5), publish(2)).await;

    let new = lead(&region, 6, now(0)).await;
    report_all(&new, now(5)).await;
    ask(&new, now(5), Body::TimestampHandover(pd.resign())).await;
    let mut at = 6;
    let request = PdRequest { header: None, body: Some(publish(3)) };
    while let CallOutcome::Wait { recheck_ms, .. } = new.call(now(at), &request).await {
        at += recheck_ms.expect("the old leases end");
        assert!(at < 2 * crate::catalog_lease::LEASE_MS, "they end soon");
    }
    assert!(at > crate::catalog_lease::LEASE_MS, "gateway 7 may commit under version 2 until then");
}

/// Requests a catalog lease for the gateway of `store`, and returns the response without waiting for a new version.
async fn lease_of(pd: &Service, at: ClockReading, store: u64, version: u64) -> wire::CatalogLeaseResponse {
    let request = CatalogLeaseRequest {
        gateway_id: store,
        store_id: store,
        acknowledged_version: version,
        max_version: LATEST,
        ..Default::default()
    };
    let (CallOutcome::Done(response) | CallOutcome::Wait { otherwise: response, .. }) =
        pd.call(at, &PdRequest { header: None, body: Some(Body::CatalogLease(request)) }).await;
    let Some(pd_response::Body::CatalogLease(lease)) = response.body else { panic!("{response:?}") };
    lease
}

#[tokio::test]
async fn a_ddl_does_not_wait_for_a_gateway_that_has_released_its_lease() {
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    report_all(&pd, now(0)).await;
    lease_of(&pd, now(0), 1, 1).await;

    let publish = Body::CatalogPublish(CatalogPublishRequest { version: 2, ..Default::default() });
    let publish = PdRequest { header: None, body: Some(publish) };
    assert!(matches!(pd.call(now(1), &publish).await, CallOutcome::Wait { .. }));

    let request = CatalogLeaseRequest { gateway_id: 1, store_id: 1, max_version: LATEST, ..Default::default() };
    let release = CatalogLeaseRequest { is_release: true, ..request };
    assert_eq!(ask(&pd, now(2), Body::CatalogLease(release)).await.refusal, "");
    assert!(matches!(pd.call(now(3), &publish).await, CallOutcome::Done(_)));

    let late_renewal = CatalogLeaseRequest { acknowledged_version: 2, ..request };
    assert_ne!(ask(&pd, now(4), Body::CatalogLease(late_renewal)).await.refusal, "");
}

#[tokio::test]
async fn a_catalog_version_is_durable_only_when_a_gateway_has_missed_it() {
    for (following, durable) in [(3, 0), (2, 2)] {
        let region = Arc::new(Region1::default());
        let pd = lead(&region, 5, now(0)).await;
        report_all(&pd, now(0)).await;
        for store in 1..=3 {
            lease_of(&pd, now(0), store, 1).await;
        }

        let entry = Bytes::from_static(b"entry");
        let publish = Body::CatalogPublish(CatalogPublishRequest { version: 2, wait_ms: 0, entry: entry.clone() });
        let committed = timestamp(&pd, now(1)).await.expect("leads");
        pd.call(now(1), &PdRequest { header: None, body: Some(publish.clone()) }).await;
        assert_eq!(lease_of(&pd, now(2), 1, 0).await.change, None, "the entry follows version 1 only");
        for store in 1..=following {
            let change = lease_of(&pd, now(2), store, 1).await.change.expect("the next version");
            assert!(change.entry == entry && change.at > committed.0);
            lease_of(&pd, now(3), store, 2).await;
        }
        ask(&pd, now(crate::catalog_lease::LEASE_MS + 1), publish).await;

        let later = now(crate::catalog_lease::LEASE_MS + 2_000);
        let next = lead(&region, 6, later).await;
        report_all(&next, later).await;
        assert_eq!(lease_of(&next, later, 3, 1).await.published_version, durable);
    }
}

/// Builds a leader's report of the user region, with one caught-up voter on each of `stores`.
fn led_by(leader: u64, stores: &[u64]) -> wire::RegionStatus {
    let peer = |id: u64| wire::Peer { id: id * 10, store_id: id, role: 0 };
    let end = keyspace::keyspace_range(keyspace::PD_KEYSPACE).end;
    let region = wire::Region {
        id: 2,
        range: Some((&KeyRange::new(end, Bytes::new())).into()),
        epoch: Some(wire::RegionEpoch { conf_ver: 2, version: 1 }),
        peers: stores.iter().copied().map(peer).collect(),
    };
    let progress = |id: &u64| wire::PeerProgress { peer_id: id * 10, matched: 50, active: true, needs_snapshot: false };
    wire::RegionStatus {
        region: Some(region),
        leader: Some(peer(leader)),
        term: 7,
        committed_index: 50,
        progress: stores.iter().filter(|id| **id != leader).map(progress).collect(),
        ..wire::RegionStatus::default()
    }
}

async fn report(pd: &Service, at: ClockReading, store: u64, regions: Vec<wire::RegionStatus>) -> Vec<wire::RegionStep> {
    let request = HeartbeatRequest { regions, full: false, ..beat(store, at) };
    pd.heartbeat(at, request).await.expect("leads").steps
}

async fn admin(pd: &Service, at: ClockReading, body: Body) -> Result<pd_response::Body, String> {
    let response = ask(pd, at, body).await;
    if response.refusal.is_empty() { Ok(response.body.expect("an answer")) } else { Err(response.refusal) }
}

fn lead_on(to_store: u64) -> Body {
    let request = wire::MoveLeaderRequest { region_id: 2, to_store };
    Body::Plan(wire::PlanRequest { kind: Some(wire::plan_request::Kind::TransferLeader(request)), epoch: None })
}

#[tokio::test]
async fn a_step_goes_to_the_leaders_store_until_its_region_shows_it() {
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    let early = ask(&pd, now(0), lead_on(1)).await.error.expect("nobody reported it: ask again");
    assert!(early.to_string().contains("has no leader right now"), "{early}");

    report_all(&pd, now(0)).await;
    report(&pd, now(0), 1, vec![led_by(1, &[1, 2, 3])]).await;
    let listening = HeartbeatRequest { listen_ms: 1_000, ..beat(1, now(1)) };
    assert_eq!(pd.listen(now(1), &listening).await, Ok(None), "nothing to do");

    let changes = pd.changes();
    let planned = admin(&pd, now(1), lead_on(2)).await.expect("planned");
    let pd_response::Body::Plan(planned) = planned else { panic!("{planned:?}") };
    assert!(changes.has_changed().expect("alive"), "who listens is woken");
    let pushed = pd.listen(now(2), &listening).await.expect("leads").expect("a step");
    assert_eq!(pushed.steps.iter().map(|s| s.operator_id).collect::<Vec<_>>(), planned.operator_ids);
    assert!(report(&pd, now(3), 2, vec![]).await.is_empty(), "it is for the leader's store");
    assert!(report(&pd, now(3), 1, vec![]).await.is_empty(), "it was sent just now");
    assert_eq!(report(&pd, now(1_500), 1, vec![]).await.len(), 1, "nothing came of it");

    report(&pd, now(1_600), 2, vec![wire::RegionStatus { term: 8, ..led_by(2, &[1, 2, 3]) }]).await;
    let list = Body::Operators(wire::OperatorsRequest { finished: true, ..Default::default() });
    let Ok(pd_response::Body::Operators(list)) = admin(&pd, now(1_700), list).await else { panic!("a list") };
    assert_eq!(list.operators[0].state(), wire::OperatorState::Done);
    assert_eq!(admin(&pd, now(1_700), lead_on(2)).await, Ok(pd_response::Body::Plan(Default::default())));
}

#[tokio::test]
async fn a_drain_and_a_switched_off_scheduler_outlive_pd() {
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    report_all(&pd, now(0)).await;
    let change =
        |change: wire::StoreChange| Body::StoreChange(wire::StoreChangeRequest { store_id: 3, change: change as i32 });
    let refusal = admin(&pd, now(1), change(wire::StoreChange::Remove)).await.expect_err("regions are not reported");
    assert!(refusal.contains("does not know all regions"), "{refusal}");

    let pd_region = wire::RegionStatus {
        region: Some((&pd.settings.founded[0]).into()),
        leader: Some(pd.settings.me.into()),
        term: 5,
        ..Default::default()
    };
    report(&pd, now(1), 1, vec![pd_region, led_by(1, &[1, 2])]).await;
    admin(&pd, now(1), change(wire::StoreChange::Drain)).await.expect("it has no replicas");
    let off = Body::Schedulers(wire::SchedulersRequest { name: "balance-leader".into(), enabled: false });
    admin(&pd, now(1), off).await.expect("switches");

    let new = lead(&region, 6, now(0)).await;
    let drains = |pd: &Service| pd.stores(now(0))[2].store.as_ref().map(|s| s.state());
    assert_eq!(drains(&new), Some(wire::StoreState::Draining));
    let list = Body::Schedulers(wire::SchedulersRequest::default());
    let Ok(pd_response::Body::Schedulers(list)) = admin(&new, now(1), list).await else { panic!("a list") };
    let off: Vec<_> = list.schedulers.iter().filter(|s| !s.enabled).map(|s| s.name.as_str()).collect();
    assert_eq!(off, ["balance-leader"]);
    admin(&new, now(1), change(wire::StoreChange::Up)).await.expect("takes it back");
    assert_eq!(drains(&new), Some(wire::StoreState::Up));
    report_all(&new, now(1)).await;
    report(&new, now(1), 1, vec![led_by(1, &[1, 2])]).await;
}

#[tokio::test]
async fn ids_of_a_split_are_durable_before_anybody_learns_them() {
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    report_all(&pd, now(0)).await;
    report(&pd, now(0), 1, vec![led_by(1, &[1, 2, 3])]).await;
    let split = |key: &'static [u8]| {
        let request = wire::SplitRegionRequest { keys: vec![Bytes::from_static(key)], ..Default::default() };
        Body::Plan(wire::PlanRequest { kind: Some(wire::plan_request::Kind::Split(request)), epoch: None })
    };

    admin(&pd, now(1), split(b"\0\x01m")).await.expect("planned");
    let steps = report(&pd, now(2), 1, vec![]).await;
    let Some(wire::region_step::Kind::Split(step)) = &steps[0].kind else { panic!("{steps:?}") };
    let used = step.ids[0].peer_ids.iter().chain([&step.ids[0].region_id]).max().copied();
    assert_eq!((step.ids.len(), step.ids[0].peer_ids.len()), (1, 3));

    // The next PD must not reuse any of those ids.
    let new = lead(&region, 6, now(0)).await;
    report_all(&new, now(0)).await;
    report(&new, now(0), 1, vec![led_by(1, &[1, 2, 3])]).await;
    admin(&new, now(1), split(b"\0\x01m")).await.expect("planned anew");
    let steps = report(&new, now(2), 1, vec![]).await;
    let Some(wire::region_step::Kind::Split(step)) = &steps[0].kind else { panic!("{steps:?}") };
    assert!(Some(step.ids[0].region_id) > used);

    // Splits use up no ids of stores, which are a part of their sessions' process ids.
    let store = Some(Store { id: 0, ..founder(4) });
    let answer = ask(&new, now(3), Body::RegisterStore(RegisterStoreRequest { store, predecessors: vec![] })).await;
    let Some(pd_response::Body::RegisterStore(registration)) = &answer.body else { panic!("{answer:?}") };
    assert_eq!(registration.store_id, 4);
}

#[tokio::test]
async fn the_newest_placement_rules_are_durable() {
    let rules = |catalog_version, replicas| {
        let default_policy = Some(wire::PlacementPolicy { replicas, ..Default::default() });
        let format = proto::placement::RULES_FORMAT;
        Body::SetPlacementRules(wire::PlacementRules { format, catalog_version, default_policy, ..Default::default() })
    };
    let replicas = |pd: &Service| pd.state.lock().cluster.placement_rules().policies()[0].replicas;
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    admin(&pd, now(0), rules(7, 5)).await.expect("taken");
    let new = lead(&region, 6, now(0)).await;
    admin(&new, now(0), rules(6, 3)).await.expect("late rules are no error");
    assert_eq!(replicas(&new), Some(5));
    admin(&new, now(0), Body::SetPlacementRules(wire::PlacementRules::default())).await.expect_err("no format");
    admin(&new, now(0), rules(8, 3)).await.expect("taken");
    assert_eq!(replicas(&new), Some(3));
}

#[tokio::test]
async fn service_safe_points_are_durable() {
    use wire::service_safe_points_request::{Change, Claim};
    let request = |change| Body::ServiceSafePoints(wire::ServiceSafePointsRequest { change: Some(change) });
    let claim = || request(Change::Set(Claim { service: "a".into(), ts: 7, ttl_ms: u64::MAX, tables: vec![] }));
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    admin(&pd, now(0), claim()).await.expect("taken");
    let new = lead(&region, 6, now(0)).await;
    let services = new.state.lock().safe_point.services.clone();
    assert_eq!(Vec::from_iter(services.points.iter().map(|point| (&*point.service, point.ts))), [("a", 7)]);
}

#[tokio::test]
async fn a_recovery_that_a_store_reports_begins_one_durable_timeline() {
    let timeline_start = |pd: &Service| pd.state.lock().safe_point.services.timeline_start;
    let region = Arc::new(Region1::default());
    let pd = lead(&region, 5, now(0)).await;
    report_all(&pd, now(0)).await;
    assert!(pd.issue_timestamps(now(0), 1).await.is_ok());
    let issued = pd.oracle.lock().tso.last();
    pd.heartbeat(now(0), HeartbeatRequest { recovery_plans: vec![9], ..beat(1, now(0)) }).await.expect("leads");
    assert_eq!(timeline_start(&pd), issued.0 + 1);
    let new = lead(&region, 6, now(0)).await;
    new.note_recoveries(&[9]).await.expect("leads");
    assert_eq!(timeline_start(&new), issued.0 + 1);
}

#[tokio::test]
async fn a_new_pd_does_not_pass_the_initial_peers_of_its_region_on() {
    let pd = lead(&Arc::default(), 5, now(0)).await;
    assert_eq!(pd.heartbeat(now(0), beat(2, now(0))).await.expect("leads").pd_region, None);
}

#[tokio::test]
async fn timestamps_do_not_wait_for_the_picture() {
    let pd = lead(&Arc::new(Region1::default()), 5, now(0)).await;
    report_all(&pd, now(0)).await;
    assert!(pd.issue_timestamps(now(0), 1).await.is_ok(), "the window is extended");
    let _planning = pd.state.lock();
    assert!(pd.try_timestamps(now(1), 1).is_some());
}

/// Sends a heartbeat from store `id`. Its build supports cluster versions up to `max_version`, and it has persisted the
/// cluster version `synced_version`.
async fn report_build(pd: &Service, id: u64, max_version: u32, synced_version: u32) -> wire::HeartbeatResponse {
    let build = Some(wire::Build { release: format!("0.{max_version}"), min_version: LATEST, max_version });
    let mut request = beat(id, now(0));
    request.store =
        Some(StoreStatus { store: Some(Store { build, synced_version, ..founder(id) }), ..Default::default() });
    pd.heartbeat(now(0), request).await.expect("leads")
}

#[tokio::test]
async fn a_version_is_active_only_after_every_store_has_synced_it() {
    const NEXT: u32 = LATEST + 1;
    let finalize = async |pd: &Service| ask(pd, now(0), Body::FinalizeUpgrade(wire::FinalizeUpgradeRequest {})).await;
    let finalizing = wire::ClusterVersion { active: LATEST, target: NEXT };
    let region = Arc::new(Region1::default());
    let first = lead(&region, 5, now(0)).await;
    for (id, max_version) in [(1, NEXT), (2, NEXT), (3, LATEST)] {
        report_build(&first, id, max_version, LATEST).await;
    }
    assert!(finalize(&first).await.refusal.contains(&format!("store 3 (n3:1) still runs release 0.{LATEST}")));
    report_build(&first, 3, NEXT, LATEST).await;
    assert_eq!(finalize(&first).await.body, Some(pd_response::Body::FinalizeUpgrade(finalizing)));

    // The next PD continues with the upgrade's second phase, which activates the version.
    let second = lead(&region, 6, now(0)).await;
    report_build(&second, 1, NEXT, NEXT).await;
    assert_eq!(report_build(&second, 2, NEXT, NEXT).await.version, Some(finalizing));
    let downgraded = report_build(&second, 3, LATEST, LATEST).await;
    assert!(downgraded.refusal.contains("too old") && downgraded.version == Some(finalizing), "{downgraded:?}");
    assert_eq!(report_build(&second, 3, NEXT, NEXT).await.version, Some(wire::ClusterVersion::at(NEXT)));

    let lease = Body::CatalogLease(CatalogLeaseRequest {
        gateway_id: 7,
        store_id: 3,
        max_version: LATEST,
        ..Default::default()
    });
    assert!(ask(&second, now(0), lease).await.refusal.contains("too old"));
    let old = Store { id: 0, ..founder(4) };
    let refused = ask(
        &second,
        now(0),
        Body::RegisterStore(wire::RegisterStoreRequest { store: Some(old), predecessors: vec![] }),
    )
    .await;
    assert!(refused.refusal.contains("too old"), "{refused:?}");
}

#[tokio::test]
async fn a_node_below_the_oldest_version_cannot_join() {
    let pd = lead(&Arc::new(Region1::default()), 5, now(0)).await;
    let older = wire::Build { release: "0.1.0".to_owned(), min_version: 1, max_version: OLDEST - 1 };

    for build in [Some(older), None] {
        let store = Some(Store { id: 0, build, ..founder(4) });
        let register = Body::RegisterStore(RegisterStoreRequest { store, predecessors: vec![] });
        let answer = ask(&pd, now(0), register).await;
        assert!(answer.refusal.contains("too old"), "{answer:?}");
    }
}

#[tokio::test]
async fn a_cluster_has_at_most_1000_stores() {
    let pd = lead(&Arc::new(Region1::default()), 5, now(0)).await;
    let store = |id: u64| Store { uuid: u128::from(id).to_be_bytes().to_vec().into(), ..founder(id) };
    for id in 4..1000 {
        pd.state.lock().cluster.put_store(Store { state: wire::StoreState::Up as i32, ..store(id) });
    }

    let register = |id| Body::RegisterStore(RegisterStoreRequest { store: Some(store(id)), predecessors: vec![] });
    admin(&pd, now(0), register(1000)).await.expect("the last store joins");
    let refusal = admin(&pd, now(0), register(1001)).await.expect_err("the cluster is full");
    assert!(refusal.contains("1000 stores"), "{refusal}");
    admin(&pd, now(0), register(1000)).await.expect("a member may restart");
}

#[tokio::test]
async fn placement_rules_have_at_most_4_mib() {
    let rules = |key_bytes: usize| {
        let range = KeyRange::new(Bytes::from(vec![1_u8; key_bytes]), Bytes::from(vec![2_u8]));
        let rule = wire::PlacementRule { policy: None, ranges: vec![(&range).into()] };
        let format = proto::placement::RULES_FORMAT;
        wire::PlacementRules { format, catalog_version: 7, rules: vec![rule], ..Default::default() }
    };
    let overhead = prost::Message::encoded_len(&rules(4_000_000)) - 4_000_000;
    let longest_key = (4 << 20) - overhead;

    let pd = lead(&Arc::new(Region1::default()), 5, now(0)).await;
    admin(&pd, now(0), Body::SetPlacementRules(rules(longest_key))).await.expect("they fit");
    let refusal = admin(&pd, now(0), Body::SetPlacementRules(rules(longest_key + 1))).await.expect_err("too large");
    assert!(refusal.contains("larger than"), "{refusal}");
}

#[tokio::test]
async fn the_past_stays_until_all_stores_have_told_their_flags() {
    const HOUR_MS: u64 = 3_600_000;
    let region = Arc::default();
    let pd = lead(&region, 5, now(0)).await;
    report_all(&pd, now(0)).await;
    let report = |id: u64, flags| {
        let store = StoreStatus { store: Some(Store { flags, ..founder(id) }), ..StoreStatus::default() };
        pd.heartbeat(now(1), HeartbeatRequest { store: Some(store), ..beat(id, now(1)) })
    };
    let kept_ms = |pd: &Service| {
        let safe_point = &pd.state.lock().safe_point;
        safe_point.retention_ms.max(safe_point.possible_retention_ms)
    };
    assert_eq!(kept_ms(&pd), HOUR_MS);

    report(3, None).await.expect("leads");
    assert_eq!(kept_ms(&pd), proto::settings::GC_RETENTION_MAX_MS, "no past was given up so far");

    let flags = wire::ClusterSettings { gc_retention_ms: Some(2 * HOUR_MS), ..Default::default() };
    report(3, Some(flags)).await.expect("leads");
    assert_eq!(kept_ms(&pd), 2 * HOUR_MS);

    report_all(&pd, now(2)).await;
    assert_eq!(kept_ms(&lead(&region, 6, now(3)).await), 2 * HOUR_MS, "the flag is stored");
}

#[tokio::test]
async fn labels_that_were_stored_as_one_are_taken_apart() {
    let region = Arc::default();
    let pd = lead(&region, 5, now(0)).await;
    let joined = Store { labels: [("zone".to_owned(), "a,rack=1".to_owned())].into(), ..founder(2) };
    pd.write(vec![super::stores::record_write(&joined)]).await.expect("leads");

    let pd = lead(&region, 6, now(1)).await;
    let labels = || pd.state.lock().cluster.store(StoreId(2)).expect("a founder").labels.clone();
    let expected: std::collections::HashMap<_, _> =
        [("zone", "a"), ("rack", "1")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    assert_eq!(labels(), expected);

    let store = Some(StoreStatus { store: Some(joined), ..StoreStatus::default() });
    pd.heartbeat(now(1), HeartbeatRequest { store, ..beat(2, now(1)) }).await.expect("leads");
    assert_eq!(labels(), expected);
}

//! The operations and holds of administrators, also over a change of PD.

use proto::wire::{
    ClusterVersion, Operation, OperationsRequest, RefusalCode, SplitRegionRequest, operation::Goal,
    operations_request::Action, region_step,
};

use super::*;
use crate::admin::holds::PINNED;

async fn act(pd: &Service, at: ClockReading, action: Action) -> Result<Operation, RefusalCode> {
    let request = OperationsRequest { action: Some(action) };
    let Ok(pd_response::Body::Operations(mut response)) = admin(pd, at, Body::Operations(Box::new(request))).await
    else {
        panic!("PD answers with operations");
    };
    response.refusal.map_or_else(|| Ok(response.operations.pop().unwrap_or_default()), |refusal| Err(refusal.code()))
}

fn start(id: &str, kind: plan_request::Kind, hold_ms: Option<u64>) -> Action {
    let request = PlanRequest { kind: Some(kind), epoch: None };
    let fingerprint = format!("{request:?}").into();
    let goal = Some(Goal::RegionChange(request));
    Action::Start(Box::new(Operation { id: id.to_owned(), fingerprint, goal, hold_ms, ..Operation::default() }))
}

fn transfer(id: &str, to_store: u64, hold_ms: u64) -> Action {
    start(id, plan_request::Kind::TransferLeader(MoveLeaderRequest { region_id: 2, to_store }), Some(hold_ms))
}

/// Has all stores report, and region 2 be led by `leader` in a new term.
async fn report_leader(pd: &Service, ms: u64, leader: u64) {
    for store in 1..=3 {
        report(pd, now(ms), store, Vec::new()).await;
    }
    report(pd, now(ms), leader, vec![wire::RegionStatus { term: 7 + ms, ..led_by(leader, &[1, 2, 3]) }]).await;
}

async fn lead_with_reports(region: &Arc<Region1>, term: u64, ms: u64, leader: u64) -> Service {
    let pd = lead(region, term, now(ms)).await;
    report_all(&pd, now(ms)).await;
    report_leader(&pd, ms, leader).await;
    pd
}

/// Lets PD plan, and returns the store to which it tells `leader` to hand region 2.
async fn next_transfer(pd: &Service, ms: u64, leader: u64) -> Option<u64> {
    report_leader(pd, ms, leader).await;
    pd.plan(now(ms)).await.expect("leads");
    report(pd, now(ms), leader, Vec::new()).await.into_iter().find_map(|step| match step.kind? {
        region_step::Kind::TransferLeader(transfer) => Some(transfer.to_store),
        _ => None,
    })
}

fn remaining_hold_ms(pd: &Service, ms: u64) -> Option<u64> {
    let request = wire::FindRegionRequest { region_id: 2, ..Default::default() };
    pd.find_region(now(ms), &request).ok()?.region?.hold.map(|hold| hold.remaining_ms)
}

#[tokio::test]
async fn a_new_pd_finishes_an_operation_and_keeps_its_hold() {
    let region = Arc::new(Region1::default());
    let first = lead_with_reports(&region, 5, 0, 1).await;
    let started = act(&first, now(0), transfer("a", 2, 60_000)).await.unwrap();
    assert_eq!((started.ended_unix_ms, started.operator_ids.len()), (0, 1));
    assert_eq!(act(&first, now(1), transfer("a", 2, 60_000)).await.unwrap().operator_ids, started.operator_ids);
    assert_eq!(act(&first, now(1), transfer("a", 3, 60_000)).await, Err(RefusalCode::AlreadyExists));
    assert_eq!(act(&first, now(1), transfer("b", 3, 60_000)).await, Err(RefusalCode::Unavailable));
    assert_eq!(act(&first, now(1), Action::Get("b".to_owned())).await, Err(RefusalCode::NotFound));

    let second = lead_with_reports(&region, 6, 1_000, 1).await;
    assert_eq!(next_transfer(&second, 2_000, 1).await, Some(2));
    assert_eq!(next_transfer(&second, 3_000, 2).await, None);
    assert_eq!(next_transfer(&second, 4_000, 2).await, None);
    let ended = act(&second, now(4_000), Action::Get("a".to_owned())).await.unwrap();
    assert_eq!((ended.failure, ended.region_ids), (None, vec![2]));

    // An election has taken the leader away.
    let third = lead_with_reports(&region, 7, 5_000, 3).await;
    assert!(remaining_hold_ms(&third, 5_000).is_some_and(|ms| (58_000..=59_000).contains(&ms)));
    assert_eq!(next_transfer(&third, 6_000, 3).await, Some(2));
    assert_eq!(next_transfer(&third, 7_000, 2).await, None);

    assert_eq!(next_transfer(&third, 70_000, 3).await, None);
    assert_eq!(remaining_hold_ms(&third, 70_000), None);
    assert!(!region.pairs.lock().contains_key(&keys::hold(1)));
}

#[tokio::test]
async fn a_pin_lasts_until_it_is_released_and_a_cancelled_move_leaves_it() {
    let pd = lead_with_reports(&Arc::new(Region1::default()), 5, 0, 1).await;
    assert_ne!(act(&pd, now(0), transfer("pin", 1, PINNED)).await.unwrap().ended_unix_ms, 0);

    act(&pd, now(0), transfer("other", 3, 1_000)).await.unwrap();
    let cancelled = act(&pd, now(0), Action::Cancel("other".to_owned())).await.unwrap();
    assert_eq!(cancelled.failure.map(|failure| failure.code()), Some(RefusalCode::Cancelled));
    assert_eq!(next_transfer(&pd, 1_000, 1).await, None);
    assert_eq!(remaining_hold_ms(&pd, 1_000), Some(PINNED));

    act(&pd, now(1_000), Action::ReleaseRegion(2)).await.unwrap();
    assert_eq!(remaining_hold_ms(&pd, 1_000), None);
}

#[tokio::test]
async fn a_region_is_halved_once_although_pd_has_missed_the_split() {
    let region = Arc::new(Region1::default());
    let first = lead_with_reports(&region, 5, 0, 1).await;
    let halve =
        || start("h", plan_request::Kind::Split(SplitRegionRequest { region_id: 2, ..Default::default() }), None);
    act(&first, now(0), halve()).await.unwrap();

    let part = |id, start: Bytes, end: Bytes| {
        let mut status = led_by(1, &[1, 2, 3]);
        let region = status.region.as_mut().unwrap();
        region.id = id;
        region.epoch = Some(wire::RegionEpoch { conf_ver: 2, version: 2 });
        region.range = Some((&KeyRange::new(start, end)).into());
        status
    };
    let start_key = keyspace::keyspace_range(keyspace::PD_KEYSPACE).end;
    let middle = keyspace::table_prefix(keyspace::SQL_KEYSPACE, 100);
    let second = lead(&region, 6, now(1_000)).await;
    report_all(&second, now(1_000)).await;
    report(&second, now(1_000), 1, vec![part(2, start_key, middle.clone()), part(9, middle, Bytes::new())]).await;

    let repeated = act(&second, now(1_000), halve()).await.unwrap();
    assert_eq!((repeated.region_ids, repeated.operator_ids), (vec![2, 9], Vec::new()));
}

#[tokio::test]
async fn nothing_is_stored_before_the_upgrade_is_finalized() {
    let region = Arc::new(Region1::default());
    let pd = lead_with_reports(&region, 5, 0, 1).await;
    pd.state.lock().version = ClusterVersion::at(OLDEST);

    act(&pd, now(0), transfer("pin", 1, PINNED)).await.unwrap();
    assert_eq!(remaining_hold_ms(&pd, 0), Some(PINNED));
    assert_eq!(region.pairs.lock().range(keys::operation(0)..=keys::hold(u64::MAX)).count(), 0);
}

#[tokio::test]
async fn the_oldest_operations_are_forgotten() {
    let region = Arc::new(Region1::default());
    let pd = lead_with_reports(&region, 5, 0, 1).await;
    for number in 0..1_002 {
        act(&pd, now(0), transfer(&number.to_string(), 1, 0)).await.unwrap();
    }

    assert_eq!(act(&pd, now(0), Action::Get("1".to_owned())).await, Err(RefusalCode::NotFound));
    assert!(act(&pd, now(0), Action::Get("2".to_owned())).await.is_ok());
    assert_eq!(region.pairs.lock().range(keys::operation(0)..=keys::hold(u64::MAX)).count(), 1_000);
}

//! Service safe points: durable claims on old data by readers that have no open transaction, such as replication slots
//! and branches. Pure logic, without I/O.
//!
//! The GC safe point does not pass a claim, and PD refuses a claim below it. So an accepted claim is always complete.
//! It also covers the rows of dropped tables, which are deleted only below the safe point.
//! The exception is a claim that names its tables. The safe point passes it, and the sweeps leave those tables out.
//!
//! An unsafe recovery drops some commits and may add others, so it begins a new *timeline*. What a reader has seen
//! before no longer matches the cluster's past, and PD refuses every claim from before the timeline's start.
//!
//! A recovery may have lost any record, so PD learns of it from the survivors' data directories, and then stores the
//! timeline's start. The change log, slots and origins compare their own timeline with it, and stop.

use proto::{
    Timestamp,
    wire::{ServiceSafePoint, ServiceSafePoints, service_safe_points_request::Change},
};

/// The maximum number of service safe points. Each change rewrites all of them.
const MAX_SERVICES: usize = 10_000;
/// The maximum number of tables that all claims together name. A claim beyond it holds the GC safe point back instead.
const MAX_CLAIMED_TABLES: usize = 100_000;
/// The maximum length of a service's name, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// The reason why a change is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The oldest timestamp that can still be claimed.
    Obstacle(Timestamp),
    /// The change exceeds the named limit.
    Limit(String),
}

/// Returns the claims that have not expired at PD's timestamp `now`.
pub fn live(record: &ServiceSafePoints, now: Timestamp) -> impl Iterator<Item = &ServiceSafePoint> {
    record.points.iter().filter(move |point| point.expires_ms > now.physical_ms())
}

/// Returns the oldest timestamp that is claimed for the whole cluster at `now`.
pub fn oldest(record: &ServiceSafePoints, now: Timestamp) -> Option<Timestamp> {
    live(record, now).filter(|point| point.tables.is_empty()).map(|point| Timestamp(point.ts)).min()
}

/// Returns the record with a timeline that begins at `start`, or `None` if it knows all these recovery plans already.
pub fn with_recoveries(record: &ServiceSafePoints, plans: &[u64], start: Timestamp) -> Option<ServiceSafePoints> {
    let mut after = record.clone();
    after.recovery_plans.extend(plans.iter().filter(|plan| !record.recovery_plans.contains(plan)));
    (after != *record).then_some(ServiceSafePoints { timeline_start: start.0, ..after })
}

/// Returns the record after `change`, without expired claims. `safe_point` is the GC safe point.
pub fn changed(
    record: &ServiceSafePoints,
    change: &Change,
    now: Timestamp,
    safe_point: Timestamp,
) -> Result<ServiceSafePoints, Refusal> {
    let mut points = Vec::from_iter(live(record, now).cloned());
    match change {
        Change::Set(claim) => {
            let earliest = safe_point.max(Timestamp(record.timeline_start));
            if Timestamp(claim.ts) < earliest {
                return Err(Refusal::Obstacle(earliest));
            }

            points.retain(|point| point.service != claim.service);
            if points.len() >= MAX_SERVICES || claim.service.len() > MAX_NAME_BYTES {
                let limit = format!("at most {MAX_SERVICES} service safe points, named by {MAX_NAME_BYTES} bytes");
                return Err(Refusal::Limit(limit));
            }

            let table_count = points.iter().map(|point| point.tables.len()).sum::<usize>() + claim.tables.len();
            let tables = if table_count <= MAX_CLAIMED_TABLES { claim.tables.clone() } else { Vec::new() };
            let expires_ms = now.physical_ms().saturating_add(claim.ttl_ms);
            points.push(ServiceSafePoint { service: claim.service.clone(), ts: claim.ts, expires_ms, tables });
        }
        Change::Remove(service) => points.retain(|point| point.service != *service),
    }
    Ok(ServiceSafePoints { points, ..record.clone() })
}

#[cfg(test)]
mod tests {
    use proto::wire::service_safe_points_request::Claim;

    use super::*;

    fn ts(ms: u64) -> Timestamp {
        Timestamp::new(ms, 0)
    }

    fn claim(service: &str, ms: u64, ttl_ms: u64) -> Change {
        Change::Set(Claim { service: service.into(), ts: ts(ms).0, ttl_ms, tables: Vec::new() })
    }

    #[test]
    fn a_claim_lasts_until_it_is_moved_removed_or_expired() {
        let change = |record: &ServiceSafePoints, change: Change| changed(record, &change, ts(100), ts(10));
        let empty = ServiceSafePoints::default();
        assert_eq!(change(&empty, claim("a", 9, 50)), Err(Refusal::Obstacle(ts(10))));
        let both = change(&change(&empty, claim("a", 10, 50)).unwrap(), claim("b", 30, u64::MAX)).unwrap();
        assert_eq!([149, 150].map(|now| oldest(&both, ts(now))), [Some(ts(10)), Some(ts(30))]);
        assert_eq!(oldest(&change(&both, claim("a", 20, 50)).unwrap(), ts(100)), Some(ts(20)));
        assert_eq!(oldest(&change(&both, Change::Remove("a".into())).unwrap(), ts(100)), Some(ts(30)));
        assert!(matches!(change(&both, claim(&"n".repeat(200), 20, 50)), Err(Refusal::Limit(_))));
    }

    #[test]
    fn the_safe_point_passes_a_claim_on_tables_unless_they_are_too_many() {
        let held_at = |table_count: usize| {
            let tables = Vec::from_iter(0..table_count as u64);
            let change = Change::Set(Claim { service: "a".into(), ts: ts(20).0, ttl_ms: 50, tables });
            oldest(&changed(&ServiceSafePoints::default(), &change, ts(100), ts(10)).unwrap(), ts(100))
        };
        assert_eq!([1, MAX_CLAIMED_TABLES, MAX_CLAIMED_TABLES + 1].map(held_at), [None, None, Some(ts(20))]);
    }

    #[test]
    fn each_recovery_begins_one_timeline_and_no_claim_lies_before_it() {
        let first = with_recoveries(&ServiceSafePoints::default(), &[7], ts(30)).unwrap();
        assert_eq!(changed(&first, &claim("a", 20, 50), ts(100), ts(0)), Err(Refusal::Obstacle(ts(30))));
        let claimed = changed(&first, &claim("a", 30, 50), ts(100), ts(0)).unwrap();
        assert_eq!(with_recoveries(&claimed, &[7], ts(110)), None);
        assert_eq!(with_recoveries(&claimed, &[7, 8], ts(110)).unwrap().timeline_start, ts(110).0);
    }
}

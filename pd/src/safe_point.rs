//! Chooses the GC safe point, below which old MVCC versions may be deleted. A pure state machine without I/O.
//!
//! No read may need a deleted version. Each safe point therefore passes three cluster-wide phases in order:
//!
//! 1. PD chooses and persists it. It is now minus the retention time, or the oldest snapshot in use if that is older.
//!    It never passes a [service safe point](crate::service_safe_points). A *purge* suspends the retention.
//! 2. Every store starts to refuse reads and prewrites below it. No new locks can then appear below it, so the
//!    remaining ones are found and resolved.
//! 3. The stores delete the versions that no snapshot at or above it can see.
//!
//! Safety depends only on stores refusing requests below the safe point. Nodes report their oldest snapshots only so
//! that reads at those snapshots are not refused. A silent node, or a transaction that is open for too long, does not
//! hold the safe point back, and its reads then fail.
//!
//! A store keeps the safe point only in memory, and may trust it for [`GcRules::lease_ms`] after requesting it. In
//! phase 2, PD therefore waits until each store has either confirmed the new safe point or let that lease expire. A new
//! PD does not know its predecessor's leases, and waits for one full lease period.

use std::collections::BTreeMap;

use proto::{StoreId, Timestamp, wire::ServiceSafePoints};

use crate::{GcRules, service_safe_points};

/// The retention during a purge, in ms. It keeps reads from followers working, whose snapshots are 3 to 4 s old.
const PURGE_RETENTION_MS: u64 = 5_000;

/// A node's GC report to PD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The oldest timestamp in use on the node, or zero if there is none.
    pub oldest: Timestamp,
    /// The safe point below which the node refuses requests.
    pub known: Timestamp,
    /// Whether the node may have garbage to collect.
    pub garbage: bool,
}

/// The safe points that PD sends to a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SafePointGrant {
    /// The store must refuse reads and prewrites below this timestamp.
    pub refuse_below: Timestamp,
    /// The store may delete versions that no snapshot at or above this timestamp can see.
    pub collect_below: Timestamp,
}

#[derive(Clone, Copy, Debug)]
struct LastReport {
    at_ms: u64,
    /// The last timestamp that PD had issued when the node's report arrived. Transactions that start on that node
    /// afterwards have larger timestamps.
    received_ts: Timestamp,
    report: Report,
}

/// The state of the cluster's GC safe point.
#[derive(Clone, Debug)]
pub struct SafePoint {
    rules: GcRules,
    /// The cluster's retention, in ms.
    pub retention_ms: u64,
    /// How much of the past is kept at least, in ms, because the retention may turn out to be that long.
    pub possible_retention_ms: u64,
    /// The retention is suspended until the safe point has reached this timestamp.
    purge_until: Timestamp,
    grant: SafePointGrant,
    /// When this PD became leader.
    since_ms: u64,
    /// When the last safe point was chosen.
    chosen_ms: Option<u64>,
    last_reports: BTreeMap<StoreId, LastReport>,
    /// When each store last received a `SafePointGrant`.
    granted_ms: BTreeMap<StoreId, u64>,
    /// The persisted service safe points.
    pub services: ServiceSafePoints,
}

impl SafePoint {
    /// Creates a new PD's state from the persisted safe point.
    pub fn restore(rules: GcRules, durable: Timestamp, now_ms: u64) -> Self {
        let grant = SafePointGrant { refuse_below: durable, collect_below: Timestamp::ZERO };
        SafePoint {
            rules,
            retention_ms: rules.retention_ms,
            possible_retention_ms: 0,
            purge_until: Timestamp::ZERO,
            grant,
            since_ms: now_ms,
            chosen_ms: None,
            last_reports: BTreeMap::new(),
            granted_ms: BTreeMap::new(),
            services: ServiceSafePoints::default(),
        }
    }

    /// Returns the current GC safe points. Unlike `grant`, it does not record that a store relies on them.
    pub fn now(&self) -> SafePointGrant {
        self.grant
    }

    /// Returns the rules in force outside of a purge.
    pub fn rules(&self) -> GcRules {
        if self.retention_ms == self.rules.retention_ms { self.rules } else { self.rules.retaining(self.retention_ms) }
    }

    /// Lets the safe point advance to `until` as soon as the open snapshots and the service safe points allow.
    pub fn purge(&mut self, until: Timestamp) {
        self.purge_until = self.purge_until.max(until);
    }

    /// Records a node's GC report. It arrived at `now_ms` on PD's monotonic clock, when PD's timestamp was `at`.
    pub fn report(&mut self, store: StoreId, now_ms: u64, at: Timestamp, report: Report) {
        self.last_reports.insert(store, LastReport { at_ms: now_ms, received_ts: at, report });
    }

    /// Returns the current safe points for a store, which may rely on them for [`GcRules::lease_ms`].
    pub fn grant(&mut self, store: StoreId, now_ms: u64) -> SafePointGrant {
        assert!(
            self.grant.collect_below <= self.grant.refuse_below,
            "versions are collected only below what the stores refuse"
        );
        self.granted_ms.insert(store, now_ms);
        self.grant
    }

    /// Returns the next GC safe point to persist, or `None` if none is due. `at` is a current PD timestamp, and
    /// `stores` are the stores whose oldest snapshots may hold the safe point back.
    pub fn next(&self, now_ms: u64, at: Timestamp, stores: &[StoreId]) -> Option<Timestamp> {
        let mut rules = self.rules();
        if self.grant.refuse_below < self.purge_until && rules.retention_ms > PURGE_RETENTION_MS {
            rules = rules.retaining(PURGE_RETENTION_MS);
        }

        let under_way = self.grant.collect_below < self.grant.refuse_below;
        let early = self.chosen_ms.is_some_and(|ms| now_ms < ms.saturating_add(rules.every_ms));
        if under_way || early || !self.has_garbage() {
            return None;
        }

        let silent = |since: u64| now_ms > since.saturating_add(self.rules.silent_ms);
        let mut next = at;
        for store in stores {
            match self.last_reports.get(store) {
                Some(heartbeat) if silent(heartbeat.at_ms) => {}
                Some(LastReport { received_ts: at, report, .. }) => {
                    let oldest = Some(report.oldest).filter(|ts| *ts != Timestamp::ZERO);
                    next = next.min(oldest.unwrap_or(*at)).min(*at);
                }
                None if silent(self.since_ms) => {}
                None => return None,
            }
        }

        // No transaction may hold the safe point back for longer than `hold_max_ms`.
        let next = next.max(subtract_ms(at, self.rules.hold_max_ms));
        let next = next.min(subtract_ms(at, rules.retention_ms));
        // A purge that had to wait leaves what has happened since.
        let kept_ms = self.retention_ms.max(self.possible_retention_ms);
        let next = next.min(subtract_ms(at, kept_ms).max(self.purge_until));
        let next = next.min(service_safe_points::oldest(&self.services, at).unwrap_or(next));
        assert!(next <= at, "the safe point never passes PD's time");
        (next > self.grant.refuse_below).then_some(next)
    }

    /// Panics unless `next` may be the next GC safe point. Call it before `next` is persisted.
    pub fn assert_may_follow(&self, next: Timestamp) {
        assert!(next > self.grant.refuse_below, "safe points only grow");
        assert!(
            self.grant.collect_below == self.grant.refuse_below,
            "the previous safe point has passed all its phases"
        );
    }

    /// Records that the new GC safe point `next` has been persisted, so that it may be sent to the stores.
    pub fn chosen(&mut self, next: Timestamp, now_ms: u64) {
        self.assert_may_follow(next);
        self.grant.refuse_below = next;
        self.chosen_ms = Some(now_ms);
    }

    /// Returns the new GC safe point once all stores refuse requests below it. The caller must then resolve the locks
    /// below it, and call `cleared`. Returns `None` if no safe point is at that stage.
    pub fn refused(&self, now_ms: u64) -> Option<Timestamp> {
        let SafePointGrant { refuse_below, collect_below } = self.grant;
        let over = |since_ms: u64| now_ms > since_ms.saturating_add(self.rules.lease_ms);
        let knows =
            |store| self.last_reports.get(store).is_some_and(|heartbeat| heartbeat.report.known >= refuse_below);
        // A store that has not confirmed the safe point may serve older snapshots until its lease ends. So may a store
        // with a lease from an earlier PD.
        let all_refuse = over(self.since_ms) && self.granted_ms.iter().all(|(store, ms)| knows(store) || over(*ms));
        (collect_below < refuse_below && all_refuse && self.has_garbage()).then_some(refuse_below)
    }

    /// Allows garbage collection below `safe_point`. Call it once no transaction that started before `safe_point` holds
    /// a lock or can take one.
    pub fn cleared(&mut self, safe_point: Timestamp) {
        if safe_point <= self.grant.refuse_below {
            self.grant.collect_below = self.grant.collect_below.max(safe_point);
        }
    }

    fn has_garbage(&self) -> bool {
        self.last_reports.values().any(|heartbeat| heartbeat.report.garbage)
    }
}

fn subtract_ms(at: Timestamp, ms: u64) -> Timestamp {
    Timestamp::new(at.physical_ms().saturating_sub(ms), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: GcRules =
        GcRules { retention_ms: 1_000, every_ms: 500, silent_ms: 30_000, lease_ms: 8_000, hold_max_ms: 100_000 };
    const A: StoreId = StoreId(1);
    const B: StoreId = StoreId(2);

    fn ts(ms: u64) -> Timestamp {
        Timestamp::new(ms, 0)
    }
    fn report(oldest: u64, known_version: u64) -> Report {
        Report { oldest: ts(oldest), known: ts(known_version), garbage: true }
    }

    /// PD's timestamp in these tests: its monotonic clock plus 1,000,000 ms.
    fn of(now_ms: u64) -> Timestamp {
        ts(1_000_000 + now_ms)
    }

    #[test]
    fn the_retention_may_exceed_the_limit_for_open_transactions() {
        let rules = GcRules { retention_ms: 700_000, ..RULES };
        let mut pd = SafePoint::restore(rules, Timestamp::ZERO, 0);
        pd.report(A, 10, of(10), report(0, 0));
        assert_eq!(pd.next(20, of(20), &[A]), Some(ts(300_020)));
    }

    #[test]
    fn a_purge_suspends_the_retention_once_but_passes_no_snapshot() {
        let mut pd = SafePoint::restore(RULES, Timestamp::ZERO, 0);
        pd.retention_ms = 600_000;
        pd.report(A, 20_000, of(20_000), report(1_012_000, 0));
        assert_eq!(pd.next(20_000, of(20_000), &[A]), Some(ts(420_000)));

        pd.purge(of(10_000));
        assert_eq!(pd.next(20_000, of(20_000), &[A]), Some(of(10_000)), "later changes stay");
        pd.purge(of(14_000));
        assert_eq!(pd.next(20_000, of(20_000), &[A]), Some(of(12_000)));
        pd.report(A, 20_000, of(20_000), report(0, 0));
        pd.chosen(of(14_000), 20_000);
        pd.cleared(of(14_000));

        pd.report(A, 400_000, of(400_000), report(0, 0));
        assert_eq!(pd.next(400_000, of(400_000), &[A]), None, "the retention holds again");
    }

    #[test]
    fn a_safe_point_goes_through_its_steps() {
        let mut pd = SafePoint::restore(RULES, Timestamp::ZERO, 0);
        pd.report(A, 10, of(10), report(0, 0));
        assert_eq!(pd.next(20, of(20), &[A, B]), None, "B has not reported");
        pd.report(B, 4_990, of(4_990), report(1_002_000, 0));
        pd.report(A, 4_990, of(4_990), report(0, 0));
        let next = pd.next(5_000, of(5_000), &[A, B]).unwrap();
        assert_eq!(next, ts(1_002_000), "the oldest snapshot holds it back");

        pd.chosen(next, 5_000);
        assert_eq!(pd.grant(A, 5_100).refuse_below, next);
        pd.grant(B, 5_100);
        assert_eq!(pd.next(6_000, of(6_000), &[A, B]), None, "one at a time");

        pd.report(A, 6_100, of(6_100), report(0, 1_002_000));
        assert_eq!(pd.refused(6_200), None, "B may serve older snapshots, and so may who leased from an older PD");
        pd.report(B, 8_500, of(8_500), report(1_002_000, 1_002_000));
        assert_eq!(pd.refused(8_600), Some(next));

        pd.cleared(next);
        assert_eq!(pd.now(), SafePointGrant { refuse_below: next, collect_below: next });
        assert_eq!(pd.next(9_000, of(9_000), &[A, B]), None, "the snapshot still stands");
    }

    #[test]
    fn a_store_that_has_gone_is_waited_for_as_long_as_its_lease_and_its_snapshots_as_long_as_a_commit() {
        let mut pd = SafePoint::restore(RULES, Timestamp::ZERO, 0);
        pd.report(A, 100, of(100), report(0, 0));
        pd.report(B, 100, of(100), report(1_000_050, 0));
        pd.report(A, 30_000, of(30_000), report(0, 0));
        assert_eq!(pd.next(30_000, of(30_000), &[A, B]), Some(ts(1_000_050)));
        assert_eq!(pd.next(30_200, of(30_200), &[A, B]), Some(ts(1_029_200)), "B is silent for too long");

        pd.chosen(ts(1_029_200), 30_200);
        pd.grant(A, 30_300);
        pd.grant(B, 29_000);
        pd.report(A, 30_400, of(30_400), report(0, 1_029_200));
        assert_eq!(pd.refused(37_000), None);
        assert_eq!(pd.refused(37_001), Some(ts(1_029_200)));
    }

    #[test]
    fn a_new_pd_waits_out_its_predecessors_leases_and_nothing_is_chosen_without_garbage() {
        let mut pd = SafePoint::restore(RULES, ts(1_000_000), 50_000);
        pd.report(A, 50_001, of(50_001), report(0, 1_000_000));
        assert_eq!(pd.refused(58_000), None);
        assert_eq!(pd.refused(58_001), Some(ts(1_000_000)));
        pd.cleared(ts(1_000_000));
        pd.report(A, 58_002, of(58_002), Report { garbage: false, ..report(0, 1_000_000) });
        assert_eq!(pd.next(60_000, of(60_000), &[A]), None);
        pd.cleared(ts(9_000_000));
        assert_eq!(pd.now().collect_below, ts(1_000_000), "never above what is refused");
    }

    #[test]
    fn nobody_holds_it_back_for_ever() {
        let mut pd = SafePoint::restore(RULES, Timestamp::ZERO, 0);
        pd.report(A, 200_000, of(200_000), report(1_000_000, 0));
        assert_eq!(pd.next(200_000, of(200_000), &[A]), Some(ts(1_100_000)));
    }

    #[test]
    fn a_service_safe_point_holds_it_back_until_it_expires() {
        let mut pd = SafePoint::restore(RULES, Timestamp::ZERO, 0);
        let point =
            proto::wire::ServiceSafePoint { service: "a".into(), ts: of(5).0, expires_ms: 1_200_001, tables: vec![] };
        pd.services.points.push(point);
        pd.report(A, 200_000, of(200_000), report(0, 0));
        assert_eq!(pd.next(200_000, of(200_000), &[A]), Some(of(5)));
        assert_eq!(pd.next(200_001, of(200_001), &[A]), Some(of(199_001)));
    }
}

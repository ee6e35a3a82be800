//! Finds the problems of a cluster that the web console points out to an administrator.

use serde::{Deserialize, Serialize};

use crate::{
    cluster::{RegionView, Snapshot, StoreView},
    history::History,
    wire::CertificateWarning,
};

/// The console warns about a disk with less free space than this, in percent of its size.
const DISK_FREE_PERCENT_MIN: u64 = 10;
/// The console warns about a disk whose slowness score is at least this. At the maximum score of 100, a write takes as
/// long as an election timeout.
const SLOW_SCORE_MIN: u32 = 50;
/// The console warns about a process that uses more than this percentage of its memory limit. The warning comes before
/// the node starts to refuse large statements, at 87.5 %.
const MEMORY_PERCENT_MIN: u64 = 80;
/// A region counts as leaderless after this many ms. PD also knows no leader for a moment while one moves.
const LEADERLESS_MS_MIN: u64 = 2_000;
/// The console warns about a statement that waits for a lock and has run for longer than this many seconds.
pub const LOCK_WAIT_SECONDS: u64 = 5;
/// The console warns about a transaction that has been open for more than this many minutes, because it holds back
/// garbage collection.
pub const TRANSACTION_MINUTES: u64 = 10;

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are affected, or one more failure will affect them.
    Critical,
    /// The cluster serves, but something is wrong.
    Warning,
}

/// A problem of the cluster that the console shows to the administrator.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// How urgent the problem is.
    pub severity: Severity,
    /// A human-readable sentence that describes the problem.
    pub text: String,
    /// The page of the console that has the details.
    pub page: &'static str,
}

/// The numbers of sessions and background jobs that need attention, as counted in the SQL system views.
#[derive(Debug, Default, Deserialize)]
pub struct Activity {
    /// The number of statements that wait for a lock and have run for longer than [`LOCK_WAIT_SECONDS`].
    pub blocked: usize,
    /// The number of open transactions that are older than [`TRANSACTION_MINUTES`].
    pub old_transactions: usize,
    /// The number of background jobs that are retrying after a failure.
    pub failing_jobs: usize,
}

/// Returns all problems of the cluster, the most urgent first. If the SQL views could not be read, `activity` holds the
/// error, which is reported as a problem too.
pub fn findings(snapshot: &Snapshot, history: &History, activity: Result<Activity, String>) -> Vec<Finding> {
    let mut findings: Vec<_> = snapshot.stores.iter().flat_map(|store| store_findings(store, history)).collect();
    let activity = activity.unwrap_or_else(|reason| {
        let text = format!("Sessions and jobs cannot be read: {reason}");
        findings.push(Finding { severity: Severity::Warning, text, page: "sessions" });
        Activity::default()
    });

    // A store that cannot be reached counts too, because its certificate may be the reason.
    for store in &snapshot.stores {
        let warnings = history.latest(store.id).into_iter().flat_map(|sample| &sample.certificates);
        findings.extend(warnings.map(|warning| certificate_finding(store.id, warning, snapshot.at_ms)));
    }

    if snapshot.unconfirmed_jump_ms > 0 {
        let seconds = snapshot.unconfirmed_jump_ms.div_ceil(1000);
        let text = format!(
            "The clocks have jumped {seconds} s ahead, and rows expire by the earlier time. If the clocks are right, \
             run flaredb ctl cluster confirm-time"
        );
        findings.push(Finding { severity: Severity::Warning, text, page: "stores" });
    }

    if snapshot.stores.iter().any(|store| store.is_encrypted == Some(true)) {
        for store in snapshot.stores.iter().filter(|store| store.is_encrypted == Some(false)) {
            let text = format!("Store {} is not encrypted, although others are", store.id);
            findings.push(Finding { severity: Severity::Warning, text, page: "stores" });
        }
    }

    let lost_stores: Vec<u64> = snapshot.stores.iter().filter(|s| s.is_unreachable()).map(|store| store.id).collect();
    let missing = |region: &RegionView| region.voters.iter().filter(|store| lost_stores.contains(store)).count();
    let has_quorum = |region: &RegionView| 2 * missing(region) < region.voters.len();
    let regions = |test: &dyn Fn(&RegionView) -> bool| snapshot.regions.iter().filter(|region| test(region)).count();
    let leaderless =
        regions(&|r| has_quorum(r) && (r.leaderless_ms >= LEADERLESS_MS_MIN || lost_stores.contains(&r.leader)));
    let misplaced = regions(&|r| missing(r) == 0 && !r.violations.is_empty());

    let blocked = format!("blocked for over {LOCK_WAIT_SECONDS} s");
    let old = format!("open for over {TRANSACTION_MINUTES} minutes");
    for (severity, count, noun, condition, page) in [
        (Severity::Critical, regions(&|r| !has_quorum(r)), "region", "without a quorum", "regions"),
        (Severity::Critical, leaderless, "region", "without a leader", "regions"),
        (Severity::Warning, regions(&|r| has_quorum(r) && missing(r) > 0), "region", "under-replicated", "regions"),
        (Severity::Warning, misplaced, "region", "not placed as the policy demands", "regions"),
        (Severity::Warning, activity.blocked, "statement", &blocked, "sessions"),
        (Severity::Warning, activity.old_transactions, "transaction", &old, "sessions"),
        (Severity::Warning, activity.failing_jobs, "job", "retrying after an error", "jobs"),
    ] {
        let verb = if count == 1 { " is" } else { "s are" };
        if count > 0 {
            findings.push(Finding { severity, text: format!("{count} {noun}{verb} {condition}"), page });
        }
    }

    findings.sort_by_key(|finding| finding.severity);
    findings
}

fn certificate_finding(store: u64, warning: &CertificateWarning, now_ms: u64) -> Finding {
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    let days_left = warning.not_after_ms.checked_sub(now_ms).map(|left_ms| left_ms.div_ceil(DAY_MS));
    let (severity, state) = match days_left {
        None => (Severity::Critical, "has expired".to_owned()),
        Some(0 | 1) => (Severity::Warning, "expires within a day".to_owned()),
        Some(days) => (Severity::Warning, format!("expires within {days} days")),
    };
    Finding { severity, text: format!("Store {store}: {} {state}", warning.name), page: "stores" }
}

fn store_findings(store: &StoreView, history: &History) -> Vec<Finding> {
    let finding =
        |severity, condition: &str, page| Finding { severity, text: format!("Store {} {condition}", store.id), page };
    if store.is_replaced {
        let condition = "has lost its data directory: stop no other node until its replicas are rebuilt";
        return vec![finding(Severity::Critical, condition, "stores")];
    }
    if store.is_unreachable() {
        return vec![finding(Severity::Critical, &format!("is {}", store.state), "stores")];
    }

    let is_full = store.state == "full";
    let is_nearly_full = store.available_bytes < store.capacity_bytes / 100 * DISK_FREE_PERCENT_MIN;
    let memory = history.latest(store.id);
    let lacks_memory =
        memory.is_some_and(|last| last.resident_bytes > last.memory_limit_bytes / 100 * MEMORY_PERCENT_MIN);

    let direction = if store.clock_skew_ms > 0 { "ahead of" } else { "behind" };
    let skew_seconds = store.clock_skew_ms.unsigned_abs().div_ceil(1000);
    let wrong_clock = format!("has a clock that is {skew_seconds} s {direction} the cluster's time");

    let conditions = [
        (is_full, Severity::Critical, "has a full disk", "stores"),
        (store.state == "damaged", Severity::Critical, "has a damaged file", "stores"),
        (is_nearly_full && !is_full, Severity::Warning, "has little free disk space", "stores"),
        (store.slow_score >= SLOW_SCORE_MIN, Severity::Warning, "has a slow disk", "stores"),
        (store.state == "draining" && store.replicas > 0, Severity::Warning, "is draining", "stores"),
        (store.clock_skew_ms != 0, Severity::Warning, wrong_clock.as_str(), "stores"),
        (lacks_memory, Severity::Warning, "is near its memory limit", "metrics"),
    ];

    let holding = conditions.into_iter().filter(|(holds, ..)| *holds);
    let failed_links = store.relayed_stores.iter().map(|peer| {
        finding(
            Severity::Warning,
            &format!("reaches store {peer} through a relay: their link is down or slow"),
            "stores",
        )
    });
    holding.map(|(_, severity, condition, page)| finding(severity, condition, page)).chain(failed_links).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::test_snapshot, wire::Sample};

    fn texts(snapshot: &Snapshot, activity: Activity) -> Vec<String> {
        findings(snapshot, &History::default(), Ok(activity)).into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn a_wrong_clock_and_an_unconfirmed_jump_are_reported() {
        let mut snapshot = test_snapshot(0, &[1]);
        snapshot.stores[0].clock_skew_ms = -60_000;
        snapshot.unconfirmed_jump_ms = 3_600_000;

        let texts = texts(&snapshot, Activity::default());
        assert_eq!(texts[0], "Store 1 has a clock that is 60 s behind the cluster's time");
        assert!(texts[1].starts_with("The clocks have jumped 3600 s ahead"), "{texts:?}");
    }

    #[test]
    fn a_replaced_store_and_one_without_a_key_are_reported() {
        let mut snapshot = test_snapshot(0, &[1]);
        snapshot.stores[0].is_encrypted = Some(false);
        assert!(texts(&snapshot, Activity::default()).is_empty());

        snapshot.stores[1].is_encrypted = Some(true);
        snapshot.stores[1].is_replaced = true;
        let texts = texts(&snapshot, Activity::default());
        assert!(texts[0].starts_with("Store 2 has lost its data directory"), "{texts:?}");
        assert_eq!(texts[1..], ["Store 1 is not encrypted, although others are"]);
    }

    #[test]
    fn a_certificate_is_reported_before_and_after_its_end() {
        let warning = CertificateWarning { name: "the CA's certificate".into(), not_after_ms: 200_000_000 };
        let mut history = History::default();
        history.push(2, Sample { certificates: vec![warning], ..Sample::default() });

        for (now_ms, severity, state) in [
            (0, Severity::Warning, "expires within 3 days"),
            (199_000_000, Severity::Warning, "expires within a day"),
            (200_000_001, Severity::Critical, "has expired"),
        ] {
            let found = findings(&test_snapshot(now_ms, &[1]), &history, Ok(Activity::default()));
            assert_eq!(found.len(), 1);
            assert_eq!(found[0].severity, severity);
            assert_eq!(found[0].text, format!("Store 2: the CA's certificate {state}"));
        }
    }

    #[test]
    fn a_leader_that_moves_is_no_finding_but_one_that_stays_away_is() {
        let mut previous = test_snapshot(0, &[1, 1]);
        for (at_ms, leaders, count) in [(1_000, [0, 1], 0), (4_000, [2, 0], 0), (5_000, [2, 0], 0), (6_000, [2, 0], 1)]
        {
            let mut snapshot = test_snapshot(at_ms, &leaders);
            snapshot.follow(&previous);
            assert_eq!(texts(&snapshot, Activity::default()), ["1 region is without a leader"][..count], "{at_ms}");
            previous = snapshot;
        }
    }

    #[test]
    fn a_failed_link_is_reported() {
        let mut snapshot = test_snapshot(0, &[1]);
        snapshot.stores[0].relayed_stores = vec![3];
        let expected = "Store 1 reaches store 3 through a relay: their link is down or slow";
        assert_eq!(texts(&snapshot, Activity::default()), [expected]);
    }

    #[test]
    fn lost_stores_are_reported_with_their_effect_on_regions() {
        let mut snapshot = test_snapshot(0, &[1, 2, 2]);
        assert!(texts(&snapshot, Activity::default()).is_empty());

        snapshot.stores[0].state = "disconnected".into();
        assert_eq!(
            texts(&snapshot, Activity { blocked: 1, ..Activity::default() }),
            [
                "Store 1 is disconnected",
                "1 region is without a leader",
                "3 regions are under-replicated",
                "1 statement is blocked for over 5 s"
            ]
        );

        snapshot.stores[1].state = "down".into();
        assert_eq!(texts(&snapshot, Activity::default())[2..], ["3 regions are without a quorum"]);
    }
}

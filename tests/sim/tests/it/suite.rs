//! Runs each workload in the simulator with one seed after another, until all required faults and events have occurred.
//! `./dev sim --suites` runs many more seeds.

use sim::{
    cluster::Settings,
    coverage::Coverage,
    run::{Kind, run},
};

/// The number of seeds per workload that run twice, to check determinism. `FLAREDB_SIM_SEEDS` overrides it.
const SEEDS: u64 = 1;
/// The maximum number of extra seeds that a suite runs while some event that it must cover has not occurred yet.
const EXTRA_SEEDS_MAX: u64 = 30;

/// The faults and region changes that a suite must cover.
const FAULTS: &[&str] = &[
    "crashes",
    "unsynced batches lost",
    "partitions",
    "one-way cuts",
    "bridges",
    "coups",
    "messages lost",
    "messages doubled",
    "messages overtaken",
    "pauses",
    "slow syncs",
    "stalled syncs",
    "clock jumps",
    "splits",
    "merges",
    "memberships",
    "hand-overs",
    "changes refused",
    "replicas compared",
];

fn seeds() -> u64 {
    std::env::var("FLAREDB_SIM_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(SEEDS)
}

fn suite(kind: Kind, required: &[&'static str]) {
    suite_of(kind, seeds(), &[FAULTS, required].concat());
}

fn suite_of(kind: Kind, seeds: u64, required: &[&'static str]) {
    let mut coverage = Coverage::default();
    for seed in 1..=seeds + EXTRA_SEEDS_MAX {
        if seed > seeds && coverage.missing(required).is_empty() {
            break;
        }
        let replay = format!("./dev sim --seed {seed} --kind {kind:?}");
        let first = run(seed, kind, &Settings::default());
        if let Err(reason) = &first.verdict {
            panic!("seed {seed}: {reason}\n  replay: {replay}");
        }
        coverage.merge(&first.coverage);
        if seed <= seeds {
            let second = run(seed, kind, &Settings::default());
            assert_eq!(first.hash, second.hash, "seed {seed} does not repeat\n  replay: {replay}");
        }
    }
    println!("{kind:?}: {coverage}");
    let missing = coverage.missing(required);
    assert!(missing.is_empty(), "never happened: {missing:?}\ncovered: {coverage}");
}

#[test]
fn wrong_clocks_neither_stop_nor_hasten_time() {
    let required =
        ["one clock wrong", "all clocks wrong", "crashes", "timestamps with an offset", "young snapshots read again"];
    suite_of(Kind::Clocks, seeds(), &required);
}

#[test]
fn values_of_sequences_are_distinct_and_in_order() {
    suite(Kind::Sequence, &["draws from sequences"]);
}

#[test]
fn reads_under_read_leases_are_linearizable() {
    suite(Kind::ReadLease, &["reads under read leases", "registers written", "elections"]);
}

#[test]
fn registers_in_stores_are_linearizable() {
    suite(
        Kind::Stores,
        &[
            "elections",
            "lease expiries",
            "lease reads",
            "snapshots",
            "relapses",
            "applies beside the apply thread",
            "applies in the pool",
            "regions that fell asleep",
            "sleeping leaders killed",
            "reads by quorum",
            "registers written",
            "writes of unknown outcome",
        ],
    );
}

#[test]
fn registers_in_nodes_are_linearizable() {
    suite(
        Kind::Register,
        &[
            "elections",
            "lease expiries",
            "nodes started",
            "registers read",
            "registers written",
            "full disks",
            "failed log writes",
            "cached reads at leaders",
            "cached gets at followers",
        ],
    );
}

#[test]
fn strong_namespaces_are_linearizable() {
    suite(Kind::PublicKv, &["elections", "registers read", "registers written", "registers swapped", "writes refused"]);
}

#[test]
fn planned_stops_cost_no_quorum() {
    for kind in [Kind::Maintenance, Kind::MaintenanceOfFive] {
        suite_of(kind, seeds(), &["planned stops", "stops refused", "transfers"]);
    }
}

#[test]
fn twins_are_refused() {
    suite_of(Kind::Twins, seeds(), &["twins refused", "transfers"]);
}

#[test]
fn damaged_stores_are_replaced_and_lose_nothing() {
    suite_of(
        Kind::Damage,
        seeds(),
        &["logs cut", "stores with failed reads", "blocks repaired", "stores replaced with PD's consent", "transfers"],
    );
}

#[test]
fn money_is_neither_made_nor_lost() {
    suite(
        Kind::Bank,
        &[
            "elections",
            "lease expiries",
            "transfers",
            "transfers in conflict",
            "snapshots of the bank",
            "commits in one phase",
            "locks of async commits",
            "secondaries asked",
            "keys committed behind their locks",
            "primaries asked",
            "locks resolved",
            "increments",
            "versions collected",
            "cached reads at leaders",
            "cached gets at followers",
        ],
    );
}

#[test]
fn write_behind_buffers_lose_no_money() {
    suite(Kind::BufferedBank, &["transfers", "locks of async commits", "locks resolved", "versions collected"]);
}

#[test]
fn a_connected_majority_commits_while_links_fail() {
    let required = [
        "links cut one way for long",
        "links cut both ways for long",
        "slow links",
        "lossy links",
        "links cut without a relay",
        "deaf nodes",
        "mute nodes",
        "moves of PD to a failed link",
        "messages relayed",
    ];
    suite_of(Kind::Links, seeds(), &required);
}

#[test]
fn a_connected_majority_of_five_nodes_commits_while_links_fail() {
    suite_of(Kind::LinksOfFive, seeds() * 2 / 5, &["messages relayed"]);
}

#[test]
fn money_is_neither_made_nor_lost_in_transactions_that_spill() {
    suite(
        Kind::LargeTxn,
        &[
            "elections",
            "spilled transactions committed",
            "sorted writes skipped",
            "transfers in conflict",
            "snapshots of the bank",
            "increments",
        ],
    );
}

#[test]
fn column_blocks_agree_with_the_row_store_and_loads_survive() {
    suite(
        Kind::ColumnBlocks,
        &[
            "elections",
            "rows changed",
            "snapshots read twice",
            "replicas warmed up",
            "sorted writes",
            "files ingested",
            "versions collected",
        ],
    );
}

#[test]
fn replaying_the_change_feed_gives_the_tables() {
    // Other suites cover all faults. This one needs the changes of regions and leaders.
    let required = [
        "crashes",
        "splits",
        "merges",
        "memberships",
        "hand-overs",
        "elections",
        "snapshots",
        "versions collected",
        "commits in one phase",
        "locks of async commits",
        "spilled transactions committed",
        "spilled transactions rolled back",
        "sorted writes",
        "runs cut",
        "merges beside runs",
        "snapshots beside runs",
        "loaded ranges followed",
        "changes replayed",
        "consumers compared",
        "backlogs replayed",
        "feed pages of hibernating regions",
        "feed pages by ordinary routing",
        "feed pages that are full",
        "feed pages that end at a lock",
    ];
    suite_of(Kind::Feed, seeds(), &required);
}

#[test]
fn the_change_feed_follows_regions_that_pd_changes() {
    let required =
        ["crashes", "consumers compared", "splits by PD", "memberships changed by PD", "leaders moved by PD"];
    suite_of(Kind::FeedRebalance, seeds() * 2 / 5, &required);
}

#[test]
fn row_locks_keep_transactions_off_each_other() {
    suite(
        Kind::RowLock,
        &[
            "elections",
            "taken under a guard",
            "too little under a guard",
            "given beside a guard",
            "guarded pairs read",
            "row locks lost",
        ],
    );
}

#[test]
fn serializable_transactions_are_as_if_one_after_the_other() {
    suite(
        Kind::Append,
        &[
            "elections",
            "lists read and appended to",
            "transactions whose reads were out of date",
            "lists appended to by somebody else",
            "reads as they were",
            "locks that decide nothing",
            "commits in one phase",
            "locks of async commits",
            "transactions judged",
        ],
    );
}

#[test]
fn reads_of_newest_versions_have_their_place_in_the_order() {
    let required = [
        "slow syncs",
        "stalled syncs",
        "standing clocks",
        "lists read and appended to",
        "newest versions read",
        "transactions whose reads were out of date",
        "locks that decide nothing",
        "commits in one phase",
        "locks of async commits",
    ];
    suite_of(Kind::AppendContended, seeds(), &required);
}

#[test]
fn transactions_of_one_snapshot_show_nothing_but_write_skew() {
    // Other suites cover all faults. This one only tests the isolation level.
    let required = ["crashes", "lists read and appended to", "lists appended to by somebody else"];
    suite_of(Kind::AppendSnapshot, (seeds() / 2).max(1), &required);
}

#[test]
fn transactions_that_see_what_is_committed_do_not_go_round_in_circles() {
    let required = ["crashes", "lists read and appended to", "locks of async commits"];
    suite_of(Kind::AppendCommitted, (seeds() / 2).max(1), &required);
}

#[cfg(feature = "sql")]
#[test]
fn large_statements_are_atomic_and_lose_no_update() {
    let required = [
        "crashes",
        "splits",
        "versions collected",
        "sorted writes skipped",
        "two-phase prewrites of runs",
        "large updates",
        "large updates in a block",
        "large deletes undone",
        "large inserts",
        "large cascades",
        "small updates",
        "totals checked",
    ];
    suite_of(Kind::LargeWrite, seeds(), &required);
}

#[cfg(feature = "sql")]
#[test]
fn stock_is_neither_made_nor_lost_by_the_executor() {
    suite(
        Kind::Warehouse,
        &[
            "elections",
            "stock moved by WITH",
            "stock moved by MERGE",
            "stock moved by a join that meets a row twice",
            "stock moved by a function",
            "keys of bins changed",
            "stock checked with spills",
            "moves of stock in conflict",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn advisory_locks_are_one_sessions_at_a_time() {
    suite(
        Kind::Advisory,
        &[
            "elections",
            "exiles",
            "gateways started",
            "advisory locks held",
            "advisory locks of somebody else",
            "advisory locks not waited for longer",
            "advisory locks lost with a lease",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn registers_in_sql_are_linearizable() {
    suite(
        Kind::SqlRegister,
        &["exiles", "gateways started", "registers read", "registers written", "writes of unknown outcome"],
    );
}

#[cfg(feature = "sql")]
#[test]
fn registers_in_sql_are_linearizable_on_starved_nodes() {
    suite_of(Kind::Starved, seeds(), &["starvations", "slow syncs", "crashes", "registers read", "registers written"]);
}

#[cfg(feature = "sql")]
#[test]
fn money_is_neither_made_nor_lost_in_sql() {
    // Do not require splits and merges, which never happen because this workload supplies no split keys.
    let faults = FAULTS.iter().copied().filter(|fault| !["splits", "merges"].contains(fault));
    let required: Vec<_> = faults
        .chain([
            "exiles",
            "gateways started",
            "transfers",
            "transfers in conflict",
            "snapshots of the bank",
            "increments",
            "commits in one phase",
            "keys committed behind their locks",
            "locks resolved",
            "commits of unknown outcome",
        ])
        .collect();
    suite_of(Kind::SqlBank, seeds(), &required);
}

#[cfg(feature = "sql")]
#[test]
fn migrations_lose_no_row_and_hold_on_every_gateway() {
    suite(
        Kind::Migrations,
        &[
            "rows written",
            "columns added",
            "types changed online",
            "triggers made",
            "triggers dropped",
            "mirrors compared",
            "privileges revoked",
            "reads allowed",
            "reads denied",
            "partitions attached",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn everybody_sees_the_old_tables_or_the_new_ones() {
    suite(
        Kind::Schema,
        &[
            "exiles",
            "gateways started",
            "elements added",
            "looks at both tables",
            "looks at locked tables",
            "looks at both tables nearby",
            "past reads served",
            "schema changes",
            "refused for a change of the schema",
            "ranges deleted",
            "dropped tables found empty",
            "looks at garbage of gateways that are gone",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn a_branch_equals_an_eager_copy() {
    let required = [
        "crashes",
        "partitions",
        "splits",
        "merges",
        "versions collected",
        "branches of a busy parent",
        "rows written in the parent",
        "rows written in unfilled branches",
        "rows written in filled branches",
        "rows read in branches",
        "reads of branches without room",
        "reads of branches below the safe point",
        "branches read nearby",
        "reports on branches",
        "violations refused in branches",
        "safe points of branches awaited",
        "databases judged",
    ];
    suite_of(Kind::Branch, seeds(), &required);
}

#[cfg(feature = "sql")]
#[test]
fn slots_and_standbys_follow_flashbacks() {
    let of_source = ["flashbacks", "dropped tables brought back", "snapshots released", "slots read"];
    suite(Kind::Undo, &[&of_source[..], &["restores", "steps applied", "sums seen on the standby"]].concat());
}

#[cfg(feature = "sql")]
#[test]
fn expired_rows_go_while_their_job_is_steered() {
    suite(Kind::Expiry, &["rows inserted", "jobs paused", "jobs cancelled"]);
}

#[cfg(feature = "sql")]
#[test]
fn prepared_transactions_end_as_decided() {
    suite(
        Kind::Prepared,
        &[
            "transactions prepared",
            "prepared transactions finished",
            "waits for prepared transactions",
            "bookings seen",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn speculative_statements_keep_their_isolation_level() {
    let required = [
        "crashes",
        "splits",
        "single statements on lists",
        "blocks on lists",
        "transactions on lists in conflict",
        "speculations accepted",
        "speculations refused",
    ];
    suite_of(Kind::SqlAppend, seeds(), &required);
    suite_of(Kind::SqlAppendSnapshot, seeds(), &required);
}

#[cfg(feature = "sql")]
#[test]
fn speculation_without_replicas_keeps_foreign_keys_and_the_serial_order() {
    let required = ["crashes", "speculative gets at leaders", "speculations accepted", "speculations refused"];
    for kind in [Kind::ForeignKeyOfFive, Kind::SqlAppendOfFive] {
        suite_of(kind, (seeds() * 2 / 5).max(1), &required);
    }
}

#[cfg(feature = "sql")]
#[test]
fn children_have_parents() {
    suite(
        Kind::ForeignKey,
        &[
            "exiles",
            "gateways started",
            "children added",
            "children added in transactions",
            "children given to others",
            "children before their parents",
            "parents removed",
            "parents removed in transactions",
            "families seen",
            "speculations accepted",
            "speculations refused",
            "kids truncated",
            "orphans refused",
            "parents kept by their children",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn rows_are_found_by_indexes_whatever_schema_they_were_written_by() {
    // This workload injects only a few long faults, so it need not cover all of `FAULTS`.
    let required = [
        "absences",
        "crashes",
        "gateways started",
        "items written",
        "items written in transactions",
        "items written with long thought",
        "looks by key and by index",
        "indexes built",
        "indexes built concurrently",
        "refused for a change of the schema",
    ];
    suite_of(Kind::IndexBuild, seeds(), &required);
}

#[cfg(feature = "sql")]
#[test]
fn values_are_not_shared() {
    suite(
        Kind::DeferredUnique,
        &[
            "exiles",
            "gateways started",
            "seats added",
            "seats removed",
            "seats moved",
            "seats added in transactions",
            "seats that trade",
            "seats made anew",
            "seats seen",
            "shared values refused",
            "seats in conflict",
            "deadlocks",
        ],
    );
}

#[cfg(feature = "sql")]
#[test]
fn bookings_do_not_overlap() {
    suite(
        Kind::Exclusion,
        &[
            "bookings written",
            "bookings written in transactions",
            "bookings removed",
            "bookings seen",
            "overlaps refused",
        ],
    );
}

#[test]
fn the_past_is_the_same_on_every_replica() {
    suite(
        Kind::FollowerRead,
        &[
            "elections",
            "snapshots",
            "transfers",
            "versions collected",
            "looks at the past nearby",
            "looks at the past at leaders",
            "looks that agree",
            "past reads served",
            "past reads too early",
            "past reads at locks",
            "cached reads at leaders",
            "cached scans at followers",
            "rows loaded at a snapshot",
        ],
    );
}

#[test]
fn money_stays_while_regions_split_and_move() {
    // This workload has five nodes and runs twice as long, so each seed costs five times as much. It therefore runs
    // fewer seeds, and need not cover every fault.
    let required = [
        "crashes",
        "elections",
        "transfers",
        "versions collected",
        "splits by PD",
        "merges by PD",
        "memberships changed by PD",
        "leaders moved by PD",
    ];
    suite_of(Kind::Rebalance, (seeds() * 2 / 5).max(1), &required);
}

#[cfg(feature = "sql")]
#[test]
fn reads_through_indexes_are_current_and_whole_without_replicas() {
    let required = ["crashes", "partitions", "trades", "index lookups in one round trip", "audits without a replica"];
    suite_of(Kind::IndexLookup, (seeds() * 2 / 5).max(1), &required);
}

#[cfg(feature = "sql")]
#[test]
fn regions_end_where_their_policies_say() {
    let required = [
        "crashes",
        "memberships changed by PD",
        "leaders moved by PD",
        "splits by PD",
        "policies of tables set",
        "policies of the cluster set",
        "policies rolled back",
        "policies left unpublished",
        "placed tables truncated",
        "placed rows added",
    ];
    suite_of(Kind::Placement, (seeds() * 2 / 5).max(1), &required);
}

//! The console in Chromium. The scenarios are the functions of `browser.py`.

use serde_json::json;
use tests::{
    cluster::{Cluster, Node, output},
    source,
};

async fn run_scenario(name: &str, nodes: usize) {
    run_on(&Cluster::start_ready(nodes).await, "http", name);
}

fn run_on(cluster: &Cluster, scheme: &str, name: &str) {
    let describe = |node: &Node| {
        let url = format!("{scheme}://{}/", node.http_address());
        json!({ "url": url, "grpc": node.address(), "dsn": node.connection(), "pid": node.pid() })
    };
    let nodes = json!(Vec::from_iter(cluster.nodes().iter().map(describe))).to_string();
    let mut python = tests::python();
    python.current_dir(source::root()).args(["-B", "-m", "tests.tests.it.console.browser", name, &nodes]);
    // Put Chromium's temporary profile into the cluster's folder, so that it is deleted with that folder.
    output(python.env("TMPDIR", cluster.dir())).unwrap_or_else(|error| panic!("{name}: {error}"));
}

#[test]
fn a_stuck_subscription_to_postgresql_shows_its_lag_over_https() {
    let cluster = Cluster::start_secured(1);
    cluster.nodes()[0].set_password("postgres", "pencil").unwrap();
    run_on(&cluster, "https", "stuck_subscription");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peak_leads_to_a_lock_wait_that_has_ended() {
    run_scenario("past_lock_wait", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_is_shown_and_its_leaders_move() {
    run_scenario("failover", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_statement_is_found_and_cancelled() {
    run_scenario("blocked_statement", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_without_pg_monitor_is_refused() {
    run_scenario("refusals", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markup_in_names_stays_text_on_every_page() {
    run_scenario("hostile_names", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_that_share_a_region_have_their_own_size_and_load() {
    run_scenario("shared_region", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_map_stays_usable_with_ten_thousand_regions() {
    run_scenario("large_map", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_opens_with_rates_and_with_the_size_of_the_overview() {
    run_scenario("first_figures", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_node_is_not_shown_as_good() {
    run_scenario("frozen_node", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_is_named_and_old_figures_look_old() {
    run_scenario("lost_quorum", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_that_wait_for_a_prepared_transaction_are_shown() {
    run_scenario("prepared_holder", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancel_that_comes_late_spares_the_next_statement() {
    run_scenario("late_cancel", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_sorts_and_searches_lists() {
    run_scenario("long_lists", 1).await;
}

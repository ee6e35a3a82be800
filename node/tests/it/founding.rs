//! Tests of founding and joining a cluster, and of the cases that are refused.

use std::time::Duration;

use futures::FutureExt as _;
use kv::Pd as _;
use node::StartError;
use proto::wire::{Incarnation, ProbeRequest};

use crate::harness::{Disk, Host, Net, PATIENCE, ready, three, wait_for};

fn reason(result: Result<Host, StartError>) -> String {
    result.err().expect("refused").to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_founds_alone() {
    let host = Host::start(&Net::default(), "a", "a", Disk::default()).await.expect("starts");
    ready(&host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_a_store_at_its_address_stops_only_a_new_single_node() {
    let is_stopped_by_a_call = |host: &Host| {
        let incarnation = Some(Incarnation { cluster_id: 2, store_id: 2, ..Incarnation::default() });
        let call = ProbeRequest { address: "b".into(), member_address: "a".into(), incarnation, ..Default::default() };
        host.node.probe(&call);
        host.node.must_end().now_or_never().is_some()
    };

    let new = Host::start(&Net::default(), "a", "a", Disk::default()).await.expect("starts");
    assert!(is_stopped_by_a_call(&new));
    drop(new);

    let established = Host::start(&Net::default(), "a", "a", Disk::default()).await.expect("starts");
    let generation = || Some(established.node.probe(&ProbeRequest::default()).incarnation?.stamp?.generation);
    for least in [5, 10] {
        wait_for("a later generation", async || generation() > Some(least)).await;
    }
    assert!(!is_stopped_by_a_call(&established));

    let starting = Host::open(&Net::default(), "a", "a", established.kill(), 0);
    assert!(!is_stopped_by_a_call(&starting), "the directory's age outlasts its process");
}

#[tokio::test(flavor = "multi_thread")]
async fn unequal_lists_are_refused_with_the_reason() {
    let net = Net::default();
    let _right = Host::open(&net, "a", "a,b,c", Disk::default(), 0);
    let message = reason(Host::start(&net, "b", "a,b", Disk::default()).await);
    assert!(message.contains("[a,b,c]") && message.contains("[a,b]"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_unequal_lists_stop() {
    let net = Net::default();
    let (a, b) =
        tokio::join!(Host::start(&net, "a", "a,b,c", Disk::default()), Host::start(&net, "b", "a,b", Disk::default()));
    for message in [reason(a), reason(b)] {
        assert!(message.contains("[a,b,c]") && message.contains("[a,b]"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_founder_and_a_newcomer_join_as_new_stores() {
    let net = Net::default();
    let mut hosts = three(&net).await;
    ready(&hosts[0]).await;
    drop(hosts.remove(2));
    let wiped = Host::start(&net, "c", "a,b,c", Disk::default()).await.expect("joins");
    let newcomer = Host::start(&net, "d", "a,b,c", Disk::default()).await.expect("joins");
    let ids = [&wiped, &newcomer].map(|h| h.node.store().expect("runs").0);
    assert!(ids.iter().all(|id| *id > 3) && ids[0] != ids[1], "{ids:?}");

    // The cluster is ready only when the former store's replicas are rebuilt.
    ready(&hosts[0]).await;
    let regions = hosts[0].node.pd_client().regions(&proto::KeyRange::default(), 0).await.expect("PD answers");
    let mut peers = regions.into_iter().filter_map(|status| status.region).flat_map(|region| region.peers);
    assert!(peers.all(|peer| peer.store_id != 3));

    let timestamp = newcomer.node.pd_client().timestamp().await;
    assert!(timestamp.is_ok(), "its gateway works: {timestamp:?}");
    let txn = newcomer.node.client().begin().await.expect("PD answers");
    assert_eq!(txn.get(b"\0\x01\0\0\0\0\0\x64\0\0\0\0x").await, Ok(None));

    // The newcomer keeps its store id across a restart.
    let again = Host::start(&net, "d", "a,b,c", newcomer.kill()).await.expect("starts");
    assert_eq!(again.node.store().expect("runs").0, ids[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_cluster_is_found_out() {
    let net = Net::default();
    let disk = Host::start(&net, "x", "x", Disk::default()).await.expect("starts").kill();
    let hosts = three(&net).await;
    ready(&hosts[0]).await;
    let stray = Host::open(&net, "x", "a,x", disk, 0);
    stray.node.start().await.expect("it has a cluster of its own");
    let message = tokio::time::timeout(PATIENCE, stray.node.must_end()).await.expect("it finds out");
    assert!(message.contains("belongs to cluster"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founding_that_stopped_half_way_goes_on() {
    let net = Net::default();
    let a = Disk::default();
    let b = Disk::default();
    let half = async {
        let first = Host::open(&net, "a", "a,b,c", a.clone(), 0);
        let second = Host::open(&net, "b", "a,b,c", b.clone(), 0);
        let _third = Host::open(&net, "c", "a,b,c", Disk::default(), 0);
        let _ = tokio::time::timeout(Duration::from_millis(5), first.node.start()).await;
        assert!(second.node.store().is_none());
    };
    half.await;
    let start = |address, disk| Host::start(&net, address, "a,b,c", disk);
    let (a, b, c) = tokio::join!(start("a", a), start("b", b), start("c", Disk::default()));
    let hosts = [a, b, c].map(|h| h.expect("starts"));
    let clusters = hosts.iter().map(|h| h.node.cluster()).collect::<std::collections::BTreeSet<_>>();
    assert_eq!(clusters.len(), 1);
    assert!(hosts[0].node.pd_client().timestamp().await.is_ok());
}

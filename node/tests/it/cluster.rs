//! Tests of a running cluster: PD, timestamps and transactions, also after the loss of a node.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use kv::{CommitOptions, Pd};
use proto::{KeyRange, Timestamp, keyspace, wire::StoreState};

use crate::harness::{Host, Net, ready, three, wait_for};

/// A row of a user table: tables 100, 101, 102 lie in regions 2, 3, 4.
fn key(table: u64, row: u32) -> Bytes {
    let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, table, 0).to_vec();
    key.extend(row.to_be_bytes());
    key.into()
}

/// Writes one row into each of three regions, in one transaction.
async fn write(host: &Host, row: u32, value: &str) -> Result<Timestamp, kv::Error> {
    let txn = host.node.client().begin().await?;
    for table in 100..103 {
        txn.put(key(table, row), Bytes::copy_from_slice(value.as_bytes()))?;
    }
    txn.commit(CommitOptions::default()).await
}

async fn read(host: &Host, row: u32) -> Vec<Option<Bytes>> {
    let txn = host.node.client().begin().await.expect("PD answers");
    let mut values = Vec::new();
    for table in 100..103 {
        values.push(txn.get(&key(table, row)).await.expect("the region answers"));
    }
    values
}

fn pd_of(hosts: &[Host]) -> Option<usize> {
    hosts.iter().position(|h| h.node.is_pd())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_found_a_cluster_and_serve_transactions_over_its_regions() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    let stores: BTreeSet<_> = hosts.iter().map(|h| h.node.store().expect("runs").0).collect();
    assert_eq!(stores, BTreeSet::from([1, 2, 3]));
    assert_eq!(hosts.iter().map(|h| h.node.cluster()).collect::<BTreeSet<_>>().len(), 1);

    let committed = write(&hosts[0], 1, "one").await.expect("commits");
    for host in &hosts {
        assert_eq!(read(host, 1).await, vec![Some(Bytes::from_static(b"one")); 3]);
        assert!(host.node.pd_client().timestamp().await.expect("PD answers") > committed);
    }
    let regions = hosts[1].node.pd_client().regions(&KeyRange::default(), 0).await.expect("PD answers");
    assert_eq!(regions.len(), 4);
    assert!(regions.iter().all(|r| r.leader.is_some() && r.applied_index > 0));
    let status = hosts[2].node.pd_client().cluster_status().await.expect("PD answers");
    assert_eq!((status.stores.len(), status.regions, status.regions_without_leader), (3, 4, 0));
    let first = hosts[0].node.pd_client().alloc_ids(10).await.expect("PD answers");
    assert_eq!(hosts[1].node.pd_client().alloc_ids(1).await.expect("PD answers"), first + 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_with_a_spare_timestamp_follows_all_that_pd_has_issued() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    write(&hosts[0], 0, "the leaders know their reads").await.expect("commits");

    let mut rows = 1..;
    for _ in 0..10 {
        wait_for("a node that is not PD has a spare timestamp", async || {
            let Some(pd) = pd_of(&hosts) else { return false };
            let client = hosts[(pd + 1) % 3].node.client();
            let row = rows.next().expect("endless");
            let before = client.timestamp().await.expect("PD answers");
            let Some(txn) = client.begin_with_spare_timestamp() else { return false };
            let issued = hosts[pd].node.client().timestamp().await.expect("PD answers");
            assert!(txn.start_ts() != before && txn.start_ts() < issued);

            txn.put(key(100, row), Bytes::from_static(b"one")).expect("it is open");
            let options = CommitOptions { floor: kv::CommitTsFloor::StartTs, max_commit_ts: None };
            assert!(txn.commit(options).await.expect("commits") > issued);
            true
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_grow_over_every_node_and_over_the_loss_of_pd() {
    let net = Net::default();
    let mut hosts = three(&net).await;
    ready(&hosts[0]).await;

    let mut newest = Timestamp::ZERO;
    for round in 0..3 {
        // Concurrent callers share requests, but each gets a distinct timestamp.
        let mut waiting = Vec::new();
        for n in 0..300 {
            let pd = hosts[n % hosts.len()].node.pd_client();
            waiting.push(tokio::spawn(async move { pd.timestamp().await.expect("PD answers") }));
        }
        let mut timestamps = BTreeSet::new();
        for task in waiting {
            assert!(timestamps.insert(task.await.expect("no panic")), "handed out twice");
        }
        assert!(*timestamps.first().expect("300") > newest, "round {round} went backward");
        newest = *timestamps.last().expect("300");

        let lost = pd_of(&hosts).expect("somebody is PD");
        let host = hosts.remove(lost);
        let address = host.address.clone();
        let disk = host.kill();
        let after = hosts[0].node.pd_client().timestamp().await.expect("another one is PD soon");
        assert!(after > newest);
        newest = after;
        write(&hosts[1], round, "again").await.expect("two of three are enough");

        // The node restarts on its disk, with a wall clock that is an hour behind.
        let back = Host::open(&net, &address, "a,b,c", disk, -3_600_000);
        back.node.start().await.expect("starts on its disk");
        assert_eq!(read(&back, round).await, vec![Some(Bytes::from_static(b"again")); 3]);
        hosts.push(back);
        ready(&hosts[0]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pd_that_is_cut_off_serves_nobody() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    let old = pd_of(&hosts).expect("somebody is PD");
    hosts[old].cut(true);
    let others: Vec<_> = (0..3).filter(|&i| i != old).collect();
    let new_pd = async || others.iter().any(|&i| hosts[i].node.is_pd());
    wait_for("another PD", new_pd).await;
    let newest = hosts[others[0]].node.pd_client().timestamp().await.expect("PD answers");
    // The old PD must not issue a timestamp below one that the new PD has already issued.
    let response = tokio::time::timeout(Duration::from_secs(1), hosts[old].node.pd_client().timestamp()).await;
    assert!(!matches!(response, Ok(Ok(stale)) if stale <= newest), "a timestamp of the past");
    hosts[old].cut(false);
    wait_for("the old one to find the new PD", async || {
        hosts[old].node.pd_client().timestamp().await.is_ok_and(|ts| ts > newest)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pd_that_hangs_is_left_as_soon_as_another_is_elected() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    let old = pd_of(&hosts).expect("somebody is PD");
    let other = &hosts[(old + 1) % 3];
    other.node.pd_client().timestamp().await.expect("PD answers");
    hosts[old].hang();
    // An election takes ten ticks of 20 ms. A call that waited for its own timeout would need two seconds.
    let answer = tokio::time::timeout(Duration::from_millis(1_500), other.node.pd_client().cluster_status()).await;
    assert!(matches!(answer, Ok(Ok(_))), "{answer:?}");
    // Timestamps also wait for the old PD's bound, which these short elections do not outlast.
    other.node.pd_client().timestamp().await.expect("PD answers");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_moved_find_each_other_by_their_directories() {
    let net = Net::default();
    let hosts = three(&net).await;
    ready(&hosts[0]).await;
    let before: Vec<_> = hosts.iter().map(|h| h.node.store()).collect();
    let disks: Vec<_> = hosts.into_iter().map(Host::kill).collect();
    for disk in &disks {
        disk.confirm_move();
    }
    let moved: Vec<_> =
        ["x", "y", "z"].into_iter().zip(disks).map(|(at, disk)| Host::open(&net, at, "x,y,z", disk, 0)).collect();
    for host in &moved {
        host.node.start().await.expect("it knows its cluster");
    }
    ready(&moved[1]).await;
    assert_eq!(moved.iter().map(|h| h.node.store()).collect::<Vec<_>>(), before);
    write(&moved[2], 3, "moved").await.expect("commits");
    let stores = moved[0].node.pd_client().stores().await.expect("PD answers");
    let addresses: Vec<_> = stores.into_iter().map(|s| s.store.expect("has one").address).collect();
    assert_eq!(addresses, ["x", "y", "z"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_version_is_published_when_live_gateways_follow() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    let pd = hosts[0].node.pd_client();
    pd.publish_catalog(1, Bytes::new()).await.expect("nobody to wait for");
    let lease = pd.catalog_lease(77, 1, Duration::ZERO).await.expect("PD answers");
    assert!(lease.published_version == 1 && lease.expires_at > pd.timestamp().await.expect("PD answers").0);
    let gateway = hosts[1].node.pd_client();
    let follow = tokio::spawn(async move {
        let lease = gateway.catalog_lease(77, 1, Duration::from_secs(5)).await.expect("PD answers");
        assert_eq!(lease.published_version, 2);
        gateway.catalog_lease(77, 2, Duration::ZERO).await.expect("PD answers")
    });
    pd.publish_catalog(2, Bytes::new()).await.expect("the gateway follows");
    assert_eq!(follow.await.expect("no panic").published_version, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_hands_its_leaderships_over() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    hosts[0].node.drain(Duration::from_secs(5)).await;
    let leads = |host: &Host| {
        let store_id = host.node.store().expect("runs").0;
        host.node.replicas().iter().filter(|r| r.leader.is_some_and(|l| l.store_id == store_id)).count()
    };
    assert_eq!(leads(&hosts[0]), 0);
    write(&hosts[0], 9, "drained").await.expect("others lead");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_costs_its_store_and_not_the_cluster() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    let full = pd_of(&hosts).expect("somebody is PD");
    let store = hosts[full].node.store().expect("runs");
    let other = &hosts[(full + 1) % 3];

    hosts[full].disk.full.store(true, Ordering::Relaxed);
    let state = async || {
        let stores = other.node.pd_client().stores().await.ok()?;
        let status = stores.into_iter().find(|s| s.store.as_ref().is_some_and(|s| s.id == store.0))?;
        Some((status.store?.state(), status.leaders))
    };

    let mut row = 0;
    wait_for("others to lead", async || {
        row += 1;
        write(other, row, "meanwhile").await.expect("nobody is refused");
        state().await == Some((StoreState::Full, 0))
    })
    .await;
    assert!(!hosts[full].node.is_pd());

    hosts[full].disk.full.store(false, Ordering::Relaxed);
    wait_for("it to take part again", async || state().await.is_some_and(|(state, _)| state == StoreState::Up)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_whose_node_is_back_holds_up_no_change_of_the_schema() {
    let net = Net::default();
    let mut hosts = three(&net).await;
    ready(&hosts[0]).await;
    let dies = hosts.remove((pd_of(&hosts).expect("somebody is PD") + 1) % 3);
    let pd = hosts[0].node.pd_client();
    pd.publish_catalog(1, Bytes::new()).await.expect("nobody to wait for");
    dies.node.pd_client().catalog_lease(77, 1, Duration::ZERO).await.expect("PD answers");

    let address = dies.address.clone();
    let disk = dies.kill();
    let change = tokio::spawn(async move { pd.publish_catalog(2, Bytes::new()).await });

    let back = Host::open(&net, &address, "a,b,c", disk, 0);
    back.node.start().await.expect("starts on its disk");
    let follow = async {
        while !change.is_finished() {
            back.node.pd_client().catalog_lease(78, 2, Duration::from_millis(20)).await.expect("PD answers");
        }
    };

    // Gateway 77's catalog lease lasts 8 s, so finishing within 5 s proves that PD ended the lease early.
    tokio::time::timeout(Duration::from_secs(5), follow).await.expect("the old lease is over");
    change.await.expect("no panic").expect("everybody follows");
}

//! Branches on disks without room for their filling.

use std::{sync::Arc, time::Duration};

use kv::{ScanOptions, local::LocalKv};
use proto::{Timestamp, keyspace};
use session::{LocalSession, SqlNode};

use super::{
    super::{becomes, connect, local, node, play, rows},
    connect_to,
};
use crate::support::spilling;

/// Too little for any fill, but above the stores' reserve.
const NO_ROOM: u64 = 591 << 20;
/// Enough for a fill that frees its source.
const ROOM_FOR_MOVES: u64 = 1 << 30;
const PLENTY: u64 = 1 << 39;

const ITEMS: &str = "create extension vector
    create table item (id int primary key, code text unique, price int, note text, place vector(2))
    create index on item (price)
    create index on item using hnsw (place vector_l2_ops)
    insert into item select n, 'c' || n, n % 50, case when n % 100 = 0 then repeat(md5(n::text), 600) end, array[n, 0] from generate_series(1, 1500) n
    analyze item";

/// Queries of every way of reading. `$` stands for an id.
const READS: [&str; 11] = [
    "select code, price, md5(note) from item where id = $",
    "select id, md5(note) from item where code = 'c$'",
    "select id from item where id in ($, $ + 1, $ + 700) order by id",
    "select id, price from item where id >= $ order by id limit 30",
    "select id, price from item where id <= $ order by id desc limit 30",
    "select id from item where price = $ % 50 order by id",
    "select code from item where code < 'c$' order by code desc limit 5",
    "select id from item order by place <-> '[$.3,0]' limit 4",
    "select count(*), sum(price), sum(length(note)) from item",
    "select price, count(*) from item group by price order by 2 desc, 1 limit 3",
    "select count(*) from item a join item b on b.id = a.id + 1 where a.price = $ % 50",
];

const WRITES: [&str; 5] = [
    "delete from item where id between $ and $ + 3",
    "delete from item where code = 'c$'",
    "update item set price = price + 1 where id between $ and $ + 2",
    "update item set note = repeat(md5(price::text), 500) where id = $",
    "insert into item values ($, 'c$', 7, null, '[$,0]') on conflict do nothing",
];

/// Makes the database `shop`, and returns a session of another database.
async fn start(local: &LocalKv) -> (Arc<SqlNode>, LocalSession) {
    let node = node(local).await;
    local.service.serve_gateway(node.gateway().clone());
    let mut admin = connect(&node);
    play(local, &mut admin, "create database shop\nalter system set flaredb.branch_fill_delay = 0").await;

    let mut shop = connect_to(&node, "shop");
    play(local, &mut shop, ITEMS).await;
    shop.close().await;
    (node, admin)
}

/// Returns the storage ids of `item` in an unfilled branch and in its template.
fn storage_ids(node: &SqlNode, branch: &str) -> (u64, u64) {
    let origin = node.gateway().known_catalog().database(branch).unwrap().origin.unwrap();
    (origin.tables[0].storage_id, origin.tables[0].source_storage_id)
}

async fn stored_keys(local: &LocalKv, storage_id: u64) -> usize {
    let range = keyspace::table_range(keyspace::SQL_KEYSPACE, storage_id);
    // A scan of changes fills nothing.
    let now = local.client.begin().await.unwrap();
    let mut scan = if local.client.has_fill_source_in(&range) {
        now.changed_since(&local.client.begin_at(Timestamp(1)), range).await.unwrap()
    } else {
        now.scan(ScanOptions { range, ..ScanOptions::default() })
    };

    let mut count = 0;
    while let Some(page) = scan.next_page().await.unwrap() {
        count += page.rows.len();
    }
    count
}

async fn await_deletion(local: &LocalKv, storage_id: u64) {
    let deadline = local.clock.now() + Duration::from_secs(30);
    while stored_keys(local, storage_id).await > 0 {
        assert!(local.clock.now() < deadline, "the keys of {storage_id} stay");
        local.clock.sleep(Duration::from_millis(20)).await;
    }
}

async fn await_pause(local: &LocalKv, admin: &mut LocalSession, branch: &str) {
    let job = format!("select state, last_error like '%waits for room%' from flaredb.jobs where branch = '{branch}'");
    becomes(local, admin, &job, "retrying|t").await;
}

async fn await_filling(local: &LocalKv, admin: &mut LocalSession, branch: &str) {
    becomes(local, admin, &format!("select state from flaredb.jobs where branch = '{branch}'"), "succeeded").await;
}

async fn expire_the_past(local: &LocalKv) {
    local.pd.set_safe_point(local.client.timestamp().await.unwrap());
}

/// Runs `sql` in the branch and in a full copy, and compares the rows.
async fn compare(sessions: &mut [LocalSession; 2], sql: &str) {
    let [branch, copy] = sessions;
    let expected = rows(copy, sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    assert_eq!(rows(branch, sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}")), expected, "{sql}");
}

async fn reads_without_room_equal_those_of_a_copy(local: LocalKv) {
    let (node, mut admin) = start(&local).await;
    local.pd.set_free_bytes(NO_ROOM);
    let copying = "create database copy template shop\ncreate database b template shop as of system time '-0s'";
    play(&local, &mut admin, copying).await;
    play(&local, &mut connect_to(&node, "shop"), "delete from item where id % 3 = 0\nupdate item set price = 0").await;
    await_pause(&local, &mut admin, "b").await;
    expire_the_past(&local).await;

    let (own, source) = storage_ids(&node, "b");
    let mut sessions = ["b", "copy"].map(|name| connect_to(&node, name));
    for read in READS {
        compare(&mut sessions, &read.replace('$', "600")).await;
    }
    assert_eq!(stored_keys(&local, own).await, 0);

    let transactions = [
        ("read committed", 2, "commit"),
        ("repeatable read", 600, "commit"),
        ("serializable", 603, "rollback"),
        ("serializable", 1497, "commit"),
    ];
    for (level, near, end) in transactions {
        compare(&mut sessions, &format!("begin isolation level {level}")).await;
        for (statement, offset) in WRITES.iter().chain(&READS).zip([-1, 4, 2, 3, 0, 1].into_iter().cycle()) {
            compare(&mut sessions, &statement.replace('$', &(near + offset).to_string())).await;
        }
        compare(&mut sessions, end).await;

        for read in READS {
            compare(&mut sessions, &read.replace('$', &near.to_string())).await;
        }
    }
    let filled_keys = stored_keys(&local, own).await;
    assert!(filled_keys > 0 && filled_keys * 10 < stored_keys(&local, source).await, "{filled_keys} keys are filled");

    let checks = "insert into item (id, code) values (9000, 'c1000') => !23505
        create index on item (code, price)
        select count(*) from flaredb.check_table('item') => 0";
    play(&local, &mut sessions[0], checks).await;

    local.pd.set_free_bytes(PLENTY);
    await_filling(&local, &mut admin, "b").await;
    compare(&mut sessions, "select id, code, price, md5(note) from item order by id").await;
    play(&local, &mut sessions[0], "select count(*) from flaredb.check_table('item') => 0").await;
}

#[tokio::test]
async fn a_branch_is_read_and_written_without_room() {
    reads_without_room_equal_those_of_a_copy(local()).await;
}

#[tokio::test]
async fn a_large_transaction_reads_its_own_writes_without_room() {
    reads_without_room_equal_those_of_a_copy(spilling()).await;
}

#[tokio::test]
async fn a_rewound_database_takes_over_the_room_of_its_dropped_template() {
    let local = local();
    let (node, mut admin) = start(&local).await;
    local.pd.set_free_bytes(ROOM_FOR_MOVES);
    let rewind = "create database rewound template shop as of system time '-0s'
        create database second template shop as of system time '-0s'
        alter database shop rename to shop_damaged
        alter database rewound rename to shop
        drop database shop_damaged
        create table other as select generate_series(1, 10) n";
    play(&local, &mut admin, rewind).await;
    let (_, source) = storage_ids(&node, "shop");
    let other = node.gateway().known_database(catalog::database::FIRST).tables().next().unwrap().storage_id;
    let source_keys = stored_keys(&local, source).await;

    // The branches keep only their own sources.
    play(&local, &mut admin, "drop table other").await;
    expire_the_past(&local).await;
    await_deletion(&local, other).await;
    await_pause(&local, &mut admin, "shop").await;
    assert_eq!(stored_keys(&local, source).await, source_keys);

    play(&local, &mut admin, "drop database second").await;
    await_filling(&local, &mut admin, "shop").await;
    await_deletion(&local, source).await;
    let checks = "select count(*), sum(length(note)) from item => 1500|288000
        select count(*) from flaredb.check_table('item') => 0";
    play(&local, &mut connect_to(&node, "shop"), checks).await;
}

#[tokio::test]
async fn a_dropped_table_of_a_branch_needs_no_room() {
    let local = local();
    let (node, mut admin) = start(&local).await;
    local.pd.set_free_bytes(NO_ROOM);
    play(&local, &mut admin, "create database b template shop as of system time '-0s'").await;
    let (own, _) = storage_ids(&node, "b");

    play(&local, &mut connect_to(&node, "b"), "update item set price = 1 where id < 9\ntruncate item").await;
    await_pause(&local, &mut admin, "b").await;
    expire_the_past(&local).await;
    await_filling(&local, &mut admin, "b").await;
    await_deletion(&local, own).await;
    play(&local, &mut connect_to(&node, "shop"), "select count(*) from item => 1500").await;
}

#[tokio::test]
async fn what_a_branch_copies_at_once_must_fit() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    local.pd.set_free_bytes(NO_ROOM);
    for table in 0..6 {
        let rows = "select repeat(md5(n::text), 200) as text from generate_series(1, 150) n";
        play(&local, &mut admin, &format!("create table t{table} as {rows}")).await;
    }

    play(&local, &mut admin, "create database b template postgres as of system time '-0s'").await;
    let origin = node.gateway().known_catalog().database("b").unwrap().origin.unwrap();
    assert_eq!(origin.tables.len(), 2);
    play(&local, &mut connect_to(&node, "b"), "select count(*) from t5 => 150").await;

    let refusal = "select lo_from_bytea(0, convert_to(repeat('ab', 3000000), 'UTF8'))
        create database c template postgres as of system time '-0s' => !53100";
    play(&local, &mut admin, refusal).await;
}

#[tokio::test]
async fn a_claim_on_the_whole_cluster_is_narrowed() {
    let local = local();
    let (_node, mut admin) = start(&local).await;
    local.pd.set_free_bytes(NO_ROOM);
    play(&local, &mut admin, "create database b template shop as of system time '-0s'").await;
    await_pause(&local, &mut admin, "b").await;

    // As release 0.2 has left it. The job then begins anew.
    rows(&mut admin, "select flaredb.pause_job(job_id) from flaredb.jobs where branch = 'b'").await.unwrap();
    becomes(&local, &mut admin, "select state from flaredb.jobs where branch = 'b'", "paused").await;
    let point = local.client.service_safe_points().await.unwrap().remove(0);
    let day = Duration::from_secs(86_400);
    local.client.set_service_safe_point(&point.service, Timestamp(point.ts), day).await.unwrap();
    rows(&mut admin, "select flaredb.resume_job(job_id) from flaredb.jobs where branch = 'b'").await.unwrap();

    let deadline = local.clock.now() + Duration::from_secs(30);
    while local.client.service_safe_points().await.unwrap()[0].tables != point.tables {
        assert!(local.clock.now() < deadline, "the claim stays on the whole cluster");
        local.clock.sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(point.tables.len(), 2);
}

//! A database and its copy have the same oids. Nothing that the cluster keeps about one may be taken for the other's.

use tests::cluster::{Cluster, Node, connect, refusal, rows};
use tokio_postgres::Client;

const SCHEMA: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE t (id serial PRIMARY KEY, m mood, n int, body text);
    CREATE TABLE unused (id int PRIMARY KEY);
    CREATE INDEX ON t (n);
    CREATE STATISTICS pairs (ndistinct) ON m, n FROM t;
    INSERT INTO t (m, n, body) SELECT 'sad', n % 2, repeat(md5(n::text), 4) FROM generate_series(1, 5000) n;
    UPDATE t SET body = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 20000) n) WHERE id = 1";

async fn open(node: &Node, database: &str) -> Client {
    connect(&format!("{} dbname={database}", node.connection())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_shares_only_its_oids_with_the_original() {
    let cluster = Cluster::start_ready(3).await;
    let nodes = cluster.nodes();
    let admin = open(&nodes[0], "postgres").await;
    rows(&admin, "CREATE DATABASE original").await;
    {
        let creator = open(&nodes[0], "original").await;
        rows(&creator, SCHEMA).await;
        rows(&creator, "ANALYZE t").await;
    }
    rows(&admin, "CREATE DATABASE twin TEMPLATE original").await;

    let original = open(&nodes[0], "original").await;
    let twin = open(&nodes[1], "twin").await;
    for query in [
        "SELECT concat_ws(' ', 't'::regclass::oid, 't_n_idx'::regclass::oid, 'mood'::regtype::oid)",
        "SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM t",
        "SELECT nextval('t_id_seq')",
    ] {
        assert_eq!(rows(&twin, query).await, rows(&original, query).await, "{query}");
    }
    assert_eq!(rows(&twin, "SELECT count(*) FROM flaredb.check_table('t')").await, "0");

    // Table locks, and the changes that end other transactions.
    rows(&twin, "BEGIN; INSERT INTO unused VALUES (1)").await;
    rows(&original, "BEGIN; LOCK t, unused NOWAIT").await;
    assert_eq!(rows(&twin, "SELECT count(*) FROM t").await, "5000");
    let rival = open(&nodes[2], "original").await;
    assert_eq!(refusal(&rival, "BEGIN; LOCK t IN ACCESS SHARE MODE NOWAIT").await, "55P03");
    rows(&original, "DROP TABLE unused; COMMIT").await;
    rows(&twin, "COMMIT").await;

    // Counters and statistics.
    let updates = "SELECT n_tup_upd FROM pg_stat_user_tables WHERE relname = 't'";
    assert_eq!([rows(&original, updates).await, rows(&twin, updates).await], ["1", "0"]);
    let combinations = "SELECT n_distinct::text FROM pg_stats_ext";
    let before = rows(&twin, combinations).await;
    rows(&original, "UPDATE t SET n = id % 5").await;
    rows(&original, "ANALYZE t").await;
    assert_ne!(rows(&original, combinations).await, before);
    assert_eq!(rows(&twin, combinations).await, before);
}

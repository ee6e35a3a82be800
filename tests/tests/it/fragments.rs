//! Pushdown of filters, top-n and partial aggregates to the stores of other nodes (`columnar::scan::fragment`).

use tests::cluster::{Cluster, refusal, rows};
use tokio_postgres::Client;

const SETUP: [&str; 4] = [
    "CREATE TABLE t (id int PRIMARY KEY, kind int2, n int8, price numeric(12, 2), day date, word text, ok bool) \
     SPLIT AT VALUES (1500), (3000)",
    "INSERT INTO t SELECT g, nullif(g % 5, 4), nullif(g * 7919 % 1009, 3), g % 301 / 4.0, date '2000-01-01' + g / 100, \
     'w' || g % 13, nullif(g % 3, 2) = 1 FROM generate_series(1, 4000) g",
    "ANALYZE t",
    "UPDATE t SET n = 9223372036854775807 WHERE id = 3500",
];

/// Each query, with the operation that EXPLAIN must show as pushed down to the stores.
const QUERIES: [(&str, &str); 14] = [
    ("SELECT count(*), count(n), sum(n), min(word), max(day), bool_or(ok) FROM t", "aggregate"),
    ("SELECT kind, sum(price * (1 - price)), avg(price), avg(kind) FROM t GROUP BY 1 ORDER BY 1", "aggregate"),
    ("SELECT word, ok, count(*) FROM t WHERE day > '2000-01-20' GROUP BY 1, 2 ORDER BY 1, 2", "aggregate"),
    ("SELECT kind, sum(100 / kind) FILTER (WHERE kind > 0) FROM t GROUP BY 1 ORDER BY 1", "aggregate"),
    ("SELECT count(*), sum(kind::float8) FROM t WHERE kind = 0 OR 100 / kind > 40", "aggregate"),
    ("SELECT sum(CASE WHEN ok THEN 1 WHEN kind > 1 THEN id END) FROM t", "aggregate"),
    ("SELECT id FROM t WHERE kind <> 0 AND 100 / kind > 40 ORDER BY n, id LIMIT 3", "top 3"),
    ("SELECT count(*), sum(n), max(word) FROM t WHERE word = 'none'", "aggregate"),
    ("SELECT kind, count(*) FROM t WHERE word = 'none' GROUP BY 1", "aggregate"),
    ("SELECT id, n FROM t ORDER BY n DESC NULLS LAST, id LIMIT 5 OFFSET 2", "top 7"),
    ("SELECT id, word FROM t WHERE NOT ok ORDER BY kind NULLS FIRST, price, id DESC LIMIT 9", "top 9"),
    (
        "SELECT id FROM t WHERE word LIKE '%12' AND kind IN (0, 1, 2, 7) AND n IS NOT NULL AND n < 99 ORDER BY 1",
        "filter",
    ),
    ("SELECT id FROM t WHERE n < 20 AND md5(word) < '8' ORDER BY md5(word), id LIMIT 30", "filter"),
    (
        "SELECT a.id, b.id FROM t a JOIN t b ON a.n = b.n WHERE a.n < 2 AND b.n IS DISTINCT FROM 1 AND b.n < 9 ORDER BY 1, 2",
        "filter",
    ),
];

/// Returns the bytes that a scan of one column receives, according to EXPLAIN ANALYZE.
async fn bytes_read(client: &Client) -> u64 {
    let plan = rows(client, "EXPLAIN ANALYZE SELECT max(n) FROM t").await;
    let mut scan = plan.lines().skip_while(|line| !line.contains("RegionScan"));
    scan.find_map(|line| line.split_once("Actual Bytes: ")?.1.parse().ok()).expect(&plan)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_send_less_and_the_answers_stay() {
    let cluster = Cluster::start_ready(3).await;
    let by_rows = cluster.nodes()[0].connect().await.unwrap();
    for statement in SETUP {
        rows(&by_rows, statement).await;
    }
    rows(&by_rows, "SET flaredb.columnar = off").await;
    let mut gateways = Vec::new();
    for node in cluster.nodes() {
        gateways.push(node.connect().await.unwrap());
        rows(&gateways[gateways.len() - 1], "SET flaredb.columnar = force").await;
    }
    for (query, on_stores) in QUERIES {
        let plan = rows(&gateways[0], &format!("EXPLAIN {query}")).await;
        assert!(
            plan.lines()
                .filter_map(|line| line.split_once("on stores: "))
                .any(|(_, candidate)| candidate.contains(on_stores)),
            "{plan}"
        );
        let expected = rows(&by_rows, query).await;
        for gateway in &gateways {
            assert_eq!(rows(gateway, query).await, expected, "{query}");
        }
    }
    // At least one node leads at most one of the three regions, and so reads mostly from remote stores. It must receive
    // few bytes, because those stores send partial aggregates instead of rows.
    let bytes = futures::future::join_all(gateways.iter().map(bytes_read)).await;
    assert!(bytes.iter().any(|bytes| *bytes < 4000 * 8), "{bytes:?}");
    for gateway in &gateways {
        assert_eq!(refusal(gateway, "SELECT sum(n + 1) FROM t").await, "22003");
        assert_eq!(refusal(gateway, "SELECT id FROM t WHERE 1 / kind > 7").await, "22012");
        // The aggregate must see the transaction's own writes. So the key ranges that it has written are fetched as
        // rows, and only the other ranges are aggregated on the stores.
        rows(gateway, "BEGIN; DELETE FROM t WHERE id = 2; INSERT INTO t (id) VALUES (0), (-1)").await;
        assert_eq!(rows(gateway, "SELECT count(*), sum(id) FROM t").await, "4001|8001997");
        rows(gateway, "ROLLBACK").await;
    }
}

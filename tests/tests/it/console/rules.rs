//! Tests of the web console's access control: which roles may use its API, and from which origins and hosts.

use anyhow::ensure;
use serde_json::{Value, json};
use tests::{
    cluster::{Cluster, READY_LIMIT, connect, rows},
    wait,
};

use super::client::{Client, request};

const READS: [&str; 19] = [
    "/api/session",
    "/api/cluster",
    "/api/region?id=1",
    "/api/find-region?search=1",
    "/api/heat_map",
    "/api/charts?names=throughput,latency,errors,sessions,cpu,memory,disk_writes,disk_space",
    "/api/attention",
    "/api/tables",
    "/api/tables?order=scans&search=t",
    "/api/tables?order=name",
    "/api/sizes",
    "/api/sizes?order=writes&search=t",
    "/api/sessions",
    "/api/statements",
    "/api/findings",
    "/api/waits?length_ms=300000",
    "/api/usage",
    "/api/jobs",
    "/api/replication",
];

/// One node, its HTTP address, and a session of `postgres`. The role `watcher` has `pg_monitor`, and the role `app` does not.
async fn with_roles() -> (Cluster, String, tokio_postgres::Client) {
    let cluster = Cluster::start_ready(1).await;
    let address = cluster.nodes()[0].http_address();
    let sql = cluster.nodes()[0].connect().await.unwrap();
    let roles = "ALTER ROLE postgres PASSWORD 'p'; CREATE USER watcher PASSWORD 'w' IN ROLE pg_monitor; CREATE USER app PASSWORD 'a'";
    sql.batch_execute(roles).await.unwrap();
    (cluster, address, sql)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_from_other_sites_are_refused() {
    let (_cluster, address, _sql) = with_roles().await;
    let page = request(&address, "/", &[], None);
    for header in ["default-src 'none'", "frame-ancestors 'none'", "x-frame-options: DENY", "nosniff"] {
        assert!(page.status == 200 && page.head.contains(header), "{header}: {page:?}");
    }

    let admin = Client::log_in(&address, "postgres", "p").unwrap();
    let cookie = admin.cookie.as_str();
    let token = admin.token.as_str();
    let own_origin = format!("Origin: http://{address}");
    for (headers, status) in [
        (&[cookie, token, &own_origin][..], 200),
        (&[cookie], 403),
        (&[cookie, "X-FlareDB-Token: guessed"], 401),
        (&[token], 401),
        (&[cookie, token, "Origin: http://other.example"], 403),
        (&[cookie, token, "Sec-Fetch-Site: same-site"], 403),
        (&[cookie, token, "Host: other.example", "Origin: http://other.example"], 403),
    ] {
        assert_eq!(request(&address, "/api/cluster", headers, None).status, status, "{headers:?}");
    }

    assert_eq!(request(&address, "/healthz", &["Host: other.example"], None).status, 200, "probes take any name");
    assert_eq!(request(&address, "/api/login", &[], Some("{}")).status, 403, "a form cannot log in");
    assert_eq!(admin.get("/api/action").status, 405);
    assert_eq!(admin.post("/api/action", &json!({ "action": "unknown" })).status, 400);
    assert_eq!(admin.post("/api/action", &json!("x".repeat(9_000))).status, 413);

    assert_eq!(admin.post("/api/logout", &json!({})).status, 200);
    for path in READS {
        assert_eq!(admin.get(path).status, 401, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_follow_the_roles_and_the_login_rules() {
    let (_cluster, address, sql) = with_roles().await;
    for (user, password, status, sqlstate) in
        [("watcher", "wrong", 401, "28P01"), ("nobody", "w", 401, "28P01"), ("app", "a", 403, "42501")]
    {
        let refusal = Client::log_in(&address, user, password).unwrap_err();
        assert!(refusal.status == status && refusal.body.to_string().contains(sqlstate), "{user}: {refusal:?}");
    }

    let reject = "ALTER SYSTEM SET hba = 'host all watcher all reject\nhost all all all scram-sha-256'";
    for (change, undo) in [
        ("REVOKE pg_monitor FROM watcher", "GRANT pg_monitor TO watcher"),
        ("ALTER ROLE watcher PASSWORD 'other'", "ALTER ROLE watcher PASSWORD 'w'"),
        ("ALTER ROLE watcher NOLOGIN", "ALTER ROLE watcher LOGIN"),
        (reject, "ALTER SYSTEM RESET hba"),
        ("DROP ROLE watcher", "CREATE USER watcher PASSWORD 'w' IN ROLE pg_monitor"),
    ] {
        let watcher = Client::log_in(&address, "watcher", "w").unwrap();
        assert_eq!(watcher.get("/api/cluster").status, 200);
        sql.batch_execute(change).await.unwrap();
        assert_eq!(watcher.get("/api/cluster").status, 401, "{change}");
        assert!(Client::log_in(&address, "watcher", "w").is_err(), "{change}");
        sql.batch_execute(undo).await.unwrap();
        assert_eq!(watcher.get("/api/cluster").status, 401, "an ended login stays ended");
    }

    let guess = || Client::log_in(&address, "app", "wrong").unwrap_err().status;
    let statuses = std::thread::scope(|scope| [(); 16].map(|()| scope.spawn(guess)).map(|guess| guess.join().unwrap()));
    assert!(statuses.contains(&429), "guesses are throttled: {statuses:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn monitors_read_and_only_superusers_change_the_cluster() {
    let (cluster, address, sql) = with_roles().await;
    let watcher = Client::log_in(&address, "watcher", "w").unwrap();
    let admin = Client::log_in(&address, "postgres", "p").unwrap();

    for path in READS {
        let reply = watcher.get(path);
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
    }
    assert!(!watcher.get("/api/attention").body.to_string().contains("cannot be read"));

    let sleeper = tests::cluster::connect(&format!("{} password=p", cluster.nodes()[0].connection())).await.unwrap();
    // The first poll sends the statement.
    assert!(futures::FutureExt::now_or_never(sleeper.batch_execute("SELECT pg_sleep(600)")).is_none());
    let session = wait::until("the statement runs", READY_LIMIT, || async {
        let sessions = watcher.get("/api/sessions").body["sessions"].take();
        let running = sessions.as_array().into_iter().flatten().find(|it| it["query"] == "SELECT pg_sleep(600)");
        running.cloned().ok_or_else(|| anyhow::anyhow!("{sessions}"))
    })
    .await;
    for action in ["cancel", "terminate", "drain", "undrain", "split", "move", "transfer_leader"] {
        let started_us = &session[if action == "cancel" { "statement_us" } else { "session_us" }];
        let mut body = json!({ "action": action, "store": 1, "region": 2, "from": 1, "to": 2 });
        (body["pid"], body["started_us"]) = (session["pid"].clone(), started_us.clone());
        assert_eq!(watcher.post("/api/action", &body).status, 403, "{action}");
    }

    sql.batch_execute("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 1000)")
        .await
        .unwrap();
    let region: u64 =
        rows(&sql, "SELECT min(region_id) FROM flaredb.regions WHERE table_names = 't'").await.parse().unwrap();

    let split = admin.post("/api/action", &json!({ "action": "split", "region": region }));
    assert_eq!(split.status, 200, "{split:?}");
    wait::until("the split is an event", READY_LIMIT, || async {
        let events = watcher.get("/api/cluster").body["events"].take();
        let is_split =
            |event: &Value| event["kind"] == "admin" && event["region"] == region && event["state"] == "done";
        ensure!(events.as_array().is_some_and(|events| events.iter().any(is_split)), "{events}");
        Ok(())
    })
    .await;

    let refused = admin.post("/api/action", &json!({ "action": "move", "region": region, "from": 1, "to": 9 }));
    assert_eq!(refused.status, 400, "PD's refusal is passed on: {refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_executes_nothing_and_borrows_no_privileges() {
    let (_cluster, address, sql) = with_roles().await;
    for statement in [
        "CREATE EXTENSION pg_stat_statements; GRANT CREATE ON SCHEMA public TO app",
        "SET ROLE app",
        "CREATE TABLE t (a text PRIMARY KEY); CREATE SEQUENCE s",
        "CREATE FUNCTION who() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN session_user; END$$",
        "INSERT INTO t SELECT nextval('s')",
        "EXPLAIN ANALYZE INSERT INTO t SELECT nextval('s')",
        "SELECT a FROM t WHERE a > who()",
        "UPDATE t SET a = length(a) + CASE WHEN a = '' THEN 1 ELSE 2 END WHERE false",
        "RESET ROLE",
        "CREATE SCHEMA other; CREATE TABLE other.t (b int)",
        "SET search_path = other",
        "SELECT b FROM t",
        "RESET search_path",
    ] {
        sql.batch_execute(statement).await.unwrap();
    }

    let watcher = Client::log_in(&address, "watcher", "w").unwrap();
    let admin = Client::log_in(&address, "postgres", "p").unwrap();
    let statements = admin.get("/api/statements").body["statements"].take();
    let recorded = |start: &str| {
        let starts = |row: &&Value| row["query"].as_str().is_some_and(|query| query.starts_with(start));
        statements.as_array().unwrap().iter().find(starts).unwrap_or_else(|| panic!("{start}: {statements}"))
    };
    let plan = |start| admin.post("/api/plan", recorded(start)).body.to_string();

    assert!(plan("INSERT").contains("Insert on t"), "{}", plan("INSERT"));
    assert!(plan("UPDATE").contains("Update on t"), "{}", plan("UPDATE"));
    assert!(plan("SELECT b").contains("Scan"), "the statement's own search path applies: {}", plan("SELECT b"));
    assert!(plan("EXPLAIN").contains("has no plan"), "{}", plan("EXPLAIN"));
    assert!(plan("SELECT a").contains("'app'"), "the function runs as its caller: {}", plan("SELECT a"));
    assert_eq!(rows(&sql, "SELECT count(*), (SELECT nextval('s')) FROM t").await, "2|3");
    assert_eq!(watcher.post("/api/plan", recorded("SELECT a")).status, 403);
    assert_eq!(watcher.post("/api/recent-plans", recorded("SELECT a")).status, 403);
    let of_app = "SET ROLE watcher; SELECT count(*) FROM flaredb.statement_plans WHERE role_oid = 'app'::regrole";
    assert_eq!(rows(&sql, of_app).await, "0");

    let recent_plans = admin.post("/api/recent-plans", recorded("SELECT a")).body["plans"].take();
    assert_eq!(recent_plans[0]["calls"], 1, "{recent_plans}");
    assert!(!recent_plans.to_string().contains("app"), "an outline shows no values: {recent_plans}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_shown_only_to_roles_that_may_read_them() {
    let (cluster, address, sql) = with_roles().await;
    rows(&sql, "CREATE TABLE t (token text PRIMARY KEY, n int); INSERT INTO t VALUES ('secret', 7)").await;
    rows(&sql, "ALTER TABLE t SPLIT AT VALUES ('secret')").await;

    let region = "SELECT region_id FROM flaredb.regions WHERE start_pretty LIKE '%secret%'";
    let region: i64 =
        wait::until("the split", READY_LIMIT, || async { Ok(sql.query_one(region, &[]).await?.get(0)) }).await;

    let holder = connect(&(cluster.nodes()[0].connection() + " password=p")).await.unwrap();
    let watcher = Client::log_in(&address, "watcher", "w").unwrap();
    for (change, is_shown) in [
        ("SELECT", false),
        ("GRANT SELECT (n) ON t TO watcher", false),
        ("GRANT SELECT (token) ON t TO watcher", true),
        ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", false),
        ("ALTER ROLE watcher BYPASSRLS", true),
    ] {
        rows(&holder, "ROLLBACK").await;
        rows(&sql, change).await;
        rows(&holder, "BEGIN; SELECT 1 FROM t WHERE n = 7 FOR UPDATE").await;

        rows(&sql, "SET ROLE watcher").await;
        for (query, secret) in [
            ("SELECT \"row\" FROM flaredb.locks", "secret"),
            ("SELECT start_pretty, end_pretty FROM flaredb.regions", "secret"),
            ("SELECT start_key, end_key FROM flaredb.regions", "736563726574"),
        ] {
            assert_eq!(rows(&sql, query).await.contains(secret), is_shown, "{change}: {query}");
        }
        let texts = rows(&sql, "SELECT query FROM pg_stat_activity WHERE pid <> pg_backend_pid()").await;
        assert!(texts.contains("n = 7 FOR UPDATE"), "as in PostgreSQL, pg_monitor sees every text: {texts}");
        rows(&sql, "RESET ROLE").await;

        let page = wait::until("the console knows the region", READY_LIMIT, || async {
            let reply = watcher.get(&format!("/api/region?id={region}"));
            ensure!(reply.status == 200 && reply.body["start"].as_str().is_some_and(|key| key.starts_with(['(', '<'])));
            Ok(reply.body.to_string())
        })
        .await;
        assert_eq!(page.contains("secret"), is_shown, "{change}: {page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_superusers_see_the_tables_of_other_databases() {
    let (cluster, address, sql) = with_roles().await;
    rows(&sql, "CREATE DATABASE other").await;
    let other = connect(&(cluster.nodes()[0].connection() + " password=p dbname=other")).await.unwrap();
    rows(&other, "CREATE TABLE elsewhere (a int)").await;
    let watcher = Client::log_in(&address, "watcher", "w").unwrap();
    let admin = Client::log_in(&address, "postgres", "p").unwrap();
    assert_eq!(admin.get("/api/tables?database=other").body["tables"][0]["name"], "elsewhere");
    assert_eq!(watcher.get("/api/tables?database=postgres").body["tables"], json!([]));
    for path in ["/api/tables?database=other", "/api/sizes?database=other"] {
        assert_eq!(watcher.get(path).status, 403, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_of_statements_is_only_text() {
    let (_cluster, address, sql) = with_roles().await;
    rows(&sql, "CREATE EXTENSION pg_stat_statements").await;
    rows(&sql, "SELECT 1 AS needle").await;
    let admin = Client::log_in(&address, "postgres", "p").unwrap();
    for (search, count) in [("NEEDLE", 1), ("x%27%20OR%20true--", 0)] {
        let reply = admin.get(&format!("/api/statements?search={search}"));
        assert_eq!(reply.body["statements"].as_array().map(Vec::len), Some(count), "{reply:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queries_of_the_console_are_not_counted() {
    let (_cluster, address, sql) = with_roles().await;
    rows(&sql, "CREATE EXTENSION pg_stat_statements; SET application_name = 'FlareDB console'").await;
    rows(&sql, "SELECT pg_stat_statements_reset()").await;

    let watcher = Client::log_in(&address, "watcher", "w").unwrap();
    for page in ["tables", "sizes", "sessions", "usage", "jobs", "attention", "statements"] {
        assert_eq!(watcher.get(&format!("/api/{page}")).status, 200, "{page}");
    }

    assert_eq!(rows(&sql, "SELECT query FROM flaredb.statements").await, "SELECT pg_stat_statements_reset()");
}

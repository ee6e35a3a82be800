//! Tests of extended protocol messages, of conflicts between sessions and gateways, and of limits, over a local kv
//! layer.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlState},
    types::Format,
};
use futures::future::BoxFuture;
use session::SqlNode;
use session::{LocalSession, Step, TransactionStatus};

use super::support::{connect, local, node, on_a_server_thread};

/// Runs a Query message and returns its command tags and rows as text, or its error.
async fn simple(session: &mut LocalSession, sql: &str) -> Result<Vec<String>, SqlError> {
    session.simple(sql).await?;
    drain(session, &[]).await
}

async fn drain(session: &mut LocalSession, formats: &[Format]) -> Result<Vec<String>, SqlError> {
    let mut out = Vec::new();
    while let Some(step) = session.next().await? {
        match step {
            Step::Rows(batch) => {
                for row in 0..batch.len() {
                    let mut bytes = BytesMut::new();
                    batch.encode_row(row, formats, &mut bytes)?;
                    out.push(shown(&bytes, formats));
                }
            }
            Step::Done(tag) => out.push(tag),
            Step::Suspended => out.push("suspended".into()),
            _ => {}
        }
    }
    Ok(out)
}

fn shown(mut row: &[u8], formats: &[Format]) -> String {
    let count = row.get_i16();
    let column = |_| match row.get_i32() {
        -1 => "NULL".to_owned(),
        len => {
            let bytes = row.copy_to_bytes(len as usize);
            match formats {
                [Format::Binary] => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
                _ => String::from_utf8_lossy(&bytes).into_owned(),
            }
        }
    };
    (0..count).map(column).collect::<Vec<_>>().join("|")
}

async fn prepared(session: &mut LocalSession, params: &[&[u8]], format: Format) -> Result<Vec<String>, SqlError> {
    let params = params.iter().map(|param| Some(Bytes::copy_from_slice(param))).collect();
    session.bind("", "s", &[format], params, &[format]).await?;
    session.execute("", 0, true).await?;
    let rows = drain(session, &[format]).await;
    session.sync().await?;
    rows
}

#[tokio::test]
async fn a_prepared_statement_is_planned_once() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    simple(&mut session, "create table t (k int primary key, v bigint)").await.unwrap();
    simple(&mut session, "insert into t values (1, 10), (2, 20)").await.unwrap();

    session.parse("s", "update t set v = v + $1 where k = $2 returning v", &[]).await.unwrap();
    let described = session.describe_statement("s").await.unwrap();
    assert_eq!(described.param_oids, [20, 23]);

    let before = node.planner_runs();
    for _ in 0..3 {
        prepared(&mut session, &[&5i64.to_be_bytes(), &1i32.to_be_bytes()], Format::Binary).await.unwrap();
    }
    let rows = prepared(&mut session, &[b"-3", b"1"], Format::Text).await.unwrap();
    assert_eq!(rows, ["22", "UPDATE 1"]);
    assert_eq!(node.planner_runs(), before);

    // In the simple protocol, statements that differ only in their literals share a plan, from the second on.
    simple(&mut session, "select v from t where k = 0").await.unwrap();
    simple(&mut session, "select v from t where k = 1").await.unwrap();
    let before = node.planner_runs();
    assert_eq!(simple(&mut session, "select v from t where k = 2;").await.unwrap(), ["20", "SELECT 1"]);
    assert_eq!(node.planner_runs(), before);
    assert_eq!(simple(&mut session, "show flaredb.planner_runs").await.unwrap()[0], before.to_string());
}

#[tokio::test]
async fn bind_resolves_names_by_the_present_search_path() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    for tenant in ["east", "west"] {
        simple(&mut session, &format!("create schema {tenant}; set search_path = {tenant}")).await.unwrap();
        simple(&mut session, "create table t (k int primary key, v text)").await.unwrap();
        simple(&mut session, &format!("insert into t values (1, '{tenant}')")).await.unwrap();
    }
    session.parse("s", "select v from t where k = $1", &[]).await.unwrap();
    for tenant in ["west", "east", "west"] {
        simple(&mut session, &format!("set search_path = {tenant}")).await.unwrap();
        assert_eq!(prepared(&mut session, &[b"1"], Format::Text).await.unwrap(), [tenant, "SELECT 1"]);
        let before = node.planner_runs();
        prepared(&mut session, &[b"1"], Format::Text).await.unwrap();
        assert_eq!(node.planner_runs(), before);
    }
}

/// A statement prepared after an uncommitted TRUNCATE refers to the new storage. After ROLLBACK it must use the table's
/// old storage.
#[tokio::test]
async fn a_statement_prepared_in_a_transaction_that_changed_the_table_outlives_its_rollback() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    simple(&mut session, "create table t (k int primary key)").await.unwrap();
    simple(&mut session, "insert into t values (1)").await.unwrap();

    simple(&mut session, "begin").await.unwrap();
    simple(&mut session, "truncate t").await.unwrap();
    session.parse("s", "insert into t values ($1)", &[]).await.unwrap();
    simple(&mut session, "rollback").await.unwrap();
    prepared(&mut session, &[b"2"], Format::Text).await.unwrap();
    assert_eq!(simple(&mut session, "select k from t order by k").await.unwrap(), ["1", "2", "SELECT 2"]);

    simple(&mut session, "begin").await.unwrap();
    simple(&mut session, "create table gone (k int primary key)").await.unwrap();
    session.parse("g", "select count(*) from gone", &[]).await.unwrap();
    simple(&mut session, "rollback").await.unwrap();
    session.bind("", "g", &[], Vec::new(), &[]).await.unwrap();
    let run = session.execute("", 0, true).await;
    assert_eq!(run.unwrap_err().sqlstate, SqlState::UNDEFINED_TABLE);
}

#[tokio::test]
async fn portals_give_rows_in_parts_and_pipelines_are_one_transaction() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    simple(&mut session, "create table t (k int primary key)").await.unwrap();
    simple(&mut session, "insert into t values (1), (2), (3)").await.unwrap();

    session.parse("", "select k from t order by k", &[]).await.unwrap();
    session.bind("p", "", &[], Vec::new(), &[]).await.unwrap();
    session.execute("p", 2, false).await.unwrap();
    assert_eq!(drain(&mut session, &[]).await.unwrap(), ["1", "2", "suspended"]);
    session.execute("p", 2, false).await.unwrap();
    assert_eq!(drain(&mut session, &[]).await.unwrap(), ["3", "SELECT 1"]);
    session.execute("p", 2, false).await.unwrap();
    assert_eq!(drain(&mut session, &[]).await.unwrap(), ["SELECT 0"]);
    session.sync().await.unwrap();

    // A suspended portal keeps its table in use.
    session.bind("q", "", &[], Vec::new(), &[]).await.unwrap();
    session.execute("q", 1, false).await.unwrap();
    assert_eq!(drain(&mut session, &[]).await.unwrap(), ["1", "suspended"]);
    assert_eq!(simple(&mut session, "truncate t").await.unwrap_err().sqlstate, SqlState::OBJECT_IN_USE);
    session.sync().await.unwrap();

    // Two Executes before one Sync: the error of the second rolls back the row of the first.
    session.parse("i", "insert into t values ($1)", &[]).await.unwrap();
    for value in [&b"9"[..], b"1"] {
        session.bind("", "i", &[], vec![Some(Bytes::from_static(value))], &[]).await.unwrap();
        let run = async {
            session.execute("", 0, false).await?;
            drain(&mut session, &[]).await
        };
        let run = run.await;
        assert_eq!(run.is_err(), value == b"1");
    }

    session.sync().await.unwrap();
    assert_eq!(session.status(), TransactionStatus::Idle);
    assert_eq!(simple(&mut session, "select count(*) from t").await.unwrap()[0], "3");
}

#[tokio::test]
async fn single_statements_that_conflict_are_repeated() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    simple(&mut session, "create table t (k int primary key, v int)").await.unwrap();
    simple(&mut session, "insert into t values (1, 0)").await.unwrap();
    let add = |node: Arc<SqlNode>| async move {
        let mut session = connect(&node);
        for _ in 0..25 {
            simple(&mut session, "update t set v = v + 1 where k = 1").await.expect("it is repeated");
        }
    };
    futures::future::join_all((0..4).map(|_| add(Arc::clone(&node)))).await;
    assert_eq!(simple(&mut session, "select v from t where k = 1").await.unwrap()[0], "100");
}

#[test]
fn gateways_start_together_and_see_each_others_tables() {
    on_a_server_thread(gateways_together);
}

async fn gateways_together() {
    let local = local();
    let gateways = futures::future::join_all((0..3).map(|_| node(&local))).await;
    let mut sessions: Vec<LocalSession> = gateways.iter().map(connect).collect();
    simple(&mut sessions[0], "create table t (k int primary key, v int)").await.unwrap();
    simple(&mut sessions[1], "insert into t values (1, 1)").await.unwrap();
    assert_eq!(simple(&mut sessions[2], "select v from t where k = 1").await.unwrap()[0], "1");
    // Concurrent CREATE TABLE statements all succeed.
    let (a, rest) = sessions.split_at_mut(1);
    let both = futures::future::join(
        simple(&mut a[0], "create table a (x int)"),
        simple(&mut rest[0], "create table b (x int)"),
    );
    let (a, b) = both.await;
    assert!(a.is_ok() && b.is_ok(), "{a:?} {b:?}");
    assert_eq!(simple(&mut rest[1], "select count(*) from a, b").await.unwrap()[0], "0");
}

#[test]
fn deep_and_long_statements_are_refused_not_crashed_on() {
    on_a_server_thread(deep_and_long);
}

#[test]
fn the_deepest_statements_fit_the_stack() {
    on_a_server_thread(deepest_statements);
}

/// Runs each kind of nesting at a great depth, and far beyond its limit.
async fn deepest_statements() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    simple(&mut session, "create table one as select 1 a").await.unwrap();

    // Each statement is a start, the opening parts, a core, the closing parts and an end.
    let levels = pg::stack::MAX_DEPTH - 50;
    for (depth, [start, open, core, close, end]) in [
        (levels, ["select ", "", "a", " * a", " from one"]),
        (levels, ["select ", "abs(", "a", ")", " from one"]),
        (levels, ["select ", "case when a = 1 then ", "a", " end", " from one"]),
        (levels, ["", "", "select 1", " union select 1", ""]),
        (levels / 4, ["", "", "select 1", " except select 2", ""]),
        (levels / 10, ["select ", "(select ", "a", ")", " from one"]),
        (levels / 10, ["", "select a from (", "table one", ") s limit 1", ""]),
    ] {
        let nested = |depth: usize| format!("{start}{}{core}{}{end}", open.repeat(depth), close.repeat(depth));
        let rows = simple(&mut session, &nested(depth)).await;
        assert_eq!(rows.unwrap_or_else(|error| panic!("{}: {error}", nested(2)))[0], "1");

        let error = simple(&mut session, &nested(pg::stack::MAX_PARSE_DEPTH + 1)).await.unwrap_err();
        assert_eq!(error.sqlstate, SqlState::STATEMENT_TOO_COMPLEX, "{}", nested(2));
    }

    // The planner would nest these lists.
    let count = pg::stack::MAX_DEPTH / pg::stack::RELATION_LEVELS + 1;
    let list = |item: fn(usize) -> String| String::from_iter((0..count).map(item));
    for sql in [
        format!("select 1 from one{}", list(|n| format!(", one t{n}"))),
        format!("select 1 from one where true{}", " and a in (table one)".repeat(count)),
        format!("with w0 as (table one){} table w{count}", list(|n| format!(", w{} as (table w{n})", n + 1))),
    ] {
        assert_eq!(simple(&mut session, &sql).await.unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
    }

    let path = format!("('1' || repeat('*1', {}))", pg::stack::MAX_PARSE_DEPTH + 1);
    for sql in [
        format!("select {path}::jsonpath"),
        format!("select ('{{' || {path} || '}}')::jsonpath[]"),
        format!("select pg_input_is_valid({path}, 'jsonpath')"),
    ] {
        assert_eq!(simple(&mut session, &sql).await.unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX, "{sql}");
    }

    // The grammar takes this one, so the analyser must refuse it.
    let too_deep = format!("create view v as select a{} from one", " * a".repeat(pg::stack::MAX_DEPTH + 1));
    assert_eq!(simple(&mut session, &too_deep).await.unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
}

async fn deep_and_long() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    let deep = format!("select {}1{}", "(".repeat(10_000), ")".repeat(10_000));
    assert_eq!(simple(&mut session, &deep).await.unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
    let nested = format!("select {}1{}", "(".repeat(40), ")".repeat(40));
    assert_eq!(simple(&mut session, &nested).await.unwrap()[0], "1");
    let long = format!("select 1{}", " + 1".repeat(60));
    assert_eq!(simple(&mut session, &long).await.unwrap()[0], "61");
    let longer = format!("select 1{}", " + 1".repeat(50_000));
    assert_eq!(simple(&mut session, &longer).await.unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
    let digits = "9".repeat(1000);
    assert_eq!(simple(&mut session, &format!("select {digits}")).await.unwrap()[0], digits);
    assert_eq!(simple(&mut session, "select 1").await.unwrap()[0], "1");
}

#[tokio::test]
async fn a_cancel_ends_the_running_statement() {
    let node = node(&local()).await;
    let mut session = connect(&node);
    simple(&mut session, "create table t (k int primary key)").await.unwrap();
    simple(&mut session, "insert into t values (1)").await.unwrap();

    session.simple("select k from t order by k").await.unwrap();
    session.cancel_token().cancel();
    let mut failed = None;
    while failed.is_none() {
        match session.next().await {
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(error) => failed = Some(error.sqlstate),
        }
    }

    assert_eq!(failed, Some(SqlState::QUERY_CANCELED));
    assert_eq!(simple(&mut session, "select k from t").await.unwrap()[0], "1");
}

/// A clock that shortens every sleep of more than 20 seconds to 100 ms.
struct FastClock(Arc<dyn kv::Clock>);

impl kv::MonotonicClock for FastClock {
    fn now(&self) -> kv::Instant {
        self.0.now()
    }
}

impl kv::Clock for FastClock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(if duration > Duration::from_secs(20) { Duration::from_millis(100) } else { duration })
    }
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }
}

/// After ROLLBACK TO, the data of tables and indexes created since the savepoint is deleted: rows, index entries and
/// their cleanup records.
#[tokio::test]
async fn what_a_savepoint_takes_back_is_deleted() {
    let mut local = local();
    local.clock = Arc::new(FastClock(local.clock.clone()));
    let node = node(&local).await;
    let mut session = connect(&node);

    let statements = [
        "create table t (k int primary key)",
        "insert into t values (1)",
        "begin",
        "create table u (k int primary key, v int)",
        "insert into u values (1, 1)",
        "savepoint a",
        "create index tk on t (k)",
        "insert into u values (2, 2)",
        "create index uv on u (v)",
        "create table w (k int)",
        "insert into w values (1)",
        "truncate t",
        "insert into t values (5)",
        "rollback to a",
        "insert into u values (3, 3)",
        "savepoint b",
        "insert into u values (4, 4)",
        "rollback to b",
        "rollback to a",
        "commit",
    ];
    for sql in statements {
        simple(&mut session, sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    let client = &local.client;
    let kept = async {
        loop {
            let txn = client.begin().await.unwrap();
            let range =
                proto::KeyRange::new(proto::keyspace::table_prefix(1, 100), proto::keyspace::table_prefix(2, 0));
            let mut scan = txn.scan(kv::ScanOptions { range, ..Default::default() });
            let mut rows = 0;
            while let Some(page) = scan.next_page().await.unwrap() {
                rows += page.rows.len();
            }
            if rows <= 2 && catalog::garbage::notes(&txn).await.unwrap().is_empty() {
                return rows;
            }
            tokio::task::yield_now().await;
        }
    };

    let kept = tokio::time::timeout(Duration::from_secs(20), kept).await;
    assert_eq!(kept, Ok(2), "a row of each table");
    assert_eq!(simple(&mut session, "select * from t").await.unwrap(), ["1", "SELECT 1"]);
    assert_eq!(simple(&mut session, "select * from u").await.unwrap(), ["1|1", "SELECT 1"]);
}

/// Checks that the futures of `execute`, `next` and `sync` stay small. They are copied several times per statement;
/// futures of 14 KiB would spend a sixth of a point read's time on that.
#[tokio::test]
async fn the_futures_of_a_statement_are_small() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let session: &mut session::Session = &mut session;

    // The first two are boxed here, but the SQL port awaits them without their boxes.
    let execute = size_of_val(&*session.execute("", 0, true));
    let next = size_of_val(&*session.next());
    let sync = size_of_val(&session.sync());
    assert!(execute <= 8192 && next <= 8192 && sync <= 1024, "{execute}, {next}, {sync} bytes");
}

//! Tests of the extended query protocol.

use crate::client::{Port, bind, close, describe, execute, flush, kinds, parse, query, sync};

#[tokio::test]
async fn a_whole_round() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let round = [
        parse("s", "SELECT $1::int4 + 1"),
        describe('S', "s"),
        bind("", "s", &[Some("41")], false),
        describe('P', ""),
        execute("", 0),
        sync(),
    ];
    session.send(&round.concat()).await;
    let answer = session.until_ready().await;
    assert_eq!(kinds(&answer), "1tT2TDCZ");
    assert_eq!(answer[1].body, [0, 1, 0, 0, 0, 23], "one parameter, int4");
    assert_eq!(answer[5].columns(), [Some("42".to_owned())]);
}

#[tokio::test]
async fn results_come_in_the_format_asked_for() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let round = [parse("", "SELECT 258::int4"), bind("", "", &[], true), describe('P', ""), execute("", 0), sync()];
    session.send(&round.concat()).await;
    let answer = session.until_ready().await;
    assert_eq!(answer[3].body, [0, 1, 0, 0, 0, 4, 0, 0, 1, 2]);
    assert_eq!(answer[2].body.last(), Some(&1), "the portal's description says binary");
}

#[tokio::test]
async fn portals_stop_at_their_row_limit_and_go_on() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("BEGIN").await;
    let start = [parse("", "SELECT * FROM generate_series(1, 5)"), bind("p", "", &[], false), execute("p", 2), sync()];
    session.send(&start.concat()).await;
    assert_eq!(kinds(&session.until_ready().await), "12DDsZ");
    session.send(&[execute("p", 2), sync()].concat()).await;
    assert_eq!(kinds(&session.until_ready().await), "DDsZ");
    session.send(&[execute("p", 2), sync()].concat()).await;
    assert_eq!(kinds(&session.until_ready().await), "DCZ");
    session.run("COMMIT").await;
    session.send(&[execute("p", 2), sync()].concat()).await;
    let answer = session.until_ready().await;
    assert_eq!((kinds(&answer).as_str(), answer[0].sqlstate().as_str()), ("EZ", "34000"), "gone with its transaction");
}

#[tokio::test]
async fn a_query_has_the_snapshot_of_its_bind() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let mut other = port.session().await;
    session.run("CREATE TABLE t (k int PRIMARY KEY, v int); CREATE INDEX ON t (v)").await;
    let queries = ["v FROM t WHERE k = 1", "v FROM t WHERE k > 0", "v FROM t WHERE v = 1", "max(v) FROM t"];
    for sql in queries.map(|rest| format!("SELECT {rest}")) {
        other.run("DELETE FROM t; INSERT INTO t VALUES (1, 1)").await;
        session.run("BEGIN").await;
        session.send(&[parse("", &sql), bind("p", "", &[], false), describe('P', "p"), sync()].concat()).await;
        assert_eq!(kinds(&session.until_ready().await), "12TZ");
        other.run("UPDATE t SET v = 2").await;
        session.run("INSERT INTO t VALUES (2, 1), (3, 3)").await;
        session.send(&[execute("p", 0), sync()].concat()).await;
        let answer = session.until_ready().await;
        assert_eq!((kinds(&answer).as_str(), answer[0].columns()), ("DCZ", vec![Some("1".to_owned())]), "{sql}");
        session.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn bind_computes_no_row_and_a_write_has_the_snapshot_of_its_execute() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let mut other = port.session().await;
    session.run("CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)").await;
    session.run("BEGIN").await;
    let portals = [
        ("lock", "SELECT v FROM t WHERE k = 1 FOR UPDATE"),
        ("divide", "SELECT 1 / v FROM t WHERE k = 1"),
        ("write", "UPDATE t SET v = v + 1 WHERE k = 2 RETURNING v"),
    ];
    let binds = portals.map(|(name, sql)| [parse("", sql), bind(name, "", &[], false)].concat());
    session.send(&[binds.concat(), sync()].concat()).await;
    assert_eq!(kinds(&session.until_ready().await), "121212Z");
    other.run("SELECT FROM t FOR UPDATE NOWAIT; INSERT INTO t VALUES (2, 7)").await;
    other.run("BEGIN").await;
    assert_eq!(other.query("LOCK t IN SHARE MODE NOWAIT").await[0].sqlstate(), "55P03", "the write has its table");
    session.send(&[execute("write", 0), execute("divide", 0), sync()].concat()).await;
    let answer = session.until_ready().await;
    assert_eq!((kinds(&answer).as_str(), answer[0].columns()), ("DCEZ", vec![Some("8".to_owned())]));
}

#[tokio::test]
async fn rows_have_the_time_zone_of_their_execute() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("BEGIN; SET TimeZone = 'UTC'").await;
    session.send(&[parse("", "SELECT to_timestamp(0)"), bind("p", "", &[], false), sync()].concat()).await;
    session.until_ready().await;
    session.run("SET TimeZone = 'Etc/GMT-2'").await;
    session.send(&[execute("p", 0), sync()].concat()).await;
    assert_eq!(session.until_ready().await[0].columns(), [Some("1970-01-01 02:00:00+02".to_owned())]);
}

#[tokio::test]
async fn every_error_of_a_message_fails_the_transaction() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int)").await;
    session.send(&[parse("s", "SELECT 1"), sync()].concat()).await;
    session.until_ready().await;

    let insert = [parse("", "INSERT INTO t VALUES (1)"), bind("", "", &[], false), execute("", 0)].concat();
    let faults = [
        (parse("s", "SELECT 2"), "42P05"),
        (bind("p", "s", &[], false).repeat(2), "42P03"),
        (describe('X', "s"), "08P01"),
    ];

    for (fault, sqlstate) in faults {
        for in_block in [false, true] {
            session.run(if in_block { "BEGIN" } else { "" }).await;
            session.send(&[&insert[..], &fault, &sync()].concat()).await;
            let answer = session.until_ready().await;
            assert_eq!(answer[answer.len() - 2].sqlstate(), sqlstate);
            session.run("COMMIT").await;
            assert!(session.rows("TABLE t").await.is_empty(), "{sqlstate}, in a block: {in_block}");
        }
    }
}

#[tokio::test]
async fn after_an_error_everything_up_to_sync_is_skipped() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY)").await;
    let insert = |n: &str| {
        [parse("", &format!("INSERT INTO t VALUES ({n})")), bind("", "", &[], false), execute("", 0)].concat()
    };
    session.send(&[insert("1"), insert("nonsense"), insert("2"), sync(), insert("3"), sync()].concat()).await;
    let answer = session.until_ready().await;
    assert_eq!(kinds(&answer), "12CEZ");
    assert_eq!(answer[3].sqlstate(), "42703");
    assert_eq!(kinds(&session.until_ready().await), "12CZ");
    assert_eq!(
        session.rows("SELECT a FROM t ORDER BY a").await,
        [[Some("3".to_owned())]],
        "the first round rolled back"
    );
}

#[tokio::test]
async fn flush_brings_answers_without_ending_the_round() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.send(&[parse("s", "SELECT 1"), describe('S', "s"), flush()].concat()).await;
    assert_eq!(kinds(&session.until('T').await), "1tT");
    session.send(&[bind("", "s", &[], false), execute("", 0), flush()].concat()).await;
    assert_eq!(kinds(&session.until('C').await), "2DC");
    session.send(&[close('S', "s"), close('P', "never was"), sync()].concat()).await;
    assert_eq!(kinds(&session.until_ready().await), "33Z");
    session.send(&[describe('S', "s"), sync()].concat()).await;
    assert_eq!(session.until_ready().await[0].sqlstate(), "26000");
}

#[tokio::test]
async fn the_unnamed_statement_ends_with_a_query_or_a_failed_parse() {
    let port = Port::open().await;
    let mut session = port.session().await;
    for between in [query("SELECT 2"), [parse("", "SELEC 2"), sync()].concat()] {
        session.send(&[parse("", "SELECT 1"), sync()].concat()).await;
        assert_eq!(kinds(&session.until_ready().await), "1Z");
        session.send(&between).await;
        session.until_ready().await;

        session.send(&[bind("", "", &[], false), execute("", 0), sync()].concat()).await;
        assert_eq!(session.until_ready().await[0].sqlstate(), "26000");
    }
}

#[tokio::test]
async fn what_has_no_result_says_so() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY)").await;
    let round = [
        parse("", "INSERT INTO t VALUES ($1)"),
        describe('S', ""),
        bind("", "", &[Some("1")], false),
        describe('P', ""),
        execute("", 0),
        parse("e", ""),
        bind("", "e", &[], false),
        execute("", 0),
        sync(),
    ];
    session.send(&round.concat()).await;
    let answer = session.until_ready().await;
    assert_eq!(kinds(&answer), "1tn2nC12IZ");
    assert_eq!(&answer[5].body[..], b"INSERT 0 1\0");
}

#[tokio::test]
async fn nulls_and_types_of_parameters() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY, b text)").await;
    let insert = |a, b| [bind("", "i", &[a, b], false), execute("", 0)].concat();
    let rows = [insert(Some("1"), None), insert(Some("2"), Some("zwei"))].concat();
    session.send(&[parse("i", "INSERT INTO t VALUES ($1, $2)"), rows, sync()].concat()).await;
    assert_eq!(kinds(&session.until_ready().await), "12C2CZ");
    let found = session.rows("SELECT b FROM t ORDER BY a").await;
    assert_eq!(found, [[None], [Some("zwei".to_owned())]]);
    session.send(&[bind("", "i", &[Some("no number"), None], false), sync()].concat()).await;
    assert_eq!(session.until_ready().await[0].sqlstate(), "22P02");
    session.send(&[bind("", "i", &[Some("3")], false), sync()].concat()).await;
    assert_eq!(session.until_ready().await[0].sqlstate(), "08P01", "a parameter is missing");
}

#[tokio::test]
async fn a_failed_portal_stays_until_its_block_ends() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("BEGIN").await;
    session
        .send(&[parse("", "SELECT 1 / n FROM generate_series(0, 1) n"), bind("p", "", &[], false), sync()].concat())
        .await;
    assert_eq!(kinds(&session.until_ready().await), "12Z");
    for state in ["22012", "25P02"] {
        session.send(&[execute("p", 1), sync()].concat()).await;
        assert_eq!(session.until_ready().await[0].sqlstate(), state);
    }
    session.run("ROLLBACK").await;
    session.send(&[execute("p", 1), sync()].concat()).await;
    assert_eq!(session.until_ready().await[0].sqlstate(), "34000");
}

#[tokio::test]
async fn a_failed_message_has_one_error_and_holds_no_cursor() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let run = |sql: &str| [parse("", sql), bind("", "", &[], false), execute("", 0)].concat();
    let declare = run("DECLARE c CURSOR WITH HOLD FOR SELECT 1");
    session.send(&[declare, run("SELECT 1 / 0"), sync()].concat()).await;
    let answer = session.until_ready().await;
    assert_eq!((kinds(&answer).matches('E').count(), kinds(&answer).ends_with("EZ")), (1, true), "{answer:?}");
    assert_eq!(session.query("FETCH 1 FROM c").await[0].sqlstate(), "34000");
}

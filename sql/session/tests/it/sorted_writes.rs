//! Compares sorted writes with the ordinary way. Each script runs on a cluster with a tiny `run_keys`, and on one with
//! the default. Both must give the same answers and tables, and `flaredb.check_table` must find no fault.

use std::time::Duration;

use kv::{ClientConfig, local::LocalKv};
use session::{LocalSession, Step};

use super::support::{connect, local_with, node, rows};

const COLUMNS: &str = "id int NOT NULL, u int, v int CONSTRAINT is_small CHECK (v < 1000), s text, a int[]";
const SETUP: &str = "CREATE TABLE log (id int, note text); CREATE TABLE c (id int PRIMARY KEY, t int, up int)";
const FILL: &str = "TRUNCATE t, c, log;
    INSERT INTO t (id, u, v, s, a) SELECT g, 100 - g, g % 7, 'S' || g * 37 % 61, ARRAY[g % 3, g % 5]
        FROM generate_series(1, 60) g RETURNING 1;
    INSERT INTO c SELECT g, 61 - g, CASE WHEN g < 10 THEN g + 11 END FROM generate_series(1, 30) g RETURNING 1";
const CONTENTS: &str = "RESET ROLE; SELECT t::text FROM t; SELECT c::text FROM c; SELECT log::text FROM log";
const CHECK: &str = "SELECT f::text FROM flaredb.check_table('t') f
    UNION ALL SELECT f::text FROM flaredb.check_table('c') f";

/// A script that must send sorted writes, and the SQLSTATEs of its errors.
type Case = (&'static str, &'static str);

/// The cases for every kind of table.
#[rustfmt::skip]
const CASES: &[Case] = &[
    ("UPDATE t SET v = v + 1, s = s || 'x', a = a[2:] || id RETURNING t::text", ""),
    ("UPDATE t SET v = nullif(v, 3), s = lower(s) WHERE id % 5 <> 0", ""),
    ("UPDATE t SET v = (SELECT sum(v) FROM t o WHERE o.id < t.id)", ""),
    ("UPDATE t SET v = v + 1 FROM generate_series(0, 179) g WHERE id = g * 7 % 60 RETURNING id::text", ""),
    ("DELETE FROM t WHERE id % 4 <> 0 RETURNING t::text", ""),
    ("DELETE FROM t USING generate_series(0, 149) g WHERE id = g % 50", ""),
    ("BEGIN; UPDATE t SET v = v + 1; UPDATE t SET v = v * 2; SELECT id::text FROM t WHERE v = 4;
      DELETE FROM t WHERE v > 6; COMMIT", ""),
    ("BEGIN; UPDATE t SET v = 70 WHERE id = 50; DELETE FROM t WHERE id = 51; INSERT INTO t VALUES (61);
      UPDATE t SET v = v + 1; COMMIT", ""),
    ("BEGIN; DELETE FROM t; INSERT INTO t (id, u, v) SELECT g, g, 1 FROM generate_series(30, 90) g; COMMIT", ""),
    ("BEGIN; SAVEPOINT a; DELETE FROM t; ROLLBACK TO a; UPDATE t SET v = v + 1 WHERE id % 2 = 0; COMMIT", ""),
    ("BEGIN; UPDATE t SET v = v + 1; SAVEPOINT a; UPDATE t SET v = 9 / (id - 55); ROLLBACK TO a; COMMIT", "22012"),
    ("BEGIN; DECLARE k CURSOR FOR SELECT t::text FROM t; DELETE FROM t; FETCH ALL k; ROLLBACK", ""),
    ("UPDATE t SET v = CASE id WHEN 50 THEN 1000 ELSE 9 / (id - 55) END", "23514"),
    ("DELETE FROM t RETURNING (1 / (id - 55))::text", "22012"),
];

struct Database {
    local: LocalKv,
    session: LocalSession,
    other: LocalSession,
}

/// What a script has answered. The rows of each statement are sorted.
#[derive(Debug, Default, PartialEq)]
struct Transcript {
    lines: Vec<String>,
    sqlstates: Vec<&'static str>,
}

/// Runs the statements of `script` one by one, also after an error.
async fn run(session: &mut LocalSession, script: &str) -> Transcript {
    let mut transcript = Transcript::default();
    for sql in script.split(';') {
        let answer = async {
            let mut lines = Vec::new();
            session.simple(sql).await?;
            while let Some(step) = session.next().await? {
                match step {
                    Step::Rows(batch) => lines.extend((0..batch.len()).map(|row| format!("{:?}", batch.datum(row, 0)))),
                    Step::Done(tag) => lines.push(tag),
                    _ => {}
                }
            }
            lines.sort();
            catalog::error::SqlResult::Ok(lines)
        };

        match answer.await {
            Ok(lines) => transcript.lines.extend(lines),
            Err(error) => {
                transcript.sqlstates.push(error.sqlstate.0);
                transcript.lines.push(format!("{error} {:?}", error.detail));
            }
        }
    }
    transcript
}

async fn run_without_error(session: &mut LocalSession, script: &str) -> Vec<String> {
    let Transcript { lines, sqlstates } = run(session, script).await;
    assert!(sqlstates.is_empty(), "{script}: {lines:?}");
    lines
}

impl Database {
    /// Runs `script` on fresh rows. Meanwhile the other session briefly keeps `rival` uncommitted, if there is one.
    /// Also returns whether the script has sent sorted writes.
    async fn run_case(&mut self, script: &str, rival: Option<&str>) -> (Transcript, bool) {
        let Database { local, session, other } = self;
        run_without_error(session, FILL).await;
        // The statements before a bar take the script's snapshot, so the outcome does not depend on timing.
        let (opening, script) = script.split_once(" | ").unwrap_or(("", script));
        run_without_error(session, opening).await;
        run_without_error(other, &format!("BEGIN; {}", rival.unwrap_or_default())).await;
        let requests = local.sorted_requests();
        let end_rival = async {
            local.clock.sleep(Duration::from_millis(rival.map_or(0, |_| 100))).await;
            run_without_error(other, "COMMIT").await;
        };
        let (mut transcript, ()) = futures::future::join(run(session, script), end_rival).await;
        transcript.lines.extend(run_without_error(session, CONTENTS).await);
        assert_eq!(run_without_error(session, CHECK).await, ["SELECT 0"], "{script}, beside {rival:?}");
        (transcript, local.sorted_requests() > requests)
    }
}

/// Compares both ways on the table `t` of `schema`, for each script with its SQLSTATEs and its rival.
async fn compare_with_rivals(schema: &str, cases: Vec<(String, &str, Option<&str>)>) {
    let mut databases = Vec::new();
    for config in [ClientConfig { run_keys: 2, flush_keys: 20, ..ClientConfig::default() }, ClientConfig::default()] {
        let local = local_with(config);
        let node = node(&local).await;
        let mut session = connect(&node);
        rows(&mut session, &format!("{SETUP}; {}", schema.replace("$COLUMNS", COLUMNS))).await.expect(schema);
        databases.push(Database { local, session, other: connect(&node) });
    }

    let mut faults = Vec::new();
    for (script, sqlstates, rival) in cases {
        let (actual, is_sorted) = Box::pin(databases[0].run_case(&script, rival)).await;
        let (expected, is_model_sorted) = Box::pin(databases[1].run_case(&script, rival)).await;
        assert!(!is_model_sorted);
        if actual != expected || actual.sqlstates.join(" ") != sqlstates || !is_sorted {
            let difference = actual.lines.iter().zip(&expected.lines).find(|(left, right)| left != right);
            let errors = &actual.sqlstates;
            faults.push(format!("{script}, beside {rival:?}: sorted {is_sorted}, errors {errors:?}, {difference:?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

async fn compare(schema: &str, cases: &[&[Case]]) {
    let cases = cases.concat().into_iter().map(|(script, sqlstates)| (script.to_owned(), sqlstates, None));
    compare_with_rivals(schema, cases.collect()).await;
}

#[tokio::test]
async fn indexes_of_all_kinds() {
    let schema =
        "CREATE TABLE t ($COLUMNS, twice int GENERATED ALWAYS AS (2 * v) STORED, PRIMARY KEY (id), UNIQUE (u));
        CREATE INDEX ON t (v DESC) INCLUDE (s); CREATE INDEX ON t (lower(s)) WHERE v > 2;
        CREATE INDEX ON t USING gin (a);
        CREATE INDEX ON t USING hash (twice); CREATE INDEX ON t USING gist (int4range(v, v + 2))";
    let inserts = [
        ("INSERT INTO t (id, u, v, s, a) SELECT 200 - id, nullif(-u, -50), v, s, a FROM t", ""),
        ("INSERT INTO t (id) SELECT g FROM generate_series(100, 60, -1) g", "23505"),
        ("INSERT INTO t (id, u) SELECT g, g FROM generate_series(140, 99, -1) g", "23505"),
        ("INSERT INTO t (id, u) SELECT g, least(g, 139) FROM generate_series(100, 140) g", "23505"),
    ];
    compare(schema, &[CASES, &inserts]).await;
}

#[tokio::test]
async fn a_partial_unique_index_without_a_primary_key() {
    let schema = "CREATE TABLE t ($COLUMNS); CREATE UNIQUE INDEX ON t (abs(u)) WHERE u > 0";
    let cases = [
        ("UPDATE t SET u = CASE WHEN id % 9 = 0 THEN u + 100 ELSE u END", ""),
        ("UPDATE t SET u = CASE id WHEN 50 THEN 45 ELSE u END", "23505"),
    ];
    compare(schema, &[CASES, &cases]).await;
}

#[tokio::test]
async fn partitions() {
    let schema = "CREATE TABLE t ($COLUMNS) PARTITION BY RANGE (u); CREATE INDEX ON t (v);
        CREATE TABLE low PARTITION OF t (PRIMARY KEY (id)) FOR VALUES FROM (0) TO (42);
        CREATE TABLE high (dropped int, $COLUMNS); ALTER TABLE high DROP dropped;
        ALTER TABLE t ATTACH PARTITION high DEFAULT";
    compare(schema, &[CASES, &[("UPDATE t SET u = u - 10 RETURNING tableoid::regclass::text || id", "")]]).await;
}

#[tokio::test]
async fn after_triggers() {
    let schema = "CREATE TABLE t ($COLUMNS, PRIMARY KEY (id)); CREATE INDEX ON t (v);
        CREATE FUNCTION log_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO log SELECT count(*), concat(OLD, NEW, (SELECT count(*) FROM t WHERE v = 1)) FROM log;
            RETURN NULL; END $$;
        CREATE FUNCTION log_rows() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO log SELECT count(*), sum(id * v) FROM old_rows; RETURN NULL; END $$;
        CREATE TRIGGER each_row AFTER UPDATE OR DELETE ON t FOR EACH ROW WHEN (OLD.id % 9 = 0)
            EXECUTE FUNCTION log_row();
        CREATE TRIGGER all_rows AFTER DELETE ON t REFERENCING OLD TABLE old_rows EXECUTE FUNCTION log_rows()";
    compare(schema, &[CASES]).await;
}

#[tokio::test]
async fn foreign_keys() {
    let schema = "CREATE TABLE t ($COLUMNS, PRIMARY KEY (id)); CREATE INDEX ON c (t);
        ALTER TABLE c ADD FOREIGN KEY (t) REFERENCES t ON DELETE CASCADE;
        ALTER TABLE c ADD FOREIGN KEY (up) REFERENCES c ON DELETE SET NULL;
        ALTER TABLE log ADD FOREIGN KEY (id) REFERENCES c";
    let cases = [
        ("DELETE FROM t WHERE id % 4 <> 0", ""),
        ("INSERT INTO log VALUES (7); DELETE FROM t", "23503"),
        ("UPDATE c SET t = t - 30", ""),
        ("UPDATE c SET t = t - 31", "23503"),
        ("BEGIN; UPDATE c SET t = 1 WHERE id = 5; SAVEPOINT a; DELETE FROM t; ROLLBACK TO a; COMMIT", ""),
        ("BEGIN; INSERT INTO c VALUES (31, 50); DELETE FROM t; COMMIT", ""),
        ("BEGIN; INSERT INTO c VALUES (31, 50); DELETE FROM t; INSERT INTO c VALUES (31, 50); COMMIT", "23503"),
    ];
    compare(schema, &[&cases]).await;
}

#[tokio::test]
async fn row_security_and_views() {
    let schema = "CREATE TABLE t ($COLUMNS, PRIMARY KEY (id)); CREATE ROLE guest; GRANT ALL ON t TO guest;
        ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY some_rows ON t USING (id % 5 <> 0) WITH CHECK (v < 58);
        CREATE VIEW small AS SELECT * FROM t WHERE v < 58 WITH CHECK OPTION";
    let cases = [
        ("SET ROLE guest; UPDATE t SET v = v + 1 RETURNING id::text", ""),
        ("SET ROLE guest; UPDATE t SET v = id", "42501"),
        ("SET ROLE guest; DELETE FROM t", ""),
        ("UPDATE small SET v = id", "44000"),
    ];
    compare(schema, &[&cases]).await;
}

/// `conflict` is the SQLSTATE of a write to a row that the other session has changed.
async fn compare_beside_second_session(begin: &str, conflict: &str) {
    let rivals = [
        ("SELECT 1 FROM t WHERE id = 50 FOR SHARE", ""),
        ("SELECT 1 FROM t WHERE id = 50 FOR KEY SHARE", ""),
        ("UPDATE t SET v = 20 WHERE id = 50", conflict),
        ("UPDATE t SET v = 20 WHERE id = 50; COMMIT; BEGIN", conflict),
        ("UPDATE t SET v = 500 WHERE id = 50", conflict),
        ("UPDATE t SET id = 70 WHERE id = 50", conflict),
        ("DELETE FROM t WHERE id = 50", conflict),
        ("INSERT INTO log SELECT generate_series(1, 20); UPDATE t SET v = 20 WHERE id + 0 > 45", conflict),
    ];

    let mut cases = Vec::new();
    for write in ["UPDATE t SET v = v + 1", "DELETE FROM t"] {
        let script = format!("{begin}; SELECT 1 FROM c | {write} WHERE v + 0 < 100 RETURNING t::text; COMMIT");
        cases.extend(rivals.map(|(rival, sqlstate)| (script.clone(), sqlstate, Some(rival))));
    }
    compare_with_rivals("CREATE TABLE t ($COLUMNS, PRIMARY KEY (id), UNIQUE (u)); CREATE INDEX ON t (v)", cases).await;
}

#[tokio::test]
async fn a_second_session_outside_a_block() {
    compare_beside_second_session("", "").await;
}

#[tokio::test]
async fn a_second_session_at_read_committed() {
    compare_beside_second_session("BEGIN ISOLATION LEVEL READ COMMITTED", "").await;
}

#[tokio::test]
async fn a_second_session_at_repeatable_read() {
    compare_beside_second_session("BEGIN ISOLATION LEVEL REPEATABLE READ", "40001").await;
}

#[tokio::test]
async fn a_second_session_at_serializable() {
    compare_beside_second_session("BEGIN ISOLATION LEVEL SERIALIZABLE", "40001").await;
}

#[tokio::test]
async fn a_waiting_update_holds_no_later_row() {
    let local = local_with(ClientConfig { run_keys: 2, ..ClientConfig::default() });
    let node = node(&local).await;
    let mut session = connect(&node);
    let mut other = connect(&node);
    run_without_error(&mut session, &format!("{SETUP}; CREATE TABLE t ({COLUMNS}, PRIMARY KEY (id)); {FILL}")).await;
    run_without_error(&mut other, "BEGIN; SELECT 1 FROM t WHERE id = 30 FOR UPDATE").await;

    let requests = local.sorted_requests();
    let lock_later_row = async {
        let mut ticks = 0..1000;
        while local.sorted_requests() == requests {
            ticks.next().expect("the update sends sorted writes");
            local.clock.sleep(Duration::from_millis(10)).await;
        }
        local.clock.sleep(Duration::from_millis(100)).await;
        run_without_error(&mut other, "UPDATE t SET v = 500 WHERE id = 50; COMMIT").await;
    };

    let update = run_without_error(&mut session, "UPDATE t SET v = v + 1");
    let (lines, ()) = Box::pin(futures::future::join(update, lock_later_row)).await;
    assert_eq!(lines, ["UPDATE 60"]);
    assert_eq!(rows(&mut session, "SELECT v::text FROM t WHERE id = 50").await.unwrap().concat(), ["501"]);
}

//! Checks that statements read only a few rows of a large table, with both generic and custom plans.
//! `tests/psql/queries/scans.sql` and `index_bounds.sql` check that they return the right rows.

use session::LocalSession;

use crate::support::{connect, local, node, rows};

const SETUP: &str = "
    CREATE TABLE job (id int PRIMARY KEY, owner int, parent int, ready bool, at date, name text, cost numeric);
    INSERT INTO job SELECT n, n % 200, n / 2, n % 3 = 0, date '2020-01-01' + n, 'Job' || n, n / 7.0 FROM generate_series(1, 2000) n;
    CREATE INDEX ON job (owner);
    CREATE INDEX ON job (at DESC) WHERE ready;
    CREATE INDEX ON job (parent DESC, at) WHERE NOT ready;
    CREATE INDEX ON job (lower(name));
    CREATE INDEX ON job (cost);
    CREATE VIEW owned AS SELECT j.id, p.owner FROM job j LEFT JOIN job p ON p.id = j.parent";

/// Statements, each with the maximum number of rows that it may read when `$1` is 7.
const STATEMENTS: [(&str, u32); 20] = [
    ("SELECT abs(id) FROM job WHERE id = $1 AND at IS NOT NULL", 1),
    ("SELECT abs(id) FROM job WHERE owner = $1 AND parent > 0", 10),
    ("SELECT abs(id) FROM job WHERE id > 2000 - $1", 7),
    ("SELECT abs(id) FROM job ORDER BY id DESC LIMIT $1", 7),
    ("SELECT abs(id) FROM job WHERE ready ORDER BY at LIMIT $1", 7),
    ("SELECT abs(id) FROM job WHERE NOT ready ORDER BY parent DESC, at LIMIT $1", 7),
    ("SELECT abs(id) FROM job WHERE cost > $1 ORDER BY cost LIMIT 3", 3),
    ("SELECT abs(id) FROM job ORDER BY lower(name) LIMIT $1", 40),
    ("SELECT abs(id) FROM job WHERE lower(name) LIKE 'job7' || $1 || '%'", 11),
    ("SELECT abs(id) FROM job WHERE (owner, id) > ($1, 1000) ORDER BY owner, id LIMIT 3", 3),
    ("SELECT abs(id) FROM job WHERE owner = $1 OR id = $1 + 1", 11),
    ("SELECT max(owner) FROM job", 1),
    ("SELECT 1 WHERE EXISTS (SELECT FROM job WHERE ready)", 3),
    ("SELECT * FROM owned WHERE id = $1", 2),
    ("SELECT * FROM owned ORDER BY id LIMIT $1", 14),
    ("SELECT name FROM job JOIN unnest(ARRAY[1, $1]) n ON id = n", 2),
    ("SELECT name FROM job WHERE id IN (SELECT parent FROM job WHERE owner = $1)", 20),
    ("MERGE INTO job USING (VALUES ($1)) v (id) ON job.id = v.id WHEN MATCHED THEN UPDATE SET ready = true", 1),
    ("UPDATE job SET owner = $1 + 1 WHERE id = (SELECT id FROM job WHERE ready ORDER BY at LIMIT 1)", 2),
    ("WITH RECURSIVE up AS (SELECT 1990 + $1 AS id UNION SELECT parent FROM job JOIN up USING (id)) TABLE up", 12),
];

/// Returns how many rows the scans of the table `job` read, including filtered ones, according to EXPLAIN ANALYZE.
fn rows_read(plan: &[String]) -> u32 {
    let number = |line: &str, label: &str| line.split_once(label)?.1.split([' ', ')']).next()?.parse::<u32>().ok();
    let mut read = 0;
    let mut loops = 0;
    for line in plan {
        if let Some(runs) = number(line, " loops=") {
            loops = if line.contains("Scan") && line.contains(" on job") { runs } else { 0 };
        }
        read += loops * number(line, " rows=").or_else(|| number(line, "Removed by Filter: ")).unwrap_or(0);
    }
    read
}

async fn check_statements(session: &mut LocalSession) {
    for (statement, most) in STATEMENTS {
        rows(session, &format!("DEALLOCATE ALL; PREPARE s (int) AS {statement}")).await.expect(statement);
        for mode in ["force_custom_plan", "force_generic_plan"] {
            rows(session, &format!("SET plan_cache_mode = {mode}")).await.expect(mode);
            let plan = rows(session, "EXPLAIN (ANALYZE, COSTS OFF) EXECUTE s (7)").await.expect(statement).concat();
            assert!((1..=most).contains(&rows_read(&plan)), "{mode}, {statement}: {plan:#?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_read_few_rows() {
    let local = local();
    let mut session = connect(&node(&local).await);
    for step in [SETUP, "ANALYZE job"] {
        rows(&mut session, step).await.expect(step);
        check_statements(&mut session).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generic_plan_is_adopted_where_no_value_needs_another() {
    let local = local();
    let mut session = connect(&node(&local).await);
    for step in [SETUP, "ANALYZE job"] {
        rows(&mut session, step).await.expect(step);
    }

    for (condition, value, is_adopted) in
        [("cost > $1", "285", true), ("ready = $1 ORDER BY id LIMIT 1", "true", false)]
    {
        let prepare = format!("DEALLOCATE ALL; PREPARE s AS SELECT upper(name) FROM job WHERE {condition}");
        rows(&mut session, &prepare).await.expect(condition);
        // Execute 12 times to be sure of the switch to a generic plan. Fewer would normally do, but the execution count
        // restarts if the cached table statistics expire.
        let plans =
            rows(&mut session, &format!("EXPLAIN EXECUTE s ({value});").repeat(12)).await.expect(condition).concat();
        assert_eq!(plans.iter().any(|line| line.contains("$1")), is_adopted, "{plans:#?}");
    }
}

/// Rows that an index finds close together are read by a scan. Adding 0 to a column keeps its index out.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_lie_together_are_found_by_their_index() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let setup = "CREATE TABLE job (id bigint PRIMARY KEY, at int, spread int, n int);
        INSERT INTO job SELECT n, n, n * 7919 % 40000, n FROM generate_series(1, 40000) n;
        CREATE INDEX ON job (at); CREATE INDEX ON job (spread)";
    rows(&mut session, setup).await.expect("the tables are made");
    rows(&mut session, "ANALYZE").await.expect("the tables are sampled");

    for (condition, count) in [("at <= 12000", 12_000), ("spread < 12000", 40_000)] {
        let explain = format!("BEGIN; EXPLAIN (ANALYZE, COSTS OFF) DELETE FROM job WHERE {condition}; ROLLBACK");
        let plan = rows(&mut session, &explain).await.expect(condition).concat();
        assert_eq!(rows_read(&plan), count, "{plan:#?}");
    }

    // Row 499 lies between the keys that the indexes find, and must not reach the division.
    let count = "SELECT count(*)::text FROM job WHERE (at < 499 OR at BETWEEN 500 AND 1000) AND 9 / (n - 499) < 10";
    assert_eq!(rows(&mut session, count).await.expect(count), [["999"]]);

    let own_writes = "BEGIN; DELETE FROM job WHERE id % 5 = 0 AND id < 3000; UPDATE job SET n = -n WHERE id % 50 = 1";
    for step in ["SELECT", own_writes, "COMMIT"] {
        rows(&mut session, step).await.expect(step);
        for (column, test) in [
            ("at", "BETWEEN 900 AND 2500"),
            ("at", "< 11000"),
            ("at", "< 1500 OR id BETWEEN 1000 AND 2000 OR spread = 7"),
            ("spread", "< 600 OR at > 39000"),
        ] {
            let query = |subject: String| format!("SELECT t::text FROM job t WHERE {subject} {test}");
            let mut answers = Vec::new();
            for sql in [query(column.into()), query(format!("{column} + 0"))] {
                answers.push(std::collections::BTreeSet::from_iter(rows(&mut session, &sql).await.expect(&sql)));
            }
            assert!(answers[0].len() > 200 && answers[0] == answers[1], "{step}: {column} {test}");
        }
    }
}

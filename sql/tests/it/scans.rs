//! The row engine reads few rows of a large table. `tests/psql/scans.sql` checks that they are the right rows.

use super::support::{connect, gateway, local, rows};

const SETUP: [&str; 6] = [
    "CREATE TABLE job (id int PRIMARY KEY, owner int, parent int, ready bool, at date)",
    "INSERT INTO job SELECT n, n % 200, n / 2, n % 3 = 0, date '2020-01-01' + n FROM generate_series(1, 2000) n",
    "CREATE INDEX ON job (owner)",
    "CREATE INDEX ON job (at DESC) WHERE ready",
    "CREATE VIEW owned AS SELECT j.id, p.owner FROM job j LEFT JOIN job p ON p.id = j.parent",
    "CREATE FUNCTION owner_of(int) RETURNS int LANGUAGE sql AS 'SELECT owner FROM job WHERE id = $1 AND at IS NOT NULL'",
];

/// Each statement with the most rows that it may read. An ordered read begins with 64 rows.
const STATEMENTS: [(&str, u32); 12] = [
    ("SELECT owner_of(7)", 1),
    ("SELECT owner_of(id) FROM job WHERE owner = 5 AND parent > 0", 20),
    ("SELECT owner_of(id) FROM job WHERE id > 1995", 11),
    ("SELECT owner_of(id) FROM job ORDER BY id DESC LIMIT 2", 66),
    ("SELECT owner_of(id) FROM job WHERE ready ORDER BY at LIMIT 2", 66),
    ("SELECT owner_of(max(owner)) FROM job", 65),
    ("SELECT owner_of(1) WHERE EXISTS (SELECT FROM job WHERE ready)", 65),
    ("SELECT owner_of(id) FROM owned WHERE id = 9", 3),
    ("SELECT owner_of(id) FROM job JOIN unnest(ARRAY[1, 2]) n ON id = n", 4),
    ("MERGE INTO job USING (VALUES (1)) v (id) ON job.id = v.id WHEN MATCHED THEN UPDATE SET ready = true", 1),
    ("UPDATE job SET owner = owner_of(1) WHERE id = (SELECT id FROM job WHERE ready ORDER BY at LIMIT 1)", 129),
    ("WITH RECURSIVE up AS (SELECT 1999 AS id UNION SELECT parent FROM job JOIN up USING (id)) TABLE up", 11),
];

#[tokio::test(flavor = "multi_thread")]
async fn statements_with_functions_read_few_rows() {
    let local = local();
    let mut session = connect(&gateway(&local).await);
    for statement in SETUP {
        rows(&mut session, statement).await.expect(statement);
    }
    for (statement, most) in STATEMENTS {
        let plan = rows(&mut session, &format!("EXPLAIN ANALYZE {statement}")).await.expect(statement).concat();
        let count = |line: &String| line.split_once(" rows=")?.1.split(' ').next()?.parse::<u32>().ok();
        let read: u32 = plan.iter().filter(|line| line.contains("ows of job")).filter_map(count).sum();
        assert!((1..=most).contains(&read), "{statement}: {plan:#?}");
    }
}

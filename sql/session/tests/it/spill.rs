//! Checks that statements which exceed the query memory limit spill to files, up to the disk quota, and that they
//! notice damage to those files.

use catalog::error::SqlState;
use gateway::{Gateway, config::GatewayConfig};
use table::spill::SpillSpace;

use super::support::{config, connect, local, rows, start};

/// The memory limit for all queries together. Each statement below needs more.
const MEMORY_BYTES: usize = 1 << 20;
const DISK_BYTES: u64 = 60 << 20;

/// A view with about 5 MB of rows.
const WIDE: &str = "CREATE VIEW wide AS SELECT g, lpad((g % 10000)::text, 250) AS t FROM generate_series(1, 20000) g";

/// Statements, each with the first value of its result.
const STATEMENTS: &[(&str, &str)] = &[
    ("SELECT g::text FROM wide ORDER BY t, wide.g OFFSET 19999", "19999"),
    ("SELECT count(*)::text FROM (SELECT FROM wide GROUP BY t HAVING count(*) = 2) s", "10000"),
    (
        "SELECT count(*)::text FROM (SELECT FROM wide GROUP BY ROLLUP (t) HAVING count(DISTINCT g) IN (2, 20000)) s",
        "10001",
    ),
    ("SELECT sum(a[2]::int + a[200]::int)::text FROM (SELECT array_agg(t) a FROM wide GROUP BY g % 100) s", "1000100"),
    ("SELECT trim(percentile_disc(0.5) WITHIN GROUP (ORDER BY t)) FROM wide", "4999"),
    (
        "SELECT count(*)::text FROM (SELECT t, lead(t, 10000) OVER () AS u FROM (TABLE wide OFFSET 0) w) s WHERE t = u",
        "10000",
    ),
    ("SELECT count(*)::text FROM wide a JOIN wide b USING (t)", "40000"),
    (
        "SELECT concat_ws(' ', count(*), count(a.t), count(b.t)) FROM wide a \
         FULL JOIN (TABLE wide OFFSET 0) b ON a.g = nullif(b.g, 7) + 5000",
        "25001 20000 20000",
    ),
    (
        "SELECT concat_ws(' ', count(*), count(a.g), count(b.t)) \
         FROM (SELECT g FROM generate_series(1, 99999) g WHERE g + 0 < 4) a \
         FULL JOIN (TABLE wide OFFSET 0) b ON a.g / 99999 = b.g / 99999 AND a.g * 9000 < b.g",
        "22001 13001 22000",
    ),
    ("SELECT count(*)::text FROM wide a WHERE NOT EXISTS (SELECT FROM wide b WHERE a.t = b.t AND b.g > a.g)", "10000"),
    ("SELECT count(*)::text FROM wide WHERE t NOT IN (SELECT t FROM wide WHERE g % 10 > 0)", "2000"),
    ("SELECT count(*)::text FROM (SELECT t FROM wide UNION SELECT t FROM wide) s", "10000"),
    ("SELECT count(*)::text FROM (SELECT t FROM wide EXCEPT ALL SELECT t FROM wide WHERE g <= 12000) s", "8000"),
    ("WITH RECURSIVE r AS (TABLE wide UNION SELECT g % 5, t FROM r) SELECT count(*)::text FROM r", "29996"),
    (
        "CREATE FUNCTION each_wide() RETURNS SETOF text LANGUAGE sql AS 'SELECT t FROM wide'; SELECT count(*)::text FROM each_wide()",
        "20000",
    ),
    ("DECLARE held CURSOR WITH HOLD FOR SELECT g::text, t FROM wide; COMMIT; FETCH ABSOLUTE 9999 held", "9999"),
    ("BEGIN; DECLARE c SCROLL CURSOR FOR SELECT g::text, t FROM wide; MOVE ALL c; FETCH ABSOLUTE 2 c; COMMIT", "2"),
    ("CREATE TABLE n (g int); INSERT INTO n SELECT generate_series(1, 500) RETURNING g::text, repeat('x', 10000)", "1"),
];

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_goes_to_disk() {
    let local = local();
    let spill = SpillSpace::with_quota(MEMORY_BYTES, DISK_BYTES);
    let mut session = connect(&start(Gateway::new(GatewayConfig { spill: spill.clone(), ..config(&local) })).await);
    rows(&mut session, WIDE).await.unwrap();
    for &(sql, value) in STATEMENTS {
        let before = spill.written_bytes();
        assert_eq!(rows(&mut session, sql).await.expect(sql)[0][0], value, "{sql}");
        assert!(spill.written_bytes() > before, "{sql}");
    }

    let endless = "SELECT repeat(g::text, 300) FROM generate_series(1, 20000000) g ORDER BY 1";
    assert_eq!(rows(&mut session, endless).await.unwrap_err().sqlstate, SqlState::DISK_FULL);
    rows(&mut session, STATEMENTS[0].0).await.expect("the files of a failed statement are gone");
}

/// The ways in which a disk may change a file: a flipped bit, a write that left zeros, and a lost end.
const DAMAGES: [fn(&mut Vec<u8>); 3] = [
    |file| file.iter_mut().rev().take(1).for_each(|byte| *byte ^= 1),
    |file| file.fill(0),
    |file| file.truncate(file.len() / 2),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_fails_its_statement() {
    for (number, damage) in DAMAGES.into_iter().enumerate() {
        let local = local();
        let spill = SpillSpace::with_damage(MEMORY_BYTES, damage);
        let mut session = connect(&start(Gateway::new(GatewayConfig { spill, ..config(&local) })).await);
        rows(&mut session, WIDE).await.unwrap();
        for &(sql, _) in STATEMENTS.iter().skip(number).step_by(DAMAGES.len()) {
            let outcome = rows(&mut session, sql).await.map(|found| found.len()).map_err(|error| error.sqlstate);
            assert_eq!(outcome, Err(SqlState::DATA_CORRUPTED), "{sql}");
            rows(&mut session, "ROLLBACK").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_columnar_engine_checks_its_files() {
    const SORT: &str = "SELECT g::text FROM (SELECT g FROM generate_series(1, 200000) g ORDER BY -g OFFSET 199999) s";
    let local = local();
    let intact = SpillSpace::new(4 * MEMORY_BYTES, None);
    let open = async |spill| {
        let mut session = connect(&start(Gateway::new(GatewayConfig { spill, ..config(&local) })).await);
        rows(&mut session, "SET flaredb.columnar = force").await.unwrap();
        session
    };
    let mut session = open(intact.clone()).await;
    let plan = rows(&mut session, &format!("EXPLAIN ANALYZE {SORT}")).await.unwrap().concat().join("\n");
    assert!(
        plan.contains("(Columnar)")
            && plan.contains("Spilled to Disk")
            && !plan.contains("Row Plan")
            && intact.written_bytes() > 0,
        "{plan}"
    );
    assert_eq!(rows(&mut session, SORT).await.unwrap(), [["1"]]);

    let mut session = open(SpillSpace::with_damage(4 * MEMORY_BYTES, DAMAGES[0])).await;
    assert_eq!(rows(&mut session, SORT).await.unwrap_err().sqlstate, SqlState::DATA_CORRUPTED);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_columnar_engine_spills_joins() {
    const JOINS: [&str; 7] = [
        "SELECT count(*), sum(a.id - b.id), max(a.t), min(b.t) FROM a JOIN a b USING (k)",
        "SELECT count(*), count(a.t), count(b.t) FROM a FULL JOIN a b ON a.k = b.k + 9000 AND a.id < b.id",
        "SELECT count(*), count(b.t), max(a.t) FROM a LEFT JOIN a b ON a.t = b.t AND a.k = b.k AND b.id > 5000",
        // With only one inequality, the inner rows would be reduced to a maximum for each key, and fit in memory.
        "SELECT count(*), max(t) FROM a WHERE EXISTS (SELECT FROM a b WHERE a.k = b.k AND b.id > a.id AND b.t >= a.t)",
        "SELECT count(*), max(t) FROM a \
         WHERE NOT EXISTS (SELECT FROM a b WHERE a.k = b.k AND b.id > a.id AND b.t >= a.t)",
        // No row has a partner.
        "SELECT count(*), max(a.t), max(b.t) FROM a LEFT JOIN a b ON a.id = -b.id",
        // The table has no statistics, so the first attempt runs out of memory.
        "SELECT count(*), max(a.t), min(b.t) FROM fresh a JOIN fresh b USING (k)",
    ];

    let local = local();
    let spill = SpillSpace::new(8 * MEMORY_BYTES, None);
    let mut session = connect(&start(Gateway::new(GatewayConfig { spill, ..config(&local) })).await);
    let table = "CREATE TABLE a AS SELECT g AS id, nullif(g % 20000, 7) AS k, lpad((g % 20000)::text, 150) AS t \
                 FROM generate_series(1, 40000) g; ANALYZE a; CREATE TABLE fresh AS TABLE a";
    rows(&mut session, table).await.unwrap();

    for join in JOINS {
        let expected = rows(&mut session, &format!("SET flaredb.columnar = off; {join}")).await.unwrap();
        assert_eq!(rows(&mut session, &format!("SET flaredb.columnar = force; {join}")).await.unwrap(), expected);
        let plan = rows(&mut session, &format!("EXPLAIN ANALYZE {join}")).await.unwrap().concat();
        assert!(columnar_hash_join(&plan).is_some_and(|join| join.contains("Spilled to Disk")), "{plan:#?}");
    }

    let wide = "CREATE TABLE doc AS SELECT g AS k, repeat(md5(g::text), 100) AS body FROM generate_series(1, 9) g; ANALYZE doc; \
                EXPLAIN ANALYZE SELECT count(*) FROM a JOIN doc USING (k) WHERE body > t";
    let plan = rows(&mut session, wide).await.unwrap().concat();
    assert_eq!(columnar_hash_join(&plan), None, "a batch of such rows would exceed the memory");

    let shared =
        "EXPLAIN ANALYZE WITH w AS (TABLE doc) SELECT count(*) FROM w a JOIN w b USING (k) WHERE a.body >= b.body";
    assert_eq!(columnar_hash_join(&rows(&mut session, shared).await.unwrap().concat()), None);
}

/// Returns the properties of the first hash join below a columnar node.
fn columnar_hash_join(plan: &[String]) -> Option<String> {
    let columnar = plan.iter().skip_while(|line| !line.contains("(Columnar)"));
    let columnar = columnar.take_while(|line| !line.contains("Row Plan"));
    let join = columnar.skip_while(|line| !line.contains("Hash Cond")).take_while(|line| !line.contains("->"));
    Some(String::from_iter(join.map(String::as_str))).filter(|properties| !properties.is_empty())
}

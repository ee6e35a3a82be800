//! Checks that system tables are read by key: a key finds the rows of a whole scan, and builds few others.

use catalog::{name::PG_CATALOG, system_table::keys};
use session::LocalSession;

use super::support::{connect, local, node, rows};

/// Objects whose rows lie with another descriptor than their keys name, or whose names are derived. The oids of
/// the first ones are above 2^31.
const TANGLED: &str = "
    CREATE TABLE early (id int PRIMARY KEY);
    CREATE SCHEMA a; CREATE SCHEMA b;
    CREATE TYPE a.mood AS ENUM ('sad', 'ok');
    CREATE DOMAIN a.share AS int CONSTRAINT positive CHECK (VALUE > 0);
    CREATE TYPE a.pair AS (x int, y a.mood);
    CREATE TYPE a.span AS RANGE (subtype = int, multirange_type_name = b.spans);
    CREATE TABLE a.parent (id int PRIMARY KEY, mood a.mood DEFAULT 'ok', note text) PARTITION BY RANGE (id);
    CREATE TABLE b.part PARTITION OF a.parent FOR VALUES FROM (0) TO (10);
    CREATE TABLE child (id serial PRIMARY KEY, parent int REFERENCES a.parent, n a.share UNIQUE DEFERRABLE,
        CONSTRAINT positive CHECK (id > 0));
    CREATE TABLE _child (n int);
    CREATE VIEW b.moods AS SELECT mood FROM a.parent;
    CREATE MATERIALIZED VIEW b.kept AS SELECT * FROM b.moods;
    CREATE FUNCTION a.noop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE CONSTRAINT TRIGGER noop AFTER INSERT ON a.parent FOR EACH ROW EXECUTE FUNCTION a.noop();
    CREATE RULE quiet AS ON DELETE TO _child DO INSTEAD NOTHING;
    CREATE POLICY own ON child USING (id > 0);
    CREATE STATISTICS b.both ON id, parent FROM child;
    COMMENT ON INDEX child_pkey IS 'index'; COMMENT ON POLICY own ON child IS 'policy';
    COMMENT ON SCHEMA public IS 'schema'; COMMENT ON VIEW b.moods IS 'view';
    CREATE VIEW b.named AS SELECT 'child_n_key'::regclass;
    CREATE PUBLICATION changes FOR TABLE child, TABLES IN SCHEMA b;
    CREATE ROLE keeper; ALTER ROLE keeper SET work_mem = '1MB'; ALTER DATABASE postgres SET work_mem = '2MB';
    CREATE EXTENSION citext;
    CREATE TEMP TABLE scratch (t text PRIMARY KEY);
    INSERT INTO _child VALUES (1); ANALYZE _child";

/// Conditions with several keys or values, with other types than their columns, and with values that name nothing.
const CONDITIONS: [(&str, &str); 22] = [
    ("pg_class", "oid IN ('child'::regclass, 'child_pkey'::regclass, 'child'::regclass, 1259, NULL)"),
    ("pg_class", "oid = ANY (ARRAY['early'::regclass::int4, 'scratch'::regclass::int4]::oid[])"),
    ("pg_class", "oid = 'early'::regclass::int4"),
    ("pg_class", "oid::int4 = 'early'::regclass::int4 AND oid::int4 < 0"),
    ("pg_class", "oid::int8 = 'early'::regclass::int8"),
    ("pg_class", "reltype IN (0, 'child'::regtype::oid)"),
    ("pg_class", "relname = 'child'::varchar OR relname = 'pg_class'"),
    ("pg_class", "relname::text = ANY ('{part,NULL,scratch}')"),
    ("pg_class", "relname ~ '^(_child)$' AND pg_table_is_visible(oid)"),
    ("pg_class", r"relname LIKE '\_child'"),
    ("pg_class", "pg_table_is_visible(oid)"),
    ("pg_class", "relnamespace = pg_my_temp_schema()"),
    ("pg_class", "relnamespace IN ('b'::regnamespace, 'pg_toast'::regnamespace)"),
    ("pg_class", "relnamespace IN ('b'::regnamespace, 0, 1)"),
    ("pg_type", "typname IN ('spans', '_spans') AND typnamespace = 'b'::regnamespace"),
    ("pg_type", "typname IN ('_child', '__child') AND typnamespace = 'public'::regnamespace"),
    ("pg_type", "typtype = 'm' AND typnamespace = 'b'::regnamespace"),
    ("pg_type", "pg_type_is_visible(oid) AND typtype IN ('c', 'e')"),
    ("pg_proc", "proname = 'spans' AND pronamespace IN ('a'::regnamespace, 'b'::regnamespace)"),
    ("pg_constraint", "conname = 'positive' AND connamespace = 'a'::regnamespace"),
    ("pg_constraint", "conname = 'noop' AND connamespace = 'b'::regnamespace"),
    ("pg_constraint", "conrelid = 0 AND connamespace = 'a'::regnamespace"),
];

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

#[tokio::test]
async fn each_key_finds_the_rows_of_a_whole_scan() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, TANGLED).await;

    for relation in pg::relations::all().iter().filter(|relation| relation.schema == PG_CATALOG) {
        let table = relation.name;
        for (column, _) in keys::of_table(table) {
            // Of the thousands of built-in oids, every tenth is tried.
            let whole = format!(
                "SELECT {column} AS value, count(*) AS expected FROM {table}
                WHERE {column}::text !~ '^[0-9]{{2,3}}[1-9]$' GROUP BY 1"
            );
            let differing = format!(
                "SELECT value::text FROM ({whole}) whole
                WHERE expected <> (SELECT count(*) FROM {table} WHERE {column} = whole.value)"
            );
            assert_eq!(run(&mut session, &differing).await, [""; 0], "{table}.{column}");
        }
    }
}

#[tokio::test]
async fn conditions_on_keys_find_the_rows_of_a_whole_scan() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, TANGLED).await;

    for (table, condition) in CONDITIONS {
        let query = |condition: &str| format!("SELECT oid::text FROM {table} WHERE {condition} ORDER BY 1");
        let by_key = run(&mut session, &query(condition)).await;
        // The planner finds no key inside of a CASE.
        let by_filter = run(&mut session, &query(&format!("CASE WHEN {condition} THEN 1 END = 1"))).await;

        assert!(!by_filter.is_empty(), "no row of {table} has {condition}");
        assert_eq!(by_key, by_filter, "{table}: {condition}");
    }
}

#[tokio::test]
async fn rows_keep_their_order_when_the_oids_wrap() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let names = Vec::from_iter((10..30).map(|number| format!("d{number}")));
    for name in &names {
        run(&mut session, &format!("CREATE DOMAIN {name} AS int")).await;
    }
    let has_wrapped = run(&mut session, "SELECT ('d29'::regtype::oid < 'd10'::regtype::oid)::text").await;
    assert_eq!(has_wrapped, ["true"]);

    for condition in ["typname LIKE 'd__' AND typbasetype <> 0", "typtype = 'd' AND typnamespace = 2200"] {
        assert_eq!(run(&mut session, &format!("SELECT typname::text FROM pg_type WHERE {condition}")).await, names);
    }
}

async fn add_tenants(session: &mut LocalSession, numbers: std::ops::Range<u32>) {
    for number in numbers {
        run(session, &include_str!("tenant.sql").replace(":tenant", &format!("tenant{number}"))).await;
    }
}

/// Returns each query about one table with the counts of rows in its plan, which include the rows built in vain.
async fn row_counts(session: &mut LocalSession) -> Vec<(String, Vec<String>)> {
    run(session, "SET search_path = tenant0").await;
    let oid = run(session, "SELECT 't'::regclass::oid::text").await.concat();

    let mut plans = Vec::new();
    for query in include_str!("about_one_table.sql").replace(":oid", &oid).split_terminator(";\n") {
        let explain = format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF, BUFFERS OFF) {query}");
        let mut lines = run(session, &explain).await;
        lines.retain(|line| line.contains("rows=") || line.contains("Rows Removed"));
        assert!(!lines.is_empty(), "{query}");
        plans.push((query.to_owned(), lines));
    }
    plans
}

#[tokio::test]
async fn queries_about_one_table_read_no_rows_of_other_schemas() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE PUBLICATION changes").await;
    add_tenants(&mut session, 0..2).await;
    let among_few = row_counts(&mut session).await;

    add_tenants(&mut session, 2..5).await;
    let among_more = row_counts(&mut session).await;
    for ((query, few), (_, more)) in among_few.iter().zip(&among_more) {
        assert_eq!(few, more, "{query}");
    }
}

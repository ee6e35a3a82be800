//! Checks that system tables are read by key: a key finds the rows of a whole scan, and builds few others.

use catalog::{name::PG_CATALOG, system_table::keys};
use session::LocalSession;

use super::support::{connect, local, node, rows};

/// Objects whose rows lie with another descriptor than their keys name, or whose names are derived.
const TANGLED: &str = "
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
    CREATE TEMP TABLE scratch (t text PRIMARY KEY);
    INSERT INTO _child VALUES (1); ANALYZE _child";

/// What psql, drivers and ORMs ask about one table.
const ABOUT_ONE_TABLE: [&str; 7] = [
    "SELECT * FROM information_schema.columns WHERE table_schema = 'tenant0' AND table_name = 't'",
    "SELECT c.oid, n.nspname FROM pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relname OPERATOR(pg_catalog.~) '^(t)$' COLLATE pg_catalog.default AND pg_table_is_visible(c.oid)",
    "SELECT c.oid FROM pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relname ~ '^(t)$' COLLATE pg_catalog.default AND n.nspname ~ '^(tenant0)$' COLLATE pg_catalog.default",
    "SELECT attname, pg_get_expr(adbin, adrelid) FROM pg_attribute
        LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum WHERE attrelid = 't'::regclass",
    "SELECT conname FROM pg_constraint
        WHERE confrelid IN (SELECT pg_partition_ancestors('t') UNION ALL VALUES ('t'::regclass))",
    "SELECT i.relname FROM pg_index JOIN pg_class i ON i.oid = indexrelid WHERE indrelid = 't'::regclass",
    "SELECT t.oid, rngsubtype FROM pg_type t LEFT JOIN pg_range ON rngtypid = t.oid WHERE typname IN ('int4', 'text')",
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
            let differing = format!(
                "SELECT value::text FROM (SELECT {column} AS value, count(*) AS expected FROM {table} GROUP BY 1) whole
                WHERE value IS NOT NULL AND expected <> (SELECT count(*) FROM {table} WHERE {column} = whole.value)"
            );
            assert_eq!(run(&mut session, &differing).await, [""; 0], "{table}.{column}");
        }
    }
}

async fn add_tenants(session: &mut LocalSession, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let table = "t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, note text DEFAULT 'x')";
        run(session, &format!("CREATE SCHEMA tenant{number}; CREATE TABLE tenant{number}.{table}")).await;
    }
}

/// Returns the counts of rows in the plan of each query, which include the rows that were built in vain.
async fn row_counts(session: &mut LocalSession) -> Vec<Vec<String>> {
    let mut plans = Vec::new();
    for query in ABOUT_ONE_TABLE {
        let explain = format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF, BUFFERS OFF) {query}");
        let mut lines = run(session, &explain).await;
        lines.retain(|line| line.contains("rows=") || line.contains("Rows Removed"));
        plans.push(lines);
    }
    plans
}

#[tokio::test]
async fn queries_about_one_table_read_no_rows_of_other_schemas() {
    let local = local();
    let mut session = connect(&node(&local).await);
    add_tenants(&mut session, 0..2).await;
    run(&mut session, "SET search_path = tenant0").await;
    let among_few = row_counts(&mut session).await;

    add_tenants(&mut session, 2..12).await;
    for (few, many) in among_few.iter().zip(row_counts(&mut session).await) {
        assert_eq!(*few, many);
    }
}

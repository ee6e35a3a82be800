//! The restore of one database under a new name, into a running cluster.

use std::path::Path;

use tests::cluster::{Cluster, Node, connect, output, refusal, rows};
use tokio_postgres::Client;

const SHOP: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TYPE pair AS (m mood, n int);
    CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2 * n; END';
    CREATE TABLE people (id serial PRIMARY KEY, name text UNIQUE, moods mood[], p pair);
    CREATE INDEX ON people (twice(id));
    INSERT INTO people (name, moods, p) SELECT 'p' || n, '{glad}', ('sad', n % 3)::pair FROM generate_series(1, 50) n;
    ALTER TABLE people ADD late mood[] DEFAULT '{sad}';
    CREATE STATISTICS pairs ON moods, p FROM people;
    CREATE TYPE letter AS ENUM ('a', 'b', 'c', 'd', 'e', 'f', 'g', 'h');
    CREATE TABLE hashed (k letter, n int DEFAULT 1) PARTITION BY HASH (k);
    CREATE TABLE even PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE odd (n int, k letter PRIMARY KEY);
    ALTER TABLE hashed ATTACH PARTITION odd FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    INSERT INTO hashed SELECT unnest(enum_range(NULL::letter));
    ALTER INDEX people_twice_idx ALTER 1 SET STATISTICS 50;
    CREATE TABLE words (word text);
    DO 'BEGIN FOR n IN 1..8 LOOP CREATE INDEX ON words (word text_pattern_ops) WITH (fillfactor = 50); END LOOP; END';
    CREATE TABLE duties AS SELECT 'ann'::regrole AS one, '{bob}'::regrole[] AS many;
    CREATE TABLE notes (note text);
    INSERT INTO notes VALUES ('Zinc'), ('apple');
    SELECT lo_from_bytea(4711, 'a photo');
    ALTER TABLE notes OWNER TO ann;
    CREATE TABLE diary AS TABLE notes;
    ALTER TABLE diary OWNER TO ann;
    CREATE FUNCTION as_owner(note text) RETURNS int IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN IF current_user <> ''ann'' THEN RAISE ''run as %'', current_user; END IF; RETURN length(note); END';
    CREATE INDEX ON diary (as_owner(note));
    GRANT SELECT ON people TO bob;
    GRANT SELECT ON LARGE OBJECT 4711 TO cy;
    ALTER DATABASE shop SET application_name = 'till';
    CREATE TEMPORARY TABLE scratch AS SELECT 1 AS one";

/// Queries whose answers the restored database must share with the original.
const QUERIES: [&str; 11] = [
    "SELECT concat(one, many) FROM duties",
    "SELECT string_agg(concat(indexdef, attstattarget), ' ' ORDER BY indexname)
     FROM pg_indexes JOIN pg_class c ON relname = indexname JOIN pg_attribute ON attrelid = c.oid
     WHERE schemaname = 'public'",
    "SELECT string_agg(hashed::text, ' ' ORDER BY k) FROM hashed
     WHERE satisfies_hash_partition('hashed'::regclass, 2, (tableoid = 'odd'::regclass)::int, k)",
    "SELECT string_agg(people::text, ' ' ORDER BY id) FROM people",
    "SELECT string_agg(note, ' ' ORDER BY note) FROM notes",
    "SELECT string_agg(s::text, ' ' ORDER BY tablename, attname) FROM pg_stats s WHERE schemaname = 'public'",
    "SELECT concat(n_distinct, most_common_vals) FROM pg_stats_ext",
    "SELECT string_agg(concat(reltuples, relowner::regrole, relacl), ' ' ORDER BY relname) FROM pg_class
     WHERE relname IN ('people', 'notes')",
    "SELECT concat(lo_get(oid), lomacl) FROM pg_largeobject_metadata",
    "SELECT current_setting('application_name')",
    "SELECT count(*) FROM flaredb.check_table('people')",
];

async fn open(node: &Node, database: &str) -> Client {
    connect(&format!("{} dbname={database}", node.connection())).await.unwrap()
}

async fn answers(client: &Client) -> Vec<String> {
    let mut all = Vec::new();
    for query in QUERIES {
        all.push(rows(client, query).await);
    }
    all
}

fn restore(node: &Node, place: &Path, database: &str, name: &str) -> Result<String, String> {
    let mut command = node.command("restore");
    output(command.args(["--database", database, "--as", name, "--from"]).arg(place)).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_comes_back_beside_its_original_and_in_another_cluster() {
    let first = Cluster::start_ready(1).await;
    let second = Cluster::start_ready(1).await;
    let home = &first.nodes()[0];
    let away = &second.nodes()[0];
    let place = first.dir().join("backups");

    let admin = open(home, "postgres").await;
    for sql in ["CREATE ROLE ann; CREATE ROLE bob; CREATE ROLE cy", "CREATE DATABASE shop LOCALE 'en_US.UTF-8'"] {
        rows(&admin, sql).await;
    }
    let creator = open(home, "shop").await;
    for sql in [SHOP, "ANALYZE people, notes"] {
        rows(&creator, sql).await;
    }

    let shop = open(home, "shop").await;
    let expected = answers(&shop).await;
    output(home.command("backup").arg("--to").arg(&place)).unwrap();
    rows(&shop, "DELETE FROM people; ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'").await;

    assert!(restore(home, &place, "mall", "other").unwrap_err().contains("has no database \"mall\""));
    assert!(restore(home, &place, "shop", "shop").unwrap_err().contains("already exists"));

    // In the other cluster, the backup's ids and role oids belong to other objects.
    let others = "CREATE ROLE bob; CREATE DOMAIN a AS int; CREATE DOMAIN b AS text; CREATE TABLE t (a a, b b);
                  INSERT INTO t VALUES (1, 'x')";
    let neighbour = open(away, "postgres").await;
    rows(&neighbour, others).await;

    for node in [home, away] {
        restore(node, &place, "shop", "copy").unwrap();
        let copy = open(node, "copy").await;
        assert_eq!(answers(&copy).await, expected);
        assert_eq!(rows(&copy, "INSERT INTO people (name) VALUES ('new') RETURNING id > 50").await, "t");
        assert_eq!(refusal(&copy, "INSERT INTO people (name) VALUES ('p1')").await, "23505");
        rows(&copy, "INSERT INTO notes SELECT 'n' FROM generate_series(1, 100)").await;
        assert_eq!(rows(&copy, "SELECT count(*) FROM notes").await, "102");
        assert_eq!(rows(&copy, "SELECT count(*) FROM pg_class WHERE relname = 'scratch'").await, "0");
    }

    assert_eq!(rows(&shop, "SELECT concat(count(*), enum_range(NULL::mood)) FROM people").await, "0{blue,glad}");
    assert_eq!(rows(&neighbour, "SELECT concat(a + 1, b, pg_typeof(b)) FROM t").await, "2xb");
    assert_eq!(
        rows(&neighbour, "SELECT count(*) FROM pg_roles WHERE rolname IN ('ann', 'cy') AND NOT rolcanlogin").await,
        "2"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_database_keeps_its_oids_beside_namesakes() {
    let first = Cluster::start_ready(1).await;
    let second = Cluster::start_ready(1).await;
    let home = &first.nodes()[0];
    let away = &second.nodes()[0];
    let place = first.dir().join("backups");

    rows(&open(home, "postgres").await, "CREATE DATABASE shop").await;
    let shop = open(home, "shop").await;
    let schema = "CREATE TYPE mood AS ENUM ('sad'); CREATE SEQUENCE gap; DROP SEQUENCE gap;
                  CREATE TYPE pair AS (m mood, n int); CREATE TABLE t (p pair); INSERT INTO t VALUES ('(sad,1)')";
    rows(&shop, schema).await;

    output(home.command("backup").arg("--to").arg(&place)).unwrap();
    // Other objects of that cluster have the same oids.
    rows(&open(away, "postgres").await, "CREATE DOMAIN a AS int; CREATE TYPE b AS (t text); CREATE TABLE c (b b)")
        .await;
    restore(away, &place, "shop", "copy").unwrap();

    let query = "SELECT concat(pg_typeof(p)::oid, p) FROM t";
    assert_eq!(rows(&open(away, "copy").await, query).await, rows(&shop, query).await);
}

//! Checks the stored oids of the parts of views, types and operators, and that a type is looked up in its own database.

use std::sync::Arc;

use gateway::config::Startup;
use session::{LocalSession, SqlNode};

use super::support::{connect, local, node, rows};

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

fn connect_to(node: &Arc<SqlNode>, database: &str) -> LocalSession {
    let startup = Startup { user: "postgres".into(), database: database.into(), ..Startup::default() };
    node.connect_local(startup).expect("the session is let in")
}

#[tokio::test]
async fn an_enum_has_any_number_of_labels_in_their_order() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let labels = Vec::from_iter((1..=1200).map(|number| format!("'z{number}'")));
    run(&mut session, &format!("CREATE TYPE zone AS ENUM ({})", labels.join(", "))).await;
    run(&mut session, "ALTER TYPE zone ADD VALUE 'early' BEFORE 'z2'").await;
    run(&mut session, "ALTER TYPE zone ADD VALUE 'last'").await;
    run(&mut session, "CREATE TABLE clock (place zone)").await;
    run(&mut session, "INSERT INTO clock VALUES ('last'), ('z1200'), ('z2'), ('early'), ('z1')").await;

    let sorted = run(&mut session, "SELECT place::text FROM clock ORDER BY clock.place").await;
    assert_eq!(sorted, ["z1", "early", "z2", "z1200", "last"]);
    let orders = "SELECT enumsortorder::text FROM pg_enum WHERE enumlabel IN ('early', 'last') ORDER BY enumlabel";
    assert_eq!(run(&mut session, orders).await, ["1.5", "1201"]);
}

#[tokio::test]
async fn parts_keep_their_oids_when_their_object_changes() {
    const OIDS: &str = "
        SELECT oid::text FROM (
            SELECT oid FROM pg_type UNION ALL SELECT oid FROM pg_enum UNION ALL SELECT oid FROM pg_rewrite
            UNION ALL SELECT oid FROM pg_constraint WHERE conname <> 'small' UNION ALL SELECT oid FROM pg_attrdef
            UNION ALL SELECT oid FROM pg_cast UNION ALL SELECT oid FROM pg_operator WHERE oprname <> '<<<'
        ) AS parts WHERE parts.oid >= 16384 ORDER BY parts.oid";
    let local = local();
    let mut session = connect(&node(&local).await);
    let objects = "
        CREATE TYPE mood AS ENUM ('sad', 'glad');
        CREATE TYPE span AS RANGE (subtype = float8);
        CREATE DOMAIN amount AS int CONSTRAINT small CHECK (VALUE < 9) CONSTRAINT positive CHECK (VALUE > 0);
        CREATE VIEW answer AS SELECT 1 AS a;
        ALTER VIEW answer ALTER a SET DEFAULT 2;
        CREATE OPERATOR <<< (FUNCTION = int4lt, LEFTARG = int, RIGHTARG = int, COMMUTATOR = >>>);
        CREATE OPERATOR >>> (FUNCTION = int4gt, LEFTARG = int, RIGHTARG = int, COMMUTATOR = <<<)";
    run(&mut session, objects).await;
    let before = run(&mut session, OIDS).await;

    let changes = "
        ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';
        ALTER TYPE span RENAME TO stretch;
        ALTER DOMAIN amount DROP CONSTRAINT small;
        ALTER DOMAIN amount RENAME CONSTRAINT positive TO above_zero;
        CREATE OR REPLACE VIEW answer AS SELECT 1 AS a, 2 AS b;
        ALTER VIEW answer RENAME a TO first;
        DROP OPERATOR <<< (int, int)";
    run(&mut session, changes).await;
    assert_eq!(run(&mut session, OIDS).await, before);
}

#[tokio::test]
async fn a_copied_database_changes_a_type_without_changing_the_original() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    run(&mut admin, "CREATE DATABASE original").await;
    let mut original = connect_to(&node, "original");
    run(&mut original, "CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TABLE person (feeling mood)").await;
    run(&mut original, "INSERT INTO person VALUES ('sad')").await;
    original.close().await;
    drop(original);
    run(&mut admin, "CREATE DATABASE twin TEMPLATE original").await;

    let mut original = connect_to(&node, "original");
    let mut twin = connect_to(&node, "twin");
    let type_oid = "SELECT 'mood'::regtype::oid::text";
    assert_eq!(run(&mut original, type_oid).await, run(&mut twin, type_oid).await);

    run(&mut twin, "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'").await;
    let query = "SELECT feeling::text, enum_range(feeling)::text FROM person";
    for _ in 0..2 {
        assert_eq!(run(&mut twin, query).await, ["blue", "{blue,glad}"]);
        assert_eq!(run(&mut original, query).await, ["sad", "{sad,glad}"]);
    }
}

//! Checks that cached statements are not planned again. `tests/psql/prepared_statements/plan_cache.sql` checks that
//! their results stay correct.

use std::sync::Arc;

use bytes::Bytes;
use session::LocalSession;
use session::SqlNode;

use crate::support::{connect, local, node, rows};

const SETUP: &str = "
    CREATE TABLE owner (id int PRIMARY KEY, name text UNIQUE, doc jsonb);
    CREATE TABLE pet (id int PRIMARY KEY, owner int REFERENCES owner);
    CREATE INDEX ON pet (owner);
    INSERT INTO owner SELECT g, 'n' || g FROM generate_series(1, 40) g;
    INSERT INTO pet SELECT g, g FROM generate_series(1, 40) g;
    CREATE FUNCTION decoded(k int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN k; END $$;
    CREATE FUNCTION name_of(k int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT name FROM owner WHERE id = k); END $$";

/// Statements that each return the name of the owner whose id replaces `#`.
const STATEMENTS: [&str; 8] = [
    "SELECT name FROM pet JOIN owner ON owner.id = pet.owner WHERE pet.id = #",
    "SELECT name FROM pet JOIN owner ON owner.id = pet.owner WHERE owner.id = # ORDER BY 1 LIMIT 5",
    "SELECT lower(name) FROM owner WHERE name = 'n#'",
    "SELECT name_of(#)",
    "WITH RECURSIVE up AS (SELECT * FROM owner WHERE id = # UNION ALL SELECT o.* FROM owner o JOIN up ON o.id = -up.id) SELECT name FROM up",
    "UPDATE owner SET doc = jsonb_build_array(pet.id) FROM pet WHERE owner.id = pet.owner AND pet.id = # RETURNING name",
    "INSERT INTO owner VALUES (#, 'x', '[#]') ON CONFLICT (id) DO UPDATE SET doc = excluded.doc RETURNING name",
    "WITH gone AS (DELETE FROM pet WHERE id = # RETURNING owner) SELECT name FROM gone JOIN owner ON id = gone.owner",
];

async fn start() -> (Arc<SqlNode>, LocalSession) {
    let node = node(&local()).await;
    let mut session = connect(&node);
    rows(&mut session, SETUP).await.expect("the schema is made");
    (node, session)
}

/// Runs a statement once for each id, and returns how often the planner ran.
async fn plans(node: &SqlNode, session: &mut LocalSession, statement: &str, ids: std::ops::Range<u32>) -> u64 {
    let before = node.planner_runs();
    for id in ids {
        assert_eq!(
            rows(session, &statement.replace('#', &id.to_string())).await.expect(statement),
            [[format!("n{id}")]]
        );
    }
    node.planner_runs() - before
}

#[tokio::test]
async fn statements_that_differ_in_their_literals_share_a_plan() {
    let (node, mut session) = start().await;
    for statement in STATEMENTS {
        plans(&node, &mut session, statement, 1..10).await;
        assert_eq!(plans(&node, &mut session, statement, 10..15).await, 0, "{statement}");
    }
}

#[tokio::test]
async fn a_function_of_a_parameter_is_planned_again_only_where_it_would_run_for_each_row() {
    let (node, mut session) = start().await;
    let join = "PREPARE q(int) AS SELECT name FROM pet JOIN owner ON owner.id = pet.owner WHERE";
    let conditions = [
        ("pet.owner = decoded($1)", 0),
        ("pet.owner = $1 AND pet.id + 1 > decoded($1)", 5),
        ("pet.owner = $1 AND (SELECT count(*) FROM pet p WHERE p.owner = decoded($1) AND p.id >= pet.id) > 0", 5),
    ];
    for (condition, expected) in conditions {
        rows(&mut session, &format!("DEALLOCATE ALL; {join} {condition}")).await.unwrap();
        plans(&node, &mut session, "EXECUTE q(#)", 1..10).await;
        assert_eq!(plans(&node, &mut session, "EXECUTE q(#)", 10..15).await, expected, "{condition}");
    }
}

#[tokio::test]
async fn only_a_change_of_what_a_plan_uses_invalidates_it() {
    let (node, mut session) = start().await;
    plans(&node, &mut session, STATEMENTS[0], 1..10).await;
    let mut other = connect(&node);
    assert_eq!(plans(&node, &mut other, STATEMENTS[0], 10..12).await, 0, "sessions share plans");
    rows(&mut other, "CREATE TEMP TABLE scratch (a int); CREATE TABLE t (a int); CREATE VIEW v AS TABLE t")
        .await
        .unwrap();
    assert_eq!(plans(&node, &mut session, STATEMENTS[0], 12..14).await, 0);
    rows(&mut other, "ALTER TABLE pet ADD age int").await.unwrap();
    assert_ne!(plans(&node, &mut session, STATEMENTS[0], 14..16).await, 0);
}

#[tokio::test]
async fn an_unnamed_statement_is_not_planned_at_each_parse() {
    let (node, mut session) = start().await;
    let mut runs = Vec::new();
    for id in 1..15 {
        session.parse("", &STATEMENTS[0].replace('#', "$1"), &[]).await.unwrap();
        session.bind("", "", &[], vec![Some(Bytes::from(id.to_string()))], &[]).await.unwrap();
        session.execute("", 0, true).await.unwrap();
        while session.next().await.unwrap().is_some() {}
        session.sync().await.unwrap();
        runs.push(node.planner_runs());
    }
    assert_eq!(runs.last(), runs.get(8));
}

//! Checks that an error shows the values of a row only to users who may read them, whatever way the error takes.

use session::LocalSession;

use super::support::{connect, local, node, rows};

const SCHEMA: &[&str] = &[
    "CREATE ROLE clerk",
    "CREATE TABLE parent (id int PRIMARY KEY, amount int NOT NULL CHECK (amount > 0))",
    "CREATE TABLE child (id int REFERENCES parent)",
    "CREATE TABLE parted (id int) PARTITION BY RANGE (id)",
    "INSERT INTO parent VALUES (1, 1)",
    "INSERT INTO child VALUES (1)",
    "GRANT INSERT, DELETE ON parent, child, parted TO clerk",
    "CREATE FUNCTION passes_on() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO parent VALUES (1, 1)'",
    "CREATE FUNCTION raises_again() RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$
     BEGIN INSERT INTO parent VALUES (1, 1);
     EXCEPTION WHEN unique_violation THEN RAISE;
     END $$",
    "CREATE FUNCTION copies_detail() RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$
     DECLARE copied text;
     BEGIN INSERT INTO parent VALUES (1, 1);
     EXCEPTION WHEN unique_violation THEN
         GET STACKED DIAGNOSTICS copied = PG_EXCEPTION_DETAIL;
         RAISE 'refused' USING DETAIL = copied;
     END $$",
    "CREATE FUNCTION diagnostics_of(command text) RETURNS text LANGUAGE plpgsql AS $$
     DECLARE shown_detail text; shown_type text;
     BEGIN EXECUTE command;
     EXCEPTION WHEN OTHERS THEN
         GET STACKED DIAGNOSTICS shown_detail = PG_EXCEPTION_DETAIL, shown_type = PG_DATATYPE_NAME;
         RETURN shown_detail || shown_type;
     END $$",
];

const DUPLICATE: &str = "Key (id)=(1) already exists.";

/// Statements that fail, each with its DETAIL for a user who may read the table, and for one who may not.
const FAILURES: &[(&str, &str, Option<&str>)] = &[
    ("INSERT INTO parent VALUES (1, 1)", DUPLICATE, None),
    ("INSERT INTO parent VALUES (2, NULL)", "Failing row contains (2, null).", None),
    ("INSERT INTO parent VALUES (2, 0)", "Failing row contains (2, 0).", None),
    ("INSERT INTO parted VALUES (7)", "Partition key of the failing row contains (id) = (7).", None),
    (
        "INSERT INTO child VALUES (7)",
        "Key (id)=(7) is not present in table \"parent\".",
        Some("Key is not present in table \"parent\"."),
    ),
    (
        "DELETE FROM parent",
        "Key (id)=(1) is still referenced from table \"child\".",
        Some("Key is still referenced from table \"child\"."),
    ),
];

/// Calls of functions that fail with [`DUPLICATE`] as their owner, who may read the table.
const DEFINER_CALLS: &[&str] = &["SELECT passes_on()", "SELECT raises_again()", "SELECT copies_detail()"];

async fn run_all(session: &mut LocalSession, statements: &[&str]) {
    for sql in statements {
        rows(session, sql).await.expect(sql);
    }
}

/// Checks the DETAIL of a failing statement as the client gets it.
async fn check_client_detail(session: &mut LocalSession, sql: &str, expected: Option<&str>) {
    let error = rows(session, sql).await.expect_err(sql);
    assert_eq!(error.detail.as_deref(), expected, "{sql}");
    assert_eq!(error.object.data_type, None, "{sql}");
}

/// Checks the DETAIL of a failing statement as an exception handler reads it.
async fn check_handler_detail(session: &mut LocalSession, sql: &str, expected: Option<&str>) {
    let diagnostics = rows(session, &format!("SELECT diagnostics_of('{sql}')")).await.expect(sql);
    assert_eq!(diagnostics.concat().concat(), expected.unwrap_or_default(), "{sql}");
}

#[tokio::test]
async fn only_readers_of_a_table_see_its_values() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    run_all(session, SCHEMA).await;

    run_all(session, &["SET ROLE clerk"]).await;
    for (sql, _, redacted) in FAILURES {
        check_client_detail(session, sql, *redacted).await;
        check_handler_detail(session, sql, *redacted).await;
    }
    for sql in DEFINER_CALLS {
        // PostgreSQL 18 shows these values to the client too, and not only to the handler.
        check_client_detail(session, sql, None).await;
        check_handler_detail(session, sql, Some(DUPLICATE)).await;
    }

    run_all(session, &["RESET ROLE", "GRANT SELECT ON parent, child, parted TO clerk", "SET ROLE clerk"]).await;
    for (sql, whole, _) in FAILURES {
        check_client_detail(session, sql, Some(*whole)).await;
        check_handler_detail(session, sql, Some(*whole)).await;
    }
    for sql in DEFINER_CALLS {
        check_client_detail(session, sql, Some(DUPLICATE)).await;
    }
}

#[tokio::test]
async fn the_words_of_a_detail_hide_nothing() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    run_all(session, &["CREATE ROLE clerk", "SET ROLE clerk"]).await;

    let sql = "DO $$ BEGIN RAISE 'refused' USING DETAIL = 'Key (of the door) is lost.'; END $$";
    let error = rows(session, sql).await.expect_err(sql);
    assert_eq!(error.detail.as_deref(), Some("Key (of the door) is lost."));
}

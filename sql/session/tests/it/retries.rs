//! An attempt that is repeated inside leaves nothing in the session, and one with a lasting effect is not repeated.

use session::LocalSession;

use super::support::{connect, local, node, rows};

/// `attempt` runs its argument, and fails with 40001 the first time after the sequence `attempts` was reset.
const SETUP: &str = "CREATE SEQUENCE attempts; CREATE SEQUENCE s; CREATE TABLE t (n int);
    CREATE FUNCTION attempt(code text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('attempts') = 1 THEN EXECUTE format('DO %L', code); RAISE serialization_failure; END IF;
        RETURN 'repeated';
    END $$";

/// The statements that are repeated as a whole; `$CALL` stands for the call of `attempt`.
const FORMS: [&str; 3] = ["SELECT $CALL", "SELECT 1; SELECT $CALL", "CREATE TABLE made AS SELECT $CALL"];

/// What the first attempt does, and a condition that holds if none of it is left.
const UNDONE: [(&str, &str); 8] = [
    ("RAISE NOTICE 'first'", "true"),
    ("SET application_name = 'first'", "current_setting('application_name') <> 'first'"),
    ("PERFORM set_config('my.own', 'first', false)", "current_setting('my.own', true) IS NULL"),
    ("PERFORM nextval('s')", "currval('s') = 1"),
    ("LISTEN first; NOTIFY first", "NOT EXISTS (SELECT FROM pg_listening_channels())"),
    ("PERFORM pg_advisory_xact_lock(1), random()", "NOT pg_advisory_unlock(1)"),
    ("CREATE TEMP TABLE first (n int)", "to_regclass('first') IS NULL"),
    (
        "EXECUTE 'DECLARE first CURSOR WITH HOLD FOR TABLE t'",
        "NOT EXISTS (SELECT FROM pg_cursors WHERE name = 'first')",
    ),
];

/// What the session has done before, and what the first attempt does that cannot be undone.
const LASTING: [(&str, &str); 12] = [
    ("", "PERFORM pg_advisory_lock(1)"),
    ("", "PERFORM pg_try_advisory_lock_shared(2)"),
    ("SELECT pg_advisory_lock(3)", "PERFORM pg_advisory_unlock(3)"),
    ("", "PERFORM pg_advisory_unlock_all()"),
    ("", "PERFORM setval('s', 7)"),
    ("", "PERFORM setseed(0.5)"),
    ("SET seed = 0.5", "PERFORM random()"),
    ("", "EXECUTE 'PREPARE first AS SELECT 1'"),
    ("PREPARE kept AS SELECT 1", "EXECUTE 'DEALLOCATE kept'"),
    ("DECLARE kept CURSOR WITH HOLD FOR SELECT 1", "DECLARE c refcursor := 'kept'; BEGIN MOVE c; END"),
    ("DECLARE kept CURSOR WITH HOLD FOR SELECT 1", "DECLARE c refcursor := 'kept'; BEGIN CLOSE c; END"),
    ("", "PERFORM pg_stat_reset()"),
];

/// Runs `before`, and then `form` with a first attempt that runs `code`. Returns the SQLSTATE if that fails.
async fn attempt(session: &mut LocalSession, before: &str, form: &str, code: &str) -> Option<String> {
    for sql in ["DROP TABLE IF EXISTS made; SELECT setval('attempts', 1, false), setval('s', 1)", before] {
        rows(session, sql).await.expect(sql);
    }
    session.take_notices();
    let call = format!("attempt($$BEGIN {code}; END$$)");
    rows(session, &form.replace("$CALL", &call)).await.err().map(|error| error.sqlstate.to_string())
}

#[tokio::test]
async fn a_repeated_attempt_leaves_nothing() {
    let node = node(&local()).await;
    rows(&mut connect(&node), SETUP).await.expect("the setup");
    for (form, (code, is_clean)) in FORMS.into_iter().flat_map(|form| UNDONE.map(|case| (form, case))) {
        let session = &mut connect(&node);
        assert_eq!(attempt(session, "", form, code).await, None, "{form}: {code}");
        assert!(session.take_notices().is_empty() && session.take_parameter_changes().is_empty(), "{form}: {code}");
        let found = rows(session, &format!("SELECT ({is_clean})::text")).await.expect(is_clean);
        assert_eq!(found, [["true"]], "{form}: {code}");
    }
}

#[tokio::test]
async fn an_attempt_with_a_lasting_effect_is_not_repeated() {
    let node = node(&local()).await;
    rows(&mut connect(&node), SETUP).await.expect("the setup");
    for (form, (before, code)) in FORMS.into_iter().flat_map(|form| LASTING.map(|case| (form, case))) {
        let session = &mut connect(&node);
        assert_eq!(attempt(session, before, form, code).await.as_deref(), Some("40001"), "{form}: {code}");
        rows(session, "DISCARD ALL").await.expect("the session is reset");
    }
}

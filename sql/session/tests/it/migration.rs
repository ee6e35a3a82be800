//! A session that moves through bytes between any two statements answers as one that stays.

use std::{fs, path::Path, sync::Arc};

use bytes::BytesMut;
use catalog::error::SqlResult;
use prost::Message;
use session::{LocalSession, MigratableSession, MigrationObstacle, SqlNode, Step};

use super::support::{connect, local, node, on_a_server_thread, rows};

/// The scripts of `tests/slt` that run unless `FLAREDB_TEST_ALL_SCRIPTS` is set.
const DEFAULT_SCRIPTS: [&str; 4] = ["locale_settings.slt", "pg_sequences.slt", "pg_zones.slt", "planner_settings.slt"];

/// A statement with one of these words shows a process id, a time or counters, which differ between clusters or nodes.
const WORDS_OF_A_PROCESS: [&str; 5] = ["pg_backend_pid", "pg_stat", "pg_locks", "pg_temp", "temp_schema"];

/// Changes each part of the state, and reads it back. One statement a line.
const LASTING_STATE: &str = "CREATE TABLE t (k int PRIMARY KEY, v text)
    CREATE SEQUENCE s
    CREATE ROLE clerk
    INSERT INTO t VALUES (1, 'one')
    SET TimeZone = 'Asia/Tokyo'
    SET My.Own = 'kept'
    SET work_mem = '8MB'
    SET work_mem = '9MB'
    SELECT '2020-01-01 00:00Z'::timestamptz, current_setting('my.own'), current_setting('work_mem')
    SHOW my.own
    RESET TimeZone
    SHOW TimeZone
    SELECT nextval('s')
    SELECT currval('s'), lastval()
    LISTEN news
    SELECT pg_listening_channels()
    PREPARE by_key (int) AS SELECT * FROM t WHERE k = $1
    EXECUTE by_key (1)
    SELECT name, statement, parameter_types, result_types, from_sql FROM pg_prepared_statements
    ALTER TABLE t ADD extra int
    EXECUTE by_key (1)
    DROP TABLE t
    EXECUTE by_key (1)
    CREATE TABLE t (k int PRIMARY KEY, v text)
    EXECUTE by_key (1)
    SET ROLE clerk
    SELECT current_user, session_user, current_setting('is_superuser')
    SELECT * FROM t
    RESET ROLE
    SET SESSION AUTHORIZATION clerk
    SELECT current_user, session_user
    DISCARD ALL
    SELECT current_user, current_setting('my.own'), (SELECT count(*) FROM pg_listening_channels())
    SELECT lastval()";

/// Returns the columns, rows and command tags of a Query message.
async fn responses(session: &mut LocalSession, sql: &str) -> SqlResult<Vec<String>> {
    let mut responses = Vec::new();
    session.simple(sql).await?;
    while let Some(step) = session.next().await? {
        match step {
            Step::Fields(fields) => responses.extend(fields.iter().map(|field| field.name.clone())),
            Step::Rows(batch) => {
                for row in 0..batch.len() {
                    let mut text = BytesMut::new();
                    batch.encode_row(row, &[], &mut text)?;
                    responses.push(text.escape_ascii().to_string());
                }
            }
            Step::Done(tag) => responses.push(tag),
            Step::CopyIn(_) => session.copy_done().await?,
            _ => {}
        }
    }
    Ok(responses)
}

/// Replaces `session` by a copy on the same node, and returns whether it has moved. The old copy must end first, so one
/// with advisory locks stays.
async fn migrate(mut session: LocalSession, node: &Arc<SqlNode>) -> (LocalSession, bool) {
    if session.backend().advisory().holds_any() {
        return (session, false);
    }
    let Ok(state) = session.begin_migration().await else { return (session, false) };
    let bytes = state.encode_to_vec();
    assert_eq!(bytes.len(), state.encoded_len());
    session.finish_migration().await;

    let decoded = MigratableSession::decode(&bytes[..]).expect("the state decodes");
    let mut copy = LocalSession::accept_migration(node, decoded).await.expect("the state is restored");
    copy.confirm_migration().await.expect("the copy goes on");

    assert_eq!(copy.begin_migration().await, Ok(state));
    copy.cancel_migration().await.expect("the copy goes on");
    (copy, true)
}

/// Runs a script on a new cluster. Returns the output of each statement, and how often the session has moved.
async fn run(statements: &[String], migrates: bool) -> (Vec<String>, usize) {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);

    let mut outputs = Vec::new();
    let mut moves = 0;
    for sql in statements {
        let outcome = responses(&mut session, sql).await.map_err(|error| error.sqlstate.0);
        let notices = Vec::from_iter(session.take_notices().iter().map(|notice| notice.sqlstate.0));
        outputs.push(format!("{outcome:?} {notices:?}"));
        if migrates {
            let has_moved;
            (session, has_moved) = migrate(session, &node).await;
            moves += usize::from(has_moved);
        }
    }
    (outputs, moves)
}

/// Returns the statements and queries of a sqllogictest script.
fn statements_of(script: &str) -> Vec<String> {
    let mut statements = Vec::new();
    let mut lines = script.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("statement ") || line.starts_with("query") {
            let text = lines.by_ref().take_while(|line| !line.is_empty() && *line != "----");
            statements.push(Vec::from_iter(text).join("\n"));
        }
    }
    statements
}

#[test]
fn each_part_of_the_lasting_state_moves() {
    on_a_server_thread(|| async {
        let statements = Vec::from_iter(LASTING_STATE.lines().map(|line| line.trim().to_owned()));
        let (expected, _) = run(&statements, false).await;
        let (outputs, moves) = run(&statements, true).await;

        assert_eq!(moves, statements.len());
        for (at, sql) in statements.iter().enumerate() {
            assert_eq!(outputs[at], expected[at], "{sql}");
        }
    });
}

#[test]
fn scripts_give_the_same_output_if_their_session_moves() {
    let runs_all = std::env::var_os("FLAREDB_TEST_ALL_SCRIPTS").is_some();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/slt");
    for entry in fs::read_dir(folder).expect("the scripts are there") {
        let path = entry.expect("the folder is readable").path();
        if !runs_all && !DEFAULT_SCRIPTS.iter().any(|name| path.ends_with(name)) {
            continue;
        }

        on_a_server_thread(move || async move {
            let statements = statements_of(&fs::read_to_string(&path).expect("the script is readable"));
            let (expected, _) = run(&statements, false).await;
            let (outputs, moves) = run(&statements, true).await;
            // An output that differs between two runs without a move, such as a time, says nothing.
            let (repeated, _) = run(&statements, false).await;

            assert!(moves > 0 || runs_all, "{}: the session has never moved", path.display());
            for (at, sql) in statements.iter().enumerate() {
                if expected[at] == repeated[at] && !WORDS_OF_A_PROCESS.iter().any(|word| sql.contains(word)) {
                    assert_eq!(outputs[at], expected[at], "{}: {sql}", path.display());
                }
            }
        });
    }
}

#[tokio::test]
async fn what_cannot_move_is_named() {
    let local = local();
    let node = node(&local).await;
    for (sql, obstacle, remedy) in [
        ("BEGIN", MigrationObstacle::OpenTransaction, Some("COMMIT")),
        ("CREATE TEMP TABLE t (n int)", MigrationObstacle::TemporaryObjects, Some("DISCARD TEMP")),
        ("CREATE TEMP TABLE t (n int)", MigrationObstacle::TemporaryObjects, Some("DROP TABLE t")),
        ("CREATE TEMP VIEW v AS SELECT 1", MigrationObstacle::TemporaryObjects, Some("DROP VIEW v")),
        ("CREATE TYPE pg_temp.e AS ENUM ()", MigrationObstacle::TemporaryObjects, Some("DROP TYPE pg_temp.e")),
        ("DECLARE c CURSOR WITH HOLD FOR SELECT 1", MigrationObstacle::HeldCursor, Some("CLOSE c")),
        ("SELECT set_config('a.b', repeat('x', 17 << 20), false)", MigrationObstacle::TooLarge, Some("RESET a.b")),
        ("SELECT setseed(0.5)", MigrationObstacle::RandomSeed, None),
    ] {
        let mut session = connect(&node);
        rows(&mut session, sql).await.expect(sql);
        assert_eq!(session.begin_migration().await.err(), Some(obstacle), "{sql}");

        if let Some(remedy) = remedy {
            rows(&mut session, remedy).await.expect(remedy);
            assert_eq!(session.begin_migration().await.err(), None, "{remedy}");
        }
    }

    let mut session = connect(&node);
    session.simple("SELECT 1").await.expect("the query is accepted");
    assert_eq!(session.begin_migration().await.err(), Some(MigrationObstacle::RunningRequest));
}

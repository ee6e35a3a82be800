//! WHERE CURRENT OF never writes another row that has taken the key of the cursor's row, wherever the transaction keeps
//! its writes.

use catalog::error::SqlState;
use session::LocalSession;

use super::support::{connect, flushing, local, local_with, node, rows, spilling};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v text)";
const ROWS: &str = "INSERT INTO t VALUES (1, 'a'), (2, 'b')";

/// The ways in which a transaction comes by the cursor's rows.
const BEGINNINGS: [&[&str]; 4] = [
    &[TABLE, ROWS, "BEGIN"],
    &[TABLE, "BEGIN", ROWS],
    &["BEGIN", TABLE, ROWS],
    &[TABLE, ROWS, "BEGIN", "DELETE FROM t", ROWS],
];

/// Statements that take the row with the key 1 away.
const DISPLACEMENTS: [&[&str]; 5] = [
    &["DELETE FROM t WHERE id = 1", "INSERT INTO t VALUES (1, 'a')"],
    &["DELETE FROM t", "INSERT INTO t SELECT generate_series(1, 50), 'new'"],
    &["UPDATE t SET id = 9 WHERE id = 1", "UPDATE t SET id = 1 WHERE id = 2"],
    &["UPDATE t SET id = 3 - id", "UPDATE t SET v = 'moved'"],
    &["UPDATE t SET id = 9 WHERE id = 1"],
];

async fn run_all(session: &mut LocalSession, statements: &[&str]) {
    for sql in statements {
        rows(session, sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }
}

#[tokio::test]
async fn another_row_with_the_same_key_is_refused() {
    let sorted = local_with(kv::ClientConfig { run_keys: 2, flush_keys: 20, ..kv::ClientConfig::default() });
    for kv in [local(), spilling(), flushing(), sorted] {
        let mut session = connect(&node(&kv).await);
        for beginning in BEGINNINGS {
            run_all(&mut session, beginning).await;
            run_all(&mut session, &["DECLARE c CURSOR FOR SELECT v FROM t ORDER BY id", "FETCH c"]).await;

            // A change that keeps the key keeps the row.
            run_all(&mut session, &["UPDATE t SET v = v || '1'", "SAVEPOINT s"]).await;
            let changed = rows(&mut session, "UPDATE t SET v = v || '2' WHERE CURRENT OF c RETURNING v").await;
            assert_eq!(changed.unwrap(), [["a12"]], "{beginning:?}");

            for displacement in DISPLACEMENTS {
                run_all(&mut session, displacement).await;
                let outcome = rows(&mut session, "UPDATE t SET v = 'wrong' WHERE CURRENT OF c").await;
                let outcome = outcome.map_err(|error| error.sqlstate);
                assert_eq!(outcome, Err(SqlState::FEATURE_NOT_SUPPORTED), "{beginning:?} {displacement:?}");
                run_all(&mut session, &["ROLLBACK TO s"]).await;
            }
            run_all(&mut session, &["ROLLBACK", "DROP TABLE IF EXISTS t"]).await;
        }
    }
}

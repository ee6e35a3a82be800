//! What a cancel request leaves behind when it meets a commit on its way to the store.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use catalog::error::SqlState;
use futures::{FutureExt, channel::oneshot};
use gateway::liveness::LivenessRule;
use kv::local::LocalKv;
use proto::wire::kv_request::Body;
use session::LocalSession;

use super::support::{connect, local, node, rows};

/// Lets `writer` insert a row under the session-level advisory lock 7, and cancels the commit on its way. The commit
/// reaches the store when the result is dropped.
async fn leave_commit_in_doubt(local: &LocalKv, writer: &mut LocalSession) -> oneshot::Sender<()> {
    const VALUE: &str = "in doubt";
    rows(writer, "CREATE TABLE t (k int PRIMARY KEY, v text)").await.unwrap();
    rows(writer, "SELECT pg_advisory_lock(7)").await.unwrap();
    rows(writer, &format!("BEGIN; INSERT INTO t VALUES (1, '{VALUE}')")).await.unwrap();

    let (hold, released) = oneshot::channel::<()>();
    let released = released.shared();
    let backend = Arc::clone(writer.backend());
    local.intercept(move |request| {
        let Some(Body::Prewrite(prewrite)) = &request.body else { return None };
        prewrite.mutations.iter().find(|mutation| String::from_utf8_lossy(&mutation.value).contains(VALUE))?;
        backend.cancel.cancel();
        Some(released.clone().map(drop).boxed())
    });

    let error = rows(writer, "COMMIT").await.unwrap_err();
    assert_eq!(error.sqlstate, SqlState::TRANSACTION_RESOLUTION_UNKNOWN, "{error}");
    hold
}

async fn assert_lock_is_held(observer: &mut LocalSession) {
    assert_eq!(rows(observer, "SELECT pg_try_advisory_lock(7)::text").await.unwrap(), [["false"]]);
}

async fn read_under_lock(observer: &mut LocalSession) -> Vec<Vec<String>> {
    rows(observer, "SET lock_timeout = '20s'; SELECT pg_advisory_lock(7)").await.unwrap();
    rows(observer, "SELECT v FROM t").await.unwrap()
}

#[tokio::test]
async fn a_session_that_goes_on_unlocks_only_after_its_commit_in_doubt() {
    let local = local();
    let node = node(&local).await;
    let mut writer = connect(&node);
    let mut observer = connect(&node);
    let hold = leave_commit_in_doubt(&local, &mut writer).await;

    let observed = async {
        assert_lock_is_held(&mut observer).await;
        drop(hold);
        read_under_lock(&mut observer).await
    };
    let (unlocked, seen) = tokio::join!(rows(&mut writer, "SELECT pg_advisory_unlock(7)::text"), observed);
    assert_eq!(unlocked.unwrap(), [["true"]]);
    assert_eq!(seen, [["in doubt"]]);
}

#[tokio::test]
async fn a_session_that_ends_keeps_its_locks_until_its_commit_in_doubt_has_ended() {
    for loses_queue in [false, true] {
        let local = local();
        let node = node(&local).await;
        let mut writer = connect(&node);
        let mut observer = connect(&node);
        let holder = node.gateway().session_ref(writer.backend().pid);
        let hold = leave_commit_in_doubt(&local, &mut writer).await;

        drop(writer);
        let sessions = node.gateway().local_sessions();
        assert!(!sessions.liveness(holder, LivenessRule::LeaseExpiry).await.unwrap().is_gone());
        // A new leader has no queue, so only the record of the holders guards the lock. It may refuse the commit.
        if loses_queue {
            local.elect_again();
        }
        assert_lock_is_held(&mut observer).await;

        drop(hold);
        let seen = read_under_lock(&mut observer).await;
        assert!(seen == [["in doubt"]] || (loses_queue && seen.is_empty()), "{seen:?}");
        let sessions = node.gateway().local_sessions();
        assert!(sessions.liveness(holder, LivenessRule::LeaseExpiry).await.unwrap().is_gone());
    }
}

/// Cancels the two-phase commit of `writer`, which writes `name`, when its deciding request is on its way. That reaches
/// the store when the result is dropped.
async fn interrupt_decision(local: &LocalKv, writer: &mut LocalSession, name: &'static str) -> oneshot::Sender<()> {
    let (hold, released) = oneshot::channel::<()>();
    let released = released.shared();
    let backend = Arc::clone(writer.backend());
    let start_ts = AtomicU64::new(0);
    local.intercept(move |request| match &request.body {
        Some(Body::Prewrite(prewrite)) => {
            prewrite.mutations.iter().find(|mutation| String::from_utf8_lossy(&mutation.value).contains(name))?;
            start_ts.store(prewrite.start_ts, Ordering::SeqCst);
            None
        }
        Some(Body::Commit(commit)) => {
            // Only the first request decides.
            start_ts.compare_exchange(commit.start_ts, 0, Ordering::SeqCst, Ordering::SeqCst).ok()?;
            backend.cancel.cancel();
            Some(released.clone().map(drop).boxed())
        }
        _ => None,
    });

    let error = rows(writer, "COMMIT").await.unwrap_err();
    assert_eq!(error.sqlstate, SqlState::TRANSACTION_RESOLUTION_UNKNOWN, "{error}");
    hold
}

#[tokio::test]
async fn a_schema_change_in_doubt_is_published_before_its_session_reads_again() {
    for (change, read_back) in [
        ("CREATE ROLE doubted", "SELECT 'found' FROM pg_roles WHERE rolname = 'doubted'"),
        ("CREATE TABLE doubted (a int)", "SELECT 'found' FROM pg_class WHERE relname = 'doubted'"),
    ] {
        let local = local();
        let writer_node = node(&local).await;
        let observer_node = node(&local).await;
        let mut writer = connect(&writer_node);
        let mut observer = connect(&observer_node);
        rows(&mut writer, "CREATE TABLE t (k int PRIMARY KEY)").await.unwrap();

        // So many rows, in another region than the catalog, take two phases.
        rows(&mut writer, "BEGIN; INSERT INTO t SELECT generate_series(1, 300)").await.unwrap();
        rows(&mut writer, change).await.unwrap();
        drop(interrupt_decision(&local, &mut writer, "doubted").await);

        for session in [&mut writer, &mut observer] {
            assert_eq!(rows(session, read_back).await.unwrap(), [["found"]], "{change}");
            assert_eq!(rows(session, "SELECT count(*)::text FROM t").await.unwrap(), [["300"]], "{change}");
        }
    }
}

#[tokio::test]
async fn a_cancelled_concurrent_build_says_57014_only_if_it_leaves_no_valid_index() {
    let local = local();
    let node = node(&local).await;
    let mut builder = connect(&node);
    let mut observer = connect(&node);
    rows(&mut builder, "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)").await.unwrap();

    // Cancel the build at each of its writes in turn.
    let mut outcomes = Vec::new();
    for cancel_at in 0..100 {
        let writes = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&writes);
        let backend = Arc::clone(builder.backend());
        local.intercept(move |request| {
            if matches!(request.body, Some(Body::Prewrite(_))) && counted.fetch_add(1, Ordering::SeqCst) == cancel_at {
                backend.cancel.cancel();
            }
            None
        });
        let built = rows(&mut builder, "CREATE INDEX CONCURRENTLY i ON t (v)").await;
        local.intercept(|_| None);
        if writes.load(Ordering::SeqCst) <= cancel_at {
            built.unwrap();
            break;
        }

        let valid = "SELECT 1 FROM pg_index WHERE indexrelid = to_regclass('i') AND indisvalid";
        let is_valid = !rows(&mut observer, valid).await.unwrap().is_empty();
        outcomes.push((built.err().map(|error| error.sqlstate), is_valid));
        rows(&mut observer, "DROP INDEX IF EXISTS i").await.unwrap();
    }

    let cancelled = (Some(SqlState::QUERY_CANCELED), false);
    let unknown = (Some(SqlState::TRANSACTION_RESOLUTION_UNKNOWN), true);
    assert!(outcomes.contains(&cancelled) && outcomes.contains(&unknown), "{outcomes:?}");
    assert!(outcomes.iter().all(|outcome| [cancelled, unknown, (None, true)].contains(outcome)), "{outcomes:?}");
}

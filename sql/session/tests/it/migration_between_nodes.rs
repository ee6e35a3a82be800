//! What a session keeps when it moves between two gateways: its notifications, process id, advisory locks and login.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::error::SqlResult;
use gateway::config::Startup;
use kv::{CommitOptions, ScanOptions, local::LocalKv};
use proto::{
    keyspace::{ADVISORY_LOCKS_TABLE, SQL_KEYSPACE, index_range},
    wire::SignalRequest,
};
use session::{LocalSession, SqlNode};
use tokio::time::timeout;

use super::support::{connect, local, node, rows};

const PATIENCE: Duration = Duration::from_secs(20);

/// Starts two nodes. They have the same store, so all sessions must begin on the first, or their process ids would clash.
/// The store passes requests on to the second.
async fn two_nodes(local: &LocalKv) -> [Arc<SqlNode>; 2] {
    let nodes = [node(local).await, node(local).await];
    local.service.serve_gateway(nodes[1].gateway().clone());
    nodes
}

async fn value(session: &mut LocalSession, sql: &str) -> String {
    rows(session, sql).await.expect(sql).concat().concat()
}

fn sqlstate<T>(outcome: SqlResult<T>) -> Option<&'static str> {
    outcome.err().map(|error| error.sqlstate.0)
}

/// Begins the move of `session`, and returns its copy on `node`.
async fn copy_to(node: &Arc<SqlNode>, session: &mut LocalSession) -> LocalSession {
    let state = session.begin_migration().await.expect("the session can move");
    LocalSession::accept_migration(node, state).await.expect("the node accepts it")
}

async fn move_to(node: &Arc<SqlNode>, mut session: LocalSession) -> LocalSession {
    let mut copy = copy_to(node, &mut session).await;
    session.finish_migration().await;
    copy.confirm_migration().await.expect("the copy goes on");
    copy
}

/// Sends numbered notifications, from each of its sessions in turn.
struct Senders {
    sessions: [LocalSession; 2],
    count: usize,
}

impl Senders {
    async fn notify(&mut self) {
        // Two in a row come from one node, so that the other one lags.
        value(&mut self.sessions[self.count / 2 % 2], &format!("NOTIFY news, '{}'", self.count)).await;
        self.count += 1;
    }
}

fn take_payloads(session: &LocalSession) -> Vec<String> {
    session.backend().take_notifications().into_iter().map(|notification| notification.payload).collect()
}

#[tokio::test]
async fn the_first_listener_of_a_node_gets_the_notification_of_its_own_transaction() {
    let mut listener = connect(&node(&local()).await);
    value(&mut listener, "NOTIFY news, 'earlier'").await;
    value(&mut listener, "BEGIN; LISTEN news; NOTIFY news, 'own'; COMMIT").await;
    assert_eq!(take_payloads(&listener), ["own"]);
}

#[tokio::test]
async fn a_listener_gets_each_notification_once_and_in_order() {
    let local = local();
    let nodes = two_nodes(&local).await;
    let mut senders =
        Senders { sessions: [connect(&nodes[0]), move_to(&nodes[1], connect(&nodes[0])).await], count: 0 };
    let mut listener = connect(&nodes[0]);
    value(&mut listener, "LISTEN news").await;

    let mut host = 0;
    let mut received = Vec::new();
    for round in 0..24 {
        senders.notify().await;
        let state = listener.begin_migration().await.expect("the session can move");
        senders.notify().await;
        let mut copy = LocalSession::accept_migration(&nodes[1 - host], state).await.expect("the node accepts it");
        senders.notify().await;

        if round % 5 == 0 {
            listener.cancel_migration().await.expect("the session goes on");
        } else {
            copy.confirm_migration().await.expect("the copy goes on");
            std::mem::replace(&mut listener, copy).finish_migration().await;
            host = 1 - host;
        }
        if round % 3 == 0 {
            received.extend(take_payloads(&listener));
        }
    }

    while received.len() < senders.count {
        timeout(PATIENCE, listener.backend().told()).await.expect("the rest arrives");
        received.extend(take_payloads(&listener));
    }
    assert_eq!(received, Vec::from_iter((0..senders.count).map(|number| number.to_string())));
}

#[tokio::test]
async fn a_listener_whose_notifications_are_deleted_ends_alone() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut late = connect(&first);
    let mut bystander = move_to(&second, connect(&first)).await;
    value(&mut late, "LISTEN news").await;
    value(&mut bystander, "LISTEN news").await;

    let state = late.begin_migration().await.expect("the session can move");
    value(&mut bystander, "NOTIFY news, 'deleted'").await;
    timeout(PATIENCE, bystander.backend().told()).await.expect("it arrives");
    assert_eq!(take_payloads(&bystander), ["deleted"]);
    let txn = local.client.begin().await.unwrap();
    txn.delete(gateway::notification::sent_key(1)).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();

    let error = match LocalSession::accept_migration(&second, state).await {
        Ok(copy) => timeout(PATIENCE, copy.backend().cancel.terminated()).await.expect("the copy ends"),
        Err(error) => error,
    };
    assert_eq!(error.sqlstate.0, "53200");

    value(&mut bystander, "NOTIFY news, 'kept'").await;
    timeout(PATIENCE, bystander.backend().told()).await.expect("it arrives");
    assert_eq!(take_payloads(&bystander), ["kept"]);
}

#[tokio::test]
async fn the_process_id_and_the_cancel_key_stay() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut session = connect(&first);
    let pid = session.backend().pid;
    session.backend().set_secret(Bytes::from_static(b"key!"));

    for node in [&second, &first, &second] {
        session = move_to(node, session).await;
        assert_eq!(value(&mut session, "SELECT pg_backend_pid()::text").await, pid.to_string());
    }

    first.gateway().cancel(pid, Bytes::from_static(b"nope")).await;
    assert_eq!(sqlstate(session.cancel_token().check()), None);
    first.gateway().cancel(pid, Bytes::from_static(b"key!")).await;
    assert_eq!(sqlstate(session.cancel_token().check()), Some("57014"));

    let state = session.begin_migration().await.expect("the session can move");
    assert_eq!(sqlstate(LocalSession::accept_migration(&second, state).await), Some("55006"));
}

#[tokio::test]
async fn a_request_to_terminate_follows_the_session() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut session = connect(&first);
    let state = session.begin_migration().await.expect("the session can move");

    let signal = SignalRequest { pid: state.pid(), terminate: true, ..SignalRequest::default() };
    assert!(first.gateway().signal(signal).await.unwrap());
    let copy = LocalSession::accept_migration(&second, state).await.expect("the node accepts it");
    session.finish_migration().await;
    assert_eq!(sqlstate(copy.cancel_token().check_terminated()), Some("57P01"));
}

async fn has_records_of_process_ids(local: &LocalKv) -> bool {
    let txn = local.client.begin().await.unwrap();
    let range = index_range(SQL_KEYSPACE, ADVISORY_LOCKS_TABLE, 2);
    let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
    scan.next_page().await.unwrap().is_some_and(|page| !page.rows.is_empty())
}

#[tokio::test]
async fn a_process_id_is_not_given_out_again_while_its_session_lives() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let moved = move_to(&second, connect(&first)).await;
    first.gateway().sweep_reserved_pids().await.unwrap();

    // A later gateway of the same store counts from the start.
    let restarted = node(&local).await;
    for _ in 0..10 {
        assert_ne!(connect(&restarted).backend().pid, moved.backend().pid);
    }
    assert!(has_records_of_process_ids(&local).await);

    drop(moved);
    restarted.gateway().sweep_reserved_pids().await.unwrap();
    assert!(!has_records_of_process_ids(&local).await);
}

/// Returns whether `rival` could take the lock 1, the lock (2, 3), and that one in shared mode.
async fn free_locks(rival: &mut LocalSession) -> String {
    let sql = "SELECT concat(pg_try_advisory_xact_lock(1), pg_try_advisory_xact_lock(2, 3), \
               pg_try_advisory_xact_lock_shared(2, 3))";
    let answers = value(rival, sql).await;
    rival.backend().advisory().freed().await;
    answers
}

#[tokio::test]
async fn advisory_locks_stay_held_through_each_step_of_a_move() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut rival = connect(&first);
    let mut holder = connect(&first);
    value(&mut holder, "SELECT pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock_shared(2, 3)").await;

    let state = holder.begin_migration().await.expect("the session can move");
    assert_eq!(free_locks(&mut rival).await, "fft");
    let mut copy = LocalSession::accept_migration(&second, state).await.expect("the node accepts it");
    assert_eq!(free_locks(&mut rival).await, "fft");

    let old_locks = Arc::clone(holder.backend().advisory());
    holder.finish_migration().await;
    old_locks.freed().await;
    assert_eq!(free_locks(&mut rival).await, "fft");
    copy.confirm_migration().await.expect("the copy goes on");
    assert_eq!(free_locks(&mut rival).await, "fft");

    let shown = "SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()";
    assert_eq!(value(&mut copy, shown).await, "2");
    assert_eq!(value(&mut copy, "SELECT pg_advisory_unlock(1)::text").await, "true");
    assert_eq!(free_locks(&mut rival).await, "fft");
    value(&mut copy, "SELECT pg_advisory_unlock(1), pg_advisory_unlock_shared(2, 3)").await;
    assert_eq!(free_locks(&mut rival).await, "ttt");
}

#[tokio::test]
async fn only_one_copy_goes_on_with_the_advisory_locks() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut rival = connect(&first);

    for is_cancelled_first in [true, false] {
        let mut holder = connect(&first);
        value(&mut holder, "SELECT pg_advisory_lock(1)").await;
        let mut copy = copy_to(&second, &mut holder).await;

        let (mut winner, loser) = if is_cancelled_first {
            assert_eq!(sqlstate(holder.cancel_migration().await), None);
            assert_eq!(sqlstate(copy.confirm_migration().await), Some("57P01"));
            (holder, copy)
        } else {
            assert_eq!(sqlstate(copy.confirm_migration().await), None);
            assert_eq!(sqlstate(holder.cancel_migration().await), Some("57P01"));
            (copy, holder)
        };

        let lost_locks = Arc::clone(loser.backend().advisory());
        drop(loser);
        lost_locks.freed().await;
        assert_eq!(free_locks(&mut rival).await, "ftt");
        value(&mut winner, "SELECT pg_advisory_unlock(1)").await;
        assert_eq!(free_locks(&mut rival).await, "ttt");
    }
}

#[tokio::test]
async fn an_advisory_lock_that_was_released_does_not_come_back() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut holder = connect(&first);
    value(&mut holder, "SELECT pg_advisory_lock(1)").await;

    let state = holder.begin_migration().await.expect("the session can move");
    holder.cancel_migration().await.expect("the session goes on");
    value(&mut holder, "SELECT pg_advisory_unlock(1)").await;
    assert_eq!(sqlstate(LocalSession::accept_migration(&second, state).await), Some("57P01"));
    assert_eq!(free_locks(&mut connect(&first)).await, "ttt");
}

#[tokio::test]
async fn a_move_is_no_login() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut admin = connect(&first);
    value(&mut admin, "CREATE ROLE clerk LOGIN").await;

    let parameters = vec![("application_name".to_owned(), "till".to_owned())];
    let startup = Startup { user: "clerk".into(), database: "postgres".into(), parameters, ..Startup::default() };
    let mut clerk = first.connect_local(startup).expect("the session is let in");
    clerk.take_parameter_changes();
    value(&mut admin, "ALTER ROLE postgres PASSWORD 'first'").await;
    value(&mut admin, "ALTER ROLE clerk NOLOGIN CONNECTION LIMIT 0 PASSWORD 'changed'").await;
    value(&mut admin, "ALTER ROLE clerk SET TimeZone = 'Asia/Tokyo'").await;

    let mut clerk = move_to(&second, clerk).await;
    assert!(clerk.take_parameter_changes().is_empty() && clerk.take_notices().is_empty());
    let identity = "SELECT concat_ws(' ', session_user, current_user, current_setting('is_superuser'), \
                    current_setting('TimeZone'), (SELECT source FROM pg_settings WHERE name = 'application_name'))";
    assert_eq!(value(&mut clerk, identity).await, "clerk clerk off UTC client");
    assert_eq!(sqlstate(rows(&mut clerk, "SET SESSION AUTHORIZATION postgres").await), Some("42501"));

    // What an ALTER SYSTEM has changed since the last statement is still reported.
    value(&mut admin, "ALTER SYSTEM SET TimeZone = 'Europe/Paris'").await;
    let mut clerk = move_to(&first, clerk).await;
    assert_eq!(clerk.take_parameter_changes(), [("TimeZone".to_owned(), "Europe/Paris".to_owned())]);
}

#[tokio::test]
async fn prepared_statements_keep_their_types() {
    let local = local();
    let [first, second] = two_nodes(&local).await;
    let mut session = connect(&first);
    for name in ["named", ""] {
        session.parse(name, "SELECT $1::int8 + 1, $2", &[0, 1043]).await.expect("the statement is prepared");
    }
    session.sync().await.expect("the transaction ends");

    let mut session = move_to(&second, session).await;
    for name in ["named", ""] {
        let description = session.describe_statement(name).await.expect("the statement is there");
        assert_eq!(description.param_oids, [20, 1043]);
        let fields = description.fields.expect("it returns rows");
        assert_eq!(Vec::from_iter(fields.iter().map(|field| field.column_type.pg_type.oid())), [20, 1043]);
    }
}

//! Sessions that block inside nested functions must not use up resources that other sessions need.

use std::time::Duration;

use futures::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sql_port::ListenerConfig;

use crate::client::{Client, Port, kinds, patient, query};

const SESSIONS: usize = 1000;
/// The timeout for all sessions together, enough for a debug build on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);

/// An insert fires a trigger, whose function calls itself twice through a query, and then updates the one row of `total`.
const SCHEMA: &str = "
    CREATE TABLE event (id int PRIMARY KEY);
    CREATE TABLE total (id int PRIMARY KEY, events int);
    INSERT INTO total VALUES (1, 0);
    CREATE SEQUENCE arrivals;
    CREATE FUNCTION descend(depth int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        IF depth > 0 THEN PERFORM descend(depth - 1) FROM total WHERE id = 1; RETURN; END IF;
        PERFORM nextval('arrivals');
        UPDATE total SET events = events + 1 WHERE id = 1;
    END $$;
    CREATE FUNCTION count_event() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM descend(2); RETURN NEW; END $$;
    CREATE TRIGGER count_event BEFORE INSERT ON event FOR EACH ROW EXECUTE FUNCTION count_event()";

async fn value(session: &mut Client, sql: &str) -> String {
    session.rows(sql).await.remove(0).remove(0).expect("not NULL")
}

async fn wait_until(session: &mut Client, condition: &str) {
    let sql = format!("SELECT ({condition}) FROM pg_sleep(0.01)");
    tokio::time::timeout(DEADLINE, async { while value(session, &sql).await != "t" {} }).await.expect(condition);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_sessions_wait_inside_of_triggers_and_all_finish() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).expect("the soft limit can be raised");

    let port = Port::open_with(ListenerConfig { max_connections: SESSIONS + 2, ..patient() }).await;
    let mut holder = port.session().await;
    holder.run(SCHEMA).await;
    holder.run("BEGIN; UPDATE total SET events = 0 WHERE id = 1").await;

    let mut sessions = Vec::new();
    for id in 1..=SESSIONS {
        let mut session = port.session().await;
        session.send(&query(&format!("INSERT INTO event VALUES ({id})"))).await;
        sessions.push(session);
        // Let the server catch up after every 20 sessions. A debug build is too slow to compile the trigger's functions
        // for all sessions at once.
        if id.is_multiple_of(20) {
            wait_until(&mut holder, &format!("SELECT last_value >= {id} FROM arrivals")).await;
        }
    }

    let mut newcomer = port.session().await;
    let mut victim = sessions.swap_remove(SESSIONS / 2);
    assert_eq!(value(&mut newcomer, "SELECT 1").await, "1");
    assert_eq!(value(&mut newcomer, "SELECT count(*) FROM event").await, "0");
    let pid = u32::from_be_bytes(victim.key()[..4].try_into().expect("four bytes"));
    assert_eq!(value(&mut newcomer, &format!("SELECT pg_terminate_backend({pid})")).await, "t");
    assert_eq!(victim.until_closed().await[0].sqlstate(), "57P01");

    holder.run("COMMIT").await;
    wait_until(&mut newcomer, &format!("SELECT events = {} FROM total", sessions.len())).await;
    for answer in join_all(sessions.iter_mut().map(Client::until_ready)).await {
        assert_eq!(kinds(&answer), "CZ", "{answer:?}");
    }
    assert_eq!(value(&mut newcomer, "SELECT count(*) FROM event").await, sessions.len().to_string());
}

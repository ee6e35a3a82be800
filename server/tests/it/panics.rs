//! Tests that a panic during a statement only fails that statement, and does not take down the server.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use gateway::config::GatewayConfig;
use kv::{Clock, Instant, MonotonicClock};

use crate::client::{Port, patient};

/// A clock that panics in `pg_sleep(4711)`.
struct FaultyClock(Arc<dyn Clock>);

impl MonotonicClock for FaultyClock {
    fn now(&self) -> Instant {
        self.0.now()
    }
}

impl Clock for FaultyClock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        assert_ne!(duration.as_secs(), 4711, "the test asks for this panic");
        self.0.sleep(duration)
    }
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }
}

#[tokio::test]
async fn a_panic_fails_the_transaction_and_keeps_the_session() {
    let first = Port::open().await;
    let clock = Arc::new(FaultyClock(Arc::clone(&first.node.clock)));
    let port = Port::open_on(GatewayConfig { clock, ..first.node.clone() }, patient()).await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY)").await;
    session.run("CREATE FUNCTION f() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO t VALUES (1); SELECT pg_sleep(4711)'").await;
    session.run("CREATE ROLE guest").await;
    session.run("SET ROLE guest").await;
    for (sql, status) in [("SELECT f()", b'I'), ("BEGIN; SAVEPOINT s; SELECT f()", b'E')] {
        let answer = session.query(sql).await;
        assert_eq!(answer.iter().find(|message| message.kind == 'E').expect("an error").sqlstate(), "XX000");
        assert_eq!(answer.last().expect("ReadyForQuery").body, [status]);
        session.query("COMMIT").await;
        assert_eq!(session.rows("SELECT 1 WHERE current_user = 'guest'").await.len(), 1);
    }
    // The panicked transaction's row and its lock are gone, so the same key can be inserted.
    port.session().await.run("INSERT INTO t VALUES (1)").await;
}

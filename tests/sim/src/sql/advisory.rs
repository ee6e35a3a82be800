//! The advisory lock workload, with sessions on all nodes. No session may get a lock while another holds a conflicting
//! one. A session counts as holding a lock until it unlocks, ends, or can see that it has lost the lock.
//!
//! The workload calls the session's `SessionAdvisoryLocks` directly instead of through the SQL functions.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use catalog::error::{SqlError, SqlState};
use gateway::advisory::{AdvisoryRequest, Name, Scope, SessionAdvisoryLocks};
use parking_lot::Mutex;
use proto::keyspace;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Connection, SessionActions, SqlClient};
use crate::{
    runtime::{Owner, World},
    workload::SessionEnvironment,
};

/// The number of lock names; small, so that they are contended.
const NAMES: i64 = 2;
/// The maximum time for which a lock is normally held: long enough for a leader change.
const HELD_MAX: Duration = Duration::from_secs(3);
/// A very long time for holding an advisory lock, used for some of the locks. The lock's lease is shorter, so a session
/// that is cut off from the cluster must notice that it has lost the lock.
const HELD_LONG: Duration = Duration::from_secs(20);
/// How long a session waits for a lock before it gives up.
const PATIENCE: Duration = Duration::from_secs(5);

/// The advisory lock workload, with the sessions that currently hold a lock.
#[derive(Default)]
pub struct AdvisoryLocks {
    holders: Mutex<Vec<LockHolder>>,
}

/// A session that believes it holds a lock.
struct LockHolder {
    name: i64,
    shared: bool,
    locks: Arc<SessionAdvisoryLocks>,
    /// Shows whether the holder is still alive. The strong reference is in the session's task, which a node crash
    /// drops.
    liveness: Weak<()>,
}

impl LockHolder {
    /// Returns whether the session may still act as the lock's holder.
    fn may_hold_lock(&self) -> bool {
        self.liveness.strong_count() > 0 && !self.locks.are_lost()
    }
}

impl AdvisoryLocks {
    /// Records that a session has acquired an advisory lock. Fails the simulation if another session believes that it
    /// holds a conflicting lock.
    fn record_acquire(
        &self,
        world: &World,
        liveness: &Arc<()>,
        request: &AdvisoryRequest,
        name: i64,
        locks: &Arc<SessionAdvisoryLocks>,
    ) {
        let mut holders = self.holders.lock();
        holders.retain(|other| other.liveness.strong_count() > 0);
        let conflicts = |other: &&LockHolder| other.name == name && !(other.shared && request.shared);
        if holders.iter().filter(conflicts).any(LockHolder::may_hold_lock) {
            world.fail(format!("two sessions have advisory lock {name}"));
        }

        let locks = Arc::clone(locks);
        let liveness = Arc::downgrade(liveness);
        holders.push(LockHolder { name, shared: request.shared, locks, liveness });
    }

    fn record_release(&self, liveness: &Arc<()>) {
        let liveness = Arc::downgrade(liveness);
        self.holders.lock().retain(|other| !other.liveness.ptr_eq(&liveness));
    }

    async fn acquire_and_hold(
        &self,
        connection: &mut Connection,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let locks = Arc::clone(connection.session().backend().advisory());
        locks.check()?;
        locks.set_timeout(Some(PATIENCE));

        let name = environment.rng.random_range(0..NAMES);
        let shared = environment.rng.random_bool(0.3);
        let wait = environment.rng.random_bool(0.7);
        let request =
            AdvisoryRequest { name: Name::One(name), shared, scope: Scope::Session, wait, label: Bytes::new() };
        if !locks.take(request.clone()).await? {
            return Ok("advisory locks of somebody else");
        }

        let liveness = Arc::new(());
        self.record_acquire(&environment.world, &liveness, &request, name, &locks);
        let hold_time = if environment.rng.random_bool(0.5) {
            HELD_LONG
        } else {
            environment.rng.random_range(Duration::ZERO..HELD_MAX)
        };
        environment.world.sleep(environment.owner, hold_time).await;

        let still_held = locks.check();
        self.record_release(&liveness);
        still_held?;
        if !locks.unlock(request.name, request.shared).await {
            environment.world.fail(format!("advisory lock {name} was not held by its holder"));
        }
        Ok("advisory locks held")
    }
}

impl SessionActions for AdvisoryLocks {
    // A short pause between two operations, so that a session whose lock requests are refused at once does not spin.
    const PAUSE_MAX: Duration = Duration::from_millis(100);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        client.connection().map(|_| ())
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let done = match client.connection() {
            Ok(connection) => self.acquire_and_hold(connection, environment).await,
            Err(error) => Err(error),
        };
        if done.as_ref().is_err_and(|error| error.sqlstate != SqlState::LOCK_NOT_AVAILABLE) {
            client.hang_up();
        }
        done
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error.sqlstate {
            SqlState::LOCK_NOT_AVAILABLE => "advisory locks not waited for longer",
            SqlState::ADMIN_SHUTDOWN => "advisory locks lost with a lease",
            _ => "advisory locks not to be had",
        }
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Bytes {
        let name = Name::One(rng.random_range(0..NAMES));
        if rng.random() { name.queue(catalog::database::FIRST) } else { name.holders(catalog::database::FIRST) }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        // Wait until the last sessions have released their locks.
        world.sleep(Owner::Harness, PATIENCE + HELD_LONG).await;
        let connection = client.connection()?;
        let locks = Arc::clone(connection.session().backend().advisory());
        // Check that no advisory lock has leaked. Every lock must be available again, even one that a crashed session
        // held.
        for name in 0..NAMES {
            let name = Name::One(name);
            let scope = Scope::Session;
            locks.take(AdvisoryRequest { name, shared: false, scope, wait: true, label: Bytes::new() }).await?;
        }
        locks.unlock_all().await;
        let records = keyspace::index_range(keyspace::SQL_KEYSPACE, gateway::advisory::name::TABLE, 0);
        let left = connection.left_in(records).await?;
        Ok(if left == 0 { Ok(()) } else { Err(format!("{left} records of advisory locks are left")) })
    }
}

//! Moves the part of a session that its gateway keeps: its login, process id, cancel key, notifications and advisory
//! locks.
//!
//! ```text
//!   old gateway   begin ─────────── MigratableBackend ─────┬─ finish, and leave
//!                                          │               └─ resume: the move has failed
//!   new gateway                     enter, and accept ─────┬─ resume: the client is here now
//!                                                          └─ leave
//! ```
//!
//! Between these steps the session has two *copies* with one process id, and neither runs a statement. Both are listed,
//! both hold its advisory locks, both queue its notifications, and a signal goes to both. So either gateway may die at any
//! step, and nothing has to be undone: a copy that does not go on ends like any session.
//!
//! The caller decides which copy goes on. It must let the client turn to the new one only after that has been accepted,
//! and while the old one is still there.

mod pids;

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    SessionRef,
    error::{SqlError, SqlResult, sql_error},
};
use futures::future::BoxFuture;
use proto::wire::SignalRequest;

use crate::{
    Gateway,
    advisory::MigratableLock,
    backend::{Backend, MigratableActivity, pids_of},
    config::Startup,
    notify::MigratableListener,
};

/// What a session that moves takes along from its gateway.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MigratableBackend {
    /// The old copy of the session.
    #[prost(message, required, tag = "1")]
    pub session: SessionRef,
    /// The name with which the session's role has logged in.
    #[prost(string, tag = "2")]
    pub user: String,
    /// The oid of that role.
    #[prost(uint32, tag = "3")]
    pub role: u32,
    /// The oid of the session's database.
    #[prost(uint32, tag = "4")]
    pub database: u32,
    #[prost(string, tag = "5")]
    client_address: String,
    #[prost(string, tag = "6")]
    server_address: String,
    #[prost(string, optional, tag = "7")]
    system_user: Option<String>,
    #[prost(bytes = "bytes", optional, tag = "8")]
    cancel_key: Option<Bytes>,
    #[prost(uint64, tag = "9")]
    started_us: u64,
    #[prost(message, required, tag = "10")]
    activity: MigratableActivity,
    #[prost(message, required, tag = "11")]
    listener: MigratableListener,
    #[prost(message, repeated, tag = "12")]
    advisory_locks: Vec<MigratableLock>,
}

impl Gateway {
    /// Returns what an idle session would take along. The session is unchanged.
    pub fn migratable(&self, backend: &Backend) -> MigratableBackend {
        MigratableBackend {
            session: self.session_ref(backend.pid),
            user: backend.user.clone(),
            role: backend.role,
            database: backend.database.id,
            client_address: backend.client_address().to_owned(),
            server_address: backend.server_address().to_owned(),
            system_user: backend.system_user().map(str::to_owned),
            cancel_key: backend.secret().cloned(),
            started_us: backend.started_us,
            activity: backend.migratable_activity(),
            listener: self.notify_channels.migratable(backend),
            advisory_locks: backend.advisory.migratable(),
        }
    }

    /// Prepares an idle session for a copy on another gateway. Returns `false` instead if too many sessions have taken
    /// process ids of this gateway away.
    pub fn begin_migration<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let own_pids = pids_of(self.client().local_store().unwrap_or_default());
            if own_pids.contains(&backend.pid) && !self.backends.reserve_pid(backend.pid) {
                return false;
            }

            backend.set_migrating(true);
            backend.advisory.freed().await;
            backend.advisory.leave_queues().await;
            true
        })
    }

    /// Registers the new copy of a session. The caller must call [`Self::accept_migration`] next, and [`Self::leave`] when
    /// the copy ends. Fails with 3D000 if its database is gone, and with 55006 if the session has a copy here.
    pub fn enter_migrated(&self, saved: &MigratableBackend) -> SqlResult<Arc<Backend>> {
        let catalog = self.leased_catalog()?;
        let current = catalog.current();
        let Some(database) = current.database_by_id(saved.database).cloned() else {
            return Err(sql_error!(INVALID_CATALOG_NAME, "database with OID {} does not exist", saved.database));
        };

        let startup = Startup {
            user: saved.user.clone(),
            database: database.name.clone(),
            client_address: saved.client_address.clone(),
            server_address: saved.server_address.clone(),
            system_user: saved.system_user.clone(),
            ..Startup::default()
        };
        let pid = saved.session.pid;
        let resources = self.resource_groups.join(&current, saved.role, &database);
        let mut backend = self.new_backend(pid, (&startup, saved.role, database), resources, catalog);

        backend.started_us = saved.started_us;
        backend.set_migrating(true);
        backend.restore_activity(&saved.activity);
        if let Some(secret) = &saved.cancel_key {
            backend.set_secret(secret.clone());
        }

        let is_here = || sql_error!(OBJECT_IN_USE, "the session with PID {pid} is on this node already");
        self.backends.register_migrated(backend).ok_or_else(is_here)
    }

    /// Records the new copy of a session, and gives it the notifications and the advisory locks of the old one.
    pub fn accept_migration<'a>(
        &'a self,
        backend: &'a Arc<Backend>,
        saved: &'a MigratableBackend,
    ) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            self.notify_channels.restore(backend, &saved.listener);
            backend.advisory.join(saved.session, &saved.advisory_locks).await?;
            backend.cancel.check_terminated()
        })
    }

    /// Makes this copy of a session, be it the old or the new one, the one that goes on. Fails with a fatal error if its
    /// advisory locks cannot be taken from the other one.
    pub fn resume_after_migration<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            backend.advisory.claim().await.map_err(SqlError::fatal)?;
            backend.set_migrating(false);
            Ok(())
        })
    }

    /// Passes a request to terminate on to the new copy of a session, if it has reached the old one. It may have come
    /// before the new one was there.
    pub fn finish_migration<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let pid = backend.pid;
            let signal = SignalRequest { pid, terminate: true, ..SignalRequest::default() };
            if backend.has_terminate_signal()
                && let Err(error) = self.client().signal(signal).await
            {
                tracing::warn!(pid, %error, "a request to terminate was not passed on to a session that has moved");
            }
        })
    }
}

//! Lets sessions log in, enter and leave a gateway, and lists and cancels them.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    Database, LeasedCatalog, SessionRef,
    error::{SqlError, SqlResult, SqlState},
};
use proto::wire::{GatewayResponse, SignalRequest};

use crate::{
    Gateway,
    advisory::SessionAdvisoryLocks,
    backend::Backend,
    config::{ClientAccess, Startup},
    liveness::SessionList,
    login::{self, LoginRequest, RequiredCredential},
    resources::SessionResources,
    sequence::Sequences,
    starting_up_error,
};

impl Gateway {
    /// Tells the gateway how clients reach it. Only the first call has an effect.
    pub fn set_client_access(&self, access: ClientAccess) {
        self.client_access.get_or_init(|| access);
    }

    /// Returns how clients reach this node; `None` until the server has set it.
    pub fn client_access(&self) -> Option<&ClientAccess> {
        self.client_access.get()
    }

    /// Returns whom the node admits without a password under the default login rules.
    pub fn trust(&self) -> login::Trust {
        self.client_access().map(|access| access.trust).unwrap_or_default()
    }

    /// Returns whether no password has ended trust yet and the login rules are the default ones.
    pub fn awaits_first_password(&self) -> bool {
        let current = self.catalog.get().map(|catalog| catalog.current());
        current.is_some_and(|catalog| !catalog.roles().has_ended_trust() && !catalog.configuration().has_login_rules())
    }

    /// Returns how a client must authenticate. Fails with 28000 if the login rules reject it, and with 57P03 if this
    /// node does not know the current roles.
    pub async fn proof(&self, applicant: &LoginRequest<'_>) -> SqlResult<RequiredCredential> {
        let catalog = self.catalog.get().ok_or_else(starting_up_error)?;
        let refused = |error: SqlError| {
            let message = "the database system is not accepting connections";
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, message).with_detail(error.message.clone())
        };

        catalog.held().await.map_err(refused)?;
        let current = catalog.current();
        let now_us = self.now_us() as i64;
        let proof =
            login::required_credential(current.roles(), current.configuration(), self.trust(), applicant, now_us);
        catalog.check().map_err(refused)?;
        proof
    }

    /// Returns the reference by which stored records name this node's session with the process id `pid`.
    pub fn session_ref(&self, pid: u32) -> SessionRef {
        let store = self.config.client.local_store().unwrap_or_default();
        SessionRef { gateway: self.id(), pid, store: store.0 }
    }

    /// Lists the sessions of this node only, which takes no request.
    pub fn local_sessions(&self) -> SessionList {
        let store = self.config.client.local_store().unwrap_or_default();
        let response = GatewayResponse { gateway_id: self.id(), sessions: self.backends.list(), ..Default::default() };
        SessionList::new(&self.config.client, vec![(store, response)])
    }

    /// Returns the number of sessions.
    pub fn sessions(&self) -> usize {
        self.backends.len()
    }

    /// Whether another session has begun a statement within the last 20 ms.
    pub fn is_busy_beside(&self, backend: &Backend) -> bool {
        let since_us = self.now_us().saturating_sub(20_000);
        self.backends.count(|other| other.pid != backend.pid && other.has_begun_since(since_us)) > 0
    }

    /// Ends every session with `error`.
    pub fn terminate_all(&self, error: &SqlError) {
        self.backends.terminate_all(error);
    }

    /// Handles a CancelRequest for a session on any node. A wrong secret or process id is silently ignored.
    pub async fn cancel(&self, pid: u32, secret: Bytes) {
        // Ignore a request with an empty secret, which would be mistaken for a trusted signal from `pg_cancel_backend`.
        if secret.is_empty() {
            return;
        }
        if let Err(error) = self.signal(SignalRequest { pid, secret, ..SignalRequest::default() }).await {
            tracing::warn!(pid, %error, "a cancel request was not passed on");
        }
    }

    /// Cancels a session's statement, or terminates the session, on whichever node it runs. Returns `false` if no
    /// answering node has the session.
    pub async fn signal(&self, signal: SignalRequest) -> SqlResult<bool> {
        // During a move, the session may go on with its copy on another node.
        let local_backend = self.backends.signal(&signal);
        if local_backend.as_ref().is_some_and(|backend| !backend.is_migrating()) {
            return Ok(true);
        }
        Ok(self.config.client.signal(signal).await? || local_backend.is_some())
    }

    /// Registers a session and assigns its process id. `startup` includes the oid of its role. The caller must call
    /// [`Self::leave`] when the session ends.
    pub fn enter(&self, startup: (&Startup, u32, Database), catalog: &Arc<LeasedCatalog>) -> Arc<Backend> {
        let store = self.config.client.local_store().unwrap_or_default();
        let resources = self.resource_groups.join(&catalog.current(), startup.1, &startup.2);
        self.backends.register(store, |pid| self.new_backend(pid, startup, resources, catalog))
    }

    pub(crate) fn new_backend(
        &self,
        pid: u32,
        startup: (&Startup, u32, Database),
        resources: SessionResources,
        catalog: &Arc<LeasedCatalog>,
    ) -> Backend {
        let namespace = startup.2.id;
        let sequences = Sequences::new(Arc::clone(&self.sequence_pools), namespace, self.temporary_schema(pid));
        let advisory = SessionAdvisoryLocks::new(
            self.config.clone(),
            Arc::clone(catalog),
            self.session_ref(pid),
            namespace,
            self.injected_bug,
        );
        Backend::new(pid, startup, resources, sequences, advisory, self.now_us())
    }

    /// Unregisters a session that has ended: counts its times for the statistics, and stops its LISTENs.
    pub fn leave(&self, backend: &Backend) {
        backend.flush_session_times(self.counters(), self.now_us());
        self.notify_channels.unlisten(backend.pid, None);
        self.release_temporary_storage(backend.pid);
        // This comes last, because a session that moves back here then gets the same process id.
        self.backends.unregister(backend.pid);
    }
}

//! A session, and the combinations in which its parts are borrowed. Making one only copies references. The methods of
//! each type are in the modules of their subjects.

use std::sync::Arc;

use catalog::{CatalogSnapshot, LeasedCatalog, error::SqlResult};
use gateway::{Gateway, backend::Backend, cancel::StatementGuard};

use super::{
    SqlNode,
    copy::state::CopyIn,
    protocol::request::ClientRequestInProgress,
    settings::Settings,
    state::{
        NameResolution, OpenTransaction, Outbox, Portals, PreparedStatement, PreparedStatements, ReplicationState,
        SessionState, StatementState, Transaction,
    },
};

/// One connection's session. Not shared: the protocol feeds it one message after another.
///
/// The future that owns it must run in a [`gateway::thread::SessionThread`]. [`crate::LocalSession`] does that for each
/// call.
pub struct Session {
    // The handles of the node.
    pub(super) node: Arc<SqlNode>,
    pub(super) gateway: Arc<Gateway>,
    pub(super) catalog: Arc<LeasedCatalog>,
    pub(super) backend: Arc<Backend>,

    pub(super) state: SessionState,

    // The client's message, and what is left of it.
    pub(super) request_in_progress: ClientRequestInProgress,
    pub(super) statement: StatementState,
    pub(super) copy_in: Option<Box<CopyIn>>,
    pub(super) outbox: Outbox,
    /// The last statement of a Query message that has completed, kept for [`Session::take_finished_statement`].
    pub(super) finished: Option<Arc<PreparedStatement>>,
}

gateway::impl_auto_traits!(Send for Session {
    node, gateway, catalog, backend, state, request_in_progress, statement, copy_in, outbox, finished,
});

/// Writes a session's lines to the server's log.
pub struct SessionLog<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) backend: &'a Backend,
    pub(super) settings: &'a Settings,
    pub(super) prepared_statements: &'a PreparedStatements,
    pub(super) portals: &'a Portals,
}

/// Reads a session's catalog, settings and transaction, and changes none of them.
pub struct SessionView<'a> {
    pub(super) gateway: &'a Arc<Gateway>,
    pub(super) catalog: &'a Arc<LeasedCatalog>,
    pub(super) backend: &'a Arc<Backend>,
    pub(super) settings: &'a Settings,
    pub(super) transaction: &'a Transaction,
    pub(super) name_resolution: &'a NameResolution,
    pub(super) statement: &'a StatementState,
}

/// Reads, writes and locks in a session's transaction. It cannot change a setting, reach a portal or run the executor.
pub struct TransactionAccess<'a> {
    pub(super) gateway: &'a Arc<Gateway>,
    pub(super) catalog: &'a Arc<LeasedCatalog>,
    pub(super) backend: &'a Arc<Backend>,
    pub(super) settings: &'a Settings,
    pub(super) transaction: &'a mut Transaction,
    pub(super) name_resolution: &'a mut NameResolution,
    pub(super) outbox: &'a mut Outbox,
    pub(super) replication: &'a mut ReplicationState,
    pub(super) statement: &'a mut StatementState,
}

/// Changes a session's settings: checks the privileges, lets the transaction save the old values for a rollback, and
/// reports the new ones to the client.
pub struct SettingsEditor<'a> {
    pub(super) gateway: &'a Arc<Gateway>,
    pub(super) catalog: &'a Arc<LeasedCatalog>,
    pub(super) backend: &'a Arc<Backend>,
    pub(super) settings: &'a mut Settings,
    pub(super) transaction: &'a mut Transaction,
    pub(super) name_resolution: &'a mut NameResolution,
    pub(super) outbox: &'a mut Outbox,
    pub(super) replication: &'a mut ReplicationState,
    pub(super) statement: &'a mut StatementState,
}

/// Plans a session's statements, and replans them after a change of the catalog. It runs none of them.
pub(super) struct StatementPreparer<'a> {
    pub access: TransactionAccess<'a>,
    pub node: &'a SqlNode,
    pub statements: &'a mut PreparedStatements,
    pub portals: &'a Portals,
}

impl Session {
    /// Returns the session's log.
    pub fn log(&self) -> SessionLog<'_> {
        let SessionState { settings, prepared_statements, portals, .. } = &self.state;
        SessionLog { gateway: &self.gateway, backend: &self.backend, settings, prepared_statements, portals }
    }

    /// Returns what the session's statements see.
    pub fn view(&self) -> SessionView<'_> {
        let Session { gateway, catalog, backend, state, statement, .. } = self;
        let SessionState { settings, transaction, name_resolution, .. } = state;
        SessionView { gateway, catalog, backend, settings, transaction, name_resolution, statement }
    }

    /// Returns the access to the session's transaction, which need not be open yet.
    pub fn transaction(&mut self) -> TransactionAccess<'_> {
        self.preparer().access
    }

    /// Returns the editor of the session's settings.
    pub fn settings_editor(&mut self) -> SettingsEditor<'_> {
        let Session { gateway, catalog, backend, state, statement, outbox, .. } = self;
        let SessionState { settings, transaction, name_resolution, replication, .. } = state;
        SettingsEditor {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            replication,
            statement,
            outbox,
        }
    }

    #[inline]
    pub(super) fn preparer(&mut self) -> StatementPreparer<'_> {
        let Session { node, gateway, catalog, backend, state, statement, outbox, .. } = self;
        let SessionState { settings, transaction, name_resolution, replication, .. } = state;
        let access = TransactionAccess {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            replication,
            statement,
            outbox,
        };
        StatementPreparer { access, node, statements: &mut state.prepared_statements, portals: &state.portals }
    }

    /// Short for [`SessionView::snapshot`].
    pub fn snapshot(&self) -> Arc<CatalogSnapshot> {
        self.view().snapshot()
    }

    /// Short for [`SessionView::guard`].
    pub fn guard(&self) -> StatementGuard {
        self.view().guard()
    }

    /// Short for [`TransactionAccess::open_if_idle`].
    pub(super) fn open_transaction_if_idle(&mut self, explicit: bool) -> SqlResult<&mut OpenTransaction> {
        self.state.transaction.begin_if_idle(explicit, &self.state.settings, &self.gateway, &self.backend)
    }

    /// Short for [`TransactionAccess::get_or_begin_transaction`].
    pub(super) fn ensure_open_transaction(&mut self) -> SqlResult<&mut OpenTransaction> {
        let is_explicit = false;
        self.open_transaction_if_idle(is_explicit)
    }

    /// Returns the SQL service of the session's node.
    pub fn node(&self) -> &Arc<SqlNode> {
        &self.node
    }

    /// Returns the state that the sessions of this node share.
    pub fn gateway(&self) -> &Arc<Gateway> {
        &self.gateway
    }

    /// Returns the part of the session's state that other sessions can access.
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }
}

impl TransactionAccess<'_> {
    pub(super) fn view(&self) -> SessionView<'_> {
        let TransactionAccess { gateway, catalog, backend, settings, transaction, name_resolution, statement, .. } =
            self;
        SessionView { gateway, catalog, backend, settings, transaction, name_resolution, statement }
    }

    pub(super) fn snapshot(&self) -> Arc<CatalogSnapshot> {
        self.view().snapshot()
    }

    pub(super) fn guard(&self) -> StatementGuard {
        self.view().guard()
    }
}

impl SettingsEditor<'_> {
    pub(super) fn view(&self) -> SessionView<'_> {
        let SettingsEditor { gateway, catalog, backend, settings, transaction, name_resolution, statement, .. } = self;
        SessionView { gateway, catalog, backend, settings, transaction, name_resolution, statement }
    }

    pub(super) fn transaction(&mut self) -> TransactionAccess<'_> {
        TransactionAccess {
            gateway: self.gateway,
            catalog: self.catalog,
            backend: self.backend,
            settings: self.settings,
            transaction: self.transaction,
            name_resolution: self.name_resolution,
            replication: self.replication,
            statement: self.statement,
            outbox: self.outbox,
        }
    }

    pub(super) fn snapshot(&self) -> Arc<CatalogSnapshot> {
        self.view().snapshot()
    }
}

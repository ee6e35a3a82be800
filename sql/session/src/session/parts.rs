//! The combinations in which the parts of a session are borrowed. Making one only copies references. The methods of
//! each type are in the modules of their subjects.

use std::sync::Arc;

use catalog::{CatalogSnapshot, LeasedCatalog, error::SqlResult};
use gateway::{Gateway, backend::Backend, cancel::StatementGuard};
use kv::Instant;

use super::{
    NameResolution, Outbox, Portals, PreparedStatements, Session, Settings, SqlNode,
    transaction::{OpenTransaction, Transaction},
};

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
    pub(super) deadline: Option<Instant>,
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
    pub(super) deadline: Option<Instant>,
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
    pub(super) deadline: Option<Instant>,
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
        let Session { gateway, backend, settings, prepared_statements: statements, portals, .. } = self;
        SessionLog { gateway, backend, settings, prepared_statements: statements, portals }
    }

    /// Returns what the session's statements see.
    pub fn view(&self) -> SessionView<'_> {
        let Session {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            statement_deadline: deadline,
            ..
        } = self;
        SessionView { gateway, catalog, backend, settings, transaction, name_resolution, deadline: *deadline }
    }

    /// Returns the access to the session's transaction, which need not be open yet.
    pub fn transaction(&mut self) -> TransactionAccess<'_> {
        let Session {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            outbox,
            statement_deadline: deadline,
            ..
        } = self;
        TransactionAccess {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            outbox,
            deadline: *deadline,
        }
    }

    /// Returns the editor of the session's settings.
    pub fn settings_editor(&mut self) -> SettingsEditor<'_> {
        let Session {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            outbox,
            statement_deadline: deadline,
            ..
        } = self;
        SettingsEditor {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            outbox,
            deadline: *deadline,
        }
    }

    pub(super) fn preparer(&mut self) -> StatementPreparer<'_> {
        let Session { gateway, catalog, backend, settings, transaction, name_resolution, outbox, .. } = self;
        let deadline = self.statement_deadline;
        let access =
            TransactionAccess { gateway, catalog, backend, settings, transaction, name_resolution, outbox, deadline };
        StatementPreparer {
            access,
            node: &self.node,
            statements: &mut self.prepared_statements,
            portals: &self.portals,
        }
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
        self.transaction.begin_if_idle(explicit, &self.settings, &self.gateway, &self.backend)
    }

    /// Short for [`TransactionAccess::get_or_begin_transaction`].
    pub(super) fn ensure_open_transaction(&mut self) -> SqlResult<&mut OpenTransaction> {
        let is_explicit = false;
        self.open_transaction_if_idle(is_explicit)
    }
}

impl TransactionAccess<'_> {
    pub(super) fn view(&self) -> SessionView<'_> {
        let TransactionAccess { gateway, catalog, backend, settings, transaction, name_resolution, deadline, .. } =
            self;
        SessionView { gateway, catalog, backend, settings, transaction, name_resolution, deadline: *deadline }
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
        let SettingsEditor { gateway, catalog, backend, settings, transaction, name_resolution, deadline, .. } = self;
        SessionView { gateway, catalog, backend, settings, transaction, name_resolution, deadline: *deadline }
    }

    pub(super) fn transaction(&mut self) -> TransactionAccess<'_> {
        let SettingsEditor { gateway, catalog, backend, settings, transaction, name_resolution, outbox, deadline } =
            self;
        TransactionAccess {
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            name_resolution,
            outbox,
            deadline: *deadline,
        }
    }

    pub(super) fn snapshot(&self) -> Arc<CatalogSnapshot> {
        self.view().snapshot()
    }
}

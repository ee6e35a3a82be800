//! Enforces READ ONLY transactions (PostgreSQL manual, SET TRANSACTION). Every kind of statement that writes calls
//! [`TransactionAccess::check_access_mode`] first. Temporary tables and temporary sequences stay writable.
//!
//! On a standby every transaction is read-only, and nothing stays writable.
//!
//! A statement that may add data is also checked against `flaredb.max_database_size` here.

use catalog::error::{SqlError, SqlResult, SqlState, sql_bail};
use executor::plan_cache::CachedQuery;

use crate::{
    keyplan::{KeyPlan, ModifyPlan},
    plan::{PlanKind, StatementPlan},
    session::{TransactionAccess, state::FirstSnapshot},
};

impl TransactionAccess<'_> {
    /// Checks that the transaction's access mode allows a statement. In a read-only transaction, calls `forbidden`, and
    /// fails with 25006 if that returns a command name. The argument of `forbidden` is `false` when reading a past
    /// snapshot and on a standby, where not even temporary tables may be written.
    ///
    /// Also passes the access mode to the session's sequences, since any expression may call `nextval`.
    fn check_access_mode(&mut self, forbidden: impl FnOnce(bool) -> Option<&'static str>) -> SqlResult<()> {
        let is_standby = self.settings.parsed.in_hot_standby;
        let open = self.get_or_begin_transaction()?;
        let read_only = open.read_only || is_standby;
        let is_current = open.past_read.catalog.is_none() && !open.past_read.reads_nearest;

        self.backend.sequences.set_read_only(read_only);
        self.backend.sequences.set_lock_timeout(self.settings.parsed.lock_timeout);
        if read_only && let Some(command) = forbidden(is_current && !is_standby) {
            return Err(SqlError::read_only(command));
        }
        Ok(())
    }

    /// Fails with 25006 for `command` in a read-only transaction, unless it writes rows of a temporary table.
    pub fn admit_write(&mut self, command: &'static str, is_temporary: bool) -> SqlResult<()> {
        self.check_access_mode(|is_current| (!is_temporary || !is_current).then_some(command))
    }

    /// Like [`Self::admit_write`], for a command that may add data. Fails with 53100 if the database is too large.
    pub(crate) fn admit_growth(&mut self, command: &'static str, is_temporary: bool) -> SqlResult<()> {
        self.admit_write(command, is_temporary)?;
        self.view().check_database_size()
    }

    /// Fails with 25006 in an AS OF SYSTEM TIME transaction and on a standby, which can write nothing at all.
    pub(crate) fn check_not_past_or_standby(&mut self, command: &'static str) -> SqlResult<()> {
        self.check_access_mode(|is_current| (!is_current).then_some(command))
    }

    /// Fails with 25006 if a key plan (direct key accesses) would write or lock rows in a read-only transaction.
    pub(crate) fn check_key_plan_access_mode(&mut self, plan: &StatementPlan) -> SqlResult<()> {
        match &plan.kind {
            PlanKind::Key(key) if plan.writes => {
                let is_temporary = key.target().table.is_temporary();
                match &**key {
                    KeyPlan::Read(_) => self.admit_write("SELECT FOR UPDATE", is_temporary),
                    KeyPlan::Insert(_) => self.admit_growth("INSERT", is_temporary),
                    KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => self.admit_write("DELETE", is_temporary),
                    KeyPlan::Modify(_) => self.admit_growth("UPDATE", is_temporary),
                }
            }
            _ => Ok(()),
        }
    }

    /// Fails with 25006 if an analysed query writes or locks rows in a read-only transaction. Temporary tables are
    /// exempt, unless the transaction reads a past snapshot. Fails with 53100 if it may add data to a database that is
    /// too large.
    pub(crate) fn check_query_access_mode(&mut self, query: &CachedQuery) -> SqlResult<()> {
        let is_temporary = |oid: u32| {
            let schema = query.catalog().securable(oid).and_then(|relation| relation.schema);
            schema.is_some_and(|schema| schema.starts_with(catalog::descriptor::TEMPORARY))
        };

        self.check_access_mode(|is_current| {
            if !query.writes && !query.locks_rows {
                return None;
            }

            let statement = query.statement();
            let is_forbidden = statement.written_or_locked().into_iter().any(|oid| !is_current || !is_temporary(oid));
            is_forbidden.then(|| statement.writing_command().unwrap_or("SELECT"))
        })?;

        if query.writes && self.backend.resources.has_size_limit() && query.statement().stores_rows() {
            // The rows of a subscription are exempt, but not those that its triggers write.
            let is_applied = self.replication.apply_role.is_some() && !self.statement.is_in_function();
            if !is_applied {
                self.view().check_database_size()?;
            }
        }
        Ok(())
    }

    /// Passes the transaction's READ ONLY mode to the session's sequences, so that `nextval` respects it. Call it
    /// before evaluating expressions outside of a query.
    pub(crate) fn propagate_read_only_to_sequences(&mut self) -> SqlResult<()> {
        self.check_access_mode(|_| None)
    }

    /// Makes the open transaction READ ONLY or READ WRITE. Switching to READ WRITE fails with 25001 after the first
    /// query or a savepoint, and with 0A000 on a standby.
    pub(crate) fn set_read_only(&mut self, read_only: bool) -> SqlResult<()> {
        if !read_only && self.settings.parsed.in_hot_standby {
            sql_bail!(FEATURE_NOT_SUPPORTED, "cannot set transaction read-write mode during recovery");
        }

        let open = self.get_or_begin_transaction()?;
        let too_late = |message: &str| Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        if open.read_only && !read_only {
            if open.past_read.catalog.is_some() {
                return Err(SqlError::syntax("a transaction AS OF SYSTEM TIME is read-only"));
            }
            if !open.savepoints.is_empty() {
                return too_late("cannot set transaction read-write mode inside a read-only transaction");
            }
            // A KV transaction that is still `AtFirstRead` has only taken locks, which does not count as a query.
            if open.past_read.reads_nearest || (open.txn.is_some() && open.first_snapshot != FirstSnapshot::AtFirstRead)
            {
                return too_late("transaction read-write mode must be set before any query");
            }
        }

        open.read_only = read_only;
        // `nextval` and `setval` check their own copy of the mode.
        self.backend.sequences.set_read_only(read_only);
        Ok(())
    }
}

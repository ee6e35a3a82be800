//! Utility statements (DDL, VACUUM and the like), which run without the planner and the executor. To add one, add a
//! file here and an arm in [`dispatch`].

mod access;
mod branch;
mod branch_rights;
mod catalog_memory;
pub(super) mod command;
pub(super) mod control;
mod cron;
mod database;
mod database_copy;
mod ddl;
mod dispatch;
mod dry_run;
pub(super) mod event_triggers;
mod extension_script;
mod job_pause;
mod load;
mod maintenance;
mod materialized;
mod online_rewrite;
mod postgis;
mod regions;
mod reindex;
pub(super) mod subscription;
mod table_rewrite;
mod temporary;

use std::{fmt, sync::Arc};

use analyzer::ddl::{RoleStatement, SetConstraints, object::AlterDomain};
use catalog::{configuration::Parameter, error::SqlResult};
use futures::future::BoxFuture;
use pg::settings::{Assignment, SetStatement};
use syntax::{Command, SplitStatement};

use self::command::SchemaStatement;
pub(super) use self::dispatch::parse_and_classify;
use super::{
    Session, audit,
    protocol::portal::RunningStatement,
    settings::{
        AlterSystemAssignment, ROLE_SETTING, SEED_SETTING, audit_settings::is_audit_setting, log_settings::LogClass,
    },
};
use crate::session::settings::identity;

/// A utility statement (DDL, VACUUM and the like), which runs without the planner and the executor.
pub trait UtilityStatement: fmt::Debug + Send + Sync {
    /// Runs the statement. `single` means that it is alone in its message and outside of a transaction.
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>>;

    /// Returns whether the statement runs several steps in one transaction. Outside of a transaction block, such a
    /// statement is retried from its start after a conflict.
    fn has_steps(&self) -> bool {
        false
    }

    /// Returns whether the statement may compute or block, and so must run on the session's own thread.
    fn needs_thread(&self) -> bool {
        true
    }

    /// Returns whether `$n` in the statement is a parameter of what it defines, such as a function.
    fn has_own_parameters(&self) -> bool {
        false
    }

    /// Returns false if the statement is sure to fire no event trigger.
    fn may_fire_event_triggers(&self) -> bool {
        self.log_class() == LogClass::Ddl
    }

    /// The lowest value of `log_statement` that logs the statement.
    fn log_class(&self) -> LogClass {
        LogClass::Ddl
    }
}

/// A parsed statement: either a utility statement with its own `run` method, or a command that needs planning.
#[derive(Clone, Debug)]
pub enum ClassifiedStatement {
    Utility(Arc<dyn UtilityStatement>),
    Command(Command),
}

fn into_utility_statement<T: UtilityStatement + 'static>(statement: T) -> Arc<dyn UtilityStatement> {
    Arc::new(statement)
}

impl UtilityStatement for SetConstraints {
    fn log_class(&self) -> LogClass {
        LogClass::All
    }

    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(session.set_constraints(self, single))
    }
}

impl UtilityStatement for SplitStatement {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(session.split_regions(self, single))
    }
}

impl UtilityStatement for RoleStatement {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            // Validate the value of ALTER ROLE or ALTER DATABASE … SET. The setting `role` is only checked at login,
            // because its validity depends on who logs in.
            if let Self::Set { assignment: Assignment { name: Some(name), value: Some(value) }, .. } = self
                && name != ROLE_SETTING
            {
                session.view().check_may_change_setting(name, session.snapshot().user())?;
                session.settings.clone().set(name, value)?;
                session.settings_editor().notify_if_setting_ignored(name, value);
            }

            if let Self::SystemSetting { name, value } = self
                && Parameter::named(name).is_shown()
            {
                let assignment = AlterSystemAssignment::new(name, value.as_deref())?;
                if let (super::settings::TEXT_SEARCH_CONFIG_SETTING, Some(value)) = (assignment.name, value) {
                    identity::resolve_text_search_config(&session.snapshot(), value)?;
                }
                let checked = Self::SystemSetting { name: assignment.name.to_owned(), value: assignment.value };
                return session.run_role_statement(&checked, single).await;
            }

            session.run_role_statement(self, single).await
        })
    }
}

impl Session {
    /// Runs a checked statement about roles or stored settings, and logs it if it may have changed an audit setting.
    async fn run_role_statement(&mut self, statement: &RoleStatement, single: bool) -> SqlResult<RunningStatement> {
        let running = self.run_schema_change(SchemaStatement::Role(statement), single).await?;

        let (name, value) = match statement {
            RoleStatement::Set { assignment, .. } => (assignment.name.as_deref(), assignment.value.as_deref()),
            RoleStatement::SystemSetting { name, value } => (Some(name.as_str()), value.as_deref()),
            RoleStatement::ResetSystemSettings => (None, None),
            _ => return Ok(running),
        };
        if name.is_none_or(is_audit_setting) {
            audit::log_setting_change(&self.backend, &self.settings, name.unwrap_or("all"), value);
        }
        Ok(running)
    }
}

impl UtilityStatement for AlterDomain {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(session.run_schema_change(SchemaStatement::Domain(self), single))
    }
}

impl UtilityStatement for SetStatement {
    fn needs_thread(&self) -> bool {
        // The state of `random()` belongs to the session's thread.
        self.assignment.name.as_deref() == Some(SEED_SETTING)
    }

    fn log_class(&self) -> LogClass {
        LogClass::All
    }

    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            session.settings_editor().run_set(self, single)?;
            Ok(RunningStatement::new_completed(self.tag))
        })
    }
}

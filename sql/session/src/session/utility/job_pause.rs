//! A session's part in the rule for copies ([`catalog::job_pause`]): loading dumps, and `flaredb.resume_jobs`.
//!
//! Nothing marks the end of a dump, and `pg_restore --jobs` uses several sessions. So the statement of a dump that
//! brings a job pauses the database in its own commit, and the pause outlasts the load.

use analyzer::ddl::{AlterAction, DatabaseStatement, Ddl, Hint, RoleStatement};
use catalog::{
    CatalogSnapshot, Database,
    configuration::cron::CronSetting,
    descriptor::ttl,
    error::{Severity, SqlError, SqlResult, SqlState},
    job_pause::PauseCause,
};
use ddl::{PendingDdl, database::job_pause::is_mark_known};

use super::{classify::extension_statement, command::SchemaStatement, statement::UtilityStatement};
use crate::session::Session;

/// Returns whether a statement has given a table its TTL, or installs `pg_cron`. The extension may have existed, but
/// the rows of its jobs follow.
fn brings_jobs(statement: SchemaStatement<'_>, before: &CatalogSnapshot, after: &CatalogSnapshot) -> bool {
    match statement {
        SchemaStatement::Define(sql, "CREATE EXTENSION") => {
            let classify = |parsed| extension_statement(parsed, sql);
            let statements = pg::parse(sql).unwrap_or_default();
            statements
                .iter()
                .filter_map(classify)
                .any(|statement| matches!(statement, UtilityStatement::CreatePgCron(_)))
        }
        SchemaStatement::Ddl(Ddl::CreateTable(_) | Ddl::AlterTable(_), _) => {
            let lacked_ttl = |id: u32| before.by_id(id).is_none_or(|table| table.ttl_expression().is_none());
            after.tables_with_ttl().any(|table| lacked_ttl(table.id))
        }
        _ => false,
    }
}

/// Returns the database whose jobs a statement switches by `ttl_pause` or `cron.launch_active_jobs`.
fn switched_database(statement: SchemaStatement<'_>, catalog: &CatalogSnapshot) -> Option<Database> {
    let names_pause = |action: &AlterAction| match action {
        AlterAction::Hint(Hint::Parameters(parameters)) => parameters.iter().any(|(name, _)| name == ttl::PAUSE),
        _ => false,
    };

    match statement {
        SchemaStatement::Ddl(Ddl::AlterTable(alter), _) if alter.actions.iter().any(names_pause) => {
            catalog.database_by_id(catalog.database_id()).cloned()
        }
        SchemaStatement::Role(RoleStatement::SystemSetting { name, .. })
            if name == CronSetting::LaunchActiveJobs.name() =>
        {
            catalog.database(&catalog.configuration().cron().database_name).ok()
        }
        _ => None,
    }
}

fn unpaused_dump_warning(reason: &str) -> SqlError {
    SqlError::notice(Severity::Warning, SqlState::WARNING, "cron jobs and row-level TTL are not paused for this dump")
        .with_detail(reason.to_owned())
        .with_hint("Set ttl_pause, or turn cron.launch_active_jobs off, until the dump is loaded.")
}

impl Session {
    /// Pauses the database in `pending` if `statement` belongs to a dump and brings jobs. Warns if any other statement
    /// expects jobs to run that are paused.
    pub(super) async fn pause_or_warn_of_pause(
        &mut self,
        statement: SchemaStatement<'_>,
        before: &CatalogSnapshot,
        pending: &mut PendingDdl,
    ) -> SqlResult<()> {
        let concerned = if brings_jobs(statement, before, &pending.catalog) {
            before.database_by_id(before.database_id()).cloned()
        } else if self.is_loading_dump() {
            None
        } else {
            switched_database(statement, before)
        };
        let Some(database) = concerned else { return Ok(()) };

        if !self.is_loading_dump() {
            self.outbox.notices.extend(database.pause_notice(Severity::Warning));
        } else if !database.are_jobs_paused() {
            self.pause_for_dump(&database, pending).await?;
        }
        Ok(())
    }

    /// Returns whether the session has the settings with which each script of pg_dump, and each connection of
    /// pg_restore, begins.
    fn is_loading_dump(&self) -> bool {
        let has_value =
            |name: &str, expected: &str| self.state.settings.show(name).is_ok_and(|value| value == expected);
        self.state.settings.search_path().iter().all(String::is_empty)
            && has_value("check_function_bodies", "off")
            && has_value("client_min_messages", "warning")
    }

    async fn pause_for_dump(&mut self, database: &Database, pending: &mut PendingDdl) -> SqlResult<()> {
        // Any role can imitate a dump, and must not stop the jobs of others by that. A dump may change the session's
        // user, so the role that has logged in counts.
        let owner = pending.catalog.protection(&pending.catalog.own_database()).owner;
        if !pending.catalog.acts_as(self.backend.role, owner) {
            self.outbox.notices.push(unpaused_dump_warning("Only the owner of the database can pause them."));
            return Ok(());
        }
        if !is_mark_known(&self.gateway).await? {
            self.outbox.notices.push(unpaused_dump_warning("The upgrade of the cluster is not finalized."));
            return Ok(());
        }

        // A dump hides notices, and pg_restore hides warnings too.
        let paused = database.with_pause(PauseCause::Dump);
        tracing::warn!(database = paused.name, "a dump pauses cron jobs and row-level TTL: see flaredb.paused_jobs");
        self.outbox.notices.extend(paused.pause_notice(Severity::Warning));
        pending.put_database(paused);
        Ok(())
    }

    /// Runs `flaredb.resume_jobs` for the database `name`, or else for all that the copy of the cluster has paused.
    /// Fails with 42501 unless the user owns them, with 25006 on a standby, and with 55000 under cluster version 8.
    pub(in crate::session) async fn resume_jobs(&mut self, name: Option<&str>) -> SqlResult<()> {
        self.gateway.check_not_standby("flaredb.resume_jobs()")?;
        if !is_mark_known(&self.gateway).await? {
            let message = "flaredb.resume_jobs needs a cluster whose upgrade is finalized";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Until then, reset ttl_pause of each table, and cron.launch_active_jobs."));
        }
        if let Some(name) = name {
            return self.resume_database(name).await;
        }

        let databases = Vec::from_iter(self.snapshot().databases().filter(Database::are_jobs_paused));
        if databases.is_empty() {
            let notice = SqlError::notice(Severity::Notice, SqlState::SUCCESS, "no database has paused jobs");
            let hint =
                "A copy from before the upgrade was finalized has ttl_pause set, and cron.launch_active_jobs off.";
            self.outbox.notices.push(notice.with_hint(hint));
        }

        for database in databases {
            if database.pause_cause().is_of_cluster() {
                self.resume_database(&database.name).await?;
            } else {
                self.outbox.notices.extend(database.pause_notice(Severity::Warning));
            }
        }
        Ok(())
    }

    async fn resume_database(&mut self, name: &str) -> SqlResult<()> {
        let statement = DatabaseStatement::ResumeJobs { name: name.to_owned() };
        self.run_schema_change(SchemaStatement::Database(&statement), false).await.map(drop)
    }
}

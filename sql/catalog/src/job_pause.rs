//! The rule for copies: no background job acts on a copy until somebody asks for that. Pure logic, without I/O.
//!
//! A copy is made to get rows back, or to try something out. A cron job may be the one that did the damage, and TTL
//! would delete the rows that have expired since. So the transaction that commits a copy also writes a [`PauseCause`]
//! into the database's record, and no node can see the jobs without it. The launchers of cron and TTL obey that mark,
//! and `flaredb.resume_jobs` removes it. Jobs and tables are not changed, so what a user has turned off stays off.
//!
//! - Only a database with something to pause is marked. A job that is added to another one later just runs.
//! - A standby needs no mark, because it launches nothing. It gets those of its source, which outlast its promotion.
//! - A subscription is paused by [losing its slot](crate::subscription::disabled). The original still reads that slot,
//!   and not even DROP SUBSCRIPTION may reach it. So it runs as soon as it is enabled with a slot of its own.
//! - The nodes of cluster version 8 would ignore the mark. There, a copy sets `ttl_pause` and `cron.launch_active_jobs`.

pub use crate::database::PauseCause;
use crate::{
    CatalogSnapshot, Database,
    error::{Severity, SqlError, SqlState},
};

impl PauseCause {
    /// The cause as `flaredb.paused_jobs` shows it.
    pub fn name(self) -> &'static str {
        match self {
            PauseCause::None => "unknown",
            PauseCause::Restore => "restore",
            PauseCause::Fork => "fork",
            PauseCause::DatabaseRestore => "database restore",
            PauseCause::Branch => "branch",
            PauseCause::Copy => "copy",
            PauseCause::Dump => "dump",
            PauseCause::Flashback => "flashback",
        }
    }

    /// Returns whether the whole cluster was copied. Any other pause was in force in that cluster's original too.
    pub fn is_of_cluster(self) -> bool {
        matches!(self, PauseCause::Restore | PauseCause::Fork)
    }
}

/// Returns the statement that resumes the jobs of the database `name`.
pub fn resume_statement(name: &str) -> String {
    format!("SELECT flaredb.resume_jobs('{}')", name.replace('\'', "''"))
}

impl Database {
    /// Returns whether the database's cron jobs and row-level TTL are paused.
    pub fn are_jobs_paused(&self) -> bool {
        self.pause_cause != i32::from(PauseCause::None)
    }

    /// Returns the record with its jobs paused, or with [`PauseCause::None`] resumed.
    #[must_use]
    pub fn with_pause(&self, cause: PauseCause) -> Database {
        Database { pause_cause: cause.into(), ..self.clone() }
    }

    /// Builds the message that tells a client of the pause; `None` if the jobs are not paused.
    pub fn pause_notice(&self, severity: Severity) -> Option<SqlError> {
        if !self.are_jobs_paused() {
            return None;
        }

        let sqlstate = if severity == Severity::Warning { SqlState::WARNING } else { SqlState::SUCCESS };
        let message = format!("cron jobs and row-level TTL are paused in database \"{}\"", self.name);
        let hint = format!("To resume them: {};", resume_statement(&self.name));
        Some(SqlError::notice(severity, sqlstate, message).with_hint(hint))
    }
}

impl CatalogSnapshot {
    /// Returns whether the jobs of this snapshot's database are paused.
    pub fn are_jobs_paused(&self) -> bool {
        self.database_by_id(self.database_id()).is_some_and(Database::are_jobs_paused)
    }
}

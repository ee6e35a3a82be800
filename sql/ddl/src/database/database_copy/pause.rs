//! Pauses the jobs of a copy in the commit that creates it. [`catalog::job_pause`] has the rule.

use std::sync::Arc;

use catalog::{error::SqlResult, job_pause::PauseCause, summary::Feature};
use pg::extensions::pg_cron;

use super::{DatabaseCopy, SourceDatabase, SourceKind};
use crate::database::job_pause::is_mark_known;

impl DatabaseCopy<'_> {
    /// Marks the new database, if a job could act on it.
    pub(super) async fn pause_jobs(&mut self) -> SqlResult<()> {
        let Some(cause) = self.pause_cause() else { return Ok(()) };
        if is_mark_known(self.gateway).await? {
            let database = self.pending.catalog.database(&self.new_database.name)?;
            self.pending.put_database(database.with_pause(cause));
        } else if cause != PauseCause::Copy {
            for table in &mut self.tables {
                if let Some(paused) = table.new.with_ttl_paused() {
                    table.new = Arc::new(paused);
                }
            }
        }
        Ok(())
    }

    fn pause_cause(&self) -> Option<PauseCause> {
        let SourceDatabase { catalog, database, kind } = self.source;
        let has_jobs = catalog.tables_with_ttl().next().is_some() || catalog.extension(pg_cron::NAME).is_some();
        // A job of another database may name this one, at the latest when it takes its original's name.
        let may_be_named = self.gateway.known_catalog().databases_with(Feature::Cron).next().is_some();

        match kind {
            // What is made from a declared template is a new database, which is meant to have these jobs.
            SourceKind::Template if database.is_template && !database.are_jobs_paused() => None,
            // It resumes together with the restored cluster.
            SourceKind::Template if database.is_template && database.pause_cause().is_of_cluster() => {
                has_jobs.then_some(database.pause_cause())
            }
            SourceKind::Template => has_jobs.then_some(PauseCause::Copy),
            SourceKind::Branch(_) => (has_jobs || may_be_named).then_some(PauseCause::Branch),
            SourceKind::Backup => (has_jobs || may_be_named).then_some(PauseCause::DatabaseRestore),
        }
    }
}

//! Runs FLASHBACK ([`ddl::flashback`]) in a session.
//!
//! | file | |
//! | --- | --- |
//! | `names` | the time and the relations that a statement means |
//! | `execution` | the job, its locks and its commit |
//! | `database` | FLASHBACK DATABASE, for another database or a dropped one |
//! | `restore` | tables of a backup |
//! | `result` | the rows that the statement returns |

mod database;
mod execution;
mod names;
pub(crate) mod restore;
pub(super) mod result;

use std::sync::Arc;

use catalog::error::{SqlResult, sql_bail, sql_error};
use futures::FutureExt;
use proto::{Timestamp, version::Feature};
use syntax::flashback::{Flashback, Subject, TAG};

use crate::{
    keyplan::run::Rows,
    session::{
        Session,
        protocol::step::RowShape,
        state::{CommandTag, RunningStatement, completed_statement_with_rows},
    },
};

/// Runs FLASHBACK, and commits it. Fails with 25001 in a transaction block.
pub(super) async fn run(session: &mut Session, statement: &Flashback, single: bool) -> SqlResult<RunningStatement> {
    if !single {
        sql_bail!(ACTIVE_SQL_TRANSACTION, "{TAG} cannot run inside a transaction block");
    }
    session.check_flashback_allowed(statement.is_dry_run).await?;

    let ts = match &statement.time {
        Some(time) => Some(session.transaction().resolve_as_of(time).await?),
        None => None,
    };
    let lines = match &statement.subject {
        Subject::Tables(names) => {
            let request = session.request_for_relations(names, ts, statement.new_name.clone()).boxed().await?;
            session.flash_back(&request, statement.is_dry_run).boxed().await?
        }
        Subject::Database(name) => session.flash_back_database(name, ts, statement).boxed().await?,
    };
    session.commit().await?;

    let types = result::COLUMNS.map(|(_, column_type)| column_type.plain()).to_vec();
    let shape = Arc::new(RowShape { types, settings: session.state.settings.format.clone() });
    let rows = Rows { count: lines.len(), datums: lines.into_iter().flat_map(result::row_of).collect() };
    let tag = if statement.is_dry_run { format!("{TAG} DRY RUN") } else { TAG.to_owned() };
    Ok(completed_statement_with_rows(shape, rows, CommandTag::Fixed(tag)))
}

impl Session {
    /// Fails with 25006 where nothing may be written, and with 55000 until the cluster's upgrade is finalized.
    async fn check_flashback_allowed(&mut self, is_dry_run: bool) -> SqlResult<()> {
        self.guard().run(self.catalog.held()).await?;
        self.ensure_open_transaction()?;
        self.gateway.check_not_standby(TAG)?;
        if !is_dry_run {
            self.transaction().admit_write(TAG, false)?;
        }

        let pd = &self.gateway.config().pd;
        if pd.known_cluster_version().allows(Feature::Flashback)
            || self.guard().wait_for(pd.cluster_version()).await?.allows(Feature::Flashback)
        {
            return Ok(());
        }
        Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "{TAG} needs a cluster whose upgrade is finalized")
            .with_hint("Until then, copy the rows back with AS OF SYSTEM TIME."))
    }

    /// Fails with 72000 if `ts` precedes the restore or the promotion that has made this cluster.
    async fn check_in_timeline(&mut self, ts: Timestamp) -> SqlResult<()> {
        if ts < self.guard().wait_for(self.gateway.client().timeline_start()).await? {
            let error = sql_error!(SNAPSHOT_TOO_OLD, "that time lies before this cluster was restored or promoted");
            return Err(error.with_hint("Restore the table or the database from a backup."));
        }
        Ok(())
    }
}

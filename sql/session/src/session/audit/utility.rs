//! Logs utility statements and replication commands.

use std::sync::Arc;

use analyzer::ddl::{Ddl, RelationName, Utility};
use catalog::{CatalogSnapshot, configuration::audit::AuditClass, error::SqlResult};
use ddl::{PendingDdl, table::truncate};
use pg::{ParsedStatement, ast::Node};

use super::{
    commands::AuditedCommand,
    definitions::definition_entries,
    entry::Entry,
    lines::Parameters,
    relations::truncation_entries,
    trail::{CatalogChange, RunningCommand},
};
use crate::{
    plan::PlanKind,
    session::{
        Session,
        state::{Portal, RunningStatement},
    },
};

const NO_VALUES: Parameters = Parameters::Values(Vec::new());

impl Session {
    /// Runs and logs a statement of the client or of a function that is neither a query nor a write. Fails with 58030
    /// if a line cannot be stored.
    pub(in crate::session) async fn run_audited_command(
        &mut self,
        portal: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let prepared = Arc::clone(&portal.prepared);
        let sql = prepared.sql.as_str();
        let Some(command) = AuditedCommand::of(sql, &portal.plan.kind) else {
            return self.run_utility_with_event_triggers(portal, single).await;
        };

        let mut running_command = RunningCommand { sql: sql.to_owned(), ..RunningCommand::default() };
        match (command.entry.class, &portal.plan.kind) {
            (_, PlanKind::Copy(copy)) if copy.what.table.is_some() => {
                running_command.copy_entry = Some(command.entry.clone());
            }
            (AuditClass::Ddl | AuditClass::Role, _) => self.write_attempt(&command.entry, sql)?,
            (AuditClass::MiscSet, _) => {}
            _ => {
                let mut entries = vec![command.entry.clone()];
                entries.extend(command.parsed.iter().flat_map(|parsed| self.truncated_objects(parsed)));
                self.write_entries(entries, sql, &NO_VALUES)?;
            }
        }

        let depth = self.state.audit.commands.len();
        self.state.audit.commands.push(running_command);
        let result = self.run_utility_with_event_triggers(portal, single).await;
        self.state.audit.commands.truncate(depth + 1);
        let change = self.state.audit.commands.pop().and_then(|finished| finished.change);
        let running = result?;

        let entries = match command {
            AuditedCommand { entry, .. } if !entry.class.is_logged_afterwards() => Vec::new(),
            AuditedCommand { entry, .. } if !self.state.settings.parsed.log.audit.logs(entry.class) => Vec::new(),
            AuditedCommand { entry, parsed: Some(parsed), definition: Some(definition) } => {
                definition_entries(entry, &parsed, definition, change, self.snapshot())
            }
            AuditedCommand { entry, .. } => vec![entry],
        };
        // A command that has committed cannot fail any more. The log has its attempt.
        let written = self.write_entries(entries, sql, &NO_VALUES);
        if single { Ok(running) } else { written.map(|()| running) }
    }

    /// Logs the SET or RESET that has just turned the audit on.
    pub(in crate::session) fn audit_first_set(&mut self, portal: &Portal) -> SqlResult<()> {
        let sql = portal.prepared.sql.as_str();
        let entry = AuditedCommand::of(sql, &portal.plan.kind).map(|command| command.entry);
        self.write_entries(Vec::from_iter(entry.filter(|entry| entry.class == AuditClass::MiscSet)), sql, &NO_VALUES)
    }

    /// Notes a step of the running command that has made `pending` from the catalog `before`.
    pub(in crate::session) fn audit_schema_change(&mut self, before: &Arc<CatalogSnapshot>, pending: &PendingDdl) {
        if let Some(command) = self.state.audit.commands.last_mut() {
            command.change = Some(CatalogChange::with_step(command.change.take(), before, pending));
        }
    }

    /// Notes that the running command is about to fill its table or materialized view.
    pub(in crate::session) fn audit_fill(&mut self, table: &RelationName) {
        let id = self.snapshot().relation(table).ok().map(|table| table.id);
        if let Some(command) = self.state.audit.commands.last_mut() {
            command.filled_table = id;
        }
    }

    /// Logs a command of a replication connection, which may be about a slot.
    pub(in crate::session) fn audit_replication_command(
        &mut self,
        statement: &str,
        class: AuditClass,
        command: &'static str,
        slot: Option<&str>,
    ) -> SqlResult<()> {
        let entry = Entry::new(class, command);
        let entry = match slot {
            Some(slot) => entry.about("replication slot", slot.to_owned()),
            None => entry,
        };
        self.state.audit.begin_statement();
        self.write_entries(vec![entry], statement, &NO_VALUES)
    }

    /// Returns the entries that `pgaudit.role` selects for a TRUNCATE, and none for any other statement.
    fn truncated_objects(&self, parsed: &ParsedStatement) -> Vec<Entry> {
        if self.state.settings.parsed.log.audit.has_role
            && matches!(parsed.node(), Node::TruncateStmt(_))
            && let Ok(Some(Utility::Ddl(ddl))) = Utility::of(parsed, &self.backend.database.name)
            && let Ddl::Truncate(statement) = &*ddl
            && let catalog = self.snapshot()
            && let Ok((tables, _)) = truncate::tables(&catalog, statement)
        {
            return truncation_entries(&tables, &catalog, &self.state.settings);
        }
        Vec::new()
    }
}

//! Logs queries, writes and the calls of functions, before they run.

use catalog::{Table, TableDescriptor, configuration::audit::AuditClass, error::SqlResult, role::acl, types::text};
use executor::plan_cache::{CachedPlan, CachedQuery};
use pg::Operation;

use super::{
    entry::Entry,
    foreign_keys::accesses_by_keys,
    lines::Parameters,
    relations::{RelationAccess, descendant_entries, function_entry, relation_entries},
    trail::AuditAs,
};
use crate::{
    plan::PlanKind,
    session::{
        Session,
        settings::{Settings, audit_settings::AuditSettings},
        state::Portal,
    },
};

/// The text of the lines for the changes that a subscription applies.
const APPLIED_CHANGES: &str = "<applied by a subscription>";
const LONG_PARAMETER: &str = "<long param suppressed>";

/// Returns the values of a portal's parameters, if they are logged.
fn parameters_of(portal: &Portal, audit: AuditSettings, settings: &Settings) -> Parameters {
    // The parameters of a simple-protocol statement are only its own literals.
    if !audit.logs_parameters || portal.prepared.simple {
        return Parameters::Values(Vec::new());
    }

    let mut values = Vec::new();
    for (datum, pg_type) in portal.params.iter().zip(&portal.prepared.plan.param_types) {
        let mut value = String::new();
        if !datum.is_null() {
            text::format(datum, pg_type.plain(), &settings.format, &mut value);
        }
        let is_long = audit.max_parameter_bytes.is_some_and(|limit| value.len() > limit);
        values.push(if is_long { LONG_PARAMETER.to_owned() } else { value });
    }
    Parameters::Values(values)
}

/// Returns the entry of a query or write without an object.
fn own_entry(query: &CachedQuery) -> Entry {
    match query.write_kind {
        Some(kind) => Entry::new(AuditClass::Write, kind.name()),
        None => Entry::new(AuditClass::Read, "SELECT"),
    }
}

impl Session {
    /// Logs the query or write of a portal whose plan is current. Like the following methods, fails with 58030 if a
    /// line cannot be stored.
    pub(in crate::session) fn audit_portal(&mut self, portal: &Portal) -> SqlResult<()> {
        let parameters = parameters_of(portal, self.audit_settings(), &self.state.settings);
        let (mut copy_entry, copy_text) = self.state.audit.take_copy().unzip();
        let sql = copy_text.as_deref().unwrap_or(portal.prepared.sql.as_str());

        let statement = match &portal.plan.kind {
            PlanKind::Query(statement) => statement,
            PlanKind::Key(plan) => {
                let access = RelationAccess::of_key_plan(plan);
                return self.audit_access(copy_entry.unwrap_or_else(|| access.entry()), access, sql, &parameters);
            }
            _ => return Ok(()),
        };

        // Rules may have replaced a write by nothing.
        if let ([], Some(kind)) = (&statement.queries[..], statement.write_kind) {
            return self.write_entries(vec![Entry::new(AuditClass::Write, kind.name())], sql, &parameters);
        }
        for query in &statement.queries {
            let own = match statement.tag {
                Some("DO") => Entry::new(AuditClass::Function, "DO"),
                Some(tag) => Entry::new(AuditClass::Misc, tag),
                None => copy_entry.take().unwrap_or_else(|| own_entry(query)),
            };
            self.audit_analysed_query(query, Some(own), sql, &parameters)?;
        }
        Ok(())
    }

    /// Logs a query that is explained or starts in the executor.
    pub(in crate::session) fn audit_query(&mut self, query: &CachedQuery, audit_as: &AuditAs) -> SqlResult<()> {
        let (sql, own): (&str, _) = match audit_as {
            AuditAs::Query => (query.text(), None),
            AuditAs::Explained => (query.text(), Some(own_entry(query))),
            AuditAs::Nested(sql) => (sql, None),
            AuditAs::Logged => return Ok(()),
        };
        self.audit_analysed_query(query, own, sql, &Parameters::Variables)
    }

    /// Logs the relations that only the plan of a query shows: partitions, and those of inlined functions.
    pub(in crate::session) fn audit_plan(&mut self, query: &CachedQuery, plan: &CachedPlan) -> SqlResult<()> {
        let catalog = self.snapshot();
        let audit = self.audit_settings();
        let mut entries = Vec::new();
        if audit.logs_relations && audit.logs(AuditClass::Misc) {
            entries = descendant_entries(query.statement(), &plan.scanned, &catalog);
        }

        let accesses = Vec::from_iter(plan.plan.inlined_mentions.iter().cloned().map(RelationAccess));
        if let Some(first) = accesses.first() {
            entries.extend(relation_entries(first.entry(), &accesses, &catalog, &self.state.settings));
        }
        self.write_entries(entries, query.text(), &Parameters::Variables)
    }

    /// Logs the target of a COPY FROM. `columns` is its column list, which may be empty.
    pub(in crate::session) fn audit_copy_from(&mut self, table: &TableDescriptor, columns: &[String]) -> SqlResult<()> {
        let positions = Vec::from_iter(columns.iter().filter_map(|name| table.position(name)));
        let access = RelationAccess::of_columns(table, acl::INSERT, &positions);
        let (own, sql) = self.state.audit.take_copy().unwrap_or_else(|| (access.entry(), String::new()));
        self.audit_access(own, access, &sql, &Parameters::Values(Vec::new()))
    }

    /// Logs that a subscription is about to apply a batch of changes to `table`, if its session is audited. Fails with
    /// 58030 if a line cannot be stored.
    pub fn audit_applied_changes(&mut self, table: &Table, operation: Operation) -> SqlResult<()> {
        // The worker of a subscription sends no messages, at whose start ALTER SYSTEM would take effect.
        self.settings_editor().reload_system_settings();
        if !self.is_audited() {
            return Ok(());
        }

        let privilege = match operation {
            Operation::Insert => acl::INSERT,
            Operation::Update => acl::UPDATE,
            Operation::Delete => acl::DELETE,
            Operation::Truncate => acl::TRUNCATE,
        };
        let access = RelationAccess::of_rows(table.id, privilege);
        let entries = relation_entries(access.entry(), &[access], &self.snapshot(), &self.state.settings);
        self.state.audit.begin_message();
        self.state.audit.begin_statement();
        self.write_entries(entries, APPLIED_CHANGES, &Parameters::Variables)
    }

    /// Logs the call of a function, unless the client's statement has a line for it already. That finds the calls which
    /// no query names, such as those of constraints and of PL/pgSQL's expressions.
    pub(in crate::session) fn audit_call(&mut self, function: u32) -> SqlResult<()> {
        if !self.audit_settings().logs(AuditClass::Function) || !self.state.audit.note_function(function) {
            return Ok(());
        }
        let entries = Vec::from_iter(function_entry(function, &self.snapshot()));
        self.write_entries(entries, &self.backend.current_query(), &Parameters::Variables)
    }

    /// Logs the relations and functions of a query. Without `own`, a query that has neither gets no line.
    fn audit_analysed_query(
        &mut self,
        query: &CachedQuery,
        mut own: Option<Entry>,
        sql: &str,
        parameters: &Parameters,
    ) -> SqlResult<()> {
        let catalog = self.snapshot();
        let audit = self.audit_settings();
        let statement = query.statement();
        let mut accesses = Vec::from_iter(statement.mentions.iter().cloned().map(RelationAccess));

        // The write that fills a new table or a materialized view is a part of its DDL, and only its query is logged.
        let fill = self.state.audit.take_fill(&accesses);
        if let Some((table, _)) = &fill {
            accesses.retain(|access| access.oid() != *table);
            own = Some(Entry::new(AuditClass::Read, "SELECT"));
        }
        let sql = fill.as_ref().map_or(sql, |(_, command)| command.as_str());

        let mut entries = Vec::new();
        if own.is_some() || !accesses.is_empty() {
            entries =
                relation_entries(own.unwrap_or_else(|| own_entry(query)), &accesses, &catalog, &self.state.settings);
        }
        if audit.logs(AuditClass::Function) {
            for function in statement.function_oids() {
                self.state.audit.note_function(*function);
                entries.extend(function_entry(*function, &catalog));
            }
        }

        self.write_entries(entries, sql, parameters)?;
        accesses.iter().try_for_each(|access| self.audit_foreign_keys(access, sql, parameters))
    }

    /// Logs a statement that uses one table.
    fn audit_access(
        &mut self,
        own: Entry,
        access: RelationAccess,
        sql: &str,
        parameters: &Parameters,
    ) -> SqlResult<()> {
        let entries = relation_entries(own, std::slice::from_ref(&access), &self.snapshot(), &self.state.settings);
        self.write_entries(entries, sql, parameters)?;
        self.audit_foreign_keys(&access, sql, parameters)
    }

    /// Logs the checks and the actions that `access` may cause, each as a statement of its own.
    fn audit_foreign_keys(&mut self, access: &RelationAccess, sql: &str, parameters: &Parameters) -> SqlResult<()> {
        if !access.is_write() {
            return Ok(());
        }

        let catalog = self.snapshot();
        for by_key in accesses_by_keys(access, &catalog) {
            let entries = relation_entries(by_key.entry(), &[by_key], &catalog, &self.state.settings);
            self.write_entries(entries, sql, parameters)?;
        }
        Ok(())
    }
}

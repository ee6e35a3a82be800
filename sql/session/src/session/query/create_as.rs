//! Runs CREATE TABLE AS and SELECT INTO. The table is created and filled in one transaction.

use std::sync::Arc;

use analyzer::{
    PastInput,
    ddl::{AlterAction, AlterTable, ColumnDefinition, CreateTable, CreateTableAs, Ddl, RelationName},
};
use catalog::{
    access::{Class, Securable},
    error::{Severity, SqlError, SqlResult, SqlState},
    role::{acl, protection::Protection},
    types::{Datum, PgType},
};
use ddl::{object::extension_members::check_member_relation, table::materialized::Change, type_name};
use futures::future::BoxFuture;
use syntax::{Command, parse_one};

use super::{execute_arguments::Arguments, explain::force_executor_plan};
use crate::{
    plan::StatementPlan,
    session::{
        Session, TransactionAccess,
        state::{Portal, PreparedStatement, RunningStatement},
        utility::command::SchemaStatement,
    },
};

/// The outcome of CREATE TABLE AS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreateAsOutcome {
    /// The table already existed, and IF NOT EXISTS skipped the statement.
    Nothing,
    /// The table was created WITH NO DATA.
    Empty,
    /// The table was created with this many rows.
    Filled(u64),
}

impl Session {
    /// Runs CREATE TABLE AS. `single` means that it is alone in its message and outside of a transaction.
    pub(crate) fn run_create_table_as<'a>(
        &'a mut self,
        create: &'a CreateTableAs,
        plan: Arc<StatementPlan>,
        params: &'a [Datum],
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            self.ensure_open_transaction()?;
            let is_temporary = false;
            self.transaction().admit_growth("CREATE TABLE AS", is_temporary)?;

            let is_execute = is_create_as_execute(create)?;
            let outcome = if is_execute && self.should_skip_existing_table(&create.table)? {
                CreateAsOutcome::Nothing
            } else {
                let (create, types, mut arguments) =
                    self.inline_prepared_query(create, &plan.param_types, params).await?;
                arguments.past = self.open_past_for_table(&create, Some(&plan), &types, params).await?;
                let is_view = false;
                self.create_and_fill_table(&create, &types, arguments, is_view).await?
            };
            if single {
                self.commit().await?;
            }

            let tag = match outcome {
                CreateAsOutcome::Filled(count) => format!("SELECT {count}"),
                // PostgreSQL reports the tag of the prepared query, which it starts even for WITH NO DATA.
                CreateAsOutcome::Empty if is_execute => "SELECT 0".to_owned(),
                CreateAsOutcome::Nothing | CreateAsOutcome::Empty => "CREATE TABLE AS".to_owned(),
            };
            Ok(RunningStatement::new_completed(tag))
        })
    }

    /// Creates the table or the materialized view, and inserts the query's rows.
    pub(crate) async fn create_and_fill_table(
        &mut self,
        create: &CreateTableAs,
        types: &[PgType],
        arguments: Arguments,
        is_view: bool,
    ) -> SqlResult<CreateAsOutcome> {
        let Some(name) = self.create_result_table(create, types, arguments.past.as_ref(), is_view).await? else {
            return Ok(CreateAsOutcome::Nothing);
        };

        let saved_protection = grant_owner_write_privileges(&mut self.transaction(), &name)?;
        let outcome = if create.with_data {
            self.audit_fill(&name);
            let (text, insert) = build_fill_insert(create, &name)?;
            let insert = over_past(insert, arguments.past.as_ref());
            CreateAsOutcome::Filled(self.fill_table(text, insert, types, arguments).await?)
        } else {
            CreateAsOutcome::Empty
        };
        set_table_access_control(&mut self.transaction(), saved_protection)?;

        self.rename_filled_table(create, name, is_view).await.map(|()| outcome)
    }

    /// Returns `true`, with a notice, if `table` exists and IF NOT EXISTS skips the statement. If it exists, fails with
    /// 42P07 without that clause. This comes before [`Self::inline_prepared_query`], because arguments may have side
    /// effects.
    pub(super) fn should_skip_existing_table(&mut self, table: &CreateTable) -> SqlResult<bool> {
        let (name, exists) = self.view().resolve_new_relation_name(table)?;
        if !exists {
            return Ok(false);
        }
        // The answer comes from the cached catalog alone, so make sure that it is still current.
        self.state.transaction.check_schema_current(&self.catalog)?;

        let message = format!("relation \"{}\" already exists", name.name);
        if !table.if_not_exists {
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
        }

        if let Some(pending) = self.state.transaction.as_open_mut().and_then(|open| open.pending.as_deref()) {
            check_member_relation(pending, name.schema.as_deref().unwrap_or_default(), &name.name)?;
        }

        let notice = SqlError::notice(Severity::Notice, SqlState::DUPLICATE_TABLE, format!("{message}, skipping"));
        self.outbox.notices.push(notice);
        Ok(true)
    }

    /// Replaces an EXECUTE in the statement with the prepared query. Also returns the types and values of the
    /// parameters.
    pub(crate) async fn inline_prepared_query(
        &mut self,
        create: &CreateTableAs,
        types: &[PgType],
        params: &[Datum],
    ) -> SqlResult<(CreateTableAs, Vec<PgType>, Arguments)> {
        match parse_one(&create.query)? {
            Command::Execute(execute) => {
                let bound = self.bind_execute_arguments(&execute).await;
                let (prepared, arguments) = bound.map_err(|error| error.shifted(create.query_at as u32))?;
                let create = CreateTableAs { query: prepared.sql.to_string(), ..create.clone() };
                Ok((create, prepared.plan.param_types.clone(), arguments))
            }
            _ => Ok((create.clone(), types.to_vec(), Arguments::of(params))),
        }
    }

    /// Creates the empty table of a CREATE TABLE AS. Returns its name, which may be a scratch name that the caller
    /// changes after filling the table. Returns `None` if IF NOT EXISTS skips the statement.
    pub(crate) async fn create_result_table(
        &mut self,
        create: &CreateTableAs,
        types: &[PgType],
        past: Option<&PastInput>,
        is_view: bool,
    ) -> SqlResult<Option<RelationName>> {
        let query = Box::pin(self.analyze_and_lock_query(create, types, past)).await?;
        let mut table = CreateTable { columns: result_column_definitions(create, &query)?, ..create.table.clone() };
        let (mut name, exists) = self.view().resolve_new_relation_name(&table)?;
        let final_name = &create.table.name.name;

        // The query may read another relation of the same name, which the new table would shadow. In that case use a
        // scratch name until the table is filled.
        let may_hide = !exists && self.snapshot().securable_relation(&(None, final_name.clone())).is_ok();
        if may_hide {
            let catalog = self.snapshot();
            name.name = format!("flaredb_new_{}", self.gateway.new_oids(&catalog, 1).await?);
            table.name.name.clone_from(&name.name);
        }

        let notice_count = self.outbox.notices.len();
        self.run_schema_change(SchemaStatement::Ddl(&Ddl::CreateTable(table), &create.query), false).await?;
        // This CREATE TABLE raises a notice only if IF NOT EXISTS found the table, so no notice means it was created.
        let is_created = self.outbox.notices.len() == notice_count;
        // Logical decoding must not see rows under a scratch name, nor those of a materialized view.
        if is_created && (is_view || may_hide) {
            Box::pin(self.transaction().pause_publishing_new_table(&name)).await?;
        }
        Ok(is_created.then_some(name))
    }

    /// Analyses the query of a CREATE TABLE AS and locks the relations that it names, so that its result columns stay
    /// the same until the table is filled. `types` are the query's parameter types.
    async fn analyze_and_lock_query(
        &mut self,
        create: &CreateTableAs,
        types: &[PgType],
        past: Option<&PastInput>,
    ) -> SqlResult<PreparedStatement> {
        let offset = create.query_at as u32;
        let command = parse_one(&create.query).map_err(|error| error.shifted(offset))?;
        let command = over_past(force_executor_plan(&command), past);
        loop {
            let catalog = self.snapshot();
            let sql = create.query.clone();
            let query = self.preparer().analyze_and_plan_command(sql, command.clone(), types.to_vec());
            let query = query.map_err(|error| error.shifted(offset))?;

            let locks = Vec::from_iter(query.plan.queries().iter().flat_map(|part| part.locks.iter().copied()));
            self.transaction().take_snapshot_with_catalog(&catalog).await?;
            if self.transaction().try_lock_tables(&locks, &catalog, &create.query).await? {
                self.preparer().queue_analysis_notices(&query, offset);
                return Ok(query);
            }
        }
    }

    /// Gives the filled table its final name, and makes it a materialized view if `is_view`.
    pub(crate) async fn rename_filled_table(
        &mut self,
        create: &CreateTableAs,
        name: RelationName,
        is_view: bool,
    ) -> SqlResult<()> {
        let final_name = &create.table.name.name;
        if is_view {
            let change = Change::Close {
                name: &name,
                query: Some((&create.query, &create.columns)),
                populated: create.with_data,
            };
            self.run_schema_change(SchemaStatement::Materialized(&change), false).await?;
        }

        // The table was filled under a scratch name. Logical decoding gets its rows only after the rename.
        if name.name != *final_name {
            let table = self.snapshot().relation(&name)?.id;
            let actions = vec![AlterAction::Rename(final_name.clone())];
            let rename = AlterTable { class: Class::Table, name, if_exists: false, only: false, actions };
            self.run_schema_change(SchemaStatement::Ddl(&Ddl::AlterTable(rename), &create.query), false).await?;
            Box::pin(self.transaction().resume_publishing_new_table(table)).await?;
        }
        Ok(())
    }

    /// Runs the internal INSERT that fills a table for CREATE TABLE AS or a similar statement. Returns its row count.
    pub(crate) async fn fill_table(
        &mut self,
        text: String,
        insert: Command,
        types: &[PgType],
        arguments: Arguments,
    ) -> SqlResult<u64> {
        let prepared = self.preparer().analyze_and_plan_command(text, insert, types.to_vec())?;
        let mut portal = Portal::new(Arc::new(prepared), arguments.values);
        self.start_portal_with_read_view(&mut portal, false, arguments.view).await?.inserted_row_count()
    }
}

/// Gives a query or an INSERT what it gets from the `past`.
pub(super) fn over_past(command: Command, past: Option<&PastInput>) -> Command {
    match (command, past) {
        (Command::Rows(Some(parsed)), Some(input)) => Command::OverPast(parsed, input.clone()),
        (command, _) => command,
    }
}

/// Returns whether the statement is CREATE TABLE AS EXECUTE.
pub(super) fn is_create_as_execute(create: &CreateTableAs) -> SqlResult<bool> {
    let command = parse_one(&create.query)?;
    Ok(matches!(command, Command::Execute(_)))
}

/// Returns the text that the positions of the INSERT into `table` refer to, and that INSERT.
pub(super) fn build_fill_insert(create: &CreateTableAs, table: &RelationName) -> SqlResult<(String, Command)> {
    let insert = create.insert_statement(table)?;
    Ok((insert.source().0.to_owned(), Command::Rows(Some(Arc::new(insert)))))
}

/// Lets the owner of a table fill it, even if the owner's privileges were revoked. Returns the table's protection
/// if that had to be changed, for [`set_table_access_control`].
pub(crate) fn grant_owner_write_privileges(
    access: &mut TransactionAccess<'_>,
    name: &RelationName,
) -> SqlResult<Option<(Securable, Protection)>> {
    const PRIVILEGES_TO_POPULATE_TABLE: acl::Privileges = acl::SELECT | acl::INSERT | acl::DELETE | acl::MAINTAIN;
    let catalog = access.snapshot();
    let table = Securable::table(catalog.relation(name)?);
    let protection = Protection::clone(&catalog.protection(&table));
    if catalog.held(protection.owner, &table).privileges & PRIVILEGES_TO_POPULATE_TABLE == PRIVILEGES_TO_POPULATE_TABLE
    {
        return Ok(None);
    }

    // Without an ACL, the owner has all privileges.
    set_table_access_control(access, Some((table.clone(), Protection { acl: None, ..protection.clone() })))?;
    Ok(Some((table, protection)))
}

/// Replaces the protection of a table that the transaction has already changed.
pub(crate) fn set_table_access_control(
    access: &mut TransactionAccess<'_>,
    change: Option<(Securable, Protection)>,
) -> SqlResult<()> {
    if let Some((table, protection)) = change
        && let Some(pending) = &mut access.get_or_begin_transaction()?.pending
    {
        Arc::make_mut(pending).protect(&table, protection);
        access.name_resolution.schema_changes += 1;
    }
    Ok(())
}

/// Derives the new table's column definitions from the query's result.
fn result_column_definitions(create: &CreateTableAs, query: &PreparedStatement) -> SqlResult<Vec<ColumnDefinition>> {
    let collations = match query.plan.queries() {
        [only] => ddl::table::collation::of_result(only.catalog(), only.statement())?,
        _ => Vec::new(),
    };

    let fields = query.plan.fields.as_ref().ok_or_else(|| SqlError::syntax("the query has no result"))?;
    if create.columns.len() > fields.len() {
        return Err(SqlError::syntax("too many column names were specified"));
    }

    let analysed_types = query.plan.queries().last().map_or(&[][..], |query| &query.column_types[..]);
    let is_row_type_of_table =
        |oid: &&u32| query.plan.queries().last().is_some_and(|query| query.catalog().table_of_type(**oid).is_some());
    let column = |(index, field): (usize, &crate::field::Field)| {
        let name = create.columns.get(index).cloned().unwrap_or_else(|| field.name.to_string());
        let column_type = match field.column_type.pg_type {
            PgType::Unknown => PgType::Text.plain(),
            // The client sees a table's row type as `record`, unless a column has that type already.
            _ if let Some(oid) = analysed_types.get(index).filter(is_row_type_of_table) => PgType::Other(*oid).plain(),
            _ => field.column_type,
        };
        let collation = collations.get(index).cloned().flatten();
        ColumnDefinition { name, type_name: Some(type_name::of(column_type)), collation, ..ColumnDefinition::default() }
    };
    Ok(fields.iter().enumerate().map(column).collect())
}

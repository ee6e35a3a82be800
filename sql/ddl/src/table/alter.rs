//! Runs one subcommand of ALTER TABLE on one table. [`super::alter_table`] orders the subcommands and recurses to child
//! tables.
//!
//! | change | stored rows |
//! | --- | --- |
//! | ADD COLUMN | unchanged, as the descriptor supplies the default; rewritten if the default is volatile |
//! | DROP COLUMN, SET and DROP DEFAULT, RENAME | unchanged |
//! | ADD COLUMN … GENERATED, SET EXPRESSION | rewritten if the column is stored, unchanged if it is virtual |
//! | TYPE | unchanged if each value stays and has the same encoding, otherwise rewritten |

use std::sync::Arc;

use analyzer::ddl::{AlterAction, ColumnAction, ColumnDefinition, Position, SequenceOptions, TypeName};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, Entity, SequenceDescriptor, Table, TableDescriptor,
    access::{Securable, roles},
    annotation::AnnotationKind,
    binding::Clause,
    dependency,
    descriptor::MAX_COLUMNS,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error, unless_invalid},
    name::quoted,
    role::protection::Protection,
    store,
    types::{ColumnType, Datum, PgType},
};
use gateway::Gateway;
use pg::ObjectKind;
use table::{
    codec::table::{alone, value_of},
    expression::Expression,
};

use super::{
    action, collation,
    column::{self, DefaultSequence},
    create_table, default, hint,
    rewrite::Source,
    type_change::{self, Effect, TypeChange},
};
use crate::{
    PendingDdl,
    access::owner,
    constraint::{self, DdlTransaction, foreign_key, validate},
    drop::Request,
    object,
    partition::{self, DdlScope},
    type_name,
};

/// The context of an ALTER TABLE statement, shared by its subcommands.
pub struct AlterScope<'a> {
    /// The gateway that runs the statement.
    pub gateway: &'a Arc<Gateway>,
    /// The statement's transaction.
    pub transaction: &'a DdlTransaction<'a>,
    /// The session settings used to parse the constants of partition bounds.
    pub session_snapshot: &'a pg::SessionSnapshot,
    /// Whether the statement says ONLY, so that it does not recurse to child tables.
    pub only: bool,
    /// The new and changed columns whose rows are still to be converted.
    pub(crate) conversions: super::conversion::Conversions,
}

impl AlterScope<'_> {
    /// Applies one subcommand to a table and updates the objects that depend on it. Returns notices for the client.
    pub async fn change(
        &self,
        pending: &mut PendingDdl,
        table: &Table,
        operation: &AlterAction,
    ) -> SqlResult<Vec<SqlError>> {
        use analyzer::ddl::AlterAction as A;
        let &AlterScope { gateway, transaction, session_snapshot, only, .. } = self;
        let catalog = Arc::clone(&pending.catalog);
        let scope = DdlScope { gateway, transaction, session_snapshot };

        let mut notices = Vec::new();
        match operation {
            A::DropColumn { .. } | A::DropConstraint { .. } => {
                notices =
                    Box::pin(crate::drop::run(gateway, pending, dropped_by(table, operation)?, transaction)).await?
            }
            A::AddConstraint { constraint, not_valid } => {
                constraint::add(gateway, pending, table, constraint, *not_valid, transaction).await?
            }
            A::ValidateConstraint(name) => constraint::validate(gateway, pending, table, name, transaction).await?,
            A::AlterConstraint(name, change) => {
                Box::pin(foreign_key::alter(gateway, pending, table, (name, *change), transaction)).await?
            }
            A::AddColumn { column, .. } => self.add_column(pending, table, column).await?,
            A::AlterColumn(name, action) => notices.extend(self.alter_column(pending, table, name, action).await?),
            A::RenameColumn { old, new } => rename_column(pending, table, old, new.clone())?,
            A::RenameConstraint { old, new } => rename_constraint(pending, table, old, new.clone())?,
            A::Rename(name) => rename_relation(pending, table, &table.name, name)?,
            A::SetSchema(schema) => move_table(pending, table, schema)?,
            A::RowSecurity(is_on) => pending.update(table, |new| new.family.row_security = *is_on),
            A::ForceRowSecurity(is_on) => force_row_security(pending, table, *is_on),
            A::Owner(to) => {
                notices.extend(owner::alter(pending, &Securable::table(table), roles::resolve(&catalog, to)?)?)
            }
            A::Attach(other, bound, at) => {
                Box::pin(partition::attach(scope, pending, table, catalog.relation(other)?, (bound, *at))).await?
            }
            A::AttachIndex(_) => return Err(SqlError::internal("an index is attached to a table")),
            A::Detach { partition, mode } => {
                crate::partition::check_partitioned(table, crate::partition::detach::action_name(*mode))?;
                Box::pin(crate::partition::detach::run(scope, pending, table, catalog.relation(partition)?, *mode))
                    .await?
            }
            A::Inherit(parent) => partition::inherit(scope, pending, table, catalog.relation(parent)?).await?,
            A::NoInherit(parent) => partition::disinherit(pending, table, catalog.relation(parent)?)?,
            A::OfType(type_name) => super::typed_table::set_type(pending, table, type_name.as_ref())?,
            A::SwitchRule(name, state) => action::set_rule_enabled(pending, table, name, *state)?,
            A::SwitchTriggers(which, verb) => action::set_triggers_enabled(pending, table, which, verb, only)?,
            A::Hint(hint) => set_hint(pending, table, hint)?,
        }

        if matches!(
            operation,
            A::AddColumn { .. }
                | A::AlterColumn(..)
                | A::AddConstraint { .. }
                | A::Rename(_)
                | A::RenameColumn { .. }
                | A::RenameConstraint { .. }
        ) {
            object::follow(pending, table)?;
        }
        if matches!(operation, A::AddColumn { .. }) {
            Box::pin(crate::object::stored_type::rewrite_row_type_users(scope, pending, &catalog, table.id)).await?;
        }
        Ok(notices)
    }

    /// Adds a column whose name is not taken. The column's constraints are added by separate subcommands.
    async fn add_column(
        &self,
        pending: &mut PendingDdl,
        table: &Table,
        definition: &ColumnDefinition,
    ) -> SqlResult<()> {
        let (column, draws) = column::read(definition, table.next_column_id, &pending.catalog)?;
        super::row_type::check_not_recursive(table, column.column_type, &pending.catalog)?;
        let has_domain = pending.catalog.has_domain(column.column_type.pg_type.oid());
        if draws.is_some() || column.generated.is_some() || column.default.is_some() || has_domain {
            super::row_type::check_unused(table, &pending.catalog)?;
        }
        // As in PostgreSQL, dropped columns count: their numbers are never used again.
        if table.next_column_id as usize > MAX_COLUMNS {
            sql_bail!(TOO_MANY_COLUMNS, "tables can have at most {MAX_COLUMNS} columns");
        }

        // The tables that store this table's row type are rewritten at once, so their rows must be up to date.
        let has_row_type_users = object::domain::columns(&pending.catalog, table.id).next().is_some();
        if has_row_type_users {
            Box::pin(self.conversions.run(self.gateway, pending, self.transaction)).await?;
        }

        let mut new = foreign_key::next(table);
        new.next_column_id += 1;
        new.columns.push(column);
        column::annotate(&pending.catalog, &mut new, table.columns.len(), definition)?;
        self.fill_column(pending, table, new, draws).await
    }

    /// Completes ADD COLUMN: gives the existing rows the default of the new column, which is the last one in `new`.
    /// Then puts the descriptor `new` into `pending`. A rewrite waits until the statement has added all its columns.
    async fn fill_column(
        &self,
        pending: &mut PendingDdl,
        table: &Table,
        mut new: TableDescriptor,
        draws: Option<DefaultSequence>,
    ) -> SqlResult<()> {
        let at = new.columns.len() - 1;
        if draws.is_none() {
            default::bind(pending, &mut new, at, Position::default())?;
        }
        if let Some(text) = &new.columns[at].generated {
            if new.columns[at].is_virtual {
                return self.put_virtual(pending, new, at).await;
            }
            let computed = Expression::assigned(text, &pending.catalog.saying(table, text), &new.columns[at])?;
            self.conversions.add(table, at, Source::Generated(Arc::new(computed)), true);
            pending.put(Arc::new(new));
            return Ok(());
        }

        let source = match draws {
            Some(draws) => {
                let is_named = matches!(draws, DefaultSequence::Named(_));
                let id = self.set_sequence_default(pending, &mut new, at, draws).await?;
                let sequence = pending.catalog.sequence(id).cloned();
                if is_named && let Some(sequence) = &sequence {
                    pending.catalog.check_sequence(sequence, catalog::access::SequenceUse::Next(&[]))?;
                }
                sequence.map(Source::Drawn)
            }
            None => None,
        };

        let source = match (source, new.columns[at].default.clone()) {
            (Some(source), _) => Some(source),
            // The column has no default of its own, but its type is a domain, which may have a default and constraints.
            (None, None) if pending.catalog.has_domain(new.columns[at].column_type.pg_type.oid()) => {
                let parts = pending.catalog.parts_of_type(new.columns[at].column_type.pg_type.oid());
                if parts.iter().filter_map(|id| pending.catalog.object(*id)).any(|part| !part.tables.is_empty()) {
                    return Err(SqlError::unsupported("ADD COLUMN of a domain whose default is drawn from a sequence"));
                }
                let default = Expression::default("DEFAULT", &new.columns[at], &new.family.callable)?;
                let has_constraints = pg::types::has_constraints(new.columns[at].column_type.pg_type.oid());
                self.per_row_default_source(&mut new, default, has_constraints)?
            }
            (None, None) => None,
            (None, Some(text)) => {
                let default = Expression::default_in(&pending.catalog, &text, &new.columns[at], &new.family.callable)?;
                self.per_row_default_source(&mut new, default, false)?
            }
        };

        if let Some(source) = source {
            self.conversions.add(table, at, source, true);
        } else if !new.columns[at].nullable && new.columns[at].missing.is_none() {
            let reader = self.transaction.reader(self.gateway, &[table]).await?;
            validate::no_rows(&reader, &new, at).await?;
        }
        pending.put(Arc::new(new));
        Ok(())
    }

    /// Returns the source of the last column of `new` if its default must be evaluated for each existing row: with
    /// `per_row`, or if it is volatile. Otherwise evaluates it once, for all of them.
    fn per_row_default_source(
        &self,
        new: &mut TableDescriptor,
        default: Expression,
        per_row: bool,
    ) -> SqlResult<Option<Source>> {
        if per_row || default.is_volatile() {
            return Ok(Some(Source::Computed(Arc::new(default))));
        }
        let at = new.columns.len() - 1;
        set_missing_value(new, at, &default.eval(&[], &self.transaction.evaluator)?);
        Ok(None)
    }

    /// Puts `new`, whose virtual column at position `at` has got an expression, into `pending`. Fails with 23502 if
    /// that violates the column's NOT NULL.
    async fn put_virtual(&self, pending: &mut PendingDdl, new: TableDescriptor, at: usize) -> SqlResult<()> {
        let new = Arc::new(new);
        // A planned rewrite tests NOT NULL itself, and the stored rows lack the values that it will compute.
        if !new.columns[at].nullable && !self.conversions.will_rewrite(new.id) {
            validate::not_null(self.gateway, self.transaction, &new, at).await?;
        }
        pending.put(new);
        Ok(())
    }

    /// Runs SET EXPRESSION. The rows of a stored column are rewritten once the statement has set all its expressions.
    async fn set_expression(&self, pending: &mut PendingDdl, table: &Table, at: usize, text: &str) -> SqlResult<()> {
        let column = &table.columns[at];
        if column.generated.is_none() {
            return Err(action::wrong_column_kind_error(table, &column.name, "a generated column"));
        }

        let catalog = Arc::clone(&pending.catalog);
        let is_published =
            catalog.publications().any(|(object, _)| catalog.listed_table(object.id, table.id).is_some());
        if column.is_virtual && (is_published || !table.checks.is_empty()) {
            let tables =
                if table.checks.is_empty() { "that are part of a publication" } else { "with check constraints" };
            let message = format!(
                "ALTER TABLE / SET EXPRESSION is not supported for virtual generated columns in tables {tables}"
            );
            return Err(action::virtual_column_error(table, &column.name, &message));
        }

        let mut new = foreign_key::next(table);
        new.columns[at].generated = Some(text.to_owned());
        default::bind(pending, &mut new, at, Position::default())?;
        if column.is_virtual {
            return self.put_virtual(pending, new, at).await;
        }

        super::row_type::check_unused(table, &catalog)?;
        let bound = new.columns[at].generated.as_deref().unwrap_or_default();
        let computed = Expression::assigned(bound, &new, &new.columns[at])?;
        self.conversions.add(table, at, Source::Computed(Arc::new(computed)), true);
        pending.put(Arc::new(new));
        Ok(())
    }

    /// Makes a column take its default from a sequence, creating the sequence if necessary. Returns the sequence's id.
    async fn set_sequence_default(
        &self,
        pending: &mut PendingDdl,
        table: &mut TableDescriptor,
        at: usize,
        draws: DefaultSequence,
    ) -> SqlResult<u32> {
        let sequence = match draws {
            DefaultSequence::Named(name) => create_table::named_sequence(&pending.catalog, &name)?,
            DefaultSequence::New(options) => {
                let id = self.gateway.new_oids(&pending.catalog, 1).await?;
                let value_id = self.gateway.draw_storage_id(&pending.catalog, &table.schema).await?;
                let sequence =
                    create_table::owned_sequence(&pending.catalog, table, at, &options, (id, value_id), &[])?;
                if table.columns[at].identity.is_none() {
                    table.columns[at].default = Some(format!("nextval('{}'::regclass)", quoted(&sequence.name)));
                }
                pending.create_sequence(Arc::new(sequence));
                id
            }
        };
        table.columns[at].sequence = Some(sequence);
        Ok(sequence)
    }

    async fn alter_column(
        &self,
        pending: &mut PendingDdl,
        table: &Table,
        name: &str,
        operation: &ColumnAction,
    ) -> SqlResult<Option<SqlError>> {
        let at = table.place_of(name)?;
        let mut new = foreign_key::next(table);
        let column = &mut new.columns[at];
        check_default_alterable(table, column, operation)?;

        match operation {
            ColumnAction::SetNotNull | ColumnAction::DropNotNull => {
                return Err(SqlError::internal("NOT NULL of a table is changed apart from its children"));
            }
            ColumnAction::DropDefault => {
                column.default = None;
                column.sequence = None;
            }
            ColumnAction::SetDefault(value) => {
                if let Some(draws) = column::set_default(column, value) {
                    self.set_sequence_default(pending, &mut new, at, draws).await?;
                }
                default::bind(pending, &mut new, at, Position::default())?;
            }
            ColumnAction::SetType { type_name, collation, using } => {
                self.set_type(pending, table, at, type_name, collation.as_ref(), using.as_ref()).await?;
                new = foreign_key::next(pending.catalog.by_id(table.id).unwrap_or(table));
            }
            ColumnAction::SetIdentity(options) => {
                action::set_identity(self.gateway, pending, table, at, options).await?;
                return Ok(None);
            }
            ColumnAction::DropIdentity { if_exists } => return action::drop_identity(pending, table, at, *if_exists),
            ColumnAction::SetExpression(text) => {
                self.set_expression(pending, table, at, text).await?;
                return Ok(None);
            }
            ColumnAction::DropExpression { if_exists } => {
                return action::drop_expression(pending, table, name, *if_exists, self.only);
            }
            ColumnAction::AddIdentity(identity) => {
                column::check_identity_type(column.column_type)?;
                if column.nullable || column.identity.is_some() || column.default.is_some() {
                    return Err(cannot_add_identity_error(table, column));
                }
                let draws = column::set_identity(column, identity)?;
                self.set_sequence_default(pending, &mut new, at, draws).await?;
            }
        }

        pending.put(Arc::new(new));
        Ok(None)
    }

    async fn set_type(
        &self,
        pending: &mut PendingDdl,
        table: &Table,
        at: usize,
        data_type: &TypeName,
        collate: Option<&catalog::name::RelationName>,
        using: Option<&analyzer::ddl::Expression>,
    ) -> SqlResult<()> {
        let from = table.columns[at].column_type;
        let to = type_name::resolve(data_type, &pending.catalog)?;
        column::storable(&table.columns[at].name, to)?;
        super::row_type::check_not_recursive(table, to, &pending.catalog)?;
        super::row_type::check_unused(table, &pending.catalog)?;
        check_column_unused(&pending.catalog, table, at)?;

        let column = &table.columns[at];
        if column.generated.is_some() && using.is_some() {
            let message = "cannot specify USING when altering type of generated column";
            return Err(SqlError::new(SqlState("42611"), message)
                .with_detail(format!("Column \"{}\" is a generated column.", column.name)));
        }

        let mut new = foreign_key::next(table);
        new.annotate(AnnotationKind::TypeChange, column.id, Some(new.version.to_string()));
        if from == to && using.is_none() && collate.is_none() && table.declared_collation(column).is_none() {
            pending.put(Arc::new(new));
            return Ok(());
        }

        if let Some(sequence) =
            column.identity.and(column.sequence).and_then(|id| pending.catalog.sequence(id)).cloned()
        {
            column::check_identity_type(to)?;
            let options = SequenceOptions { type_name: Some(type_name::of(to)), ..SequenceOptions::default() };
            crate::object::sequence::set_options(self.gateway, pending, &sequence, &options).await?;
        }

        if from.pg_type != to.pg_type {
            crate::expressions::keep_constants(&pending.catalog, &mut new, at)?;
        }
        new.columns[at].column_type = to;
        collation::set(&pending.catalog, &mut new, at, collate)?;
        new.annotate(AnnotationKind::Storage, column.id, None);
        new.annotate(AnnotationKind::Compression, column.id, None);

        if let Some(text) = &new.columns[at].generated {
            let clause = default::clause(&new.columns[at], Position::default());
            pending.catalog.analyze_clause(&new, clause, text, &pg::SessionSnapshot::without_path())?;
        }
        if column.is_virtual {
            // No stored value changes. A rewrite only tests the constraints again.
            crate::expressions::follow_type(pending, table, &mut new, at)?;
            for check in &new.checks {
                Expression::check(&check.expr, &new)?;
            }
            let is_checked = new.checks.iter().any(|check| new.read_by(&check.expr).contains(&at));
            self.conversions.add(table, at, Source::Column(at), is_checked || !column.nullable);
            pending.put(Arc::new(new));
            return Ok(());
        }
        self.convert_values(pending, table, new, at, using)
    }

    /// Completes ALTER COLUMN TYPE of a stored column: plans the conversion of its values to their type in `new`.
    fn convert_values(
        &self,
        pending: &mut PendingDdl,
        table: &Table,
        mut new: TableDescriptor,
        at: usize,
        using: Option<&analyzer::ddl::Expression>,
    ) -> SqlResult<()> {
        let column = &table.columns[at];
        let from = table.columns[at].column_type;
        let to = new.columns[at].column_type;

        let indexed = table.key.contains(&at)
            || table.indexes.iter().any(|index| index.columns.iter().any(|column| column.at == at));
        if indexed {
            column::indexable(&new.columns[at])?;
        }

        let stored_table = self.conversions.stored_descriptor(table);
        let (text, converted) = compile_conversion(pending, &stored_table, &mut new, at, using)?;
        crate::expressions::follow_type(pending, table, &mut new, at)?;
        for check in &new.checks {
            Expression::check(&check.expr, &new)?;
        }

        let zone = &self.transaction.settings.time_zone;
        let change = TypeChange { table: &stored_table, at, to, text: &text, zone };
        let keeps_values = change.effect(&pending.catalog, &pg::SessionSnapshot::without_path())? != Effect::Computes;
        let keeps_rows = keeps_values
            && type_change::has_same_fields(from, to)
            && (!indexed || type_change::has_same_keys(column, &new.columns[at]))
            && !needs_reevaluation(table, &new, at);

        if let Some(stored) = new.columns[at].missing.take()
            && keeps_values
        {
            let mut row = vec![Datum::Null; table.columns.len()];
            row[at] = value_of(&stored, from)?;
            set_missing_value(&mut new, at, &converted.eval(&row, &self.transaction.evaluator)?);
        }

        let converted = Arc::new(converted);
        let source = if keeps_values { Source::Retyped(converted) } else { Source::Computed(converted) };
        self.conversions.add(table, at, source, !keeps_rows);
        pending.put(Arc::new(new));
        Ok(())
    }
}

/// Sets the value that the column at position `at` has in the rows that are already stored.
fn set_missing_value(table: &mut TableDescriptor, at: usize, value: &Datum) {
    table.columns[at].missing = (!value.is_null()).then(|| alone(&table.columns[at], value));
}

fn set_hint(pending: &mut PendingDdl, table: &Table, hint: &analyzer::ddl::Hint) -> SqlResult<()> {
    if let analyzer::ddl::Hint::Unlogged(unlogged) = hint
        && table.family.partitioned_by.is_some()
    {
        let action = if *unlogged { "SET UNLOGGED" } else { "SET LOGGED" };
        let message = format!("ALTER action {action} cannot be performed on relation \"{}\"", table.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .with_detail("This operation is not supported for partitioned tables."));
    }

    let mut new = foreign_key::next(table);
    hint::alter(&mut new, &table.name, hint)?;
    if let analyzer::ddl::Hint::Parameters(parameters) = hint {
        super::ttl::set_expression(pending, &mut new, parameters)?;
    }
    pending.put(Arc::new(new));

    let analyzer::ddl::Hint::Unlogged(unlogged) = hint else { return Ok(()) };
    foreign_key::check_persistence_change(&pending.catalog, table, *unlogged)?;
    crate::object::sequence::follow_persistence(pending, table.id)
}

/// Compiles the expression that converts the column at position `at` to its type in `new`, and converts the column's
/// default there. Returns the expression with its bound text. Fails with 42804 if there is no assignment cast for
/// either.
fn compile_conversion(
    pending: &PendingDdl,
    table: &Table,
    new: &mut TableDescriptor,
    at: usize,
    using: Option<&analyzer::ddl::Expression>,
) -> SqlResult<(String, Expression)> {
    let column = &table.columns[at];
    let to = new.columns[at].column_type;
    let text = using.map_or_else(|| quoted(&column.name), |using| using.text.clone());
    let clause =
        Clause { at: using.map(|using| using.at).unwrap_or_default(), ..Clause::of_kind(new.columns[at].assignment()) };
    let text = pending.bind(table, clause, &text).map_err(|error| match using {
        _ if error.sqlstate != SqlState::DATATYPE_MISMATCH => error,
        None => cannot_cast_error("column", column, to),
        Some(_) => cannot_cast_error("result of USING clause for column", column, to)
            .with_hint("You might need to add an explicit cast."),
    })?;
    let converted = Expression::assigned(&text, &pending.catalog.saying(table, &text), &new.columns[at])?;

    if column.sequence.is_some() && Expression::default("0::int8", &new.columns[at], &table.family.callable).is_err() {
        return Err(cannot_cast_error("default for column", column, to));
    }
    if let Some(text) = new.columns[at].default.as_deref().filter(|_| column.sequence.is_none()) {
        let text = default::without_implicit_cast(&pending.catalog, table, text)?;
        let bound =
            pending.catalog.bind(new, (new.columns[at].assignment(), &text), &pg::SessionSnapshot::without_path());
        new.columns[at].default =
            Some(unless_invalid(bound)?.ok_or_else(|| cannot_cast_error("default for column", column, to))?);
    }
    Ok((text, converted))
}

/// Returns true if a change of the column at position `at` calls for evaluating expressions over it again: those of
/// checks if the collation changes, and those of indexes unless a `numeric` or a `varchar` only gets another modifier.
fn needs_reevaluation(old: &TableDescriptor, new: &TableDescriptor, at: usize) -> bool {
    let [before, after] =
        [old, new].map(|table| (table.declared_collation(&table.columns[at]), table.columns[at].collator));
    let types = [old, new].map(|table| table.columns[at].column_type.pg_type);
    if before == after && matches!(types, [PgType::Numeric, PgType::Numeric] | [PgType::Varchar, PgType::Varchar]) {
        return false;
    }

    let checks = old.checks.iter().filter(|_| before != after).map(|check| &check.expr);
    let keys =
        old.expression_indexes.iter().flat_map(|index| index.keys.iter().map(|key| &key.expr).chain(&index.predicate));
    keys.chain(checks).any(|text| old.read_by(text).contains(&at))
}

/// Returns the drop request for DROP COLUMN or DROP CONSTRAINT, and an empty one for other subcommands. Fails with
/// 42703 or 42704 for an unknown name.
pub fn dropped_by(table: &Table, operation: &AlterAction) -> SqlResult<Request> {
    let (address, if_exists, cascade) = match operation {
        AlterAction::DropColumn { name, if_exists, cascade } => {
            (table.place_of(name).map(|at| table.column_address(at)), if_exists, cascade)
        }
        AlterAction::DropConstraint { name, if_exists, cascade } => (
            table.constraint_address(name).ok_or_else(|| constraint::unknown_constraint_error(table, name)),
            if_exists,
            cascade,
        ),
        _ => return Ok(Request::default()),
    };

    let mut request = Request { cascade: *cascade, ..Request::default() };
    request.add(address.map(|address| vec![address]), *if_exists)?;
    Ok(request)
}

/// Fails with 0A000 if a generated column or another object uses the column: as in PostgreSQL, its type cannot change.
fn check_column_unused(catalog: &CatalogSnapshot, table: &Table, at: usize) -> SqlResult<()> {
    super::ttl::check_column_unused(table, at, SqlState::FEATURE_NOT_SUPPORTED, "alter type of")?;
    let column = &table.columns[at].name;
    for row in dependency::on(catalog, table.column_address(at)) {
        let depends = || format!("{} depends on column \"{column}\"", catalog.described(row.dependent));
        let (by, detail) = match catalog.entity(row.dependent) {
            Some(Entity::Default(_, other)) if other != at => {
                let generated = &table.columns[other].name;
                ("by a generated column", format!("Column \"{column}\" is used by generated column \"{generated}\"."))
            }
            Some(Entity::Policy(..)) => ("in a policy definition", depends()),
            Some(Entity::Object(user)) if user.kind == ObjectKind::Statistics => continue,
            Some(Entity::Object(user)) if user.kind == ObjectKind::Trigger => ("in a trigger definition", depends()),
            Some(Entity::Object(user)) if user.kind == ObjectKind::Function => {
                ("by a function or procedure", depends())
            }
            Some(Entity::Object(user)) if user.kind == ObjectKind::PublishedTable => {
                ("by a publication WHERE clause", depends())
            }
            Some(Entity::Object(_)) => ("by a view or rule", depends()),
            _ => continue,
        };
        return Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot alter type of a column used {by}").with_detail(detail));
    }
    Ok(())
}

/// Fails with 42601 for SET DEFAULT or DROP DEFAULT of an identity column or a generated column.
fn check_default_alterable(table: &TableDescriptor, column: &ColumnDescriptor, action: &ColumnAction) -> SqlResult<()> {
    let name = &column.name;
    let (kind, instead) = match (column.identity, &column.generated) {
        (Some(_), _) => ("an identity", "IDENTITY"),
        (_, Some(_)) => ("a generated", "EXPRESSION"),
        (None, None) => return Ok(()),
    };
    let error = SqlError::syntax(format!("column \"{name}\" of relation \"{}\" is {kind} column", table.name));
    match action {
        ColumnAction::SetDefault(_) => Err(error),
        ColumnAction::DropDefault if column.is_virtual => Err(error),
        ColumnAction::DropDefault => {
            Err(error.with_hint(format!("Use ALTER TABLE ... ALTER COLUMN ... DROP {instead} instead.")))
        }
        _ => Ok(()),
    }
}

/// Returns error 55000 with the reason why the column cannot become an identity column.
fn cannot_add_identity_error(table: &TableDescriptor, column: &ColumnDescriptor) -> SqlError {
    let name = &column.name;
    let relation = &table.name;
    let message = match (column.identity.is_some(), column.default.is_some()) {
        (true, _) => format!("column \"{name}\" of relation \"{relation}\" is already an identity column"),
        (_, true) => format!("column \"{name}\" of relation \"{relation}\" already has a default value"),
        _ if let Some(constraint) = table.not_null_on(name) => {
            let message =
                format!("incompatible NOT VALID constraint \"{}\" on relation \"{relation}\"", constraint.name);
            return SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint(crate::constraint::not_null::VALIDATE_HINT);
        }
        _ => format!(
            "column \"{name}\" of relation \"{relation}\" must be declared NOT NULL before identity can be added"
        ),
    };
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn cannot_cast_error(description: &str, column: &ColumnDescriptor, to: ColumnType) -> SqlError {
    let name = to.pg_type.sql_name();
    let message = format!("{description} \"{}\" cannot be cast automatically to type {name}", column.name);
    let error = SqlError::new(SqlState::DATATYPE_MISMATCH, message);
    match description {
        "column" => error.with_hint(format!("You might need to specify \"USING {}::{name}\".", quoted(&column.name))),
        _ => error,
    }
}

/// After the columns of `parent` have moved, updates their positions in the foreign keys that reference it.
/// `kept_positions[i]` is the old position of the column that is now at position `i`.
pub(crate) fn remap_referenced_columns(pending: &mut PendingDdl, parent: &Table, kept_positions: &[usize]) {
    for child in parent.family.referrers.iter().filter(|child| **child != parent.id) {
        pending.update_by_id(*child, |new| {
            let keys = new.foreign_keys.iter_mut().filter(|key| key.parent == parent.id);
            for at in keys.flat_map(|key| &mut key.referenced) {
                *at = kept_positions.iter().position(|candidate| candidate == at).unwrap_or_default();
            }
        });
    }
}

fn rename_column(pending: &mut PendingDdl, table: &Table, old: &str, name: String) -> SqlResult<()> {
    let at = table.place_of(old).map_err(|error| error.with_message(format!("column \"{old}\" does not exist")))?;
    if table.position(&name).is_some() {
        sql_bail!(DUPLICATE_COLUMN, "column \"{name}\" of relation \"{}\" already exists", table.name);
    }
    column::check_name(&name)?;

    let mut new = foreign_key::next(table);
    super::materialized::rename_column(pending, table, at, &name)?;
    for index in catalog::indexes::of(table) {
        if index.columns.iter().any(|column| column.number == table.columns[at].id) {
            let names = index.attribute_names(table).join(catalog::annotation::NAME_SEPARATOR);
            new.annotate(AnnotationKind::IndexColumnNames, index.part(), Some(names));
        }
    }

    new.columns[at].name = name;
    pending.put(Arc::new(new));
    Ok(())
}

fn rename_constraint(pending: &mut PendingDdl, table: &Table, old: &str, name: String) -> SqlResult<()> {
    if table.has_constraint(&name) {
        return Err(constraint::duplicate_constraint_error(table, &name));
    }

    let mut new = foreign_key::next(table);
    if let Some(constraint) = table.not_null_named(old) {
        new.annotate(AnnotationKind::NotNullName, table.columns[constraint.at].id, Some(name));
        pending.put(Arc::new(new));
        return Ok(());
    }

    let checks = new.checks.iter_mut().map(|check| &mut check.name);
    let keys = new.foreign_keys.iter_mut().map(|key| &mut key.name);
    let indexes = new.indexes.iter_mut().filter(|index| index.constraint).map(|index| &mut index.name);
    let exclusions = new.expression_indexes.iter_mut().filter(|index| index.exclusion.is_some());
    let indexes = indexes.chain(exclusions.map(|index| &mut index.name));
    let stored_name = checks.chain(keys).chain(indexes).chain(&mut new.primary_key).find(|candidate| *candidate == old);
    let stored_name = stored_name.ok_or_else(|| {
        sql_error!(UNDEFINED_OBJECT, "constraint \"{old}\" for table \"{}\" does not exist", table.name)
    })?;
    *stored_name = name;
    pending.put(Arc::new(new));
    Ok(())
}

/// Runs RENAME TO for a table or for one of its indexes. Fails with 42P07 if the new name is taken.
pub fn rename_relation(pending: &mut PendingDdl, table: &Table, old: &str, name: &str) -> SqlResult<()> {
    if pending.catalog.has_relation(&table.schema, name) {
        return Err(store::duplicate_relation(name));
    }
    if table.index_id(old).is_some_and(|id| table.is_key_index(id)) && table.has_constraint(name) {
        return Err(constraint::duplicate_constraint_error(table, name));
    }

    let mut new = foreign_key::next(table);
    let indexes = new
        .indexes
        .iter_mut()
        .map(|index| &mut index.name)
        .chain(new.expression_indexes.iter_mut().map(|index| &mut index.name));
    let names = indexes.chain(&mut new.primary_key).chain([&mut new.name]);
    for stored_name in names.filter(|candidate| *candidate == old) {
        name.clone_into(stored_name);
    }
    pending.put(Arc::new(new));
    Ok(())
}

/// Runs ALTER TABLE … SET SCHEMA. The sequences owned by the table's columns move too. Fails with 3F000 for an unknown
/// schema, 0A000 for a temporary one, and 42P07 if a name is taken there.
pub fn move_table(pending: &mut PendingDdl, table: &Table, schema: &str) -> SqlResult<()> {
    let schema = object::schema::of_moved_relation(&pending.catalog, &table.schema, &table.name, schema)?;
    if schema == table.schema {
        return Ok(());
    }

    let sequences = pending.owned_sequences(table.id);
    let indexes =
        table.indexes.iter().map(|index| &index.name).chain(table.expression_indexes.iter().map(|index| &index.name));
    let names =
        indexes.chain([&table.name]).chain(&table.primary_key).chain(sequences.iter().map(|sequence| &sequence.name));
    for name in names {
        if pending.catalog.has_relation(&schema, name) {
            sql_bail!(DUPLICATE_TABLE, "relation \"{name}\" already exists in schema \"{schema}\"");
        }
    }

    for old in sequences {
        let new = SequenceDescriptor { schema: schema.clone(), version: old.version + 1, ..(*old).clone() };
        crate::object::sequence::store_descriptor(pending, &old, new)?;
    }

    let table = pending.catalog.by_id(table.id).cloned().unwrap_or_else(|| Arc::clone(table));
    pending.put(Arc::new(TableDescriptor { schema, ..foreign_key::next(&table) }));
    object::follow(pending, &table)
}

fn force_row_security(pending: &mut PendingDdl, table: &Table, binds_owner: bool) {
    let object = Securable::table(table);
    pending.protect(&object, Protection { binds_owner, ..Protection::clone(&pending.catalog.protection(&object)) });
}

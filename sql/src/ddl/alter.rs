//! ALTER TABLE: changes of columns and names, one after another.
//!
//! | change | rows |
//! | --- | --- |
//! | ADD COLUMN | stay as they are: what they lack is in the descriptor; a default that differs from row to row has them rewritten |
//! | DROP COLUMN, SET and DROP DEFAULT, RENAME | stay |
//! | SET NOT NULL | are looked through |
//! | TYPE | stay where each value is kept in the same way, otherwise they are rewritten |

use std::{ops::ControlFlow, sync::Arc};

use sqlparser::ast::{
    self, AlterColumnOperation, AlterTableOperation, ColumnDef, DataType, DropBehavior, Expr, GeneratedAs, Ident,
    RenameTableNameKind, Statement, VisitMut, visit_expressions_mut,
};

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Entity, Identity, SequenceDescriptor, Table, TableDescriptor,
    access::{Securable, roles},
    annotation::Topic,
    dependency,
    descriptor::MAX_COLUMNS,
    error::{Severity, SqlError, SqlResult, SqlState},
    expression::{self, columns_of},
    name::{RelationName, folded, quoted},
    protection::Protection,
    store,
    types::{ColumnType, PgType},
};
use pg::ObjectKind;

use super::{
    Pending,
    check::{self, Check},
    column::{self, Definition, Draws},
    constraint::{self, Alone},
    create_table, default,
    drop::Request,
    foreign_key, index, object, owner, primary_key,
    rewrite::{Rewrite, Source, rewrite},
    validate,
};
use crate::{
    codec::table::alone,
    gateway::Gateway,
    row_engine::Expression,
    scalar::{Env, Scalar},
    statement::{Command, parse_one, sequence::identity_options, type_names},
};

/// What a change may ask of its statement.
pub struct Altering<'a> {
    /// Where it runs.
    pub gateway: &'a Arc<Gateway>,
    /// Its transaction.
    pub alone: &'a Alone,
}

fn notice(state: SqlState, message: String) -> Vec<SqlError> {
    vec![SqlError::notice(Severity::Notice, state, message)]
}

impl Altering<'_> {
    /// One change of a table, which all that is made of it follows; notices for the client.
    pub async fn change(
        &self,
        pending: &mut Pending,
        table: &Table,
        operation: &AlterTableOperation,
    ) -> SqlResult<Vec<SqlError>> {
        check_kind(table, operation)?;
        if let Some(request) = dropped_by(table, operation)? {
            return Box::pin(super::drop::run(self.gateway, pending, request, self.alone)).await;
        }
        let notices = self.change_table(pending, table, operation).await?;
        object::follow(pending, table).map(|()| notices)
    }

    async fn change_table(
        &self,
        pending: &mut Pending,
        table: &Table,
        operation: &AlterTableOperation,
    ) -> SqlResult<Vec<SqlError>> {
        match operation {
            AlterTableOperation::AddConstraint { constraint, not_valid } => {
                constraint::add(self.gateway, pending, table, constraint, (*not_valid, self.alone)).await?;
            }
            AlterTableOperation::ValidateConstraint { name } => {
                constraint::validate(self.gateway, pending, table, (&folded(name), self.alone)).await?;
            }
            AlterTableOperation::AddColumn { if_not_exists, column_def, column_position: None, .. } => {
                return self.add_column(pending, table, column_def, *if_not_exists).await;
            }
            AlterTableOperation::AlterColumn { column_name, op } => {
                self.alter_column(pending, table, &folded(column_name), op).await?;
            }
            AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
                rename_column(pending, table, &folded(old_column_name), folded(new_column_name))?;
            }
            AlterTableOperation::RenameConstraint { old_name, new_name } => {
                rename_constraint(pending, table, &folded(old_name), folded(new_name))?;
            }
            AlterTableOperation::RenameTable {
                table_name: RenameTableNameKind::To(name) | RenameTableNameKind::As(name),
            } => rename_relation(pending, table, &table.name, &RelationName::new(name)?.name)?,
            AlterTableOperation::EnableRowLevelSecurity | AlterTableOperation::DisableRowLevelSecurity => {
                let row_security = matches!(operation, AlterTableOperation::EnableRowLevelSecurity);
                let version = table.version + 1;
                pending.put(Arc::new(TableDescriptor { row_security, version, ..(**table).clone() }));
            }
            AlterTableOperation::ForceRowLevelSecurity => force_row_security(pending, table, true),
            AlterTableOperation::NoForceRowLevelSecurity => force_row_security(pending, table, false),
            AlterTableOperation::OwnerTo { new_owner } => change_owner(pending, table, new_owner)?,
            other => return Err(unsupported(other)),
        }
        Ok(Vec::new())
    }

    async fn add_column(
        &self,
        pending: &mut Pending,
        table: &Table,
        definition: &ColumnDef,
        if_not_exists: bool,
    ) -> SqlResult<Vec<SqlError>> {
        let Definition { column, key, unique, checks, references, draws } =
            column::read(definition, table.next_column_id, &pending.catalog)?;
        column::check_type(column.column_type, &pending.catalog)?;
        if table.position(&column.name).is_some() {
            let message = format!("column \"{}\" of relation \"{}\" already exists", column.name, table.name);
            return match if_not_exists {
                true => Ok(notice(SqlState::DUPLICATE_COLUMN, format!("{message}, skipping"))),
                false => Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message)),
            };
        }
        if table.columns.len() >= MAX_COLUMNS {
            let message = format!("tables can have at most {MAX_COLUMNS} columns");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let (at, id) = (table.columns.len(), table.id);
        let mut new = foreign_key::next(table);
        new.next_column_id += 1;
        new.annotate(Topic::Collation, column.id, column::collation(definition));
        new.columns.push(column);
        self.fill_column(pending, table, new, draws).await?;
        let now = |pending: &Pending| {
            pending.catalog.by_id(id).cloned().ok_or_else(|| SqlError::undefined_table(&table.name))
        };
        if let Some(said) = key {
            let key = create_table::Key { name: said.name, columns: vec![at], deferral: said.deferral };
            let table = now(pending)?;
            primary_key::add_key(self.gateway, pending, &table, key, self.alone).await?;
        }
        for said in unique {
            let (table, deferral) = (now(pending)?, said.deferral);
            let unique = index::Unique {
                name: said.name,
                columns: vec![at],
                included: Vec::new(),
                nulls_distinct: said.nulls_distinct,
                deferral,
                primary: false,
            };
            index::add(self.gateway, pending, &table, unique, self.alone).await?;
        }
        for said in checks {
            let table = now(pending)?;
            constraint::add_check(self.gateway, pending, &table, said, (false, self.alone)).await?;
        }
        for said in references {
            let table = now(pending)?;
            foreign_key::add(self.gateway, pending, &table, &said, (false, self.alone)).await?;
        }
        Ok(Vec::new())
    }

    /// Puts a table with a new last column into `pending`: its rows get what the column's default says.
    async fn fill_column(
        &self,
        pending: &mut Pending,
        table: &Table,
        mut new: TableDescriptor,
        draws: Option<Draws>,
    ) -> SqlResult<()> {
        let at = new.columns.len() - 1;
        new.family.callable = pending.catalog.callable(new.expressions());
        if let Some(text) = new.columns[at].generated.clone() {
            return self.fill_generated(pending, table, new, &text).await;
        }
        let source = match draws {
            Some(draws) => {
                let sequence = self.draw(pending, &mut new, at, draws).await?;
                pending.catalog.sequence(sequence).cloned().map(Source::Drawn)
            }
            None => None,
        };
        let source = match (source, new.columns[at].default.clone()) {
            (Some(source), _) => Some(source),
            // The domain's default and constraints apply to each row.
            (None, None) if pending.catalog.has_domain(new.columns[at].column_type.pg_type.oid()) => {
                let parts = pending.catalog.parts_of_type(new.columns[at].column_type.pg_type.oid());
                if parts.iter().filter_map(|id| pending.catalog.object(*id)).any(|part| !part.tables.is_empty()) {
                    return Err(SqlError::unsupported("ADD COLUMN of a domain whose default is drawn from a sequence"));
                }
                let default = Expression::default("DEFAULT", &new.columns[at], &new.family.callable)?;
                Some(Source::Computed(Scalar::General(Arc::new(default))))
            }
            (None, None) => None,
            (None, Some(text)) => {
                let scalar = default::compile(&text, &new.columns[at], &new.family.callable)?;
                if matches!(&scalar, Scalar::General(expression) if expression.is_volatile()) {
                    Some(Source::Computed(scalar))
                } else {
                    let settings = &self.alone.settings;
                    let value = scalar.eval(&Env { row: &[], params: &[], now_us: settings.now_us, settings })?;
                    if !value.is_null() {
                        new.columns[at].missing = Some(alone(&new.columns[at], &value));
                    }
                    None
                }
            }
        };
        let Some(source) = source else {
            if !new.columns[at].nullable && new.columns[at].missing.is_none() {
                let reader = self.alone.reader(self.gateway, &[table], "ADD COLUMN NOT NULL").await?;
                validate::no_rows(&reader, &new, at).await?;
            }
            pending.put(Arc::new(new));
            return Ok(());
        };
        let sources = (0..at).map(Source::Column).chain([source]).collect();
        let what = "ADD COLUMN with a default that differs from row to row,";
        let change = Rewrite { new, sources, checks: Vec::new(), what };
        rewrite(self.gateway, pending, table, change, self.alone).await
    }

    /// The same for a last column that is computed from the others.
    async fn fill_generated(
        &self,
        pending: &mut Pending,
        table: &Table,
        new: TableDescriptor,
        text: &str,
    ) -> SqlResult<()> {
        let at = new.columns.len() - 1;
        let computed = create_table::generation(text, &pending.catalog.saying(table, text), &new.columns[at])?;
        let sources = (0..at).map(Source::Column).chain([Source::Computed(Scalar::General(Arc::new(computed)))]);
        let (sources, what) = (sources.collect(), "ADD COLUMN of a generated column");
        let change = Rewrite { new, sources, checks: Vec::new(), what };
        rewrite(self.gateway, pending, table, change, self.alone).await
    }

    /// Has a column draw its default from a sequence, which is made if need be; its id.
    async fn draw(
        &self,
        pending: &mut Pending,
        table: &mut TableDescriptor,
        at: usize,
        draws: Draws,
    ) -> SqlResult<u32> {
        let sequence = match draws {
            Draws::Named(name) => create_table::named_sequence(&pending.catalog, &name)?,
            Draws::New(options) => {
                let id = self.gateway.new_ids(1).await?;
                let sequence = create_table::owned_sequence(&pending.catalog, table, at, &options, id, &[])?;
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
        pending: &mut Pending,
        table: &Table,
        name: &str,
        operation: &AlterColumnOperation,
    ) -> SqlResult<()> {
        let at = table.place_of(name)?;
        let mut new = foreign_key::next(table);
        let column = &mut new.columns[at];
        let of_default =
            matches!(operation, AlterColumnOperation::DropDefault | AlterColumnOperation::SetDefault { .. });
        if of_default && column.identity.is_some() {
            return Err(
                is_identity(table, name).with_hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead.")
            );
        }
        if of_default && column.generated.is_some() {
            return Err(SqlError::syntax(format!(
                "column \"{name}\" of relation \"{}\" is a generated column",
                table.name
            )));
        }
        match operation {
            AlterColumnOperation::SetNotNull if !column.nullable => return Ok(()),
            AlterColumnOperation::SetNotNull => {
                let reader = self.alone.reader(self.gateway, &[table], "SET NOT NULL").await?;
                self.alone.guard.run(validate::not_null(&reader, table, at)).await?;
                column.nullable = false;
            }
            AlterColumnOperation::DropNotNull => {
                if table.primary_key.is_some() && table.key.contains(&at) {
                    let message = format!("column \"{name}\" is in a primary key");
                    return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
                }
                if column.identity.is_some() {
                    return Err(is_identity(table, name));
                }
                column.nullable = true;
            }
            AlterColumnOperation::DropDefault => {
                (column.default, column.sequence) = (None, None);
            }
            AlterColumnOperation::SetDefault { value } => {
                let (said, draws) = column::with_default(column, value, &pending.catalog)?;
                *column = said;
                if let Some(draws) = draws {
                    self.draw(pending, &mut new, at, draws).await?;
                }
            }
            AlterColumnOperation::SetDataType { data_type, using, .. } => {
                return self.set_type(pending, table, at, (data_type, using.as_ref())).await;
            }
            AlterColumnOperation::AddGenerated { generated_as, sequence_options } => {
                if column.nullable || column.identity.is_some() || column.default.is_some() {
                    return Err(not_for_identity(table, column));
                }
                let always = !matches!(generated_as, Some(GeneratedAs::ByDefault));
                column.identity = Some(if always { Identity::Always } else { Identity::ByDefault });
                let options = identity_options(sequence_options.as_deref().unwrap_or_default())?;
                self.draw(pending, &mut new, at, Draws::New(options)).await?;
            }
        }
        pending.put(Arc::new(new));
        Ok(())
    }

    async fn set_type(
        &self,
        pending: &mut Pending,
        table: &Table,
        at: usize,
        (data_type, using): (&DataType, Option<&Expr>),
    ) -> SqlResult<()> {
        let (from, to) = (table.columns[at].column_type, type_names::on_path(data_type, &pending.catalog)?);
        column::storable(&table.columns[at].name, to)?;
        column::check_type(to, &pending.catalog)?;
        if from == to && using.is_none() {
            return Ok(());
        }
        check_unused(&pending.catalog, table, at)?;
        let column = &table.columns[at];
        if let Some(drawn) = column.identity.and(column.sequence).and_then(|id| pending.catalog.sequence(id)).cloned() {
            super::sequence::set_options(self.gateway, pending, &drawn, &format!("AS {}", to.sql_name())).await?;
        }
        let mut new = foreign_key::next(table);
        new.columns[at].column_type = to;
        [Topic::Collation, Topic::Storage].into_iter().for_each(|topic| new.annotate(topic, column.id, None));
        let indexed = table.key.contains(&at)
            || table.indexes.iter().any(|index| index.columns.iter().any(|column| column.at == at));
        if indexed {
            column::indexable(&new.columns[at])?;
        }
        let named =
            |text: &String| expression::parsed(text).is_none_or(|expr| columns_of(&expr).contains(&column.name));
        let computed = table
            .special_indexes
            .iter()
            .flat_map(|index| index.keys.iter().map(|key| &key.expr).chain(&index.predicate))
            .any(named);
        let compile_checks = |new: &TableDescriptor| {
            new.checks
                .iter()
                .filter_map(|known| expression::parsed(&known.expr))
                .try_for_each(|expr| check::compile(&expr, new).map(drop))
        };
        if using.is_none() && !indexed && !computed && table.columns[at].missing.is_none() && keeps_values(from, to) {
            compile_checks(&new)?;
            pending.put(Arc::new(new));
            return Ok(());
        }
        let text = using.map_or_else(|| quoted(&table.columns[at].name), ToString::to_string);
        let saying = pending.catalog.saying(table, &text);
        let converted = Expression::assigned(&text, &saying, &new.columns[at]).map_err(|error| match using {
            None if error.sqlstate == SqlState::DATATYPE_MISMATCH => cannot_cast("column", &table.columns[at], to),
            _ => error,
        })?;
        if let Some(text) = &new.columns[at].default
            && new.columns[at].sequence.is_none()
            && new.columns[at].drawing_default().is_none()
        {
            let compiled = default::compile(text, &new.columns[at], &table.family.callable);
            compiled.map_err(|_| cannot_cast("default for column", &table.columns[at], to))?;
        }
        compile_checks(&new)?;
        let mut sources: Vec<Source> = (0..table.columns.len()).map(Source::Column).collect();
        sources[at] = Source::Computed(Scalar::General(Arc::new(converted)));
        let checks = new.checks.iter().filter(|check| !check.not_valid).map(|check| Check::new(&new, check)).collect();
        let change = Rewrite { new, sources, checks, what: "ALTER COLUMN TYPE" };
        rewrite(self.gateway, pending, table, change, self.alone).await
    }
}

/// What DROP COLUMN or DROP CONSTRAINT names; `None` for another change. 42703, 42704.
pub fn dropped_by(table: &Table, operation: &AlterTableOperation) -> SqlResult<Option<Request>> {
    let (found, if_exists, behavior) = match operation {
        AlterTableOperation::DropColumn { column_names, if_exists, drop_behavior, .. } => {
            let [name] = column_names.as_slice() else { return Err(SqlError::syntax("syntax error in DROP COLUMN")) };
            (table.place_of(&folded(name)).map(|at| table.column_address(at)), if_exists, drop_behavior)
        }
        AlterTableOperation::DropConstraint { name, if_exists, drop_behavior } => {
            let name = folded(name);
            (table.constraint_address(&name).ok_or_else(|| constraint::unknown(table, &name)), if_exists, drop_behavior)
        }
        _ => return Ok(None),
    };
    let mut request = Request { cascade: *behavior == Some(DropBehavior::Cascade), ..Request::default() };
    request.add(found.map(|address| vec![address]), *if_exists).map(|()| Some(request))
}

/// 0A000 for another type of a column that a generated column or an object uses, as in PostgreSQL.
fn check_unused(catalog: &CatalogSnapshot, table: &Table, at: usize) -> SqlResult<()> {
    let column = &table.columns[at].name;
    for row in dependency::on(catalog, table.column_address(at)) {
        let depends = || format!("{} depends on column \"{column}\"", catalog.described(row.dependent));
        let (by, detail) = match catalog.entity(row.dependent) {
            Some(Entity::Default(_, other)) if other != at => {
                let generated = &table.columns[other].name;
                ("by a generated column", format!("Column \"{column}\" is used by generated column \"{generated}\"."))
            }
            Some(Entity::Policy(..)) => ("in a policy definition", depends()),
            Some(Entity::Object(user)) if user.kind == ObjectKind::Trigger => ("in a trigger definition", depends()),
            Some(Entity::Object(user)) if user.kind == ObjectKind::Function => {
                ("by a function or procedure", depends())
            }
            Some(Entity::Object(_)) => ("by a view or rule", depends()),
            _ => continue,
        };
        let message = format!("cannot alter type of a column used {by}");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail));
    }
    Ok(())
}

fn is_identity(table: &TableDescriptor, column: &str) -> SqlError {
    SqlError::syntax(format!("column \"{column}\" of relation \"{}\" is an identity column", table.name))
}

/// 55000.
fn not_for_identity(table: &TableDescriptor, column: &ColumnDescriptor) -> SqlError {
    let (name, relation) = (&column.name, &table.name);
    let message = match (column.identity.is_some(), column.default.is_some()) {
        (true, _) => format!("column \"{name}\" of relation \"{relation}\" is already an identity column"),
        (_, true) => format!("column \"{name}\" of relation \"{relation}\" already has a default value"),
        _ => format!(
            "column \"{name}\" of relation \"{relation}\" must be declared NOT NULL before identity can be added"
        ),
    };
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn cannot_cast(what: &str, column: &ColumnDescriptor, to: ColumnType) -> SqlError {
    let name = to.pg_type.sql_name();
    let message = format!("{what} \"{}\" cannot be cast automatically to type {name}", column.name);
    let error = SqlError::new(SqlState::DATATYPE_MISMATCH, message);
    match what {
        "column" => error.with_hint(format!("You might need to specify \"USING {}::{name}\".", quoted(&column.name))),
        _ => error,
    }
}

/// Rows that hold a value of one type hold it as one of the other, whatever it is.
fn keeps_values(from: ColumnType, to: ColumnType) -> bool {
    let is_text = |column_type: ColumnType| matches!(column_type.pg_type, PgType::Text | PgType::Varchar);
    let width = |pg_type: PgType| [PgType::Int2, PgType::Int4, PgType::Int8].iter().position(|known| *known == pg_type);
    match (width(from.pg_type), width(to.pg_type)) {
        (Some(from), Some(to)) => return from <= to,
        (None, None) => {}
        _ => return false,
    }
    if is_text(from) && is_text(to) {
        return to.max_characters().is_none_or(|most| from.max_characters().is_some_and(|now| now <= most));
    }
    match (from.precision_scale(), to.precision_scale()) {
        (Some((now, scale)), Some((then, other))) => scale == other && now <= then,
        (Some(_), None) => from.pg_type == to.pg_type && to.type_mod == catalog::types::NO_TYPE_MOD,
        _ => false,
    }
}

/// Foreign keys on a table name its columns by their positions.
pub(super) fn moved_columns(pending: &mut Pending, parent: &Table, kept: &[usize]) {
    for child in parent.family.referrers.iter().filter(|child| **child != parent.id) {
        let Some(table) = pending.catalog.by_id(*child) else { continue };
        let mut new = foreign_key::next(table);
        let keys = new.foreign_keys.iter_mut().filter(|key| key.parent == parent.id);
        for at in keys.flat_map(|key| &mut key.referenced) {
            *at = kept.iter().position(|known| known == at).unwrap_or_default();
        }
        pending.put(Arc::new(new));
    }
}

fn rename_column(pending: &mut Pending, table: &Table, old: &str, name: String) -> SqlResult<()> {
    let at = table.place_of(old).map_err(|error| error.with_message(format!("column \"{old}\" does not exist")))?;
    if table.position(&name).is_some() {
        let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
    }
    column::check_name(&name)?;
    let mut new = foreign_key::next(table);
    let checks = new.checks.iter_mut().map(|check| &mut check.expr);
    let generated = new.columns.iter_mut().filter_map(|column| column.generated.as_mut());
    let keys = new.special_indexes.iter_mut().flat_map(|index| {
        let keys = index.keys.iter_mut().map(|key| &mut key.expr);
        keys.chain(&mut index.predicate)
    });
    // A partition key reads like a call: `RANGE (a, b)`.
    let partitions = new
        .family
        .partitioned_by
        .iter_mut()
        .chain(new.family.partition.iter_mut().map(|partition| &mut partition.constraint));
    for text in checks.chain(generated).chain(keys).chain(partitions) {
        let Some(mut expr) = expression::parsed(text) else { continue };
        rename_in(&mut expr, old, &name);
        *text = expr.to_string();
    }
    for index in &mut new.special_indexes {
        if let Ok(Command::Sql(statement)) = parse_one(&index.definition) {
            let mut statement = Statement::clone(&statement);
            rename_in(&mut statement, old, &name);
            if let Statement::CreateIndex(create) = &mut statement {
                create
                    .include
                    .iter_mut()
                    .filter(|known| folded(known) == old)
                    .for_each(|known| *known = Ident::new(quoted(&name)));
            }
            index.definition = statement.to_string();
        }
    }
    super::materialized::rename_column(pending, table, [old, &name]);
    new.columns[at].name = name;
    pending.put(Arc::new(new));
    Ok(())
}

/// Expressions name a column as it is called from now on.
pub fn rename_in(tree: &mut impl VisitMut, old: &str, name: &str) {
    let now = match quoted(name) == name {
        true => Ident::new(name),
        false => Ident::with_quote('"', name),
    };
    let _ = visit_expressions_mut(tree, |part| {
        let last = match part {
            Expr::Identifier(ident) => Some(ident),
            Expr::CompoundIdentifier(parts) => parts.last_mut(),
            _ => None,
        };
        if let Some(ident) = last.filter(|ident| folded(ident) == old) {
            ident.clone_from(&now);
        }
        ControlFlow::<()>::Continue(())
    });
}

fn rename_constraint(pending: &mut Pending, table: &Table, old: &str, name: String) -> SqlResult<()> {
    if table.has_constraint(&name) {
        let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
    }
    let mut new = foreign_key::next(table);
    let checks = new.checks.iter_mut().map(|check| &mut check.name);
    let keys = new.foreign_keys.iter_mut().map(|key| &mut key.name);
    let indexes = new.indexes.iter_mut().filter(|index| index.constraint).map(|index| &mut index.name);
    let found = checks.chain(keys).chain(indexes).chain(&mut new.primary_key).find(|known| *known == old);
    let found = found.ok_or_else(|| {
        let message = format!("constraint \"{old}\" for table \"{}\" does not exist", table.name);
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })?;
    *found = name;
    pending.put(Arc::new(new));
    Ok(())
}

/// 42809 for what can't be done to a materialized view.
fn check_kind(table: &TableDescriptor, operation: &AlterTableOperation) -> SqlResult<()> {
    let action = match operation {
        _ if table.family.materialized.is_none() => return Ok(()),
        AlterTableOperation::AddConstraint { .. } => "ADD CONSTRAINT",
        AlterTableOperation::AddColumn { .. } => "ADD COLUMN",
        AlterTableOperation::DropColumn { .. } => "DROP COLUMN",
        AlterTableOperation::AlterColumn { .. } => "ALTER COLUMN",
        AlterTableOperation::EnableRowLevelSecurity => "ENABLE ROW SECURITY",
        _ => return Ok(()),
    };
    let message = format!("ALTER action {action} cannot be performed on relation \"{}\"", table.name);
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        .with_detail("This operation is not supported for materialized views."))
}

/// RENAME TO of a table, or of one of its indexes.
pub fn rename_relation(pending: &mut Pending, table: &Table, old: &str, name: &str) -> SqlResult<()> {
    if pending.catalog.has_relation(&table.schema, name) {
        return Err(store::duplicate_relation(name));
    }
    let mut new = foreign_key::next(table);
    let indexes = new
        .indexes
        .iter_mut()
        .map(|index| &mut index.name)
        .chain(new.special_indexes.iter_mut().map(|index| &mut index.name));
    indexes
        .chain(&mut new.primary_key)
        .chain([&mut new.name])
        .filter(|known| *known == old)
        .for_each(|known| name.clone_into(known));
    pending.put(Arc::new(new));
    Ok(())
}

/// ALTER TABLE … SET SCHEMA: sequences of its columns go with the table. 3F000, 42P07.
pub fn move_table(pending: &mut Pending, table: &Table, schema: &str) -> SqlResult<()> {
    let name = |name: &str| RelationName { schema: Some(schema.to_owned()), name: name.to_owned() };
    let schema = pending.catalog.creation_schema(&name(&table.name), false)?;
    if schema == table.schema {
        return Ok(());
    }
    let sequences =
        pending.catalog.sequences().filter(|sequence| sequence.owner.is_some_and(|of| of.table == table.id));
    let sequences: Vec<_> = sequences.cloned().collect();
    let indexes =
        table.indexes.iter().map(|index| &index.name).chain(table.special_indexes.iter().map(|index| &index.name));
    let names = indexes.chain([&table.name]).chain(&table.primary_key).chain(sequences.iter().map(|one| &one.name));
    for name in names {
        if pending.catalog.has_relation(&schema, name) {
            let message = format!("relation \"{name}\" already exists in schema \"{schema}\"");
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
        }
    }
    for old in sequences {
        let new = SequenceDescriptor { schema: schema.clone(), version: old.version + 1, ..(*old).clone() };
        super::sequence::put(pending, &old, new)?;
    }
    let table = pending.catalog.by_id(table.id).cloned().unwrap_or_else(|| Arc::clone(table));
    pending.put(Arc::new(TableDescriptor { schema, ..foreign_key::next(&table) }));
    object::follow(pending, &table)
}

fn force_row_security(pending: &mut Pending, table: &Table, binds_owner: bool) {
    let object = Securable::table(table);
    pending.protect(&object, Protection { binds_owner, ..Protection::clone(&pending.catalog.protection(&object)) });
}

/// OWNER TO beside other changes of a table.
fn change_owner(pending: &mut Pending, table: &Table, to: &ast::Owner) -> SqlResult<()> {
    let to = match to {
        ast::Owner::Ident(name) => pg::RoleName::Named(folded(name)),
        ast::Owner::SessionUser => pg::RoleName::Session,
        ast::Owner::CurrentRole | ast::Owner::CurrentUser => pg::RoleName::Current,
    };
    owner::alter(pending, &Securable::table(table), roles::resolve(&pending.catalog, &to)?).map(drop)
}

/// 0A000 that names the change.
fn unsupported(operation: &AlterTableOperation) -> SqlError {
    let text = operation.to_string();
    let is_keyword = |word: &&str| word.chars().all(|letter| letter.is_ascii_uppercase());
    let keywords: Vec<&str> = text.split_whitespace().take_while(is_keyword).collect();
    SqlError::unsupported(format!("ALTER TABLE … {}", keywords.join(" ")))
}

/// 0A000 for a USING that reads a column whose type an earlier action changes. PostgreSQL would read that column's old values.
pub fn check_using(operations: &[AlterTableOperation]) -> SqlResult<()> {
    let mut retyped = Vec::new();
    for operation in operations {
        if let AlterTableOperation::AlterColumn { column_name, op: AlterColumnOperation::SetDataType { using, .. } } =
            operation
        {
            if let Some(name) =
                using.iter().flat_map(catalog::expression::columns_of).find(|name| retyped.contains(name))
            {
                let what = format!("USING over column \"{name}\", whose type the same statement changes before,");
                return Err(SqlError::unsupported(what).with_hint("Change the type of that column last."));
            }
            retyped.push(folded(column_name));
        }
    }
    Ok(())
}

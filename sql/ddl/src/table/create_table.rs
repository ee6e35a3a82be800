//! Runs CREATE TABLE: builds the table's descriptor with its keys, constraints and sequences.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::{CheckClause, CommitAction, Constraint, CreateTable, SequenceOptions};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, SequenceDescriptor, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    descriptor::{MAX_COLUMNS, ROW_ID_COLUMN},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    foreign_key::Deferral,
    name::quoted,
    oids,
    relationships::OnCommit,
    sequence::Owner,
    store,
    types::PgType,
};
use gateway::Gateway;

use super::column::{self, DefaultSequence};
use crate::{
    PendingDdl,
    constraint::{check, foreign_key},
    index::{self, UniqueClause},
    object::extension_members::check_member_relation,
    report,
};

/// An optional NOTICE message for the client.
pub type Notice = Option<SqlError>;

/// Returns the schema that gets the new table. Fails with 3F000 if it does not exist, and with 42501 for a system schema.
pub fn target_schema(catalog: &CatalogSnapshot, create: &CreateTable) -> SqlResult<String> {
    catalog.creation_schema(&create.name, create.temporary).map_err(|error| {
        if error.sqlstate == SqlState::INVALID_SCHEMA_NAME { error.at(create.positions.name) } else { error }
    })
}

/// Runs CREATE TABLE: adds the table, with its sequences and indexes, to the uncommitted schema changes `pending`.
pub async fn create(gateway: &Arc<Gateway>, pending: &mut PendingDdl, create: &CreateTable) -> SqlResult<Notice> {
    let name = &create.name;
    let schema = pending.catalog.creation_schema(name, create.temporary)?;
    if pending.catalog.has_relation(&schema, &name.name) {
        let notice = report::duplicate(store::duplicate_relation(&name.name), create.if_not_exists)?;
        check_member_relation(pending, &schema, &name.name)?;
        return Ok(Some(notice));
    }

    let mut design = build_definition(create, (schema, name.name.clone()), &pending.catalog)?;
    design.table.family.on_commit = match create.on_commit {
        Some(_) if !design.table.is_temporary() => {
            sql_bail!(INVALID_TABLE_DEFINITION, "ON COMMIT can only be used on temporary tables");
        }
        Some(CommitAction::DeleteRows) => OnCommit::DeleteRows,
        Some(CommitAction::Drop) => OnCommit::Drop,
        Some(CommitAction::PreserveRows) | None => OnCommit::PreserveRows,
    };

    if create.unlogged && design.table.is_temporary() {
        sql_bail!(INVALID_TABLE_DEFINITION, "only temporary relations may be created in temporary schemas");
    }
    if create.partition_key.is_some() {
        if create.unlogged {
            sql_bail!(FEATURE_NOT_SUPPORTED, "partitioned tables cannot be unlogged");
        }
        super::hint::check_partitioned_parameters(&create.parameters)?;
    }

    design.table.annotate(AnnotationKind::Unlogged, WHOLE, create.unlogged.then(String::new));
    super::typed_table::record_of_type(&mut design.table, create.of_type.as_ref(), &pending.catalog)?;
    for (at, definition) in create.columns.iter().enumerate() {
        column::annotate(&pending.catalog, &mut design.table, at, definition)?;
    }
    super::hint::set_parameters(&mut design.table, WHOLE, &create.parameters)?;

    let usual = format!("{}_pkey", design.table.name);
    if design.table.primary_key.as_ref() == Some(&usual) {
        // Pick a free name: `<table>_pkey` may be too long, or still belong to a table that was renamed.
        let free = pending.catalog.free_name(&design.table.schema, [&design.table.name, ""], "pkey", &[]);
        design.table.primary_key = Some(free);
    }

    let mut table = build_descriptor(gateway, pending, design, create).await?;
    super::ttl::set_expression(pending, &mut table, &create.parameters)?;

    for constraint in &create.constraints {
        let Constraint::ForeignKey(clause) = constraint else { continue };
        let id = gateway.new_oids(&pending.catalog, 1).await?;
        let key = foreign_key::described(&pending.catalog, &table, clause, id, &[])?;
        if key.parent == table.id {
            table.family.referrers = vec![table.id];
        }
        table.foreign_keys.push(key);
    }
    foreign_key::link(pending, &table);
    pending.create(Arc::new(table));
    Ok(None)
}

/// Fails with 0A000 if a statement has given a temporary relation the name of a system relation. PostgreSQL would find
/// the temporary one first.
pub fn check_temporary_names(before: &CatalogSnapshot, pending: &PendingDdl) -> SqlResult<()> {
    let views = pending.changes.put_objects.iter().filter(|object| object.kind == pg::ObjectKind::View);
    let mut names = (pending.tables_since(before).map(|table| (&table.schema, &table.name)))
        .chain(pending.changes.put_sequences.iter().map(|sequence| (&sequence.schema, &sequence.name)))
        .chain(views.map(|view| (&view.schema, &view.name)));
    let hides = |(schema, name): (&String, &String)| {
        schema.starts_with(catalog::descriptor::TEMPORARY) && pg::relations::named("pg_catalog", name).is_some()
    };
    if names.any(hides) {
        return Err(SqlError::unsupported("a temporary relation with the name of a system relation"));
    }
    Ok(())
}

/// Assigns ids to a new table and its sequences, indexes and checks, and returns its descriptor. Adds the sequences to
/// `pending`.
async fn build_descriptor(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    design: TableDefinition,
    create: &CreateTable,
) -> SqlResult<TableDescriptor> {
    let catalog = &Arc::clone(&pending.catalog);
    let TableDefinition { mut table, sequence_defaults: draws, uniques, checks } = design;
    let mut names = vec![table.name.clone()];
    names.extend(table.primary_key.clone());
    if let Some(duplicate_name) = names[1..].iter().find(|name| catalog.has_relation(&table.schema, name)) {
        return Err(store::duplicate_relation(duplicate_name));
    }

    let member_count = (draws.len() + uniques.len() + checks.len()) as u32;
    let first_oid = gateway.new_oids(catalog, TableDescriptor::OWN_OIDS + member_count).await?;
    table.set_own_oids(first_oid);
    let mut id = first_oid + TableDescriptor::OWN_OIDS - 1;
    table.storage_id = gateway.draw_storage_id(catalog, &table.schema).await?;

    for (at, draws) in draws {
        let sequence = match draws {
            DefaultSequence::Named(name) => named_sequence(catalog, &name)?,
            DefaultSequence::New(options) => {
                id += 1;
                let value_id = gateway.draw_storage_id(catalog, &table.schema).await?;
                let sequence = owned_sequence(catalog, &table, at, &options, (id, value_id), &names)?;
                names.push(sequence.name.clone());
                if table.columns[at].identity.is_none() {
                    table.columns[at].default = Some(format!("nextval('{}'::regclass)", quoted(&sequence.name)));
                }
                pending.create_sequence(Arc::new(sequence));
                id
            }
        };
        table.columns[at].sequence = Some(sequence);
    }

    super::default::bind_all(pending, &mut table, create.columns.iter().map(|column| column.value_at).enumerate())?;

    for unique in uniques {
        id += 1;
        table.annotate_list(AnnotationKind::Parameters, id, &unique.hints);
        let index = index::unique_index(catalog, &table, unique, id, &names)?;
        names.push(index.name.clone());
        table.indexes.push(index);
    }

    table.checks = check::all_described(pending, &table, checks, id + 1, &names[1..])?;
    table.checks.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(table)
}

pub(crate) fn named_sequence(catalog: &CatalogSnapshot, name: &str) -> SqlResult<u32> {
    match oids::split_name(name).as_slice() {
        [name] => catalog.resolve_sequence(None, name).map(|sequence| sequence.id),
        [schema, name] => {
            let sequence = catalog.resolve_sequence(Some(schema), name)?;
            catalog.check_schema_usage(&catalog::access::Securable::sequence(sequence)).map(|()| sequence.id)
        }
        _ => Err(sql_error!(INVALID_NAME, "invalid name syntax")),
    }
}

/// Builds the descriptor of the sequence for the serial or identity column at position `at`.
pub(crate) fn owned_sequence(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    at: usize,
    options: &SequenceOptions,
    (id, value_id): (u32, u64),
    taken_names: &[String],
) -> SqlResult<SequenceDescriptor> {
    let column = &table.columns[at];
    let mut sequence = crate::object::sequence::described(options, column.column_type.pg_type, catalog)?;
    sequence.schema.clone_from(&table.schema);
    sequence.name = match options.name.clone() {
        None => catalog.free_name(&table.schema, [&table.name, &column.name], "seq", taken_names),
        Some(explicit_name) if explicit_name.schema.as_ref().is_some_and(|schema| *schema != table.schema) => {
            sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "sequence must be in same schema as table it is linked to");
        }
        Some(explicit_name)
            if taken_names.contains(&explicit_name.name)
                || catalog.has_relation(&table.schema, &explicit_name.name) =>
        {
            return Err(store::duplicate_relation(&explicit_name.name));
        }
        Some(explicit_name) => explicit_name.name,
    };

    sequence.id = id;
    sequence.value_id = value_id;
    sequence.owner = Some(Owner { table: table.id, column: column.id });
    Ok(sequence)
}

/// Builds a table's descriptor without assigning ids, so that CREATE TABLE … SPLIT can validate its split points first.
/// Fails with 0A000 for OF, LIKE, INHERITS or partitioning.
pub fn described(create: &CreateTable, catalog: &CatalogSnapshot) -> SqlResult<TableDescriptor> {
    if !create.likes.is_empty()
        || !create.parents.is_empty()
        || create.partition_key.is_some()
        || create.of_type.is_some()
    {
        return Err(SqlError::unsupported("CREATE TABLE … SPLIT with OF, LIKE, INHERITS or partitions"));
    }
    let name = (catalog.creation_schema(&create.name, create.temporary)?, create.name.name.clone());
    build_definition(create, name, catalog).map(|design| design.table)
}

/// A new table, and the sequences, indexes and constraints to create with it.
struct TableDefinition {
    table: TableDescriptor,
    /// The columns whose default comes from a sequence, as (position, sequence).
    sequence_defaults: Vec<(usize, DefaultSequence)>,
    uniques: Vec<UniqueClause>,
    checks: Vec<CheckClause>,
}

/// Fails with 54011 for too many columns.
pub fn check_width(create: &CreateTable) -> SqlResult<()> {
    if create.columns.len() <= MAX_COLUMNS {
        Ok(())
    } else {
        Err(sql_error!(TOO_MANY_COLUMNS, "tables can have at most {MAX_COLUMNS} columns"))
    }
}

fn build_definition(
    create: &CreateTable,
    (schema, name): (String, String),
    catalog: &CatalogSnapshot,
) -> SqlResult<TableDefinition> {
    check_width(create)?;

    let mut columns: Vec<ColumnDescriptor> = Vec::with_capacity(create.columns.len() + 1);
    let mut draws = Vec::new();
    let mut column_names = BTreeSet::new();
    for definition in &create.columns {
        let at = columns.len();
        let (column, drawn) = column::read(definition, at as u32 + 1, catalog)?;
        if !column_names.insert(column.name.clone()) {
            sql_bail!(DUPLICATE_COLUMN, "column \"{}\" specified more than once", column.name);
        }
        columns.push(column);
        draws.extend(drawn.map(|drawn| (at, drawn)));
    }

    let is_copied_key =
        |constraint: &Constraint| matches!(constraint, Constraint::Key(key) if key.primary && key.at.0.is_none());
    let inherits_key = create.constraints.iter().any(is_copied_key);
    let mut key: Option<UniqueClause> = None;
    let mut uniques = Vec::new();
    let mut checks = Vec::new();
    for constraint in &create.constraints {
        match constraint {
            Constraint::Key(primary) if primary.primary && inherits_key && key.is_some() => {
                return Err(multiple_keys(&name));
            }
            Constraint::Key(primary) if primary.primary => {
                let new = index::read_unique(primary, &columns)?;
                if key.replace(new).is_some() {
                    return Err(multiple_keys(&name).at(primary.at));
                }
            }
            Constraint::Key(unique) => uniques.push(index::read_unique(unique, &columns)?),
            Constraint::Check(check) => checks.push(check.clone()),
            // These are added once the table has its id, like the indexes that a partition inherits.
            Constraint::Exclusion(_) | Constraint::ForeignKey(_) => {}
            // A NOT NULL constraint has been merged into the definition of its column.
            Constraint::NotNull(..) => {}
        }
    }

    let mut uniques = dedup_unique_clauses(&mut key, uniques);
    let of_rows = key.as_ref().filter(|key| key.deferral == Deferral::Never);
    let (hash_shards, hints) = of_rows.map(|key| (key.hash_shards, key.hints.clone())).unwrap_or_default();
    let included = Vec::from_iter(of_rows.iter().flat_map(|key| &key.included).map(|at| columns[*at].id));
    let (primary_key, key, beside) = choose_row_key(key, &name, &mut columns);
    uniques.splice(0..0, beside);

    let mut table = TableDescriptor {
        schema,
        primary_key,
        hash_shards,
        ..TableDescriptor::new(TableDescriptor::UNSTORED_ID, name, columns, key)
    };
    super::hint::of_primary_key(&mut table, &included, &hints);
    Ok(TableDefinition { table, sequence_defaults: draws, uniques, checks })
}

/// Removes each UNIQUE constraint that duplicates the primary key or an earlier UNIQUE. If the remaining constraint has
/// no name, it takes the name of the removed one.
fn dedup_unique_clauses(key: &mut Option<UniqueClause>, clauses: Vec<UniqueClause>) -> Vec<UniqueClause> {
    let mut distinct_clauses: Vec<UniqueClause> = Vec::new();
    for unique in clauses {
        if !unique.included.is_empty() {
            distinct_clauses.push(unique);
            continue;
        }

        let signature = (&unique.columns, unique.deferral, unique.nulls_distinct);
        let of_key =
            key.as_mut().filter(|key| key.included.is_empty() && (&key.columns, key.deferral, true) == signature);
        let of_key = of_key.map(|key| &mut key.name);
        let earlier = distinct_clauses
            .iter_mut()
            .find(|candidate| (&candidate.columns, candidate.deferral, candidate.nulls_distinct) == signature);
        match of_key.or(earlier.map(|earlier| &mut earlier.name)) {
            Some(name) => *name = name.take().or(unique.name),
            None => distinct_clauses.push(unique),
        }
    }
    distinct_clauses
}

/// Chooses the key under which rows are stored: the primary key, or a new hidden row id if the primary key is missing
/// or deferrable. Makes the primary key's columns NOT NULL.
///
/// A deferrable key may have duplicates for a while, so rows cannot be stored under it.
///
/// Returns the key's name, its columns, and the unique index that enforces a deferrable primary key.
fn choose_row_key(
    key: Option<UniqueClause>,
    table: &str,
    columns: &mut Vec<ColumnDescriptor>,
) -> (Option<String>, Vec<usize>, Option<UniqueClause>) {
    for at in key.iter().flat_map(|key| &key.columns) {
        columns[*at].nullable = false;
    }

    match key {
        Some(key) if key.deferral == Deferral::Never => {
            (Some(key.name.unwrap_or_else(|| format!("{table}_pkey"))), key.columns, None)
        }
        deferrable => {
            columns.push(row_id());
            (None, vec![columns.len() - 1], deferrable)
        }
    }
}

/// Returns error 42P16 for a second primary key.
pub fn multiple_keys(table: &str) -> SqlError {
    sql_error!(INVALID_TABLE_DEFINITION, "multiple primary keys for table \"{table}\" are not allowed")
}

/// Returns the hidden row id column of a table without a primary key. Its id is 0, so that it takes no `attnum`.
pub fn row_id() -> ColumnDescriptor {
    let column = ColumnDescriptor::new(0, ROW_ID_COLUMN, PgType::Int8.plain());
    ColumnDescriptor { nullable: false, hidden: true, ..column }
}

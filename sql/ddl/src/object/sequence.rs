//! CREATE and ALTER SEQUENCE, and the sequences of serial and identity columns.

use std::sync::Arc;

use analyzer::ddl::{AlterSequence, CreateSequence, SequenceOptions};
use catalog::{
    CatalogSnapshot, Sequence, SequenceDescriptor,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::RelationName,
    sequence::{Options, Owner},
    store,
    types::PgType,
};
use gateway::Gateway;

use super::extension_members::check_member_relation;
use crate::{PendingDdl, expressions::Dependents, report, type_name};

/// Runs CREATE SEQUENCE. Returns a notice if IF NOT EXISTS skips the statement.
pub async fn create(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &CreateSequence,
) -> SqlResult<Option<SqlError>> {
    let name = &statement.name;
    let schema = pending.catalog.creation_schema(name, statement.temporary)?;
    if pending.catalog.has_relation(&schema, &name.name) {
        let notice = report::duplicate(store::duplicate_relation(&name.name), statement.if_not_exists)?;
        check_member_relation(pending, &schema, &name.name)?;
        return Ok(Some(notice));
    }

    let mut sequence = described(&statement.options, PgType::Int8, &pending.catalog)?;
    sequence.schema = schema;
    sequence.name = name.name.clone();
    if let Some(Some(column)) = &statement.options.owner {
        sequence.owner = Some(resolve_owned_by(&pending.catalog, column, &sequence.schema)?);
    }

    sequence.id = gateway.new_oids(&pending.catalog, 1).await?;
    sequence.value_id = gateway.draw_storage_id(&pending.catalog, &sequence.schema).await?;
    pending.create_sequence(Arc::new(sequence));
    Ok(None)
}

/// Builds a sequence's descriptor from its options, without ids and names. `pg_type` is its type if the options have no
/// AS clause.
pub fn described(
    options: &SequenceOptions,
    pg_type: PgType,
    catalog: &CatalogSnapshot,
) -> SqlResult<SequenceDescriptor> {
    let pg_type = type_of(options, catalog)?.unwrap_or(pg_type);
    let increment = options.increment.unwrap_or(1);
    let (low, high) = type_bounds(pg_type);
    let (min, max) = if increment < 0 { (low, -1) } else { (1, high) };
    let min = options.min.flatten().unwrap_or(min);
    let max = options.max.flatten().unwrap_or(max);

    let unlogged = options.unlogged;
    let restart = options.restart.flatten();
    let options = Options {
        start: options.start.unwrap_or(if increment < 0 { max } else { min }),
        increment,
        min,
        max,
        cache: options.cache.unwrap_or(1),
        cycle: options.cycle.unwrap_or(false),
    };

    let first = restart.unwrap_or(options.start);
    check_options(options, first, pg_type)?;
    Ok(SequenceDescriptor {
        id: 0,
        value_id: 0,
        schema: String::new(),
        name: String::new(),
        version: 1,
        pg_type,
        first,
        options,
        owner: None,
        unlogged,
        published: false,
    })
}

fn type_of(options: &SequenceOptions, catalog: &CatalogSnapshot) -> SqlResult<Option<PgType>> {
    match options.type_name.as_ref().map(|name| type_name::resolve(name, catalog)).transpose()? {
        None => Ok(None),
        Some(column_type) if column_type.pg_type.is_integer() => Ok(Some(column_type.pg_type)),
        Some(_) => Err(sql_error!(INVALID_PARAMETER_VALUE, "sequence type must be smallint, integer, or bigint")),
    }
}

fn type_bounds(pg_type: PgType) -> (i64, i64) {
    match pg_type {
        PgType::Int2 => (i16::MIN.into(), i16::MAX.into()),
        PgType::Int4 => (i32::MIN.into(), i32::MAX.into()),
        _ => (i64::MIN, i64::MAX),
    }
}

/// Fails with 22023 for inconsistent options. `last` is the sequence's current or restart value.
fn check_options(options: Options, last: i64, pg_type: PgType) -> SqlResult<()> {
    let Options { start, increment, min, max, cache, .. } = options;
    if increment == 0 {
        sql_bail!(INVALID_PARAMETER_VALUE, "INCREMENT must not be zero");
    }

    let (low, high) = type_bounds(pg_type);
    for (name, value) in [("MAXVALUE", max), ("MINVALUE", min)] {
        if !(low..=high).contains(&value) {
            let type_name = pg_type.sql_name();
            sql_bail!(INVALID_PARAMETER_VALUE, "{name} ({value}) is out of range for sequence data type {type_name}");
        }
    }

    if min >= max {
        sql_bail!(INVALID_PARAMETER_VALUE, "MINVALUE ({min}) must be less than MAXVALUE ({max})");
    }
    for (name, value) in [("START", start), ("RESTART", last)] {
        if value < min {
            sql_bail!(INVALID_PARAMETER_VALUE, "{name} value ({value}) cannot be less than MINVALUE ({min})");
        }
        if value > max {
            sql_bail!(INVALID_PARAMETER_VALUE, "{name} value ({value}) cannot be greater than MAXVALUE ({max})");
        }
    }

    if cache < 1 {
        sql_bail!(INVALID_PARAMETER_VALUE, "CACHE ({cache}) must be greater than zero");
    }
    Ok(())
}

/// Resolves the column of an OWNED BY clause. Fails with 55000 unless its table is in the sequence's schema.
fn resolve_owned_by(
    catalog: &CatalogSnapshot,
    (table, column): &(RelationName, String),
    schema: &str,
) -> SqlResult<Owner> {
    let table = catalog.relation(table)?;
    let at = table.place_of(column)?;

    if table.schema != schema {
        sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "sequence must be in same schema as table it is linked to");
    }
    Ok(Owner { table: table.id, column: table.columns[at].id })
}

/// Runs an ALTER SEQUENCE that changes options. Returns a notice if IF EXISTS skips the statement.
pub async fn alter(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &AlterSequence,
) -> SqlResult<Option<SqlError>> {
    let name = &statement.name;
    let old = match pending.catalog.resolve_sequence(name.schema.as_deref(), &name.name) {
        Ok(sequence) => Arc::clone(sequence),
        Err(_) if statement.if_exists => {
            return Ok(Some(report::notice(format!("relation \"{}\" does not exist, skipping", name.name))));
        }
        Err(error) => return Err(error),
    };

    set_options(gateway, pending, &old, &statement.options).await?;
    Ok(None)
}

/// Changes the options of a sequence. Fails with 22023 for inconsistent options.
pub async fn set_options(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    old: &Sequence,
    options: &SequenceOptions,
) -> SqlResult<()> {
    let mut new = apply_alter_options(old, options, &pending.catalog)?;
    if let Some(column) = &options.owner {
        if let Some(table) = old.owner.and_then(|owner| pending.catalog.by_id(owner.table))
            && is_identity_sequence(&pending.catalog, old)
        {
            return Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot change ownership of identity sequence")
                .with_detail(format!("Sequence \"{}\" is linked to table \"{}\".", old.name, table.name)));
        }
        new.owner =
            column.as_ref().map(|column| resolve_owned_by(&pending.catalog, column, &old.schema)).transpose()?;
    }

    store::sequence::flush(gateway.client(), old).await?;
    let value = store::sequence::current_value(gateway.client(), old).await?;
    match options.restart {
        Some(to) => restart(gateway, &pending.catalog, &mut new, to).await?,
        None => check_options(new.options, value.last, new.pg_type)?,
    }
    check_options(new.options, new.first, new.pg_type)?;

    store_descriptor(pending, old, new)
}

/// Runs ALTER SEQUENCE … RENAME TO. Fails with 42P07 if the new name is taken.
pub fn rename(pending: &mut PendingDdl, old: &Sequence, name: &str) -> SqlResult<()> {
    if pending.catalog.has_relation(&old.schema, name) {
        return Err(store::duplicate_relation(name));
    }
    let new = SequenceDescriptor { name: name.to_owned(), version: old.version + 1, ..(**old).clone() };
    store_descriptor(pending, old, new)
}

/// Sets [`SequenceDescriptor::unlogged`]. Fails with 42P16 for a temporary sequence.
pub fn set_unlogged(pending: &mut PendingDdl, old: &Sequence, unlogged: Option<bool>) -> SqlResult<()> {
    if old.schema.starts_with(TEMPORARY) {
        let message = format!("cannot change logged status of table \"{}\" because it is temporary", old.name);
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }

    store_descriptor(pending, old, SequenceDescriptor { unlogged, version: old.version + 1, ..(**old).clone() })
}

/// Makes the sequences that a table owns logged or unlogged as the table is.
pub fn follow_persistence(pending: &mut PendingDdl, table: u32) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let owned = catalog.owned_sequences(table);
    owned.filter(|sequence| sequence.unlogged.is_some()).try_for_each(|old| set_unlogged(pending, old, None))
}

/// Runs ALTER SEQUENCE … SET SCHEMA. Fails with 0A000 for a sequence that a column owns.
pub fn move_to(pending: &mut PendingDdl, old: &Sequence, schema: &str) -> SqlResult<()> {
    if let Some(table) = old.owner.and_then(|owner| pending.catalog.by_id(owner.table)) {
        return Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot move an owned sequence into another schema")
            .with_detail(format!("Sequence \"{}\" is linked to table \"{}\".", old.name, table.name)));
    }

    let schema = super::schema::of_moved_relation(&pending.catalog, &old.schema, &old.name, schema)?;
    if schema != old.schema && pending.catalog.has_relation(&schema, &old.name) {
        return Err(store::duplicate_relation(&old.name));
    }
    store_descriptor(pending, old, SequenceDescriptor { schema, version: old.version + 1, ..(**old).clone() })
}

/// Sets a sequence's new descriptor. After a rename or move, rewrites the definitions that refer to it.
pub(crate) fn store_descriptor(pending: &mut PendingDdl, old: &Sequence, new: SequenceDescriptor) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let is_moved = (&old.schema, &old.name) != (&new.schema, &new.name);
    pending.put_sequence(old, Arc::new(new));
    if is_moved { Dependents::of(&before, [old.id]).follow(pending, &before) } else { Ok(()) }
}

/// Returns the sequence with the options of ALTER SEQUENCE applied. Omitted options keep their values.
pub fn apply_alter_options(
    old: &SequenceDescriptor,
    bound: &SequenceOptions,
    catalog: &CatalogSnapshot,
) -> SqlResult<SequenceDescriptor> {
    let mut new = old.clone();
    new.version += 1;
    new.pg_type = type_of(bound, catalog)?.unwrap_or(old.pg_type);

    let options = &mut new.options;
    options.increment = bound.increment.unwrap_or(options.increment);

    let (old_low, old_high) = type_bounds(old.pg_type);
    let (low, high) = type_bounds(new.pg_type);
    // If the data type changes, a MINVALUE or MAXVALUE that was the old type's limit becomes the new type's limit.
    let (min, max) = if options.increment < 0 { (low, -1) } else { (1, high) };
    let type_changes = new.pg_type != old.pg_type;
    options.min = match bound.min {
        Some(bound) => bound.unwrap_or(min),
        None if type_changes && old.options.min == old_low => low,
        None => options.min,
    };
    options.max = match bound.max {
        Some(bound) => bound.unwrap_or(max),
        None if type_changes && old.options.max == old_high => high,
        None => options.max,
    };

    options.start = bound.start.unwrap_or(options.start);
    options.cache = bound.cache.unwrap_or(options.cache);
    options.cycle = bound.cycle.unwrap_or(options.cycle);
    Ok(new)
}

/// Restarts a sequence at `to`, or else at its START value.
async fn restart(
    gateway: &Gateway,
    catalog: &CatalogSnapshot,
    sequence: &mut SequenceDescriptor,
    to: Option<i64>,
) -> SqlResult<()> {
    sequence.first = to.unwrap_or(sequence.options.start);
    sequence.value_id = gateway.draw_storage_id(catalog, &sequence.schema).await?;
    Ok(())
}

/// Restarts the sequences that the table's columns own, for TRUNCATE … RESTART IDENTITY.
pub async fn restart_owned(gateway: &Gateway, pending: &mut PendingDdl, table: u32) -> SqlResult<()> {
    for old in pending.owned_sequences(table) {
        let mut new = (*old).clone();
        new.version += 1;
        restart(gateway, &pending.catalog, &mut new, None).await?;
        pending.put_sequence(&old, Arc::new(new));
    }
    Ok(())
}

fn is_identity_sequence(catalog: &CatalogSnapshot, sequence: &SequenceDescriptor) -> bool {
    let mut columns =
        sequence.owner.and_then(|owner| catalog.by_id(owner.table)).into_iter().flat_map(|table| &table.columns);
    columns.any(|column| column.identity.is_some() && column.sequence == Some(sequence.id))
}

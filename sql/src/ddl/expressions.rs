//! Tables keep their defaults, checks and index keys as text. This module keeps those texts valid when a type or a function changes.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, Sequence, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    names,
};
use pg::ObjectKind;

use super::{Pending, foreign_key, object::described};
use crate::row_engine::Expression;

/// The expressions of a table that may name a type or a function.
fn naming<'a>(table: &'a Table, object: &Object) -> Vec<&'a str> {
    if !matches!(object.kind, ObjectKind::Type | ObjectKind::Function) {
        return Vec::new();
    }
    let name = (object.name.as_str(), "?");
    let is_named = |text: &&str| pg::definitions::with_new_name(text, object.kind, name).is_ok_and(|new| new != *text);
    table.expressions().filter(is_named).collect()
}

/// Fails when an expression that may name the object does not compile.
pub fn compile(table: &Table, object: &Object) -> SqlResult<()> {
    naming(table, object).into_iter().try_for_each(|text| Expression::computed(text, table).map(drop))
}

/// Changes the expressions of `new` that do not compile over `table`. An expression that compiles means something else.
pub fn mend(new: &mut TableDescriptor, table: &Table, change: impl Fn(&str) -> SqlResult<String>) -> SqlResult<()> {
    let mend = |text: &mut String| match Expression::computed(text, table) {
        Ok(_) => Ok(false),
        Err(_) => change(text).map(|changed| *text = changed).map(|()| true),
    };
    for index in &mut new.special_indexes {
        let texts = index.keys.iter_mut().map(|key| &mut key.expr).chain(&mut index.predicate);
        if texts.map(mend).collect::<SqlResult<Vec<bool>>>()?.contains(&true) {
            index.definition = change(&index.definition)?;
        }
    }
    let columns = new.columns.iter_mut().flat_map(|column| column.default.iter_mut().chain(&mut column.generated));
    let checks = new.checks.iter_mut().map(|check| &mut check.expr);
    let partition = new.family.partition.iter_mut().map(|partition| &mut partition.constraint);
    columns.chain(checks).chain(partition).try_for_each(|text| mend(text).map(drop))
}

/// Writes the new name of an object into the expressions that have lost it. 0A000 where that is not enough.
pub fn follow(pending: &mut Pending, old: &Object) -> SqlResult<()> {
    let now = pending.catalog.object(old.id).filter(|now| (&now.schema, &now.name) != (&old.schema, &old.name));
    let Some(now) = now.cloned() else { return Ok(()) };
    let broken: Vec<Table> = pending.catalog.tables().filter(|table| compile(table, old).is_err()).cloned().collect();
    for table in broken {
        let mut new = foreign_key::next(&table);
        mend(&mut new, &table, |text| Ok(pg::definitions::with_new_name(text, old.kind, (&old.name, &now.name))?))?;
        pending.put(Arc::new(new));
        pending.catalog.by_id(table.id).into_iter().try_for_each(|table| compile(table, &now)).map_err(|error| {
            SqlError::unsupported(format!("such a change of what table {} names", table.name))
                .with_detail(error.message.clone())
        })?;
    }
    Ok(())
}

/// 2BP01 when an expression of a table needs an object that has been dropped. 0A000 for a column of a dropped type.
pub fn check_dropped(before: &CatalogSnapshot, now: &CatalogSnapshot, object: &Object) -> SqlResult<()> {
    for table in now.tables() {
        let mut columns = table.visible().map(|(_, column)| column);
        if let Some(column) =
            columns.find(|column| pg::oids::object_of(column.column_type.pg_type.oid()) == Some(object.id))
        {
            return Err(SqlError::unsupported(format!("CASCADE to column {} of table {}", column.name, table.name)));
        }
        let holds = |text, catalog| Expression::described(text, table, catalog).is_ok();
        if let Some(text) = naming(table, object).into_iter().find(|text| !holds(*text, now) && holds(*text, before)) {
            let name = described(object, before)?;
            let message = format!("cannot drop {name} because other objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(format!("expression {text} of table {} depends on {name}", table.name))
                .with_hint("Drop the default, the constraint or the index first."));
        }
    }
    Ok(())
}

/// 2BP01 when the expression of a default names a sequence that has been dropped or renamed.
pub fn check_drawn(now: &CatalogSnapshot, sequence: &Sequence) -> SqlResult<()> {
    for table in now.tables() {
        let Some(column) = table.columns.iter().find(|column| column.drawing_default().is_some()) else { continue };
        if names::of_table(table, now).is_err() {
            let name = format!("sequence {}", sequence.name);
            let message = format!("cannot drop or rename {name} because other objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(format!(
                    "default value for column {} of table {} depends on {name}",
                    column.name, table.name
                ))
                .with_hint("Drop the default first."));
        }
    }
    Ok(())
}

//! Tables keep their defaults, checks and index keys as text. This module keeps those texts valid when a type, a function or a sequence changes.

use std::sync::Arc;

use catalog::{
    Address, CatalogSnapshot, Entity, Object, ObjectDescriptor, Sequence, Table, TableDescriptor, dependency,
    error::{SqlError, SqlResult},
    name::quoted,
    system::oids,
};
use pg::ObjectKind;

use super::{Pending, foreign_key};
use crate::row_engine::Expression;

fn moved(text: &str, old: &Object, new: (&str, &str)) -> SqlResult<String> {
    Ok(pg::qualifiers::with_moved(text, old.kind == ObjectKind::Function, (&old.schema, &old.name), new)?)
}

/// The expressions of a table that may name a type or a function.
fn naming<'a>(table: &'a Table, object: &Object) -> Vec<&'a str> {
    if !matches!(object.kind, ObjectKind::Type | ObjectKind::Function) {
        return Vec::new();
    }
    let is_named = |text: &&str| moved(text, object, (&object.schema, "?")).is_ok_and(|new| new != *text);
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
        mend(&mut new, &table, |text| moved(text, old, (&now.schema, &now.name)))?;
        pending.put(Arc::new(new));
        pending.catalog.by_id(table.id).into_iter().try_for_each(|table| compile(table, &now)).map_err(|error| {
            SqlError::unsupported(format!("such a change of what table {} names", table.name))
                .with_detail(error.message.clone())
        })?;
    }
    Ok(())
}

/// Writes the new schema and name of a sequence into the expressions and the objects that draw from it.
pub fn follow_sequence(pending: &mut Pending, before: &CatalogSnapshot, old: &Sequence) -> SqlResult<()> {
    let Some(now) =
        pending.catalog.sequence(old.id).map(|now| format!("{}.{}", quoted(&now.schema), quoted(&now.name)))
    else {
        return Ok(());
    };
    let is_old = |said: &str| {
        let (schema, name) = oids::relation_name(said);
        name == old.name && schema.is_none_or(|schema| schema == old.schema)
    };
    let change = |text: &mut String| {
        pg::qualifiers::with_named(text, |said| is_old(said).then(|| now.clone())).map(|changed| *text = changed)
    };
    for row in dependency::on(before, Address::relation(oids::of(old.id))) {
        let catalog = Arc::clone(&pending.catalog);
        match catalog.entity(row.dependent) {
            Some(Entity::Object(object)) => {
                let mut new = ObjectDescriptor { version: object.version + 1, ..ObjectDescriptor::clone(object) };
                new.statements.iter_mut().try_for_each(change)?;
                pending.put_object(Arc::new(new));
            }
            Some(Entity::Default(table, at)) => {
                let mut new = foreign_key::next(table);
                new.columns[at].default.iter_mut().try_for_each(change)?;
                pending.put(Arc::new(new));
            }
            _ => {
                return Err(SqlError::unsupported(format!(
                    "another name for a sequence that {} uses",
                    catalog.described(row.dependent)
                )));
            }
        }
    }
    Ok(())
}

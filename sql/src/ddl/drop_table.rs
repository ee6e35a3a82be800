//! DROP TABLE.

use sqlparser::ast::ObjectName;

use catalog::{
    TableDescriptor,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::RelationName,
};
use pg::ObjectKind;

use super::{Pending, constraint, family, foreign_key, object};

/// Drops tables in `pending`; notices for those that are missing under IF EXISTS, and for foreign keys of other tables that go with
/// them under CASCADE. 2BP01 for a table that others reference.
pub fn drop_tables(
    pending: &mut Pending,
    names: &[ObjectName],
    if_exists: bool,
    cascade: bool,
) -> SqlResult<Vec<SqlError>> {
    drop(pending, names, (if_exists, cascade), Kind::Table)
}

/// What is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// By DROP TABLE.
    Table,
    /// By DROP MATERIALIZED VIEW.
    MaterializedView,
}

impl Kind {
    fn of(table: &TableDescriptor) -> Self {
        if table.family.materialized.is_some() { Kind::MaterializedView } else { Kind::Table }
    }

    fn shown(self) -> &'static str {
        if self == Kind::Table { "table" } else { "materialized view" }
    }

    /// 42809 for a relation of another kind.
    pub fn check(self, table: &TableDescriptor) -> SqlResult<()> {
        let found = Kind::of(table);
        if found == self {
            return Ok(());
        }
        let message = format!("\"{}\" is not a {}", table.name, self.shown());
        let (command, found) = (found.shown().to_uppercase(), found.shown());
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .with_hint(format!("Use DROP {command} to remove a {found}.")))
    }
}

/// The same for either kind.
pub fn drop(
    pending: &mut Pending,
    names: &[ObjectName],
    (if_exists, cascade): (bool, bool),
    kind: Kind,
) -> SqlResult<Vec<SqlError>> {
    let (mut notices, mut tables, mut gone, mut heirs) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for name in names {
        let name = RelationName::new(name)?;
        let schema = name.schema.as_deref();
        match pending.catalog.resolve(schema, &name.name).cloned() {
            Ok(table) => {
                kind.check(&table)?;
                tables.push(table);
            }
            Err(_) if if_exists => {
                let message = format!("{} \"{}\" does not exist, skipping", kind.shown(), name.name);
                notices.push(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message));
            }
            Err(_) => {
                return Err(SqlError::new(
                    SqlState::UNDEFINED_TABLE,
                    format!("{} \"{}\" does not exist", kind.shown(), name.shown()),
                ));
            }
        }
    }
    let mut at = 0;
    while let Some(table) = tables.get(at).cloned() {
        at += 1;
        let children = table.family.children.iter().filter_map(|id| pending.catalog.by_id(*id)).cloned();
        let children = children.filter(|child| !tables.iter().any(|known| known.id == child.id));
        for child in children.collect::<Vec<_>>() {
            // Partitions are part of their table.
            if table.family.partitioned_by.is_none() {
                heirs.push((format!("table {}", child.name), format!("table {}", table.name)));
            }
            tables.push(child);
        }
    }
    if !heirs.is_empty() && !cascade {
        return Err(constraint::depended_on(&heirs[0].1, &heirs));
    }
    gone.extend(heirs);
    for table in &tables {
        let mut keys = foreign_key::on_table(&pending.catalog, table, None);
        keys.retain(|(child, _, _)| !tables.iter().any(|dropped| dropped.id == child.id));
        let what = format!("{} {}", Kind::of(table).shown(), table.name);
        let made = pending.catalog.made_of(table.id).cloned().map(|object| {
            let on = if object.kind == ObjectKind::Function { format!("type {}", table.name) } else { what.clone() };
            (object, on)
        });
        let made = object::with_users(&pending.catalog, made.collect())?;
        let is_declared = |(child, id, _): &&(catalog::Table, u32, String)| {
            child.foreign_keys.iter().any(|key| key.id == *id && pending.catalog.inherited_key(child, key).is_none())
        };
        let declared = Vec::from_iter(keys.iter().filter(is_declared).cloned());
        let others: Vec<_> = constraint::dependents(&declared, &what).into_iter().chain(made.lines()).collect();
        if !others.is_empty() && !cascade {
            return Err(constraint::depended_on(&what, &others));
        }
        constraint::drop_keys(pending, &keys);
        made.drop(pending);
        gone.extend(others);
    }
    notices.extend(constraint::cascades(&gone));
    for table in tables {
        // Its parents forget it, its descriptor may have changed with those of others.
        let keys: Vec<u32> = table.foreign_keys.iter().map(|key| key.id).collect();
        if !keys.is_empty() {
            foreign_key::remove(pending, table.id, &keys);
        }
        family::leave(pending, table.id, None)?;
        if let Some(table) = pending.catalog.by_id(table.id).cloned() {
            pending.drop(&table);
        }
    }
    Ok(notices)
}

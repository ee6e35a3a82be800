//! CASCADE, SET NULL, SET DEFAULT: children go with their parents, or are changed.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    ForeignKeyDescriptor, Table,
    access::Securable,
    error::{SqlError, SqlResult},
    foreign_key::Action,
    name::quoted,
    names,
    types::{ColumnType, Datum, PgType},
};
use kv::RowLockMode;
use pg::WriteKind;

use super::{Gone, Integrity, Pair, Statement, at, children::Found, exactly, name_of, types_of};
use crate::{
    counters::Counter,
    dml::{Certainty, Isolation, Target, target::Change},
    keyplan::compile::default_scalar,
    scalar::Env,
};

/// Orders the changes of keys so that the children of a key leave it before the children of another key get it.
/// 0A000 for keys that trade places, which PostgreSQL refuses as duplicates.
fn cascade_order<'a>(gone: &'a [Gone], types: &[PgType]) -> SqlResult<Vec<&'a Gone>> {
    let mut waiting = BTreeMap::from_iter(gone.iter().map(|gone| (name_of(&gone.old, types), gone)));
    let mut ordered = Vec::with_capacity(gone.len());
    for first in gone.iter().map(|gone| name_of(&gone.old, types)) {
        let (mut chain, mut next) = (Vec::new(), Some(first.clone()));
        while let Some(change) = next.as_ref().and_then(|key| waiting.remove(key)) {
            chain.push(change);
            next = change.new.as_ref().map(|new| name_of(new, types));
        }
        if chain.len() > 1 && next == Some(first) {
            return Err(SqlError::unsupported("ON UPDATE CASCADE of keys that trade places, into such a table,"));
        }
        ordered.extend(chain.into_iter().rev());
    }
    Ok(ordered)
}

impl Integrity<'_> {
    /// Triggers or generated columns have a word in the action.
    fn is_computed(&self, child: &Table, key: &ForeignKeyDescriptor, deleting: bool) -> SqlResult<bool> {
        let names = names::around(child, &self.links.catalog)?;
        let visible: Vec<usize> = child.visible().map(|(at, _)| at).collect();
        let columns = key.columns.iter().filter_map(|at| visible.iter().position(|known| known == at));
        let kind = if deleting { WriteKind::Delete } else { WriteKind::Update };
        let generated = !deleting && child.columns.iter().any(|column| column.generated.is_some());
        Ok(generated || names.fires(child.id, kind, &columns.collect::<Vec<_>>()))
    }

    /// Does to the children of keys what their constraint says; what has become of them.
    pub(super) async fn carry_out(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        action: Action,
        gone: &[Gone],
    ) -> SqlResult<Vec<Pair>> {
        // The user needs no privilege on the functions in the child's constraints.
        let settings = catalog::types::FormatSettings { catalog: None, ..self.settings.clone() };
        let target = Target::new(Table::clone(child)).in_session(&settings);
        let deleting = action == Action::Cascade && gone.iter().all(|gone| gone.new.is_none());
        let mode = if deleting { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite };
        let keys: Vec<Vec<Datum>> = gone.iter().map(|gone| gone.old.clone()).collect();
        // An action that runs as a statement reads the transaction's snapshot. Locking the newest children gives 40001 for later ones.
        let crosschecked = match self.links.locking.isolation {
            Isolation::RepeatableRead => Some(self.locked_children(&target, key, &keys, mode).await?),
            _ => None,
        };
        let catalog = &self.links.catalog;
        // An update may move rows between partitions. The first partition has the whole table updated.
        let (child, key) = match catalog.declared_key(child, key) {
            (whole, declared) if !deleting && whole.id != child.id => {
                let first =
                    catalog.descendants(whole.id).into_iter().find(|member| member.family.partitioned_by.is_none());
                if first.is_some_and(|first| first.id != child.id) {
                    return Ok(Vec::new());
                }
                (whole, declared)
            }
            _ => (child, key),
        };
        if child.family.partitioned_by.is_some()
            || (catalog.computes_rows(child.id) && self.is_computed(child, key, deleting)?)
        {
            let unsupported = || SqlError::unsupported("an action of a foreign key that fires triggers");
            let statements = self.statements.ok_or_else(unsupported)?;
            statements.lock().extend(self.statements_of(child, key, action, gone)?);
            return Ok(Vec::new());
        }
        let found = match crosschecked {
            Some(found) => found,
            None => self.locked_children(&target, key, &keys, mode).await?,
        };
        self.change_children((&target, key), (action, deleting), gone, found).await
    }

    /// Deletes or updates locked children, where no trigger fires.
    async fn change_children(
        &self,
        (target, key): (&Target, &ForeignKeyDescriptor),
        (action, deleting): (Action, bool),
        gone: &[Gone],
        found: Vec<Found>,
    ) -> SqlResult<Vec<Pair>> {
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let child = &target.table;
        let txn = self.reader.txn(child.storage_id);
        let certainty = match self.reader.is_unpublished(child.storage_id) {
            true => Certainty::Read,
            false => Certainty::Locked(&self.links.locking),
        };
        if deleting {
            let gone = found.into_iter().map(|found| Change { old_key: found.key, old: Vec::new(), row: found.row });
            let gone: Vec<Change> = gone.collect();
            target.delete(txn, &gone, certainty).await?;
            self.reader.wrote(Counter::Deleted, &target.table, gone.len());
            return Ok(Pair::deleted(&gone));
        }
        let fresh = self.fresh_values(child, key, action, gone)?;
        let types = types_of(child, &key.columns);
        let mut changes = Vec::with_capacity(found.len());
        for found in found {
            let name = name_of(&at(&found.row, &key.columns), &types);
            let values = fresh.get(&name).ok_or_else(|| SqlError::internal("a child of no key was found"))?;
            let (old, mut row) = (found.row.clone(), found.row);
            for (at, value) in key.columns.iter().zip(values) {
                row[*at] = value.clone();
            }
            changes.push(Change { old_key: found.key, old, row });
        }
        target.update(txn, &changes, certainty, self.plant).await?;
        self.reader.wrote(Counter::Updated, &target.table, changes.len());
        Ok(Pair::updated(&changes))
    }

    fn statements_of(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        action: Action,
        gone: &[Gone],
    ) -> SqlResult<Vec<Statement>> {
        let parent = self.parent(key)?;
        let types: Vec<ColumnType> = key.referenced.iter().map(|at| parent.columns[*at].column_type).collect();
        let names: Vec<_> = key.columns.iter().map(|at| quoted(&child.columns[*at].name)).collect();
        let equal = |first: usize, between: &str| {
            let one = |(at, name): (usize, &String)| format!("{name} = ${}", first + at);
            names.iter().enumerate().map(one).collect::<Vec<_>>().join(between)
        };
        let set = key.set_by(gone.iter().all(|gone| gone.new.is_none()));
        let all = |value: &str| {
            Vec::from_iter(set.iter().map(|at| format!("{} = {value}", quoted(&child.columns[*at].name)))).join(", ")
        };
        let only = if child.family.partitioned_by.is_some() { "" } else { "ONLY " };
        let (table, children) = (format!("{only}{}.{}", quoted(&child.schema), quoted(&child.name)), equal(1, " AND "));
        let owner = self.links.catalog.protection(&Securable::table(child)).owner;
        let statement = |gone: &Gone| {
            let text = match (action, &gone.new) {
                (Action::Cascade, None) => format!("DELETE FROM {table} WHERE {children}"),
                (Action::Cascade, Some(_)) => {
                    format!("UPDATE {table} SET {} WHERE {children}", equal(1 + names.len(), ", "))
                }
                (Action::SetDefault, _) => format!("UPDATE {table} SET {} WHERE {children}", all("DEFAULT")),
                _ => format!("UPDATE {table} SET {} WHERE {children}", all("NULL")),
            };
            let new = gone.new.iter().filter(|_| action == Action::Cascade).flatten();
            let values = gone.old.iter().chain(new).cloned();
            Statement { text, owner, parameters: values.zip(types.iter().copied().cycle()).collect() }
        };
        if action != Action::Cascade {
            return Ok(gone.iter().map(statement).collect());
        }
        Ok(cascade_order(gone, &types_of(parent, &key.referenced))?.into_iter().map(statement).collect())
    }

    /// What the constraint's columns become, by the name of what they were.
    fn fresh_values(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        action: Action,
        gone: &[Gone],
    ) -> SqlResult<BTreeMap<Bytes, Vec<Datum>>> {
        let types = types_of(child, &key.columns);
        let mut fresh = BTreeMap::new();
        for Gone { old, new, .. } in gone {
            let Some(old) = self.of_children(child, key, old)? else { continue };
            let values = match (action, new) {
                (Action::Cascade, Some(new)) => self.assigned(child, key, new)?,
                (Action::SetDefault, _) => self.defaults(child, key)?,
                _ => vec![Datum::Null; types.len()],
            };
            let set = key.set_by(new.is_none());
            let values = values
                .into_iter()
                .zip(&old)
                .zip(&key.columns)
                .map(|((new, old), at)| if set.contains(at) { new } else { old.clone() });
            fresh.insert(name_of(&old, &types), values.collect());
        }
        Ok(fresh)
    }

    /// For each key that is gone: SET DEFAULT would leave its children with the same key. `None` for a default that only the row
    /// engine computes, which may be any key.
    pub(super) fn kept_by_defaults(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        gone: &[Gone],
    ) -> Vec<Option<bool>> {
        let types = types_of(child, &key.columns);
        let is_kept = |gone| {
            self.fresh_values(child, key, Action::SetDefault, std::slice::from_ref(gone))
                .ok()
                .map(|fresh| fresh.iter().any(|(old, new)| *old == name_of(new, &types)))
        };
        gone.iter().map(is_kept).collect()
    }

    fn assigned(&self, child: &Table, key: &ForeignKeyDescriptor, values: &[Datum]) -> SqlResult<Vec<Datum>> {
        let env = Env { row: &[], params: &[], now_us: self.now_us, settings: self.settings };
        let column =
            |((at, value), from): ((&usize, &Datum), _)| exactly(value, from, child.columns[*at].column_type, &env);
        key.columns.iter().zip(values).zip(types_of(self.parent(key)?, &key.referenced)).map(column).collect()
    }

    /// 0A000 for a default that is drawn from a sequence.
    fn defaults(&self, child: &Table, key: &ForeignKeyDescriptor) -> SqlResult<Vec<Datum>> {
        let env = Env { row: &[], params: &[], now_us: self.now_us, settings: self.settings };
        let default = |at: &usize| match child.columns[*at].sequence {
            Some(_) => Err(SqlError::unsupported("SET DEFAULT of a column that a sequence fills")),
            None => default_scalar(child, *at)?.eval(&env),
        };
        key.columns.iter().map(default).collect()
    }
}

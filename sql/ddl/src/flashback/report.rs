//! The result of a flashback: a line for each thing that changes.

use std::collections::BTreeMap;

use catalog::{Table, TableDescriptor, error::SqlResult, large_object, snapshot::schemas::INITIAL_SCHEMA_ID};
use gateway::thread::yield_now;
use kv::{Client, ScanOptions, Txn};
use pg::ObjectKind;

use super::{Difference, Plan, difference::Counts, scope::describe, staging::is_same};

/// What a flashback does to one table or other object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportLine {
    /// The object's kind and name.
    pub object: String,
    /// How its definition changes; `None` if it does not.
    pub definition: Option<String>,
    /// The rows that come. `None` if the object has no rows, or if they were not counted.
    pub inserted: Option<u64>,
    /// The rows that change.
    pub updated: Option<u64>,
    /// The rows that go.
    pub deleted: Option<u64>,
}

impl ReportLine {
    fn with_counts(self, Counts { inserted, updated, deleted }: Counts) -> Self {
        ReportLine { inserted: Some(inserted), updated: Some(updated), deleted: Some(deleted), ..self }
    }
}

/// Counts the rows of `table` that `txn` sees.
pub async fn count_rows(txn: &Txn, table: &Table) -> SqlResult<u64> {
    let mut count = 0;
    let mut scan = txn.scan(ScanOptions { range: table.rows(), keys_only: true, ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await? {
        count += page.rows.len() as u64;
        yield_now().await;
    }
    Ok(count)
}

/// Returns the columns, indexes and constraints of a table, each with its name and a text that changes with it.
fn members(table: &TableDescriptor) -> BTreeMap<(&'static str, u32), (&str, String)> {
    let mut members = BTreeMap::new();
    for (_, column) in table.visible() {
        members.insert(("column", column.id), (column.name.as_str(), format!("{column:?}")));
    }
    members.extend(table.primary_key.iter().map(|name| (("primary key", 0), (name.as_str(), String::new()))));
    members.extend(table.indexes.iter().map(|it| (("index", it.id), (it.name.as_str(), it.public.to_string()))));
    members.extend(
        table.expression_indexes.iter().map(|it| (("index", it.id), (it.name.as_str(), it.public.to_string()))),
    );
    members.extend(table.checks.iter().map(|it| (("check", it.id), (it.name.as_str(), it.not_valid.to_string()))));
    members.extend(
        table.foreign_keys.iter().map(|it| (("foreign key", it.id), (it.name.as_str(), it.validated.to_string()))),
    );
    members
}

/// Describes how the table `old` differs from `new`; `None` if it does only in what is derived from other tables.
fn describe_changes(old: &TableDescriptor, new: &TableDescriptor) -> Option<String> {
    let mut changes = Vec::new();
    if (&old.schema, &old.name) != (&new.schema, &new.name) {
        changes.push(format!("renamed from {}", old.shown_name()));
    }

    let mut old_members = members(old);
    for (key @ (kind, _), member @ (name, _)) in &members(new) {
        match old_members.remove(key) {
            None => changes.push(format!("{kind} {name} returns")),
            Some(old_member) if old_member != *member => changes.push(format!("{kind} {name} changes")),
            Some(_) => {}
        }
    }
    changes.extend(old_members.into_iter().map(|((kind, _), (name, _))| format!("{kind} {name} is dropped")));

    if (&old.family.parents, &old.family.children) != (&new.family.parents, &new.family.children) {
        changes.push("its parents or children change".to_owned());
    } else if changes.is_empty() && old.storage_id == new.storage_id && old.family.annotations != new.family.annotations
    {
        changes.push("its options change".to_owned());
    }
    (!changes.is_empty()).then(|| changes.join(", "))
}

impl Difference {
    /// Returns the lines of `plan`: tables first. The rows of storage that returns as a whole are counted only with
    /// `counts_all`, because that takes a scan which the flashback itself does not need.
    pub async fn report(&self, client: &Client, plan: &Plan, counts_all: bool) -> SqlResult<Vec<ReportLine>> {
        let target = plan.target();
        let mut tables = Vec::new();
        let mut others = Vec::new();

        for &id in &plan.touched {
            let catalog = if target.has(id) { &**target } else { &plan.today };
            let is_part =
                catalog.object(id).is_some_and(|it| matches!(it.kind, ObjectKind::Condition | ObjectKind::Query));
            let definition = match (plan.today.has(id), target.has(id)) {
                (false, false) => continue,
                (false, true) => Some("returns".to_owned()),
                (true, false) => Some("is dropped".to_owned()),
                _ if is_same(&plan.today, target, id) => None,
                _ => match plan.today.by_id(id).zip(target.by_id(id)) {
                    Some((old, new)) => describe_changes(old, new),
                    None => Some("changes".to_owned()),
                },
            };
            if id == INITIAL_SCHEMA_ID {
                let name = target.initial_schema().or(plan.today.initial_schema()).unwrap_or_default();
                let definition = match (plan.today.initial_schema(), target.initial_schema()) {
                    (old, new) if old == new => continue,
                    (None, _) => "returns",
                    (_, None) => "is dropped",
                    _ => "changes",
                };
                others.push(ReportLine {
                    object: format!("schema {name}"),
                    definition: Some(definition.to_owned()),
                    ..ReportLine::default()
                });
                continue;
            }
            let Some(object) = describe(catalog, id).filter(|_| !is_part) else { continue };

            let mut line = ReportLine { object, definition, ..ReportLine::default() };
            if catalog.by_id(id).is_some() && plan.scope.contains(&id) {
                line = self.with_rows(line, client, plan, id, counts_all).await?;
            }
            let has_rows = line.updated.is_some() && [line.inserted, line.updated, line.deleted] != [Some(0); 3];
            if has_rows || line.definition.is_some() || plan.named.as_ref().is_some_and(|named| named.contains(&id)) {
                if catalog.by_id(id).is_some() { &mut tables } else { &mut others }.push(line);
            }
        }

        let of_large_objects = plan.large_objects().map(|storage_id| self.counts((storage_id, large_object::METADATA)));
        let line = ReportLine { object: "large objects".to_owned(), ..ReportLine::default() };
        others.extend(
            of_large_objects.filter(|counts| *counts != Counts::default()).map(|counts| line.with_counts(counts)),
        );
        for lines in [&mut tables, &mut others] {
            lines.sort_by(|one, other| one.object.cmp(&other.object));
        }
        Ok([tables, others].concat())
    }

    async fn with_rows(
        &self,
        line: ReportLine,
        client: &Client,
        plan: &Plan,
        id: u32,
        counts_all: bool,
    ) -> SqlResult<ReportLine> {
        let [old, new] = [plan.today.by_id(id), plan.target().by_id(id)];
        if let Some(table) = new.filter(|new| !plan.has_returning_storage(new)) {
            return Ok(line.with_counts(self.counts((table.storage_id, 0))));
        }

        let mut line = line.with_counts(Counts::default());
        if let Some(old) = old {
            line.deleted = Some(count_rows(&client.begin_at(self.compared_at), old).await?);
        }
        match new {
            Some(new) if counts_all => line.inserted = Some(count_rows(&client.begin_at(plan.ts), new).await?),
            Some(_) => line.inserted = None,
            None => {}
        }
        Ok(line)
    }
}

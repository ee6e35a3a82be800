//! The stored definitions that depend on the [dialect](pg::dialect). Pure logic, without I/O.

use std::{iter, sync::Arc};

use pg::{
    ObjectKind,
    binding::TextKind,
    dialect::{self, Difference, Differences},
};

use crate::{
    CatalogSnapshot, ObjectDescriptor, ReferencedRoutines, TableDescriptor, binding::Clause, changes::CatalogChanges,
    descriptor::TEMPORARY,
};

const UNREADABLE: Difference = Difference::Behaviour("this release cannot analyse the definition");

/// A stored definition that PostgreSQL 18 may read otherwise than 15.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialectChange {
    /// The definition in words, such as `index i of table t`.
    pub object: String,
    /// What changes.
    pub detail: &'static str,
    /// Whether the change forbids finalizing. It would leave entries of an index, or rows of a partitioned table, where
    /// no query finds them, or an object that only the earlier release can read.
    pub blocks_upgrade: bool,
    /// The id of the index, if the definition is one.
    pub index: Option<u32>,
}

fn changes(object: &str, found: Differences, is_key: bool, index: Option<u32>) -> Vec<DialectChange> {
    let change = |difference: Difference| {
        let (Difference::Result(detail) | Difference::Behaviour(detail)) = difference else { return None };
        let blocks_upgrade = is_key && matches!(difference, Difference::Result(_));
        Some(DialectChange { object: object.to_owned(), detail, blocks_upgrade, index })
    };
    found.into_iter().filter_map(change).collect()
}

fn stored_texts(table: &TableDescriptor) -> Vec<(TextKind, String)> {
    table.clone().texts_mut().into_iter().map(|(kind, text)| (kind, std::mem::take(text))).collect()
}

impl CatalogSnapshot {
    fn differences_of_text(&self, table: &TableDescriptor, text: (TextKind, &str)) -> Differences {
        let session = pg::SessionSnapshot::without_path();
        let mut found = match self.analyze_clause(table, Clause::of_kind(text.0), text.1, &session) {
            Ok((catalog, exprs)) => {
                let _current = pg::Runtime::for_analysis(&session, &catalog);
                analyzer::dialect::of_expressions(exprs, &format!("{}{}", text.0.prefix(), text.1))
            }
            Err(_) => Differences::from([UNREADABLE]),
        };
        found.extend(dialect::differences_in_text(text.1));
        found
    }

    fn differences_of_object(&self, object: &ObjectDescriptor) -> Differences {
        if let Some(filter) = object.published_table().and_then(|listed| listed.filter.as_deref())
            && let Some(table) = object.tables.first().and_then(|id| self.by_id(*id))
        {
            return self.differences_of_text(table, (TextKind::Expression, filter));
        }
        if !object.is_bindable() {
            return Differences::new();
        }
        let definition = self.definition_of(object.id).ok();
        let analysed =
            definition.and_then(|definition| analyzer::dialect::of_definition(&self.shared(), &definition).ok());
        let mut found = analysed.unwrap_or_else(|| Differences::from([UNREADABLE]));
        found.extend(object.statements.iter().flat_map(|text| dialect::differences_in_text(text)));
        if object.kind == ObjectKind::Function {
            found.extend(dialect::differences_of_function_name(&object.name));
        }
        found
    }

    /// Returns the changes of a table's indexes and of its partition key, also through the functions that they call.
    pub fn dialect_changes_of_keys(&self, table: &TableDescriptor) -> Vec<DialectChange> {
        let indexes = table.expression_indexes.iter();
        let indexes =
            indexes.map(|index| (format!("index {}", index.name), Some(index.id), TextKind::Index, &index.definition));
        let key = table
            .family
            .partitioned_by
            .iter()
            .map(|key| ("partition key".to_owned(), None, TextKind::PartitionKey, key));
        let mut all = Vec::new();
        for (name, index, kind, text) in indexes.chain(key) {
            let mut found = self.differences_of_text(table, (kind, text));
            for callee in ReferencedRoutines::of(iter::once(text.as_str()), self).objects() {
                found.extend(
                    self.differences_of_object(callee).into_iter().filter(|one| matches!(one, Difference::Result(_))),
                );
            }
            all.extend(changes(&format!("{name} of table {}", table.shown_name()), found, true, index));
        }
        all
    }

    fn dialect_changes_of_table(&self, table: &TableDescriptor) -> Vec<DialectChange> {
        let columns = table.columns.iter().filter(|column| column.sequence.is_none()).filter_map(|column| {
            let text = column.generated.as_deref().or(column.default.as_deref())?;
            Some((format!("column {}", column.name), column.assignment(), text))
        });
        let checks = table.checks.iter().map(|check| (format!("constraint {}", check.name), check.expr.as_str()));
        let conditions = checks.chain(table.ttl_expression().map(|text| ("expiration expression".to_owned(), text)));
        let mut all = self.dialect_changes_of_keys(table);
        for (name, kind, text) in columns.chain(conditions.map(|(name, text)| (name, TextKind::Expression, text))) {
            let found = self.differences_of_text(table, (kind, text));
            all.extend(changes(&format!("{name} of table {}", table.shown_name()), found, false, None));
        }
        all
    }

    fn describe_for_dialect(&self, object: &ObjectDescriptor) -> String {
        let published = object.published_table().and(object.tables.first().copied());
        match (object.kind, published.or(object.rule_of).and_then(|id| self.by_id(id))) {
            (ObjectKind::PublishedTable, Some(table)) => format!("a row filter of table {}", table.shown_name()),
            (ObjectKind::Query, Some(table)) => format!("materialized view {}", table.shown_name()),
            (ObjectKind::Condition, Some(table)) => format!("a policy of table {}", table.shown_name()),
            (kind, _) => format!("{} {}.{}", format!("{kind:?}").to_lowercase(), object.schema, object.name),
        }
    }

    fn is_unreadable(&self, object: &ObjectDescriptor) -> bool {
        use ObjectKind::{Condition, Function, Query, Rule, View};
        matches!(object.kind, View | Query | Function | Rule | Condition)
            && object.is_bindable()
            && object.is_bound
            && !object.schema.starts_with(TEMPORARY)
            && self.differences_of_object(object).contains(&UNREADABLE)
    }

    /// Returns the objects whose queries this release cannot load, such as a view of a system column that PostgreSQL 18
    /// lacks. Queries of the system catalogs fail while there is one.
    pub fn unreadable_objects(&self) -> Vec<DialectChange> {
        let change = |object: &ObjectDescriptor| DialectChange {
            object: self.describe_for_dialect(object),
            detail: "this release cannot load the definition, which may name a system column that is gone",
            blocks_upgrade: true,
            index: None,
        };
        self.objects().filter(|object| self.is_unreadable(object)).map(|object| change(object)).collect()
    }

    /// Returns the changes of all definitions of one database. It analyses each of them.
    pub fn dialect_changes(&self) -> Vec<DialectChange> {
        crate::user_types::learn(self);
        let of_objects = self.objects().filter(|object| !self.is_unreadable(object)).flat_map(|object| {
            changes(&self.describe_for_dialect(object), self.differences_of_object(object), false, None)
        });
        let of_tables = self.tables().flat_map(|table| self.dialect_changes_of_table(table));
        of_tables.chain(of_objects).chain(self.unreadable_objects()).collect()
    }

    /// Returns whether `table` has an expression that needs PostgreSQL 18, and that it lacked in the catalog `before`.
    pub fn has_newer_expression(&self, table: &TableDescriptor, before: &CatalogSnapshot) -> bool {
        let old_texts = before.by_id(table.id).map(|old| stored_texts(old)).unwrap_or_default();
        let mut new_texts = stored_texts(table).into_iter().filter(|text| !old_texts.contains(text));
        new_texts.any(|(kind, text)| self.differences_of_text(table, (kind, &text)).contains(&Difference::Newer))
    }

    /// Returns whether the definition of `object` needs PostgreSQL 18, and did not in the catalog `before`.
    pub fn has_newer_definition(&self, object: &ObjectDescriptor, before: &CatalogSnapshot) -> bool {
        let is_newer = |catalog: &CatalogSnapshot, object: &ObjectDescriptor| {
            catalog.differences_of_object(object).contains(&Difference::Newer)
        };
        let old = before.object(object.id);
        old.is_none_or(|old| old.statements != object.statements || old.published_table() != object.published_table())
            && is_newer(self, object)
            && !old.is_some_and(|old| is_newer(before, old))
    }

    /// Returns the changes that quote the names in definitions from PostgreSQL 15 that have since become keywords.
    pub fn quote_newer_keywords(&self) -> CatalogChanges {
        let quote = |text: &mut String| dialect::with_quoted_keywords(text).map(|quoted| *text = quoted).is_some();
        let mut changes = CatalogChanges::default();
        for old in self.tables() {
            let mut table = TableDescriptor { version: old.version + 1, ..TableDescriptor::clone(old) };
            if table.texts_mut().into_iter().fold(false, |is_changed, (_, text)| quote(text) | is_changed) {
                changes.expected.insert(old.id, old.version);
                changes.put.push(Arc::new(table));
            }
        }
        for old in self.objects().filter(|object| object.is_bindable()) {
            let mut object = ObjectDescriptor { version: old.version + 1, ..ObjectDescriptor::clone(old) };
            if object.statements.iter_mut().fold(false, |is_changed, text| quote(text) | is_changed) {
                changes.expected.insert(old.id, old.version);
                changes.namesakes.extend(self.namesakes(old).chain([old.id]));
                changes.put_objects.push(Arc::new(object));
            }
        }
        changes
    }
}

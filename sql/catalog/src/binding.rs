//! Binds the SQL stored in descriptors: rewrites it so that its names always refer to the same objects, whatever the
//! search path ([`pg::binding`]). This happens at creation, after a rename, and when records of older FlareDB versions
//! are upgraded. Pure logic, without I/O.

use std::sync::Arc;

use pg::{
    AnalyzerCatalog, ObjectKind, SessionSnapshot,
    binding::{BoundObject, RenameMode, TextKind},
};

use crate::{
    CatalogSnapshot, ColumnDescriptor, ObjectDescriptor, TableDescriptor, analyzer_catalog,
    annotation::{self, AnnotationKind, WHOLE},
    changes::CatalogChanges,
    error::{SqlError, SqlResult},
    name::{PUBLIC_SCHEMA, quoted},
};

impl ColumnDescriptor {
    /// Returns the `TextKind` for this column's default or generation expression. It tells the SQL analyser to cast the
    /// expression to the column's type, as in an assignment.
    pub fn assignment(&self) -> TextKind {
        TextKind::Assignment(self.column_type.pg_type.oid(), self.column_type.type_mod)
    }
}

impl TableDescriptor {
    /// Returns mutable references to the SQL expression texts in the table's definition. Column defaults that only call
    /// `nextval` are left out, because they are stored as a sequence id.
    pub fn texts_mut(&mut self) -> Vec<(TextKind, &mut String)> {
        let mut texts = Vec::new();
        for column in self.columns.iter_mut().filter(|column| column.sequence.is_none()) {
            let kind = column.assignment();
            texts.extend(column.default.iter_mut().chain(&mut column.generated).map(|text| (kind, text)));
        }
        for index in &mut self.expression_indexes {
            let expressions = index.keys.iter_mut().map(|key| &mut key.expr).chain(&mut index.predicate);
            texts.extend(expressions.map(|text| (TextKind::Expression, text)));
            texts.push((TextKind::Index, &mut index.definition));
        }
        let partition = self.family.partition.iter_mut().map(|partition| &mut partition.constraint);
        let conditions = self.checks.iter_mut().map(|check| &mut check.expr).chain(partition);
        texts.extend(conditions.map(|text| (TextKind::Expression, text)));
        texts.extend(self.family.partitioned_by.iter_mut().map(|text| (TextKind::PartitionKey, text)));
        let expiration = self.family.annotations.get_mut(&annotation::key(AnnotationKind::TtlExpression, WHOLE));
        texts.extend(expiration.map(|text| (TextKind::Expression, text)));
        texts
    }

    /// Returns a copy of the table with only its columns and its primary key.
    pub fn without_expressions(&self) -> TableDescriptor {
        let bare = |column: &ColumnDescriptor| ColumnDescriptor {
            default: None,
            generated: None,
            is_virtual: false,
            ..column.clone()
        };
        let table =
            TableDescriptor::new(self.id, &self.name, self.columns.iter().map(bare).collect(), self.key.clone());
        let (schema, primary_key) = (self.schema.clone(), self.primary_key.clone());
        TableDescriptor { schema, primary_key, hash_shards: self.hash_shards, ..table }
    }
}

impl ObjectDescriptor {
    /// Returns true if this object's SQL can be bound, that is, rewritten so that its names do not depend on the search
    /// path. False for an extension's objects, whose names are always resolved in the extension's schema.
    pub fn is_bindable(&self) -> bool {
        use pg::ObjectKind::{Condition, Function, Operator, Query, Rule, Trigger, Type, View};
        if self.kind.has_generated_definition() {
            return self.extension.is_none();
        }
        self.extension.is_none()
            && matches!(self.kind, View | Query | Condition | Type | Function | Operator | Trigger | Rule)
    }

    /// Returns the search path for analysing the object's statements. It is empty if their names are bound (already
    /// resolved and qualified).
    pub fn statement_path(&self) -> &[String] {
        if self.is_bound { &[] } else { &self.path }
    }

    /// Rewrites the object's statements so that their names no longer depend on the search path. `further` is an
    /// optional extra statement to rewrite with them.
    ///
    /// Names are looked up in the catalog `names[0]`, and written as they are spelled in `names[1]`. For a rename,
    /// these are the catalogs before and after it.
    pub fn bind(
        &self,
        further: Option<(&str, &SessionSnapshot)>,
        names: [&AnalyzerCatalog; 2],
    ) -> SqlResult<BoundObject> {
        self.bind_with(RenameMode::References, further, names)
    }

    /// Like [`Self::bind`], with a choice of how a query reflects a rename. `mode` selects whether the query just uses
    /// the new names, or also keeps the old ones as aliases.
    pub fn bind_with(
        &self,
        mode: RenameMode,
        further: Option<(&str, &SessionSnapshot)>,
        [old, new]: [&AnalyzerCatalog; 2],
    ) -> SqlResult<BoundObject> {
        let session_snapshot =
            SessionSnapshot { schemas: self.statement_path().to_vec(), ..SessionSnapshot::default() };
        let statements = self.statements.iter().map(|text| (text.as_str(), &session_snapshot)).chain(further);
        Ok(old.bind_object(self.id, &Vec::from_iter(statements), new, mode)?)
    }

    /// Returns a copy of this descriptor that holds the rewritten statements in `bound`, whose names no longer depend
    /// on the search path. The version number stays the same.
    pub fn with_bound(&self, bound: &BoundObject) -> ObjectDescriptor {
        let remade = self.remade(bound.object.clone(), bound.statements.clone());
        ObjectDescriptor { is_bound: true, version: self.version, ..Arc::unwrap_or_clone(remade) }
    }
}

impl CatalogSnapshot {
    /// Rewrites a new expression of `table`, such as a default, so that its meaning no longer depends on the search
    /// path or other session settings. The table need not be in the catalog yet. Fails if the expression cannot be
    /// analysed.
    pub fn bind(
        &self,
        table: &TableDescriptor,
        text: (TextKind, &str),
        session_snapshot: &SessionSnapshot,
    ) -> SqlResult<String> {
        let names = self.names_for_new_text(table, text)?;
        Ok(names.bind_text(Some(table.id), text, session_snapshot, &names)?)
    }

    /// Returns the analyser's catalog for a new expression of `table`, which need not be in the catalog yet.
    pub fn names_for_new_text(
        &self,
        table: &TableDescriptor,
        text: (TextKind, &str),
    ) -> SqlResult<Arc<AnalyzerCatalog>> {
        let (mut catalog, mut bare) = (self.clone(), table.without_expressions());
        bare.family = self.by_id(table.id).map(|current| current.family.clone()).unwrap_or_default();
        catalog.put(Arc::new(bare));
        analyzer_catalog::for_text(text, table.id, &catalog)
    }

    /// Verifies that rewriting the names in the definition of object `id` has preserved its meaning. Analyses the
    /// stored statements again, and fails with 0A000 if the result differs from `bound`.
    pub fn check_bound(&self, id: u32, bound: &BoundObject) -> SqlResult<()> {
        let Some(object) = self.object(id) else { return Ok(()) };
        let again = analyzer_catalog::about(id, self).and_then(|names| object.bind(None, [&names, &names]));
        let refusal = || SqlError::unsupported(format!("this use of a name in the definition of {}", object.name));
        match again {
            Ok(again) if again.fingerprint == bound.fingerprint => Ok(()),
            Ok(_) => Err(refusal()),
            Err(error) => Err(refusal().with_detail(error.message.clone())),
        }
    }

    /// Converts a stored definition for display. Stored SQL pins each function to a synthetic schema such as
    /// `pg_object_17`. This replaces it with the real schema, or with nothing if the real schema is on the search path.
    pub fn without_aliases(&self, text: &str) -> String {
        pg::aliases::remove(text, |id| {
            let hidden =
                self.object(id).filter(|object| self.searched().schemas().all(|schema| schema != object.schema));
            hidden.map_or_else(String::new, |object| format!("{}.", quoted(&object.schema)))
        })
    }

    /// Returns true if some definitions from an older FlareDB version still depend on the search path, so that
    /// [`Self::upgrade`] has to rewrite them.
    pub fn has_unbound(&self) -> bool {
        self.tables().any(|table| table.family.is_unbound)
            || self.objects().any(|object| !object.is_bound && object.is_bindable())
    }

    /// Returns the catalog changes that upgrade definitions stored by older FlareDB versions. The names in those
    /// definitions depend on the search path. Each is rewritten to refer permanently to the object that it resolves to.
    ///
    /// `now` supplies the time for `'now'`. A definition that cannot be analysed is logged and left unchanged.
    pub fn upgrade(&self, now: &SessionSnapshot) -> CatalogChanges {
        let (mut changes, mut catalog) = (CatalogChanges::default(), self.clone());
        let tables = Vec::from_iter(self.tables().filter(|table| table.family.is_unbound));
        let objects = Vec::from_iter(self.objects().filter(|object| !object.is_bound && object.is_bindable()));
        if tables.is_empty() && objects.is_empty() {
            return changes;
        }
        crate::user_types::learn(self);
        tables.iter().for_each(|table| catalog.put(Arc::new(table.without_expressions())));
        for old in tables {
            let table_changes =
                CatalogChanges { put: vec![Arc::new(catalog.upgraded_table(old, now))], ..CatalogChanges::default() };
            match table_changes.check_conflicts(self) {
                Ok(()) => {
                    changes.expected.insert(old.id, old.version);
                    changes.put.extend(table_changes.put);
                }
                Err(error) => tracing::error!(table = old.name, %error, "a stored table cannot be bound"),
            }
        }
        changes.put.iter().for_each(|table| catalog.put(Arc::clone(table)));
        for old in objects {
            match catalog.upgraded_object(old, now) {
                Ok(upgraded) => {
                    catalog = upgraded.applied_to(&catalog);
                    changes.expected.insert(old.id, old.version);
                    changes.namesakes.extend(upgraded.namesakes);
                    changes.put_objects.extend(upgraded.put_objects);
                }
                Err(error) => tracing::error!(name = old.name, %error, "a stored object cannot be bound"),
            }
        }
        changes
    }

    /// Rewrites the expressions of a table from an older FlareDB version, so that their names no longer depend on the
    /// search path. Names are first looked up in `public` and the table's schema. If that fails, the other schemas are
    /// added to the search one at a time.
    fn upgraded_table(&self, old: &TableDescriptor, now: &SessionSnapshot) -> TableDescriptor {
        let others = self.of_kind(ObjectKind::Schema).map(|schema| schema.name.clone());
        let schemas = Vec::from_iter([PUBLIC_SCHEMA.to_owned(), old.schema.clone()].into_iter().chain(others));
        let mut table = TableDescriptor { version: old.version + 1, ..old.clone() };
        table.family.is_unbound = false;
        for (kind, text) in table.texts_mut() {
            let bind = |length| {
                self.bind(old, (kind, text), &SessionSnapshot { schemas: schemas[..length].to_vec(), ..now.clone() })
            };
            match (2..=schemas.len()).map(bind).find_map(Result::ok) {
                Some(bound) => *text = bound,
                None => tracing::error!(table = old.name, expression = %text, "a stored expression cannot be bound"),
            }
        }
        table
    }

    /// Returns the catalog change that upgrades one object from an older FlareDB version, so that the names in its
    /// definition no longer depend on the search path. Fails if the rewritten definition does not pass validation.
    fn upgraded_object(&self, old: &ObjectDescriptor, now: &SessionSnapshot) -> SqlResult<CatalogChanges> {
        let (names, session_snapshot) =
            (analyzer_catalog::about(old.id, self)?, SessionSnapshot { schemas: old.path.clone(), ..now.clone() });
        let statements = Vec::from_iter(old.statements.iter().map(|text| (text.as_str(), &session_snapshot)));
        let bound = names.bind_object(old.id, &statements, &names, RenameMode::References)?;
        let new = Arc::new(ObjectDescriptor { version: old.version + 1, ..old.with_bound(&bound) });
        let namesakes = self.namesakes(&new).chain([old.id]).collect();
        let changes = CatalogChanges { put_objects: vec![new], namesakes, ..CatalogChanges::default() };
        changes.check_conflicts(self)?;
        changes.applied_to(self).check_bound(old.id, &bound)?;
        Ok(changes)
    }
}

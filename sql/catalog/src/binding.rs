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
    changes::CatalogChanges,
    error::{SqlError, SqlResult},
    name::{PUBLIC_SCHEMA, quoted},
};

impl ColumnDescriptor {
    /// Returns how the column's default or generation expression must be analysed (its `TextKind`): with an assignment
    /// cast to the column's type.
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
        texts
    }

    /// Returns a copy of the table with only its columns and its primary key.
    pub fn without_expressions(&self) -> TableDescriptor {
        let bare = |column: &ColumnDescriptor| ColumnDescriptor { default: None, generated: None, ..column.clone() };
        let table =
            TableDescriptor::new(self.id, &self.name, self.columns.iter().map(bare).collect(), self.key.clone());
        let (schema, primary_key) = (self.schema.clone(), self.primary_key.clone());
        TableDescriptor { schema, primary_key, hash_shards: self.hash_shards, ..table }
    }
}

impl ObjectDescriptor {
    /// Returns true if the names in this object's statements are pinned to the objects that they resolve to (bound).
    /// False for an extension's objects: their names are always resolved in the extension's schema.
    pub fn is_bindable(&self) -> bool {
        use ObjectKind::{Condition, Function, Operator, Query, Rule, Trigger, Type, View};
        self.extension.is_none()
            && matches!(self.kind, View | Query | Condition | Type | Function | Operator | Trigger | Rule)
    }

    /// Returns the search path for analysing the object's statements. It is empty if their names are bound (already
    /// resolved and qualified).
    pub fn statement_path(&self) -> &[String] {
        if self.is_bound { &[] } else { &self.path }
    }

    /// Rewrites the object's statements, and the additional statement `further`, so that their names no longer depend
    /// on the search path. Names are resolved in the catalog `names[0]`, and spelled as in the catalog `names[1]`. For
    /// a rename, these are the catalogs before and after it.
    pub fn bind(
        &self,
        further: Option<(&str, &SessionSnapshot)>,
        names: [&AnalyzerCatalog; 2],
    ) -> SqlResult<BoundObject> {
        self.bind_with(RenameMode::References, further, names)
    }

    /// Pins the names in the object's statements, like [`Self::bind`]. After a rename, `mode` selects whether a query
    /// uses the new names, or keeps the old ones as aliases.
    pub fn bind_with(
        &self,
        mode: RenameMode,
        further: Option<(&str, &SessionSnapshot)>,
        [old, new]: [&AnalyzerCatalog; 2],
    ) -> SqlResult<BoundObject> {
        let facts = SessionSnapshot { schemas: self.statement_path().to_vec(), ..SessionSnapshot::default() };
        let statements = self.statements.iter().map(|text| (text.as_str(), &facts)).chain(further);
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
    /// Pins the names in a new expression of `table` to specific objects, so that it no longer depends on session
    /// settings. The table need not be in the catalog yet. Fails if the expression cannot be analysed.
    pub fn bind(&self, table: &TableDescriptor, text: (TextKind, &str), facts: &SessionSnapshot) -> SqlResult<String> {
        let (mut catalog, mut bare) = (self.clone(), table.without_expressions());
        bare.family = self.by_id(table.id).map(|known| known.family.clone()).unwrap_or_default();
        catalog.put(Arc::new(bare));
        let names = analyzer_catalog::for_expression(text.1, table.id, &catalog)?;
        Ok(names.bind_text(Some(table.id), text, facts, &names)?)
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
            let hidden = self.object(id).filter(|own| self.searched().schemas().all(|schema| schema != own.schema));
            hidden.map_or_else(String::new, |own| format!("{}.", quoted(&own.schema)))
        })
    }

    /// Returns true if some definitions were stored by an older FlareDB version with unresolved (unbound) names, which
    /// [`Self::upgrade`] has to bind.
    pub fn has_unbound(&self) -> bool {
        self.tables().any(|table| table.family.is_unbound)
            || self.objects().any(|own| !own.is_bound && own.is_bindable())
    }

    /// Returns the catalog changes that upgrade the definitions stored by older FlareDB versions, whose names still
    /// depend on the search path. Each name is pinned to the object that the older version would have resolved it to.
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
            let own =
                CatalogChanges { put: vec![Arc::new(catalog.upgraded_table(old, now))], ..CatalogChanges::default() };
            match own.check(self) {
                Ok(()) => {
                    changes.expected.insert(old.id, old.version);
                    changes.put.extend(own.put);
                }
                Err(error) => tracing::error!(table = old.name, %error, "a stored table cannot be bound"),
            }
        }
        changes.put.iter().for_each(|table| catalog.put(Arc::clone(table)));
        for old in objects {
            match catalog.upgraded_object(old, now) {
                Ok(own) => {
                    catalog = own.applied_to(&catalog);
                    changes.expected.insert(old.id, old.version);
                    changes.namesakes.extend(own.namesakes);
                    changes.put_objects.extend(own.put_objects);
                }
                Err(error) => tracing::error!(name = old.name, %error, "a stored object cannot be bound"),
            }
        }
        changes
    }

    /// Upgrades a table that an older FlareDB version stored, by pinning the names in its expressions to specific
    /// objects. It first searches `public` and the table's schema, and adds one schema at a time until an expression
    /// can be analysed.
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

    /// Upgrades one object that an older FlareDB version stored: returns the catalog change that pins the names in its
    /// definition to specific objects. Each change is validated separately, so one bad object cannot fail the whole
    /// upgrade.
    fn upgraded_object(&self, old: &ObjectDescriptor, now: &SessionSnapshot) -> SqlResult<CatalogChanges> {
        let (names, facts) =
            (analyzer_catalog::about(old.id, self)?, SessionSnapshot { schemas: old.path.clone(), ..now.clone() });
        let statements = Vec::from_iter(old.statements.iter().map(|text| (text.as_str(), &facts)));
        let bound = names.bind_object(old.id, &statements, &names, RenameMode::References)?;
        let new = Arc::new(ObjectDescriptor { version: old.version + 1, ..old.with_bound(&bound) });
        let namesakes = self.namesakes(&new).chain([old.id]).collect();
        let changes = CatalogChanges { put_objects: vec![new], namesakes, ..CatalogChanges::default() };
        changes.check(self)?;
        changes.applied_to(self).check_bound(old.id, &bound)?;
        Ok(changes)
    }
}

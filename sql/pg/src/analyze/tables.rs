//! Adds FlareDB's tables and sequences to the analyser catalog (`AnalyzerCatalog`).

use rupg_catalog::{Column, NewRelation, ObjRef, PG_CLASS, PG_TYPE, Target};
use rupg_common::Result;
use rupg_types::oid;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::{
        aliases,
        analyzer_catalog::{NewColumn, UniqueKey},
        types,
    },
    oids::{OWNER, oid_of, row_type, row_type_array},
    parse::{
        collate,
        parsed::{parse, qualified_name, quoted},
    },
    runtime::Runtime,
};

impl AnalyzerCatalog {
    /// Adds the sequence with this catalog id, so that statements can refer to it.
    pub fn add_sequence(&mut self, id: u32, schema: &str, name: &str) -> Result<()> {
        let namespace = self.ensure_schema(schema)?;
        let columns = [("last_value", oid::INT8), ("log_cnt", oid::INT8), ("is_called", oid::BOOL)];
        self.create_sequence(
            oid_of(id),
            namespace,
            name,
            columns.map(|(name, oid)| Column::new(name, oid, -1, 0)).into(),
        )?;
        self.record_relation_name(namespace, schema, name)
    }

    /// Adds the table with this catalog id. `uniques` holds its primary key, which GROUP BY relies on, and the other
    /// unique indexes that ON CONFLICT may use.
    pub fn add_table(
        &mut self,
        id: u32,
        name: (&str, &str),
        columns: &[NewColumn],
        uniques: &[UniqueKey],
    ) -> Result<()> {
        self.register_table(id, name, columns, uniques, None)
    }

    /// Removes the table with this id, so that it can be added in its present form. A catalog from
    /// [`AnalyzerCatalog::with_types`] has the tables whose row types are stored.
    fn remove_table(&mut self, id: u32) -> Result<()> {
        let table = oid_of(id);
        if self.catalog().type_by_oid(row_type(table)).is_none() {
            return Ok(());
        }
        let parts = [(PG_TYPE, row_type_array(table)), (PG_TYPE, row_type(table)), (PG_CLASS, table)];
        let targets = parts.map(|(class, oid)| Target { object: ObjRef::new(class, oid), flags: 0, dependee: None });
        self.catalog_mut().remove(&targets)?;
        self.invalidate_type_list();
        Ok(())
    }

    /// Adds a partitioned table, like `add_table`. `by` is the text after PARTITION BY.
    pub fn add_partitioned(
        &mut self,
        id: u32,
        name: (&str, &str),
        columns: &[NewColumn],
        uniques: &[UniqueKey],
        by: &str,
    ) -> Result<()> {
        self.register_table(id, name, columns, uniques, Some(by))
    }

    fn register_table(
        &mut self,
        id: u32,
        (schema, name): (&str, &str),
        columns: &[NewColumn],
        uniques: &[UniqueKey],
        by: Option<&str>,
    ) -> Result<()> {
        let namespace = self.ensure_schema(schema)?;
        self.remove_table(id)?;
        self.base_snapshot();
        let column = |column: &NewColumn| {
            let collation = types::row(column.oid).map_or(0, |row| row.collation);
            Column::new(column.name.as_str(), column.oid, column.type_mod, collation)
        };
        let new = NewRelation {
            namespace,
            name: name.to_owned(),
            owner: OWNER,
            columns: columns.iter().map(column).collect(),
        };
        let others = self.catalog().next_oid();
        let catalog = self.catalog_mut();
        catalog.set_next_oid(oid_of(id));
        if by.is_some() || columns.iter().any(|column| column.generated.is_some()) {
            self.add_aliases(by.unwrap_or_default())?;
            let key = by.map(|by| self.with_schemas_of_classes(by));
            let definition = self.create_table_sql(schema, name, columns, key.as_deref());
            // The rupg library can keep a collation of the partition key only if no order but that of bytes is in play.
            let is_collated = self.collations.default.collator.is_some()
                || self
                    .collations
                    .columns
                    .iter()
                    .any(|((table, _), collation)| *table == oid_of(id) && collation.collator.is_some())
                || by.is_some_and(collate::names_locale);
            let marked = is_collated.then(|| collate::with_marked_partition_key(&definition)).flatten();
            self.run_ddl_text(&crate::compat::rows::stored_in_lists::expand_in_lists(&marked.unwrap_or(definition)))?;
        } else {
            catalog.create_table(new)?;
        }
        let catalog = self.catalog_mut();
        catalog.set_next_oid(others);
        self.invalidate_type_list();
        self.record_relation_name(namespace, schema, name)?;
        let table = qualified_name(schema, name);
        let own_key = self.use_builtin_classes(oid_of(id))?;
        self.add_unique_indexes(&table, columns, uniques)?;
        own_key.map_or(Ok(()), |key| self.catalog_mut().set_partition_key(oid_of(id), key))?;
        self.catalog_mut().set_next_oid(others);
        for column in columns {
            if let Some(default) = &column.default {
                let column = quoted(&column.name);
                self.apply_table_ddl(&format!("ALTER TABLE {table} ALTER COLUMN {column} SET DEFAULT {default}"))?;
            }
        }
        for (number, _) in (1..).zip(columns).filter(|(_, column)| column.is_virtual) {
            self.catalog_mut().set_column_generated(oid_of(id), number, b'v')?;
        }
        for (number, always) in (1..).zip(columns).filter_map(|(number, column)| Some((number, column.identity?))) {
            self.catalog_mut().set_identity(oid_of(id), number, if always { b'a' } else { b'd' })?;
        }
        Ok(())
    }

    /// Adds the unique indexes of a new table. `table` is its qualified name as SQL.
    fn add_unique_indexes(&mut self, table: &str, columns: &[NewColumn], uniques: &[UniqueKey]) -> Result<()> {
        for (unique, definition) in uniques.iter().filter_map(|unique| Some((unique, unique.definition.as_deref()?))) {
            self.catalog_mut().set_next_oid(unique.oid);
            let (bare, clauses) = collate::without_key_collations(definition).unzip();
            self.run_ddl_text(bare.as_deref().unwrap_or(definition))?;
            self.set_index_collations(unique.oid, &clauses.unwrap_or_default())?;
        }
        for unique in uniques.iter().filter(|unique| unique.definition.is_none()) {
            // Leave a gap before the index's oid: the rupg library first creates a NOT NULL constraint for each primary
            // key column, and each takes one oid.
            let before = if unique.primary { unique.columns.len() as u32 } else { 0 };
            self.catalog_mut().set_next_oid(unique.oid - before);
            let key_columns: Vec<String> = unique.columns.iter().map(|at| quoted(&columns[*at].name)).collect();
            let (name, key_columns) = (quoted(&unique.name), key_columns.join(", "));
            let kind = if unique.primary { "PRIMARY KEY" } else { "UNIQUE" };
            let deferral = if unique.deferrable { " DEFERRABLE" } else { "" };
            self.apply_table_ddl(&match unique.constraint {
                true => format!("ALTER TABLE {table} ADD CONSTRAINT {name} {kind} ({key_columns}){deferral}"),
                false => format!("CREATE UNIQUE INDEX {name} ON {table} ({key_columns})"),
            })?;
            self.set_index_collations(unique.oid, &[])?;
        }
        Ok(())
    }

    /// Applies the DDL `text`, which adds a key or a default to a table. Where possible it changes the catalog in
    /// place: the general method `run_ddl_text` copies the catalog, so loading n tables would take O(n²) time.
    fn apply_table_ddl(&mut self, text: &str) -> Result<()> {
        // Skip the fast path if the text refers to objects by id (`pg_object_<id>`). The fast path resolves names in
        // `base_snapshot`, which may lack a table that the text refers to.
        if let ([parsed], true) = (&parse(text)?[..], aliases::ids(text).is_empty())
            && !parsed.has_collate
        {
            let (before, session_snapshot) = (self.base_snapshot(), SessionSnapshot::without_path());
            let runtime = Runtime::for_analysis(&session_snapshot, &before);
            if rupg_analyze::define(&parsed.node, parsed.text(), &runtime, self.catalog_mut(), OWNER).result.is_ok() {
                return Ok(());
            }
        }
        self.run_ddl_text(text)
    }

    /// Adds a CHECK constraint with this name, condition and oid to a table.
    pub fn add_constraint(&mut self, schema: &str, table: &str, name: &str, expr: &str, oid: u32) -> Result<()> {
        let others = self.catalog().next_oid();
        self.catalog_mut().set_next_oid(oid);
        let statement =
            format!("ALTER TABLE {} ADD CONSTRAINT {} CHECK ({expr})", qualified_name(schema, table), quoted(name));
        self.run_ddl_text(&statement)?;
        self.catalog_mut().set_next_oid(others);
        Ok(())
    }

    /// Adds the exclusion constraint whose index has this oid to the table with this catalog id, so that ON CONFLICT ON
    /// CONSTRAINT can name it. The rupg library has no such constraints. So it gets a unique constraint without
    /// columns, which no list of columns can infer.
    ///
    /// `primary_key` has the positions of the columns of a primary key WITHOUT OVERLAPS, on which GROUP BY may rely. A
    /// predicate keeps ON CONFLICT from inferring its index.
    pub fn add_exclusion(&mut self, table: u32, oid: u32, name: &str, primary_key: &[usize]) -> Result<()> {
        let key_column = |at: &usize| {
            let column = self.catalog().relation(oid_of(table))?.columns.get(*at)?;
            let (name, key) = (column.name.clone(), *at as i16 + 1);
            let (ty, typmod, collation) = (column.ty, column.typmod, column.collation);
            Some(rupg_catalog::NewIndexColumn { name, key, ty, typmod, collation, class: 0, option: 0 })
        };
        let columns = Vec::from_iter(primary_key.iter().filter_map(key_column));
        let (kind, predicate) = match columns.is_empty() {
            true => (rupg_catalog::ConKind::Unique, None),
            false => {
                let unknown = rupg_analyze::Expr::constant(rupg_types::Value::Null, oid::BOOL, -1, None);
                (rupg_catalog::ConKind::Primary, Some(rupg_analyze::node::write(&unknown)?))
            }
        };
        let others = self.catalog().next_oid();
        let catalog = self.catalog_mut();
        catalog.set_next_oid(oid);
        catalog.create_index(rupg_catalog::NewIndex {
            table: oid_of(table),
            name: Some(name.to_owned()),
            key_count: columns.len(),
            columns,
            method: 0,
            unique: true,
            nulls_not_distinct: false,
            constraint: Some(kind),
            deferrable: false,
            deferred: false,
            exprs: None,
            predicate,
            refs: Vec::new(),
            pages: 0,
        })?;
        catalog.set_next_oid(others);
        Ok(())
    }

    /// Adds an index with this oid by running its CREATE INDEX `statement`.
    pub fn add_index(&mut self, oid: u32, statement: &str) -> Result<()> {
        let others = self.catalog().next_oid();
        self.catalog_mut().set_next_oid(oid);
        self.run_ddl_text(statement)?;
        self.catalog_mut().set_next_oid(others);
        Ok(())
    }

    /// Runs the DDL statements in `text` against this catalog. The search path is empty, so names must be
    /// schema-qualified.
    pub(crate) fn run_ddl_text(&mut self, text: &str) -> Result<()> {
        self.add_aliases(text)?;
        let session_snapshot = SessionSnapshot::without_path().with_markers(text);
        parse(text)?.iter().try_for_each(|parsed| self.run_ddl(parsed, &session_snapshot).map(drop))
    }

    /// Finishes building the catalog. Strips source locations from stored expressions, so that only nodes from the
    /// analysed statement's own text have a location.
    pub fn finish(mut self) -> Result<Self> {
        crate::compat::stored_locations::remove(self.catalog_mut())?;
        Ok(self)
    }

    /// Drops the schema `public`.
    pub fn drop_public(&mut self) -> Result<()> {
        self.run_ddl_text("DROP SCHEMA public")
    }

    /// Builds a CREATE TABLE statement with these columns, including their GENERATED expressions. `by` is the text
    /// after PARTITION BY, if the table is partitioned.
    fn create_table_sql(&self, schema: &str, name: &str, columns: &[NewColumn], by: Option<&str>) -> String {
        let session_snapshot = SessionSnapshot::without_path();
        let runtime = Runtime::for_analysis(&session_snapshot, self);
        let column = |column: &NewColumn| {
            let generated = column.generated.as_ref();
            let generated = generated.map_or_else(String::new, |expr| format!(" GENERATED ALWAYS AS ({expr}) STORED"));
            format!(
                "{} {}{generated}",
                quoted(&column.name),
                types::format_with_typmod(column.oid, column.type_mod, &runtime)
            )
        };
        let columns: Vec<String> = columns.iter().map(column).collect();
        let by = by.map_or_else(String::new, |by| format!(" PARTITION BY {by}"));
        format!("CREATE TABLE {} ({}){by}", qualified_name(schema, name), columns.join(", "))
    }
}

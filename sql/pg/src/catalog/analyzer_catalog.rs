//! `AnalyzerCatalog`: the relations and objects that a statement can reference, in the format that the rupg library's
//! analyser reads.
//!
//! A relation's oid is computed from its id in FlareDB's catalog ([`oid_of`]), and is the oid that clients see.
//! [`AnalyzerCatalog::relation`] maps an oid back to the relation's name.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock, OnceLock},
};

use rupg_catalog::{Catalog, Column, Language, NewRelation, RelKind, SequenceData, SequenceInfo};
use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin::SessionType;
use rupg_types::oid;

use crate::{
    catalog::{aliases, languages, session_types, thread_types::TypeList},
    oids::{INFORMATION_SCHEMA, INFORMATION_SCHEMA_NAME, OWNER, PUBLIC, id_of, object_of, oid_of},
};

/// The `pg_proc` oids of PL/pgSQL's handler, inline handler and validator. Clients use them to recognise a procedural
/// language.
const PLPGSQL_FUNCTIONS: [u32; 3] = [13_560, 13_561, 13_562];
/// The analyser catalog: the relations and objects that one or more statements can reference. Built once, then
/// read-only.
#[derive(Clone, Debug, Default)]
pub struct AnalyzerCatalog {
    catalog: Arc<Catalog>,
    relation_names: BTreeMap<u32, (String, String)>,
    /// The user-defined casts, which the rupg library's catalog cannot hold.
    pub(crate) casts: Vec<rupg_catalog::Cast>,
    /// The catalog's types and functions, computed on first use.
    types: OnceLock<TypeList>,
    /// `types` without the row types of tables, computed on first use. `None` if they cannot be left out.
    types_without_rows: OnceLock<Option<TypeList>>,
    /// A copy of this catalog from before a batch of tables was added. The keys and defaults of the new tables are
    /// analysed against this copy, so that the growing catalog need not be cloned for each table.
    before_tables: Option<Arc<AnalyzerCatalog>>,
    /// The collations of the database, of columns and of domains, and the user-defined ones.
    pub(crate) collations: super::collations::CollationCatalog,
}

/// A column of a new table.
#[derive(Clone, Debug)]
pub struct NewColumn {
    /// The column's name.
    pub name: String,
    /// The oid of the column's type (`atttypid`).
    pub oid: u32,
    /// The column's type modifier (`atttypmod`).
    pub type_mod: i32,
    /// DEFAULT, as SQL text. It may reference sequences that were already added.
    pub default: Option<String>,
    /// `Some` for an identity column; the value is true for GENERATED ALWAYS.
    pub identity: Option<bool>,
    /// GENERATED ALWAYS AS (…): the expression.
    pub generated: Option<String>,
    /// True if the generated column is VIRTUAL, false if it is STORED.
    pub is_virtual: bool,
}

/// A unique constraint or index of a table. It is not enforced here; the analyser needs it for ON CONFLICT.
#[derive(Clone, Debug)]
pub struct UniqueKey {
    /// The index's oid. Its constraint has the next oid.
    pub oid: u32,
    /// The name of the index or constraint.
    pub name: String,
    /// The 0-based positions of the key's columns in the table.
    pub columns: Vec<usize>,
    /// True for a PRIMARY KEY or UNIQUE constraint, false for a plain unique index.
    pub constraint: bool,
    /// True if this key is the table's primary key.
    pub primary: bool,
    /// True if the constraint is DEFERRABLE.
    pub deferrable: bool,
    /// The CREATE INDEX statement, if the index is partial or has expressions as keys. If set, all other fields except
    /// `oid` are ignored.
    pub definition: Option<String>,
}

/// Builds a `TypeList` from `types` plus FlareDB's own versions of the two-variable aggregates, such as `corr`.
pub(crate) fn type_list(mut types: Vec<SessionType>) -> TypeList {
    types.extend(crate::catalog::bivariate::aggregate_rows(crate::oids::OWN_FUNCTIONS));
    types.into()
}

impl AnalyzerCatalog {
    /// Creates a catalog without user-defined relations.
    pub fn new() -> Self {
        static FIRST: LazyLock<Arc<Catalog>> = LazyLock::new(|| AnalyzerCatalog::bootstrap().catalog);
        AnalyzerCatalog { catalog: Arc::clone(&FIRST), ..AnalyzerCatalog::default() }
    }
    /// Builds the objects that every database has but the rupg library lacks: PL/pgSQL, `information_schema` and the
    /// text search languages.
    fn bootstrap() -> Self {
        let mut catalog = Catalog::new();
        let others = catalog.next_oid();
        catalog.set_next_oid(crate::oids::PLPGSQL);
        let (name, owner) = ("plpgsql".to_owned(), OWNER);
        let [handler, inline, validator] = PLPGSQL_FUNCTIONS;
        let language = Language { oid: 0, name, owner, trusted: true, handler, inline, validator };
        // Errors are ignored, because nothing in the new catalog can conflict with these objects.
        drop(catalog.create_language(language));
        catalog.set_next_oid(handler);
        for (name, argument, result_type) in [
            ("plpgsql_call_handler", None, oid::LANGUAGE_HANDLER),
            ("plpgsql_inline_handler", Some(oid::INTERNAL), oid::VOID),
            ("plpgsql_validator", Some(oid::OID), oid::VOID),
        ] {
            let function = languages::c_function_row(name, "plpgsql", Vec::from_iter(argument), result_type);
            drop(catalog.create_function(function, &[]));
        }
        catalog.set_next_oid(INFORMATION_SCHEMA);
        drop(catalog.create_schema(INFORMATION_SCHEMA_NAME, OWNER));
        let mut names = AnalyzerCatalog { catalog: Arc::new(catalog), ..AnalyzerCatalog::default() };
        languages::add_text_search_languages(names.catalog_mut()).expect("nothing has the names of the languages yet");
        names.catalog_mut().set_next_oid(others);
        names
    }

    /// Creates the [synthetic schemas](aliases) `pg_object_<id>` that the stored SQL `text` mentions. Stored SQL uses
    /// them to refer to an object by its id.
    pub fn add_aliases(&mut self, text: &str) -> Result<()> {
        for id in aliases::ids(text) {
            if self.catalog.schema(aliases::namespace_oid(id)).is_none() {
                let (others, catalog) = (self.catalog.next_oid(), self.catalog_mut());
                catalog.set_next_oid(aliases::namespace_oid(id));
                catalog.create_schema(&aliases::schema_name(id), OWNER)?;
                catalog.set_next_oid(others);
                self.invalidate_type_list();
            }
        }
        Ok(())
    }

    /// Returns a copy of this catalog for deparsing SQL that will be stored. Each user-defined function and operator is
    /// moved to the synthetic schema `pg_object_<id>`, so that the deparsed text refers to it by id. The object with
    /// the id `except` is not moved.
    pub fn deparsing_aliases(&self, except: Option<u32>) -> Result<AnalyzerCatalog> {
        let mut names = self.clone();
        let alias = |oid: u32| {
            let id = object_of(oid).filter(|id| Some(*id) != except)?;
            Some((oid, self.catalog.schema(aliases::namespace_oid(id))?.oid))
        };
        for (oid, namespace) in self.catalog.functions().filter_map(|function| alias(function.oid)) {
            names.catalog_mut().alter_function(oid, |function| function.namespace = namespace)?;
        }
        for (oid, namespace) in self.catalog.operators().filter_map(|operator| alias(operator.oid)) {
            names.catalog_mut().alter_operator(oid, |operator| operator.namespace = namespace)?;
        }
        for (oid, namespace) in self.catalog.opclasses().filter_map(|class| alias(class.oid)) {
            names.catalog_mut().alter_opclass(oid, |class| class.namespace = namespace);
        }
        names.collations.shows_ids = true;
        names.invalidate_type_list();
        Ok(names)
    }

    pub(crate) fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }
    /// Returns the underlying catalog for modification. The cached list of its types and functions (`types`) is not
    /// updated.
    pub(crate) fn catalog_mut(&mut self) -> &mut Catalog {
        Arc::make_mut(&mut self.catalog)
    }
    pub(crate) fn set_catalog(&mut self, catalog: Catalog) {
        (self.catalog, self.before_tables) = (Arc::new(catalog), None);
        self.invalidate_type_list();
    }

    /// Returns a copy of this catalog as it was at the first call of this method. The keys and defaults of tables that
    /// are added later are analysed against this copy, which avoids cloning the catalog for each table.
    pub(crate) fn base_snapshot(&mut self) -> Arc<AnalyzerCatalog> {
        let base = self.before_tables.clone().unwrap_or_else(|| Arc::new(self.clone()));
        Arc::clone(self.before_tables.insert(base))
    }

    /// Makes the analyser ignore each type or function for which `is_hidden` is true, until the next
    /// [`AnalyzerCatalog::set_catalog`].
    pub(crate) fn hide_until_changed(&mut self, is_hidden: impl Fn(&SessionType) -> bool) {
        let mut types = session_types::from_catalog(self, false);
        types.retain(|entry| !is_hidden(entry));
        self.types = type_list(types).into();
    }

    /// Discards the cached type list, after the catalog's types have changed.
    pub(crate) fn invalidate_type_list(&mut self) {
        self.types.take();
        self.types_without_rows.take();
    }

    /// Returns a copy of this catalog that does not register the row types of its tables, or `None` if it
    /// has no table, or uses a row type in its own definitions.
    pub(crate) fn without_row_types(&self) -> Option<AnalyzerCatalog> {
        let is_of_table =
            |session_type: &SessionType| matches!(session_type, SessionType::Row(row) if id_of(row.relation).is_some());
        let types = self.types_without_rows.get_or_init(|| {
            let can_omit = self.types().iter().any(is_of_table) && !session_types::has_hidden_row_type(&self.catalog);
            can_omit.then(|| self.types().iter().filter(|entry| !is_of_table(entry)).cloned().collect())
        });
        Some(AnalyzerCatalog { types: types.clone()?.into(), ..self.clone() })
    }

    /// Returns the types and functions that are not built into the rupg library.
    pub(crate) fn types(&self) -> &TypeList {
        self.types.get_or_init(|| type_list(session_types::from_catalog(self, false)))
    }

    /// Returns the oids of the user tables in this catalog.
    pub fn tables(&self) -> impl Iterator<Item = u32> {
        let is_table = |kind| matches!(kind, RelKind::Table | RelKind::Partitioned);
        let tables = self.catalog.relations().filter(move |relation| is_table(relation.kind));
        tables.map(|relation| relation.oid).filter(|oid| id_of(*oid).is_some() && self.relation_names.contains_key(oid))
    }

    /// Returns the ROWS estimate of a user-defined set-returning function.
    pub fn function_rows(&self, function: u32) -> Option<f64> {
        self.catalog.function(function).map(|function| f64::from(function.rows))
    }

    /// Returns the ids of the user-defined functions, types, views and schemas.
    pub fn object_ids(&self) -> BTreeSet<u32> {
        let catalog = &self.catalog;
        let oids = catalog.functions().map(|row| row.oid).chain(catalog.types().map(|row| row.oid));
        let oids = oids.chain(self.collations.objects.keys().copied());
        oids.chain(catalog.schemas().map(|row| row.oid)).filter_map(object_of).collect()
    }

    /// Returns true if a view or a policy may read a relation called `name`. If a trigger's transition table had that
    /// name too, the analyser would confuse the two.
    pub(crate) fn is_read_by_view(&self, name: &str) -> bool {
        let mut read = self.catalog.depends().iter().filter(|row| row.object.class == rupg_catalog::PG_REWRITE);
        name.starts_with("pg_")
            || read.any(|row| self.catalog.relation(row.referenced.oid).is_some_and(|relation| relation.name == name))
    }

    /// Records the schema and name of the relation with this oid.
    pub(crate) fn set_relation_name(&mut self, oid: u32, schema: &str, name: &str) {
        self.relation_names.insert(oid, (schema.to_owned(), name.to_owned()));
    }

    /// Returns the schema name and the name of the relation with this oid, or `None` if it was not added to this
    /// catalog.
    pub fn relation(&self, oid: u32) -> Option<(&str, &str)> {
        self.relation_names.get(&oid).map(|(schema, name)| (schema.as_str(), name.as_str()))
    }

    pub(crate) fn ensure_schema(&mut self, schema: &str) -> Result<u32> {
        match self.catalog.schema_by_name(schema) {
            _ if schema == "public" => Ok(PUBLIC),
            _ if schema == "pg_catalog" => Ok(crate::oids::PG_CATALOG),
            _ if schema == "pg_toast" => Ok(rupg_catalog::PG_TOAST_NAMESPACE),
            Some(known_schema) => Ok(known_schema.oid),
            None => self.create_schema(schema),
        }
    }

    /// Creates a schema. A temporary one gets the oid that `pg_namespace` shows, so that `regnamespace` finds it.
    fn create_schema(&mut self, schema: &str) -> Result<u32> {
        let is_toast = schema.starts_with("pg_toast_temp_");
        let (oid, others) = (crate::oids::temporary_schema(schema, is_toast), self.catalog.next_oid());
        if !(is_toast || schema.starts_with("pg_temp_")) || self.catalog.schema(oid).is_some() {
            return self.catalog_mut().create_schema(schema, OWNER);
        }
        self.catalog_mut().set_next_oid(oid);
        let created = self.catalog_mut().create_schema(schema, OWNER);
        self.catalog_mut().set_next_oid(others);
        created
    }

    /// Adds a schema, such as a temporary one, unless it already exists.
    pub fn add_schema(&mut self, schema: &str) -> Result<()> {
        self.ensure_schema(schema).map(drop)
    }

    /// Returns the name of a schema that was added to this catalog.
    pub fn added_schema(&self, oid: u32) -> Option<&str> {
        self.catalog.schema(oid).map(|schema| schema.name.as_str())
    }

    /// Adds a placeholder relation, so that `regclass` can resolve and show its name. Does nothing if the name or oid
    /// exists.
    pub fn add_name(&mut self, oid: u32, schema: &str, name: &str) -> Result<()> {
        let namespace = self.ensure_schema(schema)?;
        if self.catalog.relation(oid).is_some() {
            return Ok(());
        }
        // Any kind of relation would do for resolving the name. A sequence is simplest, because it has no row type.
        // Searching for the name first would double the time, because each search is linear.
        match self.create_sequence(oid, namespace, name, Vec::new()) {
            Err(error) if error.state() == rupg_common::SqlState::DUPLICATE_TABLE => Ok(()),
            created => created,
        }
    }

    /// Adds a sequence with dummy options. FlareDB manages the real options and values.
    pub(crate) fn create_sequence(&mut self, oid: u32, namespace: u32, name: &str, columns: Vec<Column>) -> Result<()> {
        self.before_tables = None;
        let others = self.catalog.next_oid();
        let catalog = self.catalog_mut();
        catalog.set_next_oid(oid);
        let new = NewRelation { namespace, name: name.to_owned(), owner: OWNER, columns };
        let (ty, data) = (oid::INT8, SequenceData::new(1));
        let info = SequenceInfo { ty, start: 1, increment: 1, max: 1, min: 1, cache: 1, cycle: false, file: oid, data };
        let created = catalog.create_sequence(new, info);
        catalog.set_next_oid(others);
        created.map(drop)
    }

    /// Makes a sequence owned by a table's column, given by its 1-based position.
    pub fn own_sequence(&mut self, schema: &str, name: &str, table: u32, column: i16) -> Result<()> {
        let namespace = self.ensure_schema(schema)?;
        let Some(sequence) = self.catalog.relation_by_name(namespace, name).map(|relation| relation.oid) else {
            return Ok(());
        };
        self.catalog_mut().set_sequence_owner(sequence, oid_of(table), column);
        Ok(())
    }

    /// Looks up a relation that was just created, and records its schema and name under its oid.
    pub(crate) fn record_relation_name(&mut self, namespace: u32, schema: &str, name: &str) -> Result<()> {
        let found = self.catalog.relation_by_name(namespace, name);
        let oid = found.ok_or_else(|| Error::internal(format!("{schema}.{name} was not made")))?.oid;
        self.set_relation_name(oid, schema, name);
        Ok(())
    }

    /// Returns true if the view has this boolean option on, such as `security_barrier` or `security_invoker`.
    pub fn view_has_option(&self, view: u32, option: &str) -> bool {
        self.catalog.relation(view).is_some_and(|view| rupg_analyze::option_on(&view.options, option))
    }
}

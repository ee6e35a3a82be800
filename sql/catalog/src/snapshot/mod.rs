//! `CatalogSnapshot`: the tables and other objects of one database as of one catalog version, with the *cluster part*
//! that all databases share: the configuration, roles, databases and their privileges. Pure logic, without I/O.

pub(crate) mod callees;
mod change;
mod configuration;
mod databases;
pub mod directory;
mod edits;
mod extension;
pub mod extension_files;
pub mod hierarchy;
mod invalidation;
mod kind_generations;
pub mod links;
mod members;
pub(crate) mod memo;
mod owners;
pub mod partition_constraint;
pub(crate) mod past;
pub mod placement;
pub(crate) mod reload;
pub mod schemas;
mod search_path;
pub(crate) mod slots;
pub mod summary;
mod timeline;
pub(crate) mod usage;

use std::{collections::BTreeSet, sync::Arc};

use pg::{ObjectKind, Operation, authority::RoleNames};

use self::{
    databases::Databases,
    directory::{Directory, DirectoryKey},
    kind_generations::KindGenerations,
    slots::DefinitionCache,
    summary::Summaries,
    timeline::SchemaTimeline,
};
use crate::{
    configuration::stored::StoredConfiguration,
    descriptor::{Table, TableDescriptor, callable::ReferencedRoutines, foreign_key::Action},
    object::Object,
    role::{
        Roles,
        protection::{Policy, Protections},
    },
    sequence::Sequence,
    shared_map::SharedMap,
};
pub use change::Change;
pub(crate) use edits::Record;
pub use search_path::{SearchPathAndRole, SessionRoles};

/// The cluster part of a snapshot, apart from the privileges on databases.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterPart {
    roles: Arc<Roles>,
    pub configuration: StoredConfiguration,
    pub databases: Databases,
    pub summaries: Summaries,
    is_standby: bool,
}

/// One database as of one catalog version. Statements are planned against an immutable snapshot. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub struct CatalogSnapshot {
    /// A catalog version at which the snapshot is complete; plans are cached under it. On a gateway it changes only with
    /// the database or the cluster part.
    pub version: u64,
    /// The snapshot has a transaction's uncommitted changes, so plans made against it are not shared.
    pub private: bool,
    /// If the snapshot has a session's [local temporary objects](crate::temporary::layer): a number that no other
    /// snapshot has.
    pub(crate) layer_version: Option<u64>,
    tables: SharedMap<Arc<(String, String)>, Table>,
    by_id: SharedMap<u32, Table>,
    sequences: SharedMap<u32, Sequence>,
    objects: SharedMap<u32, Object>,
    pub(crate) directory: Directory,
    kind_generations: KindGenerations,
    /// The typed forms of the descriptors.
    pub(crate) definitions: DefinitionCache,
    pub(crate) cluster: Arc<ClusterPart>,
    protections: Protections,
    /// In the catalog of a past that differs from the present: what decides beside its own protections.
    pub(crate) past: Option<Arc<past::ThenAndToday>>,
    /// The session's database, search path and user.
    name_context: SearchPathAndRole,
    timeline: SchemaTimeline,
}

impl CatalogSnapshot {
    /// Creates a snapshot with these tables.
    pub fn new(version: u64, tables: impl IntoIterator<Item = Table>) -> Self {
        let mut snapshot = CatalogSnapshot { version, ..Default::default() };
        for table in tables {
            snapshot.put(table);
        }
        snapshot
    }
    /// Returns the snapshot of a database without any object, with the cluster part and the version of this one.
    pub fn empty_database(&self, database: u32) -> Self {
        let mut empty = CatalogSnapshot { version: self.version, ..CatalogSnapshot::default() };
        empty.name_context.database = database;
        empty.copy_cluster_part(self);
        // What is cached by generation must not be shared with another empty database, which may have another locale.
        empty.definitions.advance(false);
        empty.kind_generations = KindGenerations::new();
        empty
    }
    /// Replaces the cluster part with that of `other`.
    pub(crate) fn copy_cluster_part(&mut self, other: &CatalogSnapshot) {
        self.cluster = Arc::clone(&other.cluster);
        self.protections.copy_shared(&other.protections);
    }
    /// Returns the id of the snapshot's database; [`crate::database::NONE`] if it has only the cluster part.
    pub fn database_id(&self) -> u32 {
        self.name_context.database
    }
    /// Counts the tables, sequences and objects.
    pub fn descriptor_count(&self) -> usize {
        self.by_id.len() + self.sequences.len() + self.objects.len()
    }

    /// Returns true if a table, a sequence or an object has this id.
    pub fn has(&self, id: u32) -> bool {
        self.by_id(id).is_some() || self.sequence(id).is_some() || self.object(id).is_some()
    }

    /// Returns the ids of all tables, sequences and objects that may have this name. The name of an index or a foreign
    /// key yields its table. All schemas count, so prefer [`Self::ids_named`].
    pub fn candidates(&self, name: &str) -> impl Iterator<Item = u32> + use<'_> {
        self.directory.ids_for_key(DirectoryKey::name(name))
    }

    /// Returns the ids of the tables, sequences and objects that have this schema and name, or an index with them. It
    /// adds those that were created with an object of this name in any schema, such as a multirange.
    pub fn ids_named(&self, schema: &str, name: &str) -> impl Iterator<Item = u32> + use<'_> {
        let keys = [DirectoryKey::qualified(Some(schema), name), DirectoryKey::qualified(None, name)];
        keys.into_iter().flat_map(|key| self.directory.ids_for_key(key))
    }

    /// Returns the objects of one kind, ordered by id.
    pub fn of_kind(&self, kind: ObjectKind) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::kind(kind)).filter_map(|id| self.object(id))
    }

    /// Returns the objects that depend on, or are part of, the table, sequence or object `id`, ordered by id.
    pub fn users_of(&self, id: u32) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::MadeOf(id)).filter_map(|id| self.object(id))
    }

    /// Like [`Self::users_of`], without the views and functions: a table's triggers, rules and comments, for example.
    pub fn attached_to(&self, id: u32) -> impl Iterator<Item = &Object> {
        self.directory.ids_for_key(DirectoryKey::AttachedTo(id)).filter_map(|id| self.object(id))
    }

    /// Returns the ids of all objects with the same kind, schema and name as `object`, such as a function's overloads.
    pub fn namesakes(&self, object: &Object) -> impl Iterator<Item = u32> {
        let is_same = move |other: &Object| {
            (other.kind, &other.schema, &other.name, other.rule_of)
                == (object.kind, &object.schema, &object.name, object.rule_of)
        };
        self.ids_named(&object.schema, &object.name).filter(move |id| self.object(*id).is_some_and(is_same))
    }

    /// Returns the version under which plans are cached: normally the catalog version. With uncommitted DDL it is
    /// `u64::MAX`, so that the transaction's plans are not mistaken for plans of the committed catalog.
    pub fn plan_version(&self) -> u64 {
        if self.private { u64::MAX } else { self.layer_version.unwrap_or(self.version) }
    }
    /// Returns true if the snapshot has temporary objects that only one session knows.
    pub fn is_layered(&self) -> bool {
        self.layer_version.is_some()
    }
    /// Looks up a table by schema and name.
    pub fn table(&self, schema: &str, name: &str) -> Option<&Table> {
        self.tables.get(&(schema.to_owned(), name.to_owned()))
    }
    /// Looks up a table by its id.
    pub fn by_id(&self, id: u32) -> Option<&Table> {
        self.by_id.get(&id)
    }

    /// Returns all tables, ordered by schema and name.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.values()
    }
    /// Returns whether the cluster is a standby: it applies the change log of another, and its sessions only read.
    pub fn is_standby(&self) -> bool {
        self.cluster.is_standby
    }
    /// Returns all roles.
    pub fn roles(&self) -> &Arc<Roles> {
        &self.cluster.roles
    }
    /// Returns the role names, in the form that the SQL analyser and evaluator (crate `pg`) use.
    pub fn names_of_roles(&self) -> &RoleNames {
        self.roles().names()
    }
    /// Returns the stored owner, ACL and policy records of the database's objects, and of all databases.
    pub fn protections(&self) -> &Protections {
        &self.protections
    }
    /// The policies of the table with this id.
    pub fn policies_of(&self, table: u32) -> &[Policy] {
        self.protections.get(&(self.name_context.database, table)).map_or(&[], |protection| &protection.policies)
    }
    /// Returns the table that has an index with this name. Searches the search path if `schema` is `None`.
    pub fn table_of_index(&self, schema: Option<&str>, name: &str) -> Option<&Table> {
        let inside = |schema: &str| {
            self.ids_named(schema, name)
                .filter_map(|id| self.by_id(id))
                .find(|table| table.schema == schema && table.has_index(name))
        };
        match schema {
            Some(schema) => inside(self.name_context.meant(schema)),
            None => self.name_context.schemas().find_map(inside),
        }
    }
    /// Looks up a sequence by its id.
    pub fn sequence(&self, id: u32) -> Option<&Sequence> {
        self.sequences.get(&id)
    }
    /// Returns all sequences, ordered by id.
    pub fn sequences(&self) -> impl Iterator<Item = &Sequence> {
        self.sequences.values()
    }
    /// Looks up an object other than a table or sequence, such as a view or function, by its id.
    pub fn object(&self, id: u32) -> Option<&Object> {
        self.objects.get(&id)
    }
    /// Returns all objects other than tables and sequences, ordered by id.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// Returns the user-defined functions and operators that `expressions` may call.
    pub fn callable<'a>(&self, expressions: impl Iterator<Item = &'a str>) -> ReferencedRoutines {
        ReferencedRoutines::of(expressions, self)
    }
    /// Returns a copy of `table` that is prepared for compiling a new SQL `expression`: its list of referenced
    /// functions (`callable`) also has those that `expression` calls.
    pub fn saying(&self, table: &TableDescriptor, expression: &str) -> TableDescriptor {
        let mut saying = table.clone();
        saying.family.callable = self.callable(table.expressions().chain([expression]));
        saying
    }
    /// Returns true if a name may not mean the built-in: a schema on the search path defines a function named in
    /// `functions`, or an operator named in `operators`. A better match of the argument types wins from any schema. An
    /// extension's operators take its own types, so they count only before `pg_catalog`.
    pub fn hides_builtins(&self, functions: &[&str], operators: &[&str]) -> bool {
        let has_operators = self.of_kind(ObjectKind::Operator).next().is_some();
        self.name_context.path.iter().enumerate().any(|(at, schema)| {
            let is_operator = |object: &Object| object.kind == ObjectKind::Operator && object.schema == *schema;
            if functions.iter().any(|name| self.named(ObjectKind::Function, schema, name).is_some()) {
                return true;
            }
            if !has_operators {
                return false;
            }
            if at < self.name_context.builtins_at {
                return self.ids_in_schema(schema).filter_map(|id| self.object(id)).any(is_operator);
            }

            let candidate_ids = operators.iter().flat_map(|name| self.ids_named(schema, name));
            candidate_ids.filter_map(|id| self.object(id)).any(|object| {
                let mut names = std::iter::once(&object.name).chain(&object.others);
                is_operator(object)
                    && object.extension.is_none()
                    && names.any(|name| operators.contains(&name.as_str()))
            })
        })
    }
    /// Looks up an object by its kind, schema and name.
    pub fn named(&self, kind: ObjectKind, schema: &str, name: &str) -> Option<&Object> {
        self.ids_named(schema, name)
            .filter_map(|id| self.object(id))
            .find(|candidate| candidate.kind == kind && candidate.name == name && candidate.schema == schema)
    }
    /// Looks up a view by name, on the search path if `schema` is `None`.
    pub fn view(&self, schema: Option<&str>, name: &str) -> Option<&Object> {
        self.named(ObjectKind::View, self.schema_of_relation(schema, name)?, name)
    }
    /// Returns true if the table or one of its partitioned ancestors has a trigger.
    pub fn has_triggers(&self, table: u32) -> bool {
        let fires = |id: u32| {
            self.attached_to(id).any(|dependent| dependent.kind == ObjectKind::Trigger && dependent.goes_with(id))
        };
        std::iter::successors(Some(table), |id| self.partitioned(*id).map(|table| table.id)).any(fires)
    }
    /// Returns true if the table has a rewrite rule.
    pub fn has_rules(&self, table: u32) -> bool {
        self.attached_to(table).any(|dependent| dependent.kind == ObjectKind::Rule && dependent.goes_with(table))
    }
    /// Returns the ids of the type with this oid and of all user-defined types that it is built from. A row type has
    /// its table's id. Empty for a built-in type.
    pub fn parts_of_type(&self, oid: u32) -> BTreeSet<u32> {
        let mut next = Vec::from_iter(self.owner_of(oid));
        let mut parts = BTreeSet::new();
        while let Some(id) = next.pop() {
            let columns = self.by_id(id).filter(|_| parts.insert(id)).into_iter().flat_map(|table| &table.columns);
            next.extend(columns.filter_map(|column| self.owner_of(column.column_type.pg_type.oid())));
            let part = self.object(id).filter(|object| object.kind == ObjectKind::Type && parts.insert(id));
            next.extend(part.iter().flat_map(|part| part.objects.iter().chain(&part.tables)));
        }
        parts
    }
    /// Returns true if the type with this oid is a domain or contains one.
    pub fn has_domain(&self, oid: u32) -> bool {
        let is_domain = |definition: Arc<pg::catalog::Definition>| {
            definition.all::<pg::catalog::Type>().any(|row| row.domain().is_some())
        };
        let types = self.parts_of_type(oid).into_iter().filter(|id| self.object(*id).is_some());
        types.filter_map(|id| self.definition_of(id).ok()).any(is_domain)
    }
    /// Returns true if writes to the table must use the general executor, not the fast path for simple statements. That
    /// is so if the table has triggers, generated columns, domains, or expressions that only a session can evaluate.
    pub fn computes_rows(&self, table: u32) -> bool {
        let Some(table) = self.by_id(table) else { return false };
        self.has_triggers(table.id)
            || table.family.callable.has_session_expression()
            || table
                .columns
                .iter()
                .any(|column| column.generated.is_some() || self.has_domain(column.column_type.pg_type.oid()))
    }
    /// Returns true if UPDATE and DELETE on the table must use the general executor, not the fast path for simple
    /// statements. Applies the test of `computes_rows` to the table, and to each table that its foreign key actions
    /// modify.
    pub fn computes_changes(&self, table: u32) -> bool {
        let mut next = vec![table];
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop() {
            if !seen.insert(id) {
                continue;
            }

            // The executor reports a missing replica identity.
            let is_refused = |table: &Table| {
                [Operation::Update, Operation::Delete]
                    .into_iter()
                    .any(|operation| self.check_replica_identity(table, operation).is_err())
            };
            if self.computes_rows(id) || self.by_id(id).is_some_and(is_refused) {
                return true;
            }

            let is_action = |action: Action| !matches!(action, Action::NoAction | Action::Restrict);
            let keys = self.by_id(id).into_iter().flat_map(|table| self.keys_on(table));
            for (child, key) in keys.filter(|(_, key)| is_action(key.on_update) || is_action(key.on_delete)) {
                // The foreign key action may move rows to another partition or evaluate a default.
                if child.family.partitioned_by.is_some() || [key.on_update, key.on_delete].contains(&Action::SetDefault)
                {
                    return true;
                }
                next.push(child.id);
            }
        }
        false
    }
    /// Returns the stored query of the materialized view `table`.
    pub fn query_of(&self, table: u32) -> Option<&Object> {
        self.attached_to(table).find(|object| object.kind == ObjectKind::Query && object.rule_of == Some(table))
    }
    /// Returns true if a table, index, sequence or view has this name.
    pub fn has_relation(&self, schema: &str, name: &str) -> bool {
        self.relations_named(schema, name).next().is_some()
    }

    /// Returns the ids of the tables, sequences and views with this name, and of the tables with an index of this name.
    /// A valid catalog has at most one.
    pub fn relations_named(&self, schema: &str, name: &str) -> impl Iterator<Item = u32> {
        self.ids_named(schema, name).filter(move |id| {
            self.by_id(*id).is_some_and(|table| {
                table.schema == schema && table.relation_names().any(|relation_name| relation_name == name)
            }) || self.sequence(*id).is_some_and(|sequence| sequence.schema == schema && sequence.name == name)
                || self.object(*id).is_some_and(|object| {
                    object.kind == ObjectKind::View && object.schema == schema && object.name == name
                })
        })
    }

    /// Returns whether a NOT NULL constraint of a table in the schema has this name. `except` is the id of a table to
    /// leave out.
    pub fn has_not_null_named(&self, schema: &str, name: &str, except: u32) -> bool {
        let tables = self.tables_with_constraint(schema, name);
        tables.iter().any(|table| table.id != except && table.not_null_named(name).is_some())
    }

    /// Generates a name as PostgreSQL does: `table_column_label`, with a number appended if that name is in use.
    /// `taken_names` lists further names to avoid.
    pub fn free_name(&self, schema: &str, parts: [&str; 2], label: &str, taken_names: &[String]) -> String {
        let has_key = |name: &str| {
            let tables = self.tables_with_constraint(schema, name);
            tables.iter().any(|table| table.foreign_keys.iter().any(|key| key.name == name))
                || self.partition_constraints_named(name).iter().any(|constraint| constraint.child.schema == schema)
        };
        let free = |name: &String| !self.has_relation(schema, name) && !has_key(name) && !taken_names.contains(name);

        let name = |number: usize| {
            let suffix = if number == 0 { label.to_owned() } else { format!("{label}{number}") };
            analyzer::ddl::make_object_name(parts, &suffix)
        };
        (0..).map(name).find(free).expect("numbers do not end")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::TableDescriptor;

    #[test]
    fn a_replaced_table_is_found_only_by_its_new_name() {
        let mut catalog = CatalogSnapshot::default();
        for name in ["old", "new", "new"] {
            catalog.put(Arc::new(TableDescriptor::new(1, name.to_owned(), Vec::new(), Vec::new())));
        }

        assert_eq!(catalog.candidates("old").count(), 0);
        assert_eq!(Vec::from_iter(catalog.candidates("new")), [1]);
    }

    #[test]
    fn names_fit_and_are_free() {
        let catalog = CatalogSnapshot::default();
        assert_eq!(catalog.free_name("public", ["t", "a"], "seq", &[]), "t_a_seq");
        assert_eq!(catalog.free_name("public", ["t", "a"], "seq", &["t_a_seq".into()]), "t_a_seq1");
        let long = catalog.free_name("public", [&"x".repeat(63), &"y".repeat(40)], "key", &[]);
        assert_eq!(long, format!("{}_{}_key", "x".repeat(29), "y".repeat(29)));
        assert_eq!(catalog.free_name("public", ["t", ""], "pkey", &[]), "t_pkey");
    }
}

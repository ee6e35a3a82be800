//! `MemoryCatalog`: definitions in memory, alone or on top of another catalog.
//!
//! DDL uses it to see an object that is not stored yet, and tests use it in place of a database.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicU64, Ordering},
};

use rupg_common::Result;

use super::{
    builtin,
    definition::Definition,
    lookup::{Analysis, Catalog, DomainCheck, Key},
    row::{Collation, Function, Relation, RelationKind, Schema, Type},
    session_snapshot::SessionSnapshot,
};
use crate::node::{Expr, Query};

/// A catalog of a few definitions, which hide those with the same ids in a base catalog.
#[derive(Clone, Debug, Default)]
pub struct MemoryCatalog {
    base: Option<Arc<dyn Catalog>>,
    definitions: Vec<Arc<Definition>>,
    generation: u64,
}

impl MemoryCatalog {
    /// Returns the shared catalog that has only the built-in objects.
    pub fn builtin() -> Arc<dyn Catalog> {
        static EMPTY: LazyLock<Arc<dyn Catalog>> = LazyLock::new(|| Arc::new(MemoryCatalog::default()));
        Arc::clone(&EMPTY)
    }

    /// Creates a catalog with the contents of `base`, which also does its [`Analysis`].
    pub fn over(base: Arc<dyn Catalog>) -> Self {
        MemoryCatalog { generation: base.generation(), base: Some(base), definitions: Vec::new() }
    }

    /// Adds a definition, in place of any with the same id.
    pub fn with(mut self, definition: impl Into<Arc<Definition>>) -> Self {
        let definition = definition.into();
        self.definitions.retain(|other| other.id != definition.id);
        self.definitions.push(definition);
        self.generation = Self::next_generation();
        self
    }

    /// Returns an unused value for [`Catalog::generation`].
    pub fn next_generation() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        NEXT.fetch_add(1, Ordering::Relaxed)
    }

    fn hides(&self, id: u32) -> bool {
        self.definitions.iter().any(|definition| definition.id == id)
    }

    /// Returns the base catalog, unless the object with this oid is hidden.
    fn base_for(&self, oid: u32) -> Option<&Arc<dyn Catalog>> {
        self.base.as_ref().filter(|base| !base.owner_of(oid).is_some_and(|id| self.hides(id)))
    }

    fn own(&self, oid: u32) -> Option<&Arc<Definition>> {
        let has_id = self.definitions.iter().find(|definition| definition.id == oid);
        has_id.or_else(|| self.definitions.iter().find(|definition| definition.has_oid(oid)))
    }

    fn analysis(&self) -> Result<&dyn Catalog> {
        self.base.as_deref().ok_or_else(|| pg_error!(INTERNAL_ERROR, "the catalog has no analyser"))
    }
}

impl Catalog for MemoryCatalog {
    fn definition(&self, oid: u32) -> Option<Arc<Definition>> {
        self.own(oid).cloned().or_else(|| self.base_for(oid)?.definition(oid))
    }

    fn owner_of(&self, oid: u32) -> Option<u32> {
        self.own(oid).map(|definition| definition.id).or_else(|| self.base.as_ref()?.owner_of(oid))
    }

    fn id_for_reference(&self, oid: u32) -> Option<u32> {
        self.own(oid).map(|definition| definition.id).or_else(|| self.base.as_ref()?.id_for_reference(oid))
    }

    fn is_object(&self, id: u32) -> bool {
        let Some(definition) = self.definitions.iter().find(|definition| definition.id == id) else {
            return self.base.as_ref().is_some_and(|base| base.is_object(id));
        };
        let relation = definition.first::<Relation>();
        relation.is_none_or(|relation| matches!(relation.kind, RelationKind::View | RelationKind::Composite))
    }

    fn depends_on(&self, id: u32, other: u32) -> bool {
        self.base.as_ref().is_some_and(|base| base.depends_on(id, other))
    }

    fn definitions(&self, key: Key<'_>) -> Vec<Arc<Definition>> {
        let below = self.base.iter().flat_map(|base| base.definitions(key));
        below.filter(|definition| !self.hides(definition.id)).chain(self.definitions.iter().cloned()).collect()
    }

    fn check_definitions(&self, key: Key<'_>) -> Result<()> {
        self.base.as_ref().map_or(Ok(()), |base| base.check_definitions(key))
    }

    fn default_collation(&self) -> Arc<Collation> {
        self.base
            .as_ref()
            .map_or_else(|| builtin::default_collation(Default::default()), |base| base.default_collation())
    }

    fn generation(&self) -> u64 {
        self.generation
    }

    fn partition_bounds(&self, table: u32) -> Result<Option<Arc<super::partition::PartitionBounds>>> {
        self.base.as_ref().map_or(Ok(None), |base| base.partition_bounds(table))
    }

    fn family(&self, table: u32) -> Vec<u32> {
        self.base.as_ref().map_or_else(|| vec![table], |base| base.family(table))
    }

    fn schema(&self, oid: u32) -> Option<Arc<Schema>> {
        let schema = self.own(oid).and_then(|definition| definition.get(oid).cloned());
        schema.or_else(|| self.base.as_ref().map_or_else(|| builtin::schema(oid), |base| base.schema(oid)))
    }

    fn schema_named(&self, name: &str) -> Option<Arc<Schema>> {
        let schema =
            self.definitions.iter().flat_map(|definition| definition.all::<Schema>()).find(|row| row.name == name);
        schema
            .cloned()
            .or_else(|| self.alias_schema_named(name))
            .or_else(|| self.base.as_ref().map_or_else(|| builtin::schema_named(name), |base| base.schema_named(name)))
    }

    fn type_of(&self, oid: u32) -> Option<Arc<Type>> {
        builtin::type_of(oid).or_else(|| self.own(oid)?.get(oid).cloned()).or_else(|| self.base_for(oid)?.type_of(oid))
    }

    fn relation(&self, oid: u32) -> Option<Arc<Relation>> {
        builtin::relation(oid)
            .or_else(|| self.own(oid)?.get(oid).cloned())
            .or_else(|| self.base_for(oid)?.relation(oid))
    }
}

impl Analysis for MemoryCatalog {
    fn domain_checks(&self, domain: u32) -> Result<Arc<[DomainCheck]>> {
        self.analysis()?.domain_checks(domain)
    }

    fn function_body(
        &self,
        function: &Function,
        argument_types: &[u32],
        session: &SessionSnapshot,
    ) -> Result<Vec<Query>> {
        self.analysis()?.function_body(function, argument_types, session)
    }

    fn default_arguments(&self, function: &Function) -> Result<Vec<Expr>> {
        self.analysis()?.default_arguments(function)
    }

    fn parse_type(&self, text: &str, session: &SessionSnapshot) -> Result<(u32, i32)> {
        self.analysis()?.parse_type(text, session)
    }
}

//! The typed rows of a snapshot, through which the analyser resolves names: [`Catalog`] for [`CatalogSnapshot`].
//!
//! ```text
//!   name ── directory ──► ids ── slots ──► Definition ◄── relation.rs, or the analyser's `define::load`
//! ```
//!
//! A look-up loads only the descriptors that it finds, so its time does not depend on the size of the database.

mod analysis;
mod description;
mod load;
mod outline;
pub(crate) mod relation;
mod trigger_copies;

use std::{collections::BTreeSet, sync::Arc};

use pg::{
    ObjectKind,
    catalog::{
        Catalog, Collation, Definition, Key, Operator, PG_AGGREGATE, PG_AMOP, PG_AMPROC, PG_CAST, PG_CLASS,
        PG_COLLATION, PG_NAMESPACE, PG_OPCLASS, PG_OPERATOR, PG_OPFAMILY, PG_PROC, PG_REWRITE, PG_STATISTIC_EXT,
        PG_TRIGGER, PG_TS_CONFIG, PG_TS_DICT, PG_TS_TEMPLATE, PG_TYPE, Rule, Schema, Type, builtin,
    },
    oids::{FLAREDB, is_user_defined},
    partition::PartitionBounds,
};

use crate::{CatalogSnapshot, Object, annotation::AnnotationKind, oids, snapshot::directory::DirectoryKey, toast};

/// Returns the kinds of objects that may have rows of a class.
fn kinds_with(class: u32) -> &'static [ObjectKind] {
    use ObjectKind::*;
    match class {
        PG_NAMESPACE => &[Schema],
        PG_TYPE | PG_CLASS => &[Type, View],
        PG_PROC => &[Function, Type],
        PG_AGGREGATE => &[Function],
        PG_OPERATOR => &[Operator, Type],
        PG_CAST => &[Cast, Type],
        PG_OPCLASS | PG_OPFAMILY | PG_AMOP | PG_AMPROC => &[OperatorFamily, OperatorClass, Type],
        PG_COLLATION => &[Collation],
        PG_REWRITE => &[Rule],
        PG_TRIGGER => &[Trigger],
        PG_STATISTIC_EXT => &[Statistics],
        PG_TS_CONFIG => &[TextSearchConfiguration],
        PG_TS_DICT | PG_TS_TEMPLATE => &[TextSearchDictionary],
        _ => &[],
    }
}

impl CatalogSnapshot {
    /// Returns this catalog in the form that the analyser and compiled statements hold. It takes O(1) time.
    pub fn shared(&self) -> Arc<dyn Catalog> {
        Arc::new(self.clone())
    }

    /// Returns a rule's `ev_enabled`: `O` (origin), `R` (replica), `A` (always) or `D` (disabled).
    pub fn rule_state(&self, rule: &Object) -> &str {
        let table = rule.rule_of.and_then(|id| self.by_id(id));
        table.and_then(|table| table.annotation(AnnotationKind::RuleState, rule.id)).unwrap_or("O")
    }

    /// Returns the ids of the objects that may have rows of a class.
    pub fn objects_with(&self, class: u32) -> impl Iterator<Item = u32> {
        let objects =
            kinds_with(class).iter().flat_map(|kind| self.of_kind(*kind)).filter(|object| !object.is_initial_schema());
        objects.map(|object| object.id).chain(self.extension_dictionaries(class))
    }

    /// Returns true if [`Self::objects_with`] lists `object`.
    pub fn may_have_rows(&self, object: &Object, class: u32) -> bool {
        (kinds_with(class).contains(&object.kind) && !object.is_initial_schema())
            || self.extension_dictionaries(class).any(|id| id == object.id)
    }

    /// Returns the functions of the extension `unaccent`, if `class` is that of the dictionary or the template that
    /// come with one of them.
    fn extension_dictionaries(&self, class: u32) -> impl Iterator<Item = u32> {
        let ids = matches!(class, PG_TS_DICT | PG_TS_TEMPLATE).then(|| self.candidates("unaccent"));
        ids.into_iter().flatten().filter(|id| self.object(*id).is_some_and(|object| object.extension.is_some()))
    }

    /// Returns the name of a schema that may have members.
    fn schema_name(&self, oid: u32) -> Option<&str> {
        match oids::namespace_name(oid) {
            Some(name) => Some(name),
            None if oid == oids::PUBLIC_NAMESPACE => self.initial_schema(),
            None if let Some(name) = self.temporary_schema_name(oid) => Some(name),
            None => self.object(oid).filter(|object| object.kind == ObjectKind::Schema).map(|schema| &*schema.name),
        }
    }

    fn extension_types(&self) -> impl Iterator<Item = u32> {
        self.directory.ids_for_key(DirectoryKey::ExtensionTypes)
    }

    fn ids_of_kinds(&self, kinds: &[ObjectKind]) -> impl Iterator<Item = u32> {
        kinds.iter().flat_map(|kind| self.directory.ids_for_key(DirectoryKey::kind(*kind)))
    }

    fn ids_for_name(&self, class: u32, namespace: u32, name: &str) -> Vec<u32> {
        if let Some(table) = name.strip_prefix("pg_toast_").filter(|_| self.is_toast_schema(namespace)) {
            return Vec::from_iter(
                table.trim_end_matches("_index").parse().ok().filter(|id| self.by_id(*id).is_some()),
            );
        }

        let schema = if class == PG_NAMESPACE { Some(name) } else { self.schema_name(namespace) };
        let Some(schema) = schema else { return Vec::new() };
        let has_class = |id: &u32| match self.object(*id) {
            Some(object) if matches!(object.kind, ObjectKind::Query | ObjectKind::Condition) => class == PG_CLASS,
            Some(object) => kinds_with(class).contains(&object.kind) && !object.is_initial_schema(),
            None => matches!(class, PG_CLASS | PG_TYPE),
        };

        let mut ids = Vec::from_iter(self.ids_named(schema, name).filter(has_class));
        ids.extend(self.extension_dictionaries(class));
        if matches!(class, PG_OPERATOR | PG_OPCLASS | PG_OPFAMILY) {
            ids.extend(self.extension_types().filter(|id| self.object(*id).is_some_and(|base| base.schema == schema)));
        }
        ids
    }

    fn is_toast_schema(&self, oid: u32) -> bool {
        [oids::TOAST_NAMESPACE, pg::oids::NEW_TEMPORARY_TOAST_SCHEMA].contains(&oid)
            || self.temporary_schema_name(oid).is_some_and(|name| name.starts_with(toast::SCHEMA))
    }

    fn ids_for(&self, key: Key<'_>) -> Vec<u32> {
        let classes = || self.ids_of_kinds(&[ObjectKind::OperatorFamily, ObjectKind::OperatorClass]);
        let definers = |types: &[u32]| {
            let is_type = |id: &u32| self.object(*id).is_some_and(|object| object.kind == ObjectKind::Type);
            Vec::from_iter(types.iter().filter_map(|oid| self.owner_of(*oid)).filter(is_type))
        };

        let mut ids = match key {
            Key::Name(class, namespace, name) => self.ids_for_name(class, namespace, name),
            Key::Relation(class, oid) => {
                let users = self.attached_to(oid);
                users.filter(|user| kinds_with(class).contains(&user.kind)).map(|user| user.id).collect()
            }
            Key::Cast(source, target) => {
                self.ids_of_kinds(&[ObjectKind::Cast]).chain(definers(&[source, target])).collect()
            }
            Key::Classes(input) => classes().chain(definers(&[input])).collect(),
            Key::Family(_) | Key::Memberships(_) => classes().chain(self.extension_types()).collect(),
            Key::All(class @ (PG_CLASS | PG_TYPE)) => {
                let tables = self.tables().map(|table| table.id);
                tables.chain(self.sequences().map(|sequence| sequence.id)).chain(self.objects_with(class)).collect()
            }
            Key::All(class) => self.objects_with(class).collect(),
        };

        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

impl Catalog for CatalogSnapshot {
    fn definition(&self, oid: u32) -> Option<Arc<Definition>> {
        if !is_user_defined(oid) {
            return (oid > FLAREDB).then(relation::cluster_views);
        }
        self.visible_definition(self.owner_of(oid)?)
    }

    fn owner_of(&self, oid: u32) -> Option<u32> {
        CatalogSnapshot::owner_of(self, oid)
    }

    fn id_for_reference(&self, oid: u32) -> Option<u32> {
        CatalogSnapshot::id_for_reference(self, oid)
    }

    fn is_object(&self, id: u32) -> bool {
        self.object(id).is_some()
    }

    fn depends_on(&self, id: u32, other: u32) -> bool {
        let mut next = vec![id];
        let mut seen = BTreeSet::new();
        while let Some(user) = next.pop() {
            let used = self.object(user).map_or(&[][..], |object| &object.objects);
            if used.contains(&other) {
                return true;
            }
            for used in used {
                if seen.insert(*used) {
                    next.push(*used);
                }
            }
        }
        false
    }

    fn definitions(&self, key: Key<'_>) -> Vec<Arc<Definition>> {
        let load = |id: u32| match key {
            Key::Name(PG_TYPE, ..) | Key::All(PG_TYPE) => self.view_outline(id).or_else(|| self.visible_definition(id)),
            _ => self.visible_definition(id),
        };
        match key {
            Key::Name(_, FLAREDB, _) => vec![relation::cluster_views()],
            _ => self.ids_for(key).into_iter().filter(|id| !self.is_hidden_by_loading(*id)).filter_map(load).collect(),
        }
    }

    fn check_definitions(&self, key: Key<'_>) -> pg::Result<()> {
        let Key::Cast(source, target) = key else {
            return self.ids_for(key).into_iter().try_for_each(|id| self.check_readable(id));
        };
        // The types of a cast that cannot be read are unknown, but it depends on those that are user-defined.
        let users =
            [source, target].into_iter().filter_map(|oid| self.owner_of(oid)).flat_map(|id| self.attached_to(id));
        users.filter(|user| user.kind == ObjectKind::Cast).try_for_each(|cast| self.check_readable(cast.id))
    }

    fn default_collation(&self) -> Arc<Collation> {
        builtin::default_collation(self.default_collation_rules())
    }

    fn generation(&self) -> u64 {
        self.definitions.generation
    }

    fn type_generation(&self) -> u64 {
        self.definitions.type_generation
    }

    fn partition_bounds(&self, table: u32) -> pg::Result<Option<Arc<PartitionBounds>>> {
        self.bounds_of(table)
    }

    fn reference_system(&self, srid: i32) -> Option<pg::extensions::postgis::UserSystem> {
        let systems = &self.extension(pg::extensions::postgis::NAME)?.script_extension()?.reference_systems;
        let system = &systems[systems.binary_search_by_key(&srid, |system| system.srid).ok()?];
        Some(pg::extensions::postgis::UserSystem {
            epsg_code: system.epsg_code,
            proj_text: system.proj_text.clone(),
            has_wkt: system.has_wkt,
        })
    }

    fn family(&self, table: u32) -> Vec<u32> {
        self.family_of(table)
    }

    fn schema(&self, oid: u32) -> Option<Arc<Schema>> {
        if oid == oids::PUBLIC_NAMESPACE && self.initial_schema_record().is_some() {
            return self.initial_schema().map(|name| Arc::new(Schema { oid, name: name.to_owned() }));
        }
        if let Some(schema) = builtin::schema(oid) {
            return Some(schema);
        }

        if self.object(oid).is_some_and(|object| object.kind == ObjectKind::Schema) {
            return self.definition(oid)?.get(oid).cloned();
        }

        let name = match self.schema_name(oid) {
            Some(name) => name.to_owned(),
            None if oid == pg::oids::NEW_TEMPORARY_TOAST_SCHEMA => {
                toast::temporary_schema(self.temporary_schema_name(pg::oids::NEW_TEMPORARY_SCHEMA)?)
            }
            None => return None,
        };
        Some(Arc::new(Schema { oid, name }))
    }

    fn schema_named(&self, name: &str) -> Option<Arc<Schema>> {
        let oid = match CatalogSnapshot::schema(self, name) {
            Some(_) => oids::schema_of(self, name),
            None if self.initial_schema() == Some(name) => oids::PUBLIC_NAMESPACE,
            None if let Some(oid) = self.temporary_schema_oid(name) => oid,
            None if let Some(alias) = self.alias_schema_named(name) => return Some(alias),
            None => builtin::schema_named(name)?.oid,
        };
        Catalog::schema(self, oid).filter(|schema| schema.name == name)
    }

    fn type_of(&self, oid: u32) -> Option<Arc<Type>> {
        builtin::type_of(oid).or_else(|| {
            let outline = self.owner_of(oid).and_then(|id| self.view_outline(id));
            outline.or_else(|| self.definition(oid))?.get(oid).cloned()
        })
    }

    /// Only one of two linked operators records the link, so the other one's is added here.
    fn operator(&self, oid: u32) -> Option<Arc<Operator>> {
        let Some(id) = self.owner_of(oid) else { return builtin::operator(oid) };
        let mut operator: Arc<Operator> = self.definition(oid)?.get(oid).cloned()?;

        let partners = self.users_of(id).filter(|user| user.kind == ObjectKind::Operator).map(|user| user.id);
        for partner in
            partners.filter(|id| !self.is_hidden_by_loading(*id)).filter_map(|id| self.visible_definition(id))
        {
            for other in partner.all::<Operator>() {
                if other.commutator == oid && operator.commutator == 0 {
                    Arc::make_mut(&mut operator).commutator = other.oid;
                }
                if other.negator == oid && operator.negator == 0 {
                    Arc::make_mut(&mut operator).negator = other.oid;
                }
            }
        }
        Some(operator)
    }

    fn rules(&self, relation: u32) -> Vec<Arc<Rule>> {
        let fires = |id: &u32| {
            let state = self.object(*id).map_or("D", |rule| self.rule_state(rule));
            matches!((state, self.searched().actor.replica), ("A", _) | ("O", false) | ("R", true))
        };
        let ids = self.ids_for(Key::Relation(PG_REWRITE, relation)).into_iter().filter(fires);
        let rules = ids.filter_map(|id| self.visible_definition(id)?.first::<Rule>().cloned());
        let mut rules = Vec::from_iter(rules.filter(|rule| rule.relation == relation));
        rules.sort_by(|a, b| a.name.cmp(&b.name));
        rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of system views whose rows the executor supplies.
    const WITHOUT_QUERY: usize = 36;

    #[test]
    fn every_system_view_gives_its_columns() {
        let catalog = CatalogSnapshot::default().shared();
        let session = pg::SessionSnapshot::default();
        let views = pg::relations::all().iter().filter(|relation| relation.is_view);
        let queries = Vec::from_iter(
            views.clone().filter_map(|view| Some((view, catalog.relation(view.oid)?.view.clone()?.query))),
        );
        assert_eq!(views.count() - queries.len(), WITHOUT_QUERY);

        for (view, sql) in queries {
            let query =
                analyzer::Analyzer::new(&catalog, &session).stored(&sql, |analyzer| analyzer.statement(sql.node()?));
            let query = query.unwrap_or_else(|error| panic!("{}: {error:?}", view.name));
            let columns = query.targets.iter().filter(|target| !target.junk);
            assert_eq!(
                Vec::from_iter(columns.map(|target| (target.name.as_str(), target.expr.ty))),
                view.columns,
                "{}",
                view.name
            );
        }
    }
}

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

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use pg::{
    ObjectKind,
    catalog::{
        Catalog, Collation, Definition, Key, Operator, PG_AGGREGATE, PG_AMOP, PG_AMPROC, PG_CAST, PG_CLASS,
        PG_COLLATION, PG_NAMESPACE, PG_OPCLASS, PG_OPERATOR, PG_OPFAMILY, PG_PROC, PG_REWRITE, PG_STATISTIC_EXT,
        PG_TRIGGER, PG_TS_CONFIG, PG_TS_DICT, PG_TS_TEMPLATE, PG_TYPE, Rule, Schema, Trigger, Type, aliases, builtin,
    },
    oids::{FLAREDB, definer_of_type, id_of, object_of, table_of},
    partition::PartitionBounds,
};

use crate::{
    CatalogSnapshot, Object, annotation::AnnotationKind, descriptor::TEMPORARY, oids,
    snapshot::directory::DirectoryKey, toast,
};

/// How many triggers have their oids in the range of one trigger: itself and its first copies on partitions. Each takes
/// two oids, the second for its constraint.
const NEAR_TRIGGERS: usize = 500;
/// The first oid for the further copies of all triggers. It lies between those of functions and of temporary schemas.
const FIRST_DISTANT_TRIGGER: u32 = 3_100_000_000;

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

    /// Returns the functions of the extension `unaccent`, if `class` is that of the dictionary or the template that
    /// come with one of them.
    fn extension_dictionaries(&self, class: u32) -> impl Iterator<Item = u32> {
        let ids = matches!(class, PG_TS_DICT | PG_TS_TEMPLATE).then(|| self.candidates("unaccent"));
        ids.into_iter().flatten().filter(|id| self.object(*id).is_some_and(|object| object.extension.is_some()))
    }

    /// Returns a trigger and its copies on the partitions of its table, each with the oid of the trigger that it is a
    /// copy of, or 0.
    pub fn with_trigger_copies(&self, trigger: &Trigger) -> Vec<(Trigger, u32)> {
        let table = id_of(trigger.relation).filter(|_| trigger.has(Trigger::ROW));
        let tables = table.map(|id| self.with_partitions(id)).unwrap_or_default();

        let distant = if tables.len() > NEAR_TRIGGERS {
            self.distant_triggers()
                .find(|(id, _)| object_of(trigger.oid) == Some(*id))
                .map_or(0, |(_, range)| range.start)
        } else {
            0
        };
        let oid_at = |at: usize| match at.checked_sub(NEAR_TRIGGERS) {
            None => trigger.oid + 2 * at as u32,
            Some(at) => distant + 2 * at as u32,
        };

        let positions = BTreeMap::from_iter(tables.iter().enumerate().map(|(at, table)| (table.id, at)));
        let copies = tables.iter().enumerate().skip(1).map(|(at, partition)| {
            let parent = partition.family.parents.iter().find_map(|id| positions.get(id).copied());
            let mut copy = Trigger { oid: oid_at(at), relation: oids::of(partition.id), ..trigger.clone() };
            copy.enabled = trigger.enabled_in_partitions;
            if let Some(constraint) = &mut copy.constraint {
                constraint.oid = oid_at(at) + 1;
            }
            (copy, oid_at(parent.unwrap_or(0)))
        });
        std::iter::once((trigger.clone(), 0)).chain(copies).collect()
    }

    /// Returns the id of each trigger on a table, and the oids for those of its copies that do not fit its own range.
    fn distant_triggers(&self) -> impl Iterator<Item = (u32, Range<u32>)> {
        let triggers = self.of_kind(ObjectKind::Trigger).filter_map(|trigger| Some((trigger.id, trigger.rule_of?)));
        triggers.scan(FIRST_DISTANT_TRIGGER, |next, (id, table)| {
            let first = *next;
            *next += 2 * self.with_partitions(table).len().saturating_sub(NEAR_TRIGGERS) as u32;
            Some((id, first..*next))
        })
    }

    /// Looks up a trigger, or a copy of one on a partition.
    pub fn trigger_with_oid(&self, oid: u32) -> Option<Trigger> {
        let mut distant = (oid >= FIRST_DISTANT_TRIGGER).then(|| self.distant_triggers()).into_iter().flatten();
        let id = object_of(oid).or_else(|| distant.find(|(_, range)| range.contains(&oid)).map(|(id, _)| id))?;
        let copies = self.with_trigger_copies(self.definition(oids::view(id))?.first::<Trigger>()?);
        copies.into_iter().map(|(copy, _)| copy).find(|copy| copy.oid == oid)
    }

    /// Returns the name of a schema that may have members.
    fn schema_name(&self, oid: u32) -> Option<&str> {
        let own_temporary = &*self.searched().temporary;
        match oids::namespace_name(oid) {
            Some(name) => Some(name),
            None if oid == oids::PUBLIC_NAMESPACE => self.initial_schema(),
            None if let Some(id) = object_of(oid) => {
                self.object(id).filter(|object| object.kind == ObjectKind::Schema).map(|schema| schema.name.as_str())
            }
            None if !own_temporary.is_empty() && oids::temporary(own_temporary) == oid => Some(own_temporary),
            None => {
                let id = self.directory.ids_for_key(DirectoryKey::Temporary(oid)).next()?;
                let of_table = self.by_id(id).map(|table| &table.schema);
                let of_sequence = || self.sequence(id).map(|sequence| &sequence.schema);
                of_table.or_else(of_sequence).or_else(|| Some(&self.object(id)?.schema)).map(String::as_str)
            }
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
            return Vec::from_iter(table.trim_end_matches("_index").parse().ok().and_then(id_of));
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

    /// Returns the name of the temporary schema whose TOAST tables are in the schema with this oid.
    fn temporary_of_toast(&self, oid: u32) -> Option<&str> {
        let distance = oids::temporary_toast("") - oids::temporary("");
        self.schema_name(oid.checked_sub(distance)?).filter(|name| name.starts_with(TEMPORARY))
    }

    fn is_toast_schema(&self, oid: u32) -> bool {
        oid == oids::TOAST_NAMESPACE || self.temporary_of_toast(oid).is_some()
    }

    fn ids_for(&self, key: Key<'_>) -> Vec<u32> {
        let classes = || self.ids_of_kinds(&[ObjectKind::OperatorFamily, ObjectKind::OperatorClass]);
        let definers = |types: &[u32]| {
            let is_type = |id: &u32| self.object(*id).is_some_and(|object| object.kind == ObjectKind::Type);
            Vec::from_iter(types.iter().filter_map(|oid| definer_of_type(*oid)).filter(is_type))
        };

        let mut ids = match key {
            Key::Name(class, namespace, name) => self.ids_for_name(class, namespace, name),
            Key::Relation(class, oid) => {
                let users = object_of(oid).or(id_of(oid)).into_iter().flat_map(|id| self.attached_to(id));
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
        let id = match (object_of(oid), table_of(oid)) {
            (Some(id), _) => self.object(id)?.id,
            (_, Some(id)) => self.table_with_id(id).map(|table| table.id).or_else(|| Some(self.sequence(id)?.id))?,
            _ => return (oid > FLAREDB).then(relation::cluster_views),
        };
        self.visible_definition(id)
    }

    fn definitions(&self, key: Key<'_>) -> Vec<Arc<Definition>> {
        let load = |id: u32| match key {
            Key::Name(PG_TYPE, ..) | Key::All(PG_TYPE) => self.view_outline(id).or_else(|| self.visible_definition(id)),
            _ => self.visible_definition(id),
        };
        match key {
            Key::Name(_, FLAREDB, _) => vec![relation::cluster_views()],
            _ => self.ids_for(key).into_iter().filter(|id| !self.is_later_than_loading(*id)).filter_map(load).collect(),
        }
    }

    fn check_definitions(&self, key: Key<'_>) -> pg::Result<()> {
        let Key::Cast(source, target) = key else {
            return self.ids_for(key).into_iter().try_for_each(|id| self.check_readable(id));
        };
        // The types of a cast that cannot be read are unknown, but it depends on those that are user-defined.
        let users = [source, target].into_iter().filter_map(definer_of_type).flat_map(|id| self.attached_to(id));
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

        let name = match aliases::object_of(oid) {
            Some(id) => aliases::schema_name(id),
            None if object_of(oid).is_some() => return self.definition(oid)?.get(oid).cloned(),
            None if let Some(name) = self.schema_name(oid) => name.to_owned(),
            None => toast::temporary_schema(self.temporary_of_toast(oid)?),
        };
        Some(Arc::new(Schema { oid, name }))
    }

    fn schema_named(&self, name: &str) -> Option<Arc<Schema>> {
        let oid = match CatalogSnapshot::schema(self, name) {
            Some(_) => oids::schema_of(self, name),
            None if self.initial_schema() == Some(name) => oids::PUBLIC_NAMESPACE,
            None if name.starts_with(TEMPORARY) => oids::temporary(name),
            None if name.starts_with("pg_toast_temp_") => oids::temporary_toast(name),
            None if let Some(id) = aliases::id_of_schema(name) => aliases::namespace_oid(id),
            None => builtin::schema_named(name)?.oid,
        };
        Catalog::schema(self, oid).filter(|schema| schema.name == name)
    }

    fn type_of(&self, oid: u32) -> Option<Arc<Type>> {
        builtin::type_of(oid).or_else(|| {
            let outline = object_of(oid).and_then(|id| self.view_outline(id));
            outline.or_else(|| self.definition(oid))?.get(oid).cloned()
        })
    }

    /// Only the younger of two linked operators records the link, so the older one's is added here.
    fn operator(&self, oid: u32) -> Option<Arc<Operator>> {
        let Some(id) = object_of(oid) else { return builtin::operator(oid) };
        let mut operator: Arc<Operator> = self.definition(oid)?.get(oid).cloned()?;

        let partners = self.users_of(id).filter(|user| user.kind == ObjectKind::Operator).map(|user| user.id);
        for partner in
            partners.filter(|id| !self.is_later_than_loading(*id)).filter_map(|id| self.visible_definition(id))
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

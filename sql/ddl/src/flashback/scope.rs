//! Decides which tables, sequences and objects go back. Pure logic, without I/O.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot, Object,
    access::Securable,
    dependency,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, sql_error},
    name::quoted,
};
use pg::ObjectKind;

use crate::{database::database_copy::is_copied, report};

/// Returns the kind and the name of a table, sequence or object, such as `table item`.
pub(super) fn describe(catalog: &CatalogSnapshot, id: u32) -> Option<String> {
    Some(catalog.described(*catalog.addresses(id).unwrap_or_default().first()?))
}

/// Like [`describe`], for a message that needs some text.
pub(super) fn name_of(catalog: &CatalogSnapshot, id: u32) -> String {
    describe(catalog, id).unwrap_or_else(|| format!("object {id}"))
}

/// Adds the hint that the table `id` would have to go back too.
pub(super) fn with_companion_hint(error: SqlError, catalog: &CatalogSnapshot, id: u32) -> SqlError {
    let Some(root) = catalog.upwards(id).last() else { return error };
    let name = format!("{}.{}", quoted(&root.schema), quoted(&root.name));
    error.with_hint(format!("Name {name} in the same statement, so that it goes back too."))
}

/// Returns the ids of all that a catalog has, but for subscriptions and what is temporary.
pub(super) fn permanent_ids(catalog: &CatalogSnapshot) -> impl Iterator<Item = u32> {
    let tables = catalog.tables().filter(|table| !table.is_temporary()).map(|table| table.id);
    let sequences = catalog.sequences().filter(|it| !it.schema.starts_with(TEMPORARY)).map(|sequence| sequence.id);
    let objects = catalog.objects().filter(|object| is_copied(object, catalog)).map(|object| object.id);
    tables.chain(sequences).chain(objects)
}

/// Returns the ids of the tables, sequences and objects that the definition of `id` needs.
pub(super) fn needed_by(catalog: &CatalogSnapshot, id: u32) -> BTreeSet<u32> {
    let mut oids = Vec::new();
    if let Some(table) = catalog.by_id(id) {
        oids.extend(table.referenced_ids(catalog).chain(table.family.parents.iter().copied()));
        oids.extend(table.foreign_keys.iter().map(|key| key.parent));
    }
    oids.extend(catalog.sequence(id).and_then(|sequence| sequence.owner).map(|owner| owner.table));
    if let Some(object) = catalog.object(id) {
        oids.extend(object.referenced_ids().chain(object.extension).chain(object.script_members()));
        if object.kind == ObjectKind::Extension {
            oids.extend(catalog.ids_in_extension(id));
        }
    }
    oids.into_iter().filter_map(|oid| catalog.owner_of(oid)).filter(|needed| *needed != id).collect()
}

/// Returns the ids of what has no life without `id`: its sequences, triggers, rules, comments and the like.
pub(super) fn parts_of(catalog: &CatalogSnapshot, id: u32) -> impl Iterator<Item = u32> {
    let is_view = catalog.object(id).is_some_and(|object| object.kind == ObjectKind::View);
    let is_of_view = move |user: &Object| {
        is_view
            && user.rule_of.is_none()
            && matches!(user.kind, ObjectKind::Trigger | ObjectKind::Rule | ObjectKind::Note)
    };
    let attached = catalog.users_of(id).filter(move |user| user.goes_with(id) || is_of_view(user));
    attached.map(|object| object.id).chain(catalog.owned_sequences(id).map(|sequence| sequence.id))
}

/// Returns the id of another object that has the name of `id` in `catalog`, and cannot stand beside it.
pub(super) fn rival_of(catalog: &CatalogSnapshot, id: u32) -> Option<(u32, String)> {
    let own = catalog.securable(id).filter(|_| catalog.has(id))?;
    let has_row_type = |id: u32| {
        let kind = catalog.object(id).map(|object| object.kind);
        catalog.by_id(id).is_some() || matches!(kind, Some(ObjectKind::View | ObjectKind::Type))
    };
    let arguments = |id: u32| pg::Catalog::function(catalog, id).map(|function| function.input_types.clone());

    if let Some(schema) = &own.schema {
        let table_names = catalog.by_id(id).into_iter().flat_map(|table| table.relation_names());
        let is_relation = catalog.relations_named(schema, &own.name).any(|other| other == id);
        for name in table_names.chain(is_relation.then_some(&own.name)) {
            if let Some(other) = catalog.relations_named(schema, name).find(|other| *other != id) {
                return Some((other, name.clone()));
            }
        }

        let has_name = |other: &Securable| other.schema == own.schema && other.name == own.name;
        let mut namesakes = catalog.ids_named(schema, &own.name).filter(|other| *other != id && has_row_type(*other));
        if let Some(other) = namesakes.find(|other| catalog.securable(*other).as_ref().is_some_and(has_name))
            && has_row_type(id)
        {
            return Some((other, own.name));
        }
    }

    let object = catalog.object(id).filter(|object| object.kind != ObjectKind::Operator)?;
    let is_overloaded = object.kind.is_class_or_family();
    let rival =
        catalog.namesakes(object).find(|other| *other != id && arguments(*other) == arguments(id) && !is_overloaded);
    Some((rival?, own.name))
}

/// Collects the scope of a flashback of some relations.
pub(super) struct ScopeBuilder<'a> {
    pub past: &'a CatalogSnapshot,
    pub today: &'a CatalogSnapshot,
    /// Tells whether the user may bring the dropped object with this id back.
    pub may_take: &'a dyn Fn(u32) -> bool,
    pub ids: BTreeSet<u32>,
    pub notices: Vec<SqlError>,
}

impl ScopeBuilder<'_> {
    /// Adds the relations `roots` with their descendants of both times, what they need of the dropped things, and what
    /// could not outlive them. Fails with 2BP01 if they need a dropped table.
    pub fn add_relations(&mut self, roots: &[u32]) -> SqlResult<()> {
        let mut next = roots.to_vec();
        let mut relations = BTreeSet::new();
        while let Some(id) = next.pop() {
            if relations.insert(id) {
                let tables = [self.past, self.today].into_iter().flat_map(|catalog| catalog.descendants(id));
                next.extend(tables.filter(|table| !table.is_temporary()).map(|table| table.id));
            }
        }

        self.ids = self.with_needs(relations)?;
        self.add_lost_dependents();
        Ok(())
    }

    /// Adds all of both times, but for publications: they say who sees what. A member goes back only with its table.
    pub fn add_database(&mut self) {
        for id in Vec::from_iter(permanent_ids(self.past).chain(permanent_ids(self.today))) {
            let object = self.today.object(id).or(self.past.object(id));
            let goes_back = object.is_none_or(|object| match object.kind {
                ObjectKind::Publication => false,
                ObjectKind::PublishedTable => object.tables.iter().all(|table| self.goes_back_with(id, *table)),
                ObjectKind::PublishedSchema => self.today.has(id) && self.has_new_schema(id),
                _ => true,
            });
            self.ids.extend(goes_back.then_some(id));
        }
    }

    fn has_new_schema(&self, member: u32) -> bool {
        let is_schema = |id: &u32| self.today.object(*id).is_some_and(|object| object.kind == ObjectKind::Schema);
        needed_by(self.today, member).into_iter().filter(is_schema).any(|schema| !self.past.has(schema))
    }

    fn is_dropped(&self, id: u32) -> bool {
        !self.today.has(id) && !self.ids.contains(&id)
    }

    /// Returns `ids` with their parts, and with the dropped things that they need.
    fn with_needs(&self, mut ids: BTreeSet<u32>) -> SqlResult<BTreeSet<u32>> {
        let mut next = Vec::from_iter(ids.iter().copied());
        while let Some(id) = next.pop() {
            let mut found = Vec::from_iter(parts_of(self.past, id).chain(parts_of(self.today, id)));
            found.retain(|part| self.goes_back_with(*part, id));
            found.extend(self.dropped_schema_of(id)?);

            for needed in needed_by(self.past, id).into_iter().filter(|it| self.is_dropped(*it) && !ids.contains(it)) {
                if self.past.by_id(needed).is_some_and(|table| table.family.materialized.is_none()) {
                    let [user, needed_name] = [id, needed].map(|id| name_of(self.past, id));
                    let error =
                        sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{user} needs {needed_name}, which was dropped");
                    return Err(with_companion_hint(error, self.past, needed));
                }
                found.push(needed);
            }
            next.extend(found.into_iter().filter(|id| ids.insert(*id)));
        }
        Ok(ids)
    }

    /// Whether a table is published is a question of who sees it. So that stays as it is, unless the table was dropped.
    fn goes_back_with(&self, part: u32, table: u32) -> bool {
        let object = self.past.object(part).or(self.today.object(part));
        let Some(member) = object.filter(|object| object.kind == ObjectKind::PublishedTable) else { return true };
        if self.today.has(table) {
            return !self.past.has(table);
        }

        let mut publications = member.objects.iter().filter_map(|id| self.today.object(*id));
        let publication =
            publications.find(|it| it.kind == ObjectKind::Publication).and_then(|it| Securable::object(it));
        publication.is_some_and(|publication| self.today.check_owner(&publication).is_ok())
    }

    /// Returns the ids of the records that bring the schema of `id` back, if today's catalog lacks it. Fails with 55000
    /// if it was renamed.
    fn dropped_schema_of(&self, id: u32) -> SqlResult<Vec<u32>> {
        let schema = self.past.securable(id).and_then(|object| object.schema);
        let Some(name) = schema.filter(|name| self.past.has_schema(name) && !self.today.has_schema(name)) else {
            return Ok(Vec::new());
        };

        let (ids, new_name) = match self.past.schema(&name) {
            Some(schema) => (vec![schema.id], self.today.object(schema.id).map(|today| today.name.as_str())),
            None => {
                let records = [self.past, self.today].into_iter().filter_map(CatalogSnapshot::initial_schema_record);
                (records.map(|record| record.id).collect(), self.today.initial_schema())
            }
        };
        match new_name {
            None => Ok(ids),
            Some(new_name) => Err(report::wrong_state_error(format!("schema \"{name}\" is now called \"{new_name}\""))
                .with_hint("Give it its old name first, or use FLASHBACK DATABASE.")),
        }
    }

    /// Adds the dropped views, functions and the like that depended on a table or a column which today's catalog lacks.
    fn add_lost_dependents(&mut self) {
        let mut next = Vec::from_iter(self.ids.iter().copied());
        let mut seen = self.ids.clone();
        while let Some(id) = next.pop() {
            for user in self.past.users_of(id).filter(|user| !self.today.has(user.id) && is_copied(user, self.past)) {
                // A materialized view depends through its query.
                let dependent = user.rule_of.filter(|_| user.kind == ObjectKind::Query).unwrap_or(user.id);
                let stands_alone = self.past.securable(dependent).is_some();
                if !stands_alone || self.ids.contains(&dependent) || !self.has_lost_its_base(user.id) {
                    continue;
                }

                match self.with_needs(BTreeSet::from([dependent])).and_then(|ids| self.check_free(ids)) {
                    Ok(ids) => {
                        next.extend(ids.iter().filter(|id| !self.ids.contains(id)));
                        self.ids.extend(ids);
                    }
                    Err(obstacle) if seen.insert(dependent) => {
                        let warning = report::warning(format!("{} does not come back", name_of(self.past, dependent)));
                        self.notices.push(warning.with_detail(format!("The reason: {}.", obstacle.message)));
                    }
                    Err(_) => {}
                }
            }
        }
    }

    fn has_lost_its_base(&self, id: u32) -> bool {
        dependency::of(self.past, [id]).iter().any(|row| {
            let is_in_scope = self.past.owner_of(row.referenced.oid).is_some_and(|base| self.ids.contains(&base));
            is_in_scope && self.today.entity(row.referenced).is_none()
        })
    }

    /// Returns `ids`, unless the user may not bring one of them back, or its name is taken.
    fn check_free(&self, ids: BTreeSet<u32>) -> SqlResult<BTreeSet<u32>> {
        let mut trial = self.today.clone();
        for id in ids.iter().copied().filter(|id| !self.today.has(*id)) {
            if !(self.may_take)(id) {
                return Err(SqlError::internal(format!("another role owns {}", name_of(self.past, id))));
            }
            super::plan::copy_descriptor(self.past, id, &mut trial);
            if let Some((_, name)) = rival_of(&trial, id).filter(|(rival, _)| !self.ids.contains(rival)) {
                return Err(catalog::store::duplicate_relation(&name));
            }
        }
        Ok(ids)
    }
}

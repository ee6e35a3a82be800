//! Gives the objects of a copied database new ids.
//!
//! Object ids are unique across all databases, and oids are derived from them. So each copied object gets a new id, in
//! the old order. Oids within stored values of user-defined types are renumbered too.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, ObjectDescriptor, SequenceDescriptor, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    error::{SqlError, SqlResult, SqlState},
    role::protection::Protection,
    types::{ColumnType, Datum, PgType},
};
use gateway::Gateway;
use pg::{ObjectKind, oids};

use super::roles::RoleMapping;
use crate::table::rewrite::Source;

/// Maps each object id of the original database to the id of its copy.
pub(super) struct ObjectIdMap(BTreeMap<u32, u32>);

impl ObjectIdMap {
    pub async fn new(gateway: &Gateway, original: &CatalogSnapshot) -> SqlResult<Self> {
        let tables = original.tables().flat_map(|table| table.member_ids().chain([table.id]));
        let policies = original.tables().flat_map(|table| original.policies_of(table.id)).map(|policy| policy.id);
        let sequences = original.sequences().map(|sequence| sequence.id);
        let objects = original.objects().filter(|object| object.kind != ObjectKind::Database).map(|object| object.id);
        let old = BTreeSet::from_iter(tables.chain(policies).chain(sequences).chain(objects));
        let first = if old.is_empty() { 0 } else { gateway.new_ids(old.len() as u32).await? };
        Ok(ObjectIdMap(old.into_iter().zip(first..).collect()))
    }

    pub fn id(&self, id: u32) -> u32 {
        self.0.get(&id).copied().unwrap_or(id)
    }

    fn renumber<'a>(&self, ids: impl IntoIterator<Item = &'a mut u32>) {
        ids.into_iter().for_each(|id| *id = self.id(*id));
    }

    pub fn oid(&self, oid: u32) -> u32 {
        match (oids::object_of(oid), oids::table_of(oid)) {
            (Some(id), _) => oid - oids::oid_of_relation(id) + oids::oid_of_relation(self.id(id)),
            (_, Some(id)) => oid - oids::oid_of(id) + oids::oid_of(self.id(id)),
            (None, None) => oid,
        }
    }

    /// Maps an oid in decimal text to the oid of the copied object. Any other text is returned unchanged.
    fn map_oid_text(&self, text: &str) -> String {
        text.parse().map_or_else(|_| text.to_owned(), |oid| self.oid(oid).to_string())
    }

    fn renumber_column_type(&self, column_type: &mut ColumnType) {
        if let PgType::Other(oid) = &mut column_type.pg_type {
            *oid = self.oid(*oid);
        }
    }

    pub fn object(&self, mut object: ObjectDescriptor) -> ObjectDescriptor {
        self.renumber(object.tables.iter_mut().chain(&mut object.objects).chain(&mut object.rule_of));
        self.renumber(object.extension.iter_mut().chain([&mut object.id]));
        for text in &mut object.statements {
            *text = pg::aliases::renumber(text, |id| self.id(id));
        }

        if let (ObjectKind::Note, [class, oid, column, _]) = (object.kind, &mut object.others[..]) {
            *oid = self.map_oid_text(oid);
            object.name = format!("{class}_{oid}_{column}");
        }
        object
    }

    pub fn sequence(&self, mut sequence: SequenceDescriptor) -> SequenceDescriptor {
        self.renumber(sequence.owner.iter_mut().map(|owner| &mut owner.table).chain([&mut sequence.id]));
        SequenceDescriptor { value_id: sequence.id, published: false, ..sequence }
    }

    pub fn table(&self, old: &TableDescriptor) -> TableDescriptor {
        let mut table = TableDescriptor { id: self.id(old.id), storage_id: self.id(old.id), ..old.clone() };
        for column in &mut table.columns {
            self.renumber(&mut column.sequence);
            self.renumber_column_type(&mut column.column_type);
        }
        for index in &mut table.expression_indexes {
            index.id = self.id(index.id);
            for key in &mut index.keys {
                self.renumber_column_type(&mut key.column_type);
            }
        }

        self.renumber(table.indexes.iter_mut().map(|index| &mut index.id));
        self.renumber(table.checks.iter_mut().map(|check| &mut check.id));
        self.renumber(table.foreign_keys.iter_mut().flat_map(|key| [&mut key.id, &mut key.parent, &mut key.index]));
        for (_, text) in table.texts_mut() {
            *text = pg::aliases::renumber(text, |id| self.id(id));
        }

        let family = &mut table.family;
        self.renumber(family.referrers.iter_mut().chain(&mut family.parents).chain(&mut family.children));
        self.renumber(&mut family.detach_pending);

        for kind in [
            AnnotationKind::Parameters,
            AnnotationKind::OperatorClasses,
            AnnotationKind::LocalCheck,
            AnnotationKind::IndexColumnNames,
        ] {
            // In another cluster, a new id may equal an old one. So all old entries go first.
            table.family.remove_annotations(kind, |_| true);
            for member in old.member_ids().chain([WHOLE]) {
                table.annotate(kind, self.id(member), old.annotation(kind, member).map(str::to_owned));
            }
        }

        table.family.renumber_annotations(AnnotationKind::IndexStatistics, |oid| self.oid(oid));
        table.family.remove_annotations(AnnotationKind::CollatorVersion, |_| true);
        table.annotate(AnnotationKind::Truncation, WHOLE, None);
        for kind in [
            AnnotationKind::FormerIndexChild,
            AnnotationKind::IncompleteIndex,
            AnnotationKind::InheritedIndex,
            AnnotationKind::Reference,
            AnnotationKind::RuleState,
        ] {
            table.family.renumber_annotations(kind, |part| self.id(part));
        }

        if let Some(mut links) = old.stored_index_links() {
            self.renumber(links.iter_mut().flat_map(|link| [&mut link.own, &mut link.above]));
            table.store_index_links(&links);
        }

        table.family.remove_annotations(AnnotationKind::PartitionConstraint, |_| true);
        for (key, id, name) in old.partition_constraints() {
            table.annotate(AnnotationKind::PartitionConstraint, self.id(key), Some(format!("{},{name}", self.id(id))));
        }

        for column in &old.columns {
            let collation = old.declared_collation(column).map(|oid| self.oid(oid).to_string());
            table.annotate(AnnotationKind::Collation, column.id, collation);
        }
        for kind in [AnnotationKind::ReplicaIdentity, AnnotationKind::Cluster, AnnotationKind::OfType] {
            table.annotate(kind, WHOLE, old.annotation(kind, WHOLE).map(|oid| self.map_oid_text(oid)));
        }
        table
    }

    pub fn protection(&self, mut protection: Protection) -> Protection {
        for policy in &mut protection.policies {
            self.renumber(policy.using.iter_mut().chain(&mut policy.check).chain([&mut policy.id]));
        }
        protection
    }

    /// Returns how to copy the column at position `at`: unchanged, or with the oids in its values renumbered.
    /// The conversion fails with 42704 for a `regrole` whose role this cluster lacks.
    pub fn source(self: &Arc<Self>, at: usize, from: ColumnType, to: ColumnType, roles: &RoleMapping<'_>) -> Source {
        // In another cluster, a type may get its old oid again while its parts do not.
        if oids::definer_of_type(from.pg_type.oid()).is_none() && !from.pg_type.is_named() {
            return Source::Column(at);
        }

        let renumbering = Arc::clone(self);
        let roles = roles.changed();
        let mapped = move |value: &Datum| match value {
            Datum::Oid(oid) => Ok(Datum::Oid(renumbering.oid(*oid))),
            Datum::Other(bytes) => {
                let mut bytes = bytes.to_vec();
                let missing = Cell::new(None);
                // The oids of roles lie below those of all other objects of users.
                let new_oid = |oid: u32| match roles.get(&oid) {
                    Some((_, Some(new))) => *new,
                    Some((name, None)) => {
                        missing.set(Some(name.clone()));
                        oid
                    }
                    None => renumbering.oid(oid),
                };

                pg::embedded_oids::renumber(to.pg_type.oid(), &mut bytes, &new_oid).ok_or_else(|| {
                    SqlError::unsupported(format!("a copy of a database with values of type {}", to.sql_name()))
                })?;
                if let Some(name) = missing.take() {
                    let message =
                        format!("role \"{name}\", which a stored value names, does not exist: create it first");
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                }
                Ok(Datum::Other(bytes.into()))
            }
            other => Ok(other.clone()),
        };
        Source::Mapped(at, Arc::new(mapped))
    }
}

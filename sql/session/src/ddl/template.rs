//! CREATE DATABASE … TEMPLATE (PostgreSQL manual, 23.3): a copy of all objects and rows of a database.
//!
//! Object ids are unique across all databases, and oids are derived from them. So each copied object gets a new id, in
//! the old order. Oids within stored values of user-defined types are renumbered too. The new database becomes visible
//! in one commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, Database, ObjectDescriptor, SequenceDescriptor, TableDescriptor,
    access::Securable,
    annotation::{AnnotationKind, WHOLE},
    database,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult},
    protection::{Protection, ProtectionChange},
    store,
    types::{ColumnType, Datum, PgType},
    user_types,
};
use pg::{ObjectKind, oids};

use super::{
    PendingDdl,
    rewrite::{Copier, Rewrite, Source},
};
use crate::{backend::Backend, gateway::Gateway};

/// Maps each object id of the template database to the id of its copy.
struct Renumbering(BTreeMap<u32, u32>);

impl Renumbering {
    async fn new(gateway: &Gateway, template: &CatalogSnapshot) -> SqlResult<Self> {
        let tables = template.tables().flat_map(|table| table.member_ids().chain([table.id]));
        let policies = template.tables().flat_map(|table| template.policies_of(table.id)).map(|policy| policy.id);
        let sequences = template.sequences().map(|sequence| sequence.id);
        let objects = template.objects().filter(|object| object.kind != ObjectKind::Database).map(|object| object.id);
        let old = BTreeSet::from_iter(tables.chain(policies).chain(sequences).chain(objects));
        let first = if old.is_empty() { 0 } else { gateway.new_ids(old.len() as u32).await? };
        Ok(Renumbering(old.into_iter().zip(first..).collect()))
    }

    fn id(&self, id: u32) -> u32 {
        self.0.get(&id).copied().unwrap_or(id)
    }

    fn renumber<'a>(&self, ids: impl IntoIterator<Item = &'a mut u32>) {
        ids.into_iter().for_each(|id| *id = self.id(*id));
    }

    fn oid(&self, oid: u32) -> u32 {
        match (oids::object_of(oid), oids::table_of(oid)) {
            (Some(id), _) => oid - oids::oid_of_relation(id) + oids::oid_of_relation(self.id(id)),
            (_, Some(id)) => oid - oids::oid_of(id) + oids::oid_of(self.id(id)),
            (None, None) => oid,
        }
    }

    /// Maps an oid in decimal text to the oid of the copied object. Any other text is returned unchanged.
    fn oid_in(&self, text: &str) -> String {
        text.parse().map_or_else(|_| text.to_owned(), |oid| self.oid(oid).to_string())
    }

    fn column_type(&self, column_type: &mut ColumnType) {
        if let PgType::Other(oid) = &mut column_type.pg_type {
            *oid = self.oid(*oid);
        }
    }

    fn object(&self, mut object: ObjectDescriptor) -> ObjectDescriptor {
        self.renumber(object.tables.iter_mut().chain(&mut object.objects).chain(&mut object.rule_of));
        self.renumber(object.extension.iter_mut().chain([&mut object.id]));
        object.statements.iter_mut().for_each(|text| *text = pg::aliases::renumber(text, |id| self.id(id)));
        if let (ObjectKind::Note, [class, oid, column, _]) = (object.kind, &mut object.others[..]) {
            *oid = self.oid_in(oid);
            object.name = format!("{class}_{oid}_{column}");
        }
        object
    }

    fn sequence(&self, mut sequence: SequenceDescriptor) -> SequenceDescriptor {
        self.renumber(sequence.owner.iter_mut().map(|owner| &mut owner.table).chain([&mut sequence.id]));
        SequenceDescriptor { value_id: sequence.id, published: false, ..sequence }
    }

    fn table(&self, old: &TableDescriptor) -> TableDescriptor {
        let mut table = TableDescriptor { id: self.id(old.id), storage_id: self.id(old.id), ..old.clone() };
        for column in &mut table.columns {
            column.missing = None;
            self.renumber(&mut column.sequence);
            self.column_type(&mut column.column_type);
        }
        for index in &mut table.expression_indexes {
            index.id = self.id(index.id);
            index.keys.iter_mut().for_each(|key| self.column_type(&mut key.column_type));
        }
        self.renumber(table.indexes.iter_mut().map(|index| &mut index.id));
        self.renumber(table.checks.iter_mut().map(|check| &mut check.id));
        self.renumber(table.foreign_keys.iter_mut().flat_map(|key| [&mut key.id, &mut key.parent, &mut key.index]));
        table.texts_mut().into_iter().for_each(|(_, text)| *text = pg::aliases::renumber(text, |id| self.id(id)));
        let family = &mut table.family;
        self.renumber(family.referrers.iter_mut().chain(&mut family.parents).chain(&mut family.children));
        self.renumber(&mut family.detach_pending);
        for topic in [
            AnnotationKind::Parameters,
            AnnotationKind::OperatorClasses,
            AnnotationKind::LocalCheck,
            AnnotationKind::IndexColumnNames,
        ] {
            for member in old.member_ids() {
                table.annotate(topic, member, None);
                table.annotate(topic, self.id(member), old.annotation(topic, member).map(str::to_owned));
            }
        }
        table.family.remove_annotations(AnnotationKind::CollatorVersion, |_| true);
        table.annotate(AnnotationKind::Truncation, WHOLE, None);
        for topic in [
            AnnotationKind::FormerIndexChild,
            AnnotationKind::IncompleteIndex,
            AnnotationKind::InheritedIndex,
            AnnotationKind::RuleState,
        ] {
            table.family.renumber_annotations(topic, |part| self.id(part));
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
        for topic in [AnnotationKind::ReplicaIdentity, AnnotationKind::Cluster, AnnotationKind::OfType] {
            table.annotate(topic, WHOLE, old.annotation(topic, WHOLE).map(|oid| self.oid_in(oid)));
        }
        table
    }

    fn protection(&self, mut protection: Protection) -> Protection {
        for policy in &mut protection.policies {
            self.renumber(policy.using.iter_mut().chain(&mut policy.check).chain([&mut policy.id]));
        }
        protection
    }

    /// Returns how to copy the column at position `at`: unchanged, or with the oids in its values renumbered.
    fn source(self: &Arc<Self>, at: usize, from: ColumnType, to: ColumnType) -> Source {
        if from == to && !from.pg_type.is_named() {
            return Source::Column(at);
        }
        let renumbering = Arc::clone(self);
        let mapped = move |value: &Datum| match value {
            Datum::Oid(oid) => Ok(Datum::Oid(renumbering.oid(*oid))),
            Datum::Other(bytes) => {
                let mut bytes = bytes.to_vec();
                pg::embedded_oids::renumber(from.pg_type.oid(), &mut bytes, &|oid| renumbering.oid(oid)).ok_or_else(
                    || SqlError::unsupported(format!("a template with values of type {}", to.sql_name())),
                )?;
                Ok(Datum::Other(bytes.into()))
            }
            other => Ok(other.clone()),
        };
        Source::Mapped(at, Arc::new(mapped))
    }
}

/// Copies the template database into the database `new`, which `pending` has created. `all` is the catalog of all
/// databases. The caller must make sure that no session is using the template.
pub async fn copy(
    (gateway, backend): (&Gateway, &Backend),
    pending: &mut PendingDdl,
    all: &CatalogSnapshot,
    (template, new): (&Database, &Database),
) -> SqlResult<()> {
    let (old, mut copy) = (all.of_database(template.id), all.of_database(new.id));
    pending.catalog.object(new.id).into_iter().for_each(|database| copy.put_object(Arc::clone(database)));
    old.tables().try_for_each(|table| table.check_collator_versions())?;
    let ids = Arc::new(Renumbering::new(gateway, &old).await?);
    let (reader, stored) = (gateway.client().begin().await?, |schema: &str| database::stored(new.id, schema));
    if !catalog::large_object::LargeObjects::new(reader.clone(), template.id).is_empty().await? {
        return Err(SqlError::unsupported("a template with large objects"));
    }
    let is_kept = |schema: &str| !schema.starts_with(TEMPORARY);
    for object in old.objects().filter(|object| object.kind != ObjectKind::Database && is_kept(&object.schema)) {
        let object = Arc::new(ids.object(ObjectDescriptor::clone(object)));
        pending.changes.namesakes.insert(object.id);
        pending
            .changes
            .put_objects
            .push(Arc::new(ObjectDescriptor { schema: stored(&object.schema), ..(*object).clone() }));
        copy.put_object(object);
    }
    // Adding a table to the catalog `copy` resolves the functions that its expressions call.
    old.tables().filter(|table| is_kept(&table.schema)).for_each(|table| copy.put(Arc::new(ids.table(table))));
    [&old, &copy].into_iter().for_each(user_types::learn);
    for sequence in old.sequences().filter(|sequence| is_kept(&sequence.schema)) {
        let value = store::sequence_value(&reader, sequence).await?;
        let sequence =
            Arc::new(SequenceDescriptor { schema: stored(&sequence.schema), ..ids.sequence((**sequence).clone()) });
        store::set_value(gateway.client(), &sequence, value.last, value.called).await?;
        pending.changes.put_sequences.push(sequence);
    }
    for table in Vec::from_iter(old.tables().filter(|table| is_kept(&table.schema))) {
        let made = copy.by_id(ids.id(table.id)).ok_or_else(|| SqlError::internal("a copied table is missing"))?;
        let source = |at: usize| ids.source(at, table.columns[at].column_type, made.columns[at].column_type);
        let sources = (0..table.columns.len()).map(source).collect();
        let rewrite = Rewrite { new: (**made).clone(), sources, checks: Vec::new() };
        pending.unpublished.push(made.storage_id);
        pending.changes.expected.insert(table.id, table.version);
        pending.changes.put.push(Arc::new(TableDescriptor { schema: stored(&made.schema), ..(**made).clone() }));
        let settings = catalog::types::FormatSettings::default();
        Copier::new((gateway, backend), table, rewrite, settings.clone(), &settings).copy(&reader).await?;
    }
    for ((_, oid), protection) in all.protections().iter().filter(|((scope, _), _)| *scope == template.id) {
        let after = Some(Arc::new(ids.protection(Protection::clone(protection))));
        pending.changes.protections.insert((new.id, ids.oid(*oid)), ProtectionChange { before: None, after });
    }
    // The new database inherits the template's default privileges. They are stored with the database's own ACL, which
    // the loop above does not copy.
    let (defaults, own) = (all.protection(&Securable::database(template)).defaults.clone(), Securable::database(new));
    pending.protect(&own, Protection { defaults, ..Protection::clone(&pending.catalog.protection(&own)) });
    Ok(())
}

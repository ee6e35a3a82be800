//! ALTER SCHEMA … RENAME TO. Descriptors and stored statements contain schema names, so all affected ones get a new
//! version.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    Object, ObjectDescriptor, TableDescriptor,
    error::{SqlError, SqlResult},
    sequence::SequenceDescriptor,
};
use pg::{ObjectKind, catalog::Catalog};

use crate::PendingDdl;

/// Stores a schema under its new name. `names` is the catalog in which it already has that name.
pub(super) fn rename(pending: &mut PendingDdl, schema: &Object, names: &Arc<dyn Catalog>) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let analysed = pending.catalog.shared();
    let old = &before.object(schema.id).ok_or_else(|| SqlError::internal("a renamed schema has gone"))?.name;
    let renamed = |name: &String| if name == old { schema.name.clone() } else { name.clone() };

    let mut members = BTreeSet::from_iter(before.members_of(old).into_iter().chain([schema.id]));
    members.extend(before.objects().filter(|object| object.schema == *old).map(|object| object.id));
    // A statement may also name the type of a column or of a function's result, which its descriptor does not list.
    let affected = catalog::dependency::with_users(members.iter().copied(), &before);

    let mut objects = vec![Arc::clone(schema)];
    for object in before.objects().filter(|object| object.id != schema.id) {
        let is_generated = object.is_bindable() || object.kind == ObjectKind::Collation;
        let now = if is_generated && affected.contains(&object.id) {
            super::restated(object, super::stored_form(&*before.definition_of(object.id)?, &analysed, names)?)
        } else {
            ObjectDescriptor::clone(object)
        };
        let path = object.path.iter().map(renamed).collect();
        let now = ObjectDescriptor { schema: renamed(&object.schema), path, version: object.version, ..now };
        if now != **object {
            objects.push(Arc::new(ObjectDescriptor { version: object.version + 1, ..now }));
        }
    }

    for sequence in before.sequences().filter(|sequence| sequence.schema == *old) {
        let now =
            SequenceDescriptor { schema: schema.name.clone(), version: sequence.version + 1, ..(**sequence).clone() };
        pending.put_sequence(sequence, Arc::new(now));
    }
    pending.put_objects(objects);
    for table in before.tables().filter(|table| table.schema == *old) {
        pending.put(Arc::new(TableDescriptor {
            schema: schema.name.clone(),
            version: table.version + 1,
            ..TableDescriptor::clone(table)
        }));
    }

    let lost = |error: SqlError| SqlError::unsupported("RENAME of this schema").with_detail(error.message.clone());
    let moved = Arc::clone(&pending.catalog);
    for table in
        before.tables().filter(|table| table.expressions().next().is_some() || table.family.partitioned_by.is_some())
    {
        if let Some(now) = before.rebound_table(table.id, &moved).map_err(lost)?
            && moved.by_id(table.id).is_some_and(|current| **current != now)
        {
            pending.put(Arc::new(TableDescriptor { version: table.version + 1, ..now }));
        }
    }

    for id in affected.into_iter().filter(|id| pending.catalog.object(*id).is_some()) {
        pending.catalog.definition_of(id).map_err(lost)?;
    }
    Ok(())
}

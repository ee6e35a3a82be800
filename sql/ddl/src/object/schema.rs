//! ALTER SCHEMA … RENAME TO. Descriptors and stored statements contain schema names, so all affected ones get a new
//! version.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    Object, ObjectDescriptor, TableDescriptor, analyzer_catalog,
    error::{SqlError, SqlResult},
    name::quoted,
    sequence::SequenceDescriptor,
};
use pg::qualifiers;

use crate::PendingDdl;

/// Renames a schema to an unused name. Fails with 0A000 if a definition that names the schema would become invalid.
pub fn rename(pending: &mut PendingDdl, schema: &Object, new: &str) -> SqlResult<()> {
    let (before, old) = (Arc::clone(&pending.catalog), schema.name.as_str());
    let named = (before.tables().map(|table| (&table.schema, &table.name)))
        .chain(before.sequences().map(|sequence| (&sequence.schema, &sequence.name)))
        .chain(before.objects().filter(|object| object.id != schema.id).map(|object| (&object.schema, &object.name)));
    let members = BTreeSet::from_iter(named.filter(|(schema, _)| *schema == old).map(|(_, name)| name.as_str()));
    let text = |text: &String| Ok(qualifiers::with_renamed(text, (old, new), &members)?);
    let name = |name: &String| if name == old { new.to_owned() } else { name.clone() };

    for known in before.sequences().filter(|sequence| sequence.schema == old) {
        let now = SequenceDescriptor { schema: new.to_owned(), version: known.version + 1, ..(**known).clone() };
        pending.put_sequence(known, Arc::new(now));
    }
    let mut objects = Vec::new();
    for known in before.objects() {
        let statements = known.statements.iter().map(text).collect::<SqlResult<_>>()?;
        let (path, schema_name) = (known.path.iter().map(name).collect(), name(&known.schema));
        let mut now = ObjectDescriptor { schema: schema_name, statements, path, ..(**known).clone() };
        if known.id == schema.id {
            now.statements.retain(|text| pg::definitions::is_comment(text));
            now.statements.insert(0, format!("CREATE SCHEMA {}", quoted(new)));
            now.name = new.to_owned();
        }
        if now != **known {
            objects.push(Arc::new(ObjectDescriptor { version: known.version + 1, ..now }));
        }
    }
    pending.put_objects(objects.iter().cloned());
    let mut tables = Vec::new();
    for known in before.tables() {
        let mut now = TableDescriptor { schema: name(&known.schema), ..TableDescriptor::clone(known) };
        now.texts_mut()
            .into_iter()
            .try_for_each(|(_, stored_text)| text(stored_text).map(|changed| *stored_text = changed))?;
        if now.schema != known.schema || !now.expressions().eq(known.expressions()) {
            pending.put(Arc::new(TableDescriptor { version: known.version + 1, ..now }));
            tables.push(known.id);
        }
    }

    let now = &pending.catalog;
    let lost = |error: SqlError| SqlError::unsupported("RENAME of this schema").with_detail(error.message.clone());
    analyzer_catalog::groups(objects.iter().map(|object| object.id), now).map_err(lost)?;
    tables
        .iter()
        .filter_map(|id| now.by_id(*id))
        .try_for_each(|table| analyzer_catalog::of_table(table, now).map(drop))
        .map_err(lost)
}

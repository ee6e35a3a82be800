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
    let relation_names = (before.tables().map(|table| (&table.schema, &table.name)))
        .chain(before.sequences().map(|sequence| (&sequence.schema, &sequence.name)))
        .chain(before.objects().filter(|object| object.id != schema.id).map(|object| (&object.schema, &object.name)));
    let members =
        BTreeSet::from_iter(relation_names.filter(|(schema, _)| *schema == old).map(|(_, name)| name.as_str()));
    let text = |text: &String| Ok(qualifiers::with_renamed(text, old, new, &members)?);
    let name = |name: &String| if name == old { new.to_owned() } else { name.clone() };

    for sequence in before.sequences().filter(|sequence| sequence.schema == old) {
        let now = SequenceDescriptor { schema: new.to_owned(), version: sequence.version + 1, ..(**sequence).clone() };
        pending.put_sequence(sequence, Arc::new(now));
    }
    let mut objects = Vec::new();
    for object in before.objects() {
        let statements = object.statements.iter().map(text).collect::<SqlResult<_>>()?;
        let (path, schema_name) = (object.path.iter().map(name).collect(), name(&object.schema));
        let mut now = ObjectDescriptor { schema: schema_name, statements, path, ..(**object).clone() };
        if object.id == schema.id {
            now.statements.retain(|text| pg::definitions::is_comment(text));
            now.statements.insert(0, format!("CREATE SCHEMA {}", quoted(new)));
            now.name = new.to_owned();
        }
        if now != **object {
            objects.push(Arc::new(ObjectDescriptor { version: object.version + 1, ..now }));
        }
    }
    pending.put_objects(objects.iter().cloned());
    let mut tables = Vec::new();
    for table in before.tables() {
        let mut now = TableDescriptor { schema: name(&table.schema), ..TableDescriptor::clone(table) };
        now.texts_mut()
            .into_iter()
            .try_for_each(|(_, stored_text)| text(stored_text).map(|changed| *stored_text = changed))?;
        if now.schema != table.schema || !now.expressions().eq(table.expressions()) {
            pending.put(Arc::new(TableDescriptor { version: table.version + 1, ..now }));
            tables.push(table.id);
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

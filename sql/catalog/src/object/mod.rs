//! Objects that are neither tables nor sequences: schemas, views, types, functions, operators, triggers. Pure logic,
//! without I/O.
//!
//! A descriptor stores the SQL statements that define its object. The crate `pg` rebuilds the object from them on
//! demand.

mod parts;
pub mod properties;

use std::sync::Arc;

use bytes::Bytes;
use pg::{
    ObjectKind,
    catalog::{Part, PartOids},
};
use prost::Message;

use self::properties::{EventTrigger, Properties, Publication, PublishedTable, ScriptExtension};
use crate::{
    envelope::{corruption_error, record_of, versioned},
    error::SqlResult,
};

/// The stored definition of an object that is neither a table nor a sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectDescriptor {
    /// The object's oid. For a composite type it is that of its relation.
    pub id: u32,
    /// The kind of object.
    pub kind: ObjectKind,
    /// The schema. For a trigger it is the table's schema, and for a schema its own name.
    pub schema: String,
    /// The object's name, without its schema.
    pub name: String,
    /// The descriptor's version: 1 at creation, and incremented by each change.
    pub version: u64,
    /// The statements that define the object: the CREATE, followed by later statements such as ALTER or COMMENT.
    pub statements: Vec<String>,
    /// The search path at creation time. It is ignored if the object [is bound](Self::is_bindable).
    pub path: Vec<String>,
    /// The ids of the tables that the object depends on.
    pub tables: Vec<u32>,
    /// The ids of the other objects, such as types, functions and views, that this object depends on.
    pub objects: Vec<u32>,
    /// The names of objects created along with this one, such as a range's multirange or an operator's commutator.
    pub others: Vec<String>,
    /// For a rule or trigger on a table, the id of that table; `None` if it is on a view. For the stored query of a
    /// materialized view, the id of the materialized view.
    pub rule_of: Option<u32>,
    /// The id of the extension that created the object.
    pub extension: Option<u32>,
    /// The fields of an object that has no [SQL definition](ObjectKind::has_sql_definition).
    pub properties: Option<Properties>,
    /// The oids of the object's other catalog rows, such as its array type or its enum labels.
    pub parts: PartOids,
}

impl ObjectDescriptor {
    /// Creates version 1 of an object, defined by `statements` under the search path `path`.
    pub fn new(id: u32, object: pg::Object, statements: Vec<String>, path: Vec<String>) -> Self {
        let pg::Object { kind, schema, name, others, rule_of, tables, objects, parts } = object;
        ObjectDescriptor {
            id,
            kind,
            schema,
            name,
            version: 1,
            statements,
            path,
            tables,
            objects,
            others,
            rule_of,
            extension: None,
            properties: None,
            parts,
        }
    }
    /// Returns the oids of the object and of all its parts.
    pub fn oids(&self) -> impl Iterator<Item = u32> {
        let parts = self.parts.iter().map(|(_, oid)| oid).filter(|oid| *oid != self.id);
        std::iter::once(self.id).chain(parts)
    }
    /// Returns the oid of a part, or 0 (`InvalidOid`) if the object has no such part.
    pub fn part_oid(&self, part: &Part) -> u32 {
        self.parts.get(part).unwrap_or(0)
    }
    /// Creates version 1 of an object that has no SQL definition, is in no schema, and refers to no other object.
    pub fn with_properties(id: u32, kind: ObjectKind, name: String, properties: Option<Properties>) -> Self {
        let others = Vec::new();
        let tables = Vec::new();
        let objects = Vec::new();
        let parts = PartOids::default();
        let object = pg::Object { kind, schema: String::new(), name, others, rule_of: None, tables, objects, parts };
        ObjectDescriptor { properties, ..Self::new(id, object, Vec::new(), Vec::new()) }
    }
    /// Returns the next version of the descriptor, with other properties.
    pub fn changed(&self, properties: Properties) -> Self {
        ObjectDescriptor { properties: Some(properties), version: self.version + 1, ..self.clone() }
    }
    /// Returns the parameters of a publication; `None` for another kind of object.
    pub fn publication(&self) -> Option<&Publication> {
        if let Some(Properties::Publication(publication)) = &self.properties { Some(publication) } else { None }
    }
    /// Returns the column list and row filter of a table in a publication; `None` for another kind of object.
    pub fn published_table(&self) -> Option<&PublishedTable> {
        if let Some(Properties::PublishedTable(published_table)) = &self.properties {
            Some(published_table)
        } else {
            None
        }
    }
    /// Returns the fields of an event trigger; `None` for another kind of object.
    pub fn event_trigger(&self) -> Option<&EventTrigger> {
        if let Some(Properties::EventTrigger(event_trigger)) = &self.properties { Some(event_trigger) } else { None }
    }
    /// Returns the fields of an extension whose members ordinary statements have made; `None` for any other object.
    pub fn script_extension(&self) -> Option<&ScriptExtension> {
        if let Some(Properties::ScriptExtension(extension)) = &self.properties { Some(extension) } else { None }
    }
    /// Returns the ids of the members of an extension that is not built in.
    pub fn script_members(&self) -> impl Iterator<Item = u32> {
        self.script_extension().into_iter().flat_map(|extension| &extension.members).map(|member| member.id)
    }
    /// Creates version 1 of the [record of the initial schema](Self::is_initial_schema). An empty `name` means that the
    /// schema is dropped.
    pub fn initial_schema(id: u32, name: &str) -> Self {
        let record = Self::with_properties(id, ObjectKind::Schema, name.to_owned(), None);
        ObjectDescriptor { schema: name.to_owned(), ..record }
    }
    /// Returns the next version of the descriptor, with new statements.
    pub fn remade(&self, now: pg::Object, statements: Vec<String>) -> Object {
        let pg::Object { schema, name, others, tables, mut objects, parts, .. } = now;
        // The SQL analyser reports no dependencies on operators. Keep the old ones that the new statements still use.
        let referenced_ids = pg::aliases::ids(&statements.join("\n"));
        objects.extend(Vec::from_iter(
            self.objects.iter().filter(|id| referenced_ids.contains(id) && !objects.contains(id)),
        ));
        let version = self.version + 1;
        Arc::new(ObjectDescriptor { schema, name, others, tables, objects, parts, statements, version, ..self.clone() })
    }
    /// Returns true for the record which says that the schema with the oid 2200, at first `public`, was renamed or
    /// dropped.
    pub fn is_initial_schema(&self) -> bool {
        self.kind == ObjectKind::Schema && self.statements.is_empty()
    }
    /// Returns the ids of the tables, sequences and objects that the object names.
    pub fn referenced_ids(&self) -> impl Iterator<Item = u32> {
        self.tables.iter().chain(&self.objects).chain(&self.rule_of).copied()
    }
    /// The access method of an extension's operator class.
    pub fn access_method(&self) -> &str {
        let text = self.statements.first().map_or("", String::as_str);
        text.split_once(" USING ").and_then(|(_, rest)| rest.split_whitespace().next()).unwrap_or_default()
    }
    /// Returns true if the object is a part of `table`, such as its trigger, rule or comment.
    pub fn goes_with(&self, table: u32) -> bool {
        match self.kind {
            // For a trigger, check `rule_of`: the table that it was created on. `tables` would also match that table's
            // partitions.
            ObjectKind::Trigger if self.rule_of.is_some() => self.rule_of == Some(table),
            ObjectKind::Trigger | ObjectKind::Note | ObjectKind::PublishedTable => self.tables.contains(&table),
            ObjectKind::Statistics => self.tables.first() == Some(&table),
            ObjectKind::Rule | ObjectKind::Query | ObjectKind::Condition => self.rule_of == Some(table),
            _ => false,
        }
    }
}

/// A reference-counted object descriptor.
pub type Object = Arc<ObjectDescriptor>;

#[derive(Clone, PartialEq, Message)]
struct ObjectRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    kind: u32,
    #[prost(string, tag = "3")]
    schema: String,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(string, repeated, tag = "6")]
    statements: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    path: Vec<String>,
    #[prost(uint32, repeated, tag = "8")]
    tables: Vec<u32>,
    #[prost(uint32, repeated, tag = "9")]
    objects: Vec<u32>,
    #[prost(string, repeated, tag = "10")]
    others: Vec<String>,
    #[prost(uint32, optional, tag = "11")]
    rule_of: Option<u32>,
    #[prost(uint32, optional, tag = "12")]
    extension: Option<u32>,
    #[prost(oneof = "Properties", tags = "20, 21, 22, 38, 39")]
    properties: Option<Properties>,
    #[prost(message, repeated, tag = "13")]
    parts: Vec<parts::PartRecord>,
}

/// Records store a kind as its index in this array, so the order must not change.
const KINDS: &[ObjectKind] = &[
    ObjectKind::Schema,
    ObjectKind::View,
    ObjectKind::Type,
    ObjectKind::Function,
    ObjectKind::Trigger,
    ObjectKind::Note,
    ObjectKind::Rule,
    ObjectKind::Operator,
    ObjectKind::OperatorClass,
    ObjectKind::Extension,
    ObjectKind::Query,
    ObjectKind::Condition,
    ObjectKind::Collation,
    ObjectKind::Cast,
    ObjectKind::Statistics,
    ObjectKind::TextSearchConfiguration,
    ObjectKind::TextSearchDictionary,
    ObjectKind::OperatorFamily,
    ObjectKind::Publication,
    ObjectKind::PublishedTable,
    ObjectKind::PublishedSchema,
    ObjectKind::EventTrigger,
    ObjectKind::Subscription,
    ObjectKind::TemporarySchema,
];

/// Encodes a descriptor for storage.
pub fn encode(object: &ObjectDescriptor) -> Bytes {
    let object = object.clone();
    versioned(&ObjectRecord {
        id: object.id,
        kind: KINDS.iter().position(|kind| *kind == object.kind).unwrap_or_default() as u32,
        schema: object.schema,
        name: object.name,
        version: object.version,
        statements: object.statements,
        path: object.path,
        tables: object.tables,
        objects: object.objects,
        others: object.others,
        rule_of: object.rule_of,
        extension: object.extension,
        properties: object.properties,
        parts: parts::encode(&object.parts),
    })
}

/// Decodes a stored object descriptor. Fails with XX001 if it is corrupt or has another format version.
pub fn decode(bytes: &[u8]) -> SqlResult<Object> {
    let record: ObjectRecord = record_of(bytes)?;
    let parts = parts::decode(record.parts);
    let kind = KINDS.get(record.kind as usize).copied();
    Ok(Arc::new(ObjectDescriptor {
        id: record.id,
        kind: kind.ok_or_else(|| corruption_error(format!("object {} is of no known kind", record.name)))?,
        schema: record.schema,
        name: record.name,
        version: record.version,
        statements: record.statements,
        path: record.path,
        tables: record.tables,
        objects: record.objects,
        others: record.others,
        rule_of: record.rule_of,
        extension: record.extension,
        properties: record.properties,
        parts: parts.ok_or_else(|| corruption_error(format!("object {} has a part of no known kind", record.id)))?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_come_back() {
        for kind in KINDS.iter().copied() {
            let object = ObjectDescriptor {
                id: 100,
                kind,
                schema: "public".into(),
                name: "v".into(),
                version: 2,
                statements: vec!["CREATE VIEW v AS SELECT 1".into()],
                path: vec!["public".into()],
                tables: vec![7],
                objects: vec![8, 9],
                others: vec!["w".into()],
                rule_of: Some(7),
                extension: Some(6),
                parts: PartOids::from_iter([(Part::Rule, 101)]),
                properties: Some(Properties::Publication(Publication { update: true, ..Publication::default() })),
            };
            assert_eq!(*decode(&encode(&object)).unwrap(), object);
        }
        assert!(decode(b"").is_err());
    }
}

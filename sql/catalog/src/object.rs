//! Objects that are neither tables nor sequences: schemas, views, types, functions, operators, triggers. PURE.
//!
//! A descriptor has the statements that make its object; the crate `pg` makes it of them wherever it is needed.

use std::sync::Arc;

use bytes::Bytes;
use pg::ObjectKind;
use prost::Message;

use crate::{
    envelope::{corrupt, record_of, versioned},
    error::SqlResult,
    name::PUBLIC_SCHEMA,
};

/// An object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectDescriptor {
    /// Its identity, from the ids of tables. Its oids follow from it.
    pub id: u32,
    /// What it is.
    pub kind: ObjectKind,
    /// Its schema; a trigger's is its table's, a schema's its own name.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Counts changes of this descriptor, from 1.
    pub version: u64,
    /// What makes it, in this order: CREATE, and what was said of it since.
    pub statements: Vec<String>,
    /// The schemas of the search path when it was made. Bound statements do not depend on them.
    pub path: Vec<String>,
    /// The statements are [bound](pg::binding).
    pub is_bound: bool,
    /// Ids of the tables that it is made of.
    pub tables: Vec<u32>,
    /// Ids of the objects that it is made of.
    pub objects: Vec<u32>,
    /// Names of what comes with it: a range's multirange, an operator's commutator.
    pub others: Vec<String>,
    /// The table whose rule or trigger it is, or the materialized view whose query; a view has none.
    pub rule_of: Option<u32>,
    /// The id of the extension that it came with.
    pub extension: Option<u32>,
}

impl ObjectDescriptor {
    /// Version 1 of an object that these statements have made under this search path.
    pub fn new(id: u32, made: pg::Object, statements: Vec<String>, path: Vec<String>) -> Self {
        let pg::Object { kind, schema, name, others, rule_of, tables, objects } = made;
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
            is_bound: false,
        }
    }
    /// The descriptor that says that the schema `public` [is gone](Self::is_gone).
    pub fn gone_public(id: u32) -> Self {
        let (schema, name) = (PUBLIC_SCHEMA.to_owned(), PUBLIC_SCHEMA.to_owned());
        let (others, tables, objects) = (Vec::new(), Vec::new(), Vec::new());
        Self::new(
            id,
            pg::Object { kind: ObjectKind::Schema, schema, name, others, rule_of: None, tables, objects },
            Vec::new(),
            Vec::new(),
        )
    }
    /// The next version, which other statements make.
    pub fn remade(&self, now: pg::Object, statements: Vec<String>) -> Object {
        let pg::Object { schema, name, others, tables, mut objects, .. } = now;
        // The analyser's catalog does not record operators.
        let named = pg::aliases::ids(&statements.join("\n"));
        objects.extend(Vec::from_iter(self.objects.iter().filter(|id| named.contains(id) && !objects.contains(id))));
        let version = self.version + 1;
        Arc::new(ObjectDescriptor { schema, name, others, tables, objects, statements, version, ..self.clone() })
    }
    /// It says that something every database has is gone: the schema `public`.
    pub fn is_gone(&self) -> bool {
        self.kind == ObjectKind::Schema && self.statements.is_empty()
    }
    /// The access method of an operator class.
    pub fn access_method(&self) -> &str {
        let text = self.statements.first().map_or("", String::as_str);
        text.split_once(" USING ").and_then(|(_, rest)| rest.split_whitespace().next()).unwrap_or_default()
    }
    /// It is a part of the table: its trigger, its rule, what is said of it.
    pub fn goes_with(&self, table: u32) -> bool {
        match self.kind {
            // The tables of a trigger also have the partitions that it fires for.
            ObjectKind::Trigger if self.rule_of.is_some() => self.rule_of == Some(table),
            ObjectKind::Trigger | ObjectKind::Note => self.tables.contains(&table),
            ObjectKind::Rule | ObjectKind::Query | ObjectKind::Condition => self.rule_of == Some(table),
            _ => false,
        }
    }
}

/// A shared descriptor.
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
    #[prost(bool, tag = "13")]
    is_bound: bool,
}

/// Their places are what records have.
const KINDS: [ObjectKind; 13] = [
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
    ObjectKind::Database,
    ObjectKind::Condition,
];

/// A descriptor's bytes.
pub fn encode(object: &ObjectDescriptor) -> Bytes {
    let object = object.clone();
    versioned(&ObjectRecord {
        id: object.id,
        kind: KINDS.iter().position(|known| *known == object.kind).unwrap_or_default() as u32,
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
        is_bound: object.is_bound,
    })
}

/// The reverse; XX001 for bytes that are no descriptor of this version.
pub fn decode(bytes: &[u8]) -> SqlResult<Object> {
    let record: ObjectRecord = record_of(bytes)?;
    let kind = KINDS.get(record.kind as usize).copied();
    Ok(Arc::new(ObjectDescriptor {
        id: record.id,
        kind: kind.ok_or_else(|| corrupt(format!("object {} is of no known kind", record.name)))?,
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
        is_bound: record.is_bound,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_come_back() {
        for kind in KINDS {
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
                is_bound: true,
            };
            assert_eq!(*decode(&encode(&object)).unwrap(), object);
        }
        assert!(decode(b"").is_err());
    }
}

//! `ObjectReference`: the name of an object of any kind, in the form that `pg_get_object_address` takes.

use pg::{
    ast::{Node, ObjectType as O, RangeVar, TypeName},
    quoted,
};

use super::policy::name_parts;

/// The grammar's kinds of objects, each with its [`ObjectReference::kind`].
const KINDS: &[(O, &str)] = &[
    (O::OBJECT_ACCESS_METHOD, "access method"),
    (O::OBJECT_AGGREGATE, "aggregate"),
    (O::OBJECT_CAST, "cast"),
    (O::OBJECT_COLLATION, "collation"),
    (O::OBJECT_COLUMN, "table column"),
    (O::OBJECT_CONVERSION, "conversion"),
    (O::OBJECT_DOMAIN, "type"),
    (O::OBJECT_DOMCONSTRAINT, "domain constraint"),
    (O::OBJECT_EVENT_TRIGGER, "event trigger"),
    (O::OBJECT_EXTENSION, "extension"),
    (O::OBJECT_FDW, "foreign-data wrapper"),
    (O::OBJECT_FOREIGN_SERVER, "server"),
    (O::OBJECT_FOREIGN_TABLE, "foreign table"),
    (O::OBJECT_FUNCTION, "function"),
    (O::OBJECT_INDEX, "relation"),
    (O::OBJECT_LANGUAGE, "language"),
    (O::OBJECT_LARGEOBJECT, "large object"),
    (O::OBJECT_MATVIEW, "relation"),
    (O::OBJECT_OPCLASS, "operator class"),
    (O::OBJECT_OPERATOR, "operator"),
    (O::OBJECT_OPFAMILY, "operator family"),
    (O::OBJECT_POLICY, "policy"),
    (O::OBJECT_PROCEDURE, "procedure"),
    (O::OBJECT_PUBLICATION, "publication"),
    (O::OBJECT_ROUTINE, "routine"),
    (O::OBJECT_RULE, "rule"),
    (O::OBJECT_SCHEMA, "schema"),
    (O::OBJECT_SEQUENCE, "relation"),
    (O::OBJECT_STATISTIC_EXT, "statistics object"),
    (O::OBJECT_SUBSCRIPTION, "subscription"),
    (O::OBJECT_TABCONSTRAINT, "table constraint"),
    (O::OBJECT_TABLE, "relation"),
    (O::OBJECT_TRANSFORM, "transform"),
    (O::OBJECT_TRIGGER, "trigger"),
    (O::OBJECT_TSCONFIGURATION, "text search configuration"),
    (O::OBJECT_TSDICTIONARY, "text search dictionary"),
    (O::OBJECT_TSPARSER, "text search parser"),
    (O::OBJECT_TSTEMPLATE, "text search template"),
    (O::OBJECT_TYPE, "type"),
    (O::OBJECT_VIEW, "relation"),
];

/// The unresolved name of an object of any kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectReference {
    /// The kind of object as `pg_identify_object` names it. `relation` and `routine` stand for any of their kinds.
    pub kind: String,
    /// The parts of the name. A type is one part, written in SQL.
    pub names: Vec<String>,
    /// The argument types of a routine or an operator, or the second name of a cast and the like. `None` if a routine
    /// is named without them.
    pub arguments: Option<Vec<String>>,
}

/// Returns a type's name in SQL, without its modifiers.
pub(super) fn type_text(name: &TypeName) -> String {
    format!("{}{}", dotted_name(&name.names), if name.arrayBounds.is_empty() { "" } else { "[]" })
}

fn dotted_name(parts: &[Option<Node>]) -> String {
    Vec::from_iter(name_parts(parts).iter().map(|part| quoted(part))).join(".")
}

fn argument_text(node: &Node) -> Option<String> {
    match node {
        Node::TypeName(name) => Some(type_text(name)),
        Node::String(name) => Some(name.to_string()),
        _ => None,
    }
}

impl ObjectReference {
    /// Creates the reference to an object without arguments.
    pub fn new(kind: &str, names: Vec<String>) -> Self {
        ObjectReference { kind: kind.to_owned(), names, arguments: None }
    }

    /// Converts the name that DROP, COMMENT or ALTER gives for an object of this kind.
    pub(super) fn from_node(kind: O, node: &Node) -> Option<Self> {
        let is_type = matches!(kind, O::OBJECT_TYPE | O::OBJECT_DOMAIN);
        let (names, arguments) = match node {
            Node::String(name) | Node::Float(name) => (vec![name.to_string()], None),
            Node::Integer(oid) => (vec![oid.to_string()], None),
            Node::TypeName(name) => (vec![type_text(name)], None),
            Node::ObjectWithArgs(routine) => {
                let types = Vec::from_iter(routine.objargs.iter().flatten().filter_map(argument_text));
                (name_parts(&routine.objname), (!routine.args_unspecified).then_some(types))
            }
            Node::List(parts) => match &parts[..] {
                [Some(Node::TypeName(first)), Some(second)] => {
                    (vec![type_text(first)], Some(vec![argument_text(second)?]))
                }
                _ if is_type => (vec![dotted_name(parts)], None),
                _ => (name_parts(parts), None),
            },
            _ => return None,
        };

        let (_, kind) = KINDS.iter().find(|(candidate, _)| *candidate == kind)?;
        Some(ObjectReference { kind: (*kind).to_owned(), names, arguments })
    }

    /// Creates the reference to a relation, or with `part` to its column, constraint, trigger or the like.
    pub(super) fn in_relation(kind: &str, relation: &RangeVar, part: Option<&str>) -> Self {
        let names = [relation.schemaname.as_deref(), relation.relname.as_deref(), part];
        ObjectReference::new(kind, names.into_iter().flatten().map(str::to_owned).collect())
    }
}

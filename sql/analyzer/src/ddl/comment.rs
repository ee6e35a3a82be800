//! COMMENT ON a relation, on a part of a relation, or on a schema.

use pg::{
    ParsedStatement, TableName,
    ast::{Node, ObjectType},
};

use crate::ddl::access::Class;

/// The object that a COMMENT statement refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommentTarget {
    /// A table, a materialized view, an index or a sequence.
    Relation(Class, TableName),
    /// A column, given by its relation and its name.
    Column(TableName, String),
    /// A table constraint, given by its table and its name.
    Constraint(TableName, String),
    /// A trigger, given by its relation and its name.
    Trigger(TableName, String),
    /// The schema with this name.
    Schema(String),
}

impl CommentTarget {
    /// For COMMENT ON a relation, column, table constraint, trigger or schema, returns the object and the text, with
    /// NULL as an empty text. `None` for any other statement.
    pub fn of(parsed: &ParsedStatement) -> Option<(Self, String)> {
        let Node::CommentStmt(comment) = parsed.node() else { return None };
        let name = |part: &Node| if let Node::String(name) = part { Some(name.to_string()) } else { None };
        let mut parts: Vec<String> = match comment.object.as_ref()? {
            Node::List(parts) => parts.iter().flatten().filter_map(name).collect(),
            other => vec![name(other)?],
        };
        let last = parts.pop()?;
        let second = parts.pop();
        let third = parts.pop();

        let subject = match comment.objtype {
            ObjectType::OBJECT_TABLE => CommentTarget::Relation(Class::Table, (second, last)),
            ObjectType::OBJECT_MATVIEW => CommentTarget::Relation(Class::MaterializedView, (second, last)),
            ObjectType::OBJECT_INDEX => CommentTarget::Relation(Class::Index, (second, last)),
            ObjectType::OBJECT_SEQUENCE => CommentTarget::Relation(Class::Sequence, (second, last)),
            ObjectType::OBJECT_COLUMN => CommentTarget::Column((third, second?), last),
            ObjectType::OBJECT_TABCONSTRAINT => CommentTarget::Constraint((third, second?), last),
            ObjectType::OBJECT_TRIGGER => CommentTarget::Trigger((third, second?), last),
            ObjectType::OBJECT_SCHEMA => CommentTarget::Schema(last),
            _ => return None,
        };
        Some((subject, comment.comment.as_deref().unwrap_or_default().to_owned()))
    }
}

//! Unresolved names of relations and types, as written in a statement.

use std::fmt;

use pg::{
    Error, Result, SqlState, TableName, ast as nodes,
    ast::{List, Node, RangeVar},
    pg_error, quoted,
};

use super::source::{StatementTokens, error_at, require_node, to_owned_name};
use crate::ddl::policy::name_parts;

/// The name of an object in a schema. It is displayed as SQL, with quotes where they are needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelationName {
    /// The schema. If `None`, the name is resolved through the search path.
    pub schema: Option<String>,
    /// The name within the schema.
    pub name: String,
}

impl RelationName {
    /// A name with its schema.
    pub fn qualified(schema: &str, name: &str) -> Self {
        RelationName { schema: Some(schema.to_owned()), name: name.to_owned() }
    }

    /// Returns the name as messages show it, without quotes.
    pub fn shown(&self) -> String {
        self.schema.as_ref().map_or_else(|| self.name.clone(), |schema| format!("{schema}.{}", self.name))
    }

    /// Returns this name as a pair of the optional schema and the unqualified name.
    pub fn pair(&self) -> TableName {
        (self.schema.clone(), self.name.clone())
    }
}

impl fmt::Display for RelationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.schema.iter().try_for_each(|schema| write!(f, "{}.", quoted(schema)))?;
        f.write_str(&quoted(&self.name))
    }
}

/// The type of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypeName {
    /// A type given by name. The grammar turns `integer` into `pg_catalog.int4`.
    Named {
        /// The type's name. For an array type, the name of its element type.
        name: RelationName,
        /// The type modifiers as SQL constants, such as the 10 and 2 of `numeric(10, 2)`.
        modifiers: Vec<String>,
        /// The name is followed by brackets or ARRAY.
        is_array: bool,
    },
    /// The oid and the `atttypmod` of a column that is copied from a relation or a query.
    Resolved(u32, i32),
}

/// The most bytes that a name may have.
const MAX_NAME_BYTES: usize = 63;

fn cross_database_error(name: &str) -> Error {
    pg_error!(FEATURE_NOT_SUPPORTED, "cross-database references are not implemented: {name}")
}

impl StatementTokens<'_> {
    /// Converts a relation's name. Fails with 0A000 if it names another database.
    pub fn relation(&self, relation: Option<&RangeVar>) -> Result<RelationName> {
        let relation = require_node(relation)?;
        let name = RelationName {
            schema: to_owned_name(&relation.schemaname),
            name: require_node(to_owned_name(&relation.relname))?,
        };
        match relation.catalogname.as_deref().filter(|database| *database != self.database) {
            Some(database) => Err(cross_database_error(&format!("\"{database}.{}\"", name.shown()))),
            None => Ok(name),
        }
    }

    /// Converts a dotted name from its list of parts. Fails with 0A000 for another database, and with 42601 for more
    /// than three parts.
    pub fn name(&self, parts: &[Option<Node>]) -> Result<RelationName> {
        match &name_parts(parts)[..] {
            [name] => Ok(RelationName { schema: None, name: name.clone() }),
            all @ [database, _, _] if database != self.database => Err(cross_database_error(&all.join("."))),
            [schema, name] | [_, schema, name] => Ok(RelationName::qualified(schema, name)),
            all => Err(pg_error!(SYNTAX_ERROR, "improper qualified name (too many dotted names): {}", all.join("."))),
        }
    }

    pub fn optional_name(&self, parts: &List) -> Result<Option<RelationName>> {
        if parts.is_empty() {
            return Ok(None);
        }
        self.name(parts).map(Some)
    }

    pub fn type_name(&self, node: &nodes::TypeName) -> Result<TypeName> {
        let modifier = |modifier: &Node| {
            let value = match modifier {
                Node::A_Const(constant) => constant.val.as_ref(),
                Node::ColumnRef(word) if word.fields.len() == 1 => word.fields[0].as_ref(),
                _ => None,
            };
            match value {
                Some(Node::Integer(number)) => Ok(number.to_string()),
                Some(Node::Float(text) | Node::String(text)) => Ok(format!("'{}'", text.replace('\'', "''"))),
                _ => {
                    let message = "type modifiers must be simple constants or identifiers";
                    Err(error_at(SqlState::SYNTAX_ERROR, message, node.location))
                }
            }
        };
        Ok(TypeName::Named {
            name: self.name(&node.names)?,
            modifiers: node.typmods.iter().flatten().map(modifier).collect::<Result<_>>()?,
            is_array: !node.arrayBounds.is_empty(),
        })
    }
}

/// Joins two names and a label, truncating the longer name until the result fits in `MAX_NAME_BYTES`.
pub fn make_object_name(parts: [&str; 2], label: &str) -> String {
    let [mut first, mut second] = parts;
    let separators = usize::from(!second.is_empty()) + 1;
    while first.len() + second.len() + label.len() + separators > MAX_NAME_BYTES {
        let longer = if first.len() > second.len() { &mut first } else { &mut second };
        let mut end = longer.len().saturating_sub(1);
        while !longer.is_char_boundary(end) {
            end -= 1;
        }
        *longer = &longer[..end];
    }

    match second {
        "" => format!("{first}_{label}"),
        second => format!("{first}_{second}_{label}"),
    }
}

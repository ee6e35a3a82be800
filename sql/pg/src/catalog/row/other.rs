//! Schemas, collations, text search objects and comments.

use crate::{catalog::object::Address, collation};

/// A schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schema {
    /// `pg_namespace.oid`.
    pub oid: u32,
    /// The schema's name.
    pub name: String,
}

/// A collation.
#[derive(Clone, Debug)]
pub struct Collation {
    /// `pg_collation.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The provider and the locale; `None` for "default".
    pub definition: Option<collation::CollationDefinition>,
    /// How texts compare and change case.
    pub rules: collation::Collation,
}

/// A text search configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextSearchConfiguration {
    /// `pg_ts_config.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The oid of the parser.
    pub parser: u32,
    /// For each token type, the oids of the dictionaries in the order in which they are consulted.
    pub mappings: std::collections::BTreeMap<i32, Vec<u32>>,
}

/// A text search dictionary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextSearchDictionary {
    /// `pg_ts_dict.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The oid of the template.
    pub template: u32,
    /// `dictinitoption`, such as `language = 'english', stopwords = 'english'`.
    pub options: Option<String>,
}

/// A text search template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextSearchTemplate {
    /// `pg_ts_template.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The function that reads a dictionary's options.
    pub init: u32,
    /// The function that turns a token into lexemes.
    pub lexize: u32,
}

/// A row of `pg_description`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comment {
    /// The object or column that the comment is on.
    pub subject: Address,
    /// The comment.
    pub text: String,
}

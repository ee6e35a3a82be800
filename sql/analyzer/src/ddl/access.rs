//! Typed forms of the statements about privileges and owners, such as GRANT, REVOKE, ALTER DEFAULT PRIVILEGES, OWNER TO
//! and REASSIGN OWNED.

use pg::{
    Lexer, ParsedStatement, Result, TableName,
    ast::{
        AlterDefaultPrivilegesStmt, AlterTableStmt, AlterTableType, DropBehavior, GrantStmt, GrantTargetType, Node,
        ObjectType, RoleSpec,
    },
    parse,
    parsed::not_yet,
    pg_bail, token,
};

use crate::ddl::{
    policy::{PolicyStatement, name_parts, table_name},
    role::{RoleName, role_name, role_names},
};

/// A kind of object that has an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "each is the SQL keyword")]
pub enum Class {
    View,
    MaterializedView,
    Table,
    Index,
    Sequence,
    Operator,
    OperatorClass,
    OperatorFamily,
    Aggregate,
    Function,
    Procedure,
    Routine,
    Collation,
    Domain,
    Type,
    Extension,
    Schema,
    Language,
    Database,
    Statistics,
    TextSearchConfiguration,
    TextSearchDictionary,
    LargeObject,
    Publication,
    EventTrigger,
    Subscription,
}

/// Each class with its grammar object type and the command tag of its ALTER, in the order of `Class`.
const CLASSES: &[(Class, ObjectType, &str)] = &[
    (Class::View, ObjectType::OBJECT_VIEW, "ALTER VIEW"),
    (Class::MaterializedView, ObjectType::OBJECT_MATVIEW, "ALTER MATERIALIZED VIEW"),
    (Class::Table, ObjectType::OBJECT_TABLE, "ALTER TABLE"),
    (Class::Index, ObjectType::OBJECT_INDEX, "ALTER INDEX"),
    (Class::Sequence, ObjectType::OBJECT_SEQUENCE, "ALTER SEQUENCE"),
    (Class::Operator, ObjectType::OBJECT_OPERATOR, "ALTER OPERATOR"),
    (Class::OperatorClass, ObjectType::OBJECT_OPCLASS, "ALTER OPERATOR CLASS"),
    (Class::OperatorFamily, ObjectType::OBJECT_OPFAMILY, "ALTER OPERATOR FAMILY"),
    (Class::Aggregate, ObjectType::OBJECT_AGGREGATE, "ALTER AGGREGATE"),
    (Class::Function, ObjectType::OBJECT_FUNCTION, "ALTER FUNCTION"),
    (Class::Procedure, ObjectType::OBJECT_PROCEDURE, "ALTER PROCEDURE"),
    (Class::Routine, ObjectType::OBJECT_ROUTINE, "ALTER ROUTINE"),
    (Class::Collation, ObjectType::OBJECT_COLLATION, "ALTER COLLATION"),
    (Class::Domain, ObjectType::OBJECT_DOMAIN, "ALTER DOMAIN"),
    (Class::Type, ObjectType::OBJECT_TYPE, "ALTER TYPE"),
    (Class::Extension, ObjectType::OBJECT_EXTENSION, "ALTER EXTENSION"),
    (Class::Schema, ObjectType::OBJECT_SCHEMA, "ALTER SCHEMA"),
    (Class::Language, ObjectType::OBJECT_LANGUAGE, "ALTER LANGUAGE"),
    (Class::Database, ObjectType::OBJECT_DATABASE, "ALTER DATABASE"),
    (Class::Statistics, ObjectType::OBJECT_STATISTIC_EXT, "ALTER STATISTICS"),
    (Class::TextSearchConfiguration, ObjectType::OBJECT_TSCONFIGURATION, "ALTER TEXT SEARCH CONFIGURATION"),
    (Class::TextSearchDictionary, ObjectType::OBJECT_TSDICTIONARY, "ALTER TEXT SEARCH DICTIONARY"),
    (Class::LargeObject, ObjectType::OBJECT_LARGEOBJECT, "ALTER LARGE OBJECT"),
    (Class::Publication, ObjectType::OBJECT_PUBLICATION, "ALTER PUBLICATION"),
    (Class::EventTrigger, ObjectType::OBJECT_EVENT_TRIGGER, "ALTER EVENT TRIGGER"),
    (Class::Subscription, ObjectType::OBJECT_SUBSCRIPTION, "ALTER SUBSCRIPTION"),
];

const _: () = {
    let mut position = 0;
    while position < CLASSES.len() {
        assert!(CLASSES[position].0 as usize == position, "CLASSES is in the order of Class");
        position += 1;
    }
};

impl Class {
    /// Returns the command tag of ALTER for this kind of object, such as `ALTER VIEW`.
    pub fn alter_tag(self) -> &'static str {
        CLASSES[self as usize].2
    }

    /// Returns the noun that messages use for the class, such as "materialized view".
    pub fn noun(self) -> String {
        let keywords = self.alter_tag().trim_start_matches("ALTER ").to_lowercase();
        if self == Class::Statistics { keywords + " object" } else { keywords }
    }

    /// Returns the grammar's name for the class.
    pub fn object_type(self) -> ObjectType {
        CLASSES[self as usize].1
    }

    fn from_object_type(object_type: ObjectType) -> Result<Self> {
        let class = CLASSES.iter().find(|(_, candidate, _)| *candidate == object_type).map(|(class, ..)| *class);
        class.ok_or_else(|| match super::tag::unsupported_kind(object_type) {
            Some(kind) => not_yet(&format!("an owner or a privilege of an object of the kind {kind}")),
            None => not_yet("a privilege on a setting"),
        })
    }
}

/// An object as a statement names it.
#[derive(Clone, Debug)]
pub enum ObjectName {
    /// The name of a table, view, index or sequence.
    Relation(TableName),
    /// The unqualified name of an object that is in no schema, such as a database, or the oid of a large object.
    Plain(String),
    /// A function, a type or an operator.
    Typed(TypedName),
    /// ALL TABLES IN SCHEMA and the like, with the schema's name.
    AllIn(String),
}

/// The unresolved name of a function, type or operator, which may include argument types.
#[derive(Clone, Debug)]
pub struct TypedName {
    /// The name as the grammar gives it.
    pub node: Node,
    /// The text of the whole statement.
    pub statement: String,
}

/// What GRANT or REVOKE does to each of its objects.
#[derive(Clone, Debug)]
pub struct AclChange {
    /// True for GRANT, false for REVOKE.
    pub grants: bool,
    /// The kind of object that the statement names.
    pub class: Class,
    /// Each privilege's name in lower case (`None` for ALL), with its column list.
    pub privileges: Vec<(Option<String>, Vec<String>)>,
    /// The roles after TO or FROM.
    pub grantees: Vec<RoleName>,
    /// True for GRANT … WITH GRANT OPTION, or for REVOKE GRANT OPTION FOR.
    pub grant_option: bool,
    /// The role after GRANTED BY.
    pub grantor: Option<RoleName>,
    /// True if CASCADE was given.
    pub cascade: bool,
}

/// A change of owners, privileges or policies.
#[derive(Clone, Debug)]
pub enum AccessChange {
    /// GRANT and REVOKE on objects.
    Acl(AclChange, Vec<ObjectName>),
    /// ALTER DEFAULT PRIVILEGES.
    Defaults {
        /// The roles after FOR ROLE, whose future objects are affected.
        roles: Vec<RoleName>,
        /// The schemas after IN SCHEMA, to which the defaults are limited.
        schemas: Vec<String>,
        /// The GRANT or REVOKE to apply to the default privileges.
        change: AclChange,
    },
    /// ALTER … OWNER TO.
    Owner {
        /// The kind of object that the statement names.
        class: Class,
        /// The object that gets a new owner.
        name: ObjectName,
        /// True if IF EXISTS was given.
        if_exists: bool,
        /// The new owner.
        to: RoleName,
    },
    /// REASSIGN OWNED, with the old owners and the new owner.
    Reassign(Vec<RoleName>, RoleName),
    /// The part of DROP OWNED that revokes all privileges from these roles.
    RevokeAll(Vec<RoleName>),
    /// A statement about a policy.
    Policy(PolicyStatement),
}

/// A statement about owners, privileges or policies.
#[derive(Clone, Debug)]
pub enum AccessStatement {
    /// Any statement that maps to a single `AccessChange`, such as GRANT or OWNER TO.
    Change(AccessChange),
    /// A DROP OWNED statement.
    DropOwned {
        /// The roles whose objects are dropped.
        roles: Vec<RoleName>,
        /// True if CASCADE was given.
        cascade: bool,
    },
    /// CREATE SCHEMA with AUTHORIZATION or with statements inside.
    CreateSchema {
        /// The schema's name. If `None`, the schema is named after its owner.
        name: Option<String>,
        /// The schema's owner, given with AUTHORIZATION.
        owner: RoleName,
        /// True if IF NOT EXISTS was given.
        if_not_exists: bool,
        /// The texts of the CREATE and GRANT statements nested in CREATE SCHEMA, in the order in which they must run.
        elements: Vec<String>,
        /// The schemas with which those statements qualify their relations.
        qualifiers: Vec<String>,
    },
}

fn role_or_current(role_spec: &Option<Box<RoleSpec>>) -> RoleName {
    role_spec.as_deref().map_or(RoleName::Current, role_name)
}

fn object_name(node: &Node, statement: &str) -> ObjectName {
    match node {
        Node::RangeVar(relation) => ObjectName::Relation(table_name(relation)),
        Node::String(name) => ObjectName::Plain(name.to_string()),
        Node::Integer(oid) => ObjectName::Plain(oid.to_string()),
        Node::Float(oid) => ObjectName::Plain(oid.to_string()),
        node => ObjectName::Typed(TypedName { node: node.clone(), statement: statement.to_owned() }),
    }
}

impl ObjectName {
    /// For COMMENT ON LARGE OBJECT, returns the object and the text, with NULL as an empty text.
    pub fn of_large_object_comment(parsed: &ParsedStatement) -> Option<(Self, String)> {
        let Node::CommentStmt(comment) = parsed.node() else { return None };
        let object = comment.object.as_ref().filter(|_| comment.objtype == ObjectType::OBJECT_LARGEOBJECT)?;
        Some((object_name(object, ""), comment.comment.as_deref().unwrap_or_default().to_owned()))
    }
}

impl AccessStatement {
    /// Converts a parsed statement, or returns `None` if it is of another kind. Fails with 0A000 for object kinds that
    /// FlareDB lacks.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let text = parsed.text();
        let change = match parsed.node() {
            Node::GrantStmt(grant) => {
                let objects = if grant.targtype == GrantTargetType::ACL_TARGET_ALL_IN_SCHEMA {
                    name_parts(&grant.objects).into_iter().map(ObjectName::AllIn).collect()
                } else {
                    grant.objects.iter().flatten().map(|node| object_name(node, text)).collect()
                };
                Some(AccessChange::Acl(AclChange::from_grant(grant)?, objects))
            }
            Node::AlterDefaultPrivilegesStmt(alter) => default_privileges_change(alter)?,
            Node::AlterTableStmt(alter) => relation_owner_change(alter)?,
            Node::AlterOwnerStmt(alter) => {
                let class = Class::from_object_type(alter.objectType)?;
                let to = role_or_current(&alter.newowner);
                let name = alter.object.as_ref().map(|node| object_name(node, text));
                name.map(|name| AccessChange::Owner { class, name, if_exists: false, to })
            }
            Node::ReassignOwnedStmt(reassign) => {
                Some(AccessChange::Reassign(role_names(&reassign.roles), role_or_current(&reassign.newrole)))
            }
            Node::DropOwnedStmt(drop) => {
                let cascade = drop.behavior == DropBehavior::DROP_CASCADE;
                return Ok(Some(AccessStatement::DropOwned { roles: role_names(&drop.roles), cascade }));
            }
            Node::CreateSchemaStmt(create) if create.authrole.is_some() || !create.schemaElts.is_empty() => {
                return Ok(Some(AccessStatement::CreateSchema {
                    name: create.schemaname.as_deref().map(str::to_owned),
                    owner: role_or_current(&create.authrole),
                    if_not_exists: create.if_not_exists,
                    elements: schema_elements(parsed.text())?,
                    qualifiers: create.schemaElts.iter().flatten().filter_map(element_schema).collect(),
                }));
            }
            _ => PolicyStatement::from_parsed(parsed).map(AccessChange::Policy),
        };
        Ok(change.map(AccessStatement::Change))
    }
}

impl AclChange {
    fn from_grant(grant: &GrantStmt) -> Result<Self> {
        let privilege = |node: &Node| match node {
            Node::AccessPriv(privilege) => {
                Some((privilege.priv_name.as_deref().map(str::to_owned), name_parts(&privilege.cols)))
            }
            _ => None,
        };
        let privileges: Vec<_> = grant.privileges.iter().flatten().filter_map(privilege).collect();
        Ok(AclChange {
            grants: grant.is_grant,
            class: Class::from_object_type(grant.objtype)?,
            privileges: if privileges.is_empty() { vec![(None, Vec::new())] } else { privileges },
            grantees: role_names(&grant.grantees),
            grant_option: grant.grant_option,
            grantor: grant.grantor.as_deref().map(role_name),
            cascade: grant.behavior == DropBehavior::DROP_CASCADE,
        })
    }
}

fn default_privileges_change(alter: &AlterDefaultPrivilegesStmt) -> Result<Option<AccessChange>> {
    let mut roles = Vec::new();
    let mut schemas = Vec::new();
    for option in alter.options.iter().flatten() {
        if let Node::DefElem(option) = option
            && let Some(Node::List(list)) = &option.arg
        {
            roles.extend(role_names(list));
            schemas.extend(name_parts(list));
        }
    }

    let change = alter.action.as_deref().map(AclChange::from_grant).transpose()?;
    Ok(change.map(|change| AccessChange::Defaults { roles, schemas, change }))
}

/// Converts an ALTER of a relation whose only subcommand is OWNER TO.
fn relation_owner_change(alter: &AlterTableStmt) -> Result<Option<AccessChange>> {
    match (&alter.cmds[..], &alter.relation) {
        ([Some(Node::AlterTableCmd(only))], Some(relation)) if only.subtype == AlterTableType::AT_ChangeOwner => {
            Ok(Some(AccessChange::Owner {
                class: Class::from_object_type(alter.objtype)?,
                name: ObjectName::Relation(table_name(relation)),
                if_exists: alter.missing_ok,
                to: role_or_current(&only.newowner),
            }))
        }
        _ => Ok(None),
    }
}

/// Returns the schema that a statement nested in CREATE SCHEMA gives its relation, if any.
fn element_schema(element: &Node) -> Option<String> {
    let relation = match element {
        Node::CreateSeqStmt(create) => &create.sequence,
        Node::CreateStmt(create) => &create.relation,
        Node::ViewStmt(create) => &create.view,
        Node::IndexStmt(create) => &create.relation,
        Node::CreateTrigStmt(create) => &create.relation,
        _ => return None,
    };
    relation.as_ref()?.schemaname.as_deref().map(str::to_owned)
}

/// Returns the statements nested in CREATE SCHEMA, in the order in which they must run: sequences first, then tables,
/// then views, then all others.
fn schema_elements(text: &str) -> Result<Vec<String>> {
    let mut lexer = Lexer::new(text);
    let mut starts = Vec::new();
    let mut last = lexer.next_token()?;
    while let Some(token) = lexer.next_token().ok().filter(|token| token.kind != 0) {
        let continues = matches!(last.kind, token::GRANT | token::WITH | token::AS)
            || matches!(&text[last.start..last.end], "," | ".");
        if matches!(token.kind, token::CREATE | token::GRANT) && !continues {
            starts.push(token.start);
        }
        last = token;
    }
    starts.push(text.len());

    let mut elements = Vec::new();
    for element in starts.windows(2).map(|pair| &text[pair[0]..pair[1]]) {
        let rank = match parse(element)?.pop().map(|parsed| parsed.node().clone()) {
            Some(Node::ViewStmt(create)) if create.view.as_ref().is_some_and(|name| name.relpersistence == b't') => {
                pg_bail!(INVALID_TABLE_DEFINITION, "cannot create temporary relation in non-temporary schema");
            }
            Some(Node::CreateSeqStmt(_)) => 0,
            Some(Node::CreateStmt(_)) => 1,
            Some(Node::ViewStmt(_)) => 2,
            _ => 3,
        };
        elements.push((rank, element.to_owned()));
    }

    elements.sort_by_key(|(rank, _)| *rank);
    Ok(elements.into_iter().map(|(_, element)| element).collect())
}

//! Derives the command tags of CREATE, ALTER and DROP from the parse tree.

use pg::{
    ParsedStatement, Result,
    ast::{Node, ObjectType as O, RenameStmt},
    parsed::not_yet,
};

use crate::ddl::{
    policy::text_or_empty,
    reference::ObjectReference,
    role::{RoleName, role_name},
};

/// The verb of a DDL command tag. Its discriminant is an index into [`TagsByVerb`].
#[derive(Clone, Copy)]
enum Verb {
    Create,
    Alter,
    Drop,
}

type TagsByVerb = [&'static str; 3];

macro_rules! tags {
    ($kind:literal) => {
        [concat!("CREATE ", $kind), concat!("ALTER ", $kind), concat!("DROP ", $kind)]
    };
}

/// The kinds of objects that users can create.
const SUPPORTED: &[(O, TagsByVerb)] = &[
    (O::OBJECT_VIEW, tags!("VIEW")),
    (O::OBJECT_COLLATION, tags!("COLLATION")),
    (O::OBJECT_FUNCTION, tags!("FUNCTION")),
    (O::OBJECT_PROCEDURE, tags!("PROCEDURE")),
    (O::OBJECT_ROUTINE, tags!("ROUTINE")),
    (O::OBJECT_AGGREGATE, tags!("AGGREGATE")),
    (O::OBJECT_TYPE, tags!("TYPE")),
    (O::OBJECT_DOMAIN, tags!("DOMAIN")),
    (O::OBJECT_SCHEMA, tags!("SCHEMA")),
    (O::OBJECT_RULE, tags!("RULE")),
    (O::OBJECT_CAST, tags!("CAST")),
    (O::OBJECT_STATISTIC_EXT, tags!("STATISTICS")),
    (O::OBJECT_TSCONFIGURATION, tags!("TEXT SEARCH CONFIGURATION")),
    (O::OBJECT_TSDICTIONARY, tags!("TEXT SEARCH DICTIONARY")),
    (O::OBJECT_TRIGGER, tags!("TRIGGER")),
    (O::OBJECT_EXTENSION, tags!("EXTENSION")),
    (O::OBJECT_OPERATOR, tags!("OPERATOR")),
    (O::OBJECT_OPCLASS, tags!("OPERATOR CLASS")),
    (O::OBJECT_OPFAMILY, tags!("OPERATOR FAMILY")),
    (O::OBJECT_TABLE, tags!("TABLE")),
    (O::OBJECT_INDEX, tags!("INDEX")),
    (O::OBJECT_SEQUENCE, tags!("SEQUENCE")),
    (O::OBJECT_MATVIEW, tags!("MATERIALIZED VIEW")),
    (O::OBJECT_EVENT_TRIGGER, tags!("EVENT TRIGGER")),
    (O::OBJECT_LARGEOBJECT, tags!("LARGE OBJECT")),
    (O::OBJECT_POLICY, tags!("POLICY")),
    (O::OBJECT_PUBLICATION, tags!("PUBLICATION")),
    (O::OBJECT_SUBSCRIPTION, tags!("SUBSCRIPTION")),
];

/// The kinds of objects whose DDL statements FlareDB rejects as unsupported (0A000), with their command tags.
const UNSUPPORTED: &[(O, TagsByVerb)] = &[
    (O::OBJECT_ACCESS_METHOD, tags!("ACCESS METHOD")),
    (O::OBJECT_CONVERSION, tags!("CONVERSION")),
    (O::OBJECT_FDW, tags!("FOREIGN DATA WRAPPER")),
    (O::OBJECT_FOREIGN_SERVER, tags!("SERVER")),
    (O::OBJECT_FOREIGN_TABLE, tags!("FOREIGN TABLE")),
    (O::OBJECT_LANGUAGE, tags!("LANGUAGE")),
    (O::OBJECT_TABLESPACE, tags!("TABLESPACE")),
    (O::OBJECT_TRANSFORM, tags!("TRANSFORM")),
    (O::OBJECT_TSPARSER, tags!("TEXT SEARCH PARSER")),
    (O::OBJECT_TSTEMPLATE, tags!("TEXT SEARCH TEMPLATE")),
    (O::OBJECT_USER_MAPPING, tags!("USER MAPPING")),
];

/// A DROP of a kind of object that users cannot create, so that it can name only missing or built-in objects.
#[derive(Clone, Debug)]
pub struct DropOfNothing {
    /// The command tag.
    pub tag: &'static str,
    /// The objects. For a user mapping they are its role and its server.
    pub objects: Vec<ObjectReference>,
    /// True if IF EXISTS was given.
    pub if_exists: bool,
}

impl DropOfNothing {
    /// Returns `None` for any other statement.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        let reference = |kind: &str, name: String| ObjectReference::new(kind, vec![name]);
        let (objects, if_exists) = match parsed.node() {
            Node::DropStmt(drop) => {
                let names = drop.objects.iter().flatten();
                (names.filter_map(|name| ObjectReference::from_node(drop.removeType, name)).collect(), drop.missing_ok)
            }
            Node::DropTableSpaceStmt(drop) => {
                (vec![reference("tablespace", text_or_empty(&drop.tablespacename))], drop.missing_ok)
            }
            Node::DropUserMappingStmt(drop) => {
                let role = match drop.user.as_deref().map(role_name) {
                    Some(RoleName::Named(role)) if role != "public" => Some(reference("role", role)),
                    _ => None,
                };
                (
                    role.into_iter().chain([reference("server", text_or_empty(&drop.servername))]).collect(),
                    drop.missing_ok,
                )
            }
            _ => return None,
        };

        let (_, kind) = verb_and_kind(parsed.node())?;
        let (_, tags) = UNSUPPORTED.iter().find(|(candidate, _)| *candidate == kind)?;
        Some(DropOfNothing { tag: tags[Verb::Drop as usize], objects, if_exists })
    }
}

/// Returns true for the command tag of CREATE, ALTER or DROP of any kind of object.
pub(super) fn is_known(tag: &str) -> bool {
    SUPPORTED.iter().chain(UNSUPPORTED).any(|(_, tags)| tags.contains(&tag))
}

/// Returns the command tag of a statement that fires event triggers, and `None` for any other. Statements about
/// cluster-wide objects and about event triggers fire none.
pub(super) fn event_trigger_tag(node: &Node) -> Option<&'static str> {
    let tags = |kind: O| {
        let has_events =
            !matches!(kind, O::OBJECT_EVENT_TRIGGER | O::OBJECT_TABLESPACE | O::OBJECT_DATABASE | O::OBJECT_ROLE);
        let entry = SUPPORTED.iter().chain(UNSUPPORTED).find(|(candidate, _)| *candidate == kind);
        has_events.then(|| entry.map(|(_, tags)| tags))
    };

    let (verb, kind) = match node {
        Node::CommentStmt(comment) => return tags(comment.objtype).map(|_| "COMMENT"),
        Node::GrantStmt(grant) => return Some(if grant.is_grant { "GRANT" } else { "REVOKE" }),
        Node::AlterDefaultPrivilegesStmt(_) => return Some("ALTER DEFAULT PRIVILEGES"),
        Node::DropOwnedStmt(_) => return Some("DROP OWNED"),
        Node::ReindexStmt(_) => return Some("REINDEX"),
        Node::RefreshMatViewStmt(_) => return Some("REFRESH MATERIALIZED VIEW"),
        Node::CreateTableAsStmt(create) if create.objtype == O::OBJECT_MATVIEW => (Verb::Create, create.objtype),
        Node::CreateTableAsStmt(_) => return Some("CREATE TABLE AS"),
        Node::CreateStmt(_) => (Verb::Create, O::OBJECT_TABLE),
        Node::IndexStmt(_) => (Verb::Create, O::OBJECT_INDEX),
        Node::CreateSeqStmt(_) => (Verb::Create, O::OBJECT_SEQUENCE),
        Node::AlterSeqStmt(_) => (Verb::Alter, O::OBJECT_SEQUENCE),
        Node::CreatePolicyStmt(_) => (Verb::Create, O::OBJECT_POLICY),
        Node::AlterPolicyStmt(_) => (Verb::Alter, O::OBJECT_POLICY),
        Node::AlterOwnerStmt(alter) => (Verb::Alter, alter.objectType),
        other => verb_and_kind(other)?,
    };
    tags(kind).flatten().map(|tags| tags[verb as usize])
}

/// Returns the command tag of a DDL statement, or `None` for any other statement. Fails with 0A000 for DDL that FlareDB
/// lacks.
pub(super) fn ddl_tag(node: &Node) -> Result<Option<&'static str>> {
    let tag = |kinds: &[(O, TagsByVerb)]| {
        let (verb, kind) = verb_and_kind(node)?;
        kinds.iter().find(|(candidate, _)| *candidate == kind).map(|(_, tags)| tags[verb as usize])
    };

    let missing = match node {
        Node::CommentStmt(comment) if let Some(kind) = unsupported_kind(comment.objtype) => {
            return Err(not_yet(&format!("COMMENT ON {kind}")));
        }
        Node::CommentStmt(_) => return Ok(Some("COMMENT")),
        Node::DefineStmt(define) if define.kind == O::OBJECT_TYPE => Some("CREATE TYPE of a base type or a shell type"),
        Node::AlterTypeStmt(_) => Some("ALTER TYPE … SET of the properties of a base type"),
        Node::AlterObjectDependsStmt(_) => Some("ALTER … DEPENDS ON EXTENSION"),
        Node::AlterTableMoveAllStmt(_) => Some("ALTER … ALL IN TABLESPACE"),
        Node::ImportForeignSchemaStmt(_) => Some("IMPORT FOREIGN SCHEMA"),
        // Labels belong to providers, which are modules in C. PostgreSQL has none by default either.
        Node::SecLabelStmt(label) => {
            let message = match label.provider.as_deref() {
                Some(provider) => format!("security label provider \"{provider}\" is not loaded"),
                None => "no security label providers have been loaded".to_owned(),
            };
            return Err(pg::Error::new(pg::SqlState::INVALID_PARAMETER_VALUE, message));
        }
        Node::LoadStmt(_) => Some("LOAD in this place"),
        _ => tag(UNSUPPORTED),
    };
    missing.map_or_else(|| Ok(tag(SUPPORTED)), |name| Err(not_yet(name)))
}

/// Returns the keywords for a kind of object that FlareDB lacks, such as `FOREIGN TABLE`.
pub(super) fn unsupported_kind(kind: O) -> Option<&'static str> {
    UNSUPPORTED.iter().find(|(candidate, _)| *candidate == kind)?.1[Verb::Drop as usize].strip_prefix("DROP ")
}

/// Returns the kind of object that an `ALTER … RENAME` names after ALTER. For example, for ALTER TABLE … RENAME COLUMN
/// it is the table, not the column.
pub(super) fn renamed_kind(rename: &RenameStmt) -> O {
    match rename.renameType {
        O::OBJECT_COLUMN | O::OBJECT_ATTRIBUTE => rename.relationType,
        O::OBJECT_TABCONSTRAINT => O::OBJECT_TABLE,
        O::OBJECT_DOMCONSTRAINT => O::OBJECT_DOMAIN,
        kind => kind,
    }
}

fn verb_and_kind(node: &Node) -> Option<(Verb, O)> {
    use Verb::{Alter, Create, Drop};
    Some(match node {
        Node::DefineStmt(define) => (Create, define.kind),
        Node::DropStmt(drop) => (Drop, drop.removeType),
        Node::RenameStmt(rename) => (Alter, renamed_kind(rename)),
        Node::AlterObjectSchemaStmt(alter) => (Alter, alter.objectType),
        Node::AlterTableStmt(alter) => (Alter, alter.objtype),
        Node::AlterFunctionStmt(alter) => (Alter, alter.objtype),
        Node::CreateFunctionStmt(create) if create.is_procedure => (Create, O::OBJECT_PROCEDURE),
        Node::ViewStmt(_) => (Create, O::OBJECT_VIEW),
        Node::CreateFunctionStmt(_) => (Create, O::OBJECT_FUNCTION),
        Node::CompositeTypeStmt(_) | Node::CreateEnumStmt(_) | Node::CreateRangeStmt(_) => (Create, O::OBJECT_TYPE),
        Node::AlterEnumStmt(_) | Node::AlterTypeStmt(_) => (Alter, O::OBJECT_TYPE),
        Node::CreateDomainStmt(_) => (Create, O::OBJECT_DOMAIN),
        Node::AlterDomainStmt(_) => (Alter, O::OBJECT_DOMAIN),
        Node::CreateSchemaStmt(_) => (Create, O::OBJECT_SCHEMA),
        Node::RuleStmt(_) => (Create, O::OBJECT_RULE),
        Node::CreateTrigStmt(_) => (Create, O::OBJECT_TRIGGER),
        Node::CreateExtensionStmt(_) => (Create, O::OBJECT_EXTENSION),
        Node::AlterExtensionStmt(_) | Node::AlterExtensionContentsStmt(_) => (Alter, O::OBJECT_EXTENSION),
        Node::AlterOperatorStmt(_) => (Alter, O::OBJECT_OPERATOR),
        Node::CreateAmStmt(_) => (Create, O::OBJECT_ACCESS_METHOD),
        Node::CreateCastStmt(_) => (Create, O::OBJECT_CAST),
        Node::AlterCollationStmt(_) => (Alter, O::OBJECT_COLLATION),
        Node::CreateConversionStmt(_) => (Create, O::OBJECT_CONVERSION),
        Node::CreateEventTrigStmt(_) => (Create, O::OBJECT_EVENT_TRIGGER),
        Node::AlterEventTrigStmt(_) => (Alter, O::OBJECT_EVENT_TRIGGER),
        Node::CreateFdwStmt(_) => (Create, O::OBJECT_FDW),
        Node::AlterFdwStmt(_) => (Alter, O::OBJECT_FDW),
        Node::CreateForeignServerStmt(_) => (Create, O::OBJECT_FOREIGN_SERVER),
        Node::AlterForeignServerStmt(_) => (Alter, O::OBJECT_FOREIGN_SERVER),
        Node::CreateForeignTableStmt(_) => (Create, O::OBJECT_FOREIGN_TABLE),
        Node::CreatePLangStmt(_) => (Create, O::OBJECT_LANGUAGE),
        Node::CreateOpClassStmt(_) => (Create, O::OBJECT_OPCLASS),
        Node::CreateOpFamilyStmt(_) => (Create, O::OBJECT_OPFAMILY),
        Node::AlterOpFamilyStmt(_) => (Alter, O::OBJECT_OPFAMILY),
        Node::CreatePublicationStmt(_) => (Create, O::OBJECT_PUBLICATION),
        Node::AlterPublicationStmt(_) => (Alter, O::OBJECT_PUBLICATION),
        Node::CreateSubscriptionStmt(_) => (Create, O::OBJECT_SUBSCRIPTION),
        Node::AlterSubscriptionStmt(_) => (Alter, O::OBJECT_SUBSCRIPTION),
        Node::DropSubscriptionStmt(_) => (Drop, O::OBJECT_SUBSCRIPTION),
        Node::CreateStatsStmt(_) => (Create, O::OBJECT_STATISTIC_EXT),
        Node::AlterStatsStmt(_) => (Alter, O::OBJECT_STATISTIC_EXT),
        Node::CreateTableSpaceStmt(_) => (Create, O::OBJECT_TABLESPACE),
        Node::AlterTableSpaceOptionsStmt(_) => (Alter, O::OBJECT_TABLESPACE),
        Node::DropTableSpaceStmt(_) => (Drop, O::OBJECT_TABLESPACE),
        Node::CreateTransformStmt(_) => (Create, O::OBJECT_TRANSFORM),
        Node::AlterTSConfigurationStmt(_) => (Alter, O::OBJECT_TSCONFIGURATION),
        Node::AlterTSDictionaryStmt(_) => (Alter, O::OBJECT_TSDICTIONARY),
        Node::CreateUserMappingStmt(_) => (Create, O::OBJECT_USER_MAPPING),
        Node::AlterUserMappingStmt(_) => (Alter, O::OBJECT_USER_MAPPING),
        Node::DropUserMappingStmt(_) => (Drop, O::OBJECT_USER_MAPPING),
        _ => return None,
    })
}

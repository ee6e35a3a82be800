//! `DdlCommand`: what event triggers learn about a statement from its parse tree.

use pg::{
    ParsedStatement,
    ast::{
        AlterDomainType, AlterTableStmt, AlterTableType, CreateFunctionStmt, FunctionParameterMode, GrantStmt, List,
        Node, ObjectType as O, RangeVar, RenameStmt, Str,
    },
    maintenance::{Reindex, ReindexScope},
};

use super::{
    policy::{name_parts, text_or_empty},
    reference::{ObjectReference, type_text},
    tag,
};

/// A statement that fires event triggers.
#[derive(Clone, Debug)]
pub struct DdlCommand {
    /// The command tag, as in `TG_TAG`.
    pub tag: &'static str,
    /// The object that `pg_event_trigger_ddl_commands()` reports.
    pub subject: CommandSubject,
    /// The policies, columns, constraints and defaults that the statement drops by name.
    pub dropped_parts: Vec<ObjectReference>,
    /// True if the statement is REINDEX or says CONCURRENTLY, and so runs in transactions of its own.
    pub is_concurrent: bool,
}

/// The object that a DDL command is about.
#[derive(Clone, Debug)]
pub enum CommandSubject {
    /// The command is a DROP, which reports its objects to `sql_drop` instead.
    Dropped,
    /// The objects that the command creates, or else the one named here, which it replaces.
    /// CREATE INDEX names its table.
    Created(Option<ObjectReference>),
    /// An object that exists before the command, by the name that it has then.
    Altered(ObjectReference),
    /// The command changes privileges on objects of the kind with this keyword, such as `TABLE`.
    Privileges(&'static str),
    /// The command rebuilds these indexes.
    Indexes(ReindexScope),
}

impl DdlCommand {
    /// Returns `None` for a statement that fires no event triggers.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        let node = parsed.node();
        let tag = match node {
            Node::SelectStmt(_) => parsed.select_into().map(|_| "SELECT INTO")?,
            other => tag::event_trigger_tag(other)?,
        };

        let subject = match node {
            Node::GrantStmt(grant) => CommandSubject::Privileges(granted_kind(grant)?.0),
            Node::AlterDefaultPrivilegesStmt(alter) => {
                CommandSubject::Privileges(granted_kind(alter.action.as_deref()?)?.1)
            }
            Node::ReindexStmt(_) => CommandSubject::Indexes(Reindex::of(parsed).ok()?.scope),
            _ if tag.starts_with("DROP") => CommandSubject::Dropped,
            _ => altered_object(node)
                .map_or_else(|| CommandSubject::Created(replaced_object(node)), CommandSubject::Altered),
        };

        let detaches_concurrently = |command: &Node| {
            let Node::AlterTableCmd(command) = command else { return false };
            matches!(&command.def, Some(Node::PartitionCmd(partition)) if partition.concurrent)
        };
        let is_concurrent = match node {
            Node::IndexStmt(create) => create.concurrent,
            Node::DropStmt(drop) => drop.concurrent,
            Node::ReindexStmt(_) => true,
            Node::AlterTableStmt(alter) => alter.cmds.iter().flatten().any(detaches_concurrently),
            _ => false,
        };
        Some(DdlCommand { tag, subject, dropped_parts: dropped_subobjects(node), is_concurrent })
    }
}

/// Returns the keywords for the objects of GRANT and of ALTER DEFAULT PRIVILEGES; `None` for cluster-wide objects.
fn granted_kind(grant: &GrantStmt) -> Option<(&'static str, &'static str)> {
    Some(match grant.objtype {
        O::OBJECT_TABLE => ("TABLE", "TABLES"),
        O::OBJECT_SEQUENCE => ("SEQUENCE", "SEQUENCES"),
        O::OBJECT_FUNCTION => ("FUNCTION", "FUNCTIONS"),
        O::OBJECT_PROCEDURE => ("PROCEDURE", "PROCEDURES"),
        O::OBJECT_ROUTINE => ("ROUTINE", "ROUTINES"),
        O::OBJECT_TYPE => ("TYPE", "TYPES"),
        O::OBJECT_DOMAIN => ("DOMAIN", "DOMAINS"),
        O::OBJECT_SCHEMA => ("SCHEMA", "SCHEMAS"),
        O::OBJECT_LANGUAGE => ("LANGUAGE", "LANGUAGES"),
        O::OBJECT_LARGEOBJECT => ("LARGE OBJECT", "LARGE OBJECTS"),
        _ => return None,
    })
}

fn relation_reference(name: &Option<Box<RangeVar>>) -> Option<ObjectReference> {
    Some(ObjectReference::in_relation("relation", name.as_deref()?, None))
}

fn subobject_reference(kind: &str, relation: &Option<Box<RangeVar>>, name: &Option<Str>) -> Option<ObjectReference> {
    Some(ObjectReference::in_relation(kind, relation.as_deref()?, name.as_deref()))
}

fn reference_from_list(kind: O, parts: &List) -> Option<ObjectReference> {
    ObjectReference::from_node(kind, &Node::List(parts.clone()))
}

fn domain_constraint(domain: ObjectReference, name: &Option<Str>) -> ObjectReference {
    ObjectReference { kind: "domain constraint".to_owned(), arguments: Some(vec![text_or_empty(name)]), ..domain }
}

/// Returns the existing object that a statement changes; `None` for CREATE.
fn altered_object(node: &Node) -> Option<ObjectReference> {
    let reference = |kind: O, object: &Option<Node>| ObjectReference::from_node(kind, object.as_ref()?);
    match node {
        Node::AlterTableStmt(alter) => relation_reference(&alter.relation),
        Node::AlterSeqStmt(alter) => relation_reference(&alter.sequence),
        Node::RefreshMatViewStmt(refresh) => relation_reference(&refresh.relation),
        Node::RenameStmt(rename) => renamed_object(rename),
        Node::AlterObjectSchemaStmt(alter) => {
            relation_reference(&alter.relation).or(reference(alter.objectType, &alter.object))
        }
        Node::AlterOwnerStmt(alter) => reference(alter.objectType, &alter.object),
        Node::CommentStmt(comment) => reference(comment.objtype, &comment.object),
        Node::AlterFunctionStmt(alter) => reference(alter.objtype, &alter.func.clone().map(Node::ObjectWithArgs)),
        Node::AlterOperatorStmt(alter) => {
            reference(O::OBJECT_OPERATOR, &alter.opername.clone().map(Node::ObjectWithArgs))
        }
        Node::AlterEnumStmt(alter) => reference_from_list(O::OBJECT_TYPE, &alter.typeName),
        Node::AlterDomainStmt(alter) => reference_from_list(O::OBJECT_DOMAIN, &alter.typeName),
        Node::AlterCollationStmt(alter) => reference_from_list(O::OBJECT_COLLATION, &alter.collname),
        Node::AlterStatsStmt(alter) => reference_from_list(O::OBJECT_STATISTIC_EXT, &alter.defnames),
        Node::AlterTSConfigurationStmt(alter) => reference_from_list(O::OBJECT_TSCONFIGURATION, &alter.cfgname),
        Node::AlterTSDictionaryStmt(alter) => reference_from_list(O::OBJECT_TSDICTIONARY, &alter.dictname),
        Node::AlterOpFamilyStmt(alter) => {
            let names = [vec![text_or_empty(&alter.amname)], name_parts(&alter.opfamilyname)].concat();
            Some(ObjectReference::new("operator family", names))
        }
        Node::AlterExtensionStmt(alter) => Some(ObjectReference::new("extension", vec![text_or_empty(&alter.extname)])),
        Node::AlterExtensionContentsStmt(alter) => {
            Some(ObjectReference::new("extension", vec![text_or_empty(&alter.extname)]))
        }
        Node::AlterPolicyStmt(alter) => subobject_reference("policy", &alter.table, &alter.policy_name),
        Node::AlterSubscriptionStmt(alter) => {
            Some(ObjectReference::new("subscription", vec![text_or_empty(&alter.subname)]))
        }
        Node::AlterPublicationStmt(alter) if !alter.options.is_empty() => {
            Some(ObjectReference::new("publication", vec![text_or_empty(&alter.pubname)]))
        }
        _ => None,
    }
}

fn renamed_object(rename: &RenameStmt) -> Option<ObjectReference> {
    let in_relation = |kind: &str| subobject_reference(kind, &rename.relation, &rename.subname);
    match rename.renameType {
        O::OBJECT_COLUMN | O::OBJECT_ATTRIBUTE => in_relation("table column"),
        O::OBJECT_TABCONSTRAINT => in_relation("table constraint"),
        O::OBJECT_TRIGGER => in_relation("trigger"),
        O::OBJECT_RULE => in_relation("rule"),
        O::OBJECT_POLICY => in_relation("policy"),
        O::OBJECT_SCHEMA => Some(ObjectReference::new("schema", vec![text_or_empty(&rename.subname)])),
        O::OBJECT_DOMCONSTRAINT => Some(domain_constraint(
            ObjectReference::from_node(O::OBJECT_DOMAIN, rename.object.as_ref()?)?,
            &rename.subname,
        )),
        kind => {
            relation_reference(&rename.relation).or_else(|| ObjectReference::from_node(kind, rename.object.as_ref()?))
        }
    }
}

/// Returns the object that a CREATE leaves behind, if it may have no new catalog record. For an index, returns
/// its table.
fn replaced_object(node: &Node) -> Option<ObjectReference> {
    match node {
        Node::ViewStmt(create) => relation_reference(&create.view),
        Node::IndexStmt(create) => relation_reference(&create.relation),
        Node::CreateSchemaStmt(create) => Some(ObjectReference::new("schema", vec![text_or_empty(&create.schemaname)])),
        Node::CreateFunctionStmt(create) => Some(routine_reference(create)),
        Node::CreateTrigStmt(create) => subobject_reference("trigger", &create.relation, &create.trigname),
        Node::RuleStmt(create) => subobject_reference("rule", &create.relation, &create.rulename),
        Node::CreatePolicyStmt(create) => subobject_reference("policy", &create.table, &create.policy_name),
        Node::DefineStmt(create) if create.replace => reference_from_list(create.kind, &create.defnames),
        _ => None,
    }
}

fn routine_reference(create: &CreateFunctionStmt) -> ObjectReference {
    let input = |node: &Node| {
        let Node::FunctionParameter(parameter) = node else { return None };
        let outputs = [FunctionParameterMode::FUNC_PARAM_OUT, FunctionParameterMode::FUNC_PARAM_TABLE];
        parameter.argType.as_deref().filter(|_| !outputs.contains(&parameter.mode)).map(type_text)
    };
    let arguments = Some(create.parameters.iter().flatten().filter_map(input).collect());
    ObjectReference { arguments, ..ObjectReference::new("routine", name_parts(&create.funcname)) }
}

fn dropped_subobjects(node: &Node) -> Vec<ObjectReference> {
    match node {
        Node::DropStmt(drop) if drop.removeType == O::OBJECT_POLICY => {
            drop.objects.iter().flatten().filter_map(|name| ObjectReference::from_node(drop.removeType, name)).collect()
        }
        Node::AlterDomainStmt(alter) if alter.subtype == AlterDomainType::AD_DropConstraint => Vec::from_iter(
            reference_from_list(O::OBJECT_DOMAIN, &alter.typeName).map(|domain| domain_constraint(domain, &alter.name)),
        ),
        Node::AlterTableStmt(alter) => {
            alter.cmds.iter().flatten().filter_map(|command| dropped_subobject(alter, command)).collect()
        }
        _ => Vec::new(),
    }
}

fn dropped_subobject(alter: &AlterTableStmt, command: &Node) -> Option<ObjectReference> {
    let Node::AlterTableCmd(command) = command else { return None };
    let kind = match command.subtype {
        AlterTableType::AT_DropColumn => "table column",
        AlterTableType::AT_DropConstraint => "table constraint",
        AlterTableType::AT_ColumnDefault if command.def.is_none() => "default value",
        _ => return None,
    };
    subobject_reference(kind, &alter.relation, &command.name)
}

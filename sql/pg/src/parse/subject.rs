//! Tells from the node of a statement's parse tree which reader converts it.

use rupg_sql::nodes::{Node, ObjectType, RepackCommand, VariableSetKind, VariableSetStmt};

use crate::parse::parsed::{Kind, ParsedStatement};

/// What a statement is about. A reader may still decline a statement of its subject, which then counts as `Other`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A query, a write, CALL or DO.
    Rows,
    /// A [`crate::control::ControlStatement`].
    Control,
    /// COPY.
    Copy,
    /// EXPLAIN.
    Explain,
    /// PREPARE of a statement.
    Prepare,
    /// EXECUTE.
    Execute,
    /// DECLARE … CURSOR.
    Declare,
    /// FETCH or MOVE.
    Fetch,
    /// SET or RESET of a setting.
    Set,
    /// `SET name FROM CURRENT`, alone or in ALTER ROLE or ALTER DATABASE.
    FromCurrent,
    /// VACUUM, ANALYZE, CLUSTER or CHECKPOINT.
    Maintenance,
    /// REINDEX.
    Reindex,
    /// LOAD.
    Load,
    /// Privileges, owners and policies.
    Access,
    /// ALTER DOMAIN.
    Domain,
    /// A database.
    Database,
    /// Roles, their memberships, and stored settings.
    Role,
    /// An event trigger.
    EventTrigger,
    /// A subscription.
    Subscription,
    /// A publication.
    Publication,
    /// DROP, possibly of a kind of object that FlareDB lacks.
    Drop,
    /// Anything else, which is left to the analyser.
    Other,
}

impl Subject {
    /// Returns the subject of RENAME or COMMENT for this type of object.
    fn from_object_type(object_type: ObjectType) -> Self {
        match object_type {
            ObjectType::OBJECT_POLICY => Subject::Access,
            ObjectType::OBJECT_DOMCONSTRAINT => Subject::Domain,
            ObjectType::OBJECT_DATABASE => Subject::Database,
            ObjectType::OBJECT_ROLE => Subject::Role,
            ObjectType::OBJECT_EVENT_TRIGGER => Subject::EventTrigger,
            ObjectType::OBJECT_SUBSCRIPTION => Subject::Subscription,
            ObjectType::OBJECT_PUBLICATION => Subject::Publication,
            _ => Subject::Other,
        }
    }
}

impl ParsedStatement {
    /// Returns what the statement is about.
    pub fn subject(&self) -> Subject {
        let is_current =
            |set: Option<&VariableSetStmt>| set.is_some_and(|set| set.kind == VariableSetKind::VAR_SET_CURRENT);
        match &self.node {
            Node::TransactionStmt(_) => Subject::Control,
            Node::VariableSetStmt(set) => match set.kind {
                VariableSetKind::VAR_SET_MULTI => Subject::Control,
                VariableSetKind::VAR_SET_CURRENT => Subject::FromCurrent,
                _ => Subject::Set,
            },
            Node::VariableShowStmt(_) | Node::DiscardStmt(_) | Node::DeallocateStmt(_) => Subject::Control,
            Node::ClosePortalStmt(_) | Node::NotifyStmt(_) | Node::ListenStmt(_) | Node::UnlistenStmt(_) => {
                Subject::Control
            }
            Node::CopyStmt(_) => Subject::Copy,
            Node::ExplainStmt(_) => Subject::Explain,
            Node::PrepareStmt(_) => Subject::Prepare,
            Node::ExecuteStmt(_) => Subject::Execute,
            Node::DeclareCursorStmt(_) => Subject::Declare,
            Node::FetchStmt(_) => Subject::Fetch,
            Node::VacuumStmt(_) | Node::CheckPointStmt(_) => Subject::Maintenance,
            Node::RepackStmt(repack) if repack.command == RepackCommand::REPACK_COMMAND_CLUSTER => Subject::Maintenance,
            Node::ReindexStmt(_) => Subject::Reindex,
            Node::LoadStmt(_) => Subject::Load,
            _ if matches!(self.kind(), Kind::Rows | Kind::Code) => Subject::Rows,
            Node::AlterRoleSetStmt(alter) if is_current(alter.setstmt.as_deref()) => Subject::FromCurrent,
            Node::AlterDatabaseSetStmt(alter) if is_current(alter.setstmt.as_deref()) => Subject::FromCurrent,
            Node::RenameStmt(rename) => Subject::from_object_type(rename.renameType),
            Node::CommentStmt(comment) => Subject::from_object_type(comment.objtype),
            Node::DropStmt(drop) if drop.removeType == ObjectType::OBJECT_POLICY => Subject::Access,
            Node::DropStmt(_) | Node::DropTableSpaceStmt(_) | Node::DropUserMappingStmt(_) => Subject::Drop,
            Node::GrantStmt(_) | Node::AlterDefaultPrivilegesStmt(_) => Subject::Access,
            Node::CreatePolicyStmt(_) | Node::AlterPolicyStmt(_) => Subject::Access,
            Node::AlterOwnerStmt(_) | Node::ReassignOwnedStmt(_) | Node::DropOwnedStmt(_) => Subject::Access,
            // These two may name an owner.
            Node::AlterTableStmt(_) | Node::CreateSchemaStmt(_) => Subject::Access,
            Node::AlterDomainStmt(_) => Subject::Domain,
            Node::CreatedbStmt(_) | Node::DropdbStmt(_) => Subject::Database,
            Node::AlterDatabaseStmt(_) | Node::AlterDatabaseRefreshCollStmt(_) => Subject::Database,
            Node::CreateRoleStmt(_) | Node::AlterRoleStmt(_) | Node::DropRoleStmt(_) | Node::GrantRoleStmt(_) => {
                Subject::Role
            }
            Node::AlterRoleSetStmt(_) | Node::AlterDatabaseSetStmt(_) | Node::AlterSystemStmt(_) => Subject::Role,
            Node::CreateEventTrigStmt(_) | Node::AlterEventTrigStmt(_) => Subject::EventTrigger,
            Node::CreateSubscriptionStmt(_) | Node::AlterSubscriptionStmt(_) | Node::DropSubscriptionStmt(_) => {
                Subject::Subscription
            }
            Node::CreatePublicationStmt(_) | Node::AlterPublicationStmt(_) => Subject::Publication,
            _ => Subject::Other,
        }
    }
}

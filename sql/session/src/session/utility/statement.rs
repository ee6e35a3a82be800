//! The utility statements as parsed values, and what a session must know of each before it runs.

use std::sync::Arc;

use analyzer::ddl::{
    CreateTableAs, DatabaseStatement, Ddl, DropOfNothing, EventTriggerStatement, Lock, PublicationStatement, Refresh,
    RoleStatement, SetConstraints, SubscriptionStatement, access::AccessStatement, object::AlterDomain,
};
use catalog::error::SqlError;
use pg::{
    ParsedStatement,
    extensions::Statement as ExtensionStatement,
    maintenance::{Maintenance, Reindex},
    settings::SetStatement,
};
use syntax::{AsOfTime, Command, SplitStatement, flashback::Flashback};

use super::flashback::result;
use crate::{
    field::Field,
    session::settings::{definitions::SEED_SETTING, log_settings::LogClass},
};

pub(super) const CLUSTER_TAG: &str = "CLUSTER";

/// A utility statement (DDL, VACUUM and the like), which runs without the planner and the executor. A variant's last
/// `String` is the statement's text.
#[derive(Debug)]
pub enum UtilityStatement {
    Access(Box<AccessStatement>),
    /// CREATE DATABASE with AS OF SYSTEM TIME.
    CreateBranch(Box<DatabaseStatement>, Arc<AsOfTime>),
    CreateMaterializedView(Box<CreateTableAs>),
    CreatePgCron(String),
    CreatePostgis(String),
    Database(Box<DatabaseStatement>),
    Ddl(Box<Ddl>, String),
    Domain(Box<AlterDomain>),
    DropOfNothing(DropOfNothing),
    EventTrigger(Box<EventTriggerStatement>),
    /// Creates, updates or moves an extension that is not built in.
    ExtensionScripts(Box<ExtensionStatement>, String),
    Flashback(Box<Flashback>),
    Load {
        file: String,
    },
    Lock(Lock, String),
    Maintenance(Maintenance),
    Publication(Box<PublicationStatement>),
    Refresh(Refresh),
    /// A statement that has valid syntax but cannot run. Its error is raised only when its turn comes, after the
    /// earlier statements of the same Query message.
    Refused(Box<SqlError>),
    Reindex(Reindex),
    Role(Box<RoleStatement>),
    Set(SetStatement),
    SetConstraints(SetConstraints),
    /// A statement with `SET name FROM CURRENT`, which takes the value from the session that runs it.
    SetFromCurrent(ParsedStatement),
    Split(Box<SplitStatement>),
    Subscription(Box<SubscriptionStatement>),
}

impl UtilityStatement {
    /// Returns whether the statement runs several steps in one transaction. Outside of a transaction block, such a
    /// statement is retried from its start after a conflict.
    pub fn has_steps(&self) -> bool {
        match self {
            Self::CreateBranch(..) | Self::CreateMaterializedView(_) | Self::Refresh(_) | Self::Reindex(_) => true,
            Self::CreatePgCron(_) | Self::CreatePostgis(_) | Self::ExtensionScripts(..) => true,
            Self::Database(statement) => matches!(**statement, DatabaseStatement::Create { .. }),
            Self::Ddl(ddl, _) => matches!(&**ddl, Ddl::CreateTable(create) if !create.likes.is_empty()),
            Self::Maintenance(maintenance) => maintenance.index.is_some(),
            _ => false,
        }
    }

    /// Returns whether the statement may compute or block, and so must run on the session's own thread.
    pub fn needs_thread(&self) -> bool {
        match self {
            // The state of `random()` belongs to the session's thread.
            Self::Set(set) => set.assignment.name.as_deref() == Some(SEED_SETTING),
            _ => true,
        }
    }

    /// Returns false if the statement is sure to fire no event trigger.
    pub fn may_fire_event_triggers(&self) -> bool {
        match self {
            Self::Flashback(_) => false,
            Self::Reindex(_) => true,
            _ => self.log_class() == LogClass::Ddl,
        }
    }

    /// Returns the columns of the statement's result, if it has one.
    pub fn result_fields(&self) -> Option<Arc<[Field]>> {
        matches!(self, Self::Flashback(_)).then(result::fields)
    }

    /// Returns the lowest value of `log_statement` that logs the statement.
    pub fn log_class(&self) -> LogClass {
        match self {
            Self::Load { .. } | Self::Lock(..) | Self::Reindex(_) | Self::Set(_) | Self::SetConstraints(_) => {
                LogClass::All
            }
            Self::Maintenance(maintenance) if maintenance.tag != CLUSTER_TAG => LogClass::All,
            Self::Ddl(ddl, _) if matches!(**ddl, Ddl::Truncate(_)) => LogClass::Mod,
            _ => LogClass::Ddl,
        }
    }
}

/// A parsed statement: either a utility statement or a command that needs planning.
#[derive(Clone, Debug)]
pub enum ClassifiedStatement {
    Utility(Arc<UtilityStatement>),
    Command(Command),
}

impl From<UtilityStatement> for ClassifiedStatement {
    fn from(statement: UtilityStatement) -> Self {
        ClassifiedStatement::Utility(Arc::new(statement))
    }
}

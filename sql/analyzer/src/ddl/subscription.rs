//! Typed forms of CREATE, ALTER and DROP SUBSCRIPTION, and of COMMENT ON SUBSCRIPTION.

use std::fmt;

use pg::{
    Error, ParsedStatement, Result, SqlState,
    ast::{AlterSubscriptionStmt, AlterSubscriptionType, DefElem, List, Node, ObjectType},
    parsed::not_yet,
    pg_bail, pg_error,
};

use super::{
    policy::{name_parts, text_or_empty},
    publication::{boolean_option, newer_syntax_error, option_text, plain_name, syntax_error},
    source::error_at,
};

/// The options that ALTER SUBSCRIPTION … SET can change.
const STORED_OPTIONS: [&str; 10] = [
    "slot_name",
    "synchronous_commit",
    "binary",
    "streaming",
    "disable_on_error",
    "failover",
    "origin",
    "password_required",
    "run_as_owner",
    "two_phase",
];
/// The options that only CREATE SUBSCRIPTION has.
const CREATION_OPTIONS: [&str; 4] = ["connect", "enabled", "create_slot", "copy_data"];
/// The values of `synchronous_commit`, other than the further spellings of Boolean values.
const COMMIT_LEVELS: [&str; 5] = ["local", "remote_write", "remote_apply", "on", "off"];
/// The maximum length of a replication slot's name, in bytes.
const MAX_SLOT_NAME_BYTES: usize = 63;

/// A statement about one subscription, other than OWNER TO.
#[derive(Clone)]
pub struct SubscriptionStatement {
    /// The subscription's name.
    pub name: String,
    /// What the statement does.
    pub action: SubscriptionAction,
}

/// The operation of a statement about a subscription. It has no `Debug`, since a connection string may hold a password.
#[derive(Clone)]
pub enum SubscriptionAction {
    /// CREATE SUBSCRIPTION.
    Create {
        /// The libpq connection string of the publisher.
        connection: String,
        /// The names of the publications.
        publications: Vec<String>,
        /// The options, including those that `connect = false` implies.
        options: SubscriptionOptions,
    },
    /// ALTER SUBSCRIPTION … SET with options.
    SetOptions(SubscriptionOptions),
    /// ALTER SUBSCRIPTION … CONNECTION, with the new connection string.
    SetConnection(String),
    /// ALTER SUBSCRIPTION … SET, ADD or DROP PUBLICATION.
    ChangePublications(PublicationEdit, Vec<String>, SubscriptionOptions),
    /// ALTER SUBSCRIPTION … REFRESH PUBLICATION.
    Refresh(SubscriptionOptions),
    /// ENABLE (`true`) or DISABLE.
    Enable(bool),
    /// ALTER SUBSCRIPTION … SKIP, with the text of the LSN; `None` for NONE.
    Skip(Option<String>),
    /// RENAME TO, with the new name.
    Rename(String),
    /// COMMENT ON SUBSCRIPTION. An empty text removes the comment.
    Comment(String),
    /// DROP SUBSCRIPTION.
    Drop {
        /// True if IF EXISTS was given.
        if_exists: bool,
    },
}

/// How a statement changes a subscription's list of publications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicationEdit {
    /// The names replace the list.
    Set,
    /// The names are added to the list.
    Add,
    /// The names are removed from the list.
    Drop,
}

/// The options that a statement gives. `None` stands for one that it omits.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "each is the option of that name in PostgreSQL's manual, CREATE SUBSCRIPTION")]
pub struct SubscriptionOptions {
    pub connect: Option<bool>,
    pub enabled: Option<bool>,
    pub create_slot: Option<bool>,
    pub copy_data: Option<bool>,
    pub refresh: Option<bool>,
    pub binary: Option<bool>,
    pub streaming: Option<bool>,
    /// Whether `streaming` is `parallel`.
    pub parallel: Option<bool>,
    pub password_required: Option<bool>,
    pub run_as_owner: Option<bool>,
    /// Whether `origin` is `none` rather than `any`.
    pub only_local: Option<bool>,
    pub disable_on_error: Option<bool>,
    /// `Some(None)` stands for NONE.
    pub slot_name: Option<Option<String>>,
    pub synchronous_commit: Option<String>,
    /// `Some(None)` stands for NONE.
    lsn: Option<Option<String>>,
}

impl fmt::Debug for SubscriptionStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.tag(), self.name)
    }
}

impl SubscriptionStatement {
    /// Converts a parsed statement, or returns `None` if it is of another kind. Fails with 42601 for invalid options
    /// and for the clauses of later PostgreSQL versions, and with 0A000 for `two_phase` and `failover`.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let (name, action) = match parsed.node() {
            Node::CreateSubscriptionStmt(create) if create.servername.is_some() => {
                return Err(newer_syntax_error("SERVER"));
            }
            Node::CreateSubscriptionStmt(create) => {
                let options = read_options(&create.options, &[&STORED_OPTIONS[..], &CREATION_OPTIONS[..]].concat())?;
                let connection = text_or_empty(&create.conninfo);
                let publications = name_parts(&create.publication);
                let options = options.resolve_for_create()?;
                (text_or_empty(&create.subname), SubscriptionAction::Create { connection, publications, options })
            }
            Node::AlterSubscriptionStmt(alter) => (text_or_empty(&alter.subname), read_alter_action(alter)?),
            Node::DropSubscriptionStmt(drop) => {
                (text_or_empty(&drop.subname), SubscriptionAction::Drop { if_exists: drop.missing_ok })
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_SUBSCRIPTION => {
                (plain_name(&rename.object), SubscriptionAction::Rename(text_or_empty(&rename.newname)))
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_SUBSCRIPTION => {
                (plain_name(&comment.object), SubscriptionAction::Comment(text_or_empty(&comment.comment)))
            }
            _ => return Ok(None),
        };
        Ok(Some(SubscriptionStatement { name, action }))
    }

    /// Returns the command tag.
    pub fn tag(&self) -> &'static str {
        match self.action {
            SubscriptionAction::Create { .. } => "CREATE SUBSCRIPTION",
            SubscriptionAction::Drop { .. } => "DROP SUBSCRIPTION",
            SubscriptionAction::Comment(_) => "COMMENT",
            _ => "ALTER SUBSCRIPTION",
        }
    }

    /// If the statement asks the publisher for its tables, returns whether new ones are to be copied.
    pub fn fetches_tables(&self) -> Option<bool> {
        let (options, fetches) = match &self.action {
            SubscriptionAction::Create { options, .. } => (options, options.connect),
            SubscriptionAction::ChangePublications(_, _, options) => (options, options.refresh),
            SubscriptionAction::Refresh(options) => (options, None),
            _ => return None,
        };
        fetches.unwrap_or(true).then_some(options.copy_data.unwrap_or(true))
    }
}

fn read_alter_action(alter: &AlterSubscriptionStmt) -> Result<SubscriptionAction> {
    use AlterSubscriptionType as Kind;
    let options = |allowed: &[&str]| read_options(&alter.options, allowed);
    let publications = |edit: PublicationEdit| -> Result<SubscriptionAction> {
        Ok(SubscriptionAction::ChangePublications(
            edit,
            name_parts(&alter.publication),
            options(&["refresh", "copy_data"])?,
        ))
    };
    Ok(match alter.kind {
        Kind::ALTER_SUBSCRIPTION_OPTIONS => SubscriptionAction::SetOptions(options(&STORED_OPTIONS)?),
        Kind::ALTER_SUBSCRIPTION_CONNECTION => SubscriptionAction::SetConnection(text_or_empty(&alter.conninfo)),
        Kind::ALTER_SUBSCRIPTION_SET_PUBLICATION => publications(PublicationEdit::Set)?,
        Kind::ALTER_SUBSCRIPTION_ADD_PUBLICATION => publications(PublicationEdit::Add)?,
        Kind::ALTER_SUBSCRIPTION_DROP_PUBLICATION => publications(PublicationEdit::Drop)?,
        Kind::ALTER_SUBSCRIPTION_REFRESH_PUBLICATION => SubscriptionAction::Refresh(options(&["copy_data"])?),
        Kind::ALTER_SUBSCRIPTION_ENABLED => SubscriptionAction::Enable(options(&["enabled"])?.enabled == Some(true)),
        Kind::ALTER_SUBSCRIPTION_SKIP => SubscriptionAction::Skip(options(&["lsn"])?.lsn.flatten()),
        Kind::ALTER_SUBSCRIPTION_SERVER => return Err(newer_syntax_error("SERVER")),
        _ => return Err(newer_syntax_error("SEQUENCES")),
    })
}

fn read_options(list: &List, allowed: &[&str]) -> Result<SubscriptionOptions> {
    let mut options = SubscriptionOptions::default();
    for node in list.iter().flatten() {
        let Node::DefElem(option) = node else { continue };
        let name = option.defname.as_deref().unwrap_or_default();
        if !allowed.contains(&name) {
            return Err(syntax_error(format!("unrecognized subscription parameter: \"{name}\"")));
        }
        if options.set(name, option)? {
            return Err(error_at(SqlState::SYNTAX_ERROR, "conflicting or redundant options", option.location));
        }
    }
    Ok(options)
}

impl SubscriptionOptions {
    /// Sets the option `name`, and returns whether it was set before.
    fn set(&mut self, name: &str, option: &DefElem) -> Result<bool> {
        let word = || option_text(option).ok_or_else(|| syntax_error(format!("{name} requires a parameter")));
        let unless_none = || word().map(|word| Some(word).filter(|word| word != "none"));
        let flag = match name {
            "slot_name" => {
                return Ok(self.slot_name.replace(unless_none()?.map(validate_slot_name).transpose()?).is_some());
            }
            "synchronous_commit" => {
                return Ok(self.synchronous_commit.replace(validate_commit_level(word()?)?).is_some());
            }
            "lsn" => return Ok(self.lsn.replace(unless_none()?).is_some()),
            "origin" => {
                let value = word()?.to_ascii_lowercase();
                if value != "none" && value != "any" {
                    pg_bail!(INVALID_PARAMETER_VALUE, "unrecognized origin value: \"{value}\"");
                }
                return Ok(self.only_local.replace(value == "none").is_some());
            }
            "streaming" => {
                let is_parallel = word().is_ok_and(|mode| mode.eq_ignore_ascii_case("parallel"));
                self.streaming = Some(is_parallel || boolean_option(option)?);
                return Ok(self.parallel.replace(is_parallel).is_some());
            }
            "two_phase" | "failover" if boolean_option(option)? => {
                return Err(not_yet(&format!("a subscription with {name} = true")));
            }
            "two_phase" | "failover" => return Ok(false),
            "run_as_owner" => &mut self.run_as_owner,
            "connect" => &mut self.connect,
            "enabled" => &mut self.enabled,
            "create_slot" => &mut self.create_slot,
            "copy_data" => &mut self.copy_data,
            "refresh" => &mut self.refresh,
            "binary" => &mut self.binary,
            "password_required" => &mut self.password_required,
            _ => &mut self.disable_on_error,
        };
        Ok(flag.replace(boolean_option(option)?).is_some())
    }

    /// Checks that the options of CREATE SUBSCRIPTION fit together, and adds those that they imply.
    fn resolve_for_create(mut self) -> Result<Self> {
        let exclusive =
            |one: &str, name: &str| syntax_error(format!("{one} and {name} = true are mutually exclusive options"));
        if self.connect == Some(false) {
            let needing_publisher = [
                ("enabled", &mut self.enabled),
                ("create_slot", &mut self.create_slot),
                ("copy_data", &mut self.copy_data),
            ];
            for (name, flag) in needing_publisher {
                if flag.replace(false) == Some(true) {
                    return Err(exclusive("connect = false", name));
                }
            }
        }

        if self.slot_name == Some(None) {
            for (name, flag) in [("enabled", self.enabled), ("create_slot", self.create_slot)] {
                match flag {
                    Some(false) => {}
                    Some(true) => return Err(exclusive("slot_name = NONE", name)),
                    None => {
                        return Err(syntax_error(format!(
                            "subscription with slot_name = NONE must also set {name} = false"
                        )));
                    }
                }
            }
        }
        Ok(self)
    }
}

/// Returns `name` if it is valid for a replication slot.
fn validate_slot_name(name: String) -> Result<String> {
    let invalid =
        |state: SqlState, reason: &str| Error::new(state, format!("replication slot name \"{name}\" {reason}"));
    if name.is_empty() {
        return Err(invalid(SqlState::INVALID_NAME, "is too short"));
    }
    if name.len() > MAX_SLOT_NAME_BYTES {
        return Err(invalid(SqlState::NAME_TOO_LONG, "is too long"));
    }
    if !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
        let hint = "Replication slot names may only contain lower case letters, numbers, and the underscore character.";
        return Err(invalid(SqlState::INVALID_NAME, "contains invalid character").with_hint(hint));
    }
    Ok(name)
}

/// Returns `level` if it is a value of `synchronous_commit`.
fn validate_commit_level(level: String) -> Result<String> {
    let mut levels = COMMIT_LEVELS.into_iter().chain(["true", "false", "yes", "no", "1", "0"]);
    if levels.any(|candidate| candidate.eq_ignore_ascii_case(&level)) {
        return Ok(level);
    }
    Err(pg_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"synchronous_commit\": \"{level}\"")
        .with_hint(format!("Available values: {}.", COMMIT_LEVELS.join(", "))))
}

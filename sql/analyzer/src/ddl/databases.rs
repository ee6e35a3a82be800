//! Statements about databases: CREATE, ALTER, DROP, COMMENT ON.

use pg::{
    Error, ParsedStatement, Result, SqlState,
    ast::{Node, ObjectType, Str},
    collation::{CollationDefinition, DatabaseLocale, LocaleProvider},
    copy::{CopyOptionValue, read_option},
    parsed::not_yet,
    pg_bail, pg_error,
};

/// A statement about a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseStatement {
    /// A CREATE DATABASE statement.
    Create {
        /// The name of the new database.
        name: String,
        /// The role that will own the database (OWNER).
        owner: Option<String>,
        /// The database to copy (TEMPLATE).
        template: Option<String>,
        /// The character encoding (ENCODING), as written.
        encoding: Option<String>,
        /// The options that choose the locale.
        locale: Box<LocaleOptions>,
        /// True if the database is marked as a template (IS_TEMPLATE).
        is_template: bool,
        /// The CONNECTION LIMIT, if given. −1 means no limit.
        connection_limit: Option<i32>,
        /// FlareDB's REWIND: the database is a branch that is to take its template's place.
        is_rewind: bool,
    },
    /// A DROP DATABASE statement.
    Drop {
        /// The database to drop.
        name: String,
        /// True if IF EXISTS was given.
        if_exists: bool,
        /// True if WITH (FORCE) was given.
        force: bool,
    },
    /// ALTER DATABASE … RENAME TO.
    Rename {
        /// The current name.
        name: String,
        /// The new name.
        to: String,
    },
    /// ALTER DATABASE with options.
    Alter {
        /// The database to alter.
        name: String,
        /// The new value of IS_TEMPLATE, if given.
        is_template: Option<bool>,
        /// The new CONNECTION LIMIT, if given. −1 means no limit.
        connection_limit: Option<i32>,
    },
    /// An ALTER DATABASE … REFRESH COLLATION VERSION statement.
    RefreshVersion {
        /// The database's name.
        name: String,
    },
    /// What FlareDB's function `resume_jobs` does for one database.
    ResumeJobs {
        /// The database's name.
        name: String,
    },
    /// COMMENT ON DATABASE.
    Comment {
        /// The database to comment on.
        name: String,
        /// The comment; empty for NULL.
        text: String,
    },
}

fn text_or_empty(optional_text: &Option<Str>) -> String {
    optional_text.as_deref().unwrap_or_default().to_owned()
}

fn string_value(node: &Option<Node>) -> String {
    if let Some(Node::String(name)) = node { name.to_string() } else { String::new() }
}

impl DatabaseStatement {
    /// Converts a parsed statement, or returns `None` if it is of another kind. Fails with 42601 (with a byte position)
    /// for an invalid option, and with 0A000 for an unsupported one.
    pub fn of(statement: &ParsedStatement) -> Result<Option<Self>> {
        Ok(Some(match &statement.node() {
            Node::CreatedbStmt(create) => Self::create(text_or_empty(&create.dbname), &create.options)?,
            Node::DropdbStmt(drop) => {
                let is_force = |node: &Node| matches!(node, Node::DefElem(def_elem) if def_elem.defname.as_deref() == Some("force"));
                let force = drop.options.iter().flatten().any(is_force);
                DatabaseStatement::Drop { name: text_or_empty(&drop.dbname), if_exists: drop.missing_ok, force }
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_DATABASE => {
                DatabaseStatement::Rename { name: text_or_empty(&rename.subname), to: text_or_empty(&rename.newname) }
            }
            Node::AlterDatabaseStmt(alter) => {
                if alter.options.iter().flatten().any(|node| is_named(node, "tablespace")) {
                    return Err(not_yet("ALTER DATABASE with tablespace"));
                }
                check_connections_allowed(&alter.options)?;
                DatabaseStatement::Alter {
                    name: text_or_empty(&alter.dbname),
                    is_template: boolean_option(&alter.options, "is_template")?,
                    connection_limit: connection_limit(&alter.options)?,
                }
            }
            Node::AlterDatabaseRefreshCollStmt(alter) => {
                DatabaseStatement::RefreshVersion { name: text_or_empty(&alter.dbname) }
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_DATABASE => {
                DatabaseStatement::Comment {
                    name: string_value(&comment.object),
                    text: text_or_empty(&comment.comment),
                }
            }
            _ => return Ok(None),
        }))
    }

    fn create(name: String, options: &[Option<Node>]) -> Result<Self> {
        check_connections_allowed(options)?;

        let mut owner = None;
        let mut template = None;
        let mut encoding = None;
        let mut locale = LocaleOptions::default();
        for def_elem in options.iter().flatten().filter_map(read_option) {
            // DEFAULT is equivalent to omitting the option.
            let value = if let CopyOptionValue::Text(text) = def_elem.value { Some(text) } else { None };
            match def_elem.name.as_str() {
                "template" => template = value,
                "encoding" => encoding = value,
                "locale" => locale.default_locale = value,
                "lc_collate" => locale.collate = value,
                "lc_ctype" => locale.ctype = value,
                "icu_locale" => locale.icu_locale = value,
                "builtin_locale" => locale.builtin_locale = value,
                "icu_rules" => return Err(not_yet("ICU_RULES")),
                "locale_provider" => locale.provider = value,
                "owner" => owner = value,
                "connection_limit" | "strategy" | "oid" | "collation_version" | "tablespace" | "allow_connections"
                | "is_template" | "rewind" => {}
                other => {
                    return Err(pg_error!(SYNTAX_ERROR, "option \"{other}\" not recognized").with_position(def_elem.at));
                }
            }
        }

        Ok(DatabaseStatement::Create {
            name,
            owner,
            template,
            encoding,
            locale: Box::new(locale),
            is_template: boolean_option(options, "is_template")?.unwrap_or(false),
            connection_limit: connection_limit(options)?,
            is_rewind: boolean_option(options, "rewind")?.unwrap_or(false),
        })
    }
}

/// The options of CREATE DATABASE that choose the locale, as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocaleOptions {
    default_locale: Option<String>,
    collate: Option<String>,
    ctype: Option<String>,
    provider: Option<String>,
    icu_locale: Option<String>,
    builtin_locale: Option<String>,
}

impl LocaleOptions {
    /// Returns the locale of a database whose template has the locale `inherited`. Fails with 42P17 or 22023 for
    /// options that do not go together, and as [`DatabaseLocale::check`] does for `role`.
    pub fn applied_to(&self, inherited: DatabaseLocale, role: &str) -> Result<DatabaseLocale> {
        let invalid = |message: &str| Error::new(SqlState::INVALID_OBJECT_DEFINITION, message);
        let provider_named = |name: &str| {
            LocaleProvider::named(name).ok_or_else(|| invalid(&format!("unrecognized locale provider: {name}")))
        };
        let provider = self.provider.as_deref().map(provider_named).transpose()?;
        let provider = provider.unwrap_or(inherited.provider());

        let mut of_provider = inherited.of_provider.filter(|definition| definition.provider == provider);
        for (owner, locale) in
            [(LocaleProvider::Icu, &self.icu_locale), (LocaleProvider::Builtin, &self.builtin_locale)]
        {
            let option = format!("{}_LOCALE", owner.name().to_uppercase());
            if owner == provider {
                let locale = locale.as_ref().or(self.default_locale.as_ref());
                of_provider = locale.map(|locale| CollationDefinition::new(provider, locale)).or(of_provider);
                if of_provider.is_none() {
                    pg_bail!(INVALID_PARAMETER_VALUE, "LOCALE or {option} must be specified");
                }
            } else if locale.is_some() {
                return Err(invalid(&format!(
                    "{option} cannot be specified unless locale provider is {}",
                    owner.name()
                )));
            }
        }

        let chosen = |specific: &Option<String>| {
            specific.clone().or_else(|| self.default_locale.clone()).filter(|name| !name.is_empty())
        };
        let collate = chosen(&self.collate);
        let ctype = chosen(&self.ctype);
        let locale = DatabaseLocale {
            collate: collate.unwrap_or(inherited.collate),
            ctype: ctype.unwrap_or(inherited.ctype),
            has_provider_cases: inherited.has_provider_cases && of_provider.is_some(),
            of_provider,
        };
        locale.check(role).map(|()| locale)
    }
}

/// Returns the CONNECTION LIMIT if it is given; −1 means no limit. Fails with 22023 for a lower value.
fn connection_limit(options: &[Option<Node>]) -> Result<Option<i32>> {
    let Some(Node::DefElem(def_elem)) = options.iter().flatten().find(|node| is_named(node, "connection_limit")) else {
        return Ok(None);
    };
    match def_elem.arg {
        None => Ok(Some(-1)),
        Some(Node::Integer(limit @ -1..)) => Ok(Some(limit)),
        Some(Node::Integer(limit)) => Err(pg_error!(INVALID_PARAMETER_VALUE, "invalid connection limit: {limit}")),
        Some(_) => Err(pg_error!(SYNTAX_ERROR, "connection_limit requires an integer value")),
    }
}

/// Returns the boolean option `name` if it is given. Fails with 42601 for a value that is no boolean.
fn boolean_option(options: &[Option<Node>], name: &str) -> Result<Option<bool>> {
    let Some(Node::DefElem(def_elem)) = options.iter().flatten().find(|node| is_named(node, name)) else {
        return Ok(None);
    };
    match (&def_elem.arg, string_value(&def_elem.arg).to_lowercase().as_str()) {
        (None, _) => Ok(None),
        (Some(Node::Integer(1)), _) | (_, "true" | "on") => Ok(Some(true)),
        (Some(Node::Integer(0)), _) | (_, "false" | "off") => Ok(Some(false)),
        _ => Err(pg_error!(SYNTAX_ERROR, "{name} requires a Boolean value")),
    }
}

fn check_connections_allowed(options: &[Option<Node>]) -> Result<()> {
    match boolean_option(options, "allow_connections")? {
        Some(false) => Err(not_yet("ALLOW_CONNECTIONS false").with_hint("Use CONNECTION LIMIT 0.")),
        _ => Ok(()),
    }
}

fn is_named(node: &Node, name: &str) -> bool {
    matches!(node, Node::DefElem(def_elem) if def_elem.defname.as_deref() == Some(name))
}

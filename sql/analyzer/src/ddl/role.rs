//! Typed forms of the statements about roles, memberships and role settings.

use std::fmt;

use pg::{
    Error, ParsedStatement, Result,
    ast::{DropBehavior, GrantRoleStmt, Node, ObjectType, RoleSpec, RoleSpecType, RoleStmtType},
    pg_bail, pg_error,
    settings::Assignment,
};

/// The value of a PASSWORD clause.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// PASSWORD NULL, which removes the password.
    Removed,
    /// The password as given in the statement: plain text or an already computed hash.
    Said(String),
}

/// Hides the password, because statements end up in logs.
impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Password::Removed { "Removed" } else { "Said(…)" })
    }
}

/// The options of CREATE ROLE and ALTER ROLE. Omitted options are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleOptions {
    /// SUPERUSER (true) or NOSUPERUSER (false).
    pub superuser: Option<bool>,
    /// INHERIT (true) or NOINHERIT (false).
    pub inherit: Option<bool>,
    /// CREATEROLE (true) or NOCREATEROLE (false).
    pub create_role: Option<bool>,
    /// CREATEDB (true) or NOCREATEDB (false).
    pub create_db: Option<bool>,
    /// LOGIN. Always set for CREATE: it defaults to true for USER, and to false for ROLE and GROUP.
    pub can_login: Option<bool>,
    /// REPLICATION (true) or NOREPLICATION (false).
    pub replication: Option<bool>,
    /// BYPASSRLS (true) or NOBYPASSRLS (false).
    pub bypass_rls: Option<bool>,
    /// CONNECTION LIMIT, −1 for none.
    pub connection_limit: Option<i32>,
    /// The PASSWORD clause.
    pub password: Option<Password>,
    /// VALID UNTIL, a timestamp as text.
    pub valid_until: Option<String>,
    /// SYSID was given. PostgreSQL accepts and ignores it.
    pub has_sysid: bool,
    /// IN ROLE: the roles that the role becomes a member of.
    pub member_of: Vec<RoleName>,
    /// ROLE: the role's new members.
    pub members: Vec<RoleName>,
    /// ADMIN: the role's new members with the admin option.
    pub admins: Vec<RoleName>,
}

/// A role as a statement names it. PUBLIC is the name `public`, which no role can have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// A role given by name.
    Named(String),
    /// The keyword CURRENT_ROLE or CURRENT_USER, used in place of a role name.
    Current,
    /// The keyword SESSION_USER, used in place of a role name.
    Session,
}

/// GRANT and REVOKE of roles; ALTER GROUP … ADD USER and DROP USER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipChange {
    /// True for GRANT, false for REVOKE.
    pub grants: bool,
    /// The roles that are granted or revoked.
    pub roles: Vec<RoleName>,
    /// The roles that gain or lose membership in `roles`.
    pub members: Vec<RoleName>,
    /// The options after GRANT … WITH. REVOKE … OPTION FOR sets its option to false.
    pub options: MembershipOptions,
    /// True for REVOKE … CASCADE.
    pub cascade: bool,
    /// The role after GRANTED BY.
    pub grantor: Option<RoleName>,
}

/// The options of a membership that a statement names. The others are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipOptions {
    /// ADMIN: the member may grant the role to others.
    pub admin: Option<bool>,
    /// INHERIT: the member has the role's privileges.
    pub inherit: Option<bool>,
    /// SET: the member may SET ROLE to the role.
    pub set: Option<bool>,
}

/// A change of an advice stash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StashChange {
    /// Creates the stash, without entries.
    Create,
    /// Drops the stash with its entries.
    Drop,
    /// Stores this advice for this query id.
    Set(i64, String),
    /// Removes the advice for this query id, if there is any.
    Remove(i64),
}

/// A statement about roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleStatement {
    /// A CREATE ROLE statement.
    Create {
        /// The name of the new role.
        name: String,
        /// The new role's attributes and initial memberships.
        options: RoleOptions,
    },
    /// ALTER ROLE with options.
    Alter {
        /// The role to alter.
        role: RoleName,
        /// The options to change.
        options: RoleOptions,
    },
    /// ALTER ROLE … RENAME TO.
    Rename {
        /// The role's current name.
        role: String,
        /// The role's new name.
        to: String,
    },
    /// A change of memberships, and its command tag.
    Membership(MembershipChange, &'static str),
    /// ALTER ROLE … SET or ALTER DATABASE … SET, which changes a setting's default for new sessions.
    Set {
        /// The role; `None` for all roles.
        role: Option<RoleName>,
        /// The database; `None` for all databases.
        database: Option<String>,
        /// The setting and its new default value.
        assignment: Assignment,
        /// The command tag: `ALTER ROLE` or `ALTER DATABASE`.
        tag: &'static str,
    },
    /// COMMENT ON ROLE.
    Comment {
        /// The role to comment on.
        role: String,
        /// The comment; `None` removes it.
        text: Option<String>,
    },
    /// A call of a function of `pg_stash_advice`.
    AdviceStash {
        /// The name of the stash.
        name: String,
        /// What to do with the stash.
        change: StashChange,
    },
    /// ALTER SYSTEM SET or RESET of any setting except `hba` (the client authentication rules).
    SystemSetting {
        /// The name of the setting, in lower case.
        name: String,
        /// The value; `None` for RESET.
        value: Option<String>,
    },
    /// ALTER SYSTEM RESET ALL. It leaves `hba` alone, as PostgreSQL leaves `pg_hba.conf`.
    ResetSystemSettings,
    /// A DROP ROLE statement.
    Drop {
        /// The roles to drop, in the order written.
        roles: Vec<String>,
        /// True if IF EXISTS was given.
        if_exists: bool,
    },
    /// GRANT or REVOKE on namespaces of FlareDB's key-value API. PostgreSQL has no such statement.
    NamespaceGrant {
        /// True for GRANT, false for REVOKE.
        grants: bool,
        /// True if the statement grants or revokes SELECT.
        select: bool,
        /// True if the statement grants or revokes UPDATE.
        update: bool,
        /// The names of the key-value namespaces on which the privileges are granted or revoked.
        namespaces: Vec<String>,
        /// The grantees; the name `public` stands for all roles.
        roles: Vec<RoleName>,
    },
}

impl RoleStatement {
    /// Converts a parsed statement, or returns `None` if it is of another kind. Fails with 42601 (with a byte position)
    /// for conflicting options.
    pub fn of(statement: &ParsedStatement) -> Result<Option<Self>> {
        let text_of = |name: &Option<pg::ast::Str>| name.as_deref().unwrap_or_default().to_owned();
        Ok(Some(match &statement.node() {
            Node::CreateRoleStmt(create) => {
                let mut options = RoleOptions::parse(&create.options)?;
                options.can_login.get_or_insert(create.stmt_type == RoleStmtType::ROLESTMT_USER);
                RoleStatement::Create { name: text_of(&create.role), options }
            }
            Node::AlterRoleStmt(alter) => {
                let role = alter.role.as_deref().map_or(RoleName::Current, role_name);
                let options = RoleOptions::parse(&alter.options)?;
                if options.members.is_empty() {
                    return Ok(Some(RoleStatement::Alter { role, options }));
                }

                let grants = alter.action > 0;
                let roles = vec![role];
                let members = options.members;
                let options = MembershipOptions::default();
                let change = MembershipChange { grants, roles, members, options, cascade: false, grantor: None };
                RoleStatement::Membership(change, "ALTER ROLE")
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_ROLE => {
                RoleStatement::Rename { role: text_of(&rename.subname), to: text_of(&rename.newname) }
            }
            Node::CommentStmt(comment)
                if comment.objtype == ObjectType::OBJECT_ROLE
                    && let Some(Node::String(role)) = &comment.object =>
            {
                let text = Some(text_of(&comment.comment)).filter(|text| !text.is_empty());
                RoleStatement::Comment { role: role.to_string(), text }
            }
            Node::DropRoleStmt(drop) => {
                let mut roles = Vec::new();
                for role in drop.roles.iter().flatten() {
                    let Node::RoleSpec(role) = role else { continue };
                    let RoleName::Named(name) = role_name(role) else {
                        pg_bail!(INVALID_PARAMETER_VALUE, "cannot use special role specifier in DROP ROLE");
                    };
                    roles.push(name);
                }
                RoleStatement::Drop { roles, if_exists: drop.missing_ok }
            }
            Node::GrantRoleStmt(grant) => RoleStatement::Membership(
                MembershipChange::from_grant(grant)?,
                if grant.is_grant { "GRANT ROLE" } else { "REVOKE ROLE" },
            ),
            Node::AlterRoleSetStmt(alter) => {
                let Some(set) = &alter.setstmt else { return Ok(None) };
                let role = alter.role.as_deref().map(role_name);
                let database = alter.database.as_deref().map(str::to_owned);
                RoleStatement::Set { role, database, assignment: Assignment::from_node(set)?, tag: "ALTER ROLE" }
            }
            Node::AlterSystemStmt(alter) => match alter.setstmt.as_deref().map(Assignment::from_node).transpose()? {
                Some(Assignment { name: Some(name), value }) => RoleStatement::SystemSetting { name, value },
                _ => RoleStatement::ResetSystemSettings,
            },
            Node::AlterDatabaseSetStmt(alter) => {
                let Some(set) = &alter.setstmt else { return Ok(None) };
                let database = Some(text_of(&alter.dbname));
                RoleStatement::Set {
                    role: None,
                    database,
                    assignment: Assignment::from_node(set)?,
                    tag: "ALTER DATABASE",
                }
            }
            _ => return Ok(None),
        }))
    }
}

impl MembershipChange {
    fn from_grant(grant: &GrantRoleStmt) -> Result<Self> {
        let role = |node: &Node| match node {
            Node::AccessPriv(role) if role.cols.is_empty() => {
                Ok(RoleName::Named(role.priv_name.as_deref().unwrap_or_default().to_owned()))
            }
            _ => Err(pg_error!(INVALID_GRANT_OPERATION, "column names cannot be included in GRANT/REVOKE ROLE")),
        };

        let mut options = MembershipOptions::default();
        for option in grant.opt.iter().flatten() {
            let Node::DefElem(option) = option else { continue };
            let is_on = Some(option.arg == Some(Node::Boolean(true)));
            match option.defname.as_deref().unwrap_or_default() {
                "admin" => options.admin = is_on,
                "inherit" => options.inherit = is_on,
                "set" => options.set = is_on,
                name => {
                    let error = pg_error!(SYNTAX_ERROR, "unrecognized role option \"{name}\"");
                    return Err(error.with_position(usize::try_from(option.location).ok()));
                }
            }
        }

        Ok(MembershipChange {
            grants: grant.is_grant,
            roles: grant.granted_roles.iter().flatten().map(role).collect::<Result<_>>()?,
            members: role_names(&grant.grantee_roles),
            options,
            cascade: grant.behavior == DropBehavior::DROP_CASCADE,
            grantor: grant.grantor.as_deref().map(role_name),
        })
    }
}

impl RoleOptions {
    fn parse(list: &[Option<Node>]) -> Result<Self> {
        let mut options = RoleOptions::default();
        let mut seen = Vec::new();
        for node in list.iter().flatten() {
            let Node::DefElem(option) = node else { continue };
            let name = option.defname.as_deref().unwrap_or_default();
            if seen.contains(&name) {
                let error = pg_error!(SYNTAX_ERROR, "conflicting or redundant options");
                return Err(error.with_position(usize::try_from(option.location).ok()));
            }
            seen.push(name);

            let mut on = None;
            let mut number = None;
            let mut text = None;
            let mut roles = Vec::new();
            match &option.arg {
                Some(Node::Boolean(argument)) => on = Some(*argument),
                Some(Node::List(argument)) => roles = role_names(argument),
                Some(Node::Integer(argument)) => number = Some(*argument),
                Some(Node::String(argument)) => text = Some(argument.to_string()),
                _ => {}
            }

            match name {
                "superuser" => options.superuser = on,
                "inherit" => options.inherit = on,
                "createrole" => options.create_role = on,
                "createdb" => options.create_db = on,
                "canlogin" => options.can_login = on,
                "isreplication" => options.replication = on,
                "bypassrls" => options.bypass_rls = on,
                "connectionlimit" => options.connection_limit = number,
                "password" => options.password = Some(text.map_or(Password::Removed, Password::Said)),
                "validUntil" => options.valid_until = text,
                "sysid" => options.has_sysid = true,
                "addroleto" => options.member_of = roles,
                "rolemembers" => options.members = roles,
                "adminmembers" => options.admins = roles,
                _ => return Err(unsupported_error(&format!("the option {name} of a role"))),
            }
        }
        Ok(options)
    }
}

pub(crate) fn role_names(list: &[Option<Node>]) -> Vec<RoleName> {
    let name = |node: &Node| if let Node::RoleSpec(role) = node { Some(role_name(role)) } else { None };
    list.iter().flatten().filter_map(name).collect()
}

pub(crate) fn role_name(role: &RoleSpec) -> RoleName {
    match role.roletype {
        RoleSpecType::ROLESPEC_CSTRING => RoleName::Named(role.rolename.as_deref().unwrap_or_default().to_owned()),
        // `public` is a reserved name, so it cannot clash with a real role.
        RoleSpecType::ROLESPEC_PUBLIC => RoleName::Named("public".to_owned()),
        RoleSpecType::ROLESPEC_SESSION_USER => RoleName::Session,
        _ => RoleName::Current,
    }
}

fn unsupported_error(description: &str) -> Error {
    pg_error!(FEATURE_NOT_SUPPORTED, "{description} is not supported yet")
}

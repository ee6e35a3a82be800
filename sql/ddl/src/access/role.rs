//! CREATE, ALTER and DROP ROLE, and the default settings of sessions (manual, 22).

use std::sync::Arc;

use analyzer::ddl::{MembershipChange, MembershipOptions, Password, RoleName, RoleOptions, RoleStatement};
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Role, Roles,
    access::{
        Securable, denied,
        roles::{missing, resolve, resolve_grantee},
    },
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    role::{LAST_SYSTEM_OID, NamespaceGrant, POSTGRES_OID, SettingDefault},
    types::{Datum, FormatSettings, PgType, Text, text},
};
use gateway::{
    Gateway,
    login::{Md5Hash, Trust, Verifier},
};
use pg::settings::Assignment;
use proto::version::Feature;
use uuid::Uuid;

use super::{
    configuration,
    membership::{self, Administrator},
    owner,
};
use crate::{PendingDdl, report};

/// The prefix of role names that PostgreSQL reserves.
const RESERVED: &str = "pg_";
/// The maximum length of a stored password, as in PostgreSQL.
const MAX_VERIFIER_BYTES: usize = 512;

/// The session's settings that apply to the options of a role.
#[derive(Clone, Copy)]
pub struct RoleSettings<'a> {
    /// The formats in which VALID UNTIL is read.
    pub format: &'a FormatSettings,
    /// True if `password_encryption` is `md5`.
    pub hashes_by_md5: bool,
    /// The value of `md5_password_warnings`.
    pub warns_of_md5: bool,
    /// The value of `createrole_self_grant`.
    pub self_grant: &'a str,
}

/// Runs a role statement, and returns its command tag and notices. Errors match PostgreSQL's.
///
/// For ALTER ROLE … SET and the like, the caller must have validated the setting's value. `needs_superuser` tells
/// whether only a superuser may change a setting.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &RoleStatement,
    settings: RoleSettings<'_>,
    needs_superuser: fn(&str) -> bool,
) -> SqlResult<(&'static str, Vec<SqlError>)> {
    let catalog = Arc::clone(&pending.catalog);
    let before = catalog.roles().clone();
    let mut roles = (*before).clone();
    let mut notices = Vec::new();
    let admin = Administrator { catalog: &catalog };

    let tag = match statement {
        RoleStatement::Create { name, options } => {
            check_may_create_roles(&catalog, "create")?;
            check_attributes(admin, options, "create", |is_on| is_on)?;
            check_new_name(&roles, name)?;
            let oid = new_role_oid(gateway, &catalog).await?;
            let mut role = Role { oid, name: name.clone(), inherit: true, connection_limit: -1, ..Role::default() };
            apply_options(&mut role, options, settings, &mut notices)?;
            if options.password.is_some() {
                role.keeps_trust = may_keep_trust(gateway, &catalog, &role).await?;
            }
            roles.put(role);
            notices.extend(grant_initial_memberships(admin, &mut roles, oid, options, settings.self_grant)?);
            "CREATE ROLE"
        }
        RoleStatement::Alter { role, options } => {
            let mut role = role_to_alter(&catalog, &roles, role)?;
            check_alter(admin, &role, options)?;
            apply_options(&mut role, options, settings, &mut notices)?;
            if options.password.is_some() {
                role.keeps_trust = may_keep_trust(gateway, &catalog, &role).await?;
            }
            roles.put(role);
            "ALTER ROLE"
        }
        RoleStatement::Rename { role, to } => {
            notices.extend(rename(admin, &mut roles, role, to)?);
            "ALTER ROLE"
        }
        RoleStatement::Membership(change, tag) => {
            notices = admin.change(&mut roles, change)?;
            tag
        }
        RoleStatement::Set { role, database, assignment, tag } => {
            set_session_default(admin, &mut roles, role.as_ref(), database.as_deref(), assignment, needs_superuser)?;
            tag
        }
        RoleStatement::Comment { role, text } => {
            let role = role_to_alter(&catalog, &roles, &RoleName::Named(role.clone()))?;
            admin.check_controls(role.oid, "comment on")?;
            roles.put(Role { comment: text.clone(), ..role });
            "COMMENT"
        }
        RoleStatement::NamespaceGrant { grants, select, update, namespaces, roles: grantees } => {
            grant_on_namespaces(&catalog, &mut roles, *grants, *select, *update, namespaces, grantees)?
        }
        RoleStatement::SystemSetting { name, value } => {
            configuration::set(gateway, pending, name, value.as_deref()).await?;
            "ALTER SYSTEM"
        }
        RoleStatement::ResetSystemSettings => {
            configuration::reset_all(gateway, pending).await?;
            "ALTER SYSTEM"
        }
        RoleStatement::AdviceStash { name, change } => {
            configuration::change_stash(gateway, pending, name, change).await?;
            "SELECT"
        }
        RoleStatement::Drop { roles: names, if_exists } => {
            for (at, name) in names.iter().enumerate() {
                if !names[..at].contains(name) || before.named(name).is_none() {
                    drop_role(admin, &gateway.known_catalog(), &mut roles, name, *if_exists, &mut notices)?;
                }
            }
            check_grantors_exist(&before, &roles, names)?;
            "DROP ROLE"
        }
    };

    if roles.has_changed_since(&before) {
        if before.has_ended_trust() || roles.has_ended_trust() {
            roles.end_trust();
        }
        check_may_open_node(&catalog, &roles, gateway.trust())?;
        notices.extend(check_superuser_can_login(&catalog, &roles, gateway.trust())?);
        store_roles(pending, roles);
    }
    Ok((tag, notices))
}

/// Returns whether the new password of `role` leaves a trusting node's trust in place (see [`gateway::login`]).
///
/// Fails with 55000 if it would, but the upgrade is not finalized. It would then end trust, and lock out all superusers.
async fn may_keep_trust(gateway: &Gateway, catalog: &CatalogSnapshot, role: &Role) -> SqlResult<bool> {
    let is_trusting = gateway.trust() != Trust::Nobody
        && !catalog.configuration().has_login_rules()
        && !catalog.roles().has_ended_trust();
    if !is_trusting || role.superuser || role.verifier.is_none() {
        return Ok(false);
    }
    if gateway.config().pd.cluster_version().await?.allows(Feature::PasswordUnderTrust) {
        return Ok(true);
    }
    Err(lockout_error()
        .with_detail("Until the upgrade is finalized, any role's password makes every client need one.")
        .with_hint(
            "Upgrade all nodes, then run `flaredb ctl cluster finalize-upgrade`. \
             Or give a password to a superuser first, for example to postgres.",
        ))
}

fn lockout_error() -> SqlError {
    sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "no superuser could log in any more")
}

/// Grants the memberships of the new `role`: those of its creator, and those after IN ROLE, ROLE and
/// ADMIN. Returns the notices.
fn grant_initial_memberships(
    admin: Administrator<'_>,
    roles: &mut Roles,
    role: u32,
    options: &RoleOptions,
    self_grant: &str,
) -> SqlResult<Vec<SqlError>> {
    let creator = admin.catalog.user();
    if !admin.catalog.is_superuser() {
        let only_admin = MembershipOptions { admin: Some(true), inherit: Some(false), set: Some(false) };
        membership::grant(roles, [role, creator, POSTGRES_OID], only_admin)?;
        let [inherit, set] = ["inherit", "set"]
            .map(|option| Some(self_grant.split(',').any(|word| word.trim().eq_ignore_ascii_case(option))));
        if inherit.max(set) == Some(true) {
            membership::grant(roles, [role, creator, creator], MembershipOptions { admin: None, inherit, set })?;
        }
    }

    let new = vec![RoleName::Named(roles.name_of(role))];
    let mut notices = Vec::new();
    for (granted, members, is_admin) in
        [(&options.member_of, &new, None), (&new, &options.members, None), (&new, &options.admins, Some(true))]
    {
        let granted = granted.clone();
        let members = members.clone();
        let options = MembershipOptions { admin: is_admin, ..MembershipOptions::default() };
        let change = MembershipChange { grants: true, roles: granted, members, options, cascade: false, grantor: None };
        notices.extend(admin.change(roles, &change)?);
    }
    Ok(notices)
}

/// Runs GRANT or REVOKE on namespaces of the public KV service, and returns the command tag. Fails with 42501 unless
/// the user is a superuser.
fn grant_on_namespaces(
    catalog: &CatalogSnapshot,
    roles: &mut Roles,
    grants: bool,
    select: bool,
    update: bool,
    namespaces: &[String],
    grantees: &[RoleName],
) -> SqlResult<&'static str> {
    deny_unless_superuser(catalog, "must be superuser to change privileges on KV namespaces")?;

    let all = &mut roles.namespace_grants;
    for namespace in namespaces {
        kv::space::keys::check_name(namespace).map_err(|reason| SqlError::new(SqlState::INVALID_NAME, reason))?;
        for grantee in grantees {
            let role = resolve_grantee(catalog, grantee)?;
            let position = all.iter().position(|grant| grant.role == role && grant.namespace == *namespace);
            let new = || NamespaceGrant { namespace: namespace.clone(), role, select: false, update: false };
            let mut grant = position.map_or_else(new, |at| all.remove(at));

            if select {
                grant.select = grants;
            }
            if update {
                grant.update = grants;
            }
            if grant.select || grant.update {
                all.push(grant);
            }
        }
    }
    Ok(if grants { "GRANT" } else { "REVOKE" })
}

/// Returns whether a change of roles takes the last password of a single node away, which then admits everybody.
fn opens_single_node(before: &Roles, now: &Roles, trust: Trust) -> bool {
    trust == Trust::NodeUser && before.has_passwords() && !now.has_passwords()
}

/// Fails with 42501 if a role that is no superuser opens a single node. It could then log in as one.
fn check_may_open_node(catalog: &CatalogSnapshot, now: &Roles, trust: Trust) -> SqlResult<()> {
    if catalog.is_superuser() || !opens_single_node(catalog.roles(), now, trust) {
        return Ok(());
    }
    Err(denied("permission denied to remove the last password")
        .with_detail("Every client could then log in as a superuser.")
        .with_hint("Give a password to a superuser first, for example to postgres."))
}

/// Fails with 55000 if a change of roles leaves no superuser able to log in. Returns a notice when the cluster's first
/// password is set or its last one is removed. Does nothing if custom login rules (`hba`) are in use.
fn check_superuser_can_login(catalog: &CatalogSnapshot, now: &Roles, trust: Trust) -> SqlResult<Option<SqlError>> {
    if catalog.configuration().has_login_rules() {
        return Ok(None);
    }

    let before = catalog.roles();
    if before.let_somebody_in() && !now.let_somebody_in() {
        return Err(lockout_error().with_detail("Every client would be asked for a password.").with_hint(
            "Give a password without VALID UNTIL to a superuser that may log in first, for example to postgres.",
        ));
    }
    Ok(password_auth_change_notice(before, now, trust))
}

pub(crate) fn store_roles(pending: &mut PendingDdl, mut roles: Roles) {
    if roles.secret.is_empty() {
        // Generate a random secret. Two version 4 UUIDs provide 244 random bits.
        roles.secret = Bytes::from([Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat());
    }
    pending.put_roles(roles);
}

/// Draws the oid of a new role. It skips that of a dropped role whose session still has published temporary objects,
/// which the new role would own.
pub(crate) async fn new_role_oid(gateway: &Gateway, catalog: &CatalogSnapshot) -> SqlResult<u32> {
    loop {
        let oid = gateway.new_oids(catalog, 1).await?;
        if gateway.known_catalog().databases_mentioning(oid).next().is_none() {
            return Ok(oid);
        }
    }
}

/// Fails with 42501 and this message, unless the user is a superuser.
fn deny_unless_superuser(catalog: &CatalogSnapshot, message: &str) -> SqlResult<()> {
    if catalog.is_superuser() { Ok(()) } else { Err(denied(message)) }
}

/// Fails with 42501 if the user lacks CREATEROLE. `verb` names the command in the error.
fn check_may_create_roles(catalog: &CatalogSnapshot, verb: &str) -> SqlResult<()> {
    if catalog.roles().may_create_roles(catalog.user()) {
        return Ok(());
    }
    deny_unless_superuser(catalog, &format!("permission denied to {verb} role"))
}

/// Fails with 42501 if `options` set an attribute that the user lacks. `counts` says which values count as setting it.
fn check_attributes(
    admin: Administrator<'_>,
    options: &RoleOptions,
    verb: &str,
    counts: fn(bool) -> bool,
) -> SqlResult<()> {
    let user = admin.catalog.roles().by_oid(admin.catalog.user()).cloned().unwrap_or_default();
    let attributes = [
        ("SUPERUSER", options.superuser, false),
        ("CREATEDB", options.create_db, user.create_db),
        ("REPLICATION", options.replication, user.replication),
        ("BYPASSRLS", options.bypass_rls, user.bypass_rls),
    ];

    match attributes.into_iter().find(|(_, value, is_allowed)| value.is_some_and(counts) && !is_allowed) {
        Some((name, ..)) if !user.superuser => {
            let action = if verb == "create" { "create roles with" } else { "change" };
            let detail = format!("Only roles with the {name} attribute may {action} the {name} attribute.");
            Err(denied(format!("permission denied to {verb} role")).with_detail(detail))
        }
        _ => Ok(()),
    }
}

/// Checks the privileges for ALTER ROLE. Every user may change their own password.
fn check_alter(admin: Administrator<'_>, role: &Role, options: &RoleOptions) -> SqlResult<()> {
    let is_only_password = RoleOptions { password: None, ..options.clone() } == RoleOptions::default();
    if role.oid == admin.catalog.user() && is_only_password {
        return Ok(());
    }
    admin.check_controls(role.oid, "alter")?;
    check_attributes(admin, options, "alter", |_| true)
}

/// Returns the role that ALTER ROLE names. Fails with 42939 for a predefined role, and 42704 for an unknown one.
fn role_to_alter(catalog: &CatalogSnapshot, roles: &Roles, name: &RoleName) -> SqlResult<Role> {
    let name = if let RoleName::Named(name) = name { name.clone() } else { roles.name_of(resolve(catalog, name)?) };
    check_reserved(&name, "Cannot alter reserved roles.")?;
    find_role(roles, &name)
}

/// Runs ALTER ROLE … SET or ALTER DATABASE … SET, which store a setting's default for new sessions.
fn set_session_default(
    admin: Administrator<'_>,
    roles: &mut Roles,
    role: Option<&RoleName>,
    database: Option<&str>,
    Assignment { name, value }: &Assignment,
    needs_superuser: fn(&str) -> bool,
) -> SqlResult<()> {
    let catalog = admin.catalog;
    let role = role.map(|role| role_to_alter(catalog, roles, role)).transpose()?.map(|role| role.oid);
    let database = database.map(|name| catalog.database(name)).transpose()?;

    match (role, &database) {
        (Some(role), _) if role == catalog.user() => {}
        (Some(role), _) => admin.check_controls(role, "alter")?,
        (None, Some(database)) => catalog.check_owner(&Securable::database(database))?,
        (None, None) => deny_unless_superuser(catalog, "must be superuser to alter settings globally")?,
    }

    let database = database.map(|database| database.id);
    if let Some(name) = name.as_ref().filter(|name| needs_superuser(name)) {
        deny_unless_superuser(catalog, &format!("permission denied to set parameter \"{name}\""))?;
    }

    // RESET ALL by a non-superuser keeps the defaults that only a superuser may change.
    let is_meant = |default: &SettingDefault| {
        name.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&default.name))
            && (catalog.is_superuser() || !needs_superuser(&default.name))
    };
    let mut defaults = roles.defaults(role, database).to_vec();
    match (name.clone().zip(value.clone()), defaults.iter().position(is_meant)) {
        (Some((_, value)), Some(at)) => defaults[at].value = value,
        (Some((name, value)), None) => defaults.push(SettingDefault { role, database, name, value }),
        (None, _) => defaults.retain(|default| !is_meant(default)),
    }
    roles.set_defaults(role, database, defaults);
    Ok(())
}

/// Returns a notice if the change turns password authentication on or off.
fn password_auth_change_notice(before: &Roles, now: &Roles, trust: Trust) -> Option<SqlError> {
    match (before.has_ended_trust(), now.has_ended_trust()) {
        _ if opens_single_node(before, now, trust) => {
            Some(report::warning("no role has a password any more: this node lets every client in"))
        }
        (false, false) if !before.has_passwords() && now.has_passwords() => {
            let message = if trust == Trust::Everybody {
                "this node asks for no password until a superuser has one"
            } else {
                "from now on only the operating-system user of the node can log in as a role without a password"
            };
            Some(report::notice(message))
        }
        (false, true) => {
            let message = "from now on every client is asked for a password";
            Some(report::notice(message).with_detail("Roles without a password can't log in."))
        }
        (true, false) => {
            let message =
                "no role has a password any more: a demo or an insecure node lets every client in, other nodes none";
            Some(report::warning(message))
        }
        _ => None,
    }
}

/// Applies the options of CREATE or ALTER ROLE to a role.
fn apply_options(
    role: &mut Role,
    options: &RoleOptions,
    settings: RoleSettings<'_>,
    notices: &mut Vec<SqlError>,
) -> SqlResult<()> {
    if options.has_sysid {
        notices.push(report::notice("SYSID can no longer be specified"));
    }

    for (requested, attribute) in [
        (options.superuser, &mut role.superuser),
        (options.inherit, &mut role.inherit),
        (options.create_role, &mut role.create_role),
        (options.create_db, &mut role.create_db),
        (options.can_login, &mut role.can_login),
        (options.replication, &mut role.replication),
        (options.bypass_rls, &mut role.bypass_rls),
    ] {
        *attribute = requested.unwrap_or(*attribute);
    }

    if let Some(limit) = options.connection_limit {
        if limit < -1 {
            sql_bail!(INVALID_PARAMETER_VALUE, "invalid connection limit: {limit}");
        }
        role.connection_limit = limit;
    }
    if let Some(until) = &options.valid_until {
        let until = text::parse_plain(&Text::from(until.as_str()), PgType::TimestampTz, settings.format)?;
        role.valid_until_us = if let Datum::TimestampTz(until) = until { Some(until) } else { None };
    }

    match &options.password {
        None => {}
        Some(Password::Removed) => role.verifier = None,
        Some(Password::Said(password)) => {
            role.verifier = stored_password(password, &role.name, settings.hashes_by_md5);
            if role.verifier.as_ref().is_some_and(|verifier| verifier.len() > MAX_VERIFIER_BYTES) {
                return Err(SqlError::new(SqlState("54000"), "encrypted password is too long")
                    .with_detail(format!("Encrypted passwords must be no longer than {MAX_VERIFIER_BYTES} bytes.")));
            }
            if settings.warns_of_md5 && role.has_md5_password() {
                notices.push(md5_warning());
            }
            if role.verifier.is_none() {
                notices.push(report::notice("empty string is not a valid password, clearing password"));
            }
        }
    }

    if role.oid == POSTGRES_OID && !role.superuser {
        return Err(SqlError::unsupported("the role postgres without SUPERUSER"));
    }
    Ok(())
}

fn md5_warning() -> SqlError {
    SqlError::notice(Severity::Warning, SqlState("01P01"), "setting an MD5-encrypted password")
        .with_detail("MD5 password support is deprecated and will be removed in a future release of PostgreSQL.")
        .with_hint("Refer to the PostgreSQL documentation for details about migrating to another password type.")
}

/// Returns the text to store for the password of `user`, or `None` for the empty password. A password that already is
/// a SCRAM verifier or an MD5 hash is stored unchanged.
fn stored_password(password: &str, user: &str, hashes_by_md5: bool) -> Option<String> {
    match (Md5Hash::parse(password), password.parse::<Verifier>()) {
        _ if password.is_empty() => None,
        (Some(hash), _) => (!hash.matches("", user)).then(|| hash.into_text()),
        (_, Ok(verifier)) => (!verifier.is_of_empty_password()).then(|| password.to_owned()),
        _ if hashes_by_md5 => Some(Md5Hash::of(password, user).into_text()),
        _ => Some(scram::verifier(password, Uuid::new_v4().as_bytes())),
    }
}

/// Returns "current user" or "session user" if the session uses the role in that way.
fn session_usage(catalog: &CatalogSnapshot, role: u32) -> Option<&'static str> {
    let actor = catalog.searched().actor;
    [(actor.user, "current user"), (actor.session_user, "session user")]
        .into_iter()
        .find(|(oid, _)| *oid == role)
        .map(|(_, word)| word)
}

fn rename(admin: Administrator<'_>, roles: &mut Roles, name: &str, to: &str) -> SqlResult<Option<SqlError>> {
    let catalog = admin.catalog;
    let role = find_role(roles, name)?;
    if let Some(user) = session_usage(catalog, role.oid) {
        let user = if role.oid == catalog.searched().actor.session_user { "session user" } else { user };
        sql_bail!(FEATURE_NOT_SUPPORTED, "{user} cannot be renamed");
    }

    admin.check_controls(role.oid, "rename")?;
    if role.oid == POSTGRES_OID {
        return Err(SqlError::unsupported("another name for the role postgres"));
    }
    check_new_name(roles, to)?;

    let mut renamed = Role { name: to.to_owned(), ..role.clone() };
    let cleared = renamed.verifier.take_if(|_| role.has_md5_password());
    roles.put(renamed);
    Ok(cleared.map(|_| report::notice("MD5 password cleared because of role rename")))
}

fn drop_role(
    admin: Administrator<'_>,
    cluster: &CatalogSnapshot,
    roles: &mut Roles,
    name: &str,
    if_exists: bool,
    notices: &mut Vec<SqlError>,
) -> SqlResult<()> {
    let catalog = admin.catalog;
    check_may_create_roles(catalog, "drop")?;
    let Some(oid) = roles.named(name).map(|role| role.oid) else {
        if !if_exists {
            return Err(missing(name));
        }
        notices.push(report::notice(format!("role \"{name}\" does not exist, skipping")));
        return Ok(());
    };

    if let Some(user) = session_usage(catalog, oid) {
        sql_bail!(OBJECT_IN_USE, "{user} cannot be dropped");
    }
    admin.check_controls(oid, "drop")?;
    if oid <= LAST_SYSTEM_OID {
        let message = format!("cannot drop role {name} because it is required by the database system");
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
    }

    let dependents = owner::dependents(catalog, cluster, oid);
    if !dependents.is_empty() {
        let message = format!("role \"{name}\" cannot be dropped because some objects depend on it");
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_detail(dependents.join("\n")));
    }

    roles.remove(oid);
    Ok(())
}

/// Fails with 2BP01 if DROP ROLE leaves a membership that one of the dropped roles has granted.
fn check_grantors_exist(before: &Roles, now: &Roles, dropped_names: &[String]) -> SqlResult<()> {
    let mut dropped = dropped_names.iter().filter_map(|name| before.named(name));
    let Some(grant) = dropped.find_map(|role| now.memberships_naming(role.oid).next()) else { return Ok(()) };
    let [role, member, grantor] = [grant.role, grant.member, grant.grantor].map(|oid| before.name_of(oid));
    let message = format!("role \"{grantor}\" cannot be dropped because some objects depend on it");
    Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_detail(format!("privileges for membership of role {member} in role {role}")))
}

fn find_role(roles: &Roles, name: &str) -> SqlResult<Role> {
    let role = roles.named(name).filter(|role| !role.name.starts_with(RESERVED));
    role.cloned().ok_or_else(|| missing(name))
}

/// Fails with 42939 if the name of a new role is reserved, or with 42710 if it is taken.
fn check_new_name(roles: &Roles, name: &str) -> SqlResult<()> {
    check_reserved(name, "Role names starting with \"pg_\" are reserved.")?;
    match roles.named(name) {
        Some(_) => Err(sql_error!(DUPLICATE_OBJECT, "role \"{name}\" already exists")),
        None => Ok(()),
    }
}

fn check_reserved(name: &str, detail: &str) -> SqlResult<()> {
    if name.starts_with(RESERVED) {
        Err(sql_error!(RESERVED_NAME, "role name \"{name}\" is reserved").with_detail(detail))
    } else {
        Ok(())
    }
}

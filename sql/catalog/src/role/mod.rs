//! Roles and their credentials. Pure logic, without I/O.
//!
//! All roles are stored in one record: there are few, every login reads them, and their invariants span all of them
//! (names are unique, and a superuser can still log in). Views are stored as their CREATE statements, but roles are
//! not, because such a statement would contain the password.
//!
//! The record also holds memberships, login rules and the default settings of sessions. Privileges are stored with
//! their objects ([`protection`]).

pub mod acl;
pub(crate) mod merge;
pub mod protection;

use std::{collections::BTreeMap, fmt, sync::LazyLock};

use bytes::Bytes;
use prost::Message;

use crate::{
    envelope::{record_of, versioned},
    error::SqlResult,
};

/// The role that every cluster has; it is always a superuser.
pub const POSTGRES: &str = "postgres";
/// The oid of the role `postgres`, as in PostgreSQL.
pub const POSTGRES_OID: u32 = 10;
/// The highest oid of a built-in role. User-defined roles have higher oids.
pub const LAST_SYSTEM_OID: u32 = 16_383;
/// `pg_database_owner`: its one member is the owner of the session's database.
pub const DATABASE_OWNER: u32 = 6171;
/// The oid of the predefined role `pg_read_all_data`.
pub const READ_ALL_DATA: u32 = 6181;
/// The oid of the predefined role `pg_write_all_data`.
pub const WRITE_ALL_DATA: u32 = 6182;
/// The oid of the predefined role `pg_read_all_stats`, of which `pg_monitor` is a member.
pub const READ_ALL_STATS: u32 = 3375;
/// The oid of the predefined role `pg_signal_backend`.
pub const SIGNAL_BACKEND: u32 = 4200;
/// The oid of the predefined role `pg_monitor`.
pub const MONITOR: u32 = 3373;
/// The oid of the predefined role `pg_maintain`, which has MAINTAIN on all relations.
pub const MAINTAIN_ALL: u32 = 6337;
/// The oid of the predefined role `pg_create_subscription`.
pub const CREATE_SUBSCRIPTION: u32 = 6304;
const READ_ALL_SETTINGS: u32 = 3374;
const STAT_SCAN_TABLES: u32 = 3377;

/// PostgreSQL's predefined roles (manual, 22.5). They are not stored with the other roles.
static PREDEFINED: LazyLock<[Role; 16]> = LazyLock::new(|| {
    let names = [
        (DATABASE_OWNER, "pg_database_owner"),
        (READ_ALL_DATA, "pg_read_all_data"),
        (WRITE_ALL_DATA, "pg_write_all_data"),
        (MONITOR, "pg_monitor"),
        (READ_ALL_SETTINGS, "pg_read_all_settings"),
        (READ_ALL_STATS, "pg_read_all_stats"),
        (STAT_SCAN_TABLES, "pg_stat_scan_tables"),
        (4569, "pg_read_server_files"),
        (4570, "pg_write_server_files"),
        (4571, "pg_execute_server_program"),
        (SIGNAL_BACKEND, "pg_signal_backend"),
        (4544, "pg_checkpoint"),
        (MAINTAIN_ALL, "pg_maintain"),
        (4550, "pg_use_reserved_connections"),
        (CREATE_SUBSCRIPTION, "pg_create_subscription"),
        (6392, "pg_signal_autovacuum_worker"),
    ];
    names.map(|(oid, name)| Role { oid, name: name.to_owned(), inherit: true, connection_limit: -1, ..Role::default() })
});

/// A row of `pg_auth_members`. Memberships have no cycle, and there is at most one for each role, member and grantor.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Membership {
    /// The oid of the granted role.
    #[prost(uint32, tag = "1")]
    pub role: u32,
    /// The member's oid.
    #[prost(uint32, tag = "2")]
    pub member: u32,
    /// The grantor's oid. A grant by any superuser counts as one by `postgres`.
    #[prost(uint32, tag = "3")]
    pub grantor: u32,
    /// ADMIN: the member may grant the role to others.
    #[prost(bool, tag = "4")]
    pub admin: bool,
    /// INHERIT: the member has the role's privileges without SET ROLE.
    #[prost(bool, tag = "5")]
    pub inherit: bool,
    /// SET: the member may SET ROLE to the role.
    #[prost(bool, tag = "6")]
    pub set: bool,
}

/// A setting's default for new sessions, from ALTER ROLE … SET or ALTER DATABASE … SET.
#[derive(Clone, PartialEq, Message)]
pub struct SettingDefault {
    /// The oid of the role that logs in; `None`: any role.
    #[prost(uint32, optional, tag = "1")]
    pub role: Option<u32>,
    /// The id of the database; `None`: any database.
    #[prost(uint32, optional, tag = "2")]
    pub database: Option<u32>,
    /// The setting's name, in lower case.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The setting's value, as text.
    #[prost(string, tag = "4")]
    pub value: String,
}

/// The privileges of one role on one namespace of the public KV service.
#[derive(Clone, PartialEq, Message)]
pub struct NamespaceGrant {
    /// The namespace's name. The namespace need not exist yet.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The grantee's oid; 0 for PUBLIC.
    #[prost(uint32, tag = "2")]
    pub role: u32,
    /// The SELECT privilege: the role may read and list the keys in the KV namespace.
    #[prost(bool, tag = "3")]
    pub select: bool,
    /// The UPDATE privilege: the role may create the KV namespace, and write and delete keys in it.
    #[prost(bool, tag = "4")]
    pub update: bool,
}

/// A role (a user or a group), with the attributes that `pg_authid` shows.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Role {
    /// `pg_authid.oid`. Never reused.
    #[prost(uint32, tag = "1")]
    pub oid: u32,
    /// The role's name, unique in the cluster.
    #[prost(string, tag = "2")]
    pub name: String,
    /// SUPERUSER: the role bypasses all privilege checks.
    #[prost(bool, tag = "3")]
    pub superuser: bool,
    /// INHERIT: the default for the option INHERIT of the memberships that the role is granted.
    #[prost(bool, tag = "4")]
    pub inherit: bool,
    /// CREATEROLE: the role may create, alter and drop other roles.
    #[prost(bool, tag = "5")]
    pub create_role: bool,
    /// CREATEDB: the role may create databases.
    #[prost(bool, tag = "6")]
    pub create_db: bool,
    /// LOGIN: clients may connect as this role.
    #[prost(bool, tag = "7")]
    pub can_login: bool,
    /// Whether the role has PostgreSQL's REPLICATION attribute.
    #[prost(bool, tag = "8")]
    pub replication: bool,
    /// BYPASSRLS: row security policies do not apply to the role.
    #[prost(bool, tag = "9")]
    pub bypass_rls: bool,
    /// The maximum number of sessions, or −1 for no limit. It does not apply to superusers.
    #[prost(sint32, tag = "10")]
    pub connection_limit: i32,
    /// The stored password (`gateway::login::Verifier` or `gateway::login::Md5Hash`) as text.
    #[prost(string, optional, tag = "11")]
    pub verifier: Option<String>,
    /// VALID UNTIL: when the password expires, in microseconds since 1970 UTC; `i64::MAX` for infinity.
    #[prost(sint64, optional, tag = "12")]
    pub valid_until_us: Option<i64>,
    /// The text set by COMMENT ON ROLE.
    #[prost(string, optional, tag = "13")]
    pub comment: Option<String>,
}

impl Role {
    /// Returns true if the password is stored as an MD5 hash, which includes the role's name.
    pub fn has_md5_password(&self) -> bool {
        self.verifier.as_ref().is_some_and(|stored| stored.starts_with("md5"))
    }
}

/// Omits the password verifier, which must not appear in logs.
impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Role").field("oid", &self.oid).field("name", &self.name).finish_non_exhaustive()
    }
}

/// Plan advice that is stored under a name, by which sessions choose it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AdviceStash {
    /// The value of `pg_stash_advice.stash_name` that selects the stash.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The advice strings, by query id.
    #[prost(btree_map = "sint64, string", tag = "2")]
    pub advice: BTreeMap<i64, String>,
}

/// The single catalog record that holds all roles, their memberships, and other cluster-wide settings.
#[derive(Clone, PartialEq)]
pub struct Roles {
    /// The version of this record, incremented by each change. A new cluster starts at 0.
    pub version: u64,
    /// A random secret that all nodes share. It seeds the mock password verifiers for logins as an unknown user, so
    /// that such a login looks like any other. Empty until a role is first created or changed.
    pub secret: Bytes,
    /// The highest oid that has been assigned to a role.
    pub last_oid: u32,
    /// All roles except the predefined `pg_*` ones, in creation order.
    pub all: Vec<Role>,
    /// The role memberships, in the order in which they were granted.
    pub memberships: Vec<Membership>,
    /// The session defaults set by ALTER ROLE … SET and ALTER DATABASE … SET.
    pub defaults: Vec<SettingDefault>,
    /// The client authentication rules, in the format of `pg_hba.conf`. `None` selects the default rules.
    pub login_rules: Option<String>,
    /// The connection limit per node, by database id.
    pub database_limits: BTreeMap<u32, i32>,
    /// The texts set by COMMENT ON DATABASE, by database id.
    pub database_comments: BTreeMap<u32, String>,
    /// The cluster's [placement parameters](crate::snapshot::placement), by name.
    pub placement: BTreeMap<String, String>,
    /// The values set by ALTER SYSTEM, by setting name.
    pub system_settings: BTreeMap<String, String>,
    /// Privileges on the namespaces of the public KV service.
    pub namespace_grants: Vec<NamespaceGrant>,
    /// The stashes of `pg_stash_advice`, in creation order.
    pub advice_stashes: Vec<AdviceStash>,
}

impl Default for Roles {
    fn default() -> Self {
        let postgres = Role {
            comment: None,
            oid: POSTGRES_OID,
            name: POSTGRES.to_owned(),
            superuser: true,
            inherit: true,
            create_role: true,
            create_db: true,
            can_login: true,
            replication: true,
            bypass_rls: true,
            connection_limit: -1,
            verifier: None,
            valid_until_us: None,
        };
        Roles {
            version: 0,
            secret: Bytes::new(),
            last_oid: LAST_SYSTEM_OID,
            all: vec![postgres],
            memberships: Vec::new(),
            defaults: Vec::new(),
            login_rules: None,
            database_limits: BTreeMap::new(),
            database_comments: BTreeMap::new(),
            placement: BTreeMap::new(),
            system_settings: BTreeMap::new(),
            namespace_grants: Vec::new(),
            advice_stashes: Vec::new(),
        }
    }
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Roles").field("version", &self.version).field("all", &self.all).finish_non_exhaustive()
    }
}

impl Roles {
    /// Looks up a role by name.
    pub fn named(&self, name: &str) -> Option<&Role> {
        self.iter().find(|role| role.name == name)
    }
    /// All roles, the predefined roles last.
    pub fn iter(&self) -> impl Iterator<Item = &Role> {
        self.all.iter().chain(&*PREDEFINED)
    }
    /// Looks up a role by oid.
    pub fn by_oid(&self, oid: u32) -> Option<&Role> {
        self.iter().find(|role| role.oid == oid)
    }
    /// Returns a role's name, or its oid as text if the role was dropped.
    pub fn name_of(&self, oid: u32) -> String {
        self.by_oid(oid).map_or_else(|| oid.to_string(), |role| role.name.clone())
    }
    /// Returns true if the role has SUPERUSER.
    pub fn is_superuser(&self, oid: u32) -> bool {
        self.by_oid(oid).is_some_and(|role| role.superuser)
    }
    /// Returns true if the role has INHERIT.
    pub fn inherits(&self, oid: u32) -> bool {
        self.by_oid(oid).is_some_and(|role| role.inherit)
    }
    /// Returns true if the role has CREATEROLE or SUPERUSER.
    pub fn may_create_roles(&self, oid: u32) -> bool {
        self.by_oid(oid).is_some_and(|role| role.create_role || role.superuser)
    }
    /// Returns true if the role has CREATEDB or SUPERUSER.
    pub fn may_create_databases(&self, oid: u32) -> bool {
        self.by_oid(oid).is_some_and(|role| role.create_db || role.superuser)
    }
    /// Returns all role memberships: first the built-in ones of `pg_monitor`, then the stored ones.
    pub fn all_memberships(&self) -> impl Iterator<Item = Membership> {
        let of_monitor =
            |role| Membership { role, member: MONITOR, grantor: POSTGRES_OID, admin: false, inherit: true, set: true };
        [READ_ALL_SETTINGS, READ_ALL_STATS, STAT_SCAN_TABLES]
            .map(of_monitor)
            .into_iter()
            .chain(self.memberships.iter().copied())
    }
    /// Returns `member` and the roles that it is a direct or indirect member of, nearest first. With `inheriting`, the
    /// search follows only memberships with INHERIT.
    pub fn reached(&self, member: u32, inheriting: bool) -> Vec<u32> {
        self.reached_through(member, |membership| !inheriting || membership.inherit)
    }
    /// Like [`Roles::reached`], following the memberships that pass `test`.
    pub fn reached_through(&self, member: u32, test: impl Fn(&Membership) -> bool) -> Vec<u32> {
        let mut roles = vec![member];
        let mut at = 0;
        while let Some(&member) = roles.get(at) {
            at += 1;
            for membership in self.all_memberships().filter(|candidate| candidate.member == member) {
                if !roles.contains(&membership.role) && test(&membership) {
                    roles.push(membership.role);
                }
            }
        }
        roles
    }
    /// Returns true if `member` itself was granted the ADMIN option on `role`.
    pub fn is_direct_admin(&self, member: u32, role: u32) -> bool {
        self.memberships.iter().any(|grant| grant.admin && (grant.role, grant.member) == (role, member))
    }
    /// Returns true if `member` has the ADMIN option on `role`, directly or through another role.
    pub fn is_admin(&self, member: u32, role: u32) -> bool {
        self.is_superuser(member) || self.reached(member, false).into_iter().any(|via| self.is_direct_admin(via, role))
    }
    /// Returns the default settings for a session of `role` in `database`, ordered from least to most specific.
    pub fn defaults_of(&self, role: u32, database: u32) -> Vec<&SettingDefault> {
        let applies = |default: &&SettingDefault| {
            default.role.is_none_or(|role_oid| role_oid == role)
                && default.database.is_none_or(|database_id| database_id == database)
        };
        let mut found: Vec<_> = self.defaults.iter().filter(applies).collect();
        found.sort_by_key(|default| (default.role, default.database));
        found
    }
    /// The connection limit of a database; −1 for no limit.
    pub fn database_limit(&self, database: u32) -> i32 {
        self.database_limits.get(&database).copied().unwrap_or(-1)
    }
    /// All privileges that a role has on a KV namespace: as a superuser, by its own grants, by inheritance or as PUBLIC.
    pub fn namespace_privileges(&self, role: u32, namespace: &str) -> NamespaceGrant {
        let roles = self.reached(role, true);
        let is_superuser = self.is_superuser(role);
        let grants = || {
            let applies = |grant: &&NamespaceGrant| grant.role == 0 || roles.contains(&grant.role);
            self.namespace_grants.iter().filter(|grant| grant.namespace == namespace).filter(applies)
        };
        NamespaceGrant {
            namespace: namespace.to_owned(),
            role,
            select: is_superuser || grants().any(|grant| grant.select),
            update: is_superuser || grants().any(|grant| grant.update),
        }
    }
    /// Returns true if any role has a password.
    pub fn has_passwords(&self) -> bool {
        self.all.iter().any(|role| role.verifier.is_some())
    }
    /// Returns true if these roles do not lock out the administrator. That is so if no role has a password, or if some
    /// superuser can log in by SCRAM with a password that never expires.
    pub fn let_somebody_in(&self) -> bool {
        let lasts = |role: &Role| role.valid_until_us.is_none_or(|until| until == i64::MAX);
        let can = |role: &Role| {
            role.verifier.is_some() && !role.has_md5_password() && role.can_login && role.superuser && lasts(role)
        };
        !self.has_passwords() || self.all.iter().any(can)
    }
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct RolesRecord {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(bytes = "bytes", tag = "2")]
    secret: Bytes,
    #[prost(uint32, tag = "3")]
    last_oid: u32,
    #[prost(message, repeated, tag = "4")]
    all: Vec<Role>,
    #[prost(message, repeated, tag = "5")]
    memberships: Vec<Membership>,
    #[prost(message, repeated, tag = "6")]
    defaults: Vec<SettingDefault>,
    #[prost(string, optional, tag = "7")]
    login_rules: Option<String>,
    #[prost(btree_map = "uint32, sint32", tag = "8")]
    database_limits: BTreeMap<u32, i32>,
    #[prost(btree_map = "uint32, string", tag = "9")]
    database_comments: BTreeMap<u32, String>,
    #[prost(btree_map = "string, string", tag = "10")]
    placement: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "11")]
    system_settings: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "12")]
    namespace_grants: Vec<NamespaceGrant>,
    #[prost(message, repeated, tag = "13")]
    advice_stashes: Vec<AdviceStash>,
}

impl fmt::Debug for RolesRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RolesRecord").finish_non_exhaustive()
    }
}

/// Encodes all roles for storage.
pub fn encode(roles: &Roles) -> Bytes {
    let Roles {
        version,
        secret,
        last_oid,
        all,
        memberships,
        defaults,
        login_rules,
        database_limits,
        database_comments,
        placement,
        system_settings,
        namespace_grants,
        advice_stashes,
    } = roles.clone();
    versioned(&RolesRecord {
        version,
        secret,
        last_oid,
        all,
        memberships,
        defaults,
        login_rules,
        database_limits,
        database_comments,
        placement,
        system_settings,
        namespace_grants,
        advice_stashes,
    })
}

/// Decodes the stored roles. Fails with XX001 if the bytes are corrupt or have another format version.
pub fn decode(bytes: &[u8]) -> SqlResult<Roles> {
    let RolesRecord {
        version,
        secret,
        last_oid,
        all,
        memberships,
        defaults,
        login_rules,
        database_limits,
        database_comments,
        placement,
        system_settings,
        namespace_grants,
        advice_stashes,
    } = record_of(bytes)?;
    Ok(Roles {
        version,
        secret,
        last_oid,
        all,
        memberships,
        defaults,
        login_rules,
        database_limits,
        database_comments,
        placement,
        system_settings,
        namespace_grants,
        advice_stashes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_come_back_and_keep_their_secrets() {
        let mut roles = Roles { version: 3, secret: Bytes::from_static(b"secret"), ..Roles::default() };
        roles.all[0].verifier = Some("secret".to_owned());
        roles.all[0].valid_until_us = Some(-7);
        assert_eq!(decode(&encode(&roles)).unwrap(), roles);
        assert!(decode(b"").is_err());
        assert!(!format!("{roles:?}").contains("secret"));
    }

    #[test]
    fn a_password_that_ends_lets_nobody_in_for_good() {
        let mut roles = Roles::default();
        assert!(roles.let_somebody_in() && !roles.has_passwords());
        roles.all[0].verifier = Some(String::new());
        assert!(roles.let_somebody_in() && roles.has_passwords());
        roles.all[0].valid_until_us = Some(i64::MAX);
        assert!(roles.let_somebody_in());
        roles.all[0].valid_until_us = Some(0);
        assert!(!roles.let_somebody_in());
    }
}

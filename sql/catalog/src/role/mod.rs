//! Roles and their credentials. Pure logic, without I/O.
//!
//! Each role, each membership and each set of session defaults is a record of its own (`records`), so a change costs
//! the same with ten thousand roles as with ten. One more record has what all roles share.
//! Views are stored as their CREATE statements, but roles are not, because such a statement would contain the password.
//!
//! Privileges are stored with their objects ([`protection`]).

pub mod acl;
pub(crate) mod large_object;
pub(crate) mod merge;
pub mod protection;
pub(crate) mod records;

use std::{collections::BTreeSet, fmt, sync::LazyLock};

use bytes::Bytes;
use prost::Message;

pub use self::records::MAX_RECORD_BYTES;
use self::records::RoleRecords;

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
/// The oid of FlareDB's predefined role `pg_read_past`; see [`crate::access::past`]. PostgreSQL's releases use no oid
/// from 8000 to 9999.
pub const READ_PAST: u32 = 9901;
const READ_ALL_SETTINGS: u32 = 3374;
const STAT_SCAN_TABLES: u32 = 3377;

/// PostgreSQL's predefined roles (manual, 22.5), and FlareDB's own. They are not stored with the other roles.
static PREDEFINED: LazyLock<[Role; 17]> = LazyLock::new(|| {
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
        (READ_PAST, "pg_read_past"),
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

impl Membership {
    /// Returns the role, the member and the grantor, which identify the membership.
    pub fn key(&self) -> [u32; 3] {
        [self.role, self.member, self.grantor]
    }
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
    /// `pg_authid.oid`.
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
    /// Whether the password was set on a trusting node before any role's password ended that trust.
    #[prost(bool, tag = "14")]
    pub keeps_trust: bool,
}

impl Role {
    /// Returns true if the role's password makes every node ask every client for one. A superuser's always does.
    pub fn ends_trust(&self) -> bool {
        self.verifier.is_some() && (self.superuser || !self.keeps_trust)
    }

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

/// A control file or a script of an [extension that is written in SQL](crate::snapshot::extension_files).
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ExtensionFile {
    /// The file's name, without a folder.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The file's text, in UTF-8.
    #[prost(bytes = "bytes", tag = "2")]
    pub contents: Bytes,
}

/// All roles, with their memberships and defaults. A copy shares the records of its original.
#[derive(Clone, Default)]
pub struct Roles {
    /// A random secret that all nodes share. It seeds the mock password verifiers for logins as an unknown user, so
    /// that such a login looks like any other. Empty until a role is first created or changed.
    pub secret: Bytes,
    /// Privileges on the namespaces of the public KV service.
    pub namespace_grants: Vec<NamespaceGrant>,
    records: RoleRecords,
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Roles").finish_non_exhaustive()
    }
}

impl Roles {
    /// All roles, the predefined roles last.
    pub fn iter(&self) -> impl Iterator<Item = &Role> {
        self.stored().chain(&*PREDEFINED)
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
    /// Returns `member` and the roles that it is a direct or indirect member of, nearest first. With `inheriting`, the
    /// search follows only memberships with INHERIT.
    pub fn reached(&self, member: u32, inheriting: bool) -> Vec<u32> {
        self.reached_through(member, |membership| !inheriting || membership.inherit)
    }
    /// Like [`Roles::reached`], following the memberships that pass `test`.
    pub fn reached_through(&self, member: u32, test: impl Fn(&Membership) -> bool) -> Vec<u32> {
        let mut roles = vec![member];
        let mut seen = BTreeSet::new();
        let mut at = 0;
        while let Some(&member) = roles.get(at) {
            at += 1;
            for membership in self.memberships_of(member) {
                if test(&membership) && membership.role != roles[0] && seen.insert(membership.role) {
                    roles.push(membership.role);
                }
            }
        }
        roles
    }
    /// Returns true if `member` itself was granted the ADMIN option on `role`.
    pub fn is_direct_admin(&self, member: u32, role: u32) -> bool {
        self.memberships_of(member).any(|grant| grant.admin && grant.role == role)
    }
    /// Returns true if `member` has the ADMIN option on `role`, directly or through another role.
    pub fn is_admin(&self, member: u32, role: u32) -> bool {
        self.is_superuser(member) || self.reached(member, false).into_iter().any(|via| self.is_direct_admin(via, role))
    }
    /// Returns the default settings for a session of `role` in `database`, ordered from least to most specific.
    pub fn defaults_of(&self, role: u32, database: u32) -> Vec<&SettingDefault> {
        let scopes = [(None, None), (None, Some(database)), (Some(role), None), (Some(role), Some(database))];
        scopes.into_iter().flat_map(|(role, database)| self.defaults(role, database)).collect()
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_ends_lets_nobody_in_for_good() {
        let mut roles = Roles::default();
        assert!(roles.let_somebody_in() && !roles.has_passwords());

        let mut postgres = roles.named(POSTGRES).unwrap().clone();
        postgres.verifier = Some("secret".to_owned());
        for (valid_until_us, lets_in) in [(None, true), (Some(i64::MAX), true), (Some(0), false)] {
            roles.put(Role { valid_until_us, ..postgres.clone() });
            assert!(roles.has_passwords());
            assert_eq!(roles.let_somebody_in(), lets_in);
        }
        assert!(!format!("{roles:?} {postgres:?}").contains("secret"));
    }
}

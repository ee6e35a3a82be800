//! The `Authority` trait, through which analysis checks the user's privileges. FlareDB's catalog implements it.
//!
//! The rows of a [`Catalog`](super::Catalog) hold no owners or privileges.

use std::{collections::BTreeSet, fmt, sync::Arc};

use rupg_common::Result;
use rupg_pgcatalog::roles::{self, Attrs, Role, Roles};

/// The privilege checks for one user. A failed check returns 42501.
pub trait Authority: fmt::Debug + Send + Sync {
    /// Returns the name of `current_user`.
    fn user_name(&self) -> String;
    /// Returns the name of `session_user`.
    fn session_user_name(&self) -> String;
    /// Fails with 42704 if `current_user` has been dropped, so that it has no name.
    fn check_user_exists(&self) -> Result<()>;
    /// Fails with 42704 if `session_user` has been dropped.
    fn check_session_user_exists(&self) -> Result<()>;
    /// Returns the schemas of the search path on which the user has USAGE. A leading `pg_catalog` is omitted, because
    /// it is searched first by default.
    fn schemas(&self) -> Vec<String>;
    /// Returns true if `pg_catalog` is explicitly the first schema of the search path. [`Authority::schemas`] does not
    /// show this, because it omits a leading `pg_catalog`.
    fn begins_with_builtins(&self) -> bool;
    /// Returns true if `pg_temp` is explicitly the first schema of the search path, and so the current schema.
    fn begins_with_temporary(&self) -> bool;
    /// The names of all roles.
    fn role_names(&self) -> RoleNames;
    /// Checks the privileges on a relation and its columns.
    fn check_relation(&self, used: &RelationUse<'_>) -> Result<()>;
    /// Checks USAGE on the schema of the object with this oid, or on the object itself if it is a schema.
    fn check_schema_of(&self, oid: u32) -> Result<()>;
    /// Returns true if `restrict_nonsystem_relation_kind` forbids the use of views.
    fn restricts_views(&self) -> bool;

    /// Checks EXECUTE on a function.
    fn check_execute(&self, function: u32) -> Result<()>;
    /// Checks that the owner of an aggregate has EXECUTE on one of its support functions.
    fn check_support_function(&self, aggregate: u32, function: u32) -> Result<()>;
    /// Returns the row security policies of `table` for the current user, ordered by name, or `None` if row security
    /// does not apply. If `through` is the oid of a view or a rule's table, its owner is used instead of the current
    /// user.
    fn policies(&self, table: u32, through: Option<u32>) -> Result<Option<Vec<Policy>>>;
}

/// One access to a relation by a statement, with the privileges that it needs. Columns are numbered from 1, not
/// counting dropped columns, and 0 means the whole row.
#[derive(Debug)]
pub struct RelationUse<'a> {
    /// The relation's `pg_class.oid`.
    pub relation: u32,
    /// The relation's name.
    pub name: &'a str,
    /// If the relation is accessed through a view or a rule: the oid of that view or of the rule's table, whose owner
    /// then needs the privileges. `None` if the current user needs them.
    pub through: Option<u32>,
    /// The required privileges, as a bit mask: INSERT 1, SELECT 2, UPDATE 4, DELETE 8.
    pub required: u32,
    /// The columns that are read.
    pub selected: &'a BTreeSet<i16>,
    /// The columns that INSERT fills.
    pub inserted: &'a BTreeSet<i16>,
    /// The columns that UPDATE sets.
    pub updated: &'a BTreeSet<i16>,
}

/// A row security policy (manual, 5.8). Each condition is stored as the WHERE clause of an internal view on the table.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The policy's name.
    pub name: String,
    /// `pg_policy.polcmd`: `r` SELECT, `a` INSERT, `w` UPDATE, `d` DELETE, `*` all.
    pub command: u8,
    /// True for a PERMISSIVE policy, false for a RESTRICTIVE one.
    pub permissive: bool,
    /// The object id of the internal view that stores the USING condition.
    pub using: Option<u32>,
    /// The object id of the internal view that stores the WITH CHECK condition.
    pub check: Option<u32>,
}

/// The names of roles, for the types `regrole` and `aclitem`.
#[derive(Clone, Debug, Default)]
pub struct RoleNames(Arc<Roles>);

impl RoleNames {
    /// Builds the list from the oid and name of each role.
    pub fn new<'a>(all: impl Iterator<Item = (u32, &'a str)>) -> Self {
        // Present every role to the rupg library as a superuser, so that its own checks always pass.
        let attrs = Attrs { superuser: true, ..Attrs::default() };
        let role = |(oid, name): (u32, &str)| Role {
            oid,
            name: name.to_owned(),
            attrs,
            connlimit: -1,
            password: None,
            valid_until: None,
        };
        RoleNames(Arc::new(Roles { roles: all.map(role).collect(), members: Vec::new() }))
    }

    /// Installs the role names in the rupg library's thread-local state.
    pub fn install(self) {
        roles::use_roles(self.0);
    }
}

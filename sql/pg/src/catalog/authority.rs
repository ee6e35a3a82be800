//! The questions that a statement asks about its user. FlareDB's catalog answers them.
//!
//! [`crate::Names`] holds no owners and no privileges. The crates behind the door list what a statement reads and writes, and decide nothing.

use std::{collections::BTreeSet, fmt, sync::Arc};

use rupg_common::Result;
use rupg_pgcatalog::roles::{self, Attrs, Role, Roles};

/// The catalog as one user sees it. Every refusal is 42501.
pub trait Authority: fmt::Debug + Send + Sync {
    /// `current_user`.
    fn user_name(&self) -> String;
    /// `session_user`.
    fn session_user_name(&self) -> String;
    /// The schemas of the search path that the user may use, with `pg_catalog` only where that is not the first.
    fn schemas(&self) -> Vec<String>;
    /// The search path names `pg_catalog` first. [`Authority::schemas`] leaves it out there.
    fn begins_with_builtins(&self) -> bool;
    /// The names of all roles.
    fn role_names(&self) -> RoleNames;
    /// Checks the privileges on a relation and its columns.
    fn check_relation(&self, used: &RelationUse<'_>) -> Result<()>;
    /// Checks USAGE on the schema of the relation or function with this oid.
    fn check_schema_of(&self, oid: u32) -> Result<()>;
    /// Checks EXECUTE on a function.
    fn check_execute(&self, function: u32) -> Result<()>;
    /// The policies that bind the reader of a table, in the order of their names. `None`: row security does not apply.
    /// `through` is as in [`RelationUse::through`].
    fn policies(&self, table: u32, through: Option<u32>) -> Result<Option<Vec<Policy>>>;
}

/// One use of a relation by a statement. Columns are counted among the visible columns, from 1; 0 is the whole row.
#[derive(Debug)]
pub struct RelationUse<'a> {
    /// `pg_class.oid`; 0 for a view of the schema `flaredb`.
    pub relation: u32,
    /// The relation's name.
    pub name: &'a str,
    /// The view, or the relation of a rule, whose owner needs the privileges. `None`: the current user needs them.
    pub through: Option<u32>,
    /// The privileges: INSERT 1, SELECT 2, UPDATE 4, DELETE 8.
    pub required: u32,
    /// The columns that are read.
    pub selected: &'a BTreeSet<i16>,
    /// The columns that INSERT fills.
    pub inserted: &'a BTreeSet<i16>,
    /// The columns that UPDATE sets.
    pub updated: &'a BTreeSet<i16>,
}

/// A row security policy (manual, 5.8). Each condition is the WHERE clause of a hidden view over the table.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The policy's name.
    pub name: String,
    /// `pg_policy.polcmd`: `r` SELECT, `a` INSERT, `w` UPDATE, `d` DELETE, `*` all.
    pub command: u8,
    /// PERMISSIVE; otherwise RESTRICTIVE.
    pub permissive: bool,
    /// The object id of the USING condition.
    pub using: Option<u32>,
    /// The object id of the WITH CHECK condition.
    pub check: Option<u32>,
}

/// The names of roles, for the types `regrole` and `aclitem`.
#[derive(Clone, Debug, Default)]
pub struct RoleNames(Arc<Roles>);

impl RoleNames {
    /// From oids and names.
    pub fn new<'a>(all: impl Iterator<Item = (u32, &'a str)>) -> Self {
        // The crates behind the door see superusers only, so their own checks never refuse.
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

    /// Hands the names to this thread.
    pub(crate) fn install(self) {
        roles::use_roles(self.0);
    }
}

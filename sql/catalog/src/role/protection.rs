//! `Protection`: the owner, ACLs and row security policies of an object of any kind. Pure logic, without I/O.
//!
//! An object without a stored record is owned by `postgres` and has the default privileges.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prost::Message;

use super::acl::Acl;
use crate::{
    role::Roles,
    shared_map::{SharedMap, SharedMultimap},
};

/// The key of an object's owner and privileges: (database id, object oid). The database id is [`SHARED`] if the object
/// is itself a database.
pub type ProtectionKey = (u32, u32);

/// The database id in the [`ProtectionKey`] of a cluster-wide object. Databases are the only such objects.
pub const SHARED: u32 = u32::MAX;

/// The owner, ACL and policy records that one database sees: those of its objects, and those of all databases.
#[derive(Clone, Debug, Default)]
pub struct Protections {
    own: Scope,
    shared: Scope,
}

#[derive(Clone, Debug, Default)]
struct Scope {
    records: SharedMap<ProtectionKey, Arc<Protection>>,
    keys_by_role: SharedMultimap<u32, ProtectionKey>,
    /// Replaced by each change that [`Protections::are_same_beside_tables`] counts.
    stamp: Arc<()>,
}

impl Protections {
    /// Looks up a record.
    pub fn get(&self, key: &ProtectionKey) -> Option<&Arc<Protection>> {
        if key.0 == SHARED { self.shared.records.get(key) } else { self.own.records.get(key) }
    }

    /// Returns the records of the database's objects, then those of all databases.
    pub fn iter(&self) -> impl Iterator<Item = (&ProtectionKey, &Arc<Protection>)> {
        self.own.records.iter().chain(self.shared.records.iter())
    }

    /// Returns the keys of the records of the database's objects.
    pub(crate) fn own_keys(&self) -> impl Iterator<Item = ProtectionKey> {
        self.own.records.keys().copied()
    }

    /// Returns the keys of the records that [mention](Protection::mentions) a role.
    pub fn mentioning(&self, role: u32) -> impl Iterator<Item = ProtectionKey> {
        self.own.keys_by_role.get(&role).chain(self.shared.keys_by_role.get(&role)).copied()
    }

    /// Counts the objects in the database whose records mention a role.
    pub(crate) fn count_own_mentions(&self, role: u32) -> usize {
        self.own.keys_by_role.count(&role)
    }

    /// Returns true if these records and `other` differ at most in those of tables and of dropped objects. It takes
    /// constant time, and may also return false for equal records that were loaded separately.
    pub fn are_same_beside_tables(&self, other: &Protections) -> bool {
        Arc::ptr_eq(&self.own.stamp, &other.own.stamp) && Arc::ptr_eq(&self.shared.stamp, &other.shared.stamp)
    }

    /// Adds, replaces or removes a record. `is_counted` is false for that of a table or of a dropped object.
    pub(crate) fn put(&mut self, key: ProtectionKey, record: Option<Arc<Protection>>, is_counted: bool) {
        let scope = if key.0 == SHARED { &mut self.shared } else { &mut self.own };
        if is_counted && scope.records.get(&key) != record.as_ref() {
            scope.stamp = Arc::default();
        }

        let new_roles = record.as_ref().map(|record| record.roles()).unwrap_or_default();
        let old = match record {
            Some(record) => scope.records.insert(key, record),
            None => scope.records.remove(&key),
        };

        // A grant changes one role among many, and each update of the map copies tree nodes.
        let old_roles = old.map(|old| old.roles()).unwrap_or_default();
        for role in old_roles.difference(&new_roles) {
            scope.keys_by_role.remove(role, &key);
        }
        for role in new_roles.difference(&old_roles) {
            scope.keys_by_role.insert(*role, key);
        }
    }

    /// Replaces the records of the databases with those of `other`.
    pub(crate) fn copy_shared(&mut self, other: &Protections) {
        self.shared = other.shared.clone();
    }
}

/// The owner, ACLs and row security policies of one object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Protection {
    /// The owner's oid.
    #[prost(uint32, tag = "1")]
    pub owner: u32,
    /// The object's ACL. `None` means the default privileges of its class.
    #[prost(message, optional, tag = "2")]
    pub acl: Option<Acl>,
    /// The ACLs of a relation's columns, by `attnum`. None of them is empty.
    #[prost(btree_map = "uint32, message", tag = "3")]
    pub columns: BTreeMap<u32, Acl>,
    /// A table's policies, in the order of their names.
    #[prost(message, repeated, tag = "4")]
    pub policies: Vec<Policy>,
    /// FORCE ROW LEVEL SECURITY: the policies also apply to the owner.
    #[prost(bool, tag = "5")]
    pub binds_owner: bool,
    /// For a schema or a database: the default privileges of new objects in it.
    #[prost(message, repeated, tag = "6")]
    pub defaults: Vec<DefaultAcl>,
    /// For a function or a table in a branch of the past: whether a trigger, or a foreign key's action, that uses it as
    /// another role checks the privileges of whoever has set it off. For such a branch itself: whether it admits
    /// only some roles.
    #[prost(bool, tag = "7")]
    pub is_guarded: bool,
    /// In a branch of the past: the grants that the object gets when the branch takes its template's name, if those
    /// differ. They follow GRANT and REVOKE, but give no privilege yet, and do not keep a role from being dropped.
    #[prost(message, optional, boxed, tag = "8")]
    pub rewound: Option<Box<Grants>>,
    /// For a guarded database: the only roles that get CONNECT from PUBLIC or from a group.
    #[prost(uint32, repeated, tag = "9")]
    pub admitted: Vec<u32>,
}

/// The fields of a [`Protection`] in which a rewind differs from another branch of the past.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Grants {
    /// See [`Protection::acl`].
    #[prost(message, optional, tag = "1")]
    pub acl: Option<Acl>,
    /// See [`Protection::columns`].
    #[prost(btree_map = "uint32, message", tag = "2")]
    pub columns: BTreeMap<u32, Acl>,
    /// See [`Protection::is_guarded`].
    #[prost(bool, tag = "3")]
    pub is_guarded: bool,
    /// See [`Protection::admitted`].
    #[prost(uint32, repeated, tag = "4")]
    pub admitted: Vec<u32>,
}

impl Grants {
    /// Returns true if the role appears in one of the ACLs.
    pub fn mentions(&self, role: u32) -> bool {
        self.acl.iter().chain(self.columns.values()).any(|acl| acl.mentions(role))
    }
}

impl Protection {
    /// Returns true if the role owns the object, or appears in one of its ACLs or policies.
    pub fn mentions(&self, role: u32) -> bool {
        self.owner == role
            || self.acl.iter().chain(self.columns.values()).any(|acl| acl.mentions(role))
            || self.policies.iter().any(|policy| policy.roles.contains(&role))
            || self.defaults.iter().any(|default| default.role == role || default.acl.mentions(role))
    }

    /// Returns the roles that the record [mentions](Self::mentions), except the built-in ones, which cannot be dropped.
    pub fn roles(&self) -> BTreeSet<u32> {
        let default_acls = self.defaults.iter().map(|default| &default.acl);
        let items = self.acl.iter().chain(self.columns.values()).chain(default_acls).flat_map(|acl| &acl.items);

        let mut roles = vec![self.owner];
        for item in items {
            roles.push(item.grantee);
            // Most grants are the owner's.
            if item.grantor != self.owner {
                roles.push(item.grantor);
            }
        }
        roles.extend(self.policies.iter().flat_map(|policy| &policy.roles));
        roles.extend(self.defaults.iter().map(|default| default.role));
        roles.retain(|role| *role > super::LAST_SYSTEM_OID);
        BTreeSet::from_iter(roles)
    }

    /// Returns the object's ACL and the ACLs of its columns.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.acl.iter().chain(self.columns.values())
    }

    /// Like [`Self::acls`], for changing them. It includes those of [`Self::rewound`].
    pub fn acls_mut(&mut self) -> impl Iterator<Item = &mut Acl> {
        let rewound = self.rewound.as_deref_mut().into_iter();
        let rewound = rewound.flat_map(|grants| grants.acl.iter_mut().chain(grants.columns.values_mut()));
        self.acl.iter_mut().chain(self.columns.values_mut()).chain(rewound)
    }

    /// Returns the grants that are in force.
    pub fn grants(&self) -> Grants {
        Grants {
            acl: self.acl.clone(),
            columns: self.columns.clone(),
            is_guarded: self.is_guarded,
            admitted: self.admitted.clone(),
        }
    }

    /// Returns the record as a rewind will make it; `None` if that changes nothing.
    pub fn after_rewind(&self) -> Option<Protection> {
        let Grants { acl, columns, is_guarded, admitted } = self.rewound.as_deref()?.clone();
        Some(Protection { acl, columns, is_guarded, admitted, rewound: None, ..self.clone() })
    }

    /// Notes the grants of `rewound` as those that a rewind will give.
    pub fn set_rewound(&mut self, rewound: &Protection) {
        let mut grants = rewound.grants();
        grants.columns.retain(|_, acl| !acl.items.is_empty());
        self.rewound = (grants != self.grants()).then(|| Box::new(grants));
    }
}

/// A row security policy: a row of `pg_policy`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Policy {
    /// The policy's id; its oid follows from the id.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The policy's name, which is unique within its table.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The command that the policy applies to, as the character in `pg_policy.polcmd`; see
    /// [`pg::authority::Policy::command`].
    #[prost(uint32, tag = "3")]
    pub command: u32,
    /// True for a PERMISSIVE policy, false for a RESTRICTIVE one.
    #[prost(bool, tag = "4")]
    pub permissive: bool,
    /// The oids of the roles that the policy applies to, or only PUBLIC.
    #[prost(uint32, repeated, tag = "5")]
    pub roles: Vec<u32>,
    /// The id of the catalog object that stores the policy's USING condition.
    #[prost(uint32, optional, tag = "6")]
    pub using: Option<u32>,
    /// The id of the catalog object that stores the policy's WITH CHECK condition.
    #[prost(uint32, optional, tag = "7")]
    pub check: Option<u32>,
    /// The text set by COMMENT ON POLICY.
    #[prost(string, optional, tag = "8")]
    pub comment: Option<String>,
}

impl Policy {
    /// Returns the ids of the catalog objects that store the USING and WITH CHECK conditions.
    pub fn conditions(&self) -> impl Iterator<Item = u32> + use<> {
        self.using.into_iter().chain(self.check)
    }
}

/// ALTER DEFAULT PRIVILEGES: a row of `pg_default_acl`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DefaultAcl {
    /// The oid of the role to whose new objects these default privileges apply.
    #[prost(uint32, tag = "1")]
    pub role: u32,
    /// `defaclobjtype`: `r` relations, `S` sequences, `f` functions, `T` types, `n` schemas, `L` large objects.
    #[prost(string, tag = "2")]
    pub objects: String,
    /// The privileges that new objects get. If set for the whole database, they replace the built-in defaults. If set
    /// for one schema, they are added to the defaults.
    #[prost(message, required, tag = "3")]
    pub acl: Acl,
}

impl DefaultAcl {
    /// Describes the default privileges for a schema, or for the whole database, as PostgreSQL's messages do.
    pub fn described(&self, roles: &Roles, schema: Option<&str>) -> String {
        let nouns =
            [("r", "relations"), ("S", "sequences"), ("f", "functions"), ("T", "types"), ("L", "large objects")];
        let objects = nouns.iter().find(|(letter, _)| *letter == self.objects).map_or("schemas", |(_, noun)| noun);
        let place = schema.map(|name| format!(" in schema {name}")).unwrap_or_default();
        format!("default privileges on new {objects} belonging to role {}{place}", roles.name_of(self.role))
    }
}

/// A transaction's change to one `Protection` record. `None` means that the record does not exist.
#[derive(Clone, Debug)]
pub struct ProtectionChange {
    /// The record that the transaction read. The commit fails with 40001 if the stored record differs by then.
    pub before: Option<Arc<Protection>>,
    /// The record that the transaction writes, or `None` to delete it.
    pub after: Option<Arc<Protection>>,
}

//! The records of roles, memberships, session defaults and extension files, and their indexes in memory. Pure logic,
//! without I/O.
//!
//! A transaction edits a copy of the committed [`Roles`]. The copy remembers the keys that it has edited, so that the
//! commit merges and writes only those.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use pg::authority::RoleNames;
use prost::Message;
use sha2::{Digest, Sha256};

use super::{
    ExtensionFile, MONITOR, Membership, NamespaceGrant, POSTGRES, POSTGRES_OID, PREDEFINED, READ_ALL_SETTINGS,
    READ_ALL_STATS, Role, Roles, STAT_SCAN_TABLES, SettingDefault,
};
use crate::{
    envelope::versioned,
    shared_map::{SharedMap, SharedMultimap},
};

/// The most bytes that DDL may give a role with its comment, or one set of defaults, which each new session copies.
pub const MAX_RECORD_BYTES: usize = 256 << 10;
/// The memory of a record without its texts, with its entries in the maps.
const RECORD_OVERHEAD_BYTES: usize = 400;

/// The key of a record of [`Roles`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoleKey {
    /// The secret, and the grants on namespaces.
    Shared,
    Role(u32),
    /// The role, the member and the grantor.
    Membership([u32; 3]),
    /// The role and the database; 0 stands for any.
    Defaults([u32; 2]),
    /// The first 96 bits of the SHA-256 of the file's name.
    ExtensionFile([u32; 3]),
}

impl RoleKey {
    fn of_defaults(role: Option<u32>, database: Option<u32>) -> Self {
        RoleKey::Defaults([role.unwrap_or(0), database.unwrap_or(0)])
    }

    fn of_extension_file(name: &str) -> Self {
        let hash: [u8; 32] = Sha256::digest(name.as_bytes()).into();
        let (words, _) = hash.as_chunks::<4>();
        RoleKey::ExtensionFile([words[0], words[1], words[2]].map(u32::from_be_bytes))
    }

    /// Returns the numbers of the stored key: the kind of record, then its oids.
    pub(crate) fn numbers(self) -> [u32; 4] {
        match self {
            RoleKey::Shared => [0; 4],
            RoleKey::Role(oid) => [1, oid, 0, 0],
            RoleKey::Membership([role, member, grantor]) => [2, role, member, grantor],
            RoleKey::Defaults([role, database]) => [3, role, database, 0],
            RoleKey::ExtensionFile([first, second, third]) => [4, first, second, third],
        }
    }

    /// The inverse of [`Self::numbers`].
    pub(crate) fn from_numbers(numbers: &[u32]) -> Option<Self> {
        match *numbers {
            [0, 0, 0, 0] => Some(RoleKey::Shared),
            [1, oid, 0, 0] => Some(RoleKey::Role(oid)),
            [2, role, member, grantor] => Some(RoleKey::Membership([role, member, grantor])),
            [3, role, database, 0] => Some(RoleKey::Defaults([role, database])),
            [4, first, second, third] => Some(RoleKey::ExtensionFile([first, second, third])),
            _ => None,
        }
    }

    /// Returns the oids of the roles and the database that a membership or a set of defaults names.
    fn named_oids(&self) -> impl Iterator<Item = u32> {
        let oids: &[u32] = match self {
            RoleKey::Membership(oids) => oids,
            RoleKey::Defaults(oids) => oids,
            RoleKey::Shared | RoleKey::Role(_) | RoleKey::ExtensionFile(_) => &[],
        };
        oids.iter().copied().filter(|oid| *oid != 0)
    }
}

/// A record of [`Roles`]. Its key says which fields are set.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct RoleRecord {
    #[prost(message, optional, tag = "1")]
    pub role: Option<Role>,
    #[prost(message, optional, tag = "2")]
    pub membership: Option<Membership>,
    /// Orders the memberships as they were granted.
    #[prost(uint64, tag = "3")]
    position: u64,
    #[prost(message, repeated, tag = "4")]
    pub defaults: Vec<SettingDefault>,
    #[prost(bytes = "bytes", tag = "5")]
    secret: Bytes,
    // The tags 6, 7, 8 and 10 belong to `configuration::stored::Version8Fields`.
    #[prost(message, repeated, tag = "9")]
    namespace_grants: Vec<NamespaceGrant>,
    #[prost(message, optional, tag = "15")]
    extension_file: Option<ExtensionFile>,
}

impl RoleRecord {
    fn memory_bytes(&self) -> usize {
        RECORD_OVERHEAD_BYTES + 2 * self.encoded_len()
    }

    fn excess_bytes(&self) -> usize {
        if self.extension_file.is_some() { 0 } else { self.encoded_len().saturating_sub(MAX_RECORD_BYTES) }
    }
}

/// Omits the secret, which must not appear in logs.
impl fmt::Debug for RoleRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoleRecord").finish_non_exhaustive()
    }
}

/// All records but the shared one.
#[derive(Clone)]
pub(super) struct RoleRecords {
    by_key: SharedMap<RoleKey, Arc<RoleRecord>>,
    oids_by_name: SharedMap<Arc<str>, u32>,
    /// The memberships of each member, with their positions.
    by_member: SharedMultimap<u32, (u64, RoleKey)>,
    /// The memberships and sets of defaults that name each role or database.
    by_named_oid: SharedMultimap<u32, RoleKey>,
    /// The contents of the extension files, by name.
    extension_files: SharedMap<String, Bytes>,
    last_position: u64,
    password_count: usize,
    /// The number of roles whose password [ends trust](Role::ends_trust).
    trust_ending_count: usize,
    /// The number of roles that are [lasting administrators](is_lasting_administrator).
    administrator_count: usize,
    memory_bytes: usize,
    excess_bytes: usize,
    names: Arc<OnceLock<RoleNames>>,
    edited_keys: SharedMap<RoleKey, ()>,
    dropped_roles: SharedMap<u32, ()>,
    edit_count: u64,
}

impl Default for RoleRecords {
    fn default() -> Self {
        let mut records = RoleRecords {
            by_key: SharedMap::default(),
            oids_by_name: SharedMap::default(),
            by_member: SharedMultimap::default(),
            by_named_oid: SharedMultimap::default(),
            extension_files: SharedMap::default(),
            last_position: 0,
            password_count: 0,
            trust_ending_count: 0,
            administrator_count: 0,
            memory_bytes: 0,
            excess_bytes: 0,
            names: Arc::default(),
            edited_keys: SharedMap::default(),
            dropped_roles: SharedMap::default(),
            edit_count: 0,
        };

        let postgres = Role {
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
            ..Role::default()
        };
        let record = RoleRecord { role: Some(postgres), ..RoleRecord::default() };
        records.set(RoleKey::Role(POSTGRES_OID), Some(Arc::new(record)));
        records
    }
}

/// Returns true for a superuser that can log in by SCRAM with a password that never expires.
fn is_lasting_administrator(role: &Role) -> bool {
    let lasts = role.valid_until_us.is_none_or(|until| until == i64::MAX);
    role.verifier.is_some() && !role.has_md5_password() && role.can_login && role.superuser && lasts
}

impl RoleRecords {
    fn set(&mut self, key: RoleKey, record: Option<Arc<RoleRecord>>) {
        let old = self.by_key.remove(&key);
        let [old_name, new_name] = [&old, &record].map(|record| Some(&record.as_ref()?.role.as_ref()?.name));
        if old_name != new_name {
            self.names = Arc::default();
        }

        if let Some(old) = old {
            self.memory_bytes -= old.memory_bytes();
            self.excess_bytes -= old.excess_bytes();
            self.unindex(key, &old);
        }
        if let Some(record) = record {
            self.memory_bytes += record.memory_bytes();
            self.excess_bytes += record.excess_bytes();
            self.index(key, &record);
            self.by_key.insert(key, record);
        }
    }

    fn index(&mut self, key: RoleKey, record: &RoleRecord) {
        if let Some(role) = &record.role {
            self.oids_by_name.insert(role.name.as_str().into(), role.oid);
            self.password_count += usize::from(role.verifier.is_some());
            self.trust_ending_count += usize::from(role.ends_trust());
            self.administrator_count += usize::from(is_lasting_administrator(role));
        }
        if let Some(membership) = record.membership {
            self.by_member.insert(membership.member, (record.position, key));
            self.last_position = self.last_position.max(record.position);
        }
        if let Some(file) = &record.extension_file {
            self.extension_files.insert(file.name.clone(), file.contents.clone());
        }
        for oid in key.named_oids() {
            self.by_named_oid.insert(oid, key);
        }
    }

    fn unindex(&mut self, key: RoleKey, record: &RoleRecord) {
        if let Some(role) = &record.role {
            // Another role may have taken the name in the same transaction.
            if self.oids_by_name.get(role.name.as_str()) == Some(&role.oid) {
                self.oids_by_name.remove(&role.name.as_str().into());
            }
            self.password_count -= usize::from(role.verifier.is_some());
            self.trust_ending_count -= usize::from(role.ends_trust());
            self.administrator_count -= usize::from(is_lasting_administrator(role));
        }
        if let Some(membership) = record.membership {
            self.by_member.remove(&membership.member, &(record.position, key));
        }
        if let Some(file) = &record.extension_file {
            self.extension_files.remove(&file.name);
        }
        for oid in key.named_oids() {
            self.by_named_oid.remove(&oid, &key);
        }
    }
}

/// Returns the built-in memberships of `pg_monitor`.
fn monitor_memberships() -> [Membership; 3] {
    let of_monitor =
        |role| Membership { role, member: MONITOR, grantor: POSTGRES_OID, admin: false, inherit: true, set: true };
    [READ_ALL_SETTINGS, READ_ALL_STATS, STAT_SCAN_TABLES].map(of_monitor)
}

impl Roles {
    /// Looks up a role by name.
    pub fn named(&self, name: &str) -> Option<&Role> {
        match self.records.oids_by_name.get(name) {
            Some(oid) => self.by_oid(*oid),
            None => PREDEFINED.iter().find(|role| role.name == name),
        }
    }

    /// Returns the role that has logged in to a session, unless it was dropped. Another role may have its name by now.
    pub fn of_session(&self, session: &proto::wire::SessionStatus) -> Option<&Role> {
        match session.role {
            0 => self.named(&session.user),
            oid => self.by_oid(oid),
        }
    }

    /// Looks up a role by oid.
    pub fn by_oid(&self, oid: u32) -> Option<&Role> {
        match self.record(RoleKey::Role(oid)) {
            Some(record) => record.role.as_ref(),
            None => PREDEFINED.iter().find(|role| role.oid == oid),
        }
    }

    /// Returns all roles except the predefined `pg_*` ones, ordered by oid.
    pub fn stored(&self) -> impl Iterator<Item = &Role> {
        self.records.by_key.values().map_while(|record| record.role.as_ref())
    }

    /// Adds a role, or replaces the one with its oid.
    pub fn put(&mut self, role: Role) {
        self.edit(RoleKey::Role(role.oid), Some(Arc::new(RoleRecord { role: Some(role), ..RoleRecord::default() })));
    }

    /// Removes a role with its memberships, members and session defaults. The memberships that it has granted stay.
    pub fn remove(&mut self, oid: u32) {
        for key in Vec::from_iter(self.keys_naming(oid)) {
            let is_only_grantor = matches!(key, RoleKey::Membership([role, member, _]) if role != oid && member != oid);
            if !is_only_grantor {
                self.edit(key, None);
            }
        }
        self.namespace_grants.retain(|grant| grant.role != oid);
        self.edit(RoleKey::Role(oid), None);
    }

    /// Returns all role memberships: first the built-in ones of `pg_monitor`, then the others as they were granted.
    pub fn all_memberships(&self) -> impl Iterator<Item = Membership> {
        let records = self.records.by_key.values();
        let mut memberships = Vec::from_iter(records.filter_map(|record| Some((record.position, record.membership?))));
        memberships.sort_by_key(|(position, _)| *position);
        monitor_memberships().into_iter().chain(memberships.into_iter().map(|(_, membership)| membership))
    }

    /// Returns the direct memberships of `member`, as they were granted.
    pub fn memberships_of(&self, member: u32) -> impl Iterator<Item = Membership> {
        let stored = self.records.by_member.get(&member).filter_map(|(_, key)| self.record(*key)?.membership);
        monitor_memberships().into_iter().filter(move |_| member == MONITOR).chain(stored)
    }

    /// Returns the memberships that name `oid` as their role, member or grantor, except the built-in ones.
    pub fn memberships_naming(&self, oid: u32) -> impl Iterator<Item = Membership> {
        self.keys_naming(oid).filter_map(|key| self.record(key)?.membership)
    }

    /// Looks up a membership by its role, member and grantor.
    pub fn membership(&self, key: [u32; 3]) -> Option<Membership> {
        self.record(RoleKey::Membership(key))?.membership
    }

    /// Adds a membership, or replaces its options.
    pub fn put_membership(&mut self, membership: Membership) {
        let key = RoleKey::Membership(membership.key());
        let position = self.record(key).map_or(self.records.last_position + 1, |record| record.position);
        self.edit(key, Some(Arc::new(RoleRecord { membership: Some(membership), position, ..RoleRecord::default() })));
    }

    /// Removes the membership with this role, member and grantor.
    pub fn remove_membership(&mut self, key: [u32; 3]) {
        self.edit(RoleKey::Membership(key), None);
    }

    /// Returns all session defaults, grouped by role and database.
    pub fn all_defaults(&self) -> impl Iterator<Item = &SettingDefault> {
        self.records.by_key.values().flat_map(|record| &record.defaults)
    }

    /// Returns the session defaults that were set for exactly this role and database.
    pub fn defaults(&self, role: Option<u32>, database: Option<u32>) -> &[SettingDefault] {
        self.record(RoleKey::of_defaults(role, database)).map_or(&[], |record| &record.defaults)
    }

    /// Returns the session defaults that were set for the role or the database with this oid.
    pub fn defaults_naming(&self, oid: u32) -> impl Iterator<Item = &SettingDefault> {
        self.keys_naming(oid).filter_map(|key| self.record(key)).flat_map(|record| &record.defaults)
    }

    /// Returns the session defaults that were set for a database, with or without a role.
    pub fn defaults_in(&self, database: u32) -> impl Iterator<Item = &SettingDefault> {
        self.defaults_naming(database).filter(move |default| default.database == Some(database))
    }

    /// Replaces the session defaults of exactly this role and database.
    pub fn set_defaults(&mut self, role: Option<u32>, database: Option<u32>, defaults: Vec<SettingDefault>) {
        self.edit_defaults(RoleKey::of_defaults(role, database), defaults);
    }

    pub(super) fn edit_defaults(&mut self, key: RoleKey, defaults: Vec<SettingDefault>) {
        let record = RoleRecord { defaults, ..RoleRecord::default() };
        self.edit(key, (!record.defaults.is_empty()).then(|| Arc::new(record)));
    }

    /// Returns the names and the contents of the files of extensions, ordered by name.
    pub fn extension_files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.records.extension_files.iter().map(|(name, contents)| (name.as_str(), &contents[..]))
    }

    /// Adds or replaces a file of an extension. Without contents, removes it.
    pub fn set_extension_file(&mut self, name: &str, contents: Option<&str>) {
        let record = contents.map(|text| {
            let file = ExtensionFile { name: name.to_owned(), contents: text.to_owned().into() };
            Arc::new(RoleRecord { extension_file: Some(file), ..RoleRecord::default() })
        });
        self.edit(RoleKey::of_extension_file(name), record);
    }

    /// Returns true if any role has a password.
    pub fn has_passwords(&self) -> bool {
        self.records.password_count > 0
    }

    /// Returns true if every node asks every client for a password, under the default login rules.
    pub fn has_ended_trust(&self) -> bool {
        self.records.trust_ending_count > 0
    }

    /// Makes all passwords end trust, so that it does not return as long as any of them is left.
    pub fn end_trust(&mut self) {
        if self.records.trust_ending_count == self.records.password_count {
            return;
        }
        let trusting_roles = Vec::from_iter(self.stored().filter(|role| role.keeps_trust).cloned());
        for role in trusting_roles {
            self.put(Role { keeps_trust: false, ..role });
        }
    }

    /// Returns true if these roles do not lock out the administrator. That is so if no password has ended trust, or if
    /// some superuser can log in by SCRAM with a password that never expires.
    pub fn let_somebody_in(&self) -> bool {
        !self.has_ended_trust() || self.records.administrator_count > 0
    }

    /// Returns the role names, in the form that the SQL analyser and evaluator (crate `pg`) use.
    pub(crate) fn names(&self) -> &RoleNames {
        self.records.names.get_or_init(|| RoleNames::new(self.stored().map(|role| (role.oid, role.name.as_str()))))
    }

    /// Returns true if anything was changed since these roles were copied from `original`.
    pub fn has_changed_since(&self, original: &Roles) -> bool {
        self.records.edit_count != original.records.edit_count || self.shared_record() != original.shared_record()
    }

    pub(super) fn record(&self, key: RoleKey) -> Option<&Arc<RoleRecord>> {
        self.records.by_key.get(&key)
    }

    pub(super) fn keys_naming(&self, oid: u32) -> impl Iterator<Item = RoleKey> {
        self.records.by_named_oid.get(&oid).copied()
    }

    /// Returns the keys of the records that differ, or have differed, from the committed ones.
    pub(super) fn edited_keys(&self) -> impl Iterator<Item = RoleKey> {
        self.records.edited_keys.keys().copied()
    }

    /// Returns the oids of the roles that were removed from the committed ones.
    pub(crate) fn dropped_roles(&self) -> impl Iterator<Item = u32> {
        self.records.dropped_roles.keys().copied()
    }

    /// Estimates the memory of all roles, memberships, defaults and extension files, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.records.memory_bytes
    }

    /// Returns by how many bytes all records together exceed [`MAX_RECORD_BYTES`].
    pub fn excess_bytes(&self) -> usize {
        self.records.excess_bytes
    }

    pub(super) fn edit(&mut self, key: RoleKey, record: Option<Arc<RoleRecord>>) {
        if self.record(key) == record.as_ref() {
            return;
        }

        if let (RoleKey::Role(oid), None) = (key, &record) {
            self.records.dropped_roles.insert(oid, ());
        }
        self.records.edited_keys.insert(key, ());
        self.records.edit_count += 1;
        self.records.set(key, record);
    }

    /// Returns the record with the key [`RoleKey::Shared`].
    pub(crate) fn shared_record(&self) -> RoleRecord {
        RoleRecord {
            secret: self.secret.clone(),
            namespace_grants: self.namespace_grants.clone(),
            ..RoleRecord::default()
        }
    }

    /// Applies a committed record.
    pub(crate) fn apply(&mut self, key: RoleKey, record: Option<Arc<RoleRecord>>) {
        if key != RoleKey::Shared {
            return self.records.set(key, record);
        }

        let shared = record.map(Arc::unwrap_or_clone).unwrap_or_default();
        self.secret = shared.secret;
        self.namespace_grants = shared.namespace_grants;
    }

    /// Returns the encoded records that turn `committed` into these roles, except the shared one. `None` deletes a
    /// record.
    pub(crate) fn writes(&self, committed: &Roles) -> Vec<(RoleKey, Option<Bytes>)> {
        let changed_keys = self.edited_keys().filter(|key| self.record(*key) != committed.record(*key));
        changed_keys.map(|key| (key, self.record(key).map(|record| versioned(&**record)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::record_of;

    fn commit(edited: &Roles, committed: &Roles) -> Roles {
        let mut roles = committed.clone();
        roles.apply(RoleKey::Shared, Some(Arc::new(edited.shared_record())));
        for (key, value) in edited.writes(committed) {
            let key = RoleKey::from_numbers(&key.numbers()).unwrap();
            roles.apply(key, value.map(|value| Arc::new(record_of(&value).unwrap())));
        }
        roles
    }

    #[test]
    fn a_record_counts_until_it_is_removed() {
        let mut roles = Roles::default();
        let empty_bytes = roles.memory_bytes();
        roles.put(Role { oid: 20_000, comment: Some("x".repeat(MAX_RECORD_BYTES)), ..Role::default() });
        assert!(roles.memory_bytes() > empty_bytes + MAX_RECORD_BYTES && roles.excess_bytes() > 0);

        roles.remove(20_000);
        assert_eq!((roles.memory_bytes(), roles.excess_bytes()), (empty_bytes, 0));
    }

    #[test]
    fn a_change_writes_only_its_own_records() {
        let mut roles = Roles { secret: Bytes::from_static(b"secret"), ..Roles::default() };
        for oid in 20_000..23_000 {
            roles.put(Role { oid, name: format!("r{oid}"), ..Role::default() });
            roles.put_membership(Membership { role: MONITOR, member: oid, grantor: 10, ..Membership::default() });
        }
        let committed = commit(&roles, &Roles::default());
        assert_eq!((committed.stored().count(), &committed.secret[..]), (3_001, &b"secret"[..]));

        // Two roles exchange their names, and one is dropped with its membership.
        let mut roles = committed.clone();
        roles.put(Role { oid: 20_000, name: "r20001".into(), ..Role::default() });
        roles.put(Role { oid: 20_001, name: "r20000".into(), ..Role::default() });
        roles.remove(20_002);
        assert_eq!(roles.writes(&committed).len(), 4);

        let committed = commit(&roles, &committed);
        let oids = ["r20000", "r20001", "r20002"].map(|name| committed.named(name).map(|role| role.oid));
        assert_eq!(oids, [Some(20_001), Some(20_000), None]);
        assert_eq!(committed.memberships_naming(MONITOR).count(), 2_999);
    }
}

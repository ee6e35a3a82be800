//! A three-way merge of concurrent changes to roles. Pure logic, without I/O.

use std::collections::BTreeMap;

use super::{Membership, records::RoleKey};
use crate::Roles;

/// Merges two concurrent changes of the roles, `ours` and `theirs`, which both started from `base`. Returns `theirs`,
/// which is committed, with the changes of `ours` applied. It visits only the records that `ours` has edited.
///
/// Returns `None` if both sides changed the same entry differently, or if the merged result breaks an invariant that
/// each side satisfies on its own.
pub(crate) fn merge(base: &Roles, ours: &Roles, theirs: &Roles) -> Option<Roles> {
    let sides = [base, ours, theirs];
    let mut merged = theirs.clone();
    for key in ours.edited_keys() {
        let records = sides.map(|side| side.record(key));
        if let RoleKey::Defaults(_) = key {
            let lists = records.map(|record| record.map_or(&[][..], |record| &record.defaults[..]));
            merged.edit_defaults(key, merge_lists(lists, |default| default.name.clone())?);
        } else {
            merged.edit(key, merge_values(records)?.cloned());
        }
    }

    if theirs.secret.is_empty() {
        merged.secret = ours.secret.clone();
    }
    let grants = sides.map(|side| side.namespace_grants.as_slice());
    merged.namespace_grants = merge_lists(grants, |grant| (grant.namespace.clone(), grant.role))?;

    let has_grantees =
        merged.namespace_grants.iter().all(|grant| grant.role == 0 || merged.by_oid(grant.role).is_some());
    let is_consistent = merged.edited_keys().all(|key| is_consistent(key, base, theirs, &merged));
    // Without passwords a node may admit everybody, which one of the sides must have been allowed to bring about.
    let loses_last_password = ours.has_passwords() && theirs.has_passwords() && !merged.has_passwords();
    (is_consistent && has_grantees && !loses_last_password).then_some(merged)
}

/// Returns true if the merged record with this key leaves role names unique, names only roles that exist, closes no
/// cycle of memberships, and leaves no new membership without its grantor's ADMIN option.
fn is_consistent(key: RoleKey, base: &Roles, theirs: &Roles, merged: &Roles) -> bool {
    let exists = |oid: u32| merged.by_oid(oid).is_some();
    let has_lost_grantor = |grant: Membership| {
        let is_admin = |roles: &Roles| roles.is_direct_admin(grant.grantor, grant.role);
        base.membership(grant.key()) != Some(grant) && is_admin(base) && !is_admin(merged)
    };

    match key {
        RoleKey::Shared | RoleKey::ExtensionFile(_) => true,
        RoleKey::Role(oid) => {
            let Some(role) = merged.by_oid(oid) else { return merged.keys_naming(oid).next().is_none() };
            let namesake = theirs.named(&role.name).and_then(|other| merged.by_oid(other.oid));
            namesake.is_none_or(|other| other.oid == oid || other.name != role.name)
        }
        RoleKey::Defaults([role, _]) => merged.record(key).is_none() || role == 0 || exists(role),
        RoleKey::Membership(oids @ [role, member, _]) => {
            let was_admin = base.membership(oids).is_some_and(|grant| grant.admin);
            if was_admin && merged.memberships_naming(role).any(has_lost_grantor) {
                return false;
            }

            let Some(grant) = merged.membership(oids) else { return true };
            oids.into_iter().all(exists) && !merged.reached(role, false).contains(&member) && !has_lost_grantor(grant)
        }
    }
}

/// Merges the values `[base, ours, theirs]`, or returns `None` if both sides changed it differently.
pub(crate) fn merge_values<T: PartialEq>([base, ours, theirs]: [T; 3]) -> Option<T> {
    if ours == base { Some(theirs) } else { (theirs == base || theirs == ours).then_some(ours) }
}

/// Merges the maps `[base, ours, theirs]`, or returns `None` if both sides changed one entry differently.
pub(crate) fn merge_maps<K: Ord + Clone, V: PartialEq + Clone>(sides: [&BTreeMap<K, V>; 3]) -> Option<BTreeMap<K, V>> {
    let mut merged = BTreeMap::new();
    for key in sides[1].keys().chain(sides[2].keys()) {
        if let Some(value) = merge_values(sides.map(|side| side.get(key)))? {
            merged.insert(key.clone(), value.clone());
        }
    }
    Some(merged)
}

/// Merges the lists `[base, ours, theirs]` by key, or returns `None` on a conflict. The result has the order of
/// `theirs`, followed by the new entries of `ours`.
pub(crate) fn merge_lists<K: Ord + Clone, V: PartialEq + Clone>(
    sides: [&[V]; 3],
    key: impl Fn(&V) -> K,
) -> Option<Vec<V>> {
    let maps: [BTreeMap<K, &V>; 3] = sides.map(|side| side.iter().map(|entry| (key(entry), entry)).collect());
    let mut merged = merge_maps(maps.each_ref())?;
    Some(sides[2].iter().chain(sides[1]).filter_map(|entry| merged.remove(&key(entry))).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;

    fn role(oid: u32, name: &str) -> Role {
        Role { oid, name: name.to_owned(), ..Role::default() }
    }

    #[test]
    fn changes_that_contradict_each_other_do_not_merge() {
        let mut base = Roles::default();
        base.put(role(1, "a"));
        base.put(role(2, "b"));
        let edited = |edit: &dyn Fn(&mut Roles)| {
            let mut roles = base.clone();
            edit(&mut roles);
            roles
        };
        let granted = |role, member| {
            edited(&|roles| roles.put_membership(Membership { role, member, grantor: role, ..Membership::default() }))
        };

        let grant = granted(1, 2);
        let rename = edited(&|roles| roles.put(role(1, "c")));
        let dropped = edited(&|roles| roles.remove(1));
        assert!(merge(&base, &grant, &rename).is_some());
        assert!(merge(&base, &grant, &granted(2, 1)).is_none(), "a cycle");
        assert!(merge(&base, &grant, &dropped).is_none(), "a member of a dropped role");
        assert!(merge(&base, &dropped, &grant).is_none(), "a dropped role with a new member");
        assert!(merge(&base, &rename, &dropped).is_none(), "a change of a dropped role");
        assert!(merge(&base, &rename, &edited(&|roles| roles.put(role(2, "c")))).is_none(), "one name twice");
    }

    #[test]
    fn two_changes_do_not_remove_the_last_password_between_them() {
        let mut base = Roles::default();
        base.put(Role { verifier: Some("secret".to_owned()), ..role(1, "a") });
        base.put(Role { verifier: Some("secret".to_owned()), ..role(2, "b") });
        let edited = |role: Role| {
            let mut roles = base.clone();
            roles.put(role);
            roles
        };

        let ours = edited(role(1, "a"));
        assert!(merge(&base, &ours, &edited(role(3, "c"))).is_some());
        assert!(merge(&base, &ours, &edited(role(2, "b"))).is_none());
    }
}

//! A three-way merge of concurrent changes to roles. All roles are stored in one record, so without the merge any two
//! such changes would conflict. Pure logic, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::Roles;

/// Merges two concurrent changes of the roles record, `ours` and `theirs`, which both started from `base`. Returns the
/// next version of `theirs`, with the changes of `ours` applied.
///
/// Returns `None` if both sides changed the same entry differently, or if the merged result breaks an invariant that
/// each side satisfies on its own.
pub(crate) fn merge(base: &Roles, ours: &Roles, theirs: &Roles) -> Option<Roles> {
    let sides = [base, ours, theirs];
    let merged = Roles {
        version: theirs.version + 1,
        secret: if theirs.secret.is_empty() { ours.secret.clone() } else { theirs.secret.clone() },
        last_oid: ours.last_oid.max(theirs.last_oid),
        all: merge_lists(sides.map(|side| side.all.as_slice()), |role| role.oid)?,
        memberships: merge_lists(sides.map(|side| side.memberships.as_slice()), |entry| {
            (entry.role, entry.member, entry.grantor)
        })?,
        defaults: merge_lists(sides.map(|side| side.defaults.as_slice()), |entry| {
            (entry.role, entry.database, entry.name.clone())
        })?,
        login_rules: merge_values(sides.map(|side| side.login_rules.clone()))?,
        database_limits: merge_maps(sides.map(|side| &side.database_limits))?,
        database_comments: merge_maps(sides.map(|side| &side.database_comments))?,
        // Merge all placement parameters as one value. Merging them one by one could yield a combination that neither
        // transaction has validated.
        placement: merge_values(sides.map(|side| side.placement.clone()))?,
        system_settings: merge_maps(sides.map(|side| &side.system_settings))?,
        namespace_grants: merge_lists(sides.map(|side| side.namespace_grants.as_slice()), |grant| {
            (grant.namespace.clone(), grant.role)
        })?,
        advice_stashes: merge_lists(sides.map(|side| side.advice_stashes.as_slice()), |stash| stash.name.clone())?,
    };

    let admits_superuser = |roles: &Roles| roles.login_rules.is_some() || roles.let_somebody_in();
    // A grant must not survive the concurrent revocation of its grantor's ADMIN option.
    let has_lost_grantor = merged.memberships.iter().any(|grant| {
        let is_admin = |roles: &Roles| roles.is_direct_admin(grant.grantor, grant.role);
        !base.memberships.contains(grant) && is_admin(base) && !is_admin(&merged)
    });
    let locks_out = !admits_superuser(&merged) && admits_superuser(theirs);
    (is_consistent(&merged) && !has_lost_grantor && !locks_out).then_some(merged)
}

/// Returns true if role names are unique, all entries refer to roles that exist, and memberships have no cycle.
fn is_consistent(roles: &Roles) -> bool {
    let oids = BTreeSet::from_iter(roles.iter().map(|role| role.oid));
    let members = roles.memberships.iter().flat_map(|entry| [entry.role, entry.member, entry.grantor]);
    BTreeSet::from_iter(roles.all.iter().map(|role| &role.name)).len() == roles.all.len()
        && members.chain(roles.defaults.iter().filter_map(|entry| entry.role)).all(|oid| oids.contains(&oid))
        && roles.namespace_grants.iter().all(|grant| grant.role == 0 || oids.contains(&grant.role))
        && roles.memberships.iter().all(|entry| !roles.reached(entry.role, false).contains(&entry.member))
}

fn merge_values<T: PartialEq>([base, ours, theirs]: [T; 3]) -> Option<T> {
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
    use crate::{Role, role::Membership};

    fn roles(names: &[(u32, &str)], grants: &[(u32, u32)]) -> Roles {
        let all = names.iter().map(|&(oid, name)| Role { oid, name: name.to_owned(), ..Role::default() });
        let grants = grants.iter().map(|&(role, member)| Membership {
            role,
            member,
            grantor: role,
            admin: false,
            inherit: true,
            set: true,
        });
        Roles { all: all.collect(), memberships: grants.collect(), ..Roles::default() }
    }

    #[test]
    fn changes_that_contradict_each_other_do_not_merge() {
        let both = [(1, "a"), (2, "b")];
        let base = roles(&both, &[]);
        let grant = roles(&both, &[(1, 2)]);
        let rename = roles(&[(1, "c"), (2, "b")], &[]);
        assert!(merge(&base, &grant, &rename).is_some());
        assert!(merge(&base, &grant, &roles(&both, &[(2, 1)])).is_none(), "a cycle");
        assert!(merge(&base, &grant, &roles(&both[1..], &[])).is_none(), "a member of a dropped role");
        assert!(merge(&base, &rename, &roles(&both[1..], &[])).is_none(), "a change of a dropped role");
        assert!(merge(&base, &rename, &roles(&[(1, "a"), (2, "c")], &[])).is_none(), "one name twice");
    }
}

//! Who may run a flashback, and who may see what afterwards. Pure logic, without I/O.
//!
//! The owners, privileges and policies are those of a rewind ([`catalog::access::past::branch`]), with two differences.
//! What means the same as today keeps today's rights whole. And no role comes back: the user takes over the objects of a
//! dropped one, closed to all others.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Roles, Table, TableDescriptor,
    access::{Class, Securable, all_privileges, denied, past::branch::Original},
    dependency,
    error::{SqlError, SqlResult},
    oids::PUBLIC_NAMESPACE,
    role::{
        acl::{self, Acl, PUBLIC},
        protection::Protection,
    },
};
use pg::ObjectKind;

use super::{scope::name_of, staging::is_same};
use crate::report;

/// The most objects that a warning names.
const MAX_NAMED_OBJECTS: usize = 20;

/// Takes the grants to and by dropped roles out of `acl`.
pub(super) fn remove_dropped_grants(acl: &mut Acl, owner: u32, roles: &Roles) {
    let exists = |role: u32| role == PUBLIC || roles.by_oid(role).is_some();
    for item in std::mem::take(&mut acl.items).into_iter().filter(|item| exists(item.grantee)) {
        acl.add(acl::AclItem { grantor: if exists(item.grantor) { item.grantor } else { owner }, ..item });
    }
}

/// Returns `protection` without the roles that were dropped. If its owner is one, `heir` takes over, alone.
pub(super) fn without_dropped_roles(
    object: &Securable,
    protection: &Protection,
    roles: &Roles,
    heir: u32,
) -> Protection {
    let exists = |role: &u32| *role == PUBLIC || roles.by_oid(*role).is_some();
    let mut protection = protection.clone();
    if !exists(&protection.owner) {
        protection.owner = heir;
        protection.acl = Some(Acl::of(heir, &[(heir, all_privileges(object.class))]));
        protection.columns.clear();
        protection.rewound = None;
        // A trigger would run the function for anybody, now with the heir's rights.
        protection.is_guarded |= object.class == Class::Function;
    }

    let owner = protection.owner;
    protection.acls_mut().for_each(|acl| remove_dropped_grants(acl, owner, roles));
    protection.columns.retain(|_, acl| !acl.items.is_empty());
    protection.admitted.retain(exists);
    protection.defaults.retain(|default| exists(&default.role));
    for default in &mut protection.defaults {
        remove_dropped_grants(&mut default.acl, default.role, roles);
    }
    for policy in &mut protection.policies {
        policy.roles.retain(exists);
    }
    protection.policies.retain(|policy| !policy.roles.is_empty());
    protection
}

/// Builds the warning that some roles have lost their privileges on `objects`; `None` if there are none.
pub(super) fn closing_warning(objects: &[Securable]) -> Option<SqlError> {
    let describe = |object: &Securable| format!("{} {}", object.class.noun(), object.name);
    let mut names = Vec::from_iter(objects.iter().take(MAX_NAMED_OBJECTS).map(describe)).join(", ");
    if objects.len() > MAX_NAMED_OBJECTS {
        names += &format!(" and {} more", objects.len() - MAX_NAMED_OBJECTS);
    }
    let hint = "Their grants, policies or owners do not fit the definitions of that time. Check them, and grant again.";
    (!objects.is_empty()).then(|| report::warning(format!("grants are left out on {names}")).with_hint(hint))
}

/// Returns the ids of what may show other values in `target` than today, or may run other code.
fn changed_in_meaning(target: &CatalogSnapshot, today: &CatalogSnapshot, ids: &BTreeSet<u32>) -> BTreeSet<u32> {
    let columns = |catalog: &CatalogSnapshot, id: u32| {
        let table = catalog.by_id(id)?;
        let columns = table.columns.iter().map(|column| (column.id, column.column_type, column.generated.clone()));
        Some((Vec::from_iter(columns), table.storage_id, table.family.children.clone(), table.family.row_security))
    };
    let has_changed = |id: &u32| match target.object(*id) {
        Some(object) => object.kind != ObjectKind::Note && !is_same(target, today, *id),
        None => columns(target, *id) != columns(today, *id) || !today.has(*id),
    };

    let mut changed = dependency::with_users(ids.iter().copied().filter(has_changed), target);
    let holders = changed.iter().filter_map(|id| target.object(*id).or(today.object(*id))?.rule_of);
    changed.extend(Vec::from_iter(holders));
    changed
}

/// Gives the scope its owners, privileges and policies in `target`. `original` has the catalogs of both times. Returns
/// the objects on which some role has lost a privilege.
pub(super) fn protect(target: &mut CatalogSnapshot, mut original: Original, ids: &mut BTreeSet<u32>) -> Vec<Securable> {
    let today = original.today.clone();
    let mut objects = Vec::from_iter(ids.iter().filter(|id| target.has(**id)).filter_map(|id| target.securable(*id)));
    if today.initial_schema().is_none() {
        objects.extend(target.securable(PUBLIC_NAMESPACE));
    }

    // The rewind is that of a past in which the outsiders were as they are now.
    let past = std::mem::replace(&mut original.then, target.clone());
    original.then.set_roles(Arc::clone(past.roles()));
    for key in objects.iter().map(|object| today.protection_key(object)) {
        original.then.put_protection(key, past.protections().get(&key).cloned());
    }
    let rewind = original.rights(today.protection(&today.own_database()).owner);

    for object in &objects {
        take_row_security(target, &rewind.catalog, object.oid, ids);
    }
    let changed = changed_in_meaning(target, &today, ids);

    let mut closed = Vec::new();
    for object in objects {
        let rewound = rewind.catalog.protection(&object);
        let current = today.protection(&object);
        if today.has(object.oid) && !changed.contains(&object.oid) && rewound.policies == current.policies {
            continue;
        }

        let protection = without_dropped_roles(&object, &rewound, today.roles(), today.user());
        if rewind.narrowed.contains(&object) || protection.owner != rewound.owner {
            closed.push(object.clone());
        }
        let unused =
            rewound.policies.iter().filter(|policy| protection.policies.iter().all(|kept| kept.id != policy.id));
        unused.flat_map(|policy| policy.conditions()).for_each(|condition| drop(target.remove_object(condition)));

        let record = (protection != object.initial_protection()).then(|| Arc::new(protection));
        target.put_protection(target.protection_key(&object), record);
    }
    closed
}

/// Gives the table `id` the row security and the conditions of policies that it has in `rewind`.
fn take_row_security(target: &mut CatalogSnapshot, rewind: &CatalogSnapshot, id: u32, ids: &mut BTreeSet<u32>) {
    let (Some(table), Some(rewound)) = (target.by_id(id).cloned(), rewind.by_id(id)) else { return };
    if rewound.family.row_security != table.family.row_security {
        let mut table = TableDescriptor::clone(&table);
        table.family.row_security = rewound.family.row_security;
        target.put(Arc::new(table));
    }

    let conditions = |catalog: &CatalogSnapshot| {
        let attached = catalog.users_of(id).filter(|user| user.kind == ObjectKind::Condition && user.goes_with(id));
        Vec::from_iter(attached.cloned())
    };
    for condition in conditions(target) {
        target.remove_object(condition.id);
    }
    for condition in conditions(rewind) {
        ids.insert(condition.id);
        target.put_object(condition);
    }
}

/// Returns what decides who may change `id`: itself, or else the relation or extension that it belongs to.
fn holder_of(catalog: &CatalogSnapshot, id: u32) -> Option<Securable> {
    let Some(object) = catalog.object(id) else { return catalog.securable(id) };
    if object.is_initial_schema() {
        return Some(catalog.own_database());
    }
    let holders = [object.extension, Some(id), object.rule_of, object.tables.first().copied()];
    let view = object
        .objects
        .iter()
        .copied()
        .filter(|id| catalog.object(*id).is_some_and(|it| it.kind != ObjectKind::Function));
    let part_of = view.filter(|_| object.kind != ObjectKind::Cast);
    holders.into_iter().flatten().chain(part_of).find_map(|holder| catalog.securable(holder))
}

/// Fails with 42501 unless the user owns the tables of the scope, and all else that changes, at both times. What
/// returns needs CREATE on its schema too.
pub(super) fn authorize(target: &CatalogSnapshot, today: &CatalogSnapshot, ids: &BTreeSet<u32>) -> SqlResult<()> {
    if today.is_superuser() {
        return Ok(());
    }

    for id in ids.iter().copied().filter(|id| today.by_id(*id).is_some() || !is_same(target, today, *id)) {
        for catalog in [today, target].into_iter().filter(|catalog| catalog.has(id)) {
            let holder = holder_of(catalog, id);
            if !holder.is_some_and(|holder| today.acts_as(today.user(), catalog.protection(&holder).owner)) {
                return Err(denied(format!("must be owner of {}", name_of(catalog, id))));
            }
        }

        let place = |catalog: &CatalogSnapshot| {
            catalog.securable(id).filter(|_| catalog.has(id)).map(|it| (it.schema, it.name))
        };
        if let Some((Some(schema), _)) = place(target).filter(|_| place(target) != place(today))
            && today.has_schema(&schema)
        {
            today.check(&today.securable_schema(&schema)?, acl::CREATE)?;
        }
    }
    Ok(())
}

/// Fails with 42501 unless the user could link the `scope` to the outsiders by hand: it must own a parent whose children
/// change, and have REFERENCES for a foreign key that returns.
pub(super) fn authorize_links(
    target: &CatalogSnapshot,
    today: &CatalogSnapshot,
    scope: &BTreeSet<u32>,
    touched: &BTreeSet<u32>,
) -> SqlResult<()> {
    for table in touched.iter().filter_map(|id| target.by_id(*id)) {
        let now = today.by_id(table.id);
        if let Some(now) = now.filter(|now| !scope.contains(&now.id) && now.family.children != table.family.children) {
            today.check_owner(&Securable::table(now))?;
        }

        let is_returning =
            |key: &&ForeignKeyDescriptor| now.is_none_or(|now| now.foreign_keys.iter().all(|it| it.id != key.id));
        for key in table.foreign_keys.iter().filter(is_returning).filter(|key| !scope.contains(&key.parent)) {
            today
                .by_id(key.parent)
                .map_or(Ok(()), |parent| today.check_columns(parent, &key.referenced, acl::REFERENCES))?;
        }
    }
    Ok(())
}

/// Returns the outsiders that show more in `target`: the ancestors that a table returns to, the views of a table
/// that gets a column back, which may read its whole row, and all that is built on those.
fn revealing_outsiders(target: &CatalogSnapshot, today: &CatalogSnapshot, scope: &BTreeSet<u32>) -> BTreeSet<u32> {
    let mut revealing = BTreeSet::new();
    for table in scope.iter().filter_map(|id| target.by_id(*id)) {
        let now = today.by_id(table.id);
        let mut next = table.family.parents.clone();
        next.retain(|parent| now.is_none_or(|now| !now.family.parents.contains(parent)));
        while let Some(parent) = next.pop() {
            revealing.insert(parent);
            next.extend(target.by_id(parent).into_iter().flat_map(|parent| &parent.family.parents));
        }

        let lacks = |now: &Table, id: u32| now.columns.iter().all(|column| column.id != id);
        if now.is_some_and(|now| table.visible().any(|(_, column)| lacks(now, column.id))) {
            revealing.extend(today.users_of(table.id).map(|user| user.id));
        }
    }
    &dependency::with_users(revealing, target) - scope
}

/// Fails with 2BP01 if a role would see more through an outsider, by a privilege that it has got since the `past`.
pub(super) fn check_outsiders(
    target: &CatalogSnapshot,
    (past, today): (&CatalogSnapshot, &CatalogSnapshot),
    scope: &BTreeSet<u32>,
) -> SqlResult<()> {
    let grants = |protection: &Protection| {
        let acls = protection
            .acl
            .iter()
            .map(|acl| (0, acl))
            .chain(protection.columns.iter().map(|(column, acl)| (*column, acl)));
        let items =
            acls.flat_map(|(column, acl)| acl.items.iter().map(move |item| (column, item.grantee, item.privileges)));
        Vec::from_iter(items.filter(|(_, grantee, _)| *grantee != protection.owner))
    };

    let relations = revealing_outsiders(target, today, scope).into_iter().filter_map(|id| today.securable(id));
    for relation in relations.filter(|object| object.class != Class::Function) {
        let old = past.securable(relation.oid).map(|then| grants(&past.protection(&then))).unwrap_or_default();
        let is_new = |(column, grantee, privileges): &(u32, u32, u32)| {
            let held = old.iter().filter(|it| [0, *column].contains(&it.0) && [PUBLIC, *grantee].contains(&it.1));
            privileges & !held.fold(0, |all, it| all | it.2) & (acl::SELECT | acl::UPDATE | acl::DELETE) != 0
        };
        if let Some((_, grantee, _)) = grants(&today.protection(&relation)).into_iter().find(is_new) {
            let role = if grantee == PUBLIC { "PUBLIC".to_owned() } else { today.roles().name_of(grantee) };
            let message =
                format!("{role} would see what returns through {}, by a later grant", name_of(today, relation.oid));
            return Err(catalog::error::sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{message}")
                .with_hint("Revoke it first. Grant it again afterwards if that is meant."));
        }
    }
    Ok(())
}

/// Returns the role that owns `id` today, or has owned it last.
pub(super) fn last_owner(original: &Original, id: u32) -> Option<u32> {
    let catalog = if original.today.has(id) { &original.today } else { &original.then };
    let holder = holder_of(catalog, id)?;
    let dropped = original.last_owners.get(&holder.oid).filter(|_| !original.today.has(holder.oid));
    let current = if original.today.has(holder.oid) { &original.today } else { catalog };
    Some(dropped.copied().unwrap_or_else(|| current.protection(&holder).owner))
}

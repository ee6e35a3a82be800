//! Gives a branch of the past the privileges of a rewind when it is renamed to its template's name. See
//! [`catalog::access::past::branch`].

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Database, Roles,
    access::{Class, Securable},
    database::InterimSetting,
    error::{SqlError, SqlResult},
    large_object::LargeObjects,
    role::protection::ProtectionChange,
};
use gateway::Gateway;
use kv::Txn;

use crate::{PendingDdl, report};

/// Builds the warning that a rewind lacks grants on the objects that `narrowed` names.
pub fn narrowing_warning(database: &str, narrowed: &str) -> SqlError {
    report::warning(format!("the branch \"{database}\" lacks some privileges"))
        .with_detail(format!("Grants were left out on {narrowed}."))
        .with_hint(
            "Their grants, policies or owners may not fit the definitions of that time. Check them, and grant again.",
        )
}

/// Builds the notice that a branch has become a rewind by its name.
pub fn notice(database: &str) -> SqlError {
    report::notice(format!("the branch \"{database}\" takes the place of its template, with its privileges"))
        .with_detail("What was dropped has the grants that it had last, and tables of memberships have their old rows.")
        .with_hint("If you have taken access away from a role since, do so again.")
}

/// Returns the database `name` if it is a branch that has its template's name, and is no rewind yet.
pub fn due(catalog: &CatalogSnapshot, name: &str) -> Option<Database> {
    let database = catalog.database(name).ok()?;
    let has_name = database.pending_rewind.as_ref()?.names.contains(&database.name);
    has_name.then_some(database)
}

/// Makes a rewind of a `branch` that is [`due`], as a part of `pending` and `txn`, if the user may decide that. Returns
/// notices for the client.
pub async fn run(
    gateway: &Gateway,
    txn: Txn,
    pending: &mut PendingDdl,
    mut branch: Database,
) -> SqlResult<Vec<SqlError>> {
    let Some(rewind) = branch.pending_rewind.take() else { return Ok(Vec::new()) };
    let present = Arc::clone(&pending.catalog);
    if !present.may_rewind(present.user(), &rewind.owners) {
        let message = format!("the branch \"{}\" does not get the privileges of its template", branch.name);
        let warning = report::warning(message)
            .with_detail("A rewind is for the owner of all its objects, and for members of pg_read_past.")
            .with_hint("Such a role can rename it to another name, and back.");
        return Ok(vec![warning]);
    }

    let mut contents = CatalogSnapshot::clone(&*gateway.database_catalog(branch.id).await?);
    contents.set_roles(Arc::clone(present.roles()));
    let newest = branch.predecessors.last();
    let replaced =
        newest.filter(|newest| present.database_by_id(newest.id).is_some_and(|it| it.as_predecessor() == **newest));
    let replaced = match replaced {
        Some(replaced) => Some(gateway.database_catalog(replaced.id).await?),
        None => None,
    };

    for (object, before) in contents.protected_in_database() {
        if object.class != Class::Database
            && let Some(mut after) = contents.rewound_protection(&object)
        {
            if let Some(replaced) = &replaced {
                contents.follow_revocations(&object, &mut after, replaced);
            }
            let change = ProtectionChange { before: Some(before), after: Some(Arc::new(after)) };
            let changes = pending.changes.other_databases.entry(branch.id).or_default();
            changes.protections.insert(contents.protection_key(&object), change);
        }
    }

    let large_objects = LargeObjects::new(txn, branch.large_objects);
    for (oid, metadata) in large_objects.list(|metadata| metadata.rewound.is_some()).await? {
        large_objects.put(oid, &present.rewound_large_object(metadata)).await?;
    }

    let database = Securable::database(&branch);
    if let Some(protection) = present.rewound_protection(&database) {
        pending.protect(&database, protection);
    }
    take_back_settings(pending, branch.id, &rewind.interim_settings);

    let mut notices = vec![notice(&branch.name)];
    if !rewind.narrowed.is_empty() {
        notices.push(narrowing_warning(&branch.name, &rewind.narrowed));
    }
    pending.put_database(branch);
    Ok(notices)
}

fn take_back_settings(pending: &mut PendingDdl, database: u32, settings: &[InterimSetting]) {
    let mut roles = Roles::clone(pending.catalog.roles());
    for interim in settings {
        let mut defaults = roles.defaults(interim.role, Some(database)).to_vec();
        let Some(at) = defaults.iter().position(|set| set.name == interim.name && set.value == interim.value) else {
            continue;
        };

        match &interim.rewound {
            Some(value) => defaults[at].value.clone_from(value),
            None => drop(defaults.remove(at)),
        }
        roles.set_defaults(interim.role, Some(database), defaults);
    }

    pending.put_roles_if_changed(roles);
}

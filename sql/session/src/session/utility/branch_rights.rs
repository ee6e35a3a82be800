//! Gives a new branch its privileges ([`catalog::access::past::branch`]) and its audit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::ddl::DatabaseStatement;
use catalog::{
    CatalogSnapshot, Roles,
    access::{
        Securable,
        past::branch::{LastProtection, Original, Purpose},
    },
    error::{Severity, SqlError, SqlResult, SqlState},
    role::protection::Protection,
    store::{self, dropped},
};
use futures::FutureExt;
use proto::Timestamp;
use syntax::{AsOfTime, PastTime};

use crate::session::{Session, audit::AuditedBranch};

/// How many objects a warning names.
const MAX_NAMED_OBJECTS: usize = 20;

impl Session {
    /// Sets the ACL and the audit of the branch that `create` has just made at `time`, in the open transaction. Takes the
    /// original's catalog of that time and its last one, and returns the catalog to copy.
    ///
    /// Fails with 42501 if the user may not make this branch.
    pub(super) async fn protect_branch(
        &mut self,
        create: &DatabaseStatement,
        time: &AsOfTime,
        then: CatalogSnapshot,
        last: CatalogSnapshot,
    ) -> SqlResult<CatalogSnapshot> {
        let DatabaseStatement::Create { name, is_rewind, .. } = create else {
            return Err(SqlError::internal("a branch is made by another statement"));
        };
        let present = self.snapshot();
        let client = self.gateway.client().clone();

        let purpose = match time.parse(&self.settings.format)? {
            PastTime::Ago(0) => Purpose::Present,
            _ if *is_rewind => {
                Purpose::Rewind(self.guard().run(last_protections(&client, &then, &last).boxed()).await?)
            }
            _ => Purpose::Past,
        };
        let reading = async { dropped::last_owners(&client.begin().await?, then.database_id()).await };
        let last_owners = self.guard().run(reading.boxed()).await?;
        let mut today = last.clone();
        today.set_roles(Arc::clone(present.roles()));
        let original = Original { then, today, last_owners, purpose };

        let branch = Securable::database(&present.database(name)?);
        let protection = present.protection(&branch);
        let rights = original.rights(present.user(), protection.owner)?;
        let mut roles = Roles::clone(present.roles());
        AuditedBranch { then: &original.then, today: &last, catalog: &rights.catalog, id: branch.oid }
            .add_settings(&mut roles, present.configuration());

        let pending = self.pending_copy()?;
        pending.protect(&branch, Protection { acl: rights.database_acl, ..Protection::clone(&protection) });
        if roles.has_changed_since(present.roles()) {
            pending.put_roles(roles);
        }

        if !rights.narrowed.is_empty() {
            self.outbox.add_notice(narrowing_warning(name, &rights.narrowed, *is_rewind));
        }
        Ok(rights.catalog)
    }
}

/// Reads how the objects of `then` that `today` lacks were protected just before they were dropped.
async fn last_protections(
    client: &kv::Client,
    then: &CatalogSnapshot,
    today: &CatalogSnapshot,
) -> SqlResult<BTreeMap<u32, LastProtection>> {
    let mut oids_by_time = BTreeMap::<u64, BTreeSet<u32>>::new();
    let mut add = |_, note: dropped::DroppedNote| {
        let object = note.object.filter(|object| object.database == then.database_id());
        if let Some(object) = object.filter(|object| then.has(object.oid) && !today.has(object.oid)) {
            oids_by_time.entry(note.seen_ts).or_default().insert(object.oid);
        }
    };
    dropped::visit(&client.begin().await?, &mut add).await?;

    // An object may have several notes, such as one of a TRUNCATE. The latest one is that of its drop.
    let mut protections = BTreeMap::new();
    for (seen_ts, oids) in oids_by_time.into_iter().rev() {
        let oids = Vec::from_iter(oids.into_iter().filter(|oid| !protections.contains_key(oid)));
        if !oids.is_empty() {
            let catalog = store::load_past(&client.begin_at(Timestamp(seen_ts)), then).await?;
            protections.extend(oids.into_iter().filter_map(|oid| Some((oid, LastProtection::of(&catalog, oid)?))));
        }
    }
    Ok(protections)
}

fn narrowing_warning(branch: &str, objects: &[Securable], is_rewind: bool) -> SqlError {
    let describe = |object: &Securable| format!("{} {}", object.class.noun(), object.name);
    let mut names = Vec::from_iter(objects.iter().take(MAX_NAMED_OBJECTS).map(describe)).join(", ");
    if objects.len() > MAX_NAMED_OBJECTS {
        names += &format!(" and {} more", objects.len() - MAX_NAMED_OBJECTS);
    }

    let hint = if is_rewind {
        "Their grants, policies or owners may not fit the definitions of that time. Check them, and grant again."
    } else {
        "No role reads more in a branch than AS OF SYSTEM TIME shows it. To undo a mistake, add REWIND true."
    };
    SqlError::notice(Severity::Warning, SqlState::WARNING, format!("the branch \"{branch}\" lacks some privileges"))
        .with_detail(format!("Grants were left out on {names}."))
        .with_hint(hint)
}

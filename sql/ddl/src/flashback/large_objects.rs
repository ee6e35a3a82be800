//! Large objects get their old contents, with their last owners and privileges. No table lock covers them.

use bytes::Bytes;
use catalog::{
    CatalogSnapshot,
    access::{denied, past::LastVersion},
    descriptor::record::{record_of, versioned},
    error::{SqlError, SqlResult},
    large_object::{self, Metadata},
};
use kv::{OnLocked, RowLock, RowLockMode, Txn};
use proto::Timestamp;

use super::{Plan, rights::remove_dropped_grants};

/// Returns `metadata` without the roles that `today` lacks. Its user takes the object of a dropped owner over.
pub(super) fn without_dropped_roles(mut metadata: Metadata, today: &CatalogSnapshot) -> Metadata {
    if today.roles().by_oid(metadata.owner).is_none() {
        return Metadata { owner: today.user(), acl: None, rewound: None, ..metadata };
    }
    metadata.acl.iter_mut().for_each(|acl| remove_dropped_grants(acl, metadata.owner, today.roles()));
    metadata
}

/// Fails with 42501 unless the user of `today` owns the object.
pub(super) fn check_owner(today: &CatalogSnapshot, metadata: &Metadata) -> SqlResult<()> {
    if today.is_superuser() || today.acts_as(today.user(), metadata.owner) {
        return Ok(());
    }
    Err(denied("must be owner of each large object that has changed"))
}

/// Returns the metadata to store under `key`, given its values of the flashback's time and of `present`.
pub(super) async fn restored_metadata(
    plan: &Plan,
    present: &Txn,
    key: &[u8],
    then: Option<Bytes>,
    current: Option<&[u8]>,
) -> SqlResult<Option<Bytes>> {
    if let Some(current) = current {
        check_owner(&plan.today, &record_of(current)?)?;
    }
    let Some(then) = then else { return Ok(None) };

    let then: Metadata = record_of(&then)?;
    let last_version = large_object::last_version(present, present.client(), key, &then, plan.ts).await?;
    let (LastVersion::Live(last) | LastVersion::Deleted(last)) = last_version;
    check_owner(&plan.today, &last)?;
    Ok(Some(versioned(&without_dropped_roles(Metadata { length: then.length, ..last }, &plan.today))))
}

/// Locks the object with this metadata `key`. Fails with 40001 if it was written after `compared_at`.
pub(super) async fn lock(txn: &Txn, key: &Bytes, compared_at: Timestamp) -> SqlResult<()> {
    let label = Bytes::from_static(b"FLASHBACK");
    let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Wait, absent: true, label };
    if txn.lock_rows(std::slice::from_ref(key), &lock).await?.iter().any(|row| row.commit_ts > compared_at) {
        return Err(SqlError::serialization("Another session changed a large object at the same time."));
    }
    Ok(())
}

//! The functions and statements for large objects (PostgreSQL manual, 35). [`catalog::large_object`] stores them.

use analyzer::ddl::access::{AccessChange, ObjectName};
use catalog::{
    access::{Class, denied, roles},
    error::{Redaction, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    large_object::{self, LargeObjects, MAX_BYTES, Metadata, missing},
    role::acl::{self, Grantors, Privileges},
    types::Datum,
};
use ddl::access::grant;
use futures::{FutureExt, future::try_join_all};
use gateway::cancel::StatementGuard;

use crate::session::{TransactionAccess, state::LargeObjectDescriptor};

/// The flags of `lo_open`.
const INV_WRITE: i64 = 0x2_0000;
const INV_READ: i64 = 0x4_0000;
/// The maximum number of bytes that one call reads: PostgreSQL's limit for a `bytea`.
const MAX_READ_BYTES: u64 = (1 << 30) - 5;
/// New large objects get oids from this range, which stays within an `integer` and above the oids in most dumps.
const FIRST_LARGE_OBJECT_OID: u64 = 1_000_000_000;
const LARGE_OBJECT_OID_COUNT: u64 = 1_000_000_007;
/// How many oids are tried for a new object. Each try doubles the distance, to get past a run of restored objects.
const MAX_OID_ATTEMPTS: u32 = 60;

/// Returns whether a built-in function that has reached the session is about large objects.
pub(crate) fn is_lo_function(name: &str) -> bool {
    name.starts_with("lo_") || matches!(name, "loread" | "lowrite" | "obj_description" | "has_largeobject_privilege")
}

/// Validates a position in an object. `what` names it in the error.
fn check_position(target: i64, what: &str) -> SqlResult<u64> {
    let valid = u64::try_from(target).ok().filter(|target| *target <= MAX_BYTES);
    valid.ok_or_else(|| sql_error!(INVALID_PARAMETER_VALUE, "invalid large object {what} target: {target}"))
}

/// Returns a position as the result of the function `name`. Only the functions that end in 64 return a `bigint`.
fn position_datum(name: &str, number: i64, position: u64) -> SqlResult<Datum> {
    match i32::try_from(position) {
        _ if name.ends_with("64") => Ok(Datum::Int8(position.cast_signed())),
        Ok(position) => Ok(Datum::Int4(position)),
        Err(_) => {
            let message = format!("{name} result out of range for large-object descriptor {number}");
            Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
        }
    }
}

/// Returns the oid in the name of a large object.
fn parse_oid(name: &ObjectName) -> SqlResult<u32> {
    let ObjectName::Plain(number) = name else { return Err(SqlError::internal("a large object has no oid")) };
    number.parse().map_err(|_| SqlError::invalid_input("oid", number))
}

/// Evaluates a function for which [`is_lo_function`] holds. No argument is NULL.
pub(crate) async fn eval_large_object_function(
    access: &mut TransactionAccess<'_>,
    name: &str,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let number = |at: usize| match arguments.get(at) {
        Some(Datum::Oid(oid)) => i64::from(*oid),
        other => other.and_then(Datum::as_i64).unwrap_or(0),
    };
    let data = if let Some(Datum::Bytea(data)) = arguments.last() { &data[..] } else { &[][..] };
    // The first argument is a descriptor for some functions, and an oid for the others.
    let descriptor = number(0);
    let oid = number(0) as u32;

    match name {
        "obj_description" => {
            Ok(large_objects_at_statement_snapshot(access).await?.comment(oid).await?.map_or(Datum::Null, Datum::text))
        }
        "has_largeobject_privilege" => has_largeobject_privilege(access, arguments).await,
        "lo_creat" => create_large_object(access, "lo_creat()", 0, &[]).await,
        "lo_create" => create_large_object(access, "lo_create()", oid, &[]).await,
        "lo_from_bytea" => create_large_object(access, "lo_from_bytea()", oid, data).await,
        "lo_unlink" => {
            access.admit_write("lo_unlink()", false)?;
            unlink_large_object(access, oid).await?;
            Ok(Datum::Int4(1))
        }
        "lo_get" => {
            let length = if arguments.len() > 1 { number(2) } else { i64::MAX };
            let length = u64::try_from(length)
                .map_err(|_| sql_error!(INVALID_PARAMETER_VALUE, "requested length cannot be negative"))?;

            let objects = large_objects_at_statement_snapshot(access).await?;
            let metadata = metadata_if_permitted(access, &objects, oid, acl::SELECT).await?;
            let offset = check_position(number(1), "seek")?;
            let data = read_large_object(&access.guard(), &objects, oid, &metadata, offset, length).await?;
            Ok(Datum::Bytea(data.into()))
        }
        "lo_put" => {
            access.admit_growth("lo_put()", false)?;
            let objects = lock_large_object(access, oid).await?;
            let metadata = metadata_if_permitted(access, &objects, oid, acl::SELECT | acl::UPDATE).await?;
            let offset = check_position(number(1), "seek")?;
            write_large_object(&objects, oid, metadata, offset, data).await?;
            Ok(Datum::text(""))
        }
        "lo_open" => open_large_object(access, oid, number(1)).await,
        "lo_close" => {
            let descriptors = &mut access.get_or_begin_transaction()?.large_objects;
            descriptors.get(descriptor)?;
            descriptors.0[descriptor as usize] = None;
            Ok(Datum::Int4(0))
        }
        "lo_tell" | "lo_tell64" => {
            position_datum(name, descriptor, access.get_or_begin_transaction()?.large_objects.get(descriptor)?.position)
        }
        "loread" | "lo_lseek" | "lo_lseek64" => read_or_seek(access, name, descriptor, number(1), number(2)).await,
        "lowrite" => write_to_open_large_object(access, descriptor, data).await,
        "lo_truncate" | "lo_truncate64" => {
            let (objects, open, metadata) = lock_object_for_write(access, "lo_truncate()", descriptor).await?;
            let length = check_position(number(1), "truncation")?;
            objects.truncate(open.oid, metadata, length).await?;
            Ok(Datum::Int4(0))
        }
        _ => Err(SqlError::unsupported(format!("the function {name}, which uses the server's files,"))
            .with_hint("Use psql's \\lo_import and \\lo_export.")),
    }
}

/// Implements `has_largeobject_privilege`, which is NULL for a missing object.
async fn has_largeobject_privilege(access: &mut TransactionAccess<'_>, arguments: &[Datum]) -> SqlResult<Datum> {
    let catalog = access.snapshot();
    let (role, oid, requested) = system::access::privilege_inquiry::large_object_inquiry(&catalog, arguments)?;
    let Some(metadata) = large_objects_at_statement_snapshot(access).await?.metadata(oid).await? else {
        return Ok(Datum::Null);
    };

    let granted = metadata.effective_acl().held(&catalog.roles_of(role, true), metadata.owner);
    let is_unchecked = catalog.roles().is_superuser(role) || access.settings.is_on("lo_compat_privileges");
    Ok(Datum::Bool(
        is_unchecked || granted.privileges & requested.privileges != 0 || granted.options & requested.options != 0,
    ))
}

/// Returns the large objects of the session's database at the current statement's snapshot.
pub(crate) async fn large_objects_at_statement_snapshot(access: &mut TransactionAccess<'_>) -> SqlResult<LargeObjects> {
    Ok(LargeObjects::new(access.txn().await?, access.backend.database.large_objects))
}

/// Locks an object, which need not exist, and returns a view in which it is up to date. Fails with 40001 if the
/// transaction keeps a snapshot that is older than the object's last change.
async fn lock_large_object(access: &mut TransactionAccess<'_>, oid: u32) -> SqlResult<LargeObjects> {
    let keys = [large_object::metadata_key(access.backend.database.large_objects, oid)];
    let lock = access.settings.table_lock_request("a large object").row_lock(kv::RowLockMode::Update);
    let locking_txn = access.kv_txn_for_locks().await?;
    let guard = access.guard();
    let locked_rows = guard.run(async { Ok(locking_txn.lock_rows(&keys, &lock).await?) }).await?;

    // Under READ COMMITTED this takes a fresh snapshot, which sees the commits of the lock's former holders.
    let txn = access.txn().await?;
    if access.get_or_begin_transaction()?.isolation.keeps_snapshot() {
        let snapshot = txn.read_ts().await?;
        if locked_rows.iter().any(|row| row.commit_ts > snapshot) {
            return Err(SqlError::serialization(format!("Another transaction changed the large object {oid}.")));
        }
    }
    Ok(LargeObjects::new(txn, access.backend.database.large_objects))
}

/// Returns an object's metadata. Fails with 42704 if it does not exist, and with 42501 without the privileges.
async fn metadata_if_permitted(
    access: &mut TransactionAccess<'_>,
    objects: &LargeObjects,
    oid: u32,
    privileges: Privileges,
) -> SqlResult<Metadata> {
    let metadata = objects.metadata(oid).await?.ok_or_else(|| missing(oid))?;
    if access.settings.is_on("lo_compat_privileges") {
        return Ok(metadata);
    }

    let catalog = access.snapshot();
    let is_allowed = match catalog.past_reader() {
        Some(past) => {
            let read_ts = access.txn().await?.read_ts().await?;
            let key = large_object::metadata_key(access.backend.database.large_objects, oid);
            let client = access.gateway.client();
            let last_version =
                large_object::last_version(&client.begin().await?, client, &key, &metadata, read_ts).boxed().await?;
            past.allows_large_object(&metadata, &last_version, privileges)
        }
        None => metadata.grants(&catalog, catalog.user(), privileges),
    };
    if !is_allowed {
        return Err(denied(format!("permission denied for large object {oid}")));
    }
    Ok(metadata)
}

/// Locks an object, and returns its metadata. Fails with 42501 unless the user owns it.
async fn lock_object_checking_ownership(
    access: &mut TransactionAccess<'_>,
    oid: u32,
) -> SqlResult<(LargeObjects, Metadata)> {
    let objects = lock_large_object(access, oid).await?;
    let metadata = objects.metadata(oid).await?.ok_or_else(|| missing(oid))?;
    let catalog = access.snapshot();
    if !catalog.acts_as(catalog.user(), metadata.owner) {
        return Err(denied(format!("must be owner of large object {oid}")));
    }
    Ok((objects, metadata))
}

/// Creates an object with this data under the oid `requested_oid`, or under an unused one if that is 0.
async fn create_large_object(
    access: &mut TransactionAccess<'_>,
    command: &'static str,
    requested_oid: u32,
    data: &[u8],
) -> SqlResult<Datum> {
    access.admit_growth(command, false)?;

    // Start the search for an unused oid at a cluster-wide unique number, so that concurrent sessions rarely collide.
    let gateway = access.gateway;
    let id = if requested_oid == 0 { gateway.config().pd.alloc_ids(1).await? % LARGE_OBJECT_OID_COUNT } else { 0 };
    let mut oid = requested_oid;
    let attempts = if requested_oid == 0 { MAX_OID_ATTEMPTS } else { 1 };
    for attempt in 0..attempts {
        if requested_oid == 0 {
            oid = (FIRST_LARGE_OBJECT_OID + (id + (1 << attempt)) % LARGE_OBJECT_OID_COUNT) as u32;
            // Locking an existing object would make its writers wait for this transaction.
            if large_objects_at_statement_snapshot(access).await?.metadata(oid).await?.is_some() {
                continue;
            }
        }

        let objects = lock_large_object(access, oid).await?;
        if objects.metadata(oid).await?.is_none() {
            let catalog = access.snapshot();
            let owner = access.snapshot().user();
            let acl = grant::first_acl(&catalog, Class::LargeObject, None, owner);
            let created_ts = access.txn().await?.start_ts().0;
            let metadata = Metadata { owner, acl, created_ts, ..Metadata::default() };
            write_large_object(&objects, oid, metadata, 0, data).await?;
            return Ok(Datum::Oid(oid));
        }
    }

    const OID_INDEX_NAME: &str = "pg_largeobject_metadata_oid_index";
    Err(sql_error!(UNIQUE_VIOLATION, "duplicate key value violates unique constraint \"{OID_INDEX_NAME}\"")
        .with_row_detail(format!("Key (oid)=({oid}) already exists."), Redaction::SUPERUSERS_ONLY)
        .with_constraint(OID_INDEX_NAME))
}

/// Implements `lo_unlink`: deletes an object, and closes the transaction's descriptors of it.
async fn unlink_large_object(access: &mut TransactionAccess<'_>, oid: u32) -> SqlResult<()> {
    let objects = if access.settings.is_on("lo_compat_privileges") {
        lock_large_object(access, oid).await?
    } else {
        lock_object_checking_ownership(access, oid).await?.0
    };

    let metadata = objects.metadata(oid).await?.ok_or_else(|| missing(oid))?;
    objects.delete(oid, &metadata).await?;

    for slot in &mut access.get_or_begin_transaction()?.large_objects.0 {
        slot.take_if(|open| open.oid == oid);
    }
    Ok(())
}

/// Implements `lo_open`, and returns the number of the new descriptor.
async fn open_large_object(access: &mut TransactionAccess<'_>, oid: u32, flags: i64) -> SqlResult<Datum> {
    let writes = flags & INV_WRITE != 0;
    if writes {
        access.admit_write("lo_open(INV_WRITE)", false)?;
    } else if flags & INV_READ == 0 {
        sql_bail!(INVALID_PARAMETER_VALUE, "invalid flags for opening a large object: {flags}");
    }

    let objects = LargeObjects::new(access.txn().await?.as_statement(), access.backend.database.large_objects);
    let privileges = if writes { acl::SELECT | acl::UPDATE } else { acl::SELECT };
    metadata_if_permitted(access, &objects, oid, privileges).await?;

    let open = access.get_or_begin_transaction()?;
    // As in PostgreSQL, a read-only descriptor keeps seeing the object as it is now.
    let snapshot = (!writes).then_some(objects);
    let savepoints = open.savepoints.len();
    open.large_objects
        .add(LargeObjectDescriptor { oid, position: 0, snapshot, savepoint_depth: savepoints })
        .map(Datum::Int4)
}

/// Implements `loread(number, amount)` and `lo_lseek(number, amount, whence)`.
async fn read_or_seek(
    access: &mut TransactionAccess<'_>,
    name: &str,
    number: i64,
    amount: i64,
    whence: i64,
) -> SqlResult<Datum> {
    let open = access.get_or_begin_transaction()?.large_objects.get(number)?.clone();
    let objects =
        if let Some(snapshot) = open.snapshot { snapshot } else { large_objects_at_statement_snapshot(access).await? };
    let metadata = objects.metadata(open.oid).await?.unwrap_or_default();

    let (new_position, result) = if name == "loread" {
        let max_bytes = u64::try_from(amount).unwrap_or(0);
        let data = read_large_object(&access.guard(), &objects, open.oid, &metadata, open.position, max_bytes).await?;
        (open.position + data.len() as u64, Ok(Datum::Bytea(data.into())))
    } else {
        // `whence` is SEEK_SET (0), SEEK_CUR (1) or SEEK_END (2).
        let origin = usize::try_from(whence).ok().and_then(|at| [0, open.position, metadata.length].get(at).copied());
        let origin = origin.ok_or_else(|| sql_error!(INVALID_PARAMETER_VALUE, "invalid whence setting: {whence}"))?;
        let target = check_position(origin.cast_signed().wrapping_add(amount), "seek")?;
        (target, position_datum(name, number, target))
    };

    access.get_or_begin_transaction()?.large_objects.get(number)?.position = new_position;
    result
}

/// Locks the object of a descriptor. Fails with 55000 if the descriptor is read-only.
async fn lock_object_for_write(
    access: &mut TransactionAccess<'_>,
    command: &'static str,
    number: i64,
) -> SqlResult<(LargeObjects, LargeObjectDescriptor, Metadata)> {
    access.admit_growth(command, false)?;
    let open = access.get_or_begin_transaction()?.large_objects.get(number)?.clone();
    if open.snapshot.is_some() {
        sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "large object descriptor {number} was not opened for writing");
    }

    let objects = lock_large_object(access, open.oid).await?;
    let metadata = objects.metadata(open.oid).await?.ok_or_else(|| missing(open.oid))?;
    Ok((objects, open, metadata))
}

async fn write_to_open_large_object(access: &mut TransactionAccess<'_>, number: i64, data: &[u8]) -> SqlResult<Datum> {
    let (objects, open, metadata) = lock_object_for_write(access, "lowrite()", number).await?;
    write_large_object(&objects, open.oid, metadata, open.position, data).await?;
    access.get_or_begin_transaction()?.large_objects.get(number)?.position += data.len() as u64;
    Ok(Datum::Int4(data.len() as i32))
}

/// Runs COMMENT ON LARGE OBJECT. An empty text removes the comment.
pub(crate) async fn comment_on_large_object(
    access: &mut TransactionAccess<'_>,
    name: &ObjectName,
    text: &str,
) -> SqlResult<()> {
    let oid = parse_oid(name)?;
    let (objects, metadata) = lock_object_checking_ownership(access, oid).await?;
    objects.set_comment(oid, &metadata, text).await
}

/// Runs GRANT, REVOKE or OWNER TO for large objects, and returns the command tag. Returns `None` for a statement
/// about other objects.
pub(crate) async fn change_large_object_acl_or_owner(
    access: &mut TransactionAccess<'_>,
    change: &AccessChange,
) -> SqlResult<Option<&'static str>> {
    let catalog = access.snapshot();
    match change {
        AccessChange::Acl(change, names) if change.class == Class::LargeObject => {
            for name in names {
                let oid = parse_oid(name)?;
                let objects = lock_large_object(access, oid).await?;
                let mut metadata = objects.metadata(oid).await?.ok_or_else(|| missing(oid))?;
                access.outbox.notices.extend(grant::on_large_object(&catalog, change, oid, &mut metadata)?);
                objects.put(oid, &metadata).await?;
            }
            Ok(Some(if change.grants { "GRANT" } else { "REVOKE" }))
        }
        AccessChange::Owner { class: Class::LargeObject, name, to, .. } => {
            let oid = parse_oid(name)?;
            let to = roles::resolve(&catalog, to)?;
            let (objects, mut metadata) = lock_object_checking_ownership(access, oid).await?;
            catalog.check_can_set_role(to)?;
            objects.transfer(&mut metadata, to);
            objects.put(oid, &metadata).await?;
            Ok(Some(Class::LargeObject.alter_tag()))
        }
        _ => Ok(None),
    }
}

/// Completes an authorized REASSIGN OWNED, which gives the large objects of `role` to `heir`, or DROP OWNED, which
/// deletes them and revokes the role's privileges on all others.
pub(crate) async fn reassign_or_drop_large_objects(
    access: &mut TransactionAccess<'_>,
    role: u32,
    heir: Option<u32>,
) -> SqlResult<()> {
    let catalog = access.snapshot();
    let mentions_role = |metadata: &Metadata| {
        metadata.mentions(role) || metadata.rewound.as_ref().is_some_and(|grants| grants.mentions(role))
    };
    for (oid, _) in large_objects_at_statement_snapshot(access).await?.list(mentions_role).await? {
        let objects = lock_large_object(access, oid).await?;
        let Some(mut metadata) = objects.metadata(oid).await? else { continue };
        let is_owner = metadata.owner == role;

        match heir {
            Some(heir) if is_owner => objects.transfer(&mut metadata, heir),
            Some(_) => continue,
            None if is_owner => {
                objects.delete(oid, &metadata).await?;
                continue;
            }
            None => {
                let grantors = Grantors { owner: metadata.owner, inherited: &|role| catalog.roles_of(role, true) };
                if let Some(waiting) = metadata.rewound.as_mut().and_then(|grants| grants.acl.as_mut()) {
                    waiting.items.retain(|item| item.grantee != role && item.grantor != role);
                }
                let mut acl = metadata.effective_acl();
                for item in acl.items.clone() {
                    if item.grantee == role || item.grantor == role {
                        let cascade = true;
                        acl.revoke(item, cascade, &grantors)?;
                    }
                }
                metadata.acl = Some(acl);
            }
        }
        objects.put(oid, &metadata).await?;
    }
    Ok(())
}

/// Lists the large objects that mention `role`, for each of the databases whose large objects have these storage ids.
async fn large_objects_mentioning(
    txn: &kv::Txn,
    storage_ids: &[u64],
    role: u32,
) -> SqlResult<Vec<Vec<(u32, Metadata)>>> {
    /// The number of databases that are scanned at once.
    const CONCURRENT_SCANS: usize = 64;

    // The scans share one snapshot.
    txn.read_ts().await?;

    let mut objects_by_database = Vec::new();
    for storage_ids in storage_ids.chunks(CONCURRENT_SCANS) {
        let mut scans = Vec::new();
        for storage_id in storage_ids {
            let objects = LargeObjects::new(txn.clone(), *storage_id);
            scans.push(async move { objects.list(move |metadata| metadata.mentions(role)).await }.boxed());
        }
        objects_by_database.extend(try_join_all(scans).await?);
    }
    Ok(objects_by_database)
}

/// Fails with 2BP01 if one of the roles that DROP ROLE names owns a large object in any database, or has privileges
/// on one.
pub(crate) async fn check_no_large_object_dependencies(
    access: &mut TransactionAccess<'_>,
    names: &[String],
) -> SqlResult<()> {
    /// The maximum number of objects that the error lists.
    const MAX_OBJECTS_IN_ERROR: usize = 100;

    let catalog = access.snapshot();
    let txn = access.kv_txn_for_locks().await?.at_fresh_snapshot();
    let databases = Vec::from_iter(catalog.databases());
    for name in names {
        let Some(role) = catalog.roles().named(name).map(|role| role.oid) else { continue };

        let mut lines = Vec::new();
        let storage_ids = Vec::from_iter(databases.iter().map(|database| database.large_objects));
        let objects_by_database = large_objects_mentioning(&txn, &storage_ids, role).await?;
        for (database, objects) in databases.iter().zip(objects_by_database) {
            let line = |(oid, metadata): &(u32, Metadata)| {
                format!("{} large object {oid}", if metadata.owner == role { "owner of" } else { "privileges for" })
            };
            match objects.len() {
                0 => {}
                _ if database.id == access.backend.database.id => {
                    lines.extend(objects.iter().take(MAX_OBJECTS_IN_ERROR).map(line))
                }
                1 => lines.push(format!("1 object in database {}", database.name)),
                count => lines.push(format!("{count} objects in database {}", database.name)),
            }
        }

        if !lines.is_empty() {
            let message = format!("role \"{name}\" cannot be dropped because some objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_detail(lines.join("\n")));
        }
    }
    Ok(())
}

/// Writes to a locked object. Fails with 22023 if it would grow beyond the maximum length.
async fn write_large_object(
    objects: &LargeObjects,
    oid: u32,
    metadata: Metadata,
    offset: u64,
    data: &[u8],
) -> SqlResult<()> {
    if offset + data.len() as u64 > MAX_BYTES {
        sql_bail!(INVALID_PARAMETER_VALUE, "invalid large object write request size: {}", data.len());
    }
    objects.write(oid, metadata, offset, data).await
}

/// Reads at most `max_bytes` bytes from `offset`.
async fn read_large_object(
    guard: &StatementGuard,
    objects: &LargeObjects,
    oid: u32,
    metadata: &Metadata,
    offset: u64,
    max_bytes: u64,
) -> SqlResult<Vec<u8>> {
    let length = metadata.length.saturating_sub(offset).min(max_bytes);
    if length > MAX_READ_BYTES {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "large object read request is too large");
    }
    guard.check(length as usize)?;
    objects.read(oid, offset, length as usize).await
}

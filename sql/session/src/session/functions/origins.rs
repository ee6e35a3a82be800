//! The SQL functions of replication origins (PostgreSQL manual, 9.27.6).

use catalog::{
    CatalogSnapshot, SessionRef,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    role::acl,
    types::Datum,
};
use gateway::liveness::{LivenessRule, is_alive};
use kv::Txn;
use replication::{
    Lsn,
    subscription::origin::{self, Origin, Progress},
};

use crate::session::{
    SessionView, TransactionAccess,
    state::{ReplicationState, SessionOrigin},
};

/// The functions' names after `pg_replication_origin_`, in the order of their oids from [`FIRST_ORIGIN_FUNCTION_OID`].
const ORIGIN_FUNCTION_NAMES: [&str; 11] = [
    "create",
    "drop",
    "oid",
    "session_setup",
    "session_reset",
    "session_is_setup",
    "session_progress",
    "xact_setup",
    "xact_reset",
    "advance",
    "progress",
];
const FIRST_ORIGIN_FUNCTION_OID: u32 = 6003;
/// The `pg_proc.oid` of `pg_show_replication_origin_status`.
const SHOW_ORIGIN_STATUS_OID: u32 = 6014;

fn datum_to_lsn(datum: Option<&Datum>) -> SqlResult<Lsn> {
    let bytes = if let Some(Datum::Other(bytes)) = datum { bytes.first_chunk::<8>() } else { None };
    bytes.map(|bytes| Lsn(u64::from_be_bytes(*bytes))).ok_or_else(|| SqlError::internal("an argument is no pg_lsn"))
}

fn lsn_datum(lsn: u64) -> Datum {
    if lsn == 0 { Datum::Null } else { Datum::Other(lsn.to_be_bytes().to_vec().into()) }
}

impl ReplicationState {
    fn session_origin(&mut self) -> SqlResult<&mut SessionOrigin> {
        self.origin
            .as_deref_mut()
            .ok_or_else(|| sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "no replication origin is configured"))
    }
}

impl SessionView<'_> {
    /// Identifies this session as the holder of an origin.
    pub fn origin_holder(&self) -> SessionRef {
        self.gateway.session_ref(self.backend.pid)
    }
}

impl TransactionAccess<'_> {
    /// Sets the origin that the session holds as a subscription's worker. The caller takes and releases its record.
    pub fn set_worker_origin(&mut self, origin: Option<Origin>) {
        let origin = origin.map(|origin| Box::new(SessionOrigin { origin, lsn: Lsn::default(), is_eager: true }));
        self.replication.origin = origin;
    }
}

/// Returns the transaction in which `pg_show_replication_origin_status` reads. Fails with 42501.
pub(crate) async fn txn_for_origin_status_view(access: &mut TransactionAccess<'_>) -> SqlResult<Txn> {
    check_origin_status_privilege(&access.snapshot())?;
    access.txn().await
}

/// Evaluates the function `pg_replication_origin_<operation>`, none of whose arguments is NULL.
pub(crate) async fn eval_origin_function(
    access: &mut TransactionAccess<'_>,
    operation: &str,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let oid = (FIRST_ORIGIN_FUNCTION_OID..)
        .zip(ORIGIN_FUNCTION_NAMES)
        .find(|(_, name)| *name == operation)
        .map(|(oid, _)| oid);
    let oid = oid.ok_or_else(|| SqlError::unsupported(format!("the function pg_replication_origin_{operation}")))?;
    check_execute_privilege(&access.snapshot(), oid)?;
    if matches!(operation, "session_setup" | "advance") {
        access.gateway.check_not_standby(&format!("pg_replication_origin_{operation}()"))?;
    }

    let name = if let Some(Datum::Text(name)) = arguments.first() { name.as_str() } else { "" };
    let client = access.gateway.client().clone();
    let holder = access.view().origin_holder();
    match operation {
        "create" => return create_origin(access, name).await,
        "drop" => drop_origin(access, name).await?,
        "oid" => {
            let origin = origin::find(&access.txn().await?.at_fresh_snapshot(), name).await?;
            return Ok(origin.map_or(Datum::Null, |origin| Datum::Oid(origin.id)));
        }
        "session_setup" if arguments.get(1).and_then(Datum::as_i64).is_some_and(|pid| pid != 0) => {
            return Err(SqlError::unsupported("a replication origin that two sessions share"));
        }
        "session_setup" => set_up_session_origin(access, name).await?,
        "session_reset" => {
            let origin = access.replication.session_origin()?.origin.clone();
            access.replication.origin = None;
            origin.release(&client, holder).await?;
        }
        "session_is_setup" => return Ok(Datum::Bool(access.replication.origin.is_some())),
        "session_progress" => {
            let origin = access.replication.session_origin()?.origin.clone();
            return Ok(lsn_datum(origin.newest_progress(&client).await?.remote_lsn));
        }
        "xact_setup" => access.replication.session_origin()?.lsn = datum_to_lsn(arguments.first())?,
        "xact_reset" => {
            if let Some(session_origin) = &mut access.replication.origin {
                session_origin.lsn = Lsn::default();
            }
        }
        "advance" => {
            let origin = find_origin(access, name).await?;
            let lsn = datum_to_lsn(arguments.get(1))?;
            // An origin that a live session holds cannot be advanced. `former` is a holder that has ended, if any.
            let former = origin.former_holder(&client).await?;
            let timeline_start = client.timeline_start().await?.0;
            let set = |progress: &mut Progress| {
                progress.remote_lsn = lsn.0;
                progress.holder = None;
                progress.timeline_start = timeline_start;
            };
            origin.change(&client, former, set).await?;
        }
        // Only "progress" is left.
        _ => {
            let origin = find_origin(access, name).await?;
            return Ok(lsn_datum(origin.newest_progress(&client).await?.remote_lsn));
        }
    }
    Ok(Datum::text(""))
}

/// Looks up an origin. Fails with 42704 if there is none.
async fn find_origin(access: &mut TransactionAccess<'_>, name: &str) -> SqlResult<Origin> {
    let origin = origin::find(&access.txn().await?.at_fresh_snapshot(), name).await?;
    origin.ok_or_else(|| sql_error!(UNDEFINED_OBJECT, "replication origin \"{name}\" does not exist"))
}

async fn create_origin(access: &mut TransactionAccess<'_>, name: &str) -> SqlResult<Datum> {
    if name.starts_with("pg_") || ["any", "none"].iter().any(|word| word.eq_ignore_ascii_case(name)) {
        return Err(sql_error!(RESERVED_NAME, "replication origin name \"{name}\" is reserved")
            .with_detail("Origin names \"any\", \"none\", and names starting with \"pg_\" are reserved."));
    }

    access.admit_write("pg_replication_origin_create()", false)?;
    Ok(Datum::Oid(origin::create(&access.txn().await?, name).await?.id))
}

async fn drop_origin(access: &mut TransactionAccess<'_>, name: &str) -> SqlResult<()> {
    access.admit_write("pg_replication_origin_drop()", false)?;
    let origin = find_origin(access, name).await?;

    let client = access.gateway.client().clone();
    if let Some(holder) = origin.newest_progress(&client).await?.holder
        && is_alive(&client, holder, LivenessRule::LeaseExpiry).await?
    {
        let message = format!("could not drop replication origin with ID {}, in use by PID {}", origin.id, holder.pid);
        return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
    }

    origin::remove(&access.txn().await?, name).await
}

/// Implements `pg_replication_origin_session_setup`: makes this session the only holder of the origin `name`.
async fn set_up_session_origin(access: &mut TransactionAccess<'_>, name: &str) -> SqlResult<()> {
    let origin = find_origin(access, name).await?;
    let client = access.gateway.client().clone();
    let holder = access.view().origin_holder();
    if access.replication.origin.is_some() {
        sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "cannot setup replication origin when one is already setup");
    }

    origin.check_timeline(&client).await?;
    // Take the origin over from a holder that has ended, if any. A live holder makes this fail.
    let former = origin.former_holder(&client).await?;
    origin.change(&client, former, |progress| progress.holder = Some(holder)).await?;
    access.replication.origin = Some(Box::new(SessionOrigin { origin, lsn: Lsn::default(), is_eager: false }));
    Ok(())
}

/// Makes the open transaction record the position of the session's origin, if it has written something or has an
/// id. Fails with 55006 if another session has taken the origin.
pub(crate) async fn record_origin_progress_in_txn(access: &mut TransactionAccess<'_>) -> SqlResult<()> {
    let Some(session_origin) = &access.replication.origin else { return Ok(()) };
    let origin = session_origin.origin.clone();
    let lsn = session_origin.lsn;
    let is_eager = session_origin.is_eager;
    let holder = access.view().origin_holder();

    let has_id = access.backend.xid() != 0 && !access.transaction.is_as_of();
    let open = access.get_or_begin_transaction()?;
    let has_written = open.txn.as_ref().is_some_and(|txn| txn.write_count() > 0 || txn.has_spilled());
    if !(is_eager || has_id || has_written || open.pending.is_some()) {
        return Ok(());
    }

    origin.advance(&access.txn().await?, holder, lsn).await
}

/// Fails with 42501 unless the user may call the built-in function with this oid.
pub(crate) fn check_execute_privilege(catalog: &CatalogSnapshot, function: u32) -> SqlResult<()> {
    catalog.securable(function).map_or(Ok(()), |securable| catalog.check(&securable, acl::EXECUTE))
}

/// Fails with 42501 unless the user may call `pg_show_replication_origin_status`, which its view needs too.
pub(crate) fn check_origin_status_privilege(catalog: &CatalogSnapshot) -> SqlResult<()> {
    check_execute_privilege(catalog, SHOW_ORIGIN_STATUS_OID)
}

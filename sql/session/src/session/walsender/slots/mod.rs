//! What a session does with replication slots: create, drop and acquire them. [`replication::slots`] stores them.

pub(super) mod functions;
mod guard;

use std::{sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot, LeasedCatalog,
    access::denied,
    error::{SqlError, SqlResult, SqlState, sql_error},
};
use gateway::{
    Gateway,
    backend::{Backend, SlotClaim},
    cancel::StatementGuard,
    liveness::{Liveness, SessionList},
    table_locks::TableLockRequest,
};
use kv::Txn;
use proto::Timestamp;
use replication::{
    Lsn,
    slots::{
        self, PLUGIN, maintenance,
        record::{Slot, SlotHolder, check_name},
    },
};

use crate::session::TransactionAccess;

pub(crate) use self::guard::{SenderProgress, SlotGuard};

/// How long to wait for a session to free a slot. A client may reconnect before its old session has ended.
const SLOT_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a slot whose holder's node does not answer. It covers the election of a new PD, and the silence
/// after which PD takes the node for dead.
const SLOT_HOLDER_FAILOVER_TIMEOUT: Duration = Duration::from_secs(8);
/// The pause between two looks at a slot that another session has.
const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(100);

fn slot_state_error(message: String) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn slot_in_use_error(name: &str, holder: Option<SlotHolder>) -> SqlError {
    let pid = holder.unwrap_or_default().session.pid;
    sql_error!(OBJECT_IN_USE, "replication slot \"{name}\" is active for PID {pid}")
}

/// Fails with 55000 if the slot has been invalidated.
fn check_slot_valid(slot: &Slot) -> SqlResult<()> {
    if slot.invalidated_ms == 0 {
        return Ok(());
    }

    let cause = if slot.is_of_old_timeline {
        "an unsafe recovery has begun a new timeline".to_owned()
    } else {
        format!("it lagged by more than {}", proto::settings::Setting::MaxSlotKeepTime.name())
    };
    Err(slot_state_error(format!("cannot read from logical replication slot \"{}\"", slot.name))
        .with_detail(format!("This slot has been invalidated because {cause}."))
        .with_hint("Drop the slot, create it again, and copy the tables anew."))
}

/// A session's access to replication slots, for one command or function call.
pub(crate) struct SlotAccess {
    gateway: Arc<Gateway>,
    backend: Arc<Backend>,
    catalog: Arc<LeasedCatalog>,
    /// The catalog as the session sees it, with its user.
    catalog_snapshot: Arc<CatalogSnapshot>,
    statement_guard: StatementGuard,
    lock_request: TableLockRequest,
    /// The session's KV transaction, if it has begun.
    txn: Option<Txn>,
    has_schema_changes: bool,
}

impl TransactionAccess<'_> {
    pub(crate) fn slot_access(&mut self) -> SlotAccess {
        let open = self.transaction.as_open_mut();
        SlotAccess {
            has_schema_changes: open.as_ref().is_some_and(|open| open.pending.is_some()),
            txn: open.and_then(|open| open.txn.clone()),
            gateway: Arc::clone(self.gateway),
            backend: Arc::clone(self.backend),
            catalog: Arc::clone(self.catalog),
            catalog_snapshot: self.snapshot(),
            statement_guard: self.guard(),
            lock_request: self.settings.table_lock_request("creating a replication slot"),
        }
    }
}

impl SlotAccess {
    /// Creates a logical slot in the session's database. Returns its consistent point, and the timestamp of the
    /// snapshot that sees exactly the commits before that point. First waits for the current writers in the database.
    ///
    /// Fails with 42501 without the privilege, 42602 for a bad name, 42710 if the name is taken, 53400 if there are too
    /// many slots, 25001 after a write in the transaction, and 0A000 for a plugin other than `pgoutput`.
    pub(crate) async fn create_slot(&self, name: &str, plugin: &str, temporary: bool) -> SqlResult<(Lsn, Timestamp)> {
        self.check_new_slot(name, plugin)?;

        // A running transaction may have written a table before it was published. No stream has such writes, so they
        // must be in the snapshot.
        let database = self.backend.database.id;
        let waiter = (self.backend.pid, self.txn.as_ref());
        self.statement_guard
            .run(Box::pin(self.gateway.writers_of_database_ended(database, waiter, &self.lock_request)))
            .await?;

        let snapshot = closed_timestamp(&self.gateway).await?;
        self.store_slot(name, temporary, Slot { confirmed: Lsn::at(snapshot).0, ..Slot::default() }).await?;
        Ok((Lsn::at(snapshot), snapshot))
    }

    /// Drops a slot of any database. Fails with 42704 if it does not exist, and with 55006 if another session has it,
    /// unless `wait` is set.
    pub(crate) async fn drop_slot(&self, name: &str, wait: bool) -> SqlResult<()> {
        // The claim marks the slot as in use by this session until the function returns.
        let (slot, _claim) = self.become_slot_holder(name, wait).await?;
        if !slots::remove(self.gateway.client(), &slot).await? {
            return Err(SqlError::serialization("Another session has taken the replication slot over."));
        }
        self.backend.set_temporary_slot(name, false);
        Ok(())
    }

    /// Takes a slot for reading. Fails with 42704 if it does not exist, 55006 if another session on any node has it,
    /// and 55000 if it is invalid or belongs to another database.
    pub(crate) async fn acquire_slot(&self, name: &str) -> SqlResult<SlotGuard> {
        let (slot, claim) = self.become_slot_holder(name, false).await?;
        if slot.database != self.backend.database.id {
            return Err(slot_state_error(format!("replication slot \"{name}\" was not created in this database")));
        }
        check_slot_valid(&slot)?;
        Ok(SlotGuard::new(self, slot, claim))
    }

    /// Fails with 55006 if a session has a slot of the database `name`. Its other slots end with the database.
    pub(crate) async fn check_no_active_slots(&self, name: &str) -> SqlResult<()> {
        let statuses = slots::statuses(self.gateway.client(), &self.catalog.current()).await?;
        let detail = match statuses.iter().filter(|slot| slot.database == name && slot.active_pid.is_some()).count() {
            0 => return Ok(()),
            1 => "There is 1 active slot.".to_owned(),
            count => format!("There are {count} active slots."),
        };
        let message = format!("database \"{name}\" is used by an active logical replication slot");
        Err(SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(detail))
    }

    fn check_slot_privilege(&self) -> SqlResult<()> {
        let catalog = &self.catalog_snapshot;
        match catalog.roles().by_oid(catalog.user()) {
            Some(role) if role.superuser || role.replication => Ok(()),
            _ => Err(denied("permission denied to use replication slots")
                .with_detail("Only roles with the REPLICATION attribute may use replication slots.")),
        }
    }

    /// Returns this session as the holder of a slot, from the timestamp `now` on.
    fn this_session_as_holder(&self, now: Timestamp) -> SlotHolder {
        SlotHolder { session: self.gateway.session_ref(self.backend.pid), ts: now.0 }
    }

    fn check_new_slot(&self, name: &str, plugin: &str) -> SqlResult<()> {
        self.gateway.check_not_standby("CREATE_REPLICATION_SLOT")?;
        self.check_slot_privilege()?;
        check_name(name)?;
        // The rows that fill a branch pass no change feed.
        if let Some(database) = self.catalog.current().database_by_id(self.backend.database.id) {
            database.check_filled("create a replication slot in")?;
        }
        if plugin != PLUGIN {
            let hint = format!("The only output plugin is {PLUGIN}.");
            return Err(SqlError::unsupported(format!("the output plugin \"{plugin}\"")).with_hint(hint));
        }
        if self.has_schema_changes || self.txn.as_ref().is_some_and(|txn| txn.write_count() > 0) {
            let message = "cannot create logical replication slot in transaction that has performed writes";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        Ok(())
    }

    /// Stores a new slot with the positions of `source`.
    async fn store_slot(&self, name: &str, is_temporary: bool, source: Slot) -> SqlResult<()> {
        let client = self.gateway.client().clone();
        // First delete the slots of dropped databases and ended sessions, which frees their names and places.
        maintenance::purge(&client, &self.catalog.current()).await?;

        let now = client.timestamp().await?;
        // The claim must exist before the record names this session as its holder.
        let _claim = is_temporary.then(|| self.backend.claim_slot(name));
        let slot = Slot {
            name: name.to_owned(),
            id: now.0,
            database: self.backend.database.id,
            is_temporary,
            confirmed: source.confirmed,
            idle_until: source.idle_until,
            idle_selection: source.idle_selection,
            timeline_start: client.timeline_start().await?.0,
            holder: is_temporary.then(|| self.this_session_as_holder(now)),
            ..Slot::default()
        };

        slots::create(&client, &slot).await?;
        self.backend.set_temporary_slot(name, is_temporary);
        Ok(())
    }

    /// Makes this session the holder of a slot, whether that is valid or not. With `wait`, waits until it is free.
    async fn become_slot_holder(&self, name: &str, wait: bool) -> SqlResult<(Slot, SlotClaim)> {
        self.check_slot_privilege()?;
        check_name(name).map_err(|_| slots::missing(name))?;

        let client = self.gateway.client().clone();
        let clock = Arc::clone(&self.gateway.config().clock);
        let started = clock.now();

        loop {
            let txn = client.begin().await?;
            let catalog = self.catalog.current();
            let has_database = |slot: &Slot| catalog.database_by_id(slot.database).is_some();
            let record = slots::read(&txn, name).await?.filter(has_database).ok_or_else(|| slots::missing(name))?;

            let new_holder = self.this_session_as_holder(txn.start_ts());
            // How long to wait for another holder; `None` if the slot is free, or already this session's.
            let max_wait = match record.holder {
                Some(holder) if holder.session != new_holder.session => {
                    let sessions = SessionList::fetch(&client).await?;
                    match slots::holder_liveness(&record, &sessions).await? {
                        Liveness::Alive(_) => Some(SLOT_RELEASE_TIMEOUT),
                        Liveness::Unknown => Some(SLOT_HOLDER_FAILOVER_TIMEOUT),
                        Liveness::Gone => None,
                    }
                }
                _ => None,
            };

            match max_wait {
                Some(max_wait) if !wait && clock.now().since(started) >= max_wait => {
                    return Err(slot_in_use_error(name, record.holder));
                }
                Some(_) => {}
                // A temporary slot ends with the session that has created it.
                None if record.is_temporary && !self.backend.has_temporary_slot(name) => {
                    return Err(slots::missing(name));
                }
                None => {
                    let limits = slots::limits(&client, &catalog).await?;
                    let claim = self.backend.claim_slot(name);
                    // Take the slot only if its record is still the one that was read, since others may race for it.
                    let expected = (record.id, record.holder);
                    let take = move |slot: &mut Slot, now: Timestamp| {
                        if (slot.id, slot.holder) == expected {
                            slot.holder = Some(new_holder);
                            slot.invalidate_if_lost(now, limits);
                        }
                    };
                    let updated = slots::update(&client, name, take).await?;
                    if let Some(slot) = updated.filter(|slot| slot.holder == Some(new_holder)) {
                        return Ok((slot, claim));
                    }
                }
            }

            clock.sleep(SLOT_POLL_INTERVAL).await;
            self.backend.cancel.check()?;
        }
    }
}

pub(super) fn closed_timestamp(gateway: &Gateway) -> impl Future<Output = SqlResult<Timestamp>> + Send + use<> {
    let client = gateway.client().clone();
    let clock = Arc::clone(&gateway.config().clock);
    async move { replication::closed_timestamp(&client, &*clock).await }
}

//! A session's use of its resource group, and the limits that are its own.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::{
    CatalogSnapshot,
    configuration::tenant::MAX_DATABASE_SIZE,
    error::{SqlError, SqlResult, SqlState},
};
use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use kv::{
    WriteQuota,
    resource_group::SessionAccount,
    waits::{self, WaitEvent},
};
use memory::{MemoryCharge, SessionMemory};
use table::spill::SessionQuota;

use super::{
    group::ResourceGroup,
    limits::GroupKey,
    size::{StoredSize, permanent_storage_ids},
};
use crate::config::GatewayConfig;

/// Stands for no limit in [`SessionResources::max_database_bytes`].
const UNLIMITED: u64 = u64::MAX;
/// The bytes that a transaction may store beyond the room that its database has left. Writes are charged before
/// compression, so without a margin a nearly full database would refuse small loads that fit.
const WRITE_MARGIN_BYTES: u64 = 16 << 20;
/// The CPU time for which a new session is taken to owe, so that connecting anew is no way around a limit.
const LOGIN_COST: Duration = Duration::from_millis(10);

/// A session's resource group, accounts and limits. The group is chosen at login, and the limits follow the catalog.
#[derive(Debug)]
pub struct SessionResources {
    pub(super) group: Arc<ResourceGroup>,
    cpu: Arc<SessionAccount>,
    /// The session's login role and database.
    login: GroupKey,
    database_size: Arc<StoredSize>,
    /// The size of the session's temporary tables, which no other session's catalog has.
    temporary_size: Arc<StoredSize>,
    max_database_bytes: AtomicU64,
    memory: Arc<SessionMemory>,
    spill_quota: Arc<SessionQuota>,
}

impl SessionResources {
    pub(super) fn new(group: Arc<ResourceGroup>, login: GroupKey, database_size: Arc<StoredSize>) -> Self {
        let memory = SessionMemory::new(Arc::clone(&group.memory));
        let spill_quota = Arc::new(SessionQuota::new(Arc::clone(&memory)));
        SessionResources {
            cpu: Arc::new(SessionAccount::new(Arc::clone(&group.cpu), LOGIN_COST)),
            group,
            login,
            database_size,
            temporary_size: Arc::default(),
            max_database_bytes: AtomicU64::new(UNLIMITED),
            memory,
            spill_quota,
        }
    }

    /// Takes the limits of the session and of its group from `catalog`. Call it whenever its roles or its
    /// configuration have changed.
    pub fn reload_limits(&self, catalog: &CatalogSnapshot) {
        self.group.configure(catalog);
        self.max_database_bytes.store(self.login.settings(catalog).max_database_size.unwrap_or(UNLIMITED), Relaxed);
        if !self.has_size_limit() {
            self.write_quota().reset();
        }
    }

    /// Returns the record of the session's memory.
    pub fn memory(&self) -> &Arc<SessionMemory> {
        &self.memory
    }

    /// Returns an empty charge of the session's resource group.
    pub fn memory_charge(&self) -> MemoryCharge {
        self.memory.charge()
    }

    /// Returns the limits on the session's operators and temporary files.
    pub fn spill_quota(&self) -> &Arc<SessionQuota> {
        &self.spill_quota
    }

    /// Returns the limit on what the session's current transaction stores; see [`Self::check_database_size`].
    pub fn write_quota(&self) -> &Arc<WriteQuota> {
        self.spill_quota.writes()
    }

    /// Charges the group for the calling task from now on.
    pub fn charge_task(&self) {
        kv::resource_group::enter(&self.cpu);
        self.memory.enter();
    }

    /// Returns whether the session's group is that of its login role, and not that of its database.
    pub fn is_in_group_of_role(&self) -> bool {
        self.group.key.role.is_some()
    }

    /// Returns whether the group must leave CPU time to other groups now.
    pub fn is_cpu_limited(&self) -> bool {
        self.group.is_limited()
    }

    /// Returns the wait for CPU time that must precede a statement, if any.
    /// `may_hold_locks` is only called while the group is limited.
    #[inline]
    pub fn cpu_wait(
        &self,
        config: &GatewayConfig,
        may_hold_locks: impl FnOnce() -> bool,
    ) -> Option<BoxFuture<'static, ()>> {
        let wait = if self.group.is_limited() { self.limiter_wait(config, may_hold_locks()) } else { None };
        if wait.is_none() {
            self.cpu.settle();
        }
        wait
    }

    fn limiter_wait(&self, config: &GatewayConfig, may_hold_locks: bool) -> Option<BoxFuture<'static, ()>> {
        let cost = self.cpu.unpaid();
        let now = config.clock.now();
        let may_run = if may_hold_locks {
            self.group.own_delay(cost, now).is_none_or(|delay| delay.is_zero())
        } else {
            self.group.try_start_at_once(cost, now)
        };
        if may_run {
            return None;
        }

        let group = Arc::clone(&self.group);
        let cpu = Arc::clone(&self.cpu);
        let clock = Arc::clone(&config.clock);
        Some(Box::pin(async move {
            let _wait = waits::begin(WaitEvent::CpuShare);
            if may_hold_locks {
                group.await_next_statement(cost, &*clock).await;
            } else {
                group.await_start(cost, &*clock).await;
            }
            cpu.settle();
        }))
    }

    /// Returns whether `flaredb.max_database_size` applies to the session.
    pub fn has_size_limit(&self) -> bool {
        self.max_database_bytes.load(Relaxed) != UNLIMITED
    }

    /// Has the database of `catalog` and the session's temporary tables measured again if that is due. Returns the wait
    /// for the results if the last ones are too old to be used.
    pub fn refresh_database_size(
        &self,
        config: &GatewayConfig,
        catalog: impl FnOnce() -> Arc<CatalogSnapshot>,
        temporary_storage_ids: impl FnOnce() -> Vec<u64>,
    ) -> Option<BoxFuture<'static, ()>> {
        let waits = [
            self.database_size.refresh(config, self.login.database, || permanent_storage_ids(&catalog())),
            self.temporary_size.refresh(config, None, temporary_storage_ids),
        ];
        if waits.iter().all(Option::is_none) {
            return None;
        }
        Some(join_all(waits.into_iter().flatten()).map(drop).boxed())
    }

    /// Fails with 53100 if the database, with its past and the session's temporary tables, was above `flaredb.max_database_size`
    /// when it was last measured. Otherwise limits the writes of the open transaction to the room that is left, because
    /// no measurement stops a running statement, or sees an uncommitted table.
    pub fn check_database_size(&self) -> SqlResult<()> {
        let limit = self.max_database_bytes.load(Relaxed);
        let bytes = self.database_size.bytes() + self.temporary_size.bytes();
        if bytes <= limit {
            // Later measurements include the transaction's own writes, so the largest grant stays in force.
            self.write_quota().grant((limit - bytes).saturating_add(WRITE_MARGIN_BYTES));
            return Ok(());
        }

        let message = format!("database size exceeds \"{MAX_DATABASE_SIZE}\" ({}kB)", limit >> 10);
        let past_bytes = self.database_size.past_bytes();
        let detail = format!(
            "The database has about {}kB. Of these, {}kB are dropped, truncated or rewritten tables that are kept for the past.",
            bytes >> 10,
            past_bytes >> 10
        );
        let hint = if bytes.saturating_sub(past_bytes) <= limit {
            "Wait until flaredb.gc_retention has passed and older transactions have ended. An administrator can raise the limit, \
             or run \"flaredb ctl cluster purge\", which deletes the past of all databases."
        } else {
            "DELETE, TRUNCATE and DROP free space once flaredb.gc_retention has passed, or an administrator has run \"flaredb ctl cluster purge\"."
        };
        Err(SqlError::new(SqlState::DISK_FULL, message).with_detail(detail).with_hint(hint))
    }
}

//! The SQL functions about replication slots and positions (PostgreSQL manual, 9.27.3 and 9.27.6).

use catalog::{
    access::denied,
    cluster::View,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    name::PG_CATALOG,
    system_table::SystemTable,
    types::Datum,
};
use pg::{Rows, Value};
use proto::Timestamp;
use replication::{
    Lsn,
    slots::{self, PLUGIN, record::Slot},
};
use system::cluster;

use super::{SlotAccess, slot_state_error};

fn lsn_value(position: Lsn) -> Value {
    Value::Int8(position.0.cast_signed())
}

/// Returns whether [`SlotAccess::eval_scalar_function`] implements the function `name`.
pub(crate) fn is_slot_function(name: &str) -> bool {
    matches!(name, "pg_drop_replication_slot" | "pg_stat_reset_replication_slot") || name.starts_with("pg_current_wal_")
}

impl SlotAccess {
    /// Runs a function that returns one value. `pg_current_wal_lsn` and its kin lie after all finished commits.
    pub(crate) async fn eval_scalar_function(&self, function: &str, arguments: &[Datum]) -> SqlResult<Datum> {
        let name = if let Some(Datum::Text(name)) = arguments.first() { Some(name.as_str()) } else { None };
        match function {
            "pg_drop_replication_slot" => self.drop_slot(name.unwrap_or_default(), false).await?,
            "pg_stat_reset_replication_slot" => self.reset_slot_statistics(name).await?,
            _ => {
                let position = Lsn::at(super::closed_timestamp(&self.gateway).await?);
                return Ok(Datum::Other(position.0.to_be_bytes().to_vec().into()));
            }
        }
        Ok(Datum::text(""))
    }

    /// Runs one of [`pg::SLOT_FUNCTIONS`]. One that shows a system view returns the rows of that view.
    pub(crate) async fn eval_record_function(&self, function: &str, arguments: &[Value]) -> SqlResult<Rows> {
        let text = |at: usize| arguments.get(at).and_then(Value::as_str);
        let flag = |at: usize| arguments.get(at).map(|value| *value == Value::Bool(true));
        let name = text(0).unwrap_or_default();

        let (name, position) = match function {
            "pg_create_logical_replication_slot" => {
                self.check_slot_privilege()?;
                if flag(3) == Some(true) {
                    return Err(SqlError::unsupported("a two-phase replication slot"));
                }
                if flag(4) == Some(true) {
                    return Err(SqlError::unsupported("the option failover of a replication slot"));
                }

                let plugin = text(1).unwrap_or_default();
                let is_temporary = flag(2) == Some(true);
                (name, self.create_slot(name, plugin, is_temporary).await?.0)
            }
            "pg_copy_logical_replication_slot" => {
                let copy = text(1).unwrap_or_default();
                (copy, self.copy_slot(name, copy, flag(2), text(3).unwrap_or(PLUGIN)).await?)
            }
            "pg_replication_slot_advance" => {
                let target = arguments.get(1).and_then(Value::as_i64).unwrap_or(0);
                (name, self.advance_slot(name, Lsn(target.cast_unsigned())).await?)
            }
            "pg_get_replication_slots" => return self.system_view_rows(View::ReplicationSlots).await,
            "pg_stat_get_wal_senders" => return self.system_view_rows(View::Senders).await,
            _ => return self.slot_statistics(name).await,
        };
        Ok(vec![vec![Value::text(name), lsn_value(position)]])
    }

    /// Implements `pg_stat_reset_replication_slot`, which resets all slots without a name. Fails with 22023 for an
    /// unknown slot.
    async fn reset_slot_statistics(&self, name: Option<&str>) -> SqlResult<()> {
        if !self.catalog_snapshot.is_superuser() {
            return Err(denied("permission denied for function pg_stat_reset_replication_slot"));
        }

        let client = self.gateway.client().clone();
        let now_us = self.gateway.now_us();
        let mut statuses = slots::statuses(&client, &self.catalog.current()).await?;
        statuses.retain(|slot| name.is_none_or(|name| name == slot.name));
        if let Some(name) = name.filter(|_| statuses.is_empty()) {
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, slots::missing(name).message.clone()));
        }

        let reset = move |slot: &mut Slot, _: Timestamp| {
            slot.transactions = 0;
            slot.bytes = 0;
            slot.statistics_reset_us = now_us;
        };
        for slot in statuses {
            slots::update(&client, &slot.name, reset).await?;
        }
        Ok(())
    }

    async fn system_view_rows(&self, view: View) -> SqlResult<Rows> {
        let catalog = &self.catalog_snapshot;
        Ok(cluster::fetch(view, self.gateway.client(), catalog).await?.into_rows())
    }

    /// Returns a slot's row of `pg_stat_replication_slots`, which has zeros for an unknown slot.
    async fn slot_statistics(&self, name: &str) -> SqlResult<Rows> {
        let statuses = slots::statuses(self.gateway.client(), &self.catalog.current()).await?;
        let slot = statuses.into_iter().find(|slot| slot.name == name).map(|slot| slot.record);
        let mut rows = SystemTable::of(PG_CATALOG, "pg_stat_replication_slots");
        cluster::replication::statistics(&mut rows, &slot.unwrap_or(Slot { name: name.to_owned(), ..Slot::default() }));
        Ok(rows.into_rows())
    }

    /// Creates a slot at the position of `source`, and returns that position.
    async fn copy_slot(&self, source: &str, name: &str, temporary: Option<bool>, plugin: &str) -> SqlResult<Lsn> {
        self.check_slot_privilege()?;

        let statuses = slots::statuses(self.gateway.client(), &self.catalog.current()).await?;
        let status = statuses.into_iter().find(|slot| slot.name == source).ok_or_else(|| slots::missing(source))?;
        if status.is_lost {
            return Err(slot_state_error(format!("cannot copy invalidated replication slot \"{source}\"")));
        }

        let start = status.record.start();
        self.check_new_slot(name, plugin)?;
        self.store_slot(name, temporary.unwrap_or(status.record.is_temporary), status.record).await?;
        Ok(start)
    }

    /// Moves a slot forward to `target`, or to the present if that is earlier. Returns the slot's new position.
    async fn advance_slot(&self, name: &str, target: Lsn) -> SqlResult<Lsn> {
        self.check_slot_privilege()?;
        if target == Lsn(0) {
            sql_bail!(INVALID_PARAMETER_VALUE, "invalid target WAL LSN");
        }

        let mut guard = self.acquire_slot(name).await?;
        let target = target.min(Lsn::at(super::closed_timestamp(&self.gateway).await?));
        let minimum = guard.confirmed_lsn();
        if target < minimum {
            return Err(slot_state_error(format!("cannot advance replication slot to {target}, minimum is {minimum}")));
        }

        guard.confirm_flushed_lsn(target).await?;
        Ok(guard.confirmed_lsn())
    }
}

//! The TTL parameters that are in force for a table. Pure logic, without I/O.

use std::{sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot, Database, Table,
    access::Securable,
    annotation::{AnnotationKind, WHOLE},
    configuration::units,
    descriptor::ttl,
};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(3600);
const DEFAULT_SELECT_BATCH_SIZE: u32 = 500;
const DEFAULT_DELETE_BATCH_SIZE: u32 = 100;
/// The most key values in one DELETE. The parser refuses a much longer chain of operators.
const MAX_KEY_VALUES: u32 = 1000;

/// What a job needs to know about a table or a leaf partition.
pub(crate) struct TtlPolicy {
    pub database: Database,
    pub table: Table,
    /// The SQL condition that holds for expired rows.
    pub condition: String,
    pub owner: u32,
    /// The owner of the table that has the expression.
    pub expression_owner: u32,
    /// See [`CatalogSnapshot::code_owner`].
    pub code_owner: u32,
    pub interval: Duration,
    pub select_batch_size: u32,
    pub delete_batch_size: u32,
    /// The least time that the deletion of one row takes, by the rate limit.
    pub time_per_row: Duration,
}

impl TtlPolicy {
    /// Returns the policy of the table `id` in its database's `catalog`. `None` if the table is gone, stores no rows,
    /// has no expression or is paused. A partition takes each parameter that it lacks from its nearest ancestor.
    pub fn of(catalog: &CatalogSnapshot, database: &Database, id: u32) -> Option<Arc<TtlPolicy>> {
        let table = catalog.by_id(id).filter(|table| table.family.partitioned_by.is_none())?;
        let (definer, expression) = catalog.upwards(id).find_map(|table| Some((table, table.ttl_expression()?)))?;

        let parameter = |name: &str| {
            let mut pairs = catalog.upwards(id).flat_map(|table| table.annotations(AnnotationKind::Parameters, WHOLE));
            pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
        };
        let number = |name: &str| Some(parameter(name)?.parse::<f64>().ok()?.round() as u32);

        // DDL has checked that the value is a boolean, which may be abbreviated.
        let is_true = |value: &str| value.starts_with(['t', 'T', 'y', 'Y', '1']) || value.eq_ignore_ascii_case("on");
        if parameter(ttl::PAUSE).is_some_and(is_true) || catalog.is_detach_pending(id) {
            return None;
        }

        let interval_ms = parameter(ttl::JOB_INTERVAL).and_then(units::duration);
        let rate = number(ttl::DELETE_RATE_LIMIT).filter(|rate| *rate > 0);
        let delete_batch_size = number(ttl::DELETE_BATCH_SIZE).unwrap_or(DEFAULT_DELETE_BATCH_SIZE);
        let max_rows = MAX_KEY_VALUES / table.key.len().max(1) as u32;
        Some(Arc::new(TtlPolicy {
            database: database.clone(),
            table: Arc::clone(table),
            condition: ttl::expiry_condition(expression),
            owner: catalog.protection(&Securable::table(table)).owner,
            expression_owner: catalog.protection(&Securable::table(definer)).owner,
            code_owner: catalog.code_owner(table),
            interval: interval_ms.map_or(DEFAULT_INTERVAL, Duration::from_millis),
            select_batch_size: number(ttl::SELECT_BATCH_SIZE).unwrap_or(DEFAULT_SELECT_BATCH_SIZE),
            delete_batch_size: delete_batch_size.min(max_rows).min(rate.unwrap_or(u32::MAX)),
            time_per_row: rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate),
        }))
    }

    /// Returns whether `catalog` still has this version of the table, with the same expression, owner and rate limit.
    pub fn is_current(&self, catalog: &CatalogSnapshot) -> bool {
        if catalog.are_jobs_paused() {
            return false;
        }
        TtlPolicy::of(catalog, &self.database, self.table.id).is_some_and(|now| {
            (now.table.version, &now.table.schema, &now.condition, now.owner, now.time_per_row)
                == (self.table.version, &self.table.schema, &self.condition, self.owner, self.time_per_row)
        })
    }
}

//! The storage parameters of row-level TTL (time to live). The crate `ttl` acts on them. Pure logic, without I/O.

use crate::{
    TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
};

/// The time at which a row expires. It is stored as a bound expression, apart from the other parameters.
pub const EXPIRATION_EXPRESSION: &str = "ttl_expiration_expression";
/// The time from the end of a table's job to the start of the next.
pub const JOB_INTERVAL: &str = "ttl_job_interval";
/// The most rows that a job reads at a time.
pub const SELECT_BATCH_SIZE: &str = "ttl_select_batch_size";
/// The most rows that a job deletes in one transaction.
pub const DELETE_BATCH_SIZE: &str = "ttl_delete_batch_size";
/// The most rows that a job deletes in a second; 0 for no limit.
pub const DELETE_RATE_LIMIT: &str = "ttl_delete_rate_limit";
/// Whether the table's jobs are suspended.
pub const PAUSE: &str = "ttl_pause";
/// All parameters of row-level TTL.
pub const PARAMETERS: [&str; 6] =
    [EXPIRATION_EXPRESSION, JOB_INTERVAL, SELECT_BATCH_SIZE, DELETE_BATCH_SIZE, DELETE_RATE_LIMIT, PAUSE];

/// Returns the SQL condition that holds for expired rows. No index can serve it, so a statement that also names keys
/// finds its rows by those.
pub fn expiry_condition(expression: &str) -> String {
    format!("COALESCE(({expression}) OPERATOR(pg_catalog.<=) pg_catalog.now(), false)")
}

fn is_pause(pair: &str) -> bool {
    pair.split('=').next() == Some(PAUSE)
}

impl TableDescriptor {
    /// Returns the table's own expiration expression. A partition without one has that of its nearest ancestor.
    pub fn ttl_expression(&self) -> Option<&str> {
        self.annotation(AnnotationKind::TtlExpression, WHOLE)
    }

    /// Returns the table as a copy has it under cluster version 8, which lacks [`crate::job_pause`]: paused. `None` if
    /// it has neither an expression nor a [`PAUSE`] of its own, which would override that of an ancestor.
    pub fn with_ttl_paused(&self) -> Option<TableDescriptor> {
        let has_pause = self.annotations(AnnotationKind::Parameters, WHOLE).any(is_pause);
        (has_pause || self.ttl_expression().is_some()).then(|| self.with_own_ttl_pause())
    }

    /// Returns the table with a [`PAUSE`] of its own, which also stops a TTL that it inherits.
    pub fn with_own_ttl_pause(&self) -> TableDescriptor {
        let others = self.annotations(AnnotationKind::Parameters, WHOLE).filter(|pair| !is_pause(pair));
        let parameters = Vec::from_iter(others.map(str::to_owned).chain([format!("{PAUSE}=true")]));
        let mut table = self.clone();
        table.annotate_list(AnnotationKind::Parameters, WHOLE, &parameters);
        table
    }
}

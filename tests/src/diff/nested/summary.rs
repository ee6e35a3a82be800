//! The counts of a run of nested statements.

use std::{collections::BTreeMap, fmt, time::Duration};

use super::backends::Backend;
use crate::diff::answer::Class;

/// What a run has compared and found.
#[derive(Default)]
pub struct Summary {
    /// The number of statements that the reference has answered, and that were compared.
    pub statements: u64,
    /// The number of compared statements without a row. They test little.
    pub empty_results: u64,
    /// The number of queries whose columnar plan was examined. They are a sample, because EXPLAIN costs as much as a run.
    pub sampled_plans: u64,
    /// The number of sampled plans that the columnar engine runs as a whole. It runs parts of the others.
    pub columnar_plans: u64,
    /// The reports of wrong rows and of unexpected errors.
    pub failures: Vec<String>,
    /// The number of statements that the reference has refused, for each message.
    pub refusals: BTreeMap<String, u64>,
    /// The number of differences of each backend and class.
    pub(super) differences: BTreeMap<(Backend, Class), u64>,
    /// The time that each backend took for the statements, without shrinking.
    pub(super) times: BTreeMap<Backend, Duration>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percentage = |part: u64, whole: u64| 100 * part / whole.max(1);
        let empty_share = percentage(self.empty_results, self.statements);
        writeln!(f, "{} statements, {empty_share} % without a row, {} failures", self.statements, self.failures.len())?;

        if self.sampled_plans > 0 {
            let share = percentage(self.columnar_plans, self.sampled_plans);
            writeln!(f, "the columnar engine runs {share} % of {} sampled queries as a whole", self.sampled_plans)?;
        }
        for (backend, time) in &self.times {
            writeln!(f, "{:6.0} s on {backend}", time.as_secs_f64())?;
        }

        for (message, count) in &self.refusals {
            writeln!(f, "{count:6} refused by the reference: {message}")?;
        }
        for ((backend, class), count) in &self.differences {
            writeln!(f, "{count:6} {backend}: {class}")?;
        }
        Ok(())
    }
}

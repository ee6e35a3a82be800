//! The report of a TPC-C run: tpmC, errors, and the latencies of transactions and statements.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Map, Value, json};

use super::{input::TransactionKind, transactions::Completion};
use crate::output::{Output, Table};

/// The histogram rounds each latency down to this many significant bits. That keeps it small, and makes a percentile at
/// most 1.6 % too low.
const SIGNIFICANT_BITS: u32 = 7;
const COLUMNS: [&str; 7] = ["name", "count", "mean_ms", "p50_ms", "p90_ms", "p99_ms", "max_ms"];

/// A histogram of latencies, in microseconds.
#[derive(Default)]
struct Histogram {
    /// The number of latencies in each bucket, keyed by the bucket's lower bound.
    buckets: BTreeMap<u64, u64>,
    count: u64,
    sum: u64,
    max: u64,
}

impl Histogram {
    fn add(&mut self, latency: Duration) {
        let micros = latency.as_micros() as u64;
        let dropped = (u64::BITS - micros.leading_zeros()).saturating_sub(SIGNIFICANT_BITS);
        *self.buckets.entry(micros >> dropped << dropped).or_default() += 1;
        self.count += 1;
        self.sum += micros;
        self.max = self.max.max(micros);
    }

    /// Returns a percentile in microseconds, by the nearest-rank method.
    fn percentile(&self, percent: u64) -> u64 {
        let rank = (self.count * percent).div_ceil(100);
        let mut seen = 0;
        let bucket = self.buckets.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        });
        bucket.map_or(0, |(micros, _)| *micros)
    }

    /// Returns the report row of this histogram, with one value for each of `COLUMNS`.
    fn row(&self, name: &str) -> Vec<Value> {
        let micros =
            [self.sum / self.count.max(1), self.percentile(50), self.percentile(90), self.percentile(99), self.max];
        [json!(name), json!(self.count)]
            .into_iter()
            .chain(micros.map(|micros| json!(micros as f64 / 1_000.0)))
            .collect()
    }
}

/// The combined statistics of all terminals. Points in time are values of `Driver::elapsed`.
#[derive(Default)]
pub(super) struct Report {
    started_at: Duration,
    transactions: BTreeMap<TransactionKind, Histogram>,
    statements: BTreeMap<&'static str, Histogram>,
    errors: BTreeMap<String, u64>,
    rollbacks: u64,
    /// The number of transaction attempts that failed without committing, and were retried.
    pub(super) retries: u64,
    /// Transactions whose answer to COMMIT was lost.
    pub(super) unknown_commits: u64,
    last_completion: Duration,
    longest_pause: Duration,
}

impl Report {
    pub(super) fn new(began: Duration) -> Report {
        Report { started_at: began, last_completion: began, ..Report::default() }
    }

    pub(super) fn record_transaction(
        &mut self,
        kind: TransactionKind,
        completion: Completion,
        began: Duration,
        ended: Duration,
    ) {
        self.transactions.entry(kind).or_default().add(ended - began);
        self.rollbacks += u64::from(completion == Completion::Rollback);
        self.longest_pause = self.longest_pause.max(ended.saturating_sub(self.last_completion));
        self.last_completion = ended;
    }

    pub(super) fn record_statement(&mut self, name: &'static str, latency: Duration) {
        self.statements.entry(name).or_default().add(latency);
    }

    pub(super) fn record_error(&mut self, description: String) {
        *self.errors.entry(description).or_default() += 1;
    }

    /// Returns the number of completed transactions of all kinds, including rolled-back New-Orders.
    pub(super) fn completed_total(&self) -> u64 {
        self.transactions.values().map(|histogram| histogram.count).sum()
    }

    /// Returns the number of New-Orders, including rolled-back ones, which tpmC also counts (clause 5.4.2).
    fn new_order_count(&self) -> u64 {
        self.transactions.get(&TransactionKind::NewOrder).map_or(0, |histogram| histogram.count)
    }

    pub(super) fn committed_orders(&self) -> u64 {
        self.new_order_count() - self.rollbacks
    }

    /// Formats the report of a TPC-C run that ended at `now`. The text ends with a newline.
    pub(super) fn render(&self, now: Duration, output: Output, with_statements: bool) -> String {
        let seconds = (now - self.started_at).as_secs_f64();
        let tpmc = self.new_order_count() as f64 * 60.0 / seconds;
        let pause = self.longest_pause.max(now.saturating_sub(self.last_completion)).as_secs_f64();
        let transactions = self.transactions.iter().map(|(kind, histogram)| histogram.row(kind.name()));
        let statements = self.statements.iter().map(|(name, histogram)| histogram.row(name));
        let completed = self.completed_total();
        let Report { rollbacks, retries, unknown_commits: unknown, .. } = self;

        if output == Output::Json {
            let object = |row: Vec<Value>| COLUMNS.map(String::from).into_iter().zip(row).collect::<Map<_, _>>();
            let report = json!({
                "tpmc": tpmc, "seconds": seconds, "completed": completed, "rollbacks": rollbacks, "retries": retries,
                "unknown": unknown, "longest_pause_seconds": pause, "errors": self.errors,
                "transactions": transactions.map(object).collect::<Vec<_>>(),
                "statements": statements.map(object).collect::<Vec<_>>(),
            });
            return format!("{report:#}\n");
        }

        let mut table = Table::new(&COLUMNS);
        for row in transactions.chain(statements.filter(|_| with_statements)) {
            table.row(row);
        }

        let errors: Vec<_> = self.errors.iter().map(|(message, count)| format!("  {count} × {message}\n")).collect();
        format!(
            "{}{tpmc:.0} tpmC: {completed} transactions in {seconds:.1} s, {rollbacks} of them rolled back as planned; \
             {retries} retries, {unknown} unknown; longest pause {pause:.2} s\n{}",
            table.render(output),
            errors.concat()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tpmc_counts_new_orders_with_their_rollbacks() {
        let began = Duration::from_secs(5);
        let mut report = Report::new(began);
        for ms in 1..=100 {
            let completion = if ms == 1 { Completion::Rollback } else { Completion::Commit };
            report.record_transaction(TransactionKind::NewOrder, completion, began, began + Duration::from_millis(ms));
        }
        report.record_transaction(TransactionKind::Payment, Completion::Commit, began, began + Duration::from_secs(1));

        let json: Value = serde_json::from_str(&report.render(Duration::from_secs(35), Output::Json, false)).unwrap();
        assert_eq!((&json["tpmc"], &json["longest_pause_seconds"]), (&json!(200.0), &json!(29.0)));
        assert_eq!(report.committed_orders(), 99);
        for (column, exact) in
            [("mean_ms", 50.5), ("p50_ms", 50.0), ("p90_ms", 90.0), ("p99_ms", 99.0), ("max_ms", 100.0)]
        {
            let reported = json["transactions"][0][column].as_f64().unwrap();
            assert!((exact * 0.984..=exact).contains(&reported), "{column}: {reported}");
        }
    }
}

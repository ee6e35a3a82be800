//! Records the sessions' transactions as they finish: in the history file, in memory, and in counters.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io::{LineWriter, Write},
    path::Path,
    time::Duration,
};

use anyhow::Context;
use isolation_checker::{Header, History, Outcome, Transaction};
use parking_lot::Mutex;

/// Running counts of a workload's outcomes and errors.
#[derive(Clone, Debug, Default)]
pub(super) struct OutcomeCounts {
    pub(super) committed: u64,
    failed: u64,
    unknown: u64,
    /// Error counts by description: a SQLSTATE with its message, or a connection failure.
    errors: BTreeMap<String, u64>,
    first_ns: Option<u64>,
    last_ns: u64,
    pause_ns: u64,
}

impl OutcomeCounts {
    fn add(&mut self, transaction: &Transaction) {
        let at = transaction.returned_ns;
        let first = *self.first_ns.get_or_insert(transaction.invoked_ns);
        match transaction.outcome {
            Outcome::Fail => self.failed += 1,
            Outcome::Unknown => self.unknown += 1,
            Outcome::Ok => {
                self.committed += 1;
                self.pause_ns = self.pause_ns.max(at.saturating_sub(self.last_ns.max(first)));
                self.last_ns = self.last_ns.max(at);
            }
        }
    }
}

impl fmt::Display for OutcomeCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |ns: u64| Duration::from_nanos(ns).as_secs_f64();
        let ran = seconds(self.last_ns.saturating_sub(self.first_ns.unwrap_or(0)));
        let per_second = if ran > 0.0 { self.committed as f64 / ran } else { 0.0 };
        write!(
            f,
            "{} transactions in {ran:.1} s ({per_second:.0} a second), {} failed, {} unknown; longest pause {:.2} s",
            self.committed,
            self.failed,
            self.unknown,
            seconds(self.pause_ns)
        )?;

        for (message, count) in &self.errors {
            write!(f, "\n  {count} × {message}")?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct RecorderState {
    file: Option<LineWriter<File>>,
    write_error: Option<std::io::Error>,
    transactions: Option<Vec<Transaction>>,
    counts: OutcomeCounts,
}

/// The history of a run while it is being recorded.
pub(super) struct HistoryRecorder {
    header: Header,
    state: Mutex<RecorderState>,
}

impl HistoryRecorder {
    /// Starts recording. The file is created immediately, so that an unwritable path fails before the run starts.
    pub(super) fn start(header: Header, path: Option<&Path>, keep: bool) -> anyhow::Result<HistoryRecorder> {
        let create = |path: &Path| -> anyhow::Result<LineWriter<File>> {
            let mut file = LineWriter::new(File::create(path)?);
            writeln!(file, "{}", header.line())?;
            Ok(file)
        };
        let file = path.map(|p| create(p).with_context(|| format!("writing {}", p.display()))).transpose()?;

        let state = RecorderState { file, transactions: keep.then(Vec::new), ..RecorderState::default() };
        Ok(HistoryRecorder { header, state: Mutex::new(state) })
    }

    /// Records a finished transaction.
    pub(super) fn add(&self, transaction: Transaction) {
        let open = &mut *self.state.lock();
        open.counts.add(&transaction);
        if let Some(file) = &mut open.file
            && let Err(error) = writeln!(file, "{}", transaction.line())
        {
            open.write_error.get_or_insert(error);
        }
        if let Some(transactions) = &mut open.transactions {
            transactions.push(transaction.clone());
        }
    }

    /// Counts one occurrence of the error with the description `description`.
    pub(super) fn count_error(&self, description: &str) {
        *self.state.lock().counts.errors.entry(description.to_owned()).or_default() += 1;
    }

    /// Returns the counts so far.
    pub(super) fn counts(&self) -> OutcomeCounts {
        self.state.lock().counts.clone()
    }

    /// Flushes the file, and returns the history if it was kept in memory.
    pub(super) fn finish(self) -> anyhow::Result<Option<History>> {
        let open = self.state.into_inner();
        if let Some(mut file) = open.file {
            file.flush().context("writing the history")?;
        }
        if let Some(error) = open.write_error {
            return Err(error).context("writing the history");
        }
        Ok(open.transactions.map(|transactions| History { header: self.header, transactions }))
    }
}

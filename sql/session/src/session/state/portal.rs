//! A portal: a prepared statement with its parameters, and how far it has run.

use std::{
    collections::VecDeque,
    sync::{Arc, LazyLock},
};

use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::{Datum, Format},
};
use copy_format::RowWriter;
use executor::plan_cache::CachedPlan;
use interchange::{Encoder, FileWriter};
use kv::critical_path::PathMark;
use memory::KeptMemory;

use super::prepared_statement::PreparedStatement;
use crate::{
    field::Field,
    keyplan::{
        KeyPlan,
        by_index::IndexRead,
        run::{RangeScan, Rows},
    },
    plan::StatementPlan,
    session::{
        protocol::step::{CopyFormat, RowBatch, RowShape, Step},
        query::running::ExecutorRowSource,
    },
};

/// The options of DECLARE or OPEN.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorOptions {
    /// `Some(true)` for SCROLL, `Some(false)` for NO SCROLL, and `None` if neither was given.
    pub scroll: Option<bool>,
    pub is_binary: bool,
    /// Whether a PL/pgSQL FOR loop is reading the cursor, which therefore cannot be closed.
    pub is_pinned: bool,
}

/// A portal: a prepared statement with bound parameter values, and the state of its execution.
pub(crate) struct Portal {
    pub prepared: Arc<PreparedStatement>,
    pub plan: Arc<StatementPlan>,
    pub params: Vec<Datum>,
    pub formats: Vec<Format>,
    pub result_form: PortalResultDelivery,
    /// The options of DECLARE or OPEN; `None` if the portal is not a cursor.
    pub cursor: Option<CursorOptions>,
    pub progress: PortalState,
    pub hold: CursorHoldState,
    /// Whether the client fetches the result in parts, by FETCH or with a row limit. Rows must then not be computed
    /// ahead.
    pub is_paged: bool,
    /// Whether the portal is started at Bind rather than at its first Execute. It must then use the executor, because a
    /// key plan (direct key accesses) would already read and lock its rows at Bind.
    pub starts_at_bind: bool,
    /// Whether the query has begun to compute rows. If it fails after that, the simple protocol still sends
    /// RowDescription before the error.
    pub is_streaming: bool,
    pub rule_rows: RuleActionRowsDestination,
    /// For a resumed portal, the number of rows that the current Execute has sent. `None` until the portal is resumed.
    pub resumed_rows: Option<u64>,
    /// The measurement of the statement; `None` unless `pg_stat_statements` is collecting statistics.
    pub counted_run: Option<StatementStatsRecorder>,
    /// The number of savepoints that existed when the portal started. ROLLBACK TO any of them closes the portal.
    pub savepoints: usize,
    /// The unnamed portal counts only if it has long parameters, and only until it runs.
    pub memory: KeptMemory,
}

/// What the consumer of a portal does with its result.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum PortalResultDelivery {
    /// It reads single values.
    Rows,
    /// It calls [`RowBatch::to_arrow`], so the columnar engine's batches need not become rows.
    Batches,
    /// It exports the result, as this serialised [`interchange::ExportSpec`] says. Any batches that come from the
    /// columnar engine list the files that the engine has written.
    Files(bytes::Bytes),
}

/// What becomes of the rows of a SELECT among the actions of rules.
#[derive(Clone)]
pub(crate) enum RuleActionRowsDestination {
    /// They are dropped, because the extended protocol has described the result before the rules were applied.
    Discarded,
    /// The client gets them, if there is such a SELECT.
    Requested,
    /// The running statement returns them, with these columns.
    Returned(Arc<[Field]>),
}

/// The WITH HOLD state of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CursorHoldState {
    /// The cursor was not declared WITH HOLD, so it ends with its transaction.
    No,
    /// The cursor was declared WITH HOLD, and its transaction is still open.
    Declared,
    /// The cursor's remaining rows are stored, and its transaction is about to commit.
    Stored,
    /// The cursor's remaining rows are stored, and it has outlived its transaction.
    Held,
}

pub(crate) enum PortalState {
    New,
    Running(Box<RunningStatement>),
    /// The statement has completed. Another Execute repeats this command tag.
    Done(String),
    /// The statement has failed.
    Failed,
}

impl Portal {
    /// Creates a portal that has not started, with results in text format.
    pub(crate) fn new(prepared: Arc<PreparedStatement>, params: Vec<Datum>) -> Self {
        Portal {
            plan: Arc::clone(&prepared.plan),
            rule_rows: if prepared.simple {
                RuleActionRowsDestination::Requested
            } else {
                RuleActionRowsDestination::Discarded
            },
            prepared,
            params,
            formats: Vec::new(),
            result_form: PortalResultDelivery::Rows,
            cursor: None,
            progress: PortalState::New,
            hold: CursorHoldState::No,
            is_paged: false,
            starts_at_bind: false,
            is_streaming: false,
            resumed_rows: None,
            counted_run: None,
            savepoints: 0,
            memory: KeptMemory::default(),
        }
    }

    /// Asks for the result as [`PortalResultDelivery::Batches`]. The binary format keeps values independent of settings.
    pub(crate) fn request_columnar_batches(&mut self) {
        self.result_form = PortalResultDelivery::Batches;
        self.formats = vec![Format::Binary];
    }

    /// Returns whether the portal's running query may lock rows before they are fetched.
    pub(crate) fn may_lock_unfetched_rows(&self) -> bool {
        let PortalState::Running(running) = &self.progress else { return false };
        let RowSource::Query(source) = &running.row_source else { return false };
        self.plan.locks_rows() && source.running.as_ref().is_some_and(|query| query.executor.plan().may_lock_ahead())
    }

    /// Returns the portal's row source, if it has started in the executor.
    pub(crate) fn executor_row_source(&mut self) -> Option<&mut ExecutorRowSource> {
        let PortalState::Running(running) = &mut self.progress else { return None };
        if let RowSource::Query(rows) = &mut running.row_source { Some(rows) } else { None }
    }

    /// Returns whether the portal is a cursor that can go back.
    pub(crate) fn is_scrollable(&self) -> bool {
        let PortalState::Running(running) = &self.progress else { return false };
        matches!(&running.row_source, RowSource::Query(source) if source.rows.is_scrollable())
    }

    /// Adjusts the command tag of a resumed portal: as in PostgreSQL, it counts only the rows of the last Execute.
    pub(crate) fn adjust_tag_row_count(&mut self, step: &mut Step) {
        match (step, &mut self.resumed_rows) {
            (Step::Rows(batch), Some(rows)) => *rows += batch.len() as u64,
            (Step::Done(tag), Some(rows)) if tag.ends_with(|last: char| last.is_ascii_digit()) => {
                *tag = format!("{}{rows}", tag.trim_end_matches(|last: char| last.is_ascii_digit()));
            }
            _ => {}
        }
    }

    /// Fails with 55000 if the portal's query has failed, or if its statement returns no rows and has already run.
    pub(crate) fn check_runnable(&self, name: &str) -> SqlResult<()> {
        let has_ended = match &self.progress {
            PortalState::Done(tag) => self.plan.fields.is_none() && !tag.is_empty(),
            other => matches!(other, PortalState::Failed),
        };
        if has_ended {
            sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "portal \"{name}\" cannot be run");
        }
        Ok(())
    }

    /// The result's columns with the formats the client asked for.
    pub(crate) fn result_fields(&self) -> Option<Arc<[Field]>> {
        let fields = match &self.rule_rows {
            RuleActionRowsDestination::Returned(fields) => fields,
            RuleActionRowsDestination::Discarded | RuleActionRowsDestination::Requested => self.plan.fields.as_ref()?,
        };
        if self.formats.iter().all(|format| *format == Format::Text) {
            return Some(Arc::clone(fields));
        }

        let field = |(index, field): (usize, &Field)| {
            let format = match self.formats.as_slice() {
                [one] => *one,
                formats => formats.get(index).copied().unwrap_or_default(),
            };
            Field { format, ..field.clone() }
        };
        Some(fields.iter().enumerate().map(field).collect())
    }
}

/// Where a running statement's rows come from.
pub(crate) enum RowSource {
    Nothing,
    Range(Box<RangeScan>),
    Index(Box<IndexRead>),
    Query(Box<ExecutorRowSource>),
    CopyOut(Box<CopyOut>),
    /// The client sends rows.
    CopyIn,
    /// The rows of a FETCH: the cursor's name, and the number of rows still to read (negative for a backward FETCH).
    Cursor {
        name: String,
        left: i64,
    },
}

/// The command tag for CommandComplete.
pub(crate) enum CommandTag {
    /// The tag `SELECT n`, where n is the number of rows sent.
    Select,
    /// The tag `FETCH n`, where n is the number of rows sent.
    Fetch,
    Fixed(String),
    /// No tag: the statement is empty, and the client gets EmptyQueryResponse.
    Empty,
}

/// A statement that has started.
pub struct RunningStatement {
    pub(crate) row_shape: Arc<RowShape>,
    pub(crate) ready_batches: VecDeque<RowBatch>,
    pub(crate) row_source: RowSource,
    /// `row_source` has no more rows for this statement.
    pub(crate) is_drained: bool,
    pub(crate) tag: CommandTag,
    pub(crate) sent_row_count: u64,
    /// Whether the statement is a transaction of its own, which ends when the statement does.
    pub(crate) is_autocommit: bool,
}

impl RunningStatement {
    /// Creates a completed statement without rows, with this command tag.
    pub(crate) fn new_completed(tag: impl Into<String>) -> Self {
        Self::with_tag(CommandTag::Fixed(tag.into()))
    }

    pub(crate) fn with_tag(tag: CommandTag) -> Self {
        static NO_COLUMNS: LazyLock<Arc<RowShape>> =
            LazyLock::new(|| Arc::new(RowShape { types: Vec::new(), settings: Default::default() }));
        RunningStatement::new(Arc::clone(&NO_COLUMNS), tag)
    }

    pub(crate) fn new(shape: Arc<RowShape>, tag: CommandTag) -> Self {
        RunningStatement {
            row_shape: shape,
            ready_batches: VecDeque::new(),
            row_source: RowSource::Nothing,
            is_drained: false,
            tag,
            sent_row_count: 0,
            is_autocommit: false,
        }
    }

    /// Returns whether the statement still has rows to read from its tables.
    pub(crate) fn is_still_reading_tables(&self) -> bool {
        match &self.row_source {
            RowSource::Query(rows) => rows.running.is_some(),
            source => !matches!(source, RowSource::Nothing),
        }
    }

    /// Returns the number of rows that a completed INSERT has written, taken from its command tag.
    pub(crate) fn inserted_row_count(&self) -> SqlResult<u64> {
        let count = match &self.tag {
            CommandTag::Fixed(tag) => tag.strip_prefix("INSERT 0 ").and_then(|count| count.parse().ok()),
            _ => None,
        };
        count.ok_or_else(|| SqlError::internal("an INSERT without a count"))
    }

    /// Returns the text of CommandComplete; `None` for an empty query.
    pub(crate) fn command_tag_text(&self) -> Option<String> {
        match &self.tag {
            CommandTag::Select => Some(["SELECT ", itoa::Buffer::new().format(self.sent_row_count)].concat()),
            CommandTag::Fetch => Some(format!("FETCH {}", self.sent_row_count)),
            CommandTag::Fixed(tag) => Some(tag.clone()),
            CommandTag::Empty => None,
        }
    }
}

/// Returns error 34000 for an unknown portal.
pub(crate) fn no_portal_error(name: &str) -> SqlError {
    sql_error!(INVALID_CURSOR_NAME, "portal \"{name}\" does not exist")
}

/// Creates a statement that has run to its end, with all its result `rows` ready for the client.
pub(crate) fn completed_statement_with_rows(shape: Arc<RowShape>, rows: Rows, tag: CommandTag) -> RunningStatement {
    let mut running = RunningStatement::new(Arc::clone(&shape), tag);
    let count = match (shape.types.len(), &running.tag) {
        // A SELECT without columns still returns its rows.
        (0, CommandTag::Select) => rows.count,
        (0, _) => 0,
        (width, _) => rows.datums.len() / width,
    };
    if count > 0 {
        running.ready_batches = VecDeque::from([RowBatch::from_datums(shape, count, rows.datums)]);
    }
    running
}

/// A run of a statement that is being measured.
pub(crate) struct StatementStatsRecorder {
    pub measured_statement: Arc<PreparedStatement>,
    pub statement_start_time: kv::Instant,
    /// The mark from which the run's round trips are counted.
    pub round_trip_baseline: PathMark,
    pub measurement: kv::waits::Measurement,
    pub rows_read_before: u64,
    pub executed_plan: Option<ExecutedPlan>,
}

pub(crate) enum ExecutedPlan {
    Key(Arc<KeyPlan>),
    Executor(Arc<CachedPlan>),
}

/// The state of a running COPY … TO STDOUT.
pub struct CopyOut {
    pub query_portal: Portal,
    pub writer: CopyOutWriter,
    pub format: CopyFormat,
    pub stage: CopyOutStage,
    pub row_count: u64,
}

pub(crate) enum CopyOutWriter {
    Rows(Box<RowWriter>),
    /// The file's writer is `None` after its end.
    Parquet(Box<Encoder>, Option<Box<FileWriter>>),
}

/// The protocol response that a COPY TO sends next.
pub(crate) enum CopyOutStage {
    Response,
    Rows,
    End,
    Tag,
}

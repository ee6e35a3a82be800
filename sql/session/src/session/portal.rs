//! Prepared statements and portals.

use std::{
    collections::VecDeque,
    sync::{Arc, LazyLock},
};

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, Format, PgType},
};

use super::{
    copy::CopyOut,
    own::OwnStatement,
    query_portal::QueryRows,
    step::{RowBatch, RowShape, Step},
    tables::Named,
};
use crate::{
    field::Field,
    keyplan::{by_index::IndexRead, run::RangeScan},
    plan::{Analysis, StatementPlan},
    statement::Command,
};

/// Most prepared statements and most portals of a session.
pub(super) const MAX_NAMED: usize = 10_000;

/// A prepared statement.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    pub sql: String,
    pub command: Command,
    /// As the client declared them.
    pub declared: Vec<PgType>,
    pub plan: Arc<StatementPlan>,
    /// `None` for a statement that was not analysed, and after DISCARD PLANS.
    pub analysis: Option<Arc<Analysis>>,
    /// Found by its shape in the simple protocol: `command` says nothing.
    pub unparsed: bool,
    /// Of the simple protocol: the client is told of its columns when it runs, and they may be others by then.
    pub simple: bool,
    /// How it got its name, if it has one.
    pub named: Option<Named>,
    /// What runs for [`crate::plan::PlanKind::Utility`].
    pub utility: Option<Arc<dyn OwnStatement>>,
}

impl Prepared {
    /// One without a name and without a parse tree.
    pub(super) fn new(sql: String, plan: Arc<StatementPlan>) -> Self {
        let (command, declared) = (Command::Empty, Vec::new());
        Prepared {
            sql,
            command,
            declared,
            plan,
            analysis: None,
            unparsed: false,
            simple: false,
            named: None,
            utility: None,
        }
    }
}

/// The options of DECLARE or OPEN.
#[derive(Clone, Copy, Debug)]
pub(super) struct CursorOptions {
    /// SCROLL or NO SCROLL.
    pub scroll: Option<bool>,
    pub is_binary: bool,
    /// A FOR loop of PL/pgSQL reads it.
    pub is_pinned: bool,
}

/// A statement with its parameters.
pub(super) struct Portal {
    pub prepared: Arc<Prepared>,
    pub plan: Arc<StatementPlan>,
    pub params: Vec<Datum>,
    pub formats: Vec<Format>,
    /// `None` for a portal of the protocol.
    pub cursor: Option<CursorOptions>,
    pub progress: Progress,
    pub hold: Hold,
    /// Its rows are asked for in parts, so none is computed ahead.
    pub is_paged: bool,
    /// It starts before its first Execute. A key plan would read, lock and fail at that start, so the executor runs it.
    pub starts_at_bind: bool,
    /// Its query has begun to compute rows. From then on, the simple protocol describes the result even before an error.
    pub is_streaming: bool,
    /// From its second Execute on: the rows that the current one has sent.
    pub resumed_rows: Option<u64>,
    /// When the statement started, if statements are counted.
    pub started: Option<kv::Instant>,
    /// How many of the transaction's savepoints are older than the portal. ROLLBACK TO one of those closes it.
    pub savepoints: usize,
}

/// WITH HOLD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// It ends with its transaction.
    No,
    /// It stays when its transaction commits.
    Wanted,
    /// All its rows are kept, and its transaction is about to commit.
    Stored,
    /// Its transaction has ended, and all its rows are kept.
    Done,
}

pub(super) enum Progress {
    New,
    Running(Box<Running>),
    /// It has given all it had; the tag is given again.
    Done(String),
    /// An error has ended its query.
    Failed,
}

impl Portal {
    /// One that has not started, with its result in text.
    pub(super) fn new(prepared: Arc<Prepared>, params: Vec<Datum>) -> Self {
        Portal {
            plan: Arc::clone(&prepared.plan),
            prepared,
            params,
            formats: Vec::new(),
            cursor: None,
            progress: Progress::New,

            hold: Hold::No,
            is_paged: false,
            starts_at_bind: false,
            is_streaming: false,
            resumed_rows: None,
            started: None,
            savepoints: 0,
        }
    }
    /// Whether it has yet to read rows of a table with one of these storage ids.
    pub(super) fn still_reads(&self, storage_ids: &[u32], catalog: &CatalogSnapshot) -> bool {
        let is_reading = matches!(&self.progress, Progress::Running(running) if running.is_reading());
        let mut tables = self.plan.tables.iter().filter_map(|(id, _)| catalog.by_id(*id));
        is_reading && tables.any(|table| storage_ids.contains(&table.storage_id))
    }
    /// Its rows, if it has started in the executor.
    pub(super) fn query_rows(&mut self) -> Option<&mut QueryRows> {
        let Progress::Running(running) = &mut self.progress else { return None };
        if let Source::Query(rows) = &mut running.source { Some(rows) } else { None }
    }

    /// As in PostgreSQL, the tag of a result in parts counts only the rows of the last Execute.
    pub(super) fn count_resumed(&mut self, step: &mut Step) {
        match (step, &mut self.resumed_rows) {
            (Step::Rows(batch), Some(rows)) => *rows += batch.len() as u64,
            (Step::Done(tag), Some(rows)) if tag.ends_with(|last: char| last.is_ascii_digit()) => {
                *tag = format!("{}{rows}", tag.trim_end_matches(|last: char| last.is_ascii_digit()));
            }
            _ => {}
        }
    }

    /// 55000 after an error of its query, and after the end of a statement that returns no rows.
    pub(super) fn check_runnable(&self, name: &str) -> SqlResult<()> {
        let has_ended = match &self.progress {
            Progress::Done(tag) => self.plan.fields.is_none() && !tag.is_empty(),
            other => matches!(other, Progress::Failed),
        };
        if has_ended {
            let message = format!("portal \"{name}\" cannot be run");
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Ok(())
    }

    /// The result's columns with the formats the client asked for.
    pub(super) fn fields(&self) -> Option<Arc<[Field]>> {
        let fields = self.plan.fields.as_ref()?;
        if self.formats.iter().all(|format| *format == Format::Text) {
            return Some(Arc::clone(fields));
        }
        let field = |(at, field): (usize, &Field)| {
            let format = match self.formats.as_slice() {
                [one] => *one,
                each => each.get(at).copied().unwrap_or_default(),
            };
            Field { format, ..field.clone() }
        };
        Some(fields.iter().enumerate().map(field).collect())
    }
}

/// Where a running statement's rows come from.
pub(super) enum Source {
    Nothing,
    Range(Box<RangeScan>),
    Index(Box<IndexRead>),
    Query(Box<QueryRows>),
    CopyOut(Box<CopyOut>),
    /// The client sends rows.
    CopyIn,
    /// FETCH: the portal of that name, and how many of its rows are still wanted; negative for a backward FETCH.
    Cursor {
        name: String,
        left: i64,
    },
}

/// What CommandComplete will say.
pub(super) enum Tag {
    /// SELECT and the rows that were sent.
    Select,
    /// The same for FETCH.
    Fetch,
    Fixed(String),
    /// EmptyQueryResponse.
    Empty,
}

/// A statement that has started.
pub struct Running {
    pub(super) shape: Arc<RowShape>,
    pub(super) ready: VecDeque<RowBatch>,
    pub(super) source: Source,
    /// `source` has no more rows for this statement.
    pub(super) is_drained: bool,
    pub(super) tag: Tag,
    pub(super) sent: u64,
    /// The transaction ends with the statement.
    pub(super) single: bool,
}

impl Running {
    /// One that gives no rows.
    pub(super) fn done(tag: impl Into<String>) -> Self {
        Self::with_tag(Tag::Fixed(tag.into()))
    }
    pub(super) fn with_tag(tag: Tag) -> Self {
        static NO_COLUMNS: LazyLock<Arc<RowShape>> =
            LazyLock::new(|| Arc::new(RowShape { types: Vec::new(), settings: Default::default() }));
        Running::new(Arc::clone(&NO_COLUMNS), tag)
    }

    pub(super) fn new(shape: Arc<RowShape>, tag: Tag) -> Self {
        Running {
            shape,
            ready: VecDeque::new(),
            source: Source::Nothing,
            is_drained: false,
            tag,
            sent: 0,
            single: false,
        }
    }
    /// It has yet to read from its tables.
    pub(super) fn is_reading(&self) -> bool {
        match &self.source {
            Source::Query(rows) => rows.running.is_some(),
            source => !matches!(source, Source::Nothing),
        }
    }

    /// How many rows an INSERT has written.
    pub(super) fn inserted(&self) -> SqlResult<u64> {
        let count = match &self.tag {
            Tag::Fixed(tag) => tag.strip_prefix("INSERT 0 ").and_then(|count| count.parse().ok()),
            _ => None,
        };
        count.ok_or_else(|| SqlError::internal("an INSERT without a count"))
    }
    /// What CommandComplete says.
    pub(super) fn tag(&self) -> Option<String> {
        match &self.tag {
            Tag::Select => Some(["SELECT ", itoa::Buffer::new().format(self.sent)].concat()),
            Tag::Fetch => Some(format!("FETCH {}", self.sent)),
            Tag::Fixed(tag) => Some(tag.clone()),
            Tag::Empty => None,
        }
    }
}

/// 26000.
pub(super) fn no_statement(name: &str) -> SqlError {
    let message = if name.is_empty() {
        "unnamed prepared statement does not exist".to_owned()
    } else {
        format!("prepared statement \"{name}\" does not exist")
    };
    SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}

/// 34000.
pub(super) fn no_portal(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}

/// 53400 when a session has too many of something.
pub(super) fn check_count(count: usize, what: &str) -> SqlResult<()> {
    if count < MAX_NAMED {
        return Ok(());
    }
    Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, format!("a session has at most {MAX_NAMED} {what}"))
        .with_hint("Close those that are not used any more."))
}

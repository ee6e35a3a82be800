//! COPY in a session.
//!
//! COPY TO runs its query in a portal of its own and writes the rows. COPY FROM has five ways to store rows:
//!
//! | table | how rows are stored |
//! | --- | --- |
//! | created in this transaction | committed immediately, in batches |
//! | a view; with partitions, triggers or generated columns; or with WHERE or DEFAULT | by the executor, see [`CopyInsert`] |
//! | empty, and many rows arrive | by a bulk load, see [`staging`] |
//! | not empty, and many rows arrive | as sorted runs of the transaction, see [`LoadWriter`] |
//! | any other | through the transaction's buffer |

mod copy_insert;
mod copy_target;
mod parquet;
mod skipped_rows;
pub(super) mod staging;
pub(super) mod state;

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, FenceOutcome, Sequence, Table,
    access::SequenceUse,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::quoted,
    role::acl,
    table_locks::Mode,
    types::{Datum, Format},
};
use copy_format::{CopyMessages, CopyStatement, Input, InputLine, NameParser, RowWriter, columns_of, options::Kind};
use futures::future::BoxFuture;
use interchange::FileWriter;
use proto::wire::{JobKind, JobStatus};
use scalar::{Env, Scalar};
use syntax::{Command, check_no_parameters, parse_one};
use table::{
    constraint::{ConstraintEnforcer, EventQueue, RowChange},
    counters::Counter,
    load::{LoadWriter, MIN_LOAD_ROWS},
    write::{ConflictCheck, Target, WriteOptions},
};

use self::{
    copy_target::view_as_table,
    skipped_rows::SkippedRows,
    state::{CopyIn, CopyInSink, CopyInsert, ParquetInput},
};
use super::{
    Session, Step, TransactionAccess,
    protocol::{
        request::ClientRequestInProgress,
        step::{CopyFormat, RowBatch},
    },
    state::{
        CommandTag, CopyOut, CopyOutStage, CopyOutWriter, Portal, PortalState, PreparedStatement, RowSource,
        RunningStatement,
    },
};
use crate::{field::Field, plan::PlanKind};

/// The number of rows that COPY processes in one batch.
const BATCH_ROWS: usize = 1000;
/// COPY FROM stores its parsed rows after this many bytes of input, even if they do not fill a batch.
const BATCH_BYTES: usize = 16 << 20;
/// The statement's text for those who wait for the row locks of COPY FROM.
const STATEMENT_TEXT_SHOWN_TO_WAITERS: &str = "COPY FROM STDIN";

impl CopyOut {
    /// Writes a batch, or for `None` the end of the data. Returns the messages that are complete.
    fn encode_batch(&mut self, batch: Option<&RowBatch>) -> SqlResult<Option<CopyMessages>> {
        self.row_count += batch.map_or(0, |batch| batch.len() as u64);
        let bytes = match (&mut self.writer, batch) {
            (CopyOutWriter::Rows(writer), Some(batch)) => {
                for row in 0..batch.len() {
                    writer.row(&(0..batch.width()).map(|at| batch.datum(row, at)).collect::<SqlResult<Vec<_>>>()?)?;
                }
                return Ok(writer.take());
            }
            (CopyOutWriter::Rows(writer), None) => {
                writer.finish();
                return Ok(writer.take());
            }
            (CopyOutWriter::Parquet(encoder, Some(file)), Some(batch)) => file.write(&batch.to_arrow(encoder)?)?,
            (CopyOutWriter::Parquet(_, file), _) => file.take().map_or(Ok(Bytes::new()), |file| file.finish())?,
        };
        Ok((!bytes.is_empty()).then(|| CopyMessages::of_bytes(bytes)))
    }

    /// Returns the next protocol response of a COPY TO; `None` after the last one.
    pub(super) fn next_step<'a>(&'a mut self, session: &'a mut Session) -> BoxFuture<'a, SqlResult<Option<Step>>> {
        Box::pin(async move {
            loop {
                match self.stage {
                    CopyOutStage::Response => {
                        self.stage = CopyOutStage::Rows;
                        return Ok(Some(Step::CopyOut(self.format)));
                    }
                    CopyOutStage::Rows => {
                        let mut row_limit = matches!(self.writer, CopyOutWriter::Rows(_)).then_some(BATCH_ROWS as u64);
                        let data = match session.advance_portal(&mut self.query_portal, &mut row_limit).await? {
                            Some(Step::Rows(batch)) => {
                                session.backend.progresses(batch.len(), 0);
                                self.encode_batch(Some(&batch))?
                            }
                            _ => {
                                self.stage = CopyOutStage::End;
                                self.encode_batch(None)?
                            }
                        };

                        if let Some(data) = data {
                            session.backend.progresses(0, data.iter().map(|message| message.len()).sum());
                            return Ok(Some(Step::CopyData(data)));
                        }
                    }
                    CopyOutStage::End => {
                        self.stage = CopyOutStage::Tag;
                        return Ok(Some(Step::CopyEnd));
                    }
                    CopyOutStage::Tag => return Ok(None),
                }
            }
        })
    }
}

impl CopyIn {
    /// Returns CopyInResponse on the first call, and `None` afterwards.
    pub(super) fn take_copy_response(&mut self) -> Option<Step> {
        if std::mem::replace(&mut self.has_sent_copy_response, true) {
            return None;
        }
        Some(Step::CopyIn(CopyFormat { columns: self.input.width() as i16, binary: self.input.is_binary() }))
    }

    /// Returns how many parsed rows COPY FROM collects before storing them. For a bulk load this is usually 1, so that
    /// an error can be attributed to the input line that was just read.
    fn batch_size(&self) -> usize {
        match &self.sink {
            CopyInSink::Bulk(_) if !self.sequence_columns.is_empty() => MIN_LOAD_ROWS,
            CopyInSink::Bulk(LoadWriter::Files(_)) if !self.target.table.checks_new_rows() => 1,
            CopyInSink::Bulk(_) | CopyInSink::Buffer | CopyInSink::Insert(_) | CopyInSink::Refusal(_) => BATCH_ROWS,
            CopyInSink::Undecided => staging::MIN_BULK_LOAD_ROWS,
        }
    }

    /// Parses and stores a chunk in the text, CSV or binary format.
    async fn process_chunk(&mut self, data: Bytes, session: &mut Session) -> SqlResult<()> {
        session.admit_copy_data().await?;
        self.input_bytes_since_flush += data.len();
        self.input.feed(data);
        self.parse_rows(&mut session.transaction()).await
    }

    /// Parses the complete lines that have arrived, and stores their rows whenever a batch is full.
    async fn parse_rows(&mut self, access: &mut TransactionAccess<'_>) -> SqlResult<()> {
        access.backend.cancel.check()?;
        if let CopyInSink::Refusal(error) = &self.sink {
            return Err(error.clone());
        }

        let mut row_count = 0;
        while let Some(line) = self.input.next_row()? {
            match (line, &mut self.sink) {
                (InputLine::Row(row), CopyInSink::Insert(insert)) => {
                    insert.count(&row, &self.format_settings);
                    insert.push(&row).map_err(|error| self.input.in_line(error))?;
                }
                (InputLine::Row(row), _) => {
                    row_count += 1;
                    self.unstored_rows.push(row);
                    self.line_numbers.push(self.input.line_number());
                }
                (InputLine::Rejected { error, notice }, sink) => {
                    access.outbox.notices.extend(self.skipped_rows.add(&error, notice)?);
                    // A skipped line still uses up sequence values, as in PostgreSQL, so note where it was.
                    match sink {
                        CopyInSink::Insert(insert) => insert.push_skipped()?,
                        _ if self.sequence_columns.is_empty() => {}
                        _ => self.skipped_rows.positions.push(self.unstored_rows.len()),
                    }
                }
            }

            if self.unstored_rows.len() + self.skipped_rows.positions.len() >= self.batch_size() {
                self.store_rows(access).await?;
            }
        }

        // Update `pg_stat_progress_copy`.
        match &self.sink {
            CopyInSink::Insert(insert) => access.backend.set_copied_rows(insert.accepted_rows, insert.excluded_rows),
            _ => access.backend.progresses(row_count, 0),
        }

        if self.input_bytes_since_flush > BATCH_BYTES {
            self.store_rows(access).await?;
        }
        Ok(())
    }

    /// Decides whether COPY FROM writes files, runs or the write buffer. Called before any row is stored.
    async fn choose_sink(&mut self, access: &mut TransactionAccess<'_>) -> SqlResult<()> {
        assert_eq!(self.row_count, 0, "the sink is chosen before any row is stored");

        let has_many =
            self.unstored_rows.len() >= staging::MIN_BULK_LOAD_ROWS || self.input_bytes_since_flush > BATCH_BYTES;
        let mut writer = None;
        if has_many || self.unstored_rows.len() >= MIN_LOAD_ROWS {
            let table = &self.target.table;
            let reader = access.reader().await?;
            let txn = reader.txn(table.storage_id);
            let state = access.constraint_state(STATEMENT_TEXT_SHOWN_TO_WAITERS)?;
            // With many rows, check their foreign keys as one join instead of row by row.
            self.pending_constraint_checks.join_parents(&state.spill, self.is_autocommit);
            let files = staging::try_begin_bulk_load(access, table, has_many && self.is_autocommit).await?;
            writer = files.or_else(|| LoadWriter::runs(txn, Target::of(table), &state, self.is_autocommit));
        }

        // A bulk load into an empty table writes to a copy of it under another key prefix.
        if let Some(LoadWriter::Files(files)) = &writer {
            self.target = files.target().clone();
        }
        self.sink = writer.map_or(CopyInSink::Buffer, CopyInSink::Bulk);
        Ok(())
    }

    /// Stores the rows that COPY FROM has parsed so far: by a bulk load, or in the write buffer.
    async fn store_rows(&mut self, access: &mut TransactionAccess<'_>) -> SqlResult<()> {
        if matches!(self.sink, CopyInSink::Undecided) {
            self.choose_sink(access).await?;
        }

        let outcome = self.write_rows_to_sink(access).await;
        self.unstored_rows.clear();
        self.line_numbers.clear();
        self.skipped_rows.positions.clear();
        self.input_bytes_since_flush = 0;
        outcome
    }

    /// Fills in row ids and sequence values, writes the parsed rows to the sink, and queues their constraint checks.
    async fn write_rows_to_sink(&mut self, access: &mut TransactionAccess<'_>) -> SqlResult<()> {
        let is_line_by_line = self.batch_size() == 1 && self.unstored_rows.len() == 1;
        let rows = &mut self.unstored_rows;
        if rows.is_empty() && self.skipped_rows.positions.is_empty() {
            return Ok(());
        }

        self.row_count += rows.len() as u64;
        // A table without a primary key is keyed by a hidden row id.
        if let Some(at) = self.target.table.row_id() {
            let row_ids = access.gateway.row_ids();
            let numbering = async {
                for row in rows.iter_mut() {
                    row[at] = Datum::Int8(row_ids.next().await?);
                }
                SqlResult::Ok(())
            };
            let guard = access.guard();
            guard.wait_for(numbering).await?;
        }
        // Skipped lines use up sequence values too.
        for (at, sequence, cast) in &self.sequence_columns {
            let guard = access.guard();
            let drawing = access.backend.sequences.next(sequence, rows.len() + self.skipped_rows.positions.len());
            let values = guard.wait_for(drawing).await?;
            for (row, value) in rows.iter_mut().zip(self.skipped_rows.without_skipped(values)) {
                row[*at] = cast.eval(&Env::of_row(&[Datum::Int8(value)]))?;
            }
        }

        match &mut self.sink {
            CopyInSink::Bulk(writer) if is_line_by_line => {
                // The parser need not check constraints: the writer does, and its error can name the current line.
                self.input.skip_checks();
                writer.insert(&rows[0], 0, &self.format_settings).await.map_err(|error| match error.sqlstate {
                    SqlState::UNIQUE_VIOLATION => error,
                    _ => self.input.in_line(error),
                })?;
            }
            CopyInSink::Bulk(writer) => {
                let insert = async {
                    for (row, line) in rows.iter().zip(&self.line_numbers) {
                        let Err(error) = writer.insert(row, *line, &self.format_settings).await else { continue };
                        // A duplicate key is found by sorting, so it need not be in this line.
                        let own_line = (error.sqlstate != SqlState::UNIQUE_VIOLATION).then_some(*line);
                        return Err(with_line_context(error, &self.target.table, writer.failed_row().or(own_line)));
                    }
                    Ok(())
                };
                access.guard().run(Box::pin(insert)).await?;
            }
            _ => insert_via_write_buffer(access, &self.target, rows).await?,
        }

        access.transaction.cumulative.counters.wrote(Counter::Inserted, &self.target.table, rows.len() as u64);
        if self.target.table.checks_new_rows() {
            let state = access.constraint_state(STATEMENT_TEXT_SHOWN_TO_WAITERS)?;
            let reader = access.reader().await?;
            let enforcer = ConstraintEnforcer { reader: &reader, state: &state };
            for row in rows.iter() {
                enforcer.queue_row(&mut self.pending_constraint_checks, &self.target.table, RowChange::Insert(row))?;
            }
        }
        Ok(())
    }

    /// Stores the remaining rows after the end of the input, and runs the constraint checks.
    async fn finish(&mut self, session: &mut Session) -> SqlResult<()> {
        if let Some(file) = self.parquet_input.as_mut().and_then(|parquet| parquet.received.take()) {
            self.load_parquet_file(file, &[], session).await?;
        }

        self.input.finish();
        self.parse_rows(&mut session.transaction()).await?;
        self.store_rows(&mut session.transaction()).await?;

        match std::mem::replace(&mut self.sink, CopyInSink::Buffer) {
            CopyInSink::Bulk(mut writer) => {
                let outcome = session.guard().run(writer.finish()).await;
                outcome.map_err(|error| with_line_context(error, &self.target.table, writer.failed_row()))?;
            }
            CopyInSink::Insert(insert) => {
                gateway::thread::enter().await?;
                self.row_count = insert.run(session)?;
            }
            CopyInSink::Undecided | CopyInSink::Buffer | CopyInSink::Refusal(_) => {}
        }

        session.outbox.notices.extend(self.skipped_rows.summary());
        staging::finish_bulk_load(
            &mut session.transaction(),
            &mut self.pending_constraint_checks,
            STATEMENT_TEXT_SHOWN_TO_WAITERS,
        )
        .await
    }
}

impl Session {
    /// Starts a COPY. `single` means that it is alone in its message and outside of a transaction block.
    pub(super) fn start_copy<'a>(
        &'a mut self,
        copy: &'a CopyStatement,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            let copy = &copy.for_client(self.client_encoding());
            let mut running = RunningStatement::with_tag(CommandTag::Fixed("COPY".to_owned()));
            match (&copy.url, copy.what.from) {
                (None, true) => running.row_source = self.begin_copy_from(copy, single).await?,
                (None, false) => running.row_source = RowSource::CopyOut(Box::new(self.begin_copy_to(copy).await?)),
                (Some(url), from) => {
                    // Privileges are checked in the cached catalog, so wait until its lease is valid.
                    self.catalog.held().await?;
                    parquet::check_url_privilege(&self.snapshot(), from)?;
                    let count = if from {
                        self.copy_from_url(copy, url, single).await
                    } else {
                        self.copy_to_url(copy, url).await
                    };
                    running.tag = CommandTag::Fixed(format!("COPY {}", count?));
                }
            }

            running.is_autocommit = single;
            Ok(running)
        })
    }

    /// Returns the portal for the rows of a COPY TO, not yet started, and the table that it names.
    async fn prepare_copy_query(&mut self, copy: &CopyStatement) -> SqlResult<(Portal, Option<Table>)> {
        self.ensure_open_transaction()?;
        // Names are resolved in the cached catalog, so wait until its lease is valid.
        self.catalog.held().await?;

        let (text, table) = match &copy.what.table {
            None => (copy.what.query.clone(), None),
            Some(table) => select_for_copy_to(&self.snapshot(), table, &copy.what.columns)?,
        };

        let locate = |error| offset_error_position(copy, error);
        check_no_parameters(&text).map_err(locate)?;
        let command = parse_one(&text).map_err(locate)?;
        if matches!(command, Command::Utility(_)) {
            sql_bail!(FEATURE_NOT_SUPPORTED, "COPY (SELECT INTO) is not supported");
        }
        let prepared = self.preparer().analyze_and_plan_command(text, command, Vec::new()).map_err(locate)?;

        // Mark the query as simple-protocol, so that replanning is allowed to change its result columns.
        let mut query = Portal::new(Arc::new(PreparedStatement { simple: true, ..prepared }), Vec::new());
        if let PlanKind::Query(plan) = &query.plan.kind
            && let Some(error) = &plan.no_copy
        {
            return Err(error.clone());
        }
        if query.plan.fields.is_none() {
            sql_bail!(FEATURE_NOT_SUPPORTED, "COPY query must have a RETURNING clause");
        }

        match copy.layout.kind {
            Kind::Binary => query.formats = vec![Format::Binary],
            Kind::Parquet => query.request_columnar_batches(),
            Kind::Text | Kind::Csv => {}
        }
        Ok((query, table))
    }

    /// Starts the query of a COPY TO STDOUT, and creates the writer for its format.
    async fn begin_copy_to(&mut self, copy: &CopyStatement) -> SqlResult<CopyOut> {
        let (mut query, table) = self.prepare_copy_query(copy).await?;
        let running = self.start_portal(&mut query, false).await.map_err(|error| offset_error_position(copy, error))?;
        query.progress = PortalState::Running(Box::new(running));

        let fields = query.plan.fields.as_deref().unwrap_or_default();
        let writer = if copy.layout.kind == Kind::Parquet {
            let encoder = Field::encoder(fields);
            let file = FileWriter::new(encoder.schema())?;
            CopyOutWriter::Parquet(Box::new(encoder), Some(Box::new(file)))
        } else {
            let columns = fields.iter().map(|field| (field.name.clone(), field.column_type));
            let rows = RowWriter::new(columns, table.as_deref(), &copy.layout, &self.state.settings.format)?;
            CopyOutWriter::Rows(Box::new(rows))
        };

        let binary = matches!(copy.layout.kind, Kind::Binary | Kind::Parquet);
        let format = CopyFormat { columns: fields.len() as i16, binary };
        self.backend.begins_progress("COPY TO", table.map_or(0, |table| table.id), 0);
        Ok(CopyOut { query_portal: query, writer, format, stage: CopyOutStage::Response, row_count: 0 })
    }

    /// Locks the table of a COPY FROM, chooses how to store its rows, and makes the session wait for the input.
    async fn begin_copy_from(&mut self, copy: &CopyStatement, single: bool) -> SqlResult<RowSource> {
        let Some(named) = &copy.what.table else { return Err(SqlError::internal("COPY FROM without a table")) };
        // Names are resolved in the cached catalog, so wait until its lease is valid.
        self.catalog.held().await?;
        let (table, snapshot) = resolve_and_lock_target(&mut self.transaction(), named, &copy.what.columns).await?;
        if self.is_audited() {
            self.audit_copy_from(&table, &copy.what.columns)?;
        }
        self.transaction().txn().await?;
        self.transaction().admit_growth("COPY FROM", table.is_temporary())?;

        let now_us = self.ensure_open_transaction()?.now_us;
        let target = Target::new(Arc::clone(&table));
        let settings = self.view().timed_settings();

        let stores_no_rows = table.family.partitioned_by.is_some() || snapshot.by_id(table.id).is_none();
        let has_expressions = copy.what.condition.is_some() || copy.layout.default.is_some();
        let needs_executor = stores_no_rows || snapshot.computes_rows(table.id) || has_expressions;
        let refusal = copy_target::copy_from_target_error(&mut self.transaction(), &table, copy, &snapshot)?;
        let mut input = if refusal.is_some() || needs_executor {
            Input::of_values(&table, copy, &settings)?
        } else {
            Input::new(target.clone(), copy, &settings, now_us)?
        };
        let sink = if let Some(error) = &refusal {
            CopyInSink::Refusal(error.clone())
        } else if needs_executor {
            CopyInSink::Insert(Box::new(CopyInsert::new(&self.view(), &table, copy)?))
        } else {
            // Whether there are enough rows for a bulk load into an existing table is not known yet.
            let may_stage = false;
            let writer = staging::try_begin_bulk_load(&mut self.transaction(), &table, may_stage).await?;
            writer.map_or(CopyInSink::Undecided, CopyInSink::Bulk)
        };

        input.names = NameParser::new(&table, &snapshot).map(|names| (names, self.view().session_snapshot()));
        let sequence = |(at, cast): &(usize, Scalar)| {
            let id = table.columns[*at].sequence.unwrap_or(0);
            let sequence = snapshot.sequence(id).ok_or_else(|| SqlError::undefined_table(&id.to_string()))?;
            snapshot.check_sequence(sequence, SequenceUse::Next(&[table.id]))?;
            Ok((*at, Sequence::clone(sequence), cast.clone()))
        };
        // `drawn` lists the omitted columns whose default comes from a sequence.
        let sequence_columns = input.drawn().iter().map(sequence).collect::<SqlResult<Vec<_>>>()?;

        let space = &self.state.transaction.spill;
        let mut checks = EventQueue::new(space);
        // A bulk load checks its foreign keys as one join instead of row by row.
        if matches!(sink, CopyInSink::Bulk(_)) {
            checks = EventQueue::for_bulk_load(space);
            checks.join_parents(space, single);
        }
        let parquet =
            (copy.layout.kind == Kind::Parquet).then(|| ParquetInput::new(copy, &table, space)).transpose()?;

        self.copy_in = Some(Box::new(CopyIn {
            target,
            input,
            sink,
            sequence_columns,
            unstored_rows: Vec::new(),
            line_numbers: Vec::new(),
            skipped_rows: SkippedRows::new(copy.layout.tolerance),
            input_bytes_since_flush: 0,
            has_sent_copy_response: false,
            row_count: 0,
            is_autocommit: single,
            pending_constraint_checks: checks,
            format_settings: settings,
            parquet_input: parquet,
        }));
        self.backend.begins_progress("COPY FROM", table.id, 0);
        Ok(RowSource::CopyIn)
    }

    /// Handles CopyData from the client, after [`Step::CopyIn`]. An error ends the COPY; the caller must skip further
    /// data.
    pub fn copy_data(&mut self, data: Bytes) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let Some(mut copy) = self.copy_in.take() else { return Err(no_copy_in_progress_error()) };
            self.backend.progresses(0, data.len());
            let outcome = match copy.parquet_input.as_mut().and_then(|parquet| parquet.received.as_mut()) {
                Some(file) => self.backend.cancel.check().and_then(|()| file.append(&data)),
                None => copy.process_chunk(data, self).await,
            };
            self.continue_or_abort_copy(copy, outcome)
        })
    }

    /// Handles the result of a COPY step: keeps the COPY running on success, and fails the transaction on an error.
    fn continue_or_abort_copy(&mut self, copy: Box<CopyIn>, result: SqlResult<()>) -> SqlResult<()> {
        let Err(error) = result else {
            self.copy_in = Some(copy);
            return Ok(());
        };
        let error = self.snapshot().redacted(error);
        self.list_failed_copy(&copy.target.table, copy.row_count, &error);

        // Discard the remaining statements of a Query message, and end its implicit transaction.
        let is_simple = matches!(
            std::mem::replace(&mut self.request_in_progress, ClientRequestInProgress::Nothing),
            ClientRequestInProgress::Simple(_)
        );
        self.abort_after_error(copy.is_autocommit);
        if is_simple {
            self.abort_implicit_transaction();
        }

        // A refusal is about the COPY's target, not its data. PostgreSQL gives such an error no context.
        if matches!(copy.sink, CopyInSink::Refusal(_)) {
            return Err(error);
        }
        // An error from writing a batch of rows cannot be attributed to an input line, so give the table's name as its
        // context.
        Err(error.with_place(format!("COPY {}", copy.target.table.name)))
    }

    /// Shows a COPY FROM that has failed after `rows` in `flaredb.jobs`.
    fn list_failed_copy(&self, table: &Table, rows: u64, error: &SqlError) {
        let job = self.gateway.client().jobs().register(JobStatus {
            kind: JobKind::Copy.into(),
            key: table.rows().start,
            database_id: self.backend.database.id,
            role_oid: self.backend.role,
            done: rows,
            started_us: self.backend.statement_started_us().min(self.gateway.config().clock.wall_us()),
            ..JobStatus::default()
        });
        self.backend.interrupt_job(job);
        self.backend.fail_interrupted_jobs(error);
    }

    /// Handles CopyDone from the client. The caller then asks for the next step.
    pub fn copy_done(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let Some(mut copy) = self.copy_in.take() else { return Err(no_copy_in_progress_error()) };
            let outcome = copy.finish(self).await;
            let count = copy.row_count;
            let single = copy.is_autocommit;
            let table = Arc::clone(&copy.target.table);
            self.continue_or_abort_copy(copy, outcome)?;
            self.copy_in = None;

            if single {
                if self.state.transaction.check_schema_current(&self.catalog).is_err() {
                    self.recheck_schema().await?;
                }
                self.commit().await.inspect_err(|error| self.list_failed_copy(&table, count, error))?;
            }
            self.complete_copy_in(format!("COPY {count}"));
            Ok(())
        })
    }

    /// Handles CopyFail from the client: ends the COPY with 57014.
    pub async fn copy_fail(&mut self, message: &str) -> SqlResult<()> {
        self.abort_copy(sql_error!(QUERY_CANCELED, "COPY from stdin failed: {message}"))
    }

    /// Ends the running COPY FROM, and always fails: with `error`, or with 08P01 if there is no such COPY.
    pub fn abort_copy(&mut self, error: SqlError) -> SqlResult<()> {
        let Some(copy) = self.copy_in.take() else { return Err(no_copy_in_progress_error()) };
        self.continue_or_abort_copy(copy, Err(error))
    }
}

/// Tries to take the table locks of a COPY. Returns `false` after a wait or a catalog change; the caller must then
/// resolve the tables again.
async fn try_lock_copy_tables(access: &mut TransactionAccess<'_>, tables: &[(u32, Mode)]) -> SqlResult<bool> {
    let snapshot = access.snapshot();
    match access.transaction.try_fast_path_lock(tables, &snapshot, access.catalog)? {
        FenceOutcome::Yes => Ok(true),
        FenceOutcome::Blocked(table, mode) => {
            access.take_snapshot_before_lock_wait().await?;
            let lock_request = access.settings.table_lock_request("COPY");
            access.wait_for_table_lock(table, mode, &lock_request).await.map(|_| false)
        }
        FenceOutcome::Stale => {
            access.load_database_if_behind().await?;
            access.rebase_schema_changes();
            Ok(false)
        }
    }
}

/// Resolves and locks the table of COPY FROM. Returns it with the catalog that it was resolved in.
async fn resolve_and_lock_target(
    access: &mut TransactionAccess<'_>,
    named: &(Option<String>, String),
    columns: &[String],
) -> SqlResult<(Table, Arc<CatalogSnapshot>)> {
    loop {
        let snapshot = access.snapshot();
        let is_copy_from = true;
        let table =
            match (resolve_copy_table(&snapshot, named, is_copy_from), snapshot.view(named.0.as_deref(), &named.1)) {
                // The INSERT that stores the rows checks the privileges on a view, and locks it.
                (Err(_), Some(view)) => return Ok((view_as_table(view, &snapshot)?, Arc::clone(&snapshot))),
                (table, _) => table?.clone(),
            };

        snapshot.check_columns(&table, &columns_of(&table, columns)?, acl::INSERT)?;
        snapshot.check_not_other_temporary(&table, "access")?;
        table.check_collator_versions()?;
        if snapshot.policies_for(&table, snapshot.user())?.is_some() {
            let message = "COPY FROM not supported with row-level security";
            return Err(
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Use INSERT statements instead.")
            );
        }

        // Lock the table and those that its foreign keys reference. After a wait, the name may mean another table.
        if try_lock_copy_tables(access, &snapshot.reached_by_insert(table.id)).await? {
            return Ok((table, snapshot));
        }
    }
}

/// Moves the position of an error in the query of a COPY TO to its place in the whole statement.
fn offset_error_position(copy: &CopyStatement, error: SqlError) -> SqlError {
    match &copy.what.table {
        None => error.shifted(copy.what.query_at as u32),
        // The query was generated, so a position in it would mean nothing to the client.
        Some(_) => error.without_position(),
    }
}

/// Names the input line, if it is known, in the context of `error`.
fn with_line_context(error: SqlError, table: &Table, line: Option<u64>) -> SqlError {
    let Some(line) = line else { return error };
    error.with_place(format!("COPY {}, line {line}", table.name))
}

/// Inserts `rows` through the transaction's write buffer, and locks their keys to detect duplicates.
async fn insert_via_write_buffer(
    access: &mut TransactionAccess<'_>,
    target: &Target,
    rows: &[Vec<Datum>],
) -> SqlResult<()> {
    tracing::trace!(write_path = "copy");
    let storage_id = target.table.storage_id;
    let reader = access.reader().await?;
    let locking = access.row_lock_options(STATEMENT_TEXT_SHOWN_TO_WAITERS)?;
    let conflict_check =
        if reader.is_unpublished(storage_id) { ConflictCheck::Read } else { ConflictCheck::Locked(&locking) };
    let options =
        WriteOptions { conflict_check, settings: &access.view().timed_settings(), plant: access.gateway.plant() };
    access.guard().run(target.insert(reader.txn(storage_id), rows, &Default::default(), options)).await
}

fn no_copy_in_progress_error() -> SqlError {
    sql_error!(PROTOCOL_VIOLATION, "no COPY FROM STDIN is under way")
}

/// Returns the table that COPY names. Fails with 42P01 if it is unknown, and 42809 for an unsuitable kind of relation.
fn resolve_copy_table<'a>(
    snapshot: &'a CatalogSnapshot,
    (schema, name): &(Option<String>, String),
    from: bool,
) -> SqlResult<&'a Table> {
    let direction = if from { "to" } else { "from" };
    let refusal = |kind: &str| sql_error!(WRONG_OBJECT_TYPE, "cannot copy {direction} {kind} \"{name}\"");
    // Under row security, COPY TO is a query on the table alone, which finds no rows in a partitioned one.
    let is_query = |table: &Table| snapshot.has_row_security(table, snapshot.user());

    let not_found = match snapshot.resolve(schema.as_deref(), name) {
        Ok(table) if table.family.partitioned_by.is_some() && !from && !is_query(table) => {
            return Err(refusal("partitioned table").with_hint("Try the COPY (SELECT ...) TO variant."));
        }
        Ok(table) if table.family.materialized.is_none() => return Ok(table),
        Ok(_) if from => return Err(refusal("materialized view")),
        Ok(table) if table.family.materialized == Some(true) => return Ok(table),
        Ok(_) => {
            return Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot copy from unpopulated materialized view \"{name}\"")
                .with_hint("Use the REFRESH MATERIALIZED VIEW command."));
        }
        Err(error) => error,
    };

    match snapshot.view(schema.as_deref(), name) {
        Some(_) => Err(refusal("view").with_hint("Try the COPY (SELECT ...) TO variant.")),
        None if snapshot.resolve_sequence(schema.as_deref(), name).is_ok() => Err(refusal("sequence")),
        None => Err(not_found),
    }
}

/// Builds the SELECT that implements `COPY table TO`. Also returns the table's descriptor; `None` for a system table.
fn select_for_copy_to(
    snapshot: &Arc<CatalogSnapshot>,
    named: &(Option<String>, String),
    columns: &[String],
) -> SqlResult<(String, Option<Table>)> {
    let list = |names: Vec<&String>| names.into_iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ");
    let is_copy_from = false;
    match resolve_copy_table(snapshot, named, is_copy_from) {
        Ok(table) => {
            let names = columns_of(table, columns)?.into_iter().map(|at| &table.columns[at].name).collect();
            let schema = quoted(&table.schema);
            let name = quoted(&table.name);
            // COPY TO does not include the rows of child tables.
            let only = if table.family.has_others_rows() { "ONLY " } else { "" };
            Ok((format!("SELECT {} FROM {only}{schema}.{name}", list(names)), Some(Arc::clone(table))))
        }
        Err(_) if pg::relations::named(named.0.as_deref().unwrap_or("pg_catalog"), &named.1).is_some() => {
            let names = if columns.is_empty() { "*".to_owned() } else { list(columns.iter().collect()) };
            let schema = named.0.as_deref().unwrap_or("pg_catalog");
            Ok((format!("SELECT {names} FROM {}.{}", quoted(schema), quoted(&named.1)), None))
        }
        Err(error) if [SqlState::WRONG_OBJECT_TYPE, SqlState::FEATURE_NOT_SUPPORTED].contains(&error.sqlstate) => {
            check_columns_readable(snapshot, named, columns).and(Err(error))
        }
        Err(error) => Err(error),
    }
}

/// Checks that a relation has the columns `names`, and that the user may read them, or all if there are no names. These
/// errors, 42703 and 42501, come before those about the kind of the relation.
fn check_columns_readable(
    snapshot: &CatalogSnapshot,
    named: &(Option<String>, String),
    names: &[String],
) -> SqlResult<()> {
    let relation = snapshot.securable_relation(named)?;
    let mut columns = snapshot.columns_of(&relation);
    if let Some(unknown) = names.iter().find(|name| columns.iter().all(|(_, column)| column != *name)) {
        return Err(SqlError::undefined_column(unknown, &relation.name));
    }

    columns.retain(|(_, name)| names.is_empty() || names.contains(name));
    let is_granted = |(number, _): &(u32, String)| {
        snapshot.held_on_column(snapshot.user(), &relation, *number).privileges & acl::SELECT != 0
    };
    if !columns.is_empty() && columns.iter().all(is_granted) {
        return Ok(());
    }
    snapshot.check(&relation, acl::SELECT)
}

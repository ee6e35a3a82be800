//! Queries, updates, prepared statements and transactions.
//!
//! A transaction belongs to the session, and every statement runs in it. Drivers send bulk ingests without the
//! transaction's id, and go on using statements that they have prepared in an earlier one.

use std::{collections::HashMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use arrow_flight::{FlightData, decode::FlightRecordBatchStream, error::FlightError};
use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::PgType,
};
use futures::{FutureExt, StreamExt, TryStreamExt};
use interchange::{
    Encoder,
    decode::{Target, parameters},
};
use kv::Clock;
use memory::MemoryCharge;
use platform::clock::SystemClock;
use session::{Field, RowBatch, TransactionStatus};
use tokio::sync::mpsc;
use tonic::Status;

use super::{results::ResultStream, session::FlightSession, status::violation};

/// The beginning of the names of prepared statements. SQL's PREPARE shares their namespace.
const NAME_PREFIX: &str = "flight sql ";
/// How long an upload may deliver no batch while another call waits. If the source of an ingest fails, ADBC's driver
/// leaves the stream open, and its rollback would wait for ever.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(2);

/// A statement as a call names it.
pub(super) enum Statement {
    /// SQL text, and the id of the transaction that it must run in.
    Text(String, Option<Bytes>),
    /// The handle of a prepared statement.
    Prepared(Bytes),
}

/// The batches that a client sends with DoPut.
pub(super) struct Upload(FlightRecordBatchStream);

/// Returns whether a message has compressed buffers. The library would allocate whatever size they claim.
fn is_compressed(message: &FlightData) -> bool {
    let Ok(header) = arrow::ipc::root_as_message(&message.data_header) else { return false };
    let batch = header.header_as_record_batch().or_else(|| header.header_as_dictionary_batch()?.data());
    batch.is_some_and(|batch| batch.compression().is_some())
}

/// Counts the dictionaries of an upload, which its decoder keeps for the later batches.
struct Dictionaries {
    bytes_by_id: HashMap<i64, usize>,
    charge: MemoryCharge,
}

impl Dictionaries {
    /// Counts `message`, if it is a dictionary. Fails with 53200 if the node or the group has no room for it.
    fn count(&mut self, message: &FlightData) -> SqlResult<()> {
        let header = arrow::ipc::root_as_message(&message.data_header).ok();
        let Some(dictionary) = header.and_then(|header| header.header_as_dictionary_batch()) else { return Ok(()) };

        let bytes = self.bytes_by_id.entry(dictionary.id()).or_default();
        let other_bytes = self.charge.bytes() - *bytes;
        let kept_bytes = if dictionary.isDelta() { *bytes } else { 0 };
        let new_bytes = kept_bytes + message.data_header.len() + message.data_body.len();
        self.charge.try_resize(other_bytes + new_bytes)?;
        *bytes = new_bytes;
        Ok(())
    }
}

impl Upload {
    /// Returns the sender of an upload's messages, and the upload. The sender marks the end with `None`. If it is
    /// dropped without that, the upload fails. Its dictionaries count for the group of the empty `charge`.
    pub fn channel(charge: MemoryCharge) -> (mpsc::Sender<Option<FlightData>>, Upload) {
        let (sender, receiver) = mpsc::channel::<Option<FlightData>>(1);
        let messages = futures::stream::try_unfold(receiver, |mut receiver| async move {
            let message = receiver.recv().await.ok_or_else(|| FlightError::from(Status::cancelled("")))?;
            if message.as_ref().is_some_and(is_compressed) {
                return Err(FlightError::ProtocolError("an upload may not be compressed".to_owned()));
            }
            Ok(message.map(|message| (message, receiver)))
        });

        let mut dictionaries = Dictionaries { bytes_by_id: HashMap::new(), charge };
        let messages = messages.and_then(move |message| {
            let counted = dictionaries.count(&message).map_err(|error| FlightError::ExternalError(Box::new(error)));
            std::future::ready(counted.map(|()| message))
        });

        // A message with only the command has no header.
        let messages = messages.try_filter(|message| std::future::ready(!message.data_header.is_empty()));
        (sender, Upload(FlightRecordBatchStream::new_from_flight_data(messages.fuse())))
    }

    /// Returns the next batch. Fails with 57014 if the client or the statement is cancelled, and with 08P01 for
    /// malformed Arrow, on some of which the library panics.
    pub async fn next(&mut self, session: &mut FlightSession) -> SqlResult<Option<RecordBatch>> {
        let token = session.sql.cancel_token();
        let batch = loop {
            tokio::select! {
                batch = AssertUnwindSafe(self.0.try_next()).catch_unwind() => break batch,
                error = token.cancelled() => return Err(error),
                () = SystemClock.sleep(UPLOAD_PATIENCE) => {}
            }
            if session.has_waiting_call() {
                return Err(SqlError::canceled().with_detail("The upload has stalled while another call was waiting."));
            }
        };

        batch.map_err(|_| violation("its Arrow data contradicts itself"))?.map_err(|error| match error {
            FlightError::Tonic(_) => SqlError::canceled(),
            FlightError::ExternalError(error) => error.downcast().map_or_else(violation, |refusal| *refusal),
            other => violation(other),
        })
    }

    /// Returns the schema, once [`Upload::next`] has returned.
    pub fn schema(&self) -> Option<&SchemaRef> {
        self.0.schema()
    }
}

impl FlightSession {
    fn new_id(&mut self) -> String {
        self.last_id += 1;
        self.last_id.to_string()
    }

    /// Fails with 25P01 if a call names a transaction that is not the session's.
    fn check_transaction(&self, id: Option<&[u8]>) -> SqlResult<()> {
        if let Some(id) = id
            && !id.is_empty()
            && self.transaction.as_ref().is_none_or(|current_id| current_id.as_bytes() != id)
        {
            sql_bail!(NO_ACTIVE_SQL_TRANSACTION, "the transaction has ended or is unknown");
        }
        Ok(())
    }

    /// Like [`Self::check_transaction`]. If the client has ended its transaction with SQL's COMMIT or ROLLBACK, also begins
    /// another, because its driver still counts on EndTransaction.
    pub async fn enter_transaction(&mut self, id: Option<&[u8]>) -> SqlResult<()> {
        self.check_transaction(id)?;
        if self.transaction.is_some() && self.sql.status() == TransactionStatus::Idle {
            self.run("BEGIN", &[], true).await?;
        }
        Ok(())
    }

    /// Returns the name under which the session knows a statement. Text becomes the unnamed statement.
    async fn resolve(&mut self, statement: Statement) -> SqlResult<String> {
        match statement {
            Statement::Prepared(handle) => {
                self.enter_transaction(None).await?;
                Ok(prepared_name(&handle))
            }
            Statement::Text(text, transaction) => {
                self.enter_transaction(transaction.as_deref()).await?;
                self.parse("", &text).await.map(|()| String::new())
            }
        }
    }

    pub async fn parse(&mut self, name: &str, text: &str) -> SqlResult<()> {
        // The SQL port cannot carry a NUL, and the grammar would take it for the end of the text.
        catalog::types::text::checked_text(&Bytes::copy_from_slice(text.as_bytes()))?;
        self.sql.parse(name, text, &[]).boxed().await
    }

    /// Runs one of the server's own statements to its end, and returns its rows. `last` is as in [`Self::start`].
    pub async fn run(&mut self, text: &str, values: &[Option<&str>], last: bool) -> SqlResult<Vec<RowBatch>> {
        self.parse("", text).await?;
        let values = values.iter().map(|value| value.map(|text| Bytes::copy_from_slice(text.as_bytes())));
        self.start("", values.collect(), last).await?;
        let mut batches = Vec::new();
        while let Ok(rows) = self.next_rows().await? {
            batches.push(rows);
        }
        Ok(batches)
    }

    /// Returns the encoder for the rows of the statement that has started last.
    pub async fn encoder(&mut self) -> SqlResult<Encoder> {
        Ok(Field::encoder(self.sql.describe_portal("").await?.as_deref().unwrap_or_default()))
    }

    /// Returns the schemas of a statement's result and of its parameters.
    pub async fn describe(&mut self, statement: Statement) -> SqlResult<(SchemaRef, SchemaRef)> {
        let name = self.resolve(statement).await?;
        let description = self.sql.describe_statement(&name).boxed().await?;
        let parameter = |(number, oid): (usize, &u32)| {
            Field::computed(format!("${number}"), PgType::from_oid(*oid).unwrap_or(PgType::Text))
        };
        let parameters = Vec::from_iter((1..).zip(&description.param_oids).map(parameter));
        let schema = |fields| Arc::clone(Field::encoder(fields).schema());
        Ok((schema(description.fields.as_deref().unwrap_or_default()), schema(&parameters)))
    }

    /// Prepares a statement, and returns its handle.
    pub async fn prepare(&mut self, text: &str, transaction: Option<&[u8]>) -> SqlResult<Bytes> {
        self.check_transaction(transaction)?;
        let id = self.new_id();
        self.parse(&prepared_name(id.as_bytes()), text).await.map(|()| id.into())
    }

    pub async fn close_prepared(&mut self, handle: Bytes) -> SqlResult<()> {
        let name = prepared_name(&handle);
        self.sql.close_statement(&name);
        self.parameters.remove(&name);
        Ok(())
    }

    /// Starts a statement of any kind. Its parameter values are used up, so that no later execution gets them by mistake.
    pub async fn query(&mut self, statement: Statement) -> SqlResult<(SchemaRef, ResultStream)> {
        let name = self.resolve(statement).await?;
        let values = self.parameters.remove(&name).map(|(values, _)| values).unwrap_or_default();

        // Arrow cannot hold every value. So a write commits only after all its rows have been encoded.
        let description = self.sql.describe_statement(&name).boxed().await?;
        let returns_written_rows = description.writes && description.fields.is_some();
        self.start(&name, values, !returns_written_rows).await?;

        let encoder = self.encoder().await?;
        let schema = Arc::clone(encoder.schema());
        let result =
            if returns_written_rows { self.store_result(encoder).await } else { self.open_result(encoder).await };
        Ok((schema, result?))
    }

    async fn parameter_targets(&mut self, name: &str) -> SqlResult<Vec<Target>> {
        Ok(self.sql.describe_statement(name).boxed().await?.param_oids.into_iter().map(Target::of).collect())
    }

    /// Keeps one row of values for the next execution of a prepared statement. Parameters are matched by position.
    pub async fn bind(&mut self, handle: Bytes, mut upload: Upload) -> SqlResult<()> {
        let name = self.resolve(Statement::Prepared(handle)).await?;
        let targets = self.parameter_targets(&name).await?;

        let mut values = None;
        self.parameters.remove(&name);
        while let Some(batch) = upload.next(self).await? {
            for row in 0..batch.num_rows() {
                if values.replace(self.row_of(&batch, row, &targets)?).is_some() {
                    return Err(SqlError::unsupported("a query with several rows of parameters"));
                }
            }
        }

        let Some(values) = values else { return Ok(()) };
        let mut charge = memory::kept_charge();
        charge.try_resize(size_of_val(&values[..]) + values.iter().flatten().map(Bytes::len).sum::<usize>())?;
        self.parameters.insert(name, (values, charge));
        Ok(())
    }

    fn row_of(&self, batch: &RecordBatch, row: usize, targets: &[Target]) -> SqlResult<Vec<Option<Bytes>>> {
        if batch.num_columns() != targets.len() {
            let given = batch.num_columns();
            let needed = targets.len();
            return Err(violation(format!("it supplies {given} parameters, but the statement requires {needed}")));
        }
        self.interruptibly(|| parameters(batch, row, targets, self.sql.format_settings()))
    }

    /// Runs a statement once for each row of parameters, all in one transaction. Returns the sum of the row counts.
    pub async fn update(&mut self, statement: Statement, mut upload: Upload) -> SqlResult<i64> {
        let name = self.resolve(statement).await?;
        // Text has no parameters, and a driver may wait for the count before it ends its upload.
        if name.is_empty() {
            return self.count_rows(&name, Vec::new(), true).await;
        }

        let targets = self.parameter_targets(&name).await?;
        let mut count = 0;
        let mut has_run = false;
        while let Some(batch) = upload.next(self).await? {
            for row in 0..batch.num_rows() {
                let values = self.row_of(&batch, row, &targets)?;
                count += self.count_rows(&name, values, false).await?;
                has_run = true;
            }
        }

        let has_parameters = upload.schema().is_some_and(|schema| !schema.fields().is_empty());
        if has_run || has_parameters { Ok(count) } else { self.count_rows(&name, Vec::new(), true).await }
    }

    async fn count_rows(&mut self, name: &str, values: Vec<Option<Bytes>>, last: bool) -> SqlResult<i64> {
        self.start(name, values, last).await?;
        loop {
            if let Err(count) = self.next_rows().await? {
                return Ok(count);
            }
        }
    }

    /// Begins a transaction, and returns its id. A failed transaction is rolled back first.
    pub async fn begin(&mut self) -> SqlResult<Bytes> {
        match self.sql.status() {
            TransactionStatus::Idle => {}
            TransactionStatus::Failed => drop(self.run("ROLLBACK", &[], true).await?),
            TransactionStatus::InTransaction => {
                sql_bail!(ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
            }
        }

        self.run("BEGIN", &[], true).await?;
        let id = self.new_id();
        Ok(self.transaction.insert(id).clone().into())
    }

    /// Commits or rolls back a transaction. After a failed commit, the session is in a failed transaction with the same
    /// id. Otherwise the next statements of a driver that has missed the end would each commit by themselves.
    pub async fn end(&mut self, id: &[u8], commits: bool) -> SqlResult<()> {
        self.check_transaction(Some(id))?;
        if commits && self.sql.status() == TransactionStatus::Failed {
            let message = "the transaction cannot commit, because one of its statements has failed";
            return Err(SqlError::new(SqlState::IN_FAILED_SQL_TRANSACTION, message).with_hint("Roll it back."));
        }

        if let Err(error) = self.run(if commits { "COMMIT" } else { "ROLLBACK" }, &[], true).await {
            self.sql.abort();
            drop(self.run("BEGIN", &[], true).await);
            return Err(error);
        }

        self.transaction = None;
        Ok(())
    }
}

/// Returns the name under which the session knows the prepared statement with this handle.
fn prepared_name(handle: &[u8]) -> String {
    format!("{NAME_PREFIX}{}", String::from_utf8_lossy(handle))
}

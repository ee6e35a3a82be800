//! A session's decoder, and the SQL functions that read a slot's changes (PostgreSQL manual, 9.27.6).

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
use pg::{Rows, Value};
use replication::{ChangeSource, Decoder, Lsn, Output, OutputOptions, OutputSettings};

use crate::session::{
    SessionView,
    host::{SessionHost, shared_snapshot::invalidate_shared_snapshot},
};

/// Creates a decoder for the commits at or after `start` in the session's database. It keeps the settings that the
/// session has now. Fails with 72000 if garbage collection has passed `start`.
pub(crate) async fn new_decoder(view: &SessionView<'_>, start: Lsn, options: OutputOptions) -> SqlResult<Decoder> {
    let source = ChangeSource {
        client: view.gateway.client().clone(),
        database: view.backend.database.id,
        spill: view.gateway.spill_space(view.backend),
    };
    let format = view.settings.format.clone();
    let session_snapshot = Arc::new(view.session_snapshot());
    let settings = OutputSettings { format, session_snapshot, encoding: view.settings.parsed.client_encoding };
    let catalog = view.gateway.database_catalog(source.database).await?;
    Box::pin(Decoder::new(source, &catalog, start, options, settings)).await
}

/// The arguments of `pg_logical_slot_get_changes` and its kin.
struct SlotChangesRequest<'a> {
    slot_name: &'a str,
    /// Only commits before this position are returned.
    upto_lsn: Option<Lsn>,
    /// The result ends with the transaction that brings it to this many rows.
    max_rows: Option<usize>,
    plugin_options: Vec<(String, Option<String>)>,
}

impl<'a> SlotChangesRequest<'a> {
    fn new(arguments: &'a [Value]) -> SqlResult<Self> {
        let null = |what: &str| sql_error!(NULL_VALUE_NOT_ALLOWED, "{what} must not be null");
        let refused = |rule: &str| sql_error!(FEATURE_NOT_SUPPORTED, "array must {rule}");

        let [slot, end, rows, options] = arguments else { return Err(SqlError::internal("an argument is missing")) };
        let slot = slot.as_str().ok_or_else(|| null("slot name"))?;
        let Value::Array(options) = options else { return Err(null("options array")) };
        if options.dims.len() > 1 {
            return Err(refused("be one-dimensional"));
        }

        let words: Option<Vec<&str>> = options.values.iter().map(|word| word.as_ref()?.as_str()).collect();
        let words = words.ok_or_else(|| refused("not contain nulls"))?;
        let (pairs, []) = words.as_chunks::<2>() else { return Err(refused("have even number of elements")) };

        Ok(SlotChangesRequest {
            slot_name: slot,
            upto_lsn: match end {
                Value::Int8(end) if *end != 0 => Some(Lsn(end.cast_unsigned())),
                _ => None,
            },
            max_rows: match rows {
                Value::Int4(rows) if *rows != 0 => Some(usize::try_from(*rows).unwrap_or(0)),
                _ => None,
            },
            plugin_options: pairs.iter().map(|[name, value]| ((*name).to_owned(), Some((*value).to_owned()))).collect(),
        })
    }
}

/// The result of a function that reads a slot.
#[derive(Default)]
struct ChangeRows {
    rows: Rows,
    /// The number of rows at the end that wait for the position of the change that they announce.
    rows_awaiting_lsn: usize,
    /// The position up to which `rows` has all commits.
    end_lsn: Lsn,
    transaction_count: u64,
    bytes: u64,
}

impl ChangeRows {
    /// Adds an item of the stream. Returns true if the result may end after it.
    fn push(&mut self, output: Output) -> bool {
        let (lsn, xid, data, ends_transaction) = match output {
            Output::Message { lsn, xid, data, ends_transaction } => (lsn, xid, data, ends_transaction),
            Output::Position(position) => {
                self.end_lsn = position;
                return true;
            }
        };

        self.bytes += data.len() as u64;
        self.rows.push(vec![Value::Null, Value::Oid(xid), Value::Bytea(data.to_vec())]);
        if lsn == Lsn::default() {
            self.rows_awaiting_lsn += 1;
            return false;
        }

        // This message's position is also that of the rows before it which had none.
        for row in self.rows.iter_mut().rev().take(1 + std::mem::take(&mut self.rows_awaiting_lsn)) {
            row[0] = Value::Int8(lsn.0.cast_signed());
        }

        if ends_transaction {
            self.end_lsn = lsn;
            self.transaction_count += 1;
        }
        ends_transaction
    }
}

impl SessionHost<'_> {
    /// Runs `function`, which is `pg_logical_slot_{get,peek}_{changes,binary_changes}`. Those for text fail with 0A000,
    /// because the output of `pgoutput` is binary.
    pub(crate) fn read_slot_changes(&self, function: &str, arguments: &[Value]) -> SqlResult<Rows> {
        // The changes come from other sessions, so later statements of the calling function need a new snapshot.
        invalidate_shared_snapshot();
        let request = SlotChangesRequest::new(arguments)?;
        let mut session = self.session.borrow_mut();
        let mut slot = self
            .statement_guard
            .block_on(Box::pin(session.transaction().slot_access().acquire_slot(request.slot_name)))??;

        let options = OutputOptions::parse(&request.plugin_options)?;
        if !function.ends_with("_binary_changes") {
            let message = format!(
                "logical decoding output plugin \"pgoutput\" produces binary output, but function \
                 \"{function}(name,pg_lsn,integer,text[])\" expects textual data"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }

        // Decode up to a timestamp above all finished commits, so that the call ends even while others keep writing.
        let closing = replication::closed_timestamp(session.gateway.client(), &*self.statement_guard.clock);
        let present = Lsn::at(self.statement_guard.block_on(closing)??);
        let start = slot.begin_decoding_at(Lsn::default(), &options)?;
        let mut decoder = self.statement_guard.block_on(new_decoder(&session.view(), start, options))??;
        decoder.stop_at(request.upto_lsn.map_or(present, |end| end.min(present)));

        let mut result = ChangeRows::default();
        'batches: while !decoder.is_caught_up() {
            self.statement_guard.check(0)?;
            let batch = self.statement_guard.block_on(decoder.next())?;
            // A slot that has become invalid explains a failed read better than the stores do.
            slot.check_readable()?;
            for output in batch? {
                if result.push(output) && request.max_rows.is_some_and(|rows| result.rows.len() >= rows) {
                    break 'batches;
                }
            }
        }

        slot.add_decoding_stats(result.transaction_count, result.bytes);
        // The `get` functions consume the changes. The `peek` functions leave the slot where it is.
        if function.starts_with("pg_logical_slot_get_") {
            self.statement_guard.block_on(Box::pin(slot.confirm_flushed_lsn(result.end_lsn)))??;
        }
        Ok(result.rows)
    }
}

//! The way of a result from its session to the client.
//!
//! A statement runs in GetFlightInfo, and DoGet only fetches its rows, because drivers do not wait for DoGet before they
//! commit. The session computes batches a little ahead of the client. If another call needs the session, it first
//! computes the rest of the result into memory and temporary files.

use arrow::{
    array::RecordBatch,
    datatypes::Schema,
    ipc::writer::{DictionaryTracker, IpcDataGenerator, IpcWriteOptions},
};
use arrow_flight::{FlightData, SchemaAsIpc};
use catalog::error::{SqlError, SqlResult};
use futures::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream},
};
use prost::Message;
use table::spill::{RecordCursor, RecordStore};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::status::internal;

/// The size above which a batch is split, in bytes. Drivers take messages of 4 MiB or more.
const MESSAGE_BYTES: usize = 3 << 20;
/// The number of batches that wait for the client.
pub(super) const READ_AHEAD_BATCHES: usize = 2;

/// The messages of a result, beginning with its schema.
pub(super) type ResultStream = BoxStream<'static, SqlResult<FlightData>>;

/// The session's end of a [`ResultStream`].
pub(super) struct ResultSender {
    /// Takes the messages of one batch at a time.
    pub batches: mpsc::Sender<Vec<FlightData>>,
    /// Takes the statement's outcome, with the serialised messages that follow those in `batches`.
    pub end: oneshot::Sender<SqlResult<Option<RecordStore>>>,
}

/// Returns the first message of a result.
pub(super) fn schema_message(schema: &Schema) -> SqlResult<FlightData> {
    Ok(SchemaAsIpc::new(schema, &IpcWriteOptions::default()).into())
}

/// Creates the two ends of a result. The stream fails if the sender is dropped without an outcome.
pub(super) fn channel(schema: &Schema) -> (ResultSender, ResultStream) {
    let (batches, received) = mpsc::channel(READ_AHEAD_BATCHES);
    let (end, outcome) = oneshot::channel();
    let rest = async move {
        let mut stored: Option<RecordStore> = outcome.await.unwrap_or_else(|_| Err(SqlError::terminated()))?;
        let mut cursor = RecordCursor::default();
        Ok(stream::iter(std::iter::from_fn(move || {
            let record = stored.as_mut()?.read(&mut cursor).transpose()?;
            Some(record.and_then(|record| FlightData::decode(record).map_err(internal)))
        })))
    };

    let messages = ReceiverStream::new(received).flat_map(stream::iter).map(Ok).chain(rest.try_flatten_stream());
    (ResultSender { batches, end }, stream::iter([schema_message(schema)]).chain(messages).boxed())
}

/// Returns a result that is one batch.
pub(super) fn of_batch(batch: &RecordBatch) -> SqlResult<ResultStream> {
    let schema = schema_message(batch.schema_ref());
    Ok(stream::iter([schema]).chain(stream::iter(messages(batch)?).map(Ok)).boxed())
}

/// Serialises a batch without dictionaries. Only a single row makes a message larger than [`MESSAGE_BYTES`].
pub(super) fn messages(batch: &RecordBatch) -> SqlResult<Vec<FlightData>> {
    let mut dictionaries = DictionaryTracker::new(false);
    let options = IpcWriteOptions::default();
    let encoded = IpcDataGenerator::default().encode(batch, &mut dictionaries, &options, &mut Default::default());
    let message = FlightData::from(encoded.map_err(internal)?.1);

    let rows = batch.num_rows();
    let pieces = message.data_body.len().div_ceil(MESSAGE_BYTES).min(rows);
    if pieces <= 1 {
        return Ok(vec![message]);
    }
    drop(message);

    let step = rows.div_ceil(pieces);
    let mut piece_messages = Vec::new();
    for start in (0..rows).step_by(step) {
        piece_messages.extend(messages(&batch.slice(start, step.min(rows - start)))?);
    }
    Ok(piece_messages)
}

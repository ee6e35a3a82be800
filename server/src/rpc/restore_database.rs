//! The node's side of the call RestoreDatabase. The node reads the backup through its caller, which has the files.

use std::sync::Arc;

use backup::format;
use bytes::Bytes;
use catalog::error::{Severity, SqlError, SqlResult, SqlState};
use ddl::database::database_copy::{RecordSource, Records};
use futures::{
    SinkExt, StreamExt,
    channel::mpsc::{Sender, channel},
    stream::{self, BoxStream},
};
use gateway::placement::OnMisplaced;
use platform::clock::{Tasks, on_thread};
use proto::{
    KeyRange,
    wire::{
        RestoreDatabaseRequest, RestoreDatabaseResponse,
        restore_database_request::{Names, Step as RequestStep},
        restore_database_response::{Outcome, Step, Wanted},
    },
};
use session::{SqlNode, TableRestore};
use tonic::{Status, Streaming};

use super::call_streams::ResponseStream;

type ResponseSender = Sender<Result<RestoreDatabaseResponse, Status>>;

/// The backup that the caller of RestoreDatabase reads for this node.
struct RemoteBackup {
    requests: Streaming<RestoreDatabaseRequest>,
    responses: ResponseSender,
}

fn disconnected_error() -> SqlError {
    SqlError::new(SqlState::CONNECTION_FAILURE, "flaredb restore has stopped sending the backup")
}

impl RemoteBackup {
    async fn receive(&mut self) -> SqlResult<RequestStep> {
        self.requests.message().await.ok().flatten().and_then(|request| request.step).ok_or_else(disconnected_error)
    }

    /// Asks for the ranges `wanted_ranges`, if there are any. Returns the next records, or `None` at the end of the
    /// ranges.
    async fn next_records(&mut self, wanted_ranges: Option<Vec<KeyRange>>) -> SqlResult<Option<Records>> {
        if let Some(ranges) = wanted_ranges {
            let step = Some(Step::Wanted(Wanted { ranges: ranges.iter().map(Into::into).collect() }));
            self.responses.send(Ok(RestoreDatabaseResponse { step })).await.map_err(|_| disconnected_error())?;
        }

        let content: Bytes = match self.receive().await? {
            RequestStep::Content(content) => content,
            RequestStep::End(_) => return Ok(None),
            RequestStep::Names(_) => return Err(disconnected_error()),
        };

        let run = on_thread(move || format::unpack(&content)).await;
        let run = run.map_err(|error| SqlError::new(SqlState::DATA_CORRUPTED, error.to_string()))?;
        Ok(Some(run.rows().map(|(key, value)| (run.bytes().slice_ref(key), run.bytes().slice_ref(value))).collect()))
    }
}

impl RecordSource for RemoteBackup {
    fn read(&mut self, ranges: Vec<KeyRange>) -> BoxStream<'_, SqlResult<Records>> {
        stream::try_unfold((self, Some(ranges)), |(backup, requests)| async move {
            let records = backup.next_records(requests).await;
            records.map(|records| records.map(|records| (records, (backup, None))))
        })
        .boxed()
    }
}

async fn restore(sql_node: Arc<SqlNode>, mut backup: RemoteBackup) -> Result<RestoreDatabaseResponse, Status> {
    let RequestStep::Names(Names { database, new_name, allows_misplaced, tables, into, replaces }) =
        backup.receive().await.map_err(admin::retry_status)?
    else {
        return Err(Status::invalid_argument("the first message must name the database"));
    };

    tracing::info!(database, new_name, ?tables, "the restore of a database begins");
    let on_misplaced = OnMisplaced::allowed_if(allows_misplaced);
    let outcome = if tables.is_empty() {
        let restored = sql_node.restore_database(Box::new(backup), database, new_name, on_misplaced).await;
        restored.map(|created_roles| Outcome { created_roles, ..Outcome::default() })
    } else {
        let new_name = Some(new_name).filter(|name| !name.is_empty());
        let restore = TableRestore { database, tables, into, new_name, replaces, on_misplaced };
        sql_node.restore_tables(Box::new(backup), restore).await.map(outcome_with)
    };
    Ok(RestoreDatabaseResponse { step: Some(Step::Outcome(outcome.map_err(admin::retry_status)?)) })
}

fn outcome_with(messages: Vec<SqlError>) -> Outcome {
    let mut outcome = Outcome::default();
    for message in messages {
        let text = message
            .detail
            .iter()
            .chain(&message.hint)
            .fold(message.message.clone(), |text, more| format!("{text}\n{more}"));
        if message.severity == Severity::Warning { &mut outcome.warnings } else { &mut outcome.notices }.push(text);
    }
    outcome
}

/// Starts the restore, and returns the call's responses. The restore runs in a task of its own, so that it rolls back
/// in an orderly way when the caller goes away.
pub(super) fn start(
    sql_node: &Arc<SqlNode>,
    tasks: &Tasks,
    requests: Streaming<RestoreDatabaseRequest>,
) -> ResponseStream<RestoreDatabaseResponse> {
    let (mut responses, receiver) = channel(0);
    let sql_node = Arc::clone(sql_node);
    let backup = RemoteBackup { requests, responses: responses.clone() };
    tasks.run("restore of a database", async move {
        let outcome = restore(sql_node, backup).await;
        match &outcome {
            Ok(_) => tracing::info!("the restore of a database has finished"),
            Err(status) => tracing::warn!(error = status.message(), "the restore of a database has failed"),
        }
        // If the caller is gone, only the log has the outcome.
        let _ = responses.send(outcome).await;
    });
    receiver.boxed()
}

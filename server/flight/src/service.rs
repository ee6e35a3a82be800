//! The gRPC calls of Flight: decodes their commands, and hands them to the caller's session.

use std::sync::Arc;

use arrow::{datatypes::Schema, ipc::writer::IpcWriteOptions};
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightEndpoint, FlightInfo, HandshakeRequest,
    HandshakeResponse, IpcMessage, PollInfo, PutResult, SchemaAsIpc, SchemaResult, Ticket,
    flight_service_server::FlightService,
    sql::{
        ActionBeginTransactionResult, ActionClosePreparedStatementRequest, ActionCreatePreparedStatementRequest,
        ActionCreatePreparedStatementResult, ActionEndTransactionRequest, Any, Command, DoPutPreparedStatementResult,
        DoPutUpdateResult, EndTransaction, ProstMessageExt,
    },
};
use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use futures::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use prost::Message;
use tonic::{Request, Response, Status, Streaming};

use super::{
    endpoints,
    login::Client,
    results,
    session::{FlightSession, SessionHandle},
    statement::{Statement, Upload},
    status::{self, internal, violation},
};

const ACTIONS: [&str; 5] =
    ["CreatePreparedStatement", "ClosePreparedStatement", "BeginTransaction", "EndTransaction", "CloseSession"];
/// A serialised `CloseSessionResult` with the status CLOSED. The library lacks that message.
const SESSION_CLOSED: [u8; 2] = [0x08, 0x01];

type Reply<T> = Result<Response<T>, Status>;
type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// The Flight service of one connection.
pub(super) struct FlightSql(pub Arc<Client>);

/// Returns the session that the connection has found for a call's token, and the call's message.
fn open<T>(request: Request<T>) -> Result<(Arc<SessionHandle>, T), Status> {
    let session = request.extensions().get::<Arc<SessionHandle>>().cloned();
    Ok((session.ok_or_else(|| Status::unauthenticated("log in first"))?, request.into_inner()))
}

fn command_of(descriptor: &FlightDescriptor) -> Result<Command, Status> {
    let message = Any::decode(&*descriptor.cmd).map_err(violation);
    match message.and_then(|message| Command::try_from(message).map_err(violation)).map_err(status::of)? {
        Command::Unknown(_) | Command::CommandStatementSubstraitPlan(_) => {
            Err(Status::unimplemented("this command is not supported"))
        }
        command => Ok(command),
    }
}

/// Returns the statement of a command that runs one as a query.
fn query_of(command: &Command) -> Option<Statement> {
    match command {
        Command::CommandStatementQuery(query) => {
            Some(Statement::Text(query.query.clone(), query.transaction_id.clone()))
        }
        Command::CommandPreparedStatementQuery(query) => {
            Some(Statement::Prepared(query.prepared_statement_handle.clone()))
        }
        _ => None,
    }
}

fn unpack<M: ProstMessageExt>(body: &[u8]) -> SqlResult<M> {
    let message = Any::decode(body).map_err(violation)?.unpack().map_err(violation)?;
    message.ok_or_else(|| violation("an action has the body of another"))
}

fn schema_bytes(schema: &Schema) -> SqlResult<Bytes> {
    Ok(IpcMessage::try_from(SchemaAsIpc::new(schema, &IpcWriteOptions::default())).map_err(internal)?.0)
}

fn reply_with<T: Send + 'static>(messages: impl IntoIterator<Item = T>) -> Response<Messages<T>> {
    Response::new(stream::iter(Vec::from_iter(messages)).map(Ok).boxed())
}

/// Runs the command of a DoPut, and returns the metadata of its answer.
async fn put(session: &mut FlightSession, command: Command, upload: Upload) -> SqlResult<Vec<u8>> {
    let record_count = match command {
        Command::CommandPreparedStatementQuery(query) => {
            session.bind(query.prepared_statement_handle.clone(), upload).await?;
            let prepared_statement_handle = Some(query.prepared_statement_handle);
            return Ok(DoPutPreparedStatementResult { prepared_statement_handle }.encode_to_vec());
        }
        Command::CommandStatementUpdate(update) => {
            session.update(Statement::Text(update.query, update.transaction_id), upload).await?
        }
        Command::CommandPreparedStatementUpdate(update) => {
            session.update(Statement::Prepared(update.prepared_statement_handle), upload).await?
        }
        Command::CommandStatementIngest(ingest) => session.ingest(ingest, upload).await?,
        other => return Err(violation(format!("DoPut does not take {}", other.type_url()))),
    };
    Ok(DoPutUpdateResult { record_count }.encode_to_vec())
}

/// Runs one of the [`ACTIONS`], and returns the body of its result, if it has one.
async fn act(session: &mut FlightSession, action: Action) -> SqlResult<Option<Vec<u8>>> {
    match action.r#type.as_str() {
        "CreatePreparedStatement" => {
            let ActionCreatePreparedStatementRequest { query, transaction_id } = unpack(&action.body)?;
            let handle = session.prepare(&query, transaction_id.as_deref()).await?;
            let (result, parameters) = session.describe(Statement::Prepared(handle.clone())).await?;
            let prepared = ActionCreatePreparedStatementResult {
                prepared_statement_handle: handle,
                dataset_schema: schema_bytes(&result)?,
                parameter_schema: schema_bytes(&parameters)?,
            };
            Ok(Some(prepared.as_any().encode_to_vec()))
        }
        "ClosePreparedStatement" => {
            let ActionClosePreparedStatementRequest { prepared_statement_handle } = unpack(&action.body)?;
            session.close_prepared(prepared_statement_handle).await.map(|()| None)
        }
        "BeginTransaction" => {
            let transaction_id = session.begin().await?;
            Ok(Some(ActionBeginTransactionResult { transaction_id }.as_any().encode_to_vec()))
        }
        "EndTransaction" => {
            let request: ActionEndTransactionRequest = unpack(&action.body)?;
            if request.action() == EndTransaction::Unspecified {
                return Err(violation("EndTransaction neither commits nor rolls back"));
            }
            session.end(&request.transaction_id, request.action() == EndTransaction::Commit).await.map(|()| None)
        }
        "CloseSession" => {
            session.sql.abort();
            session.sql.await_lock_release().await;
            session.is_closed = true;
            Ok(Some(SESSION_CLOSED.to_vec()))
        }
        other => Err(SqlError::unsupported(format!("the action {other}"))),
    }
}

fn log_in(
    client: &Arc<Client>,
    request: Request<Streaming<HandshakeRequest>>,
) -> BoxFuture<'_, Reply<Messages<HandshakeResponse>>> {
    Box::pin(async move {
        let headers = request.metadata().clone().into_headers();
        let token = client.log_in(&headers).boxed().await.map_err(|error| {
        let from = client.permit.address;
let sqlstate = error.sqlstate.0;
        tracing::info!(target: gateway::backend::SQL_LOG, %from, sqlstate, reason = error.message, "a Flight SQL login was refused");
        status::of(error)
    })?;

        let header = format!("Bearer {token}").parse().map_err(|error| status::of(internal(error)))?;
        let mut response = reply_with([HandshakeResponse { protocol_version: 0, payload: token.into() }]);
        response.metadata_mut().insert("authorization", header);
        Ok(response)
    })
}

fn flight_info(client: &Client, request: Request<FlightDescriptor>) -> BoxFuture<'_, Reply<FlightInfo>> {
    Box::pin(async move {
        let count = endpoints::requested_count(request.metadata()).map_err(status::of)?;
        let (session, descriptor) = open(request)?;
        let command = command_of(&descriptor)?;
        let statement = query_of(&command);
        // Drivers send their headers with every call, and metadata has a prescribed order.
        let count = if statement.is_some() { count } else { 1 };

        let (schema, result) = match statement {
            Some(statement) => session.call(|session| session.query(statement).boxed()).await,
            None => {
                let batch = session.call(|session| session.metadata(command).boxed()).await;
                batch.and_then(|batch| Ok((batch.schema(), results::of_batch(&batch)?)))
            }
        }
        .map_err(status::of)?;

        let mut flight = FlightInfo { schema: schema_bytes(&schema).map_err(status::of)?, ..FlightInfo::new() };
        for part in endpoints::split(result, &schema, count, &client.port.tasks) {
            flight = flight.with_endpoint(FlightEndpoint::new().with_ticket(Ticket::new(session.issue_ticket(part))));
        }
        Ok(Response::new(flight.with_descriptor(descriptor).with_ordered(count == 1)))
    })
}

fn result_schema(request: Request<FlightDescriptor>) -> BoxFuture<'static, Reply<SchemaResult>> {
    Box::pin(async move {
        let (session, descriptor) = open(request)?;
        let command = command_of(&descriptor)?;
        let schema = match query_of(&command) {
            Some(statement) => session.call(|session| session.describe(statement).map_ok(|both| both.0).boxed()).await,
            None => session.call(|session| session.metadata(command).map_ok(|batch| batch.schema()).boxed()).await,
        };
        Ok(Response::new(SchemaResult { schema: schema.and_then(|schema| schema_bytes(&schema)).map_err(status::of)? }))
    })
}

fn receive(request: Request<Streaming<FlightData>>) -> BoxFuture<'static, Reply<Messages<PutResult>>> {
    Box::pin(async move {
        let (session, mut messages) = open(request)?;
        let mut message = messages.message().await?;
        let descriptor = message.as_ref().and_then(|first| first.flight_descriptor.as_ref());
        let descriptor =
            descriptor.ok_or_else(|| status::of(violation("DoPut has no command, or no batch to carry it")))?;
        let command = command_of(descriptor)?;

        let (sender, upload) = Upload::channel(session.group.sibling());
        let forward = async {
            while message.is_some() && sender.send(message.take()).await.is_ok() {
                message = messages.message().await?;
            }
            // tonic reports a cancelled stream as its end. hyper notices the cancel when a call waits, and drops it.
            tokio::task::yield_now().await;
            drop(sender.send(None).await);
            std::future::pending().await
        };

        let app_metadata = tokio::select! {
            done = session.call(|session| put(session, command, upload).boxed()) => done.map_err(status::of),
            failure = forward => failure,
        }?;
        Ok(reply_with([PutResult { app_metadata: app_metadata.into() }]))
    })
}

fn run_action(request: Request<Action>) -> BoxFuture<'static, Reply<Messages<arrow_flight::Result>>> {
    Box::pin(async move {
        let (session, action) = open(request)?;
        if !ACTIONS.contains(&action.r#type.as_str()) {
            return Err(Status::unimplemented("this action is not supported"));
        }
        let body = session.call(|session| act(session, action).boxed()).await.map_err(status::of)?;
        Ok(reply_with(body.map(arrow_flight::Result::new)))
    })
}

// The bodies are boxed futures, because rustc does not cache its proofs of `Send` under the bounds that `async_trait` adds.
#[tonic::async_trait]
impl FlightService for FlightSql {
    type HandshakeStream = Messages<HandshakeResponse>;
    type ListFlightsStream = Messages<FlightInfo>;
    type DoGetStream = Messages<FlightData>;
    type DoPutStream = Messages<PutResult>;
    type DoExchangeStream = Messages<FlightData>;
    type DoActionStream = Messages<arrow_flight::Result>;
    type ListActionsStream = Messages<ActionType>;

    async fn handshake(&self, request: Request<Streaming<HandshakeRequest>>) -> Reply<Self::HandshakeStream> {
        log_in(&self.0, request).await
    }

    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> Reply<FlightInfo> {
        flight_info(&self.0, request).await
    }

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> Reply<SchemaResult> {
        result_schema(request).await
    }

    async fn do_get(&self, request: Request<Ticket>) -> Reply<Self::DoGetStream> {
        let (session, Ticket { ticket }) = open(request)?;
        Ok(Response::new(self.0.redeem_ticket(&session, &ticket).map_err(status::of)?.map_err(status::of).boxed()))
    }

    async fn do_put(&self, request: Request<Streaming<FlightData>>) -> Reply<Self::DoPutStream> {
        receive(request).await
    }

    async fn do_action(&self, request: Request<Action>) -> Reply<Self::DoActionStream> {
        run_action(request).await
    }

    async fn list_actions(&self, _: Request<Empty>) -> Reply<Self::ListActionsStream> {
        Ok(reply_with(ACTIONS.map(|name| ActionType { r#type: name.to_owned(), description: String::new() })))
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Reply<Self::ListFlightsStream> {
        Err(Status::unimplemented("ListFlights is not part of Flight SQL"))
    }

    async fn poll_flight_info(&self, _: Request<FlightDescriptor>) -> Reply<PollInfo> {
        Err(Status::unimplemented("PollFlightInfo is not supported: use GetFlightInfo"))
    }

    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Reply<Self::DoExchangeStream> {
        Err(Status::unimplemented("DoExchange is not part of Flight SQL"))
    }
}

//! Starts PD's operations, and waits for them.

use std::time::Duration;

use kv::{Backoff, Clock};
use platform::{
    admin_api::{self as api, ProtoDuration},
    clock::SystemClock,
};
use prost::Message;
use proto::wire::{self, operation::Goal, operations_request::Action};
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{AdminService, messages, status::refusal_status};

/// The first pause before PD is asked again, about the duration of a split.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(100);
const REQUEST_ID_BYTES_MAX: usize = 128;
/// The longest duration in a request: a hundred years.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Checks the duration in the field `name`.
pub(crate) fn duration(name: &str, value: Option<ProtoDuration>) -> Result<Option<Duration>, Status> {
    let checked = |value: ProtoDuration| Duration::try_from(value).ok().filter(|duration| *duration <= DURATION_MAX);
    let out_of_range = || Status::invalid_argument(format!("{name} must be between 0 and 100 years"));
    value.map(|value| checked(value).ok_or_else(out_of_range)).transpose()
}

/// Returns the end of a request's `wait`, if it has one.
pub(crate) fn deadline(wait: Option<ProtoDuration>) -> Result<Option<Instant>, Status> {
    Ok(duration("wait", wait)?.map(|wait| Instant::now() + wait))
}

/// A call that starts an operation.
#[derive(Clone)]
pub(crate) struct Start {
    /// The operation, without its goal.
    pub operation: wire::Operation,
    pub deadline: Option<Instant>,
    may_be_repetition: bool,
    /// Whether the same request does no harm twice, even without an id.
    pub is_idempotent: bool,
}

impl Start {
    /// `rest` is the request without `request_id` and `wait`, which a repetition may change.
    pub fn new(
        method: &str,
        request_id: String,
        wait: Option<ProtoDuration>,
        rest: &impl Message,
    ) -> Result<Self, Status> {
        if request_id.len() > REQUEST_ID_BYTES_MAX || !request_id.bytes().all(|byte| byte.is_ascii_graphic()) {
            let message = format!("a request_id has at most {REQUEST_ID_BYTES_MAX} ASCII characters, and no blank");
            return Err(Status::invalid_argument(message));
        }

        let may_be_repetition = !request_id.is_empty();
        let id = if may_be_repetition { request_id } else { uuid::Uuid::new_v4().to_string() };
        let fingerprint =
            Sha256::new().chain_update(method).chain_update(rest.encode_to_vec()).finalize().to_vec().into();
        let operation = wire::Operation { id, fingerprint, method: method.to_owned(), ..wire::Operation::default() };
        Ok(Start { operation, deadline: deadline(wait)?, may_be_repetition, is_idempotent: true })
    }

    /// Returns the code of a call that cannot tell what has become of its operation.
    pub fn code_in_doubt(&self) -> Code {
        if self.may_be_repetition || self.is_idempotent { Code::Unavailable } else { Code::Unknown }
    }
}

fn only(mut operations: Vec<wire::Operation>) -> Result<wire::Operation, Status> {
    operations.pop().ok_or_else(|| Status::internal("PD's answer names no operation"))
}

impl AdminService {
    /// `in_doubt` is the code if PD does not answer.
    async fn call_pd(&self, action: Action, in_doubt: Code) -> Result<Vec<wire::Operation>, Status> {
        let prefix = if matches!(action, Action::Start(_)) { "PD refused: " } else { "" };
        let response = self.pd()?.operations(action).await.map_err(|error| match error {
            kv::PdError::Refused(_) => Status::failed_precondition(
                "PD's node runs release 0.2, which has no operations: upgrade it first, or use its own `flaredb ctl`",
            ),
            unavailable => Status::new(in_doubt, unavailable.to_string()),
        })?;
        response.refusal.as_ref().map_or(Ok(response.operations), |refusal| Err(refusal_status(prefix, refusal)))
    }

    pub(crate) async fn ask_pd(&self, action: Action) -> Result<Vec<wire::Operation>, Status> {
        self.call_pd(action, Code::Unavailable).await
    }

    /// Like [`Self::ask_pd`], for an action that concerns one operation.
    pub(crate) async fn ask_pd_for_one(&self, action: Action) -> Result<wire::Operation, Status> {
        only(self.ask_pd(action).await?)
    }

    /// Has PD start the operation, unless it has it already.
    pub(crate) async fn begin(&self, start: &Start, goal: Goal) -> Result<wire::Operation, Status> {
        let operation = wire::Operation { goal: Some(goal), ..start.operation.clone() };
        only(self.call_pd(Action::Start(Box::new(operation)), start.code_in_doubt()).await?)
    }

    /// Returns the operation that an earlier call with the same request has started.
    pub(crate) async fn earlier_operation(&self, start: &Start) -> Result<Option<wire::Operation>, Status> {
        if !start.may_be_repetition {
            return Ok(None);
        }

        let id = &start.operation.id;
        match self.ask_pd_for_one(Action::Get(id.clone())).await {
            Ok(earlier) if earlier.fingerprint == start.operation.fingerprint => Ok(Some(earlier)),
            Ok(_) => Err(Status::already_exists(format!("another request has had the id {id:?}"))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// Starts an operation, and waits for it. A repeated request does not compute its `goal` again: the table or the
    /// region that it names may be gone by now.
    pub(crate) async fn run(
        &self,
        start: Start,
        goal: impl Future<Output = Result<Goal, Status>>,
    ) -> Result<api::Operation, Status> {
        let operation = match self.earlier_operation(&start).await? {
            Some(earlier) => earlier,
            None => self.begin(&start, goal.await?).await?,
        };
        self.wait_for(operation, start.deadline, start.code_in_doubt()).await
    }

    /// Returns the operation once it has succeeded, or at the `deadline`. Its failure becomes that of the call.
    /// `in_doubt` is the code if this node stops first.
    pub(crate) async fn wait_for(
        &self,
        mut operation: wire::Operation,
        deadline: Option<Instant>,
        in_doubt: Code,
    ) -> Result<api::Operation, Status> {
        let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        while operation.ended_unix_ms == 0 && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let id = operation.id.clone();
            if *self.stopping.borrow() {
                return Err(Status::new(in_doubt, format!("this node stops; wait for operation {id} at another one")));
            }

            SystemClock.sleep(backoff.next_pause()).await;
            match self.ask_pd_for_one(Action::Get(id.clone())).await {
                Ok(current) => operation = current,
                Err(status) if status.code() == Code::Unavailable => {
                    status.message().clone_into(&mut operation.progress)
                }
                Err(status) if status.code() == Code::NotFound => {
                    let message = format!("PD has changed, and has forgotten operation {id}: look at the cluster");
                    return Err(Status::not_found(message));
                }
                Err(status) => return Err(status),
            }
        }

        match &operation.failure {
            Some(failure) => Err(refusal_status(&format!("operation {} has not succeeded: ", operation.id), failure)),
            None => Ok(messages::operation(operation)),
        }
    }
}

//! Counts the gRPC calls of clients for the node's memory, in front of tonic. The KV service, the administrators'
//! services and Flight SQL use it, and share the SQL port's budget for long messages.
//!
//! ```text
//!   request ── collected as a LongMessage ── charged with its copies ──► tonic ──► handler
//!   answer  ◄── in slices; charged until HTTP/2 has sent the last ─────── tonic ◄──┘
//! ```
//!
//! A request's bytes are taken as they come, so they do not pile up in HTTP/2's windows, and a call that waits holds
//! up no other. tonic gets only whole messages, so all that a stalled one holds can be evicted.
//!
//! An answer cannot be taken back from HTTP/2. So a connection that leaves its answers unread is closed when their
//! memory is needed ([`ConnectionMemory::stalled`]).

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use catalog::error::{SqlError, SqlResult};
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{HeaderMap, Request, Response, body::Frame};
use kv::Clock;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use table::memory::MemoryCharge;
use tonic::{Status, body::Body};

use crate::{
    backlog::{self, Backlog, PROGRESS_BYTES, STALLED_AFTER},
    long_message::{LONG_MESSAGE_BYTES, LongMessage, MessageBudget},
};

/// What a call takes with a short request and a short answer, in bytes: its headers, its task and tonic's buffers.
pub const CALL_BYTES: usize = 48 << 10;
/// The size of the flag and the length that precede each message.
const PREFIX_BYTES: usize = 5;
/// What a field of two bytes can take once it is decoded, as an element of a growing vector.
const DECODED_FIELD_BYTES: usize = 192;
/// How long a message that has arrived waits for room to be decoded. Those that wait may keep each other waiting.
const DECODING_WAIT: Duration = Duration::from_secs(5);
/// The interval at which each connection looks whether its client takes its answers.
const STALL_POLL: Duration = Duration::from_millis(500);

/// Returns the status for a call that the node has no memory for.
pub fn out_of_memory(error: &SqlError) -> Status {
    let detail = error.detail.as_deref().unwrap_or_default();
    Status::resource_exhausted(format!("{} (SQLSTATE {})\nDETAIL: {detail}", error.message, error.sqlstate.0))
}

/// What the calls of a service take.
#[derive(Clone, Copy, Debug)]
pub struct CallCost {
    /// The bytes that are charged for as long as a call lasts. With 0, a call with short messages is never refused.
    pub call_bytes: usize,
    /// The size of the longest message, in bytes.
    pub max_message_bytes: usize,
    /// How many copies of a message exist while it is handled.
    pub message_copies: usize,
}

/// As the extension of a response, the memory that the handler has reserved for its answer and the encoded copy.
#[derive(Clone, Debug)]
pub struct AnswerCharge(pub Arc<MemoryCharge>);

/// The memory of the calls of one connection.
#[derive(Debug)]
pub struct ConnectionMemory {
    messages: MessageBudget,
    /// The number of encoded answers that HTTP/2 has not sent completely.
    unsent_answers: AtomicUsize,
    /// Grows whenever the client has taken a slice of an answer.
    progress: AtomicU64,
}

impl ConnectionMemory {
    /// Creates the record of a new connection.
    pub fn new(messages: MessageBudget) -> Arc<Self> {
        Arc::new(ConnectionMemory { messages, unsent_answers: AtomicUsize::new(0), progress: AtomicU64::new(0) })
    }

    /// Completes once the connection must be closed, because the memory of its unread answers is needed.
    pub async fn stalled(self: Arc<Self>) {
        let mut waited = Duration::ZERO;
        while waited < STALLED_AFTER || !backlog::is_crowded() {
            let had_unsent_answers = self.unsent_answers.load(Relaxed) > 0;
            let progress = self.progress.load(Relaxed);
            SystemClock.sleep(STALL_POLL).await;
            let is_stalled = had_unsent_answers && self.progress.load(Relaxed) == progress;
            waited = if is_stalled { waited + STALL_POLL } else { Duration::ZERO };
        }
    }

    /// Lets `handler` answer `request`, at the expense of the group of the empty `charge`. The answer is
    /// RESOURCE_EXHAUSTED if there is no room for the call or one of its messages.
    pub async fn serve<F: Future<Output = Response<Body>>>(
        self: Arc<Self>,
        request: Request<Body>,
        cost: CallCost,
        mut charge: MemoryCharge,
        handler: impl FnOnce(Request<Body>) -> F,
    ) -> Response<Body> {
        if let Err(error) = charge.try_resize(cost.call_bytes) {
            return out_of_memory(&error).into_http();
        }

        // tonic drops the body of a request before the handler works on its message.
        let message_charge = Arc::new(Mutex::new(charge.sibling()));
        let request = request.map(|body| {
            let charge = Arc::clone(&message_charge);
            Requests { body, input: BytesMut::new(), messages: self.messages.clone(), cost, charge }.into_body()
        });
        let mut response = handler(request).await;

        let reserved = response.extensions_mut().remove::<AnswerCharge>();
        let call = Arc::new(Call { connection: self, charge });
        response.map(|body| Body::new(Answers { body, rest: Bytes::new(), reserved, call }))
    }
}

/// The body of a request, as a sequence of whole messages.
struct Requests {
    body: Body,
    input: BytesMut,
    messages: MessageBudget,
    cost: CallCost,
    /// Counts the copies of the message that is being handled.
    charge: Arc<Mutex<MemoryCharge>>,
}

impl Requests {
    fn into_body(self) -> Body {
        Body::new(StreamBody::new(stream::try_unfold(self, |mut requests| async move {
            Ok::<_, Status>(requests.next_message().await?.map(|message| (Frame::data(message), requests)))
        })))
    }

    /// Appends the next bytes to `input`. Returns `false` at the end of the body.
    async fn fill(&mut self) -> Result<bool, Status> {
        let Some(frame) = self.body.frame().await.transpose()? else { return Ok(false) };
        if let Some(data) = frame.data_ref() {
            self.input.extend_from_slice(data);
        }
        Ok(true)
    }

    /// Returns the next message with its prefix, or `None` at the end of the body.
    async fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        let truncated = || Status::internal("the request ends within a message");
        while self.input.len() < PREFIX_BYTES {
            if !self.fill().await? {
                return if self.input.is_empty() { Ok(None) } else { Err(truncated()) };
            }
        }

        let length = (&self.input[1..]).get_u32() as usize;
        let limit = self.cost.max_message_bytes;
        if length > limit {
            return Err(Status::out_of_range(format!("a message has up to {limit} bytes, this one has {length}")));
        }

        let bytes = PREFIX_BYTES + length;
        if bytes <= LONG_MESSAGE_BYTES {
            while self.input.len() < bytes {
                if !self.fill().await? {
                    return Err(truncated());
                }
            }
            return Ok(Some(self.input.split_to(bytes).freeze()));
        }

        let charge = self.charge.lock().sibling();
        let mut message = LongMessage::new(&self.messages, charge, self.input[0], bytes);
        while !message.receive(&mut self.input) && !message.is_lost() {
            if !self.fill().await? {
                return Err(truncated());
            }
        }
        let message = message.into_bytes().map_err(|skipped| out_of_memory(&skipped.into()))?.freeze();
        self.charge_copies(&message).await?;
        Ok(Some(message))
    }

    /// Charges what it takes to decode and handle `message`, in the place of the message before it.
    async fn charge_copies(&mut self, message: &Bytes) -> Result<(), Status> {
        let mut charge = {
            let mut previous = self.charge.lock();
            previous.set(0);
            previous.sibling()
        };
        charge.set(message.len());

        let field_bytes = count_fields(&message[PREFIX_BYTES..]) * DECODED_FIELD_BYTES;
        let bytes = message.len() * self.cost.message_copies + field_bytes;
        self.messages.make_room(&mut charge, bytes, DECODING_WAIT).await.map_err(|error| out_of_memory(&error))?;
        *self.charge.lock() = charge;
        Ok(())
    }
}

/// Returns the number of fields at the top level of a message of Protocol Buffers, up to the first malformed one.
fn count_fields(mut message: &[u8]) -> usize {
    let mut count = 0;
    while let Ok((tag, wire_type)) = decode_key(&mut message)
        && skip_field(wire_type, tag, &mut message, DecodeContext::default()).is_ok()
    {
        count += 1;
    }
    count
}

/// A call whose handler has answered. It lasts until the last byte of the answer has been sent.
struct Call {
    connection: Arc<ConnectionMemory>,
    charge: MemoryCharge,
}

/// The body of a response. It hands HTTP/2 one slice at a time, which shows whether the client makes progress.
struct Answers {
    body: Body,
    /// What has not been handed on of the current [`UnsentAnswer`].
    rest: Bytes,
    reserved: Option<AnswerCharge>,
    call: Arc<Call>,
}

impl hyper::body::Body for Answers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rest.is_empty() {
            let data = match ready!(Pin::new(&mut self.body).poll_frame(cx)?).map(Frame::into_data) {
                Some(Ok(data)) => data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            };
            let mut answer = UnsentAnswer::new(data, Arc::clone(&self.call));
            if let Err(error) = answer.count(self.reserved.take().is_some()) {
                self.body = Body::empty();
                let mut trailers = HeaderMap::new();
                out_of_memory(&error).add_header(&mut trailers)?;
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
            self.rest = Bytes::from_owner(answer);
        } else {
            self.call.connection.progress.fetch_add(1, Relaxed);
        }

        // The last slice takes the answer with it.
        let is_last = self.rest.len() <= PROGRESS_BYTES;
        let slice = if is_last { std::mem::take(&mut self.rest) } else { self.rest.split_to(PROGRESS_BYTES) };
        Poll::Ready(Some(Ok(Frame::data(slice))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}

/// Encoded messages, which count until HTTP/2 drops their last slice.
struct UnsentAnswer {
    data: Bytes,
    call: Arc<Call>,
    charge: MemoryCharge,
    backlog: Backlog,
}

impl UnsentAnswer {
    fn new(data: Bytes, call: Arc<Call>) -> Self {
        call.connection.unsent_answers.fetch_add(1, Relaxed);
        let charge = call.charge.sibling();
        UnsentAnswer { data, call, backlog: Backlog::of_results(charge.sibling()), charge }
    }

    /// Fails with 53200 if unread answers have filled the node, unless this one is short or has reserved its memory.
    fn count(&mut self, is_reserved: bool) -> SqlResult<()> {
        self.charge.set(self.data.len());
        let bytes = self.data.len() + self.call.charge.bytes();
        if is_reserved || self.data.len() <= CALL_BYTES {
            self.backlog.set(bytes);
        }
        self.backlog.grow_to(bytes)
    }
}

impl AsRef<[u8]> for UnsentAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for UnsentAnswer {
    fn drop(&mut self) {
        self.call.connection.unsent_answers.fetch_sub(1, Relaxed);
        self.call.connection.progress.fetch_add(1, Relaxed);
    }
}

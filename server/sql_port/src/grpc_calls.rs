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
//!
//! The clients of the KV service are one group, and a request cannot wait once it arrives. So answers leave room for
//! requests ([`AnswerCharge`]), and one connection can fill the group neither with answers nor with calls.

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
use memory::MemoryCharge;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tokio::time::timeout;
use tonic::{Status, body::Body};

use crate::{
    backlog::{self, Backlog, PROGRESS_BYTES, STALLED_AFTER},
    long_message::{LONG_MESSAGE_BYTES, LongMessage, MessageBudget, ROOM_POLL},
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
/// The size of the slices in which HTTP/2 gets an answer. It sends the answers of a connection in turns, so with larger
/// slices a steady reader of many answers would finish none for seconds.
const SLICE_BYTES: usize = 32 << 10;
/// How long an answer or a short message waits for memory.
const ROOM_WAIT: Duration = Duration::from_secs(10);
/// An [`AnswerCharge`] of at most this many bytes is not held back for the sake of others.
const SHORT_ANSWER_BYTES: usize = 32 << 10;
/// Beyond this many calls of a connection, surplus ones leave room for requests, as answers do.
const MANY_CALLS: usize = 64;

/// The bytes of all calls of the process that exceed the [`CallCost::assured_calls`] of their connections.
static SURPLUS_CALL_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The number of encoded answers of the process that HTTP/2 has not sent completely.
static UNSENT_ANSWERS: AtomicUsize = AtomicUsize::new(0);
/// Grows whenever an [`AnswerCharge`], a message or a surplus call finds no room on the node.
static SHORTAGES: AtomicU64 = AtomicU64::new(0);

/// Returns the bytes of answers above which a connection gets no further long ones. Surplus calls get three times that.
fn connection_answer_limit() -> usize {
    memory::meter().map_or(usize::MAX, |meter| meter.limit_bytes()) / 16
}

/// Returns the status for a call that the node has no memory for.
pub fn out_of_memory(error: &SqlError) -> Status {
    let detail = error.detail.as_deref().unwrap_or_default();
    Status::resource_exhausted(format!("{} (SQLSTATE {})\nDETAIL: {detail}", error.message, error.sqlstate.0))
}

/// What the calls of a service take.
#[derive(Clone, Copy, Debug)]
pub struct CallCost {
    /// The bytes that are charged for as long as a call lasts. With 0, an assured call with short messages is never
    /// refused.
    pub call_bytes: usize,
    /// A connection has more calls than this only while few others do.
    pub assured_calls: usize,
    /// The size of the longest message, in bytes.
    pub max_message_bytes: usize,
    /// How many copies of a message exist while it is handled.
    pub message_copies: usize,
    /// Whether a short message with many fields waits for room too. Its handler must then not wait for more.
    pub counts_short_messages: bool,
}

impl CallCost {
    /// Returns what it takes to decode and handle `message`, which has its prefix, in bytes.
    fn handling_bytes(&self, message: &[u8]) -> usize {
        message.len() * self.message_copies + count_fields(&message[PREFIX_BYTES..]) * DECODED_FIELD_BYTES
    }
}

/// The memory that a handler reserves for its answer and the encoded copy. It lasts until the answer has been sent.
#[derive(Debug)]
pub struct AnswerCharge {
    connection: Arc<ConnectionMemory>,
    charge: MemoryCharge,
}

impl AnswerCharge {
    /// Creates an empty charge, which belongs to no tenant.
    pub fn new(connection: &Arc<ConnectionMemory>) -> Self {
        AnswerCharge { connection: Arc::clone(connection), charge: MemoryCharge::default() }
    }

    /// Counts at least `bytes`. Returns false if the connection or the node has no room for that now.
    pub fn grow_if_room(&mut self, bytes: usize) -> bool {
        let before = self.charge.bytes();
        if bytes <= before {
            return true;
        }

        let is_held_back =
            bytes > SHORT_ANSWER_BYTES && (self.is_connection_full() || !self.charge.leaves_room(bytes - before));
        if is_held_back || !self.charge.resize_if_room(bytes) {
            return false;
        }
        self.connection.answer_bytes.fetch_add(bytes - before, Relaxed);
        true
    }

    /// Gives up what it counts, and waits to count `bytes`. Stalled requests and stalled connections give way to it.
    /// Fails with 53200 after 10 s.
    pub async fn await_room(&mut self, bytes: usize) -> SqlResult<()> {
        self.set(0);
        let connection = Arc::clone(&self.connection);
        let waiting = async {
            let _head = connection.waiting_answers.lock().await;
            while !self.grow_if_room(bytes) {
                if self.is_connection_full() {
                    SystemClock.sleep(ROOM_POLL).await;
                } else {
                    connection.demand_room().await;
                }
            }
        };

        let detail = "Other answers, of this connection or of the node, have left no room for this one.";
        timeout(ROOM_WAIT, waiting).await.map_err(|_| memory::out_of_memory().with_detail(detail))
    }

    /// Returns a response that takes the charge to [`ConnectionMemory::serve`].
    pub fn into_response<T>(self, answer: T) -> tonic::Response<T> {
        let mut response = tonic::Response::new(answer);
        response.extensions_mut().insert(Arc::new(self));
        response
    }

    fn is_connection_full(&self) -> bool {
        self.connection.answer_bytes.load(Relaxed) - self.charge.bytes() >= connection_answer_limit()
    }

    fn set(&mut self, bytes: usize) {
        self.connection.answer_bytes.fetch_add(bytes.wrapping_sub(self.charge.bytes()), Relaxed);
        self.charge.set(bytes);
    }
}

impl Drop for AnswerCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The memory of the calls of one connection.
#[derive(Debug)]
pub struct ConnectionMemory {
    messages: MessageBudget,
    calls: AtomicUsize,
    /// The number of its calls that count in [`SURPLUS_CALL_BYTES`].
    surplus_calls: AtomicUsize,
    /// The sum of its [`AnswerCharge`]s.
    answer_bytes: AtomicUsize,
    /// Only the first answer that waits looks for room, so each connection has the same chance.
    waiting_answers: tokio::sync::Mutex<()>,
    /// The same for short messages.
    waiting_messages: tokio::sync::Mutex<()>,
    /// The number of encoded answers that HTTP/2 has not sent completely.
    unsent_answers: AtomicUsize,
    /// The bytes that the client has taken, and [`PROGRESS_BYTES`] for each whole answer. It wraps around.
    progress: AtomicUsize,
}

impl ConnectionMemory {
    /// Creates the record of a new connection.
    pub fn new(messages: MessageBudget) -> Arc<Self> {
        Arc::new(ConnectionMemory {
            messages,
            calls: AtomicUsize::new(0),
            surplus_calls: AtomicUsize::new(0),
            answer_bytes: AtomicUsize::new(0),
            waiting_answers: tokio::sync::Mutex::default(),
            waiting_messages: tokio::sync::Mutex::default(),
            unsent_answers: AtomicUsize::new(0),
            progress: AtomicUsize::new(0),
        })
    }

    /// Evicts a stalled message, or else gives stalled connections a moment to give way.
    async fn demand_room(&self) {
        if !self.messages.evict_stalled() {
            SHORTAGES.fetch_add(1, Relaxed);
            SystemClock.sleep(ROOM_POLL).await;
        }
    }

    /// Completes once the connection must be closed, because the memory of its unread answers is needed.
    pub async fn stalled(self: Arc<Self>) {
        let mut waited = Duration::ZERO;
        let mut progress = self.progress.load(Relaxed);
        loop {
            let had_unsent_answers = self.unsent_answers.load(Relaxed) > 0;
            let shortages = SHORTAGES.load(Relaxed);
            SystemClock.sleep(STALL_POLL).await;

            waited += STALL_POLL;
            if !had_unsent_answers || self.progress.load(Relaxed).wrapping_sub(progress) >= PROGRESS_BYTES {
                waited = Duration::ZERO;
                progress = self.progress.load(Relaxed);
            }

            let holds_much = self.answer_bytes.load(Relaxed) > PROGRESS_BYTES || self.surplus_calls.load(Relaxed) > 0;
            let is_in_the_way = holds_much && SHORTAGES.load(Relaxed) != shortages;
            if waited >= STALLED_AFTER && (is_in_the_way || backlog::is_crowded()) {
                return;
            }
        }
    }

    /// Lets `handler` answer `request`, at the expense of the group of the empty `charge`. The answer is
    /// RESOURCE_EXHAUSTED if there is no room for the call or one of its messages.
    pub async fn serve<F: Future<Output = Response<Body>>>(
        self: Arc<Self>,
        request: Request<Body>,
        cost: CallCost,
        charge: MemoryCharge,
        handler: impl FnOnce(Request<Body>) -> F,
    ) -> Response<Body> {
        let call = match Call::admit(Arc::clone(&self), cost, charge) {
            Ok(call) => Arc::new(call),
            Err(error) => return out_of_memory(&error).into_http(),
        };

        // tonic drops the body of a request before the handler works on its message.
        let message_charge = Arc::new(Mutex::new(call.charge.sibling()));
        let request = request.map(|body| {
            let charge = Arc::clone(&message_charge);
            Requests { body, input: BytesMut::new(), connection: self, cost, charge }.into_body()
        });
        let mut response = handler(request).await;

        let reserved = response.extensions_mut().remove::<Arc<AnswerCharge>>().and_then(Arc::into_inner);
        response.map(|body| Body::new(Answers { body, rest: Bytes::new(), reserved, call }))
    }
}

/// The body of a request, as a sequence of whole messages.
struct Requests {
    body: Body,
    input: BytesMut,
    connection: Arc<ConnectionMemory>,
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
            let message = self.input.split_to(bytes).freeze();
            if self.cost.counts_short_messages {
                self.charge_short_message(&message).await?;
            }
            return Ok(Some(message));
        }

        let charge = self.charge.lock().sibling();
        displace_unread_answers(charge.sibling(), bytes * self.cost.message_copies).await;
        let mut message = LongMessage::new(&self.connection.messages, charge, self.input[0], bytes);
        while !message.receive(&mut self.input) && !message.is_lost() {
            if !self.fill().await? {
                return Err(truncated());
            }
        }
        let message = message.into_bytes().map_err(|skipped| out_of_memory(&skipped.into()))?.freeze();
        self.charge_copies(&message).await?;
        Ok(Some(message))
    }

    /// Charges a short message that takes more than its call has paid for. It can wait, so it leaves room for long ones.
    async fn charge_short_message(&mut self, message: &Bytes) -> Result<(), Status> {
        let bytes = self.cost.handling_bytes(message);
        if bytes <= CALL_BYTES {
            return Ok(());
        }

        let connection = &self.connection;
        let mut charge = self.charge.lock().sibling();
        let waiting = async {
            let _head = connection.waiting_messages.lock().await;
            while !(charge.leaves_room(bytes) && charge.resize_if_room(bytes)) {
                connection.demand_room().await;
            }
        };
        timeout(ROOM_WAIT, waiting).await.map_err(|_| out_of_memory(&memory::out_of_memory()))?;
        *self.charge.lock() = charge;
        Ok(())
    }

    /// Charges what it takes to decode and handle `message`, in the place of the message before it.
    async fn charge_copies(&mut self, message: &Bytes) -> Result<(), Status> {
        let mut charge = {
            let mut previous = self.charge.lock();
            previous.set(0);
            previous.sibling()
        };
        charge.set(message.len());

        let bytes = self.cost.handling_bytes(message);
        let charged = self.connection.messages.make_room(&mut charge, bytes, DECODING_WAIT).await;
        charged.map_err(|error| out_of_memory(&error))?;
        *self.charge.lock() = charge;
        Ok(())
    }
}

/// Waits a little for the group of the empty `probe` to have room for `bytes`, while connections that leave answers unread
/// may give way. A long message cannot wait once it arrives.
async fn displace_unread_answers(mut probe: MemoryCharge, bytes: usize) {
    let waiting = async {
        while UNSENT_ANSWERS.load(Relaxed) > 0 && probe.could_hold(bytes) && !probe.resize_if_room(bytes) {
            SHORTAGES.fetch_add(1, Relaxed);
            SystemClock.sleep(ROOM_POLL).await;
        }
    };
    // Without room, the message is refused as it arrives.
    let _ = timeout(2 * STALLED_AFTER, waiting).await;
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

/// A call. It lasts until the last byte of its answer has been sent.
struct Call {
    connection: Arc<ConnectionMemory>,
    charge: MemoryCharge,
    /// Its part of [`SURPLUS_CALL_BYTES`]; 0 for an assured call.
    surplus_bytes: usize,
}

impl Call {
    /// Fails with 53200 if there is no room for another call of this connection.
    fn admit(connection: Arc<ConnectionMemory>, cost: CallCost, charge: MemoryCharge) -> SqlResult<Call> {
        let other_calls = connection.calls.fetch_add(1, Relaxed);
        let is_surplus = other_calls >= cost.assured_calls;
        let bytes = if is_surplus { cost.call_bytes.max(CALL_BYTES) } else { cost.call_bytes };
        let mut call = Call { connection, charge, surplus_bytes: if is_surplus { bytes } else { 0 } };

        if is_surplus {
            call.connection.surplus_calls.fetch_add(1, Relaxed);
            let are_too_many = SURPLUS_CALL_BYTES.fetch_add(bytes, Relaxed) >= 3 * connection_answer_limit();
            if are_too_many || (other_calls >= MANY_CALLS && !call.charge.leaves_room(bytes)) {
                SHORTAGES.fetch_add(1, Relaxed);
                return Err(memory::out_of_memory().with_detail("This node has too many calls at a time."));
            }
        }
        call.charge.try_resize(bytes)?;
        Ok(call)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.connection.calls.fetch_sub(1, Relaxed);
        if self.surplus_bytes > 0 {
            self.connection.surplus_calls.fetch_sub(1, Relaxed);
            SURPLUS_CALL_BYTES.fetch_sub(self.surplus_bytes, Relaxed);
        }
    }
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
            let mut answer = UnsentAnswer::new(data, Arc::clone(&self.call), self.reserved.take());
            if let Err(error) = answer.count() {
                self.body = Body::empty();
                let mut trailers = HeaderMap::new();
                out_of_memory(&error).add_header(&mut trailers)?;
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
            self.rest = Bytes::from_owner(answer);
        }

        // The last slice takes the answer with it.
        if self.rest.len() <= SLICE_BYTES {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.rest)))));
        }
        let slice = Slice { data: self.rest.split_to(SLICE_BYTES), call: Arc::clone(&self.call) };
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(slice)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}

/// A part of an answer. It counts as progress when HTTP/2 drops it.
struct Slice {
    data: Bytes,
    call: Arc<Call>,
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Slice {
    fn drop(&mut self) {
        self.call.connection.progress.fetch_add(self.data.len(), Relaxed);
    }
}

/// Encoded messages, which count until HTTP/2 drops their last slice.
struct UnsentAnswer {
    data: Bytes,
    call: Arc<Call>,
    /// Counts the answer in the place of `charge`, if its handler has reserved memory.
    reserved: Option<AnswerCharge>,
    charge: MemoryCharge,
    backlog: Backlog,
}

impl UnsentAnswer {
    fn new(data: Bytes, call: Arc<Call>, reserved: Option<AnswerCharge>) -> Self {
        call.connection.unsent_answers.fetch_add(1, Relaxed);
        UNSENT_ANSWERS.fetch_add(1, Relaxed);
        let charge = call.charge.sibling();
        UnsentAnswer { data, call, reserved, backlog: Backlog::of_results(charge.sibling()), charge }
    }

    /// Fails with 53200 if unread answers have filled the node, unless this one is short or has reserved its memory.
    fn count(&mut self) -> SqlResult<()> {
        match &mut self.reserved {
            Some(reserved) => reserved.set(self.data.len()),
            None => self.charge.set(self.data.len()),
        }

        let bytes = self.data.len() + self.call.charge.bytes();
        if self.reserved.is_some() || self.data.len() <= CALL_BYTES {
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
        UNSENT_ANSWERS.fetch_sub(1, Relaxed);
        self.call.connection.progress.fetch_add(PROGRESS_BYTES, Relaxed);
    }
}

//! Tests of the frame protocol over real sockets.

use std::{io, sync::Arc, time::Duration};

use bytes::{BufMut, BytesMut};
use futures::FutureExt;
use node::CallError;
use platform::{
    MESSAGE_BYTES_MAX,
    clock::{Tasks, on_thread},
    socket::{FRAMES_MARKER, Socket, exchange_preface},
};
use prost::Message;
use tokio::{io::AsyncReadExt, net::TcpListener, sync::mpsc};

use super::{
    Frame, FrameKind,
    calls::FrameCalls,
    connection::take_frame,
    put_frame, put_header,
    serve::{ResponseFuture, serve},
};

const LONG: Duration = Duration::from_secs(60);

type Events = mpsc::UnboundedSender<&'static str>;

struct CancelReport(Events);

impl Drop for CancelReport {
    fn drop(&mut self) {
        _ = self.0.send("cancelled");
    }
}

/// Returns each request as its response, except for "wait" and "break".
fn echo(events: &Events, frame: Frame) -> io::Result<Option<ResponseFuture>> {
    let text = String::decode(frame.payload)?;
    if text == "break" {
        return Err(io::Error::other("told to"));
    }
    let report = (text == "wait").then(|| CancelReport(events.clone()));
    let response = async move {
        if let Some(_report) = report {
            std::future::pending::<()>().await;
        }
        text.encode_to_vec()
    };
    Ok(Some(response.boxed()))
}

struct Client(FrameCalls, String);

impl Client {
    async fn call(&self, text: &str, limit: Duration) -> Result<String, CallError> {
        self.0.call::<String, String>(&self.1, FrameKind::Kv, &text.to_owned(), limit).await
    }
}

async fn listen() -> (TcpListener, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, Client(FrameCalls::new(Arc::default(), Tasks::default()), address))
}

async fn accept(listener: &TcpListener) -> Box<dyn Socket> {
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.set_nodelay(true).unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), FRAMES_MARKER);
    Box::new(stream)
}

async fn echo_server() -> (Client, mpsc::UnboundedReceiver<&'static str>) {
    let (listener, client) = listen().await;
    let (sender, events) = mpsc::unbounded_channel();
    Tasks::default().run("server", async move {
        loop {
            let socket = accept(&listener).await;
            let sender = sender.clone();
            Tasks::default().run("connection", serve(socket, move |frame| echo(&sender, frame)).map(drop));
        }
    });
    (client, events)
}

#[tokio::test]
async fn calls_pass_each_other_are_cancelled_and_reconnect() {
    let (client, mut events) = echo_server().await;
    let mut waiting = Box::pin(client.call("wait", LONG));
    let large = "x".repeat(10 << 20);
    assert!(futures::poll!(&mut waiting).is_pending());
    let (first, second) = tokio::join!(client.call(&large, LONG), client.call("small", LONG));
    assert!(first.unwrap() == large && second.unwrap() == "small");
    drop(waiting);
    assert_eq!(events.recv().await, Some("cancelled"));
    assert!(matches!(client.call("wait", Duration::from_millis(10)).await, Err(CallError::Lost(_))));
    assert_eq!(events.recv().await, Some("cancelled"));
    assert_eq!(client.call("break", LONG).await, Err(CallError::Lost(format!("{}: told to", client.1))));
    assert_eq!(client.call("again", LONG).await.unwrap(), "again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn threads_outside_the_runtime_get_their_own_responses() {
    let (client, _events) = echo_server().await;
    let run = move |thread: u32| {
        for text in (0..1000).map(|number| format!("{thread} {number}")) {
            assert_eq!(futures::executor::block_on(client.call(&text, LONG)).unwrap(), text);
        }
    };
    let run = Arc::new(run);
    let threads = [0, 1, 2, 3].map(|thread| {
        let run = run.clone();
        std::thread::spawn(move || run(thread))
    });
    on_thread(move || threads.into_iter().for_each(|thread| thread.join().unwrap())).await;
}

#[tokio::test]
async fn a_refused_connection_means_never_sent() {
    let (listener, client) = listen().await;
    let (answer, ()) = tokio::join!(client.call("", LONG), accept(&listener).map(drop));
    assert!(matches!(answer, Err(CallError::Unreachable(_))), "{answer:?}");
    drop(listener);
    assert!(matches!(client.call("", LONG).await, Err(CallError::Unreachable(_))));
}

#[tokio::test]
async fn a_silent_peer_loses_its_connection_and_a_slow_call_does_not() {
    let (listener, silent) = listen().await;
    let (slow, _events) = echo_server().await;
    let greet = async {
        let mut socket = accept(&listener).await;
        exchange_preface(&mut socket).await.unwrap();
        socket
    };
    let (lost, late, _socket) = tokio::join!(silent.call("", LONG), slow.call("wait", Duration::from_secs(6)), greet);
    assert_eq!(lost, Err(CallError::Lost(format!("{}: the peer is silent", silent.1))));
    assert_eq!(late, Err(CallError::Lost(format!("{}: nothing within 6s", slow.1))));
}

#[test]
fn a_frame_is_taken_only_when_it_is_complete_and_valid() {
    let mut bytes = BytesMut::new();
    let mut input = BytesMut::new();
    put_frame(&mut bytes, FrameKind::Pd, 7, b"abc");
    for byte in bytes {
        assert!(take_frame(&mut input).unwrap().is_none());
        input.put_u8(byte);
    }
    let frame = take_frame(&mut input).unwrap().unwrap();
    assert_eq!((frame.kind, frame.id, &frame.payload[..]), (FrameKind::Pd, 7, &b"abc"[..]));
    put_header(&mut input, FrameKind::Kv, 8, MESSAGE_BYTES_MAX + 1);
    assert!(take_frame(&mut input).is_err());
    input[..5].copy_from_slice(&[0, 0, 0, 0, 99]);
    assert!(take_frame(&mut input).is_err());
}

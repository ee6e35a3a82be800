//! What entries and hosts say to each other, beside the client's own protocol.
//!
//! A connection to a host begins with a request and its response. Each is a protobuf message after its length, a
//! big-endian `u16`. That suffices, because a startup packet has at most 10,000 bytes. Release 0.2 has used the tags 1
//! to 3 of a request. Each release refuses the other's requests, and the session then runs on its entry node.

use std::{collections::BTreeMap, io};

use bytes::{Buf, BufMut, BytesMut};
use gateway::config::Startup;
use memory::MemoryCharge;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The type byte of a [`Signal`]. No message of PostgreSQL's protocol has it.
pub const SIGNAL: u8 = 0xF4;
/// The size of the type and the length of a message in PostgreSQL's protocol.
pub const HEADER_BYTES: usize = 5;
/// The greatest size of a signal. The longest has a ticket and a host's name.
const SIGNAL_BYTES_MAX: usize = 1 << 10;

/// The random bytes by which an entry claims a session on its new host.
pub type Ticket = [u8; 16];

/// The first message of a connection to a host.
#[derive(Clone, PartialEq, Message)]
pub struct HostRequest {
    #[prost(oneof = "Request", tags = "4, 5, 6, 7, 8, 9")]
    pub request: Option<Request>,
}

/// What a host is asked.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Request {
    /// Opens a session without a login. Only a node may ask for that.
    #[prost(message, tag = "4")]
    Open(Login),
    /// Logs a client in.
    #[prost(message, tag = "5")]
    Connect(Client),
    /// Passes a client's CancelRequest on.
    #[prost(message, tag = "6")]
    Cancel(CancelKey),
    /// Begins the pings: the host answers each empty message with a [`HostStatus`].
    #[prost(message, tag = "7")]
    Watch(()),
    /// Offers the state of a session. Only a node may do so. It is true if the session could also stay where it is.
    #[prost(bool, tag = "8")]
    Transfer(bool),
    /// Claims a session that has been transferred.
    #[prost(message, tag = "9")]
    Redeem(Redemption),
}

/// A client that the entry node has authenticated.
#[derive(Clone, PartialEq, Message)]
pub struct Login {
    #[prost(string, tag = "1")]
    user: String,
    #[prost(string, tag = "2")]
    database: String,
    #[prost(btree_map = "string, string", tag = "3")]
    parameters: BTreeMap<String, String>,
    /// The client's ADDRESS:PORT.
    #[prost(string, tag = "4")]
    pub client_address: String,
    #[prost(string, optional, tag = "5")]
    system_user: Option<String>,
    /// Whether the client's connection to the entry node has TLS.
    #[prost(bool, tag = "6")]
    pub has_tls: bool,
    /// The client speaks version 3.`protocol_minor` of the PostgreSQL protocol.
    #[prost(uint32, tag = "7")]
    pub protocol_minor: u32,
    /// The ADDRESS:PORT of the entry node to which the client has connected.
    #[prost(string, tag = "8")]
    server_address: String,
}

impl Login {
    /// Describes a client. It must not have asked for a replication connection.
    pub fn new(startup: Startup, has_tls: bool, protocol_minor: u32) -> Login {
        debug_assert!(!startup.is_replication, "replication connections are not relayed");
        Login {
            user: startup.user,
            database: startup.database,
            parameters: startup.parameters.into_iter().collect(),
            client_address: startup.client_address,
            server_address: startup.server_address,
            system_user: startup.system_user,
            has_tls,
            protocol_minor,
        }
    }

    /// Returns the parameters of the client's session.
    pub fn startup(&self) -> Startup {
        Startup {
            user: self.user.clone(),
            database: self.database.clone(),
            parameters: self.parameters.clone().into_iter().collect(),
            client_address: self.client_address.clone(),
            server_address: self.server_address.clone(),
            system_user: self.system_user.clone(),
            ..Startup::default()
        }
    }
}

/// A client that has not logged in, as a proxy sees it.
#[derive(Clone, PartialEq, Message)]
pub struct Client {
    /// The parameters of its startup packet.
    #[prost(btree_map = "string, string", tag = "1")]
    pub parameters: BTreeMap<String, String>,
    /// It speaks version 3.`protocol_minor` of the PostgreSQL protocol.
    #[prost(uint32, tag = "2")]
    pub protocol_minor: u32,
    /// Its ADDRESS:PORT.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Whether a load balancer has named that address.
    #[prost(bool, tag = "4")]
    pub is_balanced: bool,
    /// The ADDRESS:PORT of the proxy.
    #[prost(string, tag = "5")]
    pub local_address: String,
    /// The certificate that the proxy has shown, in DER; `None` without TLS.
    #[prost(bytes = "vec", optional, tag = "6")]
    pub server_certificate: Option<Vec<u8>>,
    /// The common name of the client's verified certificate.
    #[prost(string, optional, tag = "7")]
    pub certificate: Option<String>,
    /// Whether the host is to refuse at once if the role or the database is at its `CONNECTION LIMIT` there, so that the
    /// proxy can ask another. Otherwise the client learns of that after its login.
    #[prost(bool, tag = "8")]
    pub needs_room: bool,
}

/// The contents of a CancelRequest.
#[derive(Clone, PartialEq, Message)]
pub struct CancelKey {
    #[prost(uint32, tag = "1")]
    pub pid: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub secret: Vec<u8>,
}

/// An entry's claim to a session.
#[derive(Clone, PartialEq, Message)]
pub struct Redemption {
    #[prost(bytes = "vec", tag = "1")]
    pub ticket: Vec<u8>,
    /// The number of the client's bytes that the old host gets in all.
    #[prost(uint64, tag = "2")]
    pub sent_bytes: u64,
}

/// A host's answer. It is empty if the request is granted.
#[derive(Clone, PartialEq, Message)]
pub struct HostResponse {
    #[prost(oneof = "Refusal", tags = "1, 2")]
    pub refusal: Option<Refusal>,
}

/// Why a request is not granted.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Refusal {
    /// Another node may grant it.
    #[prost(string, tag = "1")]
    Unavailable(String),
    /// The `CONNECTION LIMIT` of the role or the database is reached. A new client gets 53300 with this message.
    #[prost(string, tag = "2")]
    ConnectionLimit(String),
}

impl Refusal {
    /// Returns the refusal of a host that is unavailable for this reason.
    pub fn because(reason: impl ToString) -> Refusal {
        Refusal::Unavailable(reason.to_string())
    }

    /// Returns the text of the refusal.
    pub fn into_reason(self) -> String {
        let (Refusal::Unavailable(reason) | Refusal::ConnectionLimit(reason)) = self;
        reason
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Refusal::because(error)
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Unavailable(reason) => io::Error::other(reason),
            Refusal::ConnectionLimit(reason) => io::Error::new(io::ErrorKind::QuotaExceeded, reason),
        }
    }
}

/// A host's answer to a ping.
#[derive(Clone, PartialEq, Message)]
pub struct HostStatus {
    /// The id of its cluster; 0 until it has joined one.
    #[prost(uint64, tag = "1")]
    pub cluster: u64,
    /// The gRPC addresses of the cluster's nodes.
    #[prost(string, repeated, tag = "2")]
    pub members: Vec<String>,
    /// Why it takes no session now.
    #[prost(string, optional, tag = "3")]
    pub obstacle: Option<String>,
    /// The number of sessions that it runs.
    #[prost(uint32, tag = "4")]
    pub sessions: u32,
}

/// What a host tells the entry between two messages for the client. It has the form of such a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Signal {
    /// The client of a proxy has logged in.
    LoggedIn,
    /// The entry is to stop reading from the client, and to redeem the ticket at this gRPC address.
    Move(Ticket, String),
    /// The move has failed, and the session goes on here.
    Stay,
    /// The session has moved.
    Switch,
    /// The session has ended, and the client has been sent all that it is to get.
    End,
}

impl Signal {
    /// Appends the signal to the output for the entry.
    pub fn encode(&self, output: &mut BytesMut) {
        let body = match self {
            Signal::LoggedIn => b"L".to_vec(),
            Signal::Move(ticket, address) => [&b"M"[..], &ticket[..], address.as_bytes()].concat(),
            Signal::Stay => b"S".to_vec(),
            Signal::Switch => b"W".to_vec(),
            Signal::End => b"E".to_vec(),
        };
        output.put_u8(SIGNAL);
        output.put_u32(body.len() as u32 + 4);
        output.put_slice(&body);
    }

    /// Takes the signal at the start of `input` off it. Returns `None` unless a whole one is there.
    pub fn cut(input: &mut BytesMut) -> io::Result<Option<Signal>> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "a host has sent a malformed signal");
        let Some(&[SIGNAL, a, b, c, d]) = input.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize + 1;
        if !(HEADER_BYTES..=SIGNAL_BYTES_MAX).contains(&length) {
            return Err(malformed());
        }

        let signal = match input.get(HEADER_BYTES..length) {
            None => return Ok(None),
            Some([b'L']) => Signal::LoggedIn,
            Some([b'M', rest @ ..]) => {
                let (ticket, address) = rest.split_first_chunk().ok_or_else(malformed)?;
                Signal::Move(*ticket, String::from_utf8(address.to_vec()).map_err(|_| malformed())?)
            }
            Some([b'S']) => Signal::Stay,
            Some([b'W']) => Signal::Switch,
            Some([b'E']) => Signal::End,
            Some(_) => return Err(malformed()),
        };
        input.advance(length);
        Ok(Some(signal))
    }
}

/// Sends a message. Fails if it has 64 KiB or more.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Message) -> io::Result<()> {
    let body = message.encode_to_vec();
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &body[..]].concat()).await?;
    stream.flush().await
}

/// Reads a message, and no byte beyond it.
pub async fn receive<M: Message + Default>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<M> {
    let length = stream.read_u16().await?;
    let mut body = vec![0; usize::from(length)];
    stream.read_exact(&mut body).await?;
    M::decode(&body[..]).map_err(io::Error::other)
}

/// Grants a request, or refuses it.
pub async fn respond(stream: &mut (impl AsyncWrite + Unpin), refusal: Option<Refusal>) -> io::Result<()> {
    send(stream, &HostResponse { refusal }).await
}

/// Reads a response. Fails if it is a refusal.
pub async fn receive_grant(stream: &mut (impl AsyncRead + Unpin)) -> Result<(), Refusal> {
    let response: HostResponse = receive(stream).await?;
    response.refusal.map_or(Ok(()), Err)
}

/// Sends up to 4 GiB after their length, a big-endian `u32`.
pub async fn send_bulk(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_u32(u32::try_from(bytes.len()).map_err(io::Error::other)?).await?;
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Reads what [`send_bulk`] has sent. Fails if that is longer than `bytes_max`, or if the node has no room for it.
pub async fn receive_bulk(stream: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await? as usize;
    let mut charge = MemoryCharge::default();
    if length > bytes_max || charge.try_resize(length).is_err() {
        return Err(io::Error::other(format!("there is no room for {length} bytes of a session")));
    }

    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

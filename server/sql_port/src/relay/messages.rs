//! The request and the response with which a connection from an entry node to a host begins.
//!
//! Each is a protobuf message after its length, a big-endian `u16`. That suffices, because a startup packet has at most
//! 10,000 bytes.

use std::{collections::BTreeMap, io};

use gateway::config::Startup;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// What an entry node asks of a host.
#[derive(Clone, PartialEq, Message)]
pub struct HostRequest {
    /// The id of the entry node's gateway, which is new after each start.
    #[prost(uint64, tag = "1")]
    pub entry_gateway: u64,
    #[prost(oneof = "HostRequestBody", tags = "2, 3")]
    pub body: Option<HostRequestBody>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum HostRequestBody {
    /// Opens a session. If the host accepts, the rest of the connection speaks the PostgreSQL protocol.
    #[prost(message, tag = "2")]
    Open(Login),
    /// Ends all sessions of the entry node: at once if true, and otherwise as soon as each is outside a transaction.
    #[prost(bool, tag = "3")]
    Shutdown(bool),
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

/// A host's answer. It has no body if the request is granted.
#[derive(Clone, PartialEq, Message)]
pub struct HostResponse {
    #[prost(oneof = "Refusal", tags = "1, 2")]
    pub refusal: Option<Refusal>,
}

/// Why a host does not open a session.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Refusal {
    /// The host cannot take the session, for this reason. It runs on the entry node.
    #[prost(string, tag = "1")]
    Unavailable(String),
    /// The `CONNECTION LIMIT` of the role or the database is reached. The client gets 53300 with this message.
    #[prost(string, tag = "2")]
    ConnectionLimit(String),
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

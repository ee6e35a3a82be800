//! The secret that closes the gRPC and HTTP ports of a node without certificates to the other users of its machine.
//!
//! Each process of a node has a secret of its own, in the file `SECRET` of its data directory. A caller learns the
//! file's path from the node, and shows that it can read the file. So nodes with different directories share nothing,
//! and a command needs no flag, no working directory and no home. Whoever may read the data may also call the node.
//!
//! Another user can listen on the port of a node that is stopped. He gains nothing by that:
//!
//! - Nodes and commands never send the secret. Their proof holds for one connection to one address ([`handshake`]).
//! - Other programs send it as a bearer token. But a node writes a new one at each start, once it holds its ports.
//! - A node talks only to programs of its own user ([`Callees::OwnUser`]), so he cannot pose as a peer.
//!
//! A node of cluster version 8 neither has nor proves a secret. The kernel tells whose it is ([`socket_owner`]), so even
//! during an upgrade a newer node is closed to other users. That does not replace the secret, because a tunnel or a
//! proxy of the node's user would lend its identity to all who use it.
//!
//! Prometheus runs as another user, and needs a credential that outlasts a restart. That is the file `METRICS_TOKEN`,
//! which opens nothing but `/metrics`.

pub mod handshake;
pub mod socket_owner;
mod token;

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    path::{Path, PathBuf},
};

use anyhow::Context;
use parking_lot::RwLock;
use tokio::{net::TcpStream, time::timeout};

use self::token::Token;
use crate::{
    resolver::Resolver,
    socket::{CONNECT_TIMEOUT, connect_first, connect_tcp},
};

/// The name of the secret's file in a data directory.
pub const SECRET_FILE: &str = "SECRET";
/// The name of the file with the token for `/metrics` in a data directory.
pub const METRICS_TOKEN_FILE: &str = "METRICS_TOKEN";

/// What a running node demands of its callers.
pub struct PortSecret {
    secret: Token,
    metrics_token: RwLock<Token>,
    /// The absolute path of the secret's file.
    path: PathBuf,
    /// The addresses at which callers may reach the gRPC port; never empty.
    addresses: Vec<SocketAddr>,
}

impl PortSecret {
    /// Writes a new secret into `data_dir`, and a token for the metrics unless there is one. The node must already
    /// listen on its ports. `listen` and `advertise` are the addresses of its gRPC port.
    pub fn create(data_dir: &Path, listen: SocketAddr, advertise: &str) -> anyhow::Result<PortSecret> {
        let data_dir = data_dir.canonicalize().with_context(|| format!("data directory {}", data_dir.display()))?;
        let create = |path: &Path| Token::create(path).with_context(|| format!("{} cannot be written", path.display()));

        let path = data_dir.join(SECRET_FILE);
        let secret = create(&path)?;
        let metrics_path = data_dir.join(METRICS_TOKEN_FILE);
        let metrics_token = match Token::read(&metrics_path) {
            Ok((token, _)) => token,
            Err(_) => create(&metrics_path)?,
        };

        // Another port is that of a proxy. Another address with the same port is only a second meaning of a name, such
        // as ::1 for localhost, and anybody may listen there.
        let proxy = advertise.to_socket_addrs().into_iter().flatten().filter(|address| address.port() != listen.port());
        let addresses = [listen].into_iter().chain(proxy).collect();
        Ok(PortSecret { secret, metrics_token: RwLock::new(metrics_token), path, addresses })
    }

    /// Reads the token for the metrics again. If that fails, the former one stays in use.
    pub fn reload_metrics_token(&self) -> anyhow::Result<()> {
        let path = self.path.with_file_name(METRICS_TOKEN_FILE);
        let (token, _) = Token::read(&path).with_context(|| path.display().to_string())?;
        *self.metrics_token.write() = token;
        Ok(())
    }

    /// Returns whether the value of an `Authorization` header has the secret.
    pub fn opens_all(&self, authorization: &str) -> bool {
        self.secret.is_bearer_of(authorization)
    }

    /// Returns whether the value of an `Authorization` header has the secret or the token for the metrics.
    pub fn opens_metrics(&self, authorization: &str) -> bool {
        self.opens_all(authorization) || self.metrics_token.read().is_bearer_of(authorization)
    }
}

/// Whom a caller is willing to talk to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Callees {
    /// Nobody is asked for a secret, and none is proven. This is for connections with TLS.
    #[default]
    Unasked,
    /// Anybody. A secret is proven to those that have one. This is for commands, and for nodes with `--insecure`.
    Anybody,
    /// Only the programs of this process's user.
    OwnUser,
}

impl Callees {
    /// Connects to the gRPC port at `address`, and proves its secret if it has one. Fails with `PermissionDenied` if
    /// that cannot be done, or if the callee is not one of these. Each step has its own time limit.
    pub(crate) async fn connect(self, resolver: &Resolver, address: &str) -> io::Result<TcpStream> {
        let mut stream = connect_tcp(resolver, address, CONNECT_TIMEOUT).await?;
        let callee = stream.peer_addr()?;
        // A node with a secret listens only on loopback.
        let may_have_secret = callee.ip().to_canonical().is_loopback();
        if self == Callees::Unasked || (self == Callees::Anybody && !may_have_secret) {
            return Ok(stream);
        }
        if timeout(CONNECT_TIMEOUT, handshake::prove(&mut stream, callee, self)).await?? {
            return Ok(stream);
        }

        // The callee has taken the handshake for a broken request, so it needs a new connection. Its owner is checked
        // first: while it listens, nobody else can.
        if self == Callees::OwnUser && !socket_owner::is_own_listener(callee)? {
            return Err(denied(format!("the program at {callee} is not of this node's user: {OTHER_USERS_ADVICE}")));
        }
        connect_first(&[callee], CONNECT_TIMEOUT).await
    }
}

const OTHER_USERS_ADVICE: &str = "nodes of several users or machines need --certs-dir";

fn denied(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

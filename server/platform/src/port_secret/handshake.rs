//! The exchange by which a caller and a node show each other that they know the node's secret. It precedes all else on
//! a connection.
//!
//! ```text
//!   caller ── MARKER, nonce, the address that it has reached ───────────────► node
//!          ◄── MARKER, nonce, proof, length (u16) and path of the secret's file ──
//!          ── proof ────────────────────────────────────────────────────────►
//! ```
//!
//! A proof is an HMAC of its sender's side, both nonces and the address. A node signs only its own addresses. So a
//! program on another port can neither replay a proof, nor pass the exchange on to a node and then take the connection
//! over. The node proves first, so a stranger learns nothing about a file that he names.

use std::{
    ffi::OsString,
    io,
    net::{IpAddr, SocketAddr},
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::MetadataExt,
    },
    path::{Path, PathBuf},
};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    Callees, OTHER_USERS_ADVICE, PortSecret, SECRET_FILE, denied,
    token::{BYTES, Token, random_bytes},
};
use crate::socket::Socket;

/// The first byte of either side. Neither TLS nor HTTP/2 begins with it.
pub const MARKER: u8 = 0xF5;

/// An IPv6 address and a port.
type Address = [u8; 18];

/// What the proofs of one connection cover.
struct Transcript {
    caller_nonce: [u8; BYTES],
    node_nonce: [u8; BYTES],
    address: Address,
}

impl Transcript {
    fn of_node(&self) -> Vec<u8> {
        self.of_side(b"node")
    }

    fn of_caller(&self) -> Vec<u8> {
        self.of_side(b"caller")
    }

    fn of_side(&self, side: &[u8]) -> Vec<u8> {
        [side, &self.caller_nonce, &self.node_nonce, &self.address].concat()
    }
}

fn encode(address: SocketAddr) -> Address {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let mut bytes = Address::default();
    bytes[..16].copy_from_slice(&ip.octets());
    bytes[16..].copy_from_slice(&address.port().to_be_bytes());
    bytes
}

async fn read_array<const N: usize>(socket: &mut impl Socket) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    socket.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Performs the node's side, from the caller's [`MARKER`] on. Fails unless the caller has proven the secret.
pub async fn demand(socket: &mut impl Socket, port: &PortSecret) -> io::Result<()> {
    let _marker = socket.read_u8().await?;
    let caller_nonce = read_array(socket).await?;
    let reached: Address = read_array(socket).await?;

    // For any other address the proof does not fit, and the caller says why.
    let own = port.addresses.iter().copied().map(encode).find(|own| *own == reached);
    let address = own.unwrap_or_else(|| encode(port.addresses[0]));
    let transcript = Transcript { caller_nonce, node_nonce: random_bytes()?, address };

    let proof = port.secret.sign(&transcript.of_node());
    let path = port.path.as_os_str().as_bytes();
    let length = u16::try_from(path.len()).map_err(io::Error::other)?.to_be_bytes();
    socket.write_all(&[&[MARKER][..], &transcript.node_nonce, proof.as_ref(), &length, path].concat()).await?;

    let proof: [u8; BYTES] = read_array(socket).await?;
    if !port.secret.has_signed(&transcript.of_caller(), &proof) {
        return Err(denied("the caller does not know the secret".to_owned()));
    }
    Ok(())
}

/// Performs the caller's side with the program at `callee`. Returns false if that answers in another protocol.
pub(super) async fn prove(socket: &mut impl Socket, callee: SocketAddr, callees: Callees) -> io::Result<bool> {
    let caller_nonce = random_bytes()?;
    let address = encode(callee);
    socket.write_all(&[&[MARKER][..], &caller_nonce, &address].concat()).await?;
    if socket.read_u8().await? != MARKER {
        return Ok(false);
    }

    let transcript = Transcript { caller_nonce, node_nonce: read_array(socket).await?, address };
    let proof: [u8; BYTES] = read_array(socket).await?;
    let mut path = vec![0; usize::from(socket.read_u16().await?)];
    socket.read_exact(&mut path).await?;
    let path = PathBuf::from(OsString::from_vec(path));

    let secret = read_secret(&path, callees)?;
    if !secret.has_signed(&transcript.of_node(), &proof) {
        return Err(denied(format!(
            "the program at {callee} is not the node whose secret is in {path:?}. Without --certs-dir, a node is reached \
             only at its --listen or --advertise address, and through no other proxy or tunnel"
        )));
    }
    socket.write_all(secret.sign(&transcript.of_caller()).as_ref()).await?;
    Ok(true)
}

/// Reads the file that a callee has named. Errors show its path escaped, because a stranger may have chosen it.
fn read_secret(path: &Path, callees: Callees) -> io::Result<Token> {
    if !path.is_absolute() || !path.ends_with(SECRET_FILE) {
        return Err(denied(format!("the program at this address names {path:?}, which is no node's secret")));
    }

    let advice = match callees {
        Callees::OwnUser => OTHER_USERS_ADVICE,
        _ => "run the command on the node's machine, as the node's user or with sudo",
    };
    let (secret, file) = Token::read(path).map_err(|error| {
        denied(format!("the node demands its secret, but {path:?} cannot be read: {error}; {advice}"))
    })?;

    let is_private = file.uid() == rustix::process::geteuid().as_raw() && file.mode() & 0o077 == 0;
    if callees == Callees::OwnUser && !is_private {
        return Err(denied(format!("the secret in {path:?} is not that of this node's user alone: {advice}")));
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    const LISTEN: &str = "127.0.0.1:26257";

    fn node(dir: &Path, advertise: &str) -> PortSecret {
        PortSecret::create(dir, LISTEN.parse().unwrap(), advertise).unwrap()
    }

    /// Returns whether a caller that has reached `address` is admitted. Both sides must agree on that.
    async fn admits(port: &PortSecret, address: &str, callees: Callees) -> bool {
        let (mut near, mut far) = tokio::io::duplex(4096);
        let proving = async move { prove(&mut near, address.parse().unwrap(), callees).await };
        let (proven, admitted) = tokio::join!(proving, demand(&mut far, port));
        assert_eq!(proven.is_ok(), admitted.is_ok(), "{proven:?}, {admitted:?}");
        admitted.is_ok()
    }

    #[tokio::test]
    async fn a_proof_holds_only_at_the_addresses_of_the_node() {
        let dir = tempfile::tempdir().unwrap();
        for (advertise, reached, is_admitted) in [
            (LISTEN, LISTEN, true),
            (LISTEN, "[::ffff:127.0.0.1]:26257", true),
            (LISTEN, "127.0.0.1:26258", false),
            ("127.0.0.1:26258", "127.0.0.1:26258", true),
            ("[::1]:26257", "[::1]:26257", false),
        ] {
            let port = node(dir.path(), advertise);
            assert_eq!(admits(&port, reached, Callees::OwnUser).await, is_admitted, "{advertise} at {reached}");
        }
    }

    #[tokio::test]
    async fn a_node_trusts_no_secret_that_others_can_read() {
        let dir = tempfile::tempdir().unwrap();
        let port = node(dir.path(), LISTEN);
        fs::set_permissions(&port.path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(!admits(&port, LISTEN, Callees::OwnUser).await);
        assert!(admits(&port, LISTEN, Callees::Anybody).await);
    }

    #[tokio::test]
    async fn a_node_refuses_its_own_proof() {
        let dir = tempfile::tempdir().unwrap();
        let port = node(dir.path(), LISTEN);
        let (mut near, mut far) = tokio::io::duplex(4096);
        let echo = async {
            near.write_all(&[&[MARKER][..], &[0; BYTES], &encode(port.addresses[0])].concat()).await.unwrap();
            let answer: [u8; 1 + 2 * BYTES] = read_array(&mut near).await.unwrap();
            near.write_all(&answer[1 + BYTES..]).await.unwrap();
        };
        let ((), admitted) = tokio::join!(echo, demand(&mut far, &port));
        assert_eq!(admitted.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn only_a_file_of_that_name_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("master.key");
        let link = dir.path().join(SECRET_FILE);
        Token::create(&key).unwrap();
        std::os::unix::fs::symlink(&key, &link).unwrap();
        assert!(read_secret(&key, Callees::Anybody).is_err());
        assert!(read_secret(&link, Callees::Anybody).is_err());
    }
}

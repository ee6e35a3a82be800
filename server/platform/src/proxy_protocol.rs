//! The PROXY protocol, versions 1 and 2: a header by which a load balancer names the client behind a connection.
//!
//! Login rules, the log and `pg_stat_activity` then see the client's address instead of the balancer's. Whoever may send
//! a header can claim any address, so the peer's address alone decides what its first bytes are:
//!
//! * A peer in `--proxy-protocol-from` must send a header. If it were optional, a client could send its own through a
//!   balancer that adds none.
//! * No other peer's bytes are read as one.
//!
//! pgwire reads the header, and no byte after it. The protocol itself bounds its size: 107 bytes in version 1, and 64 KiB
//! in version 2.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
    time::Duration,
};

pub use ipnet::IpNet;
use pgwire::tokio::{ProxyProtocolConfig, ensure_proxy_protocol};
use tokio::net::TcpStream;

/// How long a header may take. A balancer sends it at once, so this only has to cover lost packets.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Parses one value of `--proxy-protocol-from`: a network such as `10.0.0.0/24`, or a single address.
pub fn parse_network(text: &str) -> Result<IpNet, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_canonical().into());
    }

    match text.parse::<IpNet>() {
        // No peer would be in it, because `Balancers::contains` takes each IPv4 address in its own form.
        Ok(IpNet::V6(network)) if network.addr().to_ipv4_mapped().is_some() => {
            Err("write a network of IPv4 in its own form, such as 10.0.0.0/24".to_owned())
        }
        Ok(network) => Ok(network),
        Err(_) => Err("expected an IP address such as 10.0.0.5, or a network such as 10.0.0.0/24".to_owned()),
    }
}

/// A listed peer has not sent a valid header. The text is for both the log and the client.
#[derive(Debug, thiserror::Error)]
#[error(
    "connections from {peer} must begin with a PROXY protocol header, because --proxy-protocol-from lists that address \
     ({reason}). Make the load balancer send one, or connect from another address"
)]
pub struct MissingHeader {
    peer: IpAddr,
    reason: String,
}

/// The peers that send the PROXY protocol. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Balancers(ProxyProtocolConfig);

impl Balancers {
    /// Lists the peers in `networks`.
    pub fn new(networks: impl IntoIterator<Item = IpNet>) -> Balancers {
        Balancers(ProxyProtocolConfig::new(networks).with_header_timeout(HEADER_TIMEOUT))
    }

    /// Returns whether `peer` is listed.
    pub fn contains(&self, peer: IpAddr) -> bool {
        self.0.trusted_networks.iter().any(|network| network.contains(&peer.to_canonical()))
    }

    /// Returns the address of the client behind `socket`, which was just accepted from `peer`.
    ///
    /// That is `peer` itself if it is not listed, or if its header names no client, as those of health checks do. Returns
    /// `None` if a listed peer hangs up without a byte, which is a health check too.
    pub async fn client_address(
        &self,
        socket: &TcpStream,
        peer: SocketAddr,
    ) -> Result<Option<SocketAddr>, MissingHeader> {
        if !self.contains(peer.ip()) {
            return Ok(Some(peer));
        }

        let missing = |reason: String| MissingHeader { peer: peer.ip().to_canonical(), reason };
        match tokio::time::timeout(self.0.header_timeout, socket.peek(&mut [0])).await {
            Ok(Ok(0) | Err(_)) => return Ok(None),
            Ok(Ok(_)) => {}
            Err(_) => return Err(missing(format!("nothing came for {:?}", self.0.header_timeout))),
        }

        // pgwire closes its socket on an error, but the caller still has to tell the client why.
        let duplicate = duplicate(socket).map_err(|error| missing(error.to_string()))?;
        let proxied = ensure_proxy_protocol(duplicate, &self.0).await.map_err(|error| missing(error.to_string()))?;
        let client = proxied.proxy_header().and_then(|header| header.client);
        Ok(Some(client.unwrap_or(peer)))
    }
}

fn duplicate(socket: &TcpStream) -> io::Result<TcpStream> {
    TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    fn listing(network: &str) -> Balancers {
        Balancers::new([parse_network(network).unwrap()])
    }

    /// Returns the two ends of a connection on loopback: the sender's, and the accepted one with its peer.
    async fn connection() -> (TcpStream, TcpStream, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, peer) = listener.accept().await.unwrap();
        (sender, socket, peer)
    }

    /// Sends `bytes`. Returns the client's IP address, and the bytes that are left for the next protocol.
    async fn receive(balancers: &Balancers, bytes: &[u8]) -> Result<(String, Vec<u8>), MissingHeader> {
        let (mut sender, mut socket, peer) = connection().await;
        sender.write_all(bytes).await.unwrap();
        sender.shutdown().await.unwrap();

        let client = balancers.client_address(&socket, peer).await?.unwrap();
        let mut rest = Vec::new();
        socket.read_to_end(&mut rest).await.unwrap();
        Ok((client.ip().to_string(), rest))
    }

    #[tokio::test]
    async fn exactly_the_header_is_read() {
        let binary = [SIGNATURE, &[0x21, 0x11, 0, 12, 192, 0, 2, 7, 192, 0, 2, 1, 0x30, 0x39, 0x15, 0x38]].concat();
        let local = [SIGNATURE, &[0x20, 0, 0, 0]].concat();
        let cases: [(&[u8], &str); 5] = [
            (b"PROXY TCP4 192.0.2.7 192.0.2.1 12345 5432\r\n", "192.0.2.7"),
            (b"PROXY TCP6 2001:db8::7 2001:db8::1 12345 5432\r\n", "2001:db8::7"),
            (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
            (&binary, "192.0.2.7"),
            (&local, "127.0.0.1"),
        ];
        for (header, client) in cases {
            let received = receive(&listing("127.0.0.0/8"), &[header, b"startup"].concat()).await.unwrap();
            assert_eq!(received, (client.to_owned(), b"startup".to_vec()));
        }
    }

    #[tokio::test]
    async fn a_peer_that_is_not_listed_cannot_claim_an_address() {
        let header = b"PROXY TCP4 192.0.2.7 192.0.2.1 12345 5432\r\n";
        for balancers in [Balancers::default(), listing("192.0.2.1")] {
            assert_eq!(receive(&balancers, header).await.unwrap(), ("127.0.0.1".to_owned(), header.to_vec()));
        }
    }

    #[tokio::test]
    async fn a_listed_peer_must_send_a_whole_header() {
        let endless = [&b"PROXY "[..], &[b'x'; 200]].concat();
        let cut = [SIGNATURE, &[0x21, 0x11, 0, 12, 192]].concat();
        let cases: [&[u8]; 4] = [b"\0\0\0\x08\x04\xd2\x16\x2f", b"PROXY TCP4 192.0.2\r\n", &endless, &cut];
        for bytes in cases {
            let error = receive(&listing("127.0.0.1"), bytes).await.unwrap_err().to_string();
            assert!(error.starts_with("connections from 127.0.0.1 must begin with a PROXY protocol header"), "{error}");
        }
    }

    #[tokio::test]
    async fn silence_is_an_error_but_hanging_up_is_not() {
        let balancers = Balancers(listing("127.0.0.1").0.with_header_timeout(Duration::from_millis(200)));
        let (mut sender, socket, peer) = connection().await;
        assert!(balancers.client_address(&socket, peer).await.is_err());

        sender.shutdown().await.unwrap();
        assert_eq!(listing("127.0.0.1").client_address(&socket, peer).await.unwrap(), None);
    }

    #[test]
    fn only_addresses_and_networks_can_be_listed() {
        assert!(listing("10.0.0.0/24").contains("::ffff:10.0.0.9".parse().unwrap()));
        assert!(!listing("10.0.0.5").contains("10.0.0.6".parse().unwrap()));
        for text in ["", "balancer.example", "10.0.0.0/33", "10.0.0.5:5432", "::ffff:10.0.0.0/120"] {
            assert!(parse_network(text).is_err(), "{text}");
        }
    }
}

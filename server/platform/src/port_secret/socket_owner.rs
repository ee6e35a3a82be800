//! Asks the kernel whether a TCP socket on this machine belongs to this process's user (proc_net(5)).

use std::{
    fmt::Write,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// Returns whether this process's user listens at `address`, or on all addresses of its family with that port.
pub(super) fn is_own_listener(address: SocketAddr) -> io::Result<bool> {
    let any = if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let unconnected = SocketAddr::new(any, 0);
    if !address.ip().is_loopback() {
        return Ok(false);
    }
    Ok(is_own(address, unconnected)? || is_own(SocketAddr::new(any, address.port()), unconnected)?)
}

/// Returns whether this process's user holds the socket at `local` that is connected to `remote`.
pub fn is_own(local: SocketAddr, remote: SocketAddr) -> io::Result<bool> {
    let table = fs::read_to_string(if local.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" })?;
    Ok(owner(&table, local, remote) == Some(rustix::process::geteuid().as_raw()))
}

fn owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let wanted = [in_table(local), in_table(remote)];
    table.lines().find_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let [_, local, remote, _, _, _, _, uid, _, inode, ..] = fields[..] else { return None };
        // A socket that its program has closed has no inode, and is listed as root's.
        if wanted == [local, remote] && inode != "0" { uid.parse().ok() } else { None }
    })
}

/// Writes an address as the kernel does: each four bytes as a number in the machine's byte order.
fn in_table(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let mut text = String::new();
    for word in octets.as_chunks().0 {
        let _ = write!(text, "{:08X}", u32::from_ne_bytes(*word));
    }
    format!("{text}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_has_an_owner_while_it_is_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let caller = TcpStream::connect(address).unwrap();
        let (_accepted, from) = listener.accept().unwrap();
        assert!(is_own_listener(address).unwrap());
        assert!(is_own(from, address).unwrap());

        drop(caller);
        assert!(!is_own(from, address).unwrap());
    }
}

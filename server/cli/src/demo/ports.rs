//! Chooses the demo's ports: at fixed offsets from `--sql-listen`, or any free ones if that has port 0.

use std::net::SocketAddr;

use anyhow::Context;
use tokio::net::TcpSocket;

use super::sql_proxy::ProxyPorts;
use crate::banner::Ports;

/// The offset of the proxy's ports from the first SQL port, and from that of the console. The nodes' come before them.
const PROXY_PORTS_AFTER_FIRST: u16 = 10;
/// The offset of the gRPC ports from the SQL ports.
const GRPC_PORTS_AFTER_SQL: u16 = 100;
/// The offset of the web console's port from the first SQL port. The nodes' own HTTP ports come right after it.
const CONSOLE_PORT_AFTER_SQL: u16 = 200;
/// The offset of the Flight SQL ports from the SQL ports.
const FLIGHT_PORTS_AFTER_SQL: u16 = 300;

/// Assigns the demo's addresses. It must live as long as the nodes, because it keeps their free ports reserved.
pub(super) struct PortAllocator {
    first_sql: SocketAddr,
    /// Sockets that are bound with SO_REUSEADDR, and do not listen. A node can listen on such a port, but Linux does
    /// not offer it to another program as a free one, even while the node is stopped.
    reservations: Vec<TcpSocket>,
}

impl PortAllocator {
    /// Creates the allocator for the value of `--sql-listen`.
    pub fn new(first_sql: SocketAddr) -> PortAllocator {
        PortAllocator { first_sql, reservations: Vec::new() }
    }

    /// Assigns the address of the web console.
    pub fn console(&mut self) -> anyhow::Result<SocketAddr> {
        self.allocate(CONSOLE_PORT_AFTER_SQL)
    }

    /// Assigns the addresses of the proxy.
    pub fn proxy(&mut self) -> anyhow::Result<ProxyPorts> {
        let sql = self.allocate(PROXY_PORTS_AFTER_FIRST)?;
        Ok(ProxyPorts { sql, http: self.allocate(CONSOLE_PORT_AFTER_SQL + PROXY_PORTS_AFTER_FIRST)? })
    }

    /// Assigns the addresses of the node `index`, counted from 0.
    pub fn node(&mut self, index: u16, has_flight: bool) -> anyhow::Result<Ports> {
        Ok(Ports {
            sql: self.allocate(index)?,
            grpc: self.allocate(GRPC_PORTS_AFTER_SQL + index)?,
            http: self.allocate(CONSOLE_PORT_AFTER_SQL + 1 + index)?,
            flight: if has_flight { Some(self.allocate(FLIGHT_PORTS_AFTER_SQL + index)?) } else { None },
        })
    }

    fn allocate(&mut self, offset: u16) -> anyhow::Result<SocketAddr> {
        let first = self.first_sql;
        if first.port() == 0 {
            return self.reserve_free_port().with_context(|| format!("--sql-listen {first} cannot be opened"));
        }

        let port = first.port().checked_add(offset);
        let port = port.with_context(|| format!("--sql-listen {first}: a port up to 65000 is needed"))?;
        Ok(SocketAddr::new(first.ip(), port))
    }

    fn reserve_free_port(&mut self) -> std::io::Result<SocketAddr> {
        let socket = if self.first_sql.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.bind(self.first_sql)?;
        socket.set_reuseaddr(true)?;

        let address = socket.local_addr()?;
        self.reservations.push(socket);
        Ok(address)
    }
}

//! What `start` and `demo` print once they serve SQL. It goes to standard output, so that no log filter hides it.

use std::{io::Write, net::SocketAddr};

/// The addresses of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub sql: SocketAddr,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub flight: Option<SocketAddr>,
}

/// Prints the ready line with the addresses, and then the `paragraphs` for people.
///
/// Programs read the ready line, so its form must stay as `docs/develop/testing.md` describes it.
pub(crate) fn print(ports: Ports, proxy: Option<SocketAddr>, paragraphs: &[String]) {
    let Ports { sql, grpc, http, flight } = ports;
    let mut text = format!("ready sql={sql} grpc={grpc} http={http}");
    if let Some(flight) = flight {
        text += &format!(" flight={flight}");
    }
    if let Some(proxy) = proxy {
        text += &format!(" proxy={proxy}");
    }
    text += &format!("\n\n{}\n", paragraphs.join("\n\n"));

    // Ignore errors, because a program may close the pipe after the first line.
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Returns the command that opens a session at the SQL address `sql` from this machine.
pub(crate) fn psql_command(sql: SocketAddr) -> String {
    let host = if sql.ip().is_unspecified() { "localhost".to_owned() } else { sql.ip().to_string() };
    format!("psql -h {host} -p {} -U postgres", sql.port())
}

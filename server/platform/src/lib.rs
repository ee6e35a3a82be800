//! Operating-system and network facilities that a node and the command-line tools share.
//!
//! ```text
//!   server ──► tools ──► platform    clock, background   real time, tasks, threads for bulk work
//!      └───────────────────▲         data_dir            the locked data directory
//!                                    key_source          master keys, from a file or a command
//!                                    text                the text of a file that a person has saved
//!                                    tcp, tls            a connection's state; certificates and their roles
//!                                    stubs, channels     generated gRPC code, and connections to nodes
//!                                    admin_api           the same for the public admin API
//!                                    socket, relay       a socket to a node: direct, or through a third node
//!                                    resolver            the addresses of a name, with its last answer
//!                                    peer_check          whether a socket has reached the store that was meant
//!                                    port_secret         what a node without certificates demands of its callers
//!                                    preauth_limit       the limit on connections that have not logged in
//!                                    proxy_protocol      the client's address, as a load balancer names it
//!                                    descriptors         the shares of the limit of open files
//!                                    cores               the CPU cores that the process may use
//!                                    memory, telemetry   the resident memory; the export of traces
//! ```
//!
//! This crate does not depend on the SQL crates, so that editing them does not recompile it. It listens on no port; the
//! crate `server` does that.

pub mod admin_api;
pub mod background;
pub mod cgroup;
pub mod channels;
pub mod clock;
pub mod cores;
pub mod data_dir;
pub mod descriptors;
pub mod key_source;
pub mod memory;
pub mod peer_check;
pub mod port_secret;
pub mod preauth_limit;
pub mod proxy_protocol;
pub mod relay;
pub mod resolver;
pub mod socket;
pub mod tcp;
pub mod telemetry;
pub mod text;
pub mod tls;

/// The generated gRPC clients and servers. They use the message types of `proto::wire`.
#[allow(missing_docs, clippy::all, clippy::too_many_lines)]
pub mod stubs {
    tonic::include_proto!("flaredb.v1");
}

/// All services' descriptors, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/flaredb.bin"));

/// The maximum size of a message between nodes: the largest Raft entry, scan response or prewrite, plus overhead.
/// FlareDB never produces a larger one.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Default of `--listen`, and of `--endpoint` in the commands that call a node.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:26257";

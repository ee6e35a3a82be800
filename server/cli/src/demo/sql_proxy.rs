//! The demo's `flaredb proxy`, which gives SQL clients one address for all nodes.

use std::net::SocketAddr;

use anyhow::ensure;
use kv::Clock;
use platform::clock::SystemClock;

use super::{
    child::{ChildProcess, last_line},
    nodes::{Nodes, READY_PAUSE},
};

/// The addresses of the proxy.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProxyPorts {
    pub sql: SocketAddr,
    pub http: SocketAddr,
}

/// Starts the proxy, and waits until it is ready. If it exits meanwhile, fails with the last line of its log.
pub(super) async fn start(nodes: &Nodes, ports: ProxyPorts) -> anyhow::Result<ChildProcess> {
    let arguments = [
        "proxy".to_owned(),
        format!("--listen={}", ports.sql),
        format!("--http-listen={}", ports.http),
        format!("--join={}", nodes.founders()),
    ];
    let log = nodes.data_dir().join("proxy.log");
    let mut process = ChildProcess::spawn(arguments, &log)?;

    while !nodes.is_ready(ports.http).await {
        ensure!(process.exit_status().is_none(), "the proxy has ended: {}", last_line(&log));
        SystemClock.sleep(READY_PAUSE).await;
    }
    Ok(process)
}

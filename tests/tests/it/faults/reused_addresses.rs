//! Nodes that advertise names, and restart with each other's IP addresses before the names follow.

use std::{
    fs::{self, File},
    process::{Child, Command},
};

use anyhow::ensure;
use tests::{
    cluster::{READY_LIMIT, binary, connect},
    names::HostNames,
    ports::Port,
    wait,
};

const NAMES: [&str; 3] = ["first", "second", "third"];

/// A node's process, which is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// Three machines with the IP addresses 127.0.0.1 to 127.0.0.3, which all use the same ports.
struct Machines {
    dir: tempfile::TempDir,
    names: HostNames,
    grpc: Port,
    sql: Port,
}

fn ip_address(machine: usize) -> String {
    format!("127.0.0.{}", machine % NAMES.len() + 1)
}

impl Machines {
    /// Starts each node `shift` machines after its first one.
    fn start_nodes(&self, shift: usize) -> Vec<Process> {
        let address = |host: &str| format!("{host}:{}", self.grpc.number());
        let mut processes = Vec::new();
        for (index, name) in NAMES.into_iter().enumerate() {
            let ip_address = ip_address(index + shift);
            let log = File::create(self.dir.path().join(format!("{name}.log"))).unwrap();
            let mut command = Command::new(binary());
            command
                .args(["start", "--insecure", "--http-listen", "127.0.0.1:0"])
                .args(["--listen", &address(&ip_address), "--advertise", &address(name)])
                .args(["--sql-listen", &format!("{ip_address}:{}", self.sql.number())])
                .args(["--join", &NAMES.map(address).join(",")])
                .arg("--data-dir")
                .arg(self.dir.path().join(name))
                .stdout(log.try_clone().unwrap())
                .stderr(log);
            self.names.preload(&mut command);
            processes.push(Process(command.spawn().unwrap()));
        }
        processes
    }

    fn point_names(&self, shift: usize) {
        for (index, name) in NAMES.into_iter().enumerate() {
            self.names.set(name, &ip_address(index + shift));
        }
    }

    async fn write_on_each_node(&self) {
        for machine in 0..NAMES.len() {
            let connection = format!("host={} port={} user=postgres", ip_address(machine), self.sql.number());
            wait::until("the node takes a write", READY_LIMIT, || async {
                let client = connect(&connection).await?;
                Ok(client.batch_execute("CREATE TABLE IF NOT EXISTS t (n int); INSERT INTO t VALUES (1)").await?)
            })
            .await;
        }
    }
}

#[tokio::test]
async fn nodes_find_each_other_once_their_names_follow() {
    let dir = tempfile::tempdir().unwrap();
    let machines = Machines { names: HostNames::new(dir.path()), dir, grpc: Port::reserve(), sql: Port::reserve() };
    machines.point_names(0);
    let processes = machines.start_nodes(0);
    machines.write_on_each_node().await;
    drop(processes);

    let _processes = machines.start_nodes(1);
    wait::until("each node has reached a wrong store", READY_LIMIT, || async {
        for name in NAMES {
            let log = fs::read_to_string(machines.dir.path().join(format!("{name}.log")))?;
            ensure!(log.contains("the address leads to the wrong store"), "{log}");
        }
        Ok(())
    })
    .await;

    machines.point_names(1);
    machines.write_on_each_node().await;
}

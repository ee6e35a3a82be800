//! A short run of `./dev compat replication`, with the consumers that need no download.

use std::process::Command;

use tests::{cluster, source};

#[test]
fn consumers_follow_a_cluster_through_the_loss_of_their_node() {
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-B", "-m", "tests.compat.replication", "--consumers", "postgresql-15,pg_recvlogical"]);
    command.args(["--changes", "400", "--rounds", "1"]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

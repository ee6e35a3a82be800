//! A short run of `./dev compat replication`, with the consumers that need no download.

use tests::{cluster, source};

#[test]
fn consumers_follow_a_cluster_through_the_loss_of_their_node() {
    let mut command = tests::python();
    command.args(["-B", "-m", "tests.compat.replication", "--consumers", "postgresql,pg_recvlogical"]);
    command.args(["--changes", "400", "--rounds", "1"]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

//! `./dev compat subscription`, with the publishers that need no download.

use tests::{cluster, source};

fn follow(publisher: &str) {
    let mut command = tests::python();
    command.args(["-B", "-m", "tests.compat.subscription", "--publisher", publisher]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn subscriptions_follow_postgresql() {
    follow("postgresql");
}

#[test]
fn subscriptions_follow_another_cluster() {
    follow("flaredb");
}

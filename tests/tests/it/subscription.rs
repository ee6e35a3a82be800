//! `./dev compat subscription`, with the publishers that need no download.

use std::process::Command;

use tests::{cluster, source};

fn follow(publisher: &str) {
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-B", "-m", "tests.compat.subscription", "--publisher", publisher]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn subscriptions_follow_postgresql() {
    follow("postgresql-15");
}

#[test]
fn subscriptions_follow_another_cluster() {
    follow("flaredb");
}

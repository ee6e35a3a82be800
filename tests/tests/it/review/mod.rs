//! Single sign-on and the audit log on real processes. The Python modules beside this file do the work.

use tests::{cluster, source};

fn run(module: &str) {
    let mut command = tests::python();
    command.args(["-m", &format!("tests.tests.it.review.{module}")]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn each_port_refuses_bad_tokens_and_empty_directory_passwords() {
    run("sign_on");
}

#[test]
fn each_path_to_the_data_has_its_audit_line() {
    run("audit_paths");
}

#[test]
fn settings_tokens_and_extensions_hold_on_other_nodes() {
    run("other_nodes");
}

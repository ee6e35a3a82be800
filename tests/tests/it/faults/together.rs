//! Keeps the lists of `./dev faults together` complete. `tests/faults/together/inventory.py` does the work.

use tests::{cluster, source};

#[test]
fn each_command_and_service_is_in_the_lists() {
    let mut command = tests::python();
    command.args(["-B", "-m", "tests.faults.together.inventory"]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

//! A few cells of `./dev compat migrations`, with FlareDB's own serial runs as the reference.

use tests::{cluster, source};

const CELLS: [&str; 8] = [
    "drop_column/create_view",
    "create_view/replace_table",
    "drop_column/create_function",
    "create_policy/rename_column",
    "create_index/drop_function",
    "insert_null/set_not_null",
    "old_reader/type_relabelled",
    "old_writer/type_timestamptz",
];

#[test]
fn overlapping_schema_changes_act_like_serial_ones() {
    let mut command = tests::python();
    command.args(["-B", "-m", "tests.compat.migrations", "--without-postgres"]).args(CELLS);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());

    let output = command.output().expect("Python runs");
    let report = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&report));
}

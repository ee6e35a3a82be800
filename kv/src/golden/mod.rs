//! Golden scripts: a scenario in prose with commands, and what they print. `UPDATE_GOLDENFILES=1` rewrites them.

mod commit_plan;
mod committer;
mod deadlock;
mod grace;
mod latch;
mod region_map;
mod row_locks;
mod script;
mod txn;

use test_each_file::test_each_path;

use script::run;

test_each_path! { in "kv/testscripts/mvcc" as mvcc => |path: &std::path::Path| run(&mut txn::Script::default(), path) }
test_each_path! { in "kv/testscripts/txn" as transactions => |path: &std::path::Path| run(&mut txn::Script::default(), path) }
test_each_path! { in "kv/testscripts/grace" as graces => |path: &std::path::Path| run(&mut grace::Script::default(), path) }
test_each_path! { in "kv/testscripts/latch" as latches => |path: &std::path::Path| run(&mut latch::Script::default(), path) }
test_each_path! { in "kv/testscripts/row_locks" as rows => |path: &std::path::Path| {
    run(&mut row_locks::Script::default(), path)
} }
test_each_path! { in "kv/testscripts/deadlock" as deadlocks => |path: &std::path::Path| {
    run(&mut deadlock::Script::default(), path)
} }
test_each_path! { in "kv/testscripts/region_map" as regions => |path: &std::path::Path| {
    run(&mut region_map::Script::default(), path)
} }
test_each_path! { in "kv/testscripts/commit_plan" as commit_plans => |path: &std::path::Path| {
    run(&mut commit_plan::Script, path)
} }
test_each_path! { in "kv/testscripts/committer" as commits => |path: &std::path::Path| {
    run(&mut committer::Script::default(), path)
} }

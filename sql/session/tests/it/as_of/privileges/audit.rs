//! The past and a branch are audited at least as their original is, or was.

use super::World;

/// Makes the lines reach the client.
const SETUP: &str =
    "postgres: alter role bob set pgaudit.log_client = on; alter role bob set pgaudit.log_level = notice
    create role auditor; create table t as select 1 as k, 2 as other; alter table t owner to bob";

/// Plays `script`, and returns the type and the object of the lines for reads that its last session has got.
async fn read_lines(world: &mut World, script: &str) -> Vec<String> {
    world.play(script).await;
    let notices = world.session.take_notices();
    let lines = notices.iter().filter_map(|notice| notice.message.strip_prefix("AUDIT: "));
    let lines = lines.map(|line| Vec::from_iter(line.split(','))).filter(|fields| fields[3] == "READ");
    lines.map(|fields| format!("{} {}", fields[0], fields[6])).collect()
}

#[tokio::test]
async fn the_audit_role_selects_the_past_by_its_grants_of_any_time() {
    let mut world = World::new().await;
    world.play(SETUP).await;
    world.play("postgres: alter system set pgaudit.role = auditor\nmark").await;
    assert!(read_lines(&mut world, "bob: select k from t AS OF THEN").await.is_empty());

    let logged = ["OBJECT public.t"];
    for change in [
        "grant select (k) on t to auditor",
        "mark\nrevoke all on t from auditor",
        "alter system reset pgaudit.role",
        "drop table t",
    ] {
        let script = format!("postgres: select\n{change}\nbob: select k from t AS OF THEN");
        assert_eq!(read_lines(&mut world, &script).await, logged, "{change}");
    }
}

#[tokio::test]
async fn the_classes_of_that_time_are_logged() {
    let mut world = World::new().await;
    world.play(SETUP).await;
    let script = "postgres: alter database shop set pgaudit.log = 'read'
        mark
        alter database shop reset pgaudit.log
        bob: table t
        begin AS OF THEN
        reset all
        table t
        commit
        table t";
    assert_eq!(read_lines(&mut world, script).await, ["SESSION "]);
}

#[tokio::test]
async fn a_branch_logs_what_its_original_logs_or_has_logged() {
    let mut world = World::new().await;
    world.play(SETUP).await;
    let script = "postgres: alter database shop owner to bob
        alter database shop set pgaudit.log = 'read'
        mark
        bob: create database b template shop as of system time '-0s'
        alter database b reset all
        postgres: alter database shop set pgaudit.log = 'ddl'
        bob: create database c template shop AS OF THEN
        bob@c: show pgaudit.log => read, ddl
        bob@b: table t";
    assert_eq!(read_lines(&mut world, script).await, ["SESSION "]);
}

#[tokio::test]
async fn a_branch_that_lacks_a_grant_of_the_audit_role_logs_all_reads() {
    let mut world = World::new().await;
    world.play(SETUP).await;
    let script = "postgres: alter database shop set pgaudit.role = auditor
        grant select on t to auditor
        mark
        create database b template shop AS OF THEN
        bob@b: table t";
    assert_eq!(read_lines(&mut world, script).await, ["OBJECT public.t"]);

    let script = "postgres: drop table t
        create database c template shop AS OF THEN
        bob@c: table t";
    assert_eq!(read_lines(&mut world, script).await, ["SESSION public.t"]);
}

#[tokio::test]
async fn a_table_is_audited_by_the_parent_that_it_has_got_since() {
    let mut world = World::new().await;
    world.play(SETUP).await;
    let script = "postgres: alter database shop set pgaudit.role = auditor
        create table whole (like t) partition by list (k); grant select on whole to auditor
        mark
        alter table whole attach partition t default
        bob: select k from t AS OF THEN";
    assert_eq!(read_lines(&mut world, script).await, ["OBJECT public.t"]);
}

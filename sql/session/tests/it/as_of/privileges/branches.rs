//! A branch is never more open than its original.

use super::{World, log_in};

#[tokio::test]
async fn a_superusers_branch_reopens_nothing() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create role late login; create role staff; grant staff to bob
            create table kept as select 1 as k; create table revoked as select 2 as k; create table dropped as select 3 as k
            create table narrowed as select 4 as k, 'secret' as gone; create table granted as select 5 as k
            create table members as select 'bob'::name as usr; create table docs as select 6 as k
            alter table docs enable row level security
            create policy of_members on docs using (current_user in (select usr from members))
            create view whole as select to_json(n) from narrowed n; create view simple as table granted
            grant select on kept, revoked, dropped, narrowed, members, docs, whole, simple to staff
            mark
            revoke select on revoked from staff; drop table dropped; alter table narrowed drop gone; delete from members
            grant select on granted to staff
            create database b template shop AS OF THEN
            bob@b: table kept => 1
            table simple => 5
            select k from narrowed => 4
            table narrowed => !42501
            table whole => !42501
            table revoked => !42501
            table dropped => !42501
            table granted => !42501
            table docs => !42501
            postgres@b: table dropped => 3
            postgres: grant staff to late
            create database c template shop AS OF THEN
            postgres@c: set role late; table kept => !42501",
        )
        .await;
}

#[tokio::test]
async fn a_branch_of_the_present_is_an_exact_copy() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table members as select 'bob'::name as usr; create table docs as select 6 as k
            alter table docs enable row level security; grant select on members, docs to bob
            create policy of_members on docs using (current_user in (select usr from members))
            create database b template shop as of system time '-0s'
            bob@b: table docs => 6",
        )
        .await;
}

#[tokio::test]
async fn connect_is_needed_then_and_today() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create role early login createdb; create role late login createdb; create role reader login createdb
            revoke all on database shop from public; grant connect on database shop to early, bob, reader
            mark
            revoke connect on database shop from early; grant connect on database shop to late
            grant pg_read_all_data to reader
            create database b template shop AS OF THEN
            create database c template shop as of system time '-0s'
            early@postgres: create database d template shop AS OF THEN => !42501
            create database d template shop as of system time '-0s' => !42501
            late: create database d template shop AS OF THEN => !42501
            reader: create database d template shop AS OF THEN => !42501",
        )
        .await;

    let connects = |user, database| log_in(&world.node, user, database).is_ok();
    let users = ["bob", "early", "late", "reader", "eve"];
    assert_eq!(users.map(|user| connects(user, "b")), [true, false, false, false, false]);
    assert_eq!(users.map(|user| connects(user, "c")), [true, false, true, true, false]);
}

#[tokio::test]
async fn the_owner_of_a_branch_gets_no_table_of_the_originals_owner() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table t as select 1 as k; grant select on t to pg_database_owner
            bob: create database b template shop as of system time '-0s'
            bob@b: table t => !42501
            create table mine ()",
        )
        .await;
}

#[tokio::test]
async fn a_rewind_has_the_last_privileges() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table members as select 'bob'::name as usr; create table docs as select 6 as k
            create table revoked as select 2 as k; create table misfit as select 3 as k
            alter table docs enable row level security; grant select on members, docs, revoked, misfit to bob
            create policy of_members on docs using (current_user in (select usr from members))
            select lo_from_bytea(7, 'x'); grant select on large object 7 to bob
            create schema other; grant usage on schema other to public; set search_path = other
            create table kept as select 4 as k; create view pay as select k from kept; set search_path = public, other
            mark
            revoke select on revoked from bob; grant select on members to eve; select lo_unlink(7)
            create or replace view other.pay as select 0 as k; grant select on pay, kept to eve
            alter table misfit add tenant int, enable row level security; create policy own on misfit using (tenant = 1)
            drop schema public cascade
            create database b template shop rewind true => !42601
            create database b template shop rewind true AS OF THEN
            bob: create database c template shop rewind true AS OF THEN => !42501
            bob@b: table docs => 6
            select lo_get(7) => \\x78
            table revoked => !42501
            table misfit => !42501
            eve@b: table other.kept => 4
            table other.pay => !42501
            table members => !42501",
        )
        .await;
}

#[tokio::test]
async fn only_a_rewind_brings_a_dropped_rule_back_for_its_earlier_writers() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table s as select 'SECRET' as v; create table rc (k int); create view w as table rc
            create rule r as on insert to rc do also select v from s; grant select, insert on rc, w to bob
            create table kept (k int); create rule r as on insert to kept do also select v from s
            grant insert on kept to bob
            mark
            drop rule r on rc; grant insert on rc to eve
            create database b template shop AS OF THEN
            create database c template shop rewind true AS OF THEN
            bob@b: insert into rc values (1) => !42501
            insert into w values (1) => !42501
            select count(*) from rc => 0
            insert into kept values (1)
            bob@c: insert into rc values (1) => SECRET
            insert into kept values (1)
            eve@c: insert into rc values (1) => !42501",
        )
        .await;
}

#[tokio::test]
async fn only_a_rewind_keeps_the_earlier_writers_of_a_definer_trigger() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table s as select 'SECRET' as v; create table members as select 'bob'::name as usr
            create function fill() returns trigger security definer language plpgsql as $$ begin \
                new.v = (select v from s, members where usr = session_user); return new; end $$
            create table rd (v text); create table dropped (v text); create table disabled (v text)
            create trigger fill before insert on rd for each row execute function fill()
            create trigger fill before insert on dropped for each row execute function fill()
            create trigger fill before insert on disabled for each row execute function fill()
            grant select, insert on rd, dropped, disabled to bob
            mark
            delete from members; grant insert on rd to eve; drop table dropped
            alter table disabled disable trigger fill
            create database b template shop AS OF THEN
            create database c template shop rewind true AS OF THEN
            bob@b: insert into rd values ('') returning v => !42501
            select count(*) from rd => 0
            bob@c: insert into rd values ('')
            insert into dropped values ('')
            insert into disabled values ('') returning v => SECRET
            eve@c: insert into rd values ('') => !42501",
        )
        .await;
}

#[tokio::test]
async fn a_tables_owner_cannot_fire_the_definer_trigger_of_another_role() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table s as select 'SECRET' as v; create table t (v text); alter table t owner to bob
            create function fill() returns trigger security definer language plpgsql as $$ begin \
                new.v = (table s); return new; end $$
            create trigger fill before insert on t for each row execute function fill()
            mark
            drop table s
            create database b template shop AS OF THEN
            create database c template b
            bob@b: grant all on t to bob
            insert into t values ('') returning v => !42501
            delete from t
            bob@c: insert into t values ('') returning v => !42501
            postgres@b: insert into t values ('') returning v => SECRET
            grant execute on function fill to bob
            bob@b: insert into t values ('') returning v => SECRET",
        )
        .await;
}

#[tokio::test]
async fn a_foreign_keys_action_hands_out_nothing() {
    for code in [
        "create function copy() returns trigger language plpgsql as $$ begin insert into log table s; return old; end $$
        create trigger copy before delete on child for each row execute function copy()",
        "create rule copy as on delete to child do also insert into log table s",
    ] {
        let script = format!(
            "postgres: create table s as select 'SECRET' as v; create table log (v text); grant select on log to public
            create table parent (k int primary key); create table child (k int references parent on delete cascade)
            insert into parent values (1); insert into child values (1)
            alter table parent owner to bob; grant delete on parent to eve; create role late login
            {code}
            mark
            drop table s cascade; drop function if exists copy cascade; grant delete on parent to late
            create database b template shop AS OF THEN
            create database c template shop rewind true AS OF THEN
            bob@b: delete from parent => !42501
            eve@b: delete from parent => !42501
            late@c: delete from parent => !42501
            postgres@b: delete from parent; table log => SECRET"
        );
        World::new().await.play(&script).await;
    }
}

#[tokio::test]
async fn only_its_owner_refreshes_a_materialized_view_from_the_past() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table s as select 'SECRET' as v; create view w as table s
            create materialized view m as table w with no data; grant select, maintain on m to bob
            mark
            create or replace view w as select '' as v
            create database b template shop AS OF THEN
            bob@b: refresh materialized view m => !42501",
        )
        .await;
}

#[tokio::test]
async fn no_role_gets_a_grant_of_its_own_in_place_of_a_groups() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create role staff; create role stranger login; create role middle; grant staff to bob
            create table t as select 1 as k; grant select on t to staff; grant select on t to middle with grant option
            set role middle; grant select on t to stranger; reset role
            mark
            grant staff to eve; create role late login
            create database b template shop AS OF THEN
            revoke staff from bob; create role later login
            bob@b: table t => !42501
            postgres@b: revoke select on t from middle cascade
            stranger@b: table t => !42501
            postgres: revoke select on t from middle cascade; drop role stranger",
        )
        .await;
    assert!(log_in(&world.node, "late", "b").is_err());
    assert!(log_in(&world.node, "later", "b").is_err());

    world.play("grant connect on database b to late; grant pg_read_all_data to bob").await;
    assert!(log_in(&world.node, "late", "b").is_ok());
    assert!(log_in(&world.node, "bob", "b").is_err());
}

#[tokio::test]
async fn a_new_member_does_not_read_the_rows_of_the_groups_name() {
    let script =
        "postgres: create role staff; create table t as select 'staff'::name as usr; grant select on t to public
        alter table t enable row level security; create policy own on t using (usr = current_user)
        mark
        grant staff to bob
        create database b template shop AS OF THEN
        eve@b: table t => ()";
    let mut world = World::new().await;
    world.play(script).await;
    assert!(log_in(&world.node, "bob", "b").is_err());
}

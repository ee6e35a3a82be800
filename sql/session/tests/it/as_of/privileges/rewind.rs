//! A branch that takes its template's name becomes a rewind, and a later rewind has the privileges of that one.

use super::{World, log_in};

/// An application whose grants the rule of the past closes: by a policy over memberships, a trigger and a DROP.
const SHOP: &str = "postgres@postgres: alter database shop is_template false
    postgres: create role staff; grant staff to bob; create table members as select 'bob'::name as usr
    create table item (id serial, v text); insert into item (v) values ('old'); create table log (id int)
    alter table item enable row level security; create policy p on item using (current_user in (table members))
    create function note() returns trigger security definer language plpgsql as \
        'begin insert into log values (new.id); return new; end'
    create trigger note before insert on item for each row execute function note()
    grant select, insert on item, members to staff; grant usage on item_id_seq to staff; grant select on item, members to eve
    select lo_from_bytea(7, 'x'); grant select on large object 7 to staff
    mark
    revoke select on members from eve; select lo_unlink(7); create role late login; grant staff to late
    drop schema public cascade";

const WORKS: &str = "bob: select v from item => old
    insert into item (v) values ('new')
    select lo_get(7) => \\x78
    late: table members => bob
    eve: table members => !42501";

const SWAP: &str = "postgres@postgres: alter database shop rename to damaged
    alter database rewound rename to shop";

async fn world_after(scripts: &[&str]) -> World {
    let mut world = World::new().await;
    world.play(SHOP).await;
    for script in scripts {
        world.play(script).await;
    }
    world
}

#[tokio::test]
async fn a_branch_gets_its_grants_with_its_templates_name() {
    let branch = "create database rewound template shop AS OF THEN
        bob@rewound: table item => !42501
        select lo_get(7) => !42501
        postgres@postgres: alter database rewound rename to other
        bob@other: table item => !42501
        postgres@postgres: begin; alter database shop rename to damaged; alter database other rename to shop; rollback
        bob@other: table item => !42501
        select lo_get(7) => !42501
        postgres@postgres: alter database other rename to rewound";
    let mut world = world_after(&[branch]).await;
    assert!(log_in(&world.node, "late", "rewound").is_err());

    world.play(SWAP).await;
    world.play(WORKS).await;
}

#[tokio::test]
async fn the_template_may_be_gone_before_its_name_is_taken() {
    let rename = "postgres@postgres: create database rewound template shop AS OF THEN
        drop database shop
        alter database rewound rename to shop";
    world_after(&[rename, WORKS]).await;

    let undrop = "postgres@postgres: drop database shop\ncreate database shop template shop AS OF THEN";
    world_after(&[undrop, WORKS]).await;
}

#[tokio::test]
async fn what_is_changed_in_the_branch_outlasts_the_rename() {
    let changes = "create database rewound template shop AS OF THEN
        postgres@rewound: revoke select on members from staff; grant select on log to eve
        revoke all on large object 7 from staff; alter table item owner to late; drop owned by eve; grant select on log to bob";
    let checks = "bob: table members => !42501
        select lo_get(7) => !42501
        table log => ()
        select has_table_privilege('item', 'insert'), has_table_privilege('eve', 'item', 'select') => t|f";
    world_after(&[changes, SWAP, checks]).await;
}

#[tokio::test]
async fn only_a_role_that_may_rewind_does_so_by_a_rename() {
    let by_owner = "postgres@postgres: alter database shop owner to bob
        bob@postgres: create database rewound template shop AS OF THEN
        alter database shop rename to damaged
        alter database rewound rename to shop
        bob: table item => !42501
        bob@postgres: drop database shop
        create database shop template damaged AS OF THEN
        bob: table item => !42501
        postgres@postgres: alter database shop rename to rewound; alter database rewound rename to shop";
    world_after(&[by_owner, WORKS]).await;
}

#[tokio::test]
async fn a_rename_ends_the_audit_that_made_up_for_missing_grants() {
    let audited = "postgres: create role auditor; alter database shop set pgaudit.role = auditor; create table t ()
        mark
        grant select on t to auditor
        create database rewound template shop AS OF THEN
        postgres@rewound: select current_setting('pgaudit.log') ilike '%read%' => t";
    let settings = "postgres: select setconfig from pg_db_role_setting s join pg_database d on d.oid = setdatabase \
        where datname = 'shop' => {pgaudit.role=auditor}";
    World::new().await.play(&[audited, SWAP, settings].join("\n")).await;
}

#[tokio::test]
async fn a_second_rewind_has_the_privileges_of_the_first() {
    for cleanup in ["select 1", "drop database damaged"] {
        let again = format!(
            "postgres: revoke select on members from staff; grant select on log to eve; drop table log
            revoke all on large object 7 from staff; revoke connect on database shop from public
            grant connect on database shop to bob, eve; alter database shop set work_mem = '7MB'
            postgres@postgres: {cleanup}
            create database rewound template shop AS OF THEN
            alter database shop rename to damaged_again
            alter database rewound rename to shop
            bob: table members => !42501
            select lo_get(7) => !42501
            show work_mem => 7MB
            select has_table_privilege('item', 'select'), has_table_privilege('eve', 'log', 'insert') => t|f"
        );
        let world = world_after(&["create database rewound template shop AS OF THEN", SWAP, &again]).await;
        assert!(log_in(&world.node, "late", "shop").is_err());
    }
}

#[tokio::test]
async fn a_policy_comes_back_with_what_its_drop_has_cascaded_from() {
    let mistakes = [
        "alter table doc drop tenant cascade",
        "drop function auth.tenant cascade",
        "drop schema auth cascade",
        "drop table members cascade",
        "alter table members drop usr cascade\nalter table doc drop tenant cascade\ndrop table doc",
    ];
    for mistake in mistakes {
        let script = format!(
            "postgres: create schema auth; create function auth.tenant() returns int return 1
            create table members as select 'bob'::name as usr; create table doc (tenant int, body text)
            insert into doc values (1, 'mine'), (2, 'other'); grant select on doc, members to bob, eve
            alter table doc enable row level security
            create policy of_members on doc using (current_user in (select usr from members))
            create policy revoked on doc using (tenant = auth.tenant() or exists (table members))
            create policy of_tenant on doc as restrictive using (tenant = auth.tenant())
            mark
            drop policy revoked on doc
            {mistake}
            create table later ()
            create database direct template shop rewind true AS OF THEN
            create database rewound template shop AS OF THEN
            {SWAP}
            bob@direct: select body from doc => mine
            bob: select body from doc => mine
            eve: select body from doc => ()"
        );
        World::new().await.play(&script).await;
    }
}

#[tokio::test]
async fn a_column_comes_back_with_its_last_grants() {
    let script = "postgres: create table t as select 1 as a, 2 as b, 3 as c; grant select (a, b) on t to bob, eve
        mark
        revoke select (a) on t from eve
        alter table t drop a
        revoke select (b) on t from bob
        alter table t drop b
        create database direct template shop rewind true AS OF THEN
        bob@direct: select a from t => 1
        select b from t => !42501
        eve@direct: select a from t => !42501
        select b from t => 2";
    World::new().await.play(script).await;
}

#[tokio::test]
async fn the_views_of_an_extension_are_no_obstacle_to_the_owner() {
    let script = "postgres: create extension pg_stat_statements; alter database shop owner to bob
        bob: create table t (k int); grant select on t to eve
        mark
        drop table t
        create database direct template shop rewind true AS OF THEN
        eve@direct: table t => ()";
    World::new().await.play(script).await;
}

#[tokio::test]
async fn a_rename_gives_nothing_that_the_template_has_revoked_meanwhile() {
    let script = "postgres: create table t as select 1 as k; create table u as select 2 as k
        mark
        grant select on t to bob, eve; grant select (k) on u to bob, eve
        create database rewound template shop AS OF THEN
        revoke all on t, u from eve";
    let checks = "bob: select * from t, u => 1|2
        eve: table t => !42501
        table u => !42501";
    let mut world = World::new().await;
    world.play(&[script, SWAP, checks].join("\n")).await;
}

#[tokio::test]
async fn a_rewind_hands_out_no_number_again() {
    let script = "postgres: create sequence kept; create sequence falling increment -1; create table t (k serial)
        mark
        select setval('kept', 1000), setval('falling', -1000), setval('t_k_seq', 1000)
        drop table t
        create database direct template shop rewind true AS OF THEN
        create database rewound template shop AS OF THEN
        select setval('kept', 2000)
        postgres@direct: select nextval('kept'), nextval('falling'), nextval('t_k_seq') => 1001|-1001|1001";
    let checks = "postgres: select nextval('kept'), nextval('falling'), nextval('t_k_seq') => 2001|-1001|1001";
    World::new().await.play(&[script, SWAP, checks].join("\n")).await;
}

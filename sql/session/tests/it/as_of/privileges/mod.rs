//! A role reads the past only if it had the right then and has it today.

mod audit;
mod branches;
mod histories;
mod rewind;

use std::{sync::Arc, time::Duration};

use catalog::error::SqlResult;
use gateway::config::Startup;
use session::{LocalSession, SqlNode};

use super::{becomes, connect, local, node, play, play_alone, rows, run};

fn log_in(node: &Arc<SqlNode>, user: &str, database: &str) -> SqlResult<LocalSession> {
    node.connect_local(Startup { user: user.into(), database: database.into(), ..Startup::default() })
}

/// A node with the users bob and eve, and the template `shop`, in which scripts run.
struct World {
    local: kv::local::LocalKv,
    node: Arc<SqlNode>,
    session: LocalSession,
    clause: String,
}

impl World {
    async fn new() -> Self {
        let local = local();
        let node = node(&local).await;
        local.service.serve_gateway(node.gateway().clone());
        let setup = ["create role bob login createdb; create role eve login", "create database shop is_template true"];
        run(&mut connect(&node), &setup).await;

        let session = log_in(&node, "postgres", "shop").unwrap();
        World { local, node, session, clause: String::new() }
    }

    /// Plays a script like [`play`]. A line that begins with `user: ` or `user@database: ` starts a new session.
    async fn play(&mut self, script: &str) {
        for mut line in script.lines().map(str::trim) {
            if let Some((login, rest)) = line.split_once(": ").filter(|(login, _)| !login.contains(' ')) {
                let (user, database) = login.split_once('@').unwrap_or((login, "shop"));
                std::mem::replace(&mut self.session, log_in(&self.node, user, database).expect(login)).close().await;
                line = rest;
            }

            if line == "mark" {
                self.clause = format!("as of system time {}", self.local.client.timestamp().await.unwrap());
            } else {
                play(&self.local, &mut self.session, &line.replace("AS OF THEN", &self.clause)).await;
            }
        }
    }
}

#[tokio::test]
async fn a_grant_is_needed_then_and_today() {
    play_alone(
        "create role bob
        create role heir
        create schema private
        create table revoked as select 1 as k
        create table granted as select 2 as k
        create table narrowed as select 3 as k, 'secret' as gone
        create table dropped as select 4 as k
        create table moved as select 5 as k
        create view replaced as select gone from narrowed
        grant select on revoked, narrowed, dropped, moved, replaced to bob
        mark
        revoke all on revoked from bob
        grant select on granted to bob
        create or replace view replaced as select 'nothing' as gone
        alter table narrowed drop gone
        alter table dropped owner to heir
        drop table dropped
        alter table moved set schema private
        set role bob
        select * from revoked AS OF THEN => !42501
        select * from granted AS OF THEN => !42501
        select k from narrowed AS OF THEN => 3
        select * from narrowed AS OF THEN => !42501
        select * from dropped AS OF THEN => !42501
        select * from moved AS OF THEN => !42501
        select * from replaced AS OF THEN => !42501
        create temp table mine as select * from revoked AS OF THEN => !42501
        set role heir
        select * from dropped AS OF THEN => 4",
    )
    .await;
}

#[tokio::test]
async fn todays_policies_filter_the_past() {
    play_alone(
        "create role bob
        create table t (k int primary key, reader name)
        insert into t values (1, 'bob'), (2, 'eve')
        grant select on t to bob
        mark
        alter table t enable row level security
        create policy own on t using (reader = current_user)
        set role bob
        select k from t AS OF THEN => 1
        select count(*) from t AS OF THEN where k = 2 => 0
        reset role
        alter table t add tenant int
        alter policy own on t using (tenant = 1)
        set role bob
        select k from t AS OF THEN => !42501",
    )
    .await;
}

#[tokio::test]
async fn a_large_object_is_read_with_todays_grants() {
    play_alone(
        "create role bob
        select lo_from_bytea(7, 'x')
        grant select on large object 7 to bob
        mark
        set role bob
        select lo_get(7) AS OF THEN => \\x78
        reset role
        revoke all on large object 7 from bob
        set role bob
        select lo_get(7) AS OF THEN => !42501",
    )
    .await;
}

#[tokio::test]
async fn a_replaced_definition_is_not_reached_through_another_object() {
    play_alone(
        "create role bob
        create role mallory
        create table secret as select 1 as k
        create view below as select k from secret
        create view above as select k from below
        create function peek() returns int security definer language plpgsql as 'begin return (table below); end'
        create function planted() returns text security definer return current_user
        alter function planted owner to mallory
        grant select on above to bob
        mark
        create or replace view below as select k from secret where false
        create or replace function planted() returns text security definer return 'reviewed'
        alter function planted owner to postgres
        select planted() AS OF THEN => mallory
        set role bob
        select * from above AS OF THEN => !42501
        select peek() AS OF THEN => !42501",
    )
    .await;
}

#[tokio::test]
async fn a_later_grant_opens_no_dropped_partition() {
    play_alone(
        "create role early
        create role late
        create table t (k int) partition by list (k)
        create table t1 partition of t for values in (1)
        insert into t values (1)
        grant select on t to early
        mark
        drop table t1
        set role early; select * from t AS OF THEN => 1
        reset role; grant select on t to late
        set role late; select * from t AS OF THEN => !42501",
    )
    .await;
}

/// Each case has a set-up, a change, and a query that would show the secret to bob.
const SECRETS: [[&str; 3]; 32] = [
    [
        "create function f() returns setof s security definer language sql as 'table s'; revoke all on function f from public",
        "alter table s drop v; grant execute on function f to bob",
        "select * from f()",
    ],
    [
        "create function f() returns setof s security definer language sql as 'table s'",
        "alter table s drop v",
        "select f()",
    ],
    [
        "alter table s add m text generated always as (v) virtual",
        "alter table s alter m set expression as (left(v, 1)); grant select (m) on s to bob",
        "select m from s",
    ],
    [
        "alter table s add m text generated always as (v) virtual; grant select (m) on s to bob",
        "alter table s alter m set expression as (left(v, 1))",
        "select m from s",
    ],
    ["create view w as select to_json(s) from s; grant select on w to bob", "alter table s drop v", "table w"],
    [
        "create function f() returns text security definer language sql as 'select v from s'",
        "drop table s; create table s (v text)",
        "select f()",
    ],
    [
        "create function f() returns text security definer language sql as 'select v from s'",
        "alter table s rename to old; create table s (v text)",
        "select f()",
    ],
    ["grant pg_read_all_data to bob", "alter table s drop v", "select v from s"],
    ["grant pg_read_all_data to bob; select lo_from_bytea(7, 'SECRET')", "select lo_unlink(7)", "table pg_largeobject"],
    [
        "select lo_from_bytea(7, 'SECRET'); alter large object 7 owner to bob",
        "alter large object 7 owner to eve; select lo_unlink(7)",
        "select lo_get(7)",
    ],
    [
        "select lo_from_bytea(7, 'SECRET'); alter large object 7 owner to bob",
        "alter large object 7 owner to eve; select lo_unlink(7); select lo_create(7); alter large object 7 owner to bob",
        "select lo_get(7)",
    ],
    [
        "select lo_from_bytea(7, 'SECRET'); alter large object 7 owner to bob",
        "alter large object 7 owner to eve\nselect lo_unlink(7)",
        "select lo_get(7)",
    ],
    ["alter table s owner to bob", "alter table s owner to eve; drop table s", "table s"],
    [
        "create type pair as (k int, v text); create table p as select (k, v)::pair from s; grant select on p to bob",
        "alter type pair drop attribute v",
        "table p",
    ],
    [
        "create table p (like s) partition by list (k); alter table p attach partition s default; grant select on p to bob",
        "alter table p detach partition s",
        "table p",
    ],
    [
        "create table p (like s) partition by list (k); alter table p attach partition s default
        create view w as table p; grant select on w to bob",
        "alter table p detach partition s",
        "table w",
    ],
    [
        "create table p (like s); alter table s inherit p
        create function f() returns text security definer language sql as 'select v from p'",
        "alter table s no inherit p",
        "select f()",
    ],
    [
        "create view w as select v from s order by k desc limit 1; grant select on w to bob",
        "insert into s values (2, 'newer')",
        "table w",
    ],
    [
        "create view w as select v from (select distinct on (k > 0) * from s order by k > 0, k desc) x where k = 1
        grant select on w to bob",
        "insert into s values (2, 'newer')",
        "table w",
    ],
    [
        "create type who as enum ('bob'); alter table s add o who default 'bob', enable row level security
        create policy own on s using (o::text = current_user); grant select on s to bob",
        "alter type who rename value 'bob' to 'eve'",
        "select v from s",
    ],
    [
        "create domain shown as text
        create view w as select v from s where pg_input_is_valid(v, 'shown'); grant select on w to bob",
        "alter domain shown add check (value <> 'SECRET')",
        "table w",
    ],
    [
        "create type pair as (a text, b text); create table p as select (v, '')::pair as pair from s
        create function f() returns text security definer language sql as 'select (pair).a from p'",
        "alter type pair rename attribute a to hidden; alter type pair rename attribute b to a",
        "select f()",
    ],
    [
        "create function f() returns text security definer language sql as 'select v from s'",
        "alter table s rename v to hidden; alter table s add v text",
        "select f()",
    ],
    [
        "create view w as select to_jsonb(s) - 'k' from s; grant select on w to bob",
        "alter table s rename k to z; alter table s rename v to k",
        "table w",
    ],
    [
        "create function f(ok bool) returns text security definer language sql as 'select v from s where ok'",
        "alter table s add ok bool default false",
        "select f(true)",
    ],
    [
        "create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false)
        alter table s alter v type text collate ci, enable row level security; grant select on s to bob
        create policy p on s using (v = 'secret')",
        "drop policy p on s; alter table s alter v type text collate \"C\"; create policy p on s using (v = 'secret')",
        "select v from s",
    ],
    [
        "alter table s add x name default 'bob', add y name default 'eve', enable row level security; grant select on s to bob
        create function is_own(r s) returns bool language sql as 'select r.x = current_user'
        create policy p on s using (is_own(s))",
        "alter table s rename x to z; alter table s rename y to x",
        "select v from s",
    ],
    [
        "create domain d as varchar(100)
        create function f() returns text security definer language sql as 'select v::d::text from s'",
        "alter domain d rename to old; create domain d as varchar(1)",
        "select f()",
    ],
    [
        "create function whole(s) returns text return $1.v; create cast (s as text) with function whole(s)
        create function f() returns text security definer language sql as 'select s::text from s'",
        "drop cast (s as text); create function masked(s) returns text return ''; create cast (s as text) with function masked(s)",
        "select f()",
    ],
    [
        "create text search configuration words (copy = simple)
        create view w as select to_tsvector('words', v) from s; grant select on w to bob",
        "alter text search configuration words drop mapping for asciiword",
        "table w",
    ],
    [
        "create type level as enum ('low'); alter table s add l level default 'low', enable row level security
        create policy p on s using (l = enum_first(null::level)); grant select on s to bob",
        "alter type level add value 'none' before 'low'",
        "select v from s",
    ],
    ["grant select on s to bob", "alter table s alter v type varchar(1) using left(v, 1)", "select v from s"],
];

#[tokio::test]
async fn no_change_leaves_a_way_to_what_it_has_closed() {
    for [setup, change, query] in SECRETS {
        let mut world = World::new().await;
        let in_branch = if setup.contains("pg_read_all_data") {
            "create database b template shop AS OF THEN => !42501".to_owned()
        } else {
            format!("create database b template shop AS OF THEN\nbob@b: {query} => !42501")
        };
        let script = format!(
            "postgres: create table s (k int primary key, v text); insert into s values (1, 'SECRET')
            {setup}
            mark
            {change}
            begin AS OF THEN
            {query}
            bob: begin AS OF THEN
            {query} => !42501
            rollback
            {in_branch}"
        );
        world.play(&script).await;
    }
}

#[tokio::test]
async fn only_clauses_that_let_one_row_displace_another_close_a_view() {
    for (query, expected) in [
        ("select k from t offset 0", "!42501"),
        ("select 1 union all (select k from t limit 1)", "!42501"),
        ("select 2 except select k from t", "!42501"),
        ("select 1 intersect select k from t", "!42501"),
        ("select k from t tablesample system (100)", "!42501"),
        ("select distinct k from t order by k", "1"),
        ("select k from t union select 1", "1"),
    ] {
        play_alone(&format!(
            "create role bob; create table t as select 1 as k; create view w as {query}; grant select on w to bob
            mark
            set role bob
            select * from w AS OF THEN => {expected}"
        ))
        .await;
    }
}

#[tokio::test]
async fn a_new_label_closes_nothing() {
    play_alone(
        "create role bob; create type who as enum ('bob')
        create table t as select 'bob'::who as o; grant select on t to bob
        alter table t enable row level security; create policy own on t using (o::text = current_user)
        mark
        alter type who add value 'eve' before 'bob'
        set role bob
        select o from t AS OF THEN => bob",
    )
    .await;
}

const TENANTS: &str = "postgres: create table members (usr name, tenant int); insert into members values ('bob', 1)
    create table docs (tenant int, body text); insert into docs values (1, 'one'), (2, 'two')
    create table plain as select 1 as k; grant select on members, plain to bob
    create function tenant_of(name) returns int immutable language sql as 'select tenant from members where usr = $1'
    create function hidden() returns int immutable language plpgsql as 'begin return tenant_of(session_user); end'";

#[tokio::test]
async fn what_decides_by_other_rows_needs_the_privilege_for_the_past() {
    let policy = |condition: &str| {
        format!(
            "grant select on docs to bob; alter table docs enable row level security; create view mine as table docs; \
             alter view mine set (security_invoker); grant select on mine to bob; create policy p on docs using ({condition})"
        )
    };
    let view = |query: &str| format!("create view mine as {query}; grant select on mine to bob");
    let by_window = "select * from (select 'one' as body, bool_or(usr = current_user) over () as is_member \
        from members) m where is_member";
    let function = "create function f() returns setof docs security definer language sql \
        as 'select * from docs where tenant = tenant_of(session_user)'";

    for setup in [
        policy("tenant in (select tenant from members where usr = current_user)"),
        policy("tenant = tenant_of(current_user)"),
        policy("tenant = hidden()"),
        format!("revoke all on members from bob; {}", view(by_window)),
        view("select docs.* from docs join members using (tenant) where usr = current_user"),
        view("select * from docs where tenant = hidden()"),
        format!("{function}; {}", view("select * from f()")),
    ] {
        let mut world = World::new().await;
        let script = format!(
            "{TENANTS}
            {setup}
            mark
            bob: select body from mine => one
            postgres: delete from members
            bob: select count(*) from mine => 0
            select body from mine AS OF THEN => !42501
            select k from plain AS OF THEN => 1
            postgres: grant pg_read_past to bob
            bob: select body from mine AS OF THEN => one"
        );
        world.play(&script).await;
    }
}

#[tokio::test]
async fn simple_policies_views_and_functions_read_the_past() {
    let mut world = World::new().await;
    world.play(TENANTS).await;
    world
        .play(
            "create function tenant() returns int stable language sql as $$ select current_setting('app.tenant')::int $$
            create view first as select upper(body) from docs where tenant = 1
            create function second() returns text security definer language sql as 'select body from docs where tenant = 2'
            create view joined as select usr, k from members, plain
            alter table docs enable row level security; create policy own on docs using (tenant = (select tenant()))
            grant select (body) on docs to bob; grant select on first, joined to bob
            mark
            update docs set body = 'new'; create table unrelated ()
            bob: set app.tenant = 2
            begin AS OF THEN
            select body from docs => two
            table first => ONE
            select second() => two
            table joined => bob|1
            postgres: alter policy own on docs using (body <> 'two')
            bob: set app.tenant = 2; select 1
            select count(*) from docs AS OF THEN => 0
            set app.tenant = 1
            select body from docs AS OF THEN => one",
        )
        .await;
}

#[tokio::test]
async fn a_policy_that_reads_the_clock_is_closed() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table news as select now() as publish_at; grant select on news to bob
            alter table news enable row level security; create policy due on news using (publish_at <= now())
            mark
            bob: select count(*) from news AS OF THEN => !42501
            postgres: alter policy due on news using (publish_at <= current_timestamp)
            mark
            bob: select count(*) from news AS OF THEN => !42501",
        )
        .await;
}

#[tokio::test]
async fn a_new_role_does_not_read_the_past_of_public() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table t as select 1 as k; grant select on t to public
            mark
            create role newcomer login
            create database b template shop AS OF THEN
            bob: select k from t AS OF THEN => 1
            newcomer: select k from t AS OF THEN => !42501",
        )
        .await;
    assert!(log_in(&world.node, "bob", "b").is_ok());
    assert!(log_in(&world.node, "newcomer", "b").is_err());
}

#[tokio::test]
async fn a_renamed_role_does_not_read_the_past_of_its_name() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table t as select 'carol'::name as usr; grant select on t to public
            alter table t enable row level security; create policy own on t using (usr = current_user)
            mark
            delete from t; alter role eve rename to carol
            create database b template shop AS OF THEN
            carol: select usr from t AS OF THEN => !42501",
        )
        .await;
    assert!(log_in(&world.node, "carol", "b").is_err());
}

#[tokio::test]
async fn the_privilege_for_the_past_undoes_no_revoke() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create table t as select 1 as k; create view v as table t; alter view v owner to eve
            grant select on t to eve, bob; grant select on v to bob; grant pg_read_past to bob
            mark
            bob: select k from v AS OF THEN => 1
            postgres: revoke select on t from eve, bob
            bob: select k from v AS OF THEN => !42501
            select k from t AS OF THEN => !42501",
        )
        .await;
}

#[tokio::test]
async fn a_new_member_does_not_read_the_past_of_the_group() {
    let mut world = World::new().await;
    world
        .play(
            "postgres: create role staff; grant staff to bob; create table t as select 1 as k; grant select on t to staff
            mark
            grant staff to eve
            bob: select k from t AS OF THEN => 1
            set role staff
            select k from t AS OF THEN => 1
            eve: select k from t AS OF THEN => !42501
            set role staff
            select k from t AS OF THEN => !42501
            postgres: grant pg_read_past to eve; create table closed as select 1 as k
            eve: select k from t AS OF THEN => 1
            select k from closed as of system time '-0s' => !42501",
        )
        .await;
}

#[tokio::test]
async fn the_exemption_ends_with_set_role() {
    play_alone(
        "create role bob; create table t as select 1 as k; create view v as table t; grant select on v to bob
        mark
        drop table t cascade
        begin AS OF THEN
        prepare p as table v
        execute p => 1
        set role bob
        execute p => !42501",
    )
    .await;
}

#[tokio::test]
async fn statistics_show_no_closed_column() {
    play_alone(
        "create role bob; create table t as select n % 2 as k, 'secret' as v from generate_series(1, 100) n
        analyze t; grant select on t to bob
        mark
        alter table t drop v
        set role bob
        select attname from pg_stats where tablename = 't' AS OF THEN => k",
    )
    .await;
}

#[tokio::test]
async fn the_last_owner_reads_a_deleted_large_object() {
    play_alone(
        "create role eve; select lo_from_bytea(7, 'x')
        mark
        alter large object 7 owner to eve
        select lo_unlink(7)
        set role eve
        select lo_get(7) AS OF THEN => \\x78",
    )
    .await;
}

#[tokio::test]
async fn the_nearest_replicas_do_not_answer_for_old_memberships() {
    let mut world = World::new().await;
    world.play(TENANTS).await;
    let policy = "grant select on docs to bob; alter table docs enable row level security
        create policy p on docs using (tenant in (select tenant from members where usr = current_user))";
    world.play(policy).await;
    let mut bob = log_in(&world.node, "bob", "shop").unwrap();
    run(&mut bob, &["set flaredb.read_from = 'nearest'"]).await;

    // Once the grants are old enough, an ordinary table is read some seconds behind.
    let deadline = world.local.clock.now() + Duration::from_secs(30);
    loop {
        let newest = rows(&mut world.session, "update plain set k = k + 1 returning k").await.unwrap();
        if rows(&mut bob, "select k from plain").await.unwrap() != newest {
            break;
        }
        assert!(world.local.clock.now() < deadline, "the nearest replica never answers");
        world.local.clock.sleep(Duration::from_millis(50)).await;
    }
    becomes(&world.local, &mut bob, "select count(*) from plain as of system time follower_read_timestamp()", "1")
        .await;

    world.play("delete from members").await;
    let reading = "select count(*) from docs => 0
        begin read only
        select count(*) from plain => 1
        select count(*) from docs => 0";
    play(&world.local, &mut bob, reading).await;
}

#[tokio::test]
async fn only_an_exported_snapshot_can_be_imported() {
    let mut world = World::new().await;
    let mut exporter = log_in(&world.node, "bob", "shop").unwrap();
    run(&mut exporter, &["begin isolation level repeatable read"]).await;
    let exported = rows(&mut exporter, "select pg_export_snapshot()").await.unwrap().remove(0);

    let parts = Vec::from_iter(exported.split('-'));
    let later = format!("{}-{:016X}", parts[0], world.local.client.timestamp().await.unwrap().0);
    let import = "bob: begin isolation level repeatable read\nset transaction snapshot";
    let script =
        format!("{import} '{exported}'\n{import} '{later}-{}' => !22023\n{import} '{later}-1' => !22023", parts[2]);
    world.play(&script).await;
}

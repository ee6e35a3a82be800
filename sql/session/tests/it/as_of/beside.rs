//! AS OF SYSTEM TIME at a table holds for that table alone.

use catalog::types::PgType;

use super::{connect, local, node, play, play_alone, rows, run};

/// Row 3 was deleted since the mark, row 2 changed, and row 4 added.
const MISTAKE: &str = "create table t (id int primary key, v int)
    insert into t values (1, 10), (2, 20), (3, 30)
    mark
    delete from t where id = 3
    update t set v = 0 where id = 2
    insert into t values (4, 40)";

async fn play_after_mistake(script: &str) {
    play_alone(&format!("{MISTAKE}\n{script}")).await;
}

#[tokio::test]
async fn what_was_lost_is_found_and_brought_back() {
    play_after_mistake(
        "select * from t AS OF THEN except select * from t order by 1 => 2|20,3|30
        select o.id from t o AS OF THEN left join t n on n.id = o.id where n.id is null => 3
        insert into t select * from t AS OF THEN where id not in (select id from t) returning * => 3|30",
    )
    .await;
}

#[tokio::test]
async fn the_clause_holds_for_its_table_wherever_that_stands() {
    play_after_mistake(
        "select * from t except select * from t AS OF THEN order by 1 => 2|0,4|40
        table t AS OF THEN except table t order by 1 => 2|20,3|30
        select n.v, o.v from t n full join t AS OF THEN as o using (id) order by id => 10|10,0|20,NULL|30,40|NULL
        select id from t n, t AS OF THEN o (k, w) where k = id and w <> v => 2
        select id from public.t * as o (k, w) AS OF THEN, t n where k = id and w <> v => 2
        select id from only (t) AS OF THEN where not exists (select from t n where n.id = t.id) => 3
        select (select v from t o AS OF THEN where o.id = n.id) from t n order by id => 10,20,NULL
        select o.v from t n, lateral (select v from t AS OF THEN where id = n.id + 1) o order by 1 => 20,30
        with old as (table t AS OF THEN) select count(*) from old a, old b, t => 27
        with t as (table t) select sum(o.v), sum(n.v) from public.t o AS OF THEN left join t n using (id) => 60|10
        with recursive r (k) as (select 1 union select id + 1 from r join t AS OF THEN on id = k) select max(k), (select 1 from t limit 1) from r => 4|1
        select to_jsonb(o) from t o AS OF THEN join t n using (id) where o is distinct from n => {\"v\": 20, \"id\": 2}
        create function is_there(k int) returns bool language plpgsql as $$ begin return exists (select from t where id = k); end $$
        select id from t AS OF THEN where not is_there(id) => 3
        create operator ?? (rightarg = int, function = is_there)
        select id from t AS OF THEN where not ?? id => 3
        select n.id from t o AS OF THEN join t n using (id) order by 1 for update => 1,2
        select 1 from t o AS OF THEN join t n using (id) for update of o => !0A000",
    )
    .await;
}

#[tokio::test]
async fn a_table_that_is_younger_than_the_time_is_explained() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    let before = format!("as of system time {}", local.client.timestamp().await.unwrap());
    run(&mut session, &["create table t (id int)"]).await;

    for query in [format!("select * from t {before}"), format!("select * from t {before} except table t")] {
        let error = rows(&mut session, &query).await.unwrap_err();
        assert!(error.hint.as_ref().is_some_and(|hint| hint.contains("names of that time")), "{query}: {error:?}");
    }
}

#[tokio::test]
async fn a_column_of_the_past_can_be_named_with_its_schema() {
    play_after_mistake(
        "select public.t.id from public.t AS OF THEN where public.t.id not in (select public.t.id from t) => 3
        select public.t.* from t AS OF THEN except table t order by 1 => 2|20,3|30
        select public.t.id from t o AS OF THEN join t n using (id) => !42P01
        select pg_catalog.t.id from t AS OF THEN join t n using (id) => !42P01
        drop table t
        begin
        select public.t.id from public.t AS OF THEN order by public.t.id => 1,2,3
        commit",
    )
    .await;
}

#[tokio::test]
async fn group_by_relies_on_the_primary_key_of_that_time() {
    play_alone(
        "create table t (gone int, id int primary key, v int)
        create table pair (a int, b int, v int, primary key (a, b))
        create table late (id int, v int)
        create table deferred_key (id int primary key deferrable, v int)
        alter table t drop gone
        insert into t values (1, 10), (2, 20)
        insert into pair values (1, 1, 5), (1, 2, 6)
        mark
        drop table t
        alter table late add primary key (id)
        begin
        select t.id, t.v from t AS OF THEN group by t.id order by 1 => 1|10,2|20
        select p.v from pair p AS OF THEN group by a, b order by 1 => 5,6
        commit
        select t.v, count(*) from t AS OF THEN, pair group by t.id order by 1 => 10|2,20|2
        select o.v from pair o AS OF THEN, pair n group by o.a => !42803
        select o.v from late o AS OF THEN, pair group by o.id => !42803
        select o.v from deferred_key o AS OF THEN, pair group by o.id => !42803",
    )
    .await;
}

#[tokio::test]
async fn every_kind_of_write_takes_rows_of_the_past() {
    play_after_mistake(
        "begin
        update t set v = o.v from t o AS OF THEN where o.id = t.id and o.v <> t.v returning t.id => 2
        delete from t using t o AS OF THEN where o.id = t.id and o.v = 10 returning t.id => 1
        delete from t where id not in (select id from t AS OF THEN) returning id => 4
        insert into t values (9, (select v from t AS OF THEN where id = 3)) returning v => 30
        select * from t AS OF THEN order by id => 1|10,2|20,3|30
        select * from t order by id => 2|20,9|30
        rollback
        create table lost as select * from t AS OF THEN except select * from t
        select * into added from t except select * from t AS OF THEN
        select * from lost union all select * from added order by 1, 2 => 2|0,2|20,3|30,4|40
        merge into t using t o AS OF THEN on o.id = t.id when matched then update set v = o.v when not matched then insert values (o.id, o.v) when not matched by source then delete
        select * from t order by id => 1|10,2|20,3|30
        update t AS OF THEN set v = 0 => !42601",
    )
    .await;
}

#[tokio::test]
async fn statements_within_statements_keep_the_clause() {
    play_after_mistake(
        "prepare lost as select v from t AS OF THEN where id = $1 except select v from t
        execute lost(3) => 30
        execute lost(1) => ()
        prepare old (int) as select v from t AS OF THEN where id = $1
        execute old(2); select v from t where id = 2 => 20,0
        create table copied as execute old(3)
        table copied => 30
        explain analyze create table explained as table t AS OF THEN except table t
        select sum(v) from explained => 50
        begin
        declare c scroll cursor with hold for select id from t AS OF THEN order by id
        declare d cursor for select id from t AS OF THEN
        fetch 2 from c => 1,2
        fetch d => 1
        insert into t values (5, 50)
        fetch all from d => 2,3
        fetch prior from c => 1
        commit
        fetch all from c => 2,3
        insert into t values (6, 60); select count(*) from t AS OF THEN; select count(*) from t => 3,5",
    )
    .await;
}

#[tokio::test]
async fn each_table_has_its_own_time_and_schema() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, &["create table t (id int primary key, a text)", "insert into t values (1, 'first')"]).await;
    let first = format!("as of system time {}", local.client.timestamp().await.unwrap());

    let script = format!(
        "alter table t rename a to b
        update t set b = 'second'
        create view v as select upper(b) as c from t
        mark
        drop table t cascade
        create table t as select 1 as id, 'third' as d
        select a, b, c, d from t x {first}, t y AS OF THEN, v AS OF THEN, t => first|second|SECOND|third
        select * from v {first}, t => !42P01
        begin {first}
        select a, b from t x join t y AS OF THEN using (id) => first|second
        commit"
    );
    play(&local, &mut session, &script).await;
}

#[tokio::test]
async fn one_relative_time_is_one_moment() {
    let local = local();
    let node = node(&local).await;
    let mut reader = connect(&node);
    let mut writer = connect(&node);
    run(&mut writer, &["create table t as select 0 as n"]).await;

    let sql = "select a.n - b.n from t a as of system time '-0s', t b as of system time interval '-0 ms', t";
    let write = async {
        for _ in 0..50 {
            run(&mut writer, &["update t set n = n + 1"]).await;
        }
    };
    let read = async {
        for _ in 0..50 {
            assert_eq!(rows(&mut reader, sql).await.unwrap(), ["0"]);
        }
    };
    tokio::join!(write, read);
}

#[tokio::test]
async fn a_place_that_can_be_taken_in_two_ways_is_refused() {
    play_after_mistake(
        "select sum(a.v + b.v) from t a join t b on a.id = b.id AS OF THEN => 120
        select sum(v) from t where id in (select id from t) AS OF THEN => 60
        select sum(v) from (table t) s AS OF THEN => 60
        select sum(v) from t tablesample bernoulli (100) AS OF THEN => 60
        select sum(v) from t AS OF THEN tablesample bernoulli (100) => 60
        select id from t union select id from t order by 1 AS OF THEN => 1,2,3
        with old as (table t) select sum(v) from old AS OF THEN => 60
        select sum(a.v + b.v) from t a AS OF THEN, t b AS OF THEN where a.id = b.id => 120
        select count(*) from t a left join t b on a.id = b.id + 1 where b.id is null AS OF THEN => 1
        select count(*) from (select 3 as id) a left join t b on a.id = b.id AS OF THEN where b.v = 30 => 1
        select o.id from t n right join t o on n.id = o.id AS OF THEN where n.id is null => !0A000
        select 1 from public.t n full join t o using (id) AS OF THEN => !0A000
        select 1 from t a, t b AS OF THEN => !0A000
        select 1 from t a cross join t b AS OF THEN => !0A000
        select 1 from t a, (table t) b AS OF THEN => !0A000
        select 1 from t a join (table t) b AS OF THEN using (id) => !0A000
        select 1 from t a join t b using (id) AS OF THEN join t c using (id) => !0A000
        select 1 from t a join t b using (id) AS OF THEN where id not in (select id from t) => !0A000
        select * from t where v > 0 except select * from t where v > 0 AS OF THEN => !0A000
        with old as (table t) select * from old AS OF THEN except table t => !0A000
        select * from t AS OF THEN, t n where true AS OF THEN => !42601
        select * from t AS OF THEN tablesample bernoulli (100) except table t => !0A000",
    )
    .await;
}

#[tokio::test]
async fn a_whole_query_of_one_time_cannot_ask_what_was_lost() {
    play_after_mistake(
        "select * from t except select * from t order by 1 AS OF THEN => !0A000
        select id from t where v > 0 except all select n.id from t n limit 5 AS OF THEN => !0A000
        select count(*) from (table t except table t) lost AS OF THEN => !0A000
        select id from t where id not in (select id from t) AS OF THEN => !0A000
        select id from t where v > 0 and (id, v) not in (select n.id, n.v from public.t n) AS OF THEN => !0A000
        select id from t where id <> all (select id from t) AS OF THEN => !0A000
        select id from t o where not exists (select from t n where n.id = o.id and n.v = o.v) AS OF THEN => !0A000
        select o.id from t o left join t n on n.id = o.id where n.id is null AS OF THEN => !0A000
        insert into t select o.* from t o left join t n using (id) where n.id is null AS OF THEN => !0A000
        select id, v::text from t where v > 10 except select id, v::text from t where v > 10 order by 1 AS OF THEN => !0A000
        select id from t o where o.v > 10 and id not in (select n.id from t n where n.v > 10) AS OF THEN => !0A000
        select 1 from t o cross join (values (1)) c left join t n on n.id = o.id where n.id is null AS OF THEN => !0A000
        select 1 from t o full join t n using (id) where o is distinct from n AS OF THEN => !0A000
        select count(*) from t a left join t b using (v) where a.id = 1 and b.id is not null AS OF THEN => 1
        select id from t except select id from t where v > 10 order by 1 AS OF THEN => 1
        select id from t where id not in (select id + 1 from t) AS OF THEN => 1
        select id from t where id not in (select id from t order by id limit 2) AS OF THEN => 3
        select id from t o where not exists (select from t n where n.v > o.v) AS OF THEN => 3
        select o.id from t o left join t n on n.id = o.id and n.v > 10 where n.id is null AS OF THEN => 1",
    )
    .await;
}

#[tokio::test]
async fn tables_of_two_schemas_share_a_name_across_times() {
    play_after_mistake(
        "create schema other
        create table other.t as select 3 as id
        select public.t.v from public.t AS OF THEN, other.t where public.t.id = other.t.id => 30
        select 1 from public.t AS OF THEN, public.t => !42712
        select t.id from public.t AS OF THEN, other.t => !42P09",
    )
    .await;
}

#[tokio::test]
async fn a_dropped_collation_gives_way_to_no_other() {
    play_alone(
        "create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false)
        create table t (id int primary key, s text collate ci)
        insert into t values (1, 'a'), (2, 'A')
        mark
        drop collation ci cascade
        select id from t AS OF THEN where s = 'a' order by 1 => 1,2
        select id from t o AS OF THEN join t n using (id) order by 1 => 1,2
        select id from t o AS OF THEN join t n using (id) where s = 'a' => !42704
        create collation ci (provider = icu, locale = 'und')
        select id from t o AS OF THEN join t n using (id) where s = 'a' => !42704
        drop collation ci
        create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false)
        select id from t o AS OF THEN join t n using (id) where s = 'a' order by 1 => 1,2",
    )
    .await;
}

#[tokio::test]
async fn no_definition_or_function_ignores_the_clause() {
    play_after_mistake(
        "create view v as select * from t AS OF THEN => !0A000
        create materialized view v as select * from t AS OF THEN => !0A000
        create rule r as on insert to t do also select * from t AS OF THEN => !0A000
        create policy p on t using (id in (select id from t AS OF THEN)) => !0A000
        create function f() returns int8 return (select count(*) from t AS OF THEN) => !0A000
        create function f() returns int8 language sql as $$ select count(*) from t AS OF THEN $$ => !0A000
        do $$ begin perform from t AS OF THEN; end $$ => !0A000
        do $$ begin execute 'select from t AS OF THEN'; end $$ => !0A000
        create temp table u (k int)
        select * from u AS OF THEN, t => !0A000",
    )
    .await;
}

#[tokio::test]
async fn conditions_narrow_the_scan_and_lose_no_row() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    let setup = [
        "create table t (id int primary key, name text, icu text collate \"en-x-icu\") partition by range (id)",
        "create table t1 partition of t for values from (0) to (3000)",
        "create table t2 partition of t default",
        "insert into t select n, 'n' || n, chr(65 + n % 2 * 32 + n % 26) from generate_series(1, 6000) n",
        "create collation loose (provider = icu, locale = 'und-u-ks-level1', deterministic = false)",
        "create table one as select 7 as k",
        "analyze t, one",
    ];
    run(&mut session, &setup).await;
    let then = format!("as of system time {}", local.client.timestamp().await.unwrap());

    for (condition, narrows) in [
        ("id = 7", true),
        ("id = k", true),
        ("id between 2990 and 3010::int8", true),
        ("id in (k, k + 1)", false),
        ("id = any ('{1, 5000, null}')", true),
        ("name >= 'n5990'", true),
        ("name = 'N7' collate loose", false),
        ("name = any (array['N7' collate loose])", false),
        ("icu < 'b' collate \"C\"", false),
        ("icu < 'b'", false),
        ("id % 1000 = 0", false),
        ("true", false),
    ] {
        let query = |clause: &str| format!("select count(*), sum(id) from t {clause}, one where {condition}");
        let present = rows(&mut session, &query("")).await.unwrap();
        assert_eq!(rows(&mut session, &query(&then)).await.unwrap(), present, "{condition}");

        if narrows {
            let plan = rows(&mut session, &format!("explain analyze {}", query(&then))).await.unwrap().join("\n");
            assert!(plan.contains("Scan Cond") && !plan.contains("Rows Removed"), "{condition}: {plan}");
        }
    }

    let script = format!(
        "delete from t where id > 10
        set flaredb.columnar = force
        select count(*), count(n.id) from t o {then} left join t n using (id) => 6000|10
        select id from t {then} except select id from t order by 1 desc limit 1 => 6000"
    );
    play(&local, &mut session, &script).await;
}

#[tokio::test]
async fn a_table_of_the_past_has_the_privileges_and_policies_of_its_reader() {
    play_alone(
        "create role ann
        create table t (id int primary key, secret text)
        create table closed (k int)
        create table one as select 1 as k
        insert into t values (1, 'a'), (2, 'b')
        alter table t enable row level security
        create policy own on t using (id = 1)
        grant select (id) on t to ann
        grant select on one to ann
        create function peek(id int) returns bool language plpgsql cost 0.0001 as $$ begin assert id = 1; return true; end $$
        mark
        set role ann
        select id from t AS OF THEN, one where peek(id) => 1
        select id from t AS OF THEN, one where id = 2 => ()
        select secret from t AS OF THEN, one where false => !42501
        select id from t AS OF THEN, one where secret = 'a' => !42501
        select o is null from t o AS OF THEN, one => !42501
        explain select secret from t AS OF THEN, one => !42501
        select count(*) from closed AS OF THEN, one => !42501
        begin
        declare c cursor for select id from t AS OF THEN
        reset role
        fetch all from c => 1
        commit",
    )
    .await;
}

#[tokio::test]
async fn parse_describes_tables_of_the_past_and_each_run_reads_the_present_anew() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, &["create table t (k int8 primary key, day date)", "insert into t values (1), (2)"]).await;
    let then = format!("as of system time {}", local.client.timestamp().await.unwrap());
    run(&mut session, &["alter table t drop day", "delete from t"]).await;

    let lost = format!("from t {then} where k >= $1 and k not in (select k from t)");
    for (sql, width) in [
        (format!("select * {lost}"), 2),
        (format!("explain select * {lost}"), 1),
        (format!("create table if not exists copy as select k {lost}"), 0),
        (format!("insert into t select min(k) {lost} returning k"), 1),
    ] {
        session.parse("", &sql, &[]).await.expect(&sql);
        let description = session.describe_statement("").await.unwrap();
        assert_eq!(description.param_oids, [PgType::Int8.oid()], "{sql}");
        assert_eq!(description.fields.map_or(0, |fields| fields.len()), width, "{sql}");

        for _ in 0..2 {
            session.bind("", "", &[], vec![Some("1".into())], &[]).await.expect(&sql);
            session.execute("", 0, true).await.expect(&sql);
            while session.next().await.expect(&sql).is_some() {}
            session.sync().await.unwrap();
        }
    }
    play(&local, &mut session, "select * from copy union all select * from t order by 1 => 1,1,2,2").await;

    session.parse("old", &format!("select count(day) from t {then}"), &[]).await.unwrap();
    session.sync().await.unwrap();
    play(&local, &mut session, "execute old; select count(*) from copy => 0,2").await;
}

#[tokio::test]
async fn an_enum_value_comes_back_by_its_identity() {
    play_alone(
        "create type state as enum ('open', 'done')
        create table t (id int primary key, s state)
        insert into t values (1, 'done')
        mark
        alter type state rename value 'done' to 'archived'
        table t AS OF THEN except table t => ()
        delete from t
        insert into t select * from t AS OF THEN returning s => archived
        alter type state add value 'done'
        delete from t
        insert into t select * from t AS OF THEN returning s => archived
        select n.id from t o AS OF THEN join t n using (s) where o.s = 'archived' => 1
        select n.id from t o AS OF THEN join t n using (id) where o.s = 'done' => ()",
    )
    .await;
}

#[tokio::test]
async fn labels_and_fields_keep_their_identity_within_other_types() {
    const NOW: &str = "{b,NULL}|b|(b,7,)|{\"(b,7,)\"}|[b,a]|{[b,a]}";
    play_alone(&format!(
        "create type e as enum ('a', 'b')
        create domain d as e
        create type r as range (subtype = e)
        create type c as (gone int, x e, y int)
        create table t (list e[], d d, c c, cs c[], r r, m r_multirange)
        insert into t values ('{{a,null}}', 'a', '(1,a,7)', array['(1,a,7)'::c], '[a,b]', '{{[a,b]}}')
        mark
        alter type e rename value 'a' to 'swap'
        alter type e rename value 'b' to 'a'
        alter type e rename value 'swap' to 'b'
        alter type c drop attribute gone, add attribute gone text
        alter type c rename attribute y to z
        table t => {NOW}
        table t AS OF THEN except table t => ()
        delete from t
        table t AS OF THEN except table t => {NOW}
        insert into t select * from t AS OF THEN returning * => {NOW}
        create table copy as table t AS OF THEN
        table copy => {NOW}"
    ))
    .await;
}

#[tokio::test]
async fn a_type_that_is_gone_or_stricter_hinders_no_comparison() {
    play_alone(
        "create type mood as enum ('sad')
        create domain small as int
        create table t (id int primary key, m mood, s small, list small[])
        insert into t values (1, 'sad', 50, '{50}')
        mark
        delete from t
        drop type mood cascade
        alter table t drop list
        alter domain small add check (value < 10 or pg_backend_pid() = 0)
        alter table t add list small[]
        select id, m, pg_typeof(m), s from t AS OF THEN where id not in (select id from t) => 1|sad|text|50
        insert into t select id, s from t AS OF THEN where id not in (select id from t) => !23514
        insert into t select id, 1, list from t AS OF THEN where id not in (select id from t) => !23514",
    )
    .await;
}

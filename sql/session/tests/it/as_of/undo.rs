//! The past is read with its own definitions, and can be copied back.

use catalog::types::PgType;

use super::{connect, local, node, play, play_alone, rows, run};

#[tokio::test]
async fn altered_truncated_and_dropped_tables_are_read_as_they_were() {
    play_alone(
        "create type mood as enum ('sad', 'glad')
        create table t (k int primary key, m mood, gone text, n int)
        create index by_n on t (n)
        insert into t values (1, 'sad', 'a', 10), (2, 'glad', repeat('long', 100000), 20)
        create view v as select k, m from t
        mark
        alter table t drop gone, alter n type text, add extra int default 7
        select k, length(gone), n + 1 from t AS OF THEN order by k => 1|1|11,2|400000|21
        select extra from t AS OF THEN => !42703
        truncate t
        select k from t AS OF THEN where n = 20 => 2
        drop type mood cascade
        drop table t
        create table t (other int)
        select * from v AS OF THEN order by m desc => 2|glad,1|sad
        select * from t AS OF THEN where k = 1 => 1|sad|a|10
        begin AS OF THEN
        select relname from pg_class where relnamespace = 'public'::regnamespace order by 1 => by_n,t,t_pkey,v
        commit and chain
        select enum_range(null::mood) => {sad,glad}
        commit
        select 'sad'::mood => !42704
        select count(*) from t AS OF THEN; insert into t values (1); select count(*) from t => 2,1
        select name, operation from flaredb.dropped where kind = 'table' order by dropped_at => t|rewrite,t|truncate,t|drop",
    )
    .await;
}

#[tokio::test]
async fn a_drop_does_not_disturb_a_reader_of_the_past() {
    let local = local();
    let node = node(&local).await;
    let (mut reader, mut other) = (connect(&node), connect(&node));
    run(&mut reader, &["create table t as select 1 as k", "begin as of system time '-0s'", "table t"]).await;

    run(&mut other, &["drop table t"]).await;
    assert_eq!(rows(&mut reader, "table t").await.unwrap(), ["1"]);
}

#[tokio::test]
async fn rows_of_the_past_are_inserted_like_any_others() {
    play_alone(
        "create table parent (k int primary key)
        create table t (k int primary key references parent, v int check (v > 0)) partition by hash (k)
        create table t0 partition of t for values with (modulus 2, remainder 0)
        create table t1 partition of t for values with (modulus 2, remainder 1)
        insert into parent select generate_series(1, 4)
        insert into t select k, k from parent
        mark
        update t set v = 99
        delete from t where k > 2
        alter table t add day date
        create table log (k int)
        create function note() returns trigger language plpgsql as $$ begin insert into log values (new.k); return new; end $$
        create trigger note after insert on t for each row execute function note()
        insert into t select * from t AS OF THEN => !23505
        insert into t select *, '2020-02-02' from t AS OF THEN where k = 3 returning k, day => 3|2020-02-02
        delete from parent where k = 4
        insert into t select *, null from t AS OF THEN where k = 4 => !23503
        begin
        insert into parent values (4)
        with old as (table t) insert into t select * from old AS OF THEN on conflict (k) do update set v = excluded.v
        select sum(v), count(*) from t => 10|4
        rollback
        select sum(v), count(*) from t => 201|3
        table log => 3
        with gone as (delete from t returning k) insert into log select k from gone AS OF THEN => !25006
        begin read only
        insert into log select k from t AS OF THEN => !25006
        rollback",
    )
    .await;
}

#[tokio::test]
async fn a_dropped_table_comes_back_with_types_that_were_created_anew() {
    play_alone(
        "create type mood as enum ('sad', 'glad')
        create domain small as int check (value < 10)
        create type pair as (a int, b int)
        create table t (m mood[], s small, p pair, c varchar(3) collate \"C\")
        insert into t values ('{glad}', 5, (1, 2), 'abc')
        mark
        drop table t
        create table t as select * from t AS OF THEN
        table t => {glad}|5|(1,2)|abc
        select format_type(atttypid, atttypmod), attcollation from pg_attribute where attrelid = 't'::regclass and attname = 'c' => character varying(3)|950
        drop table t
        drop type mood, small, pair
        create table t as select * from t AS OF THEN => !42704
        create type mood as enum ('glad', 'sad')
        create domain small as int check (value < 3)
        create type pair as (b int, a int)
        select p into t from t AS OF THEN => !42804
        select s into t from t AS OF THEN => !23514
        create temp table moods as select m from t AS OF THEN
        select m, m[1] < 'sad' from moods => {glad}|t
        create table empty as select m from t AS OF THEN with no data
        select count(*) from empty => 0",
    )
    .await;
}

#[tokio::test]
async fn parse_describes_the_past() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, &["create table t (k int8, gone date)", "insert into t values (1, '2020-02-02')"]).await;
    let then = format!("as of system time {}", local.client.timestamp().await.unwrap());
    run(&mut session, &["drop table t", "create table u (k int8, flag bool)"]).await;

    let statements = [
        (format!("select * from t {then} where k = $1"), vec![PgType::Int8], 2),
        (format!("create table copy as select * from t {then} where k = $1"), vec![PgType::Int8], 0),
        (
            format!("insert into u select k, $2 from t {then} where k = $1 returning k"),
            vec![PgType::Int8, PgType::Bool],
            1,
        ),
    ];
    for (sql, types, width) in statements {
        session.parse("", &sql, &[]).await.expect(&sql);
        let description = session.describe_statement("").await.unwrap();
        assert_eq!(description.param_oids, Vec::from_iter(types.iter().map(|pg_type| pg_type.oid())), "{sql}");
        assert_eq!(description.fields.map_or(0, |fields| fields.len()), width, "{sql}");

        session.bind("", "", &[], vec![Some("1".into()); types.len()], &[]).await.expect(&sql);
        session.execute("", 0, true).await.expect(&sql);
        while session.next().await.expect(&sql).is_some() {}
        session.sync().await.unwrap();
    }
    play(&local, &mut session, "select * from copy, u => 1|2020-02-02|1|t").await;
}

#[tokio::test]
async fn no_name_finds_another_object_than_in_the_present() {
    play_alone(
        "create table t as select 1 as k
        create table old (k int)
        mark
        with old as (table t) insert into t select * from old AS OF THEN returning (table old) => !0A000
        create temp table t (k int)
        select * from t AS OF THEN => !0A000
        select * from public.t AS OF THEN => 1",
    )
    .await;
}

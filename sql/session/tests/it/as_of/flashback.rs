//! FLASHBACK puts tables and databases back in place.

use super::{connect, local, node, play, play_alone, rows, run};

const SHOP: &str = "
    create table customer (id serial primary key, mail text unique, note text)
    create table sale (id int generated always as identity primary key, customer int references customer, total int)
    create index by_total on sale (total)
    create view big as select id from sale where total > 15
    insert into customer (mail, note) values ('a', 'x'), ('b', repeat(md5('long'), 20000))
    insert into sale (customer, total) values (1, 10), (2, 20), (2, 30)
    mark
";

async fn play_in_shop(script: &str) {
    play_alone(&format!("{SHOP}{script}")).await;
}

#[tokio::test]
async fn rows_and_indexes_go_back_and_a_dry_run_changes_nothing() {
    play_in_shop(
        "update sale set total = 0 where id < 3
        delete from sale where id = 3
        insert into sale (customer, total) values (1, 40)
        flashback table sale TO THEN dry run => table sale|NULL|1|2|1
        select sum(total) from sale => 40
        flashback table sale TO THEN => table sale|NULL|1|2|1
        select id from sale where total = 30 => 3
        select id from sale where total in (0, 40) => ()
        insert into sale (customer, total) values (1, 50) returning id => 5
        update customer set mail = case mail when 'a' then 'c' else 'a' end, note = null
        flashback table customer TO THEN
        select id, length(note) from customer where mail = 'b' => 2|640000
        select state from flaredb.jobs where kind = 'flashback' => succeeded,succeeded",
    )
    .await;
}

#[tokio::test]
async fn a_dropped_table_returns_with_all_that_it_had() {
    play_in_shop(
        "create role clerk
        grant select on sale, customer to clerk
        comment on table customer is 'kept'
        drop table sale cascade
        flashback table sale to before drop dry run => table sale|returns|3|0|0,sequence sale_id_seq|returns|NULL|NULL|NULL,view big|returns|NULL|NULL|NULL
        table sale => !42P01
        flashback table sale to before drop
        select * from big order by 1 => 2,3
        insert into sale (customer) values (9) => !23503
        delete from customer => !23503
        insert into sale (customer) values (1) returning id > 4 => t
        select has_table_privilege('clerk', 'sale', 'select') => t
        select count(*) from flaredb.dropped => 0
        drop table customer cascade
        flashback table customer to before drop
        insert into sale (customer) values (9) => !23503
        select obj_description('customer'::regclass) => kept
        flashback table customer to before drop => !42P01",
    )
    .await;
}

#[tokio::test]
async fn definitions_go_back_and_forth() {
    play_in_shop(
        "drop view big
        alter table sale drop total, add extra text default 'e'
        alter table sale rename to deal
        flashback table deal TO THEN
        select id from sale where total = 20 => 2
        select * from big order by 1 => 2,3
        truncate sale
        insert into sale (customer, total) values (1, 7)
        mark
        flashback table sale to before drop => table sale|NULL|NULL|0|1
        select count(*) from sale => 3
        flashback table sale to before drop => !55000
        flashback table sale TO THEN
        select total from sale => 7
        alter table customer alter note type int using 1
        flashback table customer TO THEN
        select note from customer where mail = 'a' => x",
    )
    .await;
}

#[tokio::test]
async fn what_would_break_a_constraint_is_refused_whole() {
    play_in_shop(
        "insert into customer (mail) values ('c')
        insert into sale (customer, total) values (3, 1)
        flashback table customer TO THEN => !23503
        select count(*) from customer => 3
        flashback table customer, sale TO THEN => table customer|NULL|0|0|1,table sale|NULL|0|0|1
        delete from sale
        delete from customer where id = 2
        flashback table sale TO THEN => !23503
        drop table sale, customer cascade
        flashback table sale to before drop => !2BP01
        create table sale (other int primary key)
        flashback table sale, customer to before drop => !42P07
        flashback table customer to before drop
        flashback table sale to before drop rename to old_sale
        select count(*) from old_sale => 0",
    )
    .await;
}

#[tokio::test]
async fn bad_statements_get_their_errors() {
    play_in_shop(
        "flashback sale => !42601
        flashback table sale TO THEN dry => !42601
        flashback table nothing TO THEN => !42P01
        flashback table by_total TO THEN => !42809
        flashback table pg_class TO THEN => !42809
        flashback table sale TO THEN rename to copy => !55000
        flashback table sale to system time '2999-01-01' => !22023
        flashback database nothing to before drop => !3D000
        create table late (k int)
        flashback table late TO THEN => !42P01
        create temp table sale (k int)
        flashback table sale TO THEN => !0A000
        begin
        flashback table customer TO THEN => !25001
        rollback
        set default_transaction_read_only = on
        flashback table customer TO THEN => !25006
        flashback table customer TO THEN dry run => table customer|NULL|0|0|0",
    )
    .await;
}

#[tokio::test]
async fn only_owners_flash_back_and_no_right_returns() {
    play_alone(
        "create role owner
        create role reader
        grant create on schema public to owner
        set role owner
        create table t (k int primary key, secret text)
        insert into t values (1, 's')
        grant all on t to reader
        mark
        alter table t drop secret
        set role reader
        flashback table t TO THEN => !42501
        flashback database postgres TO THEN => !42501
        set role owner
        revoke all on t from reader
        flashback table t TO THEN
        select secret from t => s
        set role reader
        select k from t => !42501
        reset role
        alter table t owner to postgres
        drop table t
        set role owner
        flashback table t TO THEN => !42501",
    )
    .await;
}

#[tokio::test]
async fn a_repeated_return_does_not_go_on_to_an_older_truncation() {
    play_in_shop(
        "truncate sale restart identity
        insert into sale (total) values (1)
        drop table sale cascade
        flashback table sale to before drop
        flashback table sale to before drop => !55000
        select total from sale => 1",
    )
    .await;
}

#[tokio::test]
async fn what_a_cascade_has_emptied_too_is_named() {
    let local = local();
    let mut session = connect(&node(&local).await);
    play(&local, &mut session, &format!("{SHOP}truncate customer cascade\nflashback table customer to before drop"))
        .await;

    let messages = Vec::from_iter(session.take_notices().iter().map(|notice| notice.message.clone()));
    assert!(messages.iter().any(|message| message.contains("truncated sale, which")), "{messages:?}");
}

#[tokio::test]
async fn replaced_index_functions_and_cached_numbers_are_noticed() {
    play_alone(
        "create function f(int) returns int immutable language sql as 'select $1 + 1'
        create table t (id int generated always as identity (cache 10) primary key)
        create index on t (f(id))
        insert into t select from generate_series(1, 5)
        mark
        truncate t restart identity
        insert into t default values
        create or replace function f(int) returns int immutable language sql as 'select $1 + 100'
        flashback table t TO THEN => !2BP01
        create or replace function f(int) returns int immutable language sql as 'select $1 + 1'
        flashback table t TO THEN
        insert into t default values returning id > 5 => t",
    )
    .await;
}

#[tokio::test]
async fn a_later_grant_on_another_relation_shows_nothing_that_returns() {
    play_alone(
        "create role reader
        create table r (k int, secret text)
        create table parent (k int) partition by list (k)
        create table part partition of parent default
        mark
        alter table r drop secret
        create view whole as select to_jsonb(r) from r
        alter table parent detach partition part
        grant select on whole, parent to reader
        flashback table r TO THEN => !2BP01
        flashback table part TO THEN => !2BP01
        revoke all on whole, parent from reader
        flashback table r, part TO THEN",
    )
    .await;
}

#[tokio::test]
async fn a_reload_truncates_the_referencing_tables_too() {
    play_in_shop(
        "create publication p for all tables
        mark
        alter table customer alter note type varchar using 'y'
        select count(*) from pg_create_logical_replication_slot('s', 'pgoutput') => 1
        flashback table customer TO THEN
        select string_agg(chr(kind), '') from pg_logical_slot_peek_binary_changes('s', null, null, 'proto_version', '1', 'publication_names', 'p'), get_byte(data, 0) kind where chr(kind) <> 'R' => BTIIIIIC",
    )
    .await;
}

#[tokio::test]
async fn links_to_the_tables_of_others_need_their_rights() {
    play_alone(
        "create role bob
        grant create on schema public to bob
        create table parent (k int primary key) partition by list (k)
        create table part partition of parent for values in (1)
        create table child (k int constraint link references parent)
        alter table part owner to bob
        alter table child owner to bob
        mark
        alter table child drop constraint link
        alter table parent detach partition part
        set role bob
        flashback table part TO THEN => !42501
        flashback table child TO THEN => !42501",
    )
    .await;
}

#[tokio::test]
async fn publications_stay_as_they_are() {
    play_in_shop(
        "create publication p for table sale, customer with (publish = 'insert, update, delete')
        mark
        alter publication p drop table customer
        flashback database postgres TO THEN
        select tablename from pg_publication_tables => sale
        truncate sale
        flashback table sale TO THEN => !55000
        select count(*) from sale => 0",
    )
    .await;
}

#[tokio::test]
async fn partitions_go_back_with_their_parent() {
    play_alone(
        "create table p (k int primary key) partition by range (k)
        create table p1 partition of p for values from (0) to (10)
        create table p2 partition of p for values from (10) to (20)
        insert into p values (1), (11)
        mark
        truncate p
        flashback table p to before drop
        select count(*) from p => 2
        drop table p2
        flashback table p2 to before drop
        select count(*) from p => 2
        drop table p1
        create table p3 partition of p for values from (5) to (10)
        flashback table p1 to before drop => !42P17
        flashback table p TO THEN
        select tableoid::regclass from p order by k => p1,p2
        table p3 => !42P01",
    )
    .await;
}

#[tokio::test]
async fn a_database_goes_back_from_inside_and_returns_after_its_drop() {
    play_in_shop(
        "create type mood as enum ('sad')
        create table late (m mood)
        drop table sale cascade
        update customer set note = null
        select lo_from_bytea(77, 'x') => 77
        flashback database postgres TO THEN
        select count(*), to_regclass('late'), to_regtype('mood') from big => 2|NULL|NULL
        select count(note) from customer => 2
        select count(*) from pg_largeobject_metadata => 0
        create database other
        mark
        flashback database other TO THEN => ()
        drop database other
        flashback database other to before drop dry run => database other|returns|NULL|NULL|NULL
        create database other
        flashback database other to before drop => !42P04
        flashback database other TO THEN rename to third => database third|returns|NULL|NULL|NULL
        select count(*) from pg_database where datname in ('other', 'third') => 2",
    )
    .await;
}

#[tokio::test]
async fn what_commits_while_it_waits_for_its_lock_goes_back_too() {
    let local = local();
    let node = node(&local).await;
    let (mut session, mut writer) = (connect(&node), connect(&node));
    play(&local, &mut session, SHOP).await;
    let flashback = format!("flashback table sale to system time {}", local.client.timestamp().await.unwrap());

    run(&mut writer, &["update sale set total = 1", "begin", "lock sale in row exclusive mode"]).await;
    let late_write = async {
        let deadline = local.clock.now() + std::time::Duration::from_secs(30);
        while local.client.row_locks().await.unwrap().iter().all(|(_, lock)| lock.granted) {
            assert!(local.clock.now() < deadline, "the flashback does not wait");
            tokio::task::yield_now().await;
        }
        run(&mut writer, &["update sale set total = 2", "insert into sale (total) values (9)", "commit"]).await;
    };
    let (outcome, ()) = tokio::join!(rows(&mut session, &flashback), late_write);

    assert_eq!(outcome.unwrap(), ["table sale|NULL|0|3|1"]);
    assert_eq!(rows(&mut writer, "select sum(total) from sale").await.unwrap(), ["60"]);
}

#[tokio::test]
async fn a_cancelled_job_ends_its_statement_and_changes_nothing() {
    let local = local();
    let node = node(&local).await;
    let (mut session, mut holder, mut operator) = (connect(&node), connect(&node), connect(&node));
    play(&local, &mut session, SHOP).await;
    let flashback = format!("flashback table sale to system time {}", local.client.timestamp().await.unwrap());

    run(&mut holder, &["delete from sale", "begin", "lock sale"]).await;
    let cancel = async {
        let cancel = "select flaredb.cancel_job(job_id) from flaredb.jobs where kind = 'flashback'";
        while rows(&mut operator, cancel).await.unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    let (outcome, ()) = tokio::join!(rows(&mut session, &flashback), cancel);

    assert_eq!(outcome.unwrap_err().sqlstate.0, "57014");
    assert_eq!(rows(&mut holder, "select count(*) from sale").await.unwrap(), ["0"]);
}

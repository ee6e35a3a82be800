//! Today's privileges decide who reads the past.

use super::play_alone;

#[tokio::test]
async fn grants_count_as_they_are_today() {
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
        select * from granted AS OF THEN => 2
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

-- Each clause of DDL has its effect or its error.
create schema clauses;
set search_path = clauses;
create table u (a int unique nulls not distinct, b int unique nulls distinct);
insert into u values (null, null), (1, null);
insert into u values (null, 1);
alter table u add c int unique nulls not distinct;
create table later (a int constraint once unique nulls not distinct deferrable initially deferred);
begin isolation level repeatable read, not deferrable;
show transaction_isolation;
insert into later values (null), (null);
set constraints clauses.once immediate;
rollback;
create table p (a int unique nulls not distinct) partition by list (a);
create table p1 partition of p default;
insert into p values (null), (null);
-- LOCK reaches partitions, unless ONLY stands before the table.
begin;
lock only p in share mode;
lock p in exclusive mode;
select relation::regclass::text, mode from pg_locks where relation in ('p'::regclass, 'p1'::regclass) and mode in ('ShareLock', 'ExclusiveLock') order by 1, 2;
commit;
-- Contradictions.
create table bad (a int null not null);
create table bad (a int default 1 default 2);
create table bad (a int default 1 generated always as identity);
create table bad (a int check (a > 0) deferrable);
create table bad (a int unique not deferrable initially deferred);
create table bad (a int generated always as identity (as bigint));
create table bad (a serial[]);
create table bad (a setof int);
create table bad () inherits (u, u);
create table bad (a int collate "C");
create table bad (a int) tablespace nowhere;
create table bad (a int) using nothing_known;
create table bad (a int unique with (colour = 1));
create table bad partition of p (nothing_known not null) for values in (1);
create index on u (a) include (b desc);
create index on u (a int4_ops (x = 1));
create sequence bad cycle no cycle;
truncate elsewhere.clauses.u;
-- Only ASCII letters are folded.
create table folded (Id int primary key, Ä int, ä int);
insert into folded (ID, Ä) values (1, 2);
select * from folded where id = 1;
-- Types.
create table types (a national character varying(3), b interval day to second(2), c bit, d "char", e float(10), f int array[3], g timestamp(2) with time zone, h _text, i numeric(5, -2), j char);
\d types
create schema hidden;
create type hidden.mood as enum ('ok');
create domain hidden.text as int;
create table bad (m mood);
create table bad (m mood[]);
\set VERBOSITY sqlstate
alter table u add m mood;
alter table u alter b type mood using null;
\set VERBOSITY default
create table moods (m hidden.mood, all_of hidden._mood);
create type mood as enum ('other');
create table moods_like (own mood, like moods, last int, like u including indexes);
create table moods_heir () inherits (moods);
create table moods_as as select * from moods;
set search_path = clauses, hidden, pg_catalog;
alter table moods_as add t text;
set search_path = clauses;
\d moods_like
\d moods_heir
insert into moods_as values ('ok', '{ok}', 1) returning t + 1;
-- Sequences.
create sequence s restart 5 as smallint increment -1 maxvalue 9 owned by clauses.u.a;
create table ids (a int generated always as identity (cache 1 sequence name own_name start 3 no cycle increment 2));
insert into ids overriding user value values (1), (1) returning a, nextval('s'), pg_get_serial_sequence('ids', 'a');
-- Tables from queries.
create table q (x) with (fillfactor = 60) as (select 1 as a, 'with data' as data) with data;
select reloptions from pg_class where oid = 'q'::regclass;
select x as into into unlogged table clauses.r from q union select 2;
select * from r order by 1;
select x into bad from q where nothing_known;
create materialized view bad as select nothing_known;
create table if not exists q as select 5;
create temp table q as select x + 1 as x from q;
select * from q;
drop table q;
create materialized view hidden.q ("X") as select x from q;
refresh materialized view hidden.q;
select * from hidden.q;
create table no_columns ();
create table like_empty (like no_columns);
set client_min_messages = warning;
drop schema clauses, hidden cascade;

-- The name of an index has its included columns, and numbers the columns that repeat.
RESET search_path;
CREATE TABLE index_names (a int, b int);
CREATE INDEX ON index_names (abs(a)) INCLUDE (b);
CREATE INDEX ON index_names (a, a);
CREATE INDEX ON index_names (b, b) INCLUDE (a) WHERE a > 0;
SELECT indexname FROM pg_indexes WHERE tablename = 'index_names' ORDER BY 1;

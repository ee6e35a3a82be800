-- Logical decoding: each row is sent with the definitions and publications of its time.
\set ECHO none
\ir pgoutput.psql
\set ECHO all
create publication everything for all tables;

-- Between transactions. All of it is decoded after the table is gone.
create table t (id int primary key, a text);
insert into t values (1, 'a');
alter table t add column b int default 5;
update t set a = 'b';
alter table t alter column b type text using b || '!';
update t set a = 'c';
alter table t drop column a;
alter table t rename to u;
create schema s;
alter table u set schema s;
delete from s.u;
drop table s.u;
create temporary table scratch as select 1;
create unlogged table fast as select 1;
select changes('everything');

-- Within a transaction.
begin;
create table t (id int primary key, a text);
insert into t values (1, 'a'), (2, 'b');
alter table t rename column a to name;
update t set name = 'c' where id = 1;
alter table t alter column id type bigint;
delete from t where id = 2;
create table brief as select 7 as n;
drop table brief;
commit;
begin;
insert into t values (3, 'before');
truncate t;
insert into t values (4, 'after');
savepoint s;
alter table t add column never int;
insert into t values (5, 'never', 0);
rollback to s;
alter table t add column n int;
update t set n = 1;
commit;
select changes('everything');

-- Types that have changed or are gone.
create type mood as enum ('sad', 'glad');
create domain small as varchar(5);
create type s.pair as (x int, m mood);
create table typed (id int primary key, m mood, ms mood[], d small, ds small[], p s.pair);
insert into typed values (1, 'sad', '{sad,glad}', 'ab', '{ab}', (1, 'glad'));
alter type mood rename value 'sad' to 'blue';
alter type s.pair add attribute y text;
update typed set d = 'cd';
drop table typed;
drop type s.pair, mood, small;
begin;
create extension hstore;
create function is_odd(int) returns bool language sql immutable return $1 % 2 = 1;
create domain odd as int check (is_odd(value));
create table typed (h hstore, n odd, r t);
insert into typed values ('a=>1', 3, (1, 'x', 2));
commit;
select changes('everything');

-- A table is sent while it is in the publication, with the filter of that time.
create publication p;
insert into t values (10);
alter publication p add table t;
insert into t values (11);
alter publication p set table t (id) where (id > 12);
insert into t values (12), (13);
begin;
insert into t values (14);
alter publication p drop table t;
insert into t values (15);
commit;
alter publication p add tables in schema s;
alter table t set schema s;
insert into s.t values (16);
select changes('p');

-- So is a partition while it is attached.
create table visit (day int primary key) partition by range (day);
create table early (day int primary key);
create publication root for table visit with (publish_via_partition_root);
select from pg_replication_slot_advance('reader', pg_current_wal_lsn());
insert into early values (1);
alter table visit attach partition early for values from (0) to (10);
insert into early values (2);
alter table visit detach partition early;
insert into early values (3);
select changes('root');

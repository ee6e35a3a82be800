-- Publications: their definitions, what they depend on, and the checks of the replica identity.
\pset format unaligned
\pset footer off
\set SHOW_CONTEXT never
create database published;
\c published
create schema shop;
create table item (id int primary key, name text, price int);
create table log (at int, line text);
create table shop.visit (day int not null, n int) partition by range (day);
create table shop.early partition of shop.visit for values from (0) to (10);
insert into item values (1, 'a', 1), (2, 'b', 2);
insert into log values (1, 'a');
create publication cheap for table item (id, name) where (id < 10), log with (publish = 'insert');
set client_min_messages = error;
create publication shop for tables in schema shop with (publish_via_partition_root);
create publication everything for all tables with (publish = 'truncate');
reset client_min_messages;
\dRp+
\d item
select * from pg_publication_tables order by 1, 2, 3;
select relid::regclass, attrs, pg_get_expr(qual, relid) from pg_get_publication_tables('cheap') order by 1;

-- What cannot be published.
create view names as select name from item;
alter publication cheap add table names;
alter publication cheap add table item;
alter publication cheap add table pg_class;
alter publication everything add table item;
alter publication cheap set table item (id, id);
alter publication cheap set table item where (random() < 1);
alter publication cheap set table item where (ctid = '(0,1)');
alter publication cheap set table item where (id in (select 1));
alter publication cheap set (publish = 'vacuum');
alter table log set unlogged;

-- A plan that was made before the publication changed sees the change.
prepare by_key as update item set price = price + 1 where id = 1;
execute by_key;
update log set line = 'b';
alter publication cheap set (publish = 'update, delete');
update log set line = 'c';
delete from log where false;
explain update log set line = 'c';
explain with gone as (delete from log returning at) select * from gone;
insert into log values (2, 'b');
alter table log replica identity full;
delete from log where at = 2;
alter publication cheap set table item where (price < 10);
execute by_key;
delete from item where id = 2;
insert into item values (1) on conflict (id) do update set price = 0;
merge into item using (select 1 as id) as new on item.id = new.id when matched then delete;
alter publication cheap set table item (name);
execute by_key;
begin;
drop publication cheap;
execute by_key;
rollback;
execute by_key;
update shop.visit set n = 1;
create unique index early_day on shop.early (day);
alter table shop.early replica identity using index early_day;
update shop.visit set n = 1;
select pg_get_replica_identity_index('shop.early'), pg_relation_is_publishable('names');

-- A materialized view is not published, even while it is refreshed.
create materialized view shop.total as select 1 as n;
create unique index on shop.total (n);
refresh materialized view concurrently shop.total;
drop materialized view shop.total;

-- The action of a foreign key is checked too.
create table shop.note (item int references item on delete cascade);
alter publication cheap set table item (id, price) where (id > 0);
delete from item where id = 2;
drop table shop.note;

-- Renames are followed, and dependencies hold.
alter table item rename id to code;
alter table item rename to article;
alter schema shop rename to store;
alter publication cheap rename to some_rows;
comment on publication some_rows is 'a few';
select obj_description(oid, 'pg_publication') from pg_publication where pubname = 'some_rows';
select * from pg_publication_tables where pubname <> 'everything' order by 1, 2, 3;
alter table article alter price type bigint;
alter table article drop price;

-- A copy of the database has them.
\c postgres
create database published_copy template published;
\c published_copy
select * from pg_publication_tables where pubname <> 'everything' order by 1, 2, 3;
alter table article drop price cascade;
set client_min_messages = warning;
drop schema store cascade;
select (select count(*) from pg_publication_rel), (select count(*) from pg_publication_namespace);

-- Owners.
create role publisher;
alter publication some_rows owner to publisher;
alter publication everything owner to publisher;
drop role publisher;
set role publisher;
create publication mine;
alter publication some_rows add table log;
drop publication shop;
reset role;
drop owned by publisher;
drop role publisher;
select pubname from pg_publication order by 1;
-- The generated columns of a replica identity must be published.
create table derived (a int primary key, b int not null generated always as (a + 1) stored);
create unique index derived_b on derived (b);
create publication of_derived for table derived;
update derived set a = 1;
alter table derived replica identity full;
delete from derived;
alter table derived replica identity using index derived_b;
update derived set a = 1;
alter publication of_derived set (publish_generated_columns = stored);
update derived set a = 1;
alter publication of_derived set (publish_generated_columns = none);
alter publication of_derived set table derived (a, b);
update derived set a = 1;
drop publication of_derived;
drop table derived;

-- Logical decoding: operations, replica identities, row filters, column lists and partitions.
\set ECHO none
\ir pgoutput.psql
\set ECHO all
create table item (id numeric primary key, name text not null, stock int, twice int generated always as (stock * 2) stored);
create table log (at int, line text);
create table other (id int primary key);
create publication p for table item, log;
create publication others for table other;

-- The old key is sent only if its bytes have changed. Changes come in the order of execution.
insert into item values (1.0, 'a', 1), (2, 'b', null);
insert into other values (1);
update item set stock = stock where id = 1;
update item set id = 1.00 where id = 1;
begin;
update item set id = 3 where id = 2;
insert into log values (1, 'x');
insert into item values (4, 'gone', 0);
savepoint s;
insert into item values (5, 'never', 0);
rollback to s;
delete from item where id = 4;
commit;
begin;
insert into item values (6, 'never', 0);
rollback;
select changes('p');
select changes('p');

-- Other replica identities. An old row has the default of a column that was added later.
alter table log replica identity full;
alter table log add column level int default 3;
update log set line = null;
delete from log;
create unique index item_name on item (name);
alter table item replica identity using index item_name;
update item set id = 7 where id = 3;
update item set name = 'c' where id = 7;
delete from item where id = 7;
alter table log replica identity nothing;
insert into log values (2, 'y');
alter table log replica identity full, drop column at, drop column line, drop column level;
delete from log;
select changes('p');

-- Row filters and column lists. The filters of several publications add up, for each operation.
create table point (id int primary key, x int, secret text);
create publication low for table point (id, x) where (id < 10);
create publication high for table point (x, id) where (id > 100) with (publish = 'insert');
create publication whole for table point with (publish = 'delete');
insert into point values (1, 1, 's'), (50, 2, 's'), (200, 3, 's');
update point set id = 2 where id = 50;
update point set id = 60 where id = 1;
update point set x = 9 where id = 2;
update point set x = 9 where id = 200;
delete from point where id = 200;
truncate point;
select changes('low, high');
insert into point values (1, 1, 's');
select changes('low, whole');
select changes('whole');

-- Partitions are sent as themselves, or as their root in its column order.
create table visit (day int primary key, n text) partition by range (day);
create table early (n text, day int not null);
alter table visit attach partition early for values from (0) to (10);
create table late partition of visit for values from (10) to (20);
create publication leaves for table visit;
create publication root for table visit where (day <> 2) with (publish_via_partition_root);
insert into visit values (1, 'a'), (2, 'b');
update visit set day = 11 where day = 1;
truncate visit;
select changes('leaves');
insert into visit values (1, 'a'), (2, 'b');
update visit set day = 11 where day = 1;
update visit set day = 12 where day = 11;
truncate early;
truncate visit;
select changes('leaves, root');

-- TRUNCATE names the published ones of the tables that it empties.
create table parent (id serial primary key);
create table child (id int references parent);
create table unpublished (id int references parent);
create publication family for table parent, child;
truncate parent restart identity cascade;
truncate child;
truncate unpublished;
select changes('family');

-- Messages are sent on request, in their transaction or at once.
begin;
insert into parent values (1);
select from pg_logical_emit_message(true, 'inside', 'a');
select from pg_logical_emit_message(false, 'outside', 'b');
insert into parent values (2);
commit;
select changes('family', 'messages', 'on');
select from pg_logical_emit_message(true, 'inside', 'a');
select changes('family');

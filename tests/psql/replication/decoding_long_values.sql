-- Logical decoding of long values: one that an UPDATE keeps is sent as the mark `u`.
\set ECHO none
\ir pgoutput.psql
\set ECHO all
create table d (id int primary key, n int, v text storage external);
create table whole (id int, v text storage external);
alter table whole replica identity full;
create publication p for table d, whole;
insert into d values (1, 0, repeat('a', 9000));
update d set n = 1;
update d set id = 2;
update d set v = repeat('b', 9000);
delete from d;
select changes('p');
-- A full replica identity has the old value, also one that has never been committed.
begin;
insert into whole values (1, repeat('a', 9000));
update whole set id = 2;
update whole set v = repeat('c', 9000);
commit;
delete from whole;
select changes('p');
-- The values are sent even if their storage never outlives the transaction.
begin;
truncate d;
insert into d values (3, 0, repeat('d', 9000));
update d set v = repeat('e', 9000);
truncate d;
commit;
select changes('p');

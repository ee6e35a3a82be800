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
-- A value that the statement assigns is sent, even if it is the same. So is one that PostgreSQL compresses into the row.
create table e (id int primary key, n int, v text, small text);
alter publication p add table e;
select string_agg(md5(i::text), '') as long from generate_series(1, 400) i \gset
insert into e values (1, 0, :'long', repeat('ab', 5000));
update e set n = 1;
update e set n = 2, v = :'long';
update e set n = 3, v = :'long' where id = 1;
insert into e values (1, 4, :'long') on conflict (id) do update set n = excluded.n, v = excluded.v;
update e set n = 5 where length(v) > 0;
select changes('p');

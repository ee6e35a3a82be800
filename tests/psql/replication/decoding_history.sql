-- Logical decoding: every way of writing rows is sent change by change, in the order of execution.
\set ECHO none
\ir pgoutput.psql
\set ECHO all
create publication everything for all tables;
create table account (id int primary key, name text unique, balance int);
create table entry (id int primary key, account int references account on update cascade on delete set null);
create table outbox (id serial primary key, body text);
create function announce() returns trigger language plpgsql as $$ begin
  insert into outbox (body) values (tg_op || ' ' || new.id);
  delete from outbox;
  return null;
end $$;
create trigger announce after insert on account for each row execute function announce();

-- Triggers, foreign key actions, ON CONFLICT, MERGE and COPY.
begin;
insert into account values (2, 'b', 0), (1, 'a', 0);
copy entry from stdin;
8	2
7	1
\.
insert into account values (1, 'a', 5) on conflict (id) do update set balance = excluded.balance;
update account set id = 3 where id = 2;
merge into account using (values (1)) as gone (id) on account.id = gone.id when matched then delete;
commit;
select changes('everything');
drop trigger announce on account;

-- Unique values are swapped by way of a third, and an exception undoes its block.
insert into account values (4, 'c', 0);
do $$ begin
  update account set name = 'spare' where id = 3;
  begin
    update account set balance = 1 where id = 3;
    insert into account values (5, 'c', 0);
  exception when unique_violation then
    update account set name = 'b' where id = 4;
  end;
  update account set name = 'c' where id = 3;
end $$;
select changes('everything');

-- The same in tables that the transaction has truncated or created. A bulk load keeps the order of its input.
begin;
truncate account cascade;
copy account from stdin;
3	c	0
1	a	0
\.
insert into entry values (7, 1);
savepoint s;
copy account from stdin;
2	never	0
\.
rollback to s;
update account set id = 2 where id = 1;
create table part (id int primary key, n int) partition by list (id);
create table one partition of part for values in (1);
create table two partition of part for values in (2);
alter table two replica identity full;
insert into part values (1, 0);
do $$ begin
  update part set id = 2;
  begin
    alter table part add column never int;
    update part set never = 1;
    raise 'undone';
  exception when raise_exception then
    update part set n = 1;
  end;
end $$;
commit;
select changes('everything');

-- Neither materialized views nor the copies of a rewrite are sent. A table may hide the one that it is filled from.
create materialized view totals as select sum(balance) from account;
refresh materialized view totals;
alter table account add column drawn float8 default random();
create schema first;
set search_path = first, public;
create table account as select id from account order by id desc;
reset search_path;
select changes('everything');

-- A table leaves or joins a publication between two of the transaction's writes.
create table visit (id int primary key, n text) partition by range (id);
create table early partition of visit for values from (0) to (10);
create table apart (like visit including all);
create publication root for table visit with (publish_via_partition_root);
drop publication everything;
insert into visit values (1, 'a'), (2, 'b');
insert into apart values (11, 'a');
begin;
update visit set n = 'sent' where id = 1;
insert into visit values (3, 'sent');
alter table visit detach partition early;
update early set n = 'private' where id = 1;
delete from early where id > 1;
delete from apart;
alter table visit attach partition apart for values from (10) to (20);
insert into visit values (11, 'sent');
update apart set n = 'again' where id = 11;
alter table visit detach partition apart;
delete from apart;
commit;
select changes('root');
create publication everything for all tables;

-- Messages.
begin read only;
select pg_logical_emit_message(true, 'text', 'é') is not null, pg_logical_emit_message(true, null, 'x') is null;
commit;
begin;
select from pg_logical_emit_message(true, 'never', '');
select from pg_logical_emit_message(false, 'bytes', '\x00ff'::bytea);
rollback;
insert into outbox (body) values ('flush');
select changes('everything', 'messages', 'true');

-- A large INSERT into an empty table, which FlareDB loads in bulk.
create table bulk (id int primary key);
insert into bulk select -n from generate_series(1, 10000) n;
select chr(get_byte(data, 0)), count(*), md5(string_agg(substr(data, 6), '' order by ordinality))
from pg_logical_slot_get_binary_changes('reader', null, null, 'proto_version', '1', 'publication_names', 'everything')
  with ordinality
where get_byte(data, 0) = ascii('I') group by 1;

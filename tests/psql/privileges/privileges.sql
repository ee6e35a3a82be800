-- Roles, owners and privileges on every path: key plans, the executor, columns, COPY, cursors, functions, DDL.
\pset format unaligned
\pset footer off
\set SHOW_CONTEXT never
create role keeper login;
create role clerk login;
create role staff;
create role guest login noinherit in role staff;
create role hr createrole;
create database shop owner keeper;
\c shop keeper
create table item (id serial primary key, name text unique, cost int check (cost > 0), seller name default current_user);
create table tag (id int generated always as identity primary key, item int references item on delete cascade);
insert into item (name, cost) values ('pen', 3), ('ink', 5);
create view cheap as select id, name from item where cost < 4;
create view mine with (security_invoker) as select id, name from item;
create materialized view total as select sum(cost), current_user as who from item;
create schema vault;
create table vault.gold (bars int primary key);
insert into vault.gold values (7);
create function vault.bars() returns int language sql security definer as 'select bars from vault.gold';
create function bars() returns text language plpgsql security definer set search_path = vault, pg_temp
  as $$ begin return current_user || ' for ' || session_user || ': ' || (select bars from gold); end $$;
create function slow() returns void language sql security definer as 'select pg_sleep(60)';
create function become() returns text language sql security definer as $$ select set_config('role', 'clerk', false) $$;
create type mood as enum ('ok');
grant select on vault.gold to public;
-- Nothing is granted.
\c shop clerk
select * from item where id = 1;
select count(*) from item;
insert into item (id, name) values (9, 'cap');
update item set cost = 1 where id = 1;
delete from item where id = 1;
with gone as (delete from item returning 1) select 1;
select * from cheap;
select * from total;
copy item to stdout;
\copy item from /dev/null
explain select * from item where id = 1;
declare c cursor with hold for select * from item;
do $$ begin perform from item; end $$;
select nextval('item_id_seq');
select setval('item_id_seq', 1);
select last_value from item_id_seq;
select count(*) from pg_authid;
select count(*) from pg_shadow;
select rolname, rolpassword from pg_roles where rolname = 'clerk';
select vault.bars();
\set VERBOSITY sqlstate
select * from vault.gold where bars = 7;
do $$ begin perform vault.bars(); end $$;
create table own (a int);
create temp table own (a int default vault.bars());
create temp view own as select vault.bars();
create temp table own (like item);
drop trigger if exists nothing on item;
\set VERBOSITY default
begin; lock item in access share mode; rollback;
truncate tag;
alter table item add note text;
alter table item owner to clerk;
alter table item set schema vault;
alter sequence item_id_seq restart;
alter index item_pkey rename to other;
alter view cheap rename to other;
alter function bars() security invoker;
alter type mood add value 'bad';
create index on item (cost);
create rule r as on insert to item do instead nothing;
comment on table item is 'x';
refresh materialized view total;
drop table tag;
drop view cheap;
drop function bars();
drop schema vault cascade;
drop schema public cascade;
create schema own;
create extension pgcrypto;
create database own;
alter database shop set lock_timeout = '1min';
grant select on item to clerk;
\set VERBOSITY terse
grant staff to clerk;
create role other;
alter role clerk superuser;
alter role keeper password 'x';
drop role guest;
drop owned by keeper;
reassign owned by keeper to clerk;
\set VERBOSITY default
set role keeper;
set session authorization keeper;
select set_config('role', 'keeper', false);
select table_name from information_schema.tables where table_schema = 'public';
-- A function runs as its owner, and the role ends with the function.
create temp table gold as select 0 as bars;
select bars(), current_user;
select become();
set statement_timeout = '2s';
select slow();
reset statement_timeout;
select current_user, current_setting('search_path'), current_setting('is_superuser');
drop table gold;
-- Columns, views, sequences.
\c shop postgres
grant select (id, name), insert (name, cost), update (cost) on item to clerk;
grant select, delete on cheap to clerk;
grant select on mine to clerk, staff;
grant insert on tag to clerk;
revoke execute on function bars() from public;
refresh materialized view total;
table total;
prepare p as select cost from item where id = 1;
execute p;
set role clerk;
execute p;
select bars();
select name from item where id = 1;
select name from item where cost = 3;
select item from item;
update item set cost = 2 where id = 1;
update item set cost = cost + 1 where id = 1;
update item set name = 'x' where id = 1;
insert into item (name, cost) values ('cap', 9);
insert into tag (item) values (1);
insert into tag (item) values (99);
copy (select id, name from item order by id) to stdout;
set flaredb.columnar = 'force';
select sum(cost) from item;
insert into item (name, cost) select 'n' || g, g from generate_series(1, 2) g;
reset flaredb.columnar;
reset role;
grant usage on all sequences in schema public to clerk;
set role clerk;
insert into item (name, cost) values ('cap', 9);
delete from cheap where id = 1 returning *;
select * from mine order by 1;
select has_table_privilege('item', 'select'), has_any_column_privilege('item', 'select'), has_column_privilege('item', 'cost', 'update'),
  has_schema_privilege('vault', 'usage'), has_function_privilege('bars()', 'execute'), has_database_privilege('shop', 'temp, create');
set role staff;
select * from mine;
reset role;
select name, seller from item order by id;
-- Grant options and memberships.
grant select on tag to clerk with grant option;
set role clerk;
grant select, insert on tag to staff;
reset role;
\dp tag|item
revoke select on tag from clerk;
set session authorization guest;
select count(*) from tag;
begin; set local role staff; select current_user, count(*) from tag; commit;
select current_user, pg_has_role('staff', 'member'), pg_has_role('staff', 'usage');
reset all;
select current_user;
discard all;
select current_user;
revoke grant option for select on tag from clerk cascade;
grant guest to staff;
begin; revoke all on tag from clerk; rollback;
\dp tag
set role hr;
\set VERBOSITY sqlstate
grant postgres to hr;
create role boss superuser;
grant pg_read_all_data to staff;
set role staff;
select * from vault.gold;
\set VERBOSITY default
reset role;
-- Default privileges, owners, and the end of a role.
alter default privileges for role keeper in schema vault grant select on tables to guest;
alter default privileges for role keeper revoke execute on functions from public;
create schema authorization clerk create view v as select * from t create table t (a serial);
set role keeper;
create table vault.silver (a int);
create function one() returns int language sql as 'select 1';
create function two() returns int language internal as 'pg_backend_pid';
alter table vault.silver owner to clerk;
reset role;
alter table vault.silver owner to clerk;
alter type mood owner to clerk;
\dp vault.silver
\ddp
set flaredb.list_schema = off; \dn+
select proacl, proowner::regrole from pg_proc where proname = 'one';
select relname, relowner::regrole from pg_class where relnamespace = 'clerk'::regnamespace order by 1;
alter role clerk set search_path = vault, "$user";
alter database shop set app.region = 'north';
\c shop clerk
select current_schemas(false), current_setting('app.region');
\c shop postgres
drop role guest;
create view theirs as select * from clerk.t;
\set VERBOSITY terse
drop owned by clerk;
\set VERBOSITY default
reassign owned by clerk to keeper;
drop owned by clerk, guest;
drop role clerk, guest;
drop view theirs;
drop owned by keeper;
select count(*) from pg_class where relowner = 'keeper'::regrole;
\c postgres postgres
drop database shop;
drop role keeper, staff, hr;

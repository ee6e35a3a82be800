-- Event triggers fire around DDL commands, in their transaction, and learn what was made and dropped.
\pset format unaligned
\pset footer off
\set SHOW_CONTEXT never
create database watched;
\c watched
create function in_sql() returns event_trigger language sql as 'select 1';
create function made() returns event_trigger language plpgsql as $$
declare
  command record;
begin
  for command in select * from pg_event_trigger_ddl_commands() loop
    raise notice '% %: % % in %', tg_tag, command.command_tag, command.object_type, command.object_identity,
      command.schema_name;
  end loop;
end $$;
create function dropped() returns event_trigger language plpgsql as $$
declare
  object record;
begin
  for object in select * from pg_event_trigger_dropped_objects() where schema_name is distinct from 'pg_toast'
    order by object_type collate "C", object_identity collate "C"
  loop
    raise notice '% %: % % %', tg_event, object.object_type, object.object_identity, object.original, object.is_temporary;
  end loop;
end $$;
create function rewritten() returns event_trigger language plpgsql as $$
begin
  raise notice 'rewrite % for %', pg_event_trigger_table_rewrite_oid()::regclass, pg_event_trigger_table_rewrite_reason();
end $$;
create event trigger made on ddl_command_end execute function made();
create event trigger dropped on sql_drop execute function dropped();
create event trigger rewritten on table_rewrite execute function rewritten();
create event trigger wrong on ddl_command_start when tag in ('CREATE ROLE') execute function made();
comment on event trigger made is 'tells';
\dy+
select made();
select * from pg_event_trigger_ddl_commands();

create schema app create table inside (a int) create view outside as select a from inside;
create table app.item (id serial primary key, name varchar(9) unique, price int default 1 check (price > 0));
create table if not exists app.item ();
insert into app.item (name) values ('a');
create index concurrently item_price on app.item (price);
create table app.copy as select * from app.item;
select 1 as one into app.selected;
create materialized view app.total as select count(*) from app.item;
refresh materialized view app.total;
create type app.mood as enum ('good');
alter type app.mood add value 'bad';
create domain app.small as int check (value < 9);
create function app.one(int) returns int return 1;
create or replace function app.one(int) returns int return 2;
alter function app.one rename to two;
create policy own on app.item using (true);
comment on column app.item.name is 'short';
grant select on app.item to public;
alter table app.item rename name to title;
alter table app.item alter title type varchar(20);
alter table app.item alter price type bigint;
alter table app.item add weight float8 default random();
alter table app.item add colour text default 'red';
alter table app.item drop price;
drop policy own on app.item;
drop index concurrently if exists app.item_price;
drop table if exists app.nothing;
create temp table scratch (a int);
drop table scratch;
do $$ begin execute 'create table app.dynamic ()'; end $$;
drop function made;
set client_min_messages = warning;
drop schema app cascade;
reset client_min_messages;

-- A trigger that fails undoes the command. One that writes does so with it.
drop event trigger made, dropped, rewritten;
create table audit (tag text);
create function audited() returns event_trigger language plpgsql as $$
begin
  insert into audit values (tg_tag);
  if exists (select from pg_event_trigger_ddl_commands() where object_identity = 'public.forbidden') then
    raise 'not that name';
  end if;
end $$;
create event trigger audited on ddl_command_end when tag in ('create table', 'DROP TABLE') execute function audited();
create table forbidden ();
create table allowed ();
create view unseen as select 1;
begin;
drop table allowed;
rollback;
select to_regclass('forbidden'), to_regclass('allowed'), array_agg(tag) from audit;

-- Switching them off.
alter event trigger audited disable;
create table first ();
alter event trigger audited enable replica;
create table second ();
set session_replication_role = replica;
drop table second;
reset session_replication_role;
select array_agg(tag order by tag) from audit;
drop function audited cascade;

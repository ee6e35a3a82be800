-- What event triggers see at the moment at which they fire, and what becomes of their writes.
\pset format unaligned
\pset footer off
\set SHOW_CONTEXT never
create database moments;
\c moments
create table audit (line text);
create function rewritten() returns event_trigger language plpgsql set search_path = public as $$
declare
  target regclass := pg_event_trigger_table_rewrite_oid();
  total bigint;
begin
  execute format('select count(*) from only %s', target) into total;
  raise notice '% % for %: % rows, %, (%), %', tg_tag, target, pg_event_trigger_table_rewrite_reason(), total,
    (select relpersistence from pg_class where oid = target),
    (select string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod), pg_get_expr(adbin, adrelid)), ', '
       order by attnum)
     from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
     where attrelid = target and attnum > 0 and not attisdropped),
    (select string_agg(pg_get_constraintdef(oid), ', ' order by conname) from pg_constraint where conrelid = target);
  if to_regclass('item_number_seq') is not null then
    raise notice '%', array(select oid::regclass from pg_class where relname like 'item_number%' order by relname);
  end if;
  insert into audit values (target);
  if target::text = 'precious' then
    raise 'not that table';
  end if;
end $$;
create event trigger rewritten on table_rewrite execute function rewritten();

-- The trigger sees the new definition and the old rows.
create table item (id int, name text, old int);
insert into item values (1, '7', 0), (2, 'x', 0);
alter table item alter id type bigint, drop old, drop if exists missing, add check (id > 0);
alter table item add number serial, add colour text default 'red';
alter table item set unlogged;
begin;
alter table item alter id type numeric;
alter table item add weight float8 default random() * 0;
rollback;
select * from item order by id;

-- Mistakes in the statement come before the event, and those in the rows after it.
alter table item alter name type int;
alter table item alter id type int, drop missing;
alter table item alter name type int using name::int;
create table precious as select 'x' as name;
alter table precious alter name type int using name::int;

-- Each table has its event just before its own rows are converted.
create table visit (day int, n text, small int) partition by list (day);
create table monday partition of visit for values in (1);
create table tuesday partition of visit for values in (2);
create table wednesday partition of visit for values in (3);
insert into visit values (1, '1', 1), (2, 'two', 2), (3, '3', 3);
alter table visit alter n type int using n::int;
alter table visit alter n type int using length(n);
alter table visit alter small type bigint;
select * from visit order by day;

-- Typed tables follow their type.
create type pair as (a int, b int);
create table left_pair of pair;
create table right_pair of pair;
insert into right_pair values (1, 2);
alter type pair alter attribute a type text cascade;
alter type pair add attribute c int cascade;
select *, (null::pair).* from right_pair;
select line, count(*) from audit group by line order by line collate "C";
drop event trigger rewritten;

-- Replacing a view takes two steps. A view's rule depends on the view.
create function made() returns event_trigger language plpgsql as $$
begin
  raise notice '%', array(select command_tag || ' ' || object_identity from pg_event_trigger_ddl_commands());
end $$;
create function dropped() returns event_trigger language plpgsql as $$
begin
  raise notice '%', array(select object_identity || ' ' || normal from pg_event_trigger_dropped_objects()
    where object_type = 'rule' order by object_identity collate "C");
end $$;
create event trigger made on ddl_command_end when tag in ('CREATE VIEW') execute function made();
create event trigger dropped on sql_drop execute function dropped();
create schema app;
create or replace view app.one as select 1 as a;
create or replace view app.one as select 1 as a, 2 as b;
create materialized view app.two as select 2;
select deptype from pg_depend where classid = 'pg_rewrite'::regclass and refobjid = 'app.one'::regclass order by 1;
drop schema app cascade;
drop event trigger made, dropped;

-- CONCURRENTLY commits the writes of a start trigger, unless the command is refused. DROP INDEX allows none.
truncate audit;
create function started() returns event_trigger language plpgsql as $$
begin
  execute current_setting('moments.statement');
end $$;
create temp table scratch (a int primary key, b int);
create index scratch_b on scratch (b);
create event trigger started on ddl_command_start execute function started();
set moments.statement = 'insert into audit values (current_query())';
create index concurrently item_id on item (id);
create index concurrently item_id on item (id);
alter table visit detach partition item concurrently;
alter table visit detach partition monday concurrently;
drop index concurrently item_id;
drop index concurrently missing;
drop index concurrently if exists missing;
drop index concurrently scratch_b;
select line from audit order by line collate "C";
set moments.statement = 'select txid_current()';
drop index concurrently item_id;
set moments.statement = 'select from audit for update';
drop index concurrently item_id;
set moments.statement = 'select pg_advisory_xact_lock(1), pg_notify(''ddl'', ''''), count(*) from audit';
drop index concurrently item_id;

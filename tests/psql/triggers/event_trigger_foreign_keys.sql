-- A command with a table_rewrite trigger validates the foreign keys on both sides of its table against the real rows.
create function rewritten() returns event_trigger language plpgsql as $$
begin
  raise notice 'rewrites %', pg_event_trigger_table_rewrite_oid()::regclass;
end $$;
create event trigger rewritten on table_rewrite execute function rewritten();
create table parent (id int primary key);
create table child (id int references parent, day int) partition by list (day);
create table child_rest partition of child default;
insert into parent values (1);
insert into child values (1);
alter table parent alter id type bigint;
alter table child alter id type bigint;
alter table parent alter id type bigint using id + 1;

create type shape as (id int);
create table typed of shape (primary key (id));
create table of_typed (id int references typed);
insert into typed values (1);
insert into of_typed values (1);
alter type shape alter attribute id type bigint cascade;
select pg_typeof(id), id from typed;
drop event trigger rewritten;

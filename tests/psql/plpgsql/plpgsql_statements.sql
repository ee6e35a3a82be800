-- SQL within PL/pgSQL: variables, INTO, EXECUTE, utility statements and cached plans.
\pset format unaligned
\pset tuples_only on
create table t (id int primary key, n int);
insert into t values (1, 10), (2, 20), (3, 30);
-- A name that is both a variable and a column.
do $$ declare n int := 1; begin perform n from t; end $$;
do $$ #variable_conflict use_variable
declare n int := 1; begin raise notice '%', (select sum(n) from t); end $$;
do $$ #variable_conflict use_column
declare n int := 1; begin raise notice '% %', (select sum(n) from t), n; end $$;
set plpgsql.variable_conflict = use_column;
do $$ declare n int := 1; begin raise notice '%', (select sum(n) from t); end $$;
reset plpgsql.variable_conflict;
set plpgsql.variable_conflict = neither;
do $$
declare n int := 40; id int := 4; r record;
begin
  insert into t (id, n) values (id, n);
  update t set n = 41 where t.id = 4 returning t.* into r;
  raise notice '% %', r, found;
  select t.n as n, -t.id as id into r from t order by id;
  raise notice '%', r;
  select n, r.id into r;
  raise notice '%', to_json(r);
end $$;
-- INTO stops after one row, or after two for STRICT.
create function noisy(n int) returns int language plpgsql as $$ begin raise notice 'row %', n; return n; end $$;
do $$ declare x int; begin select noisy(g) into x from generate_series(1, 5) g; end $$;
do $$ declare x int; begin select noisy(g) into strict x from generate_series(1, 5) g; end $$;
do $$ #print_strict_params on
declare x int := 9; begin select n into strict x from t where id = x; end $$;
do $$ declare x int; begin update t set n = n returning n into x; end $$;
do $$ begin select 1; end $$;
do $$ begin perform missing from t; end $$;
-- EXECUTE.
prepare by_id(int) as select n from t where id = $1;
do $$
declare x int; line text; r record; row_of_t t := (5, 50);
begin
  execute 'insert into t values ($1, 0); delete from t where id = $1; select $1 + 1' into x using 8;
  raise notice '%', x;
  execute 'execute by_id(2)' into x;
  raise notice '%', x;
  execute 'insert into t values ($1.*)' using row_of_t;
  get diagnostics x = row_count;
  execute 'show search_path' into r;
  raise notice '% %', x, r.search_path;
  execute 'explain select * from t where id = $1' into line using 1;
  raise notice '%', line is not null;
  execute '';
end $$;
do $$ begin execute null; end $$;
do $$ begin execute 'select 1 into other'; end $$;
do $$ begin execute 'select from'; end $$;
do $$ begin savepoint s; end $$;
-- Utility statements that take a query.
create procedure halve(inout n int, out rest int) language plpgsql as $$ begin rest := n % 2; n := n / 2; end $$;
do $$
declare low int := 25; rest int; line text;
begin
  create table large as select id, low from t where n > low;
  explain select * from t where n > low into line;
  call halve(low, rest);
  raise notice '% % %', low, rest, line is not null;
end $$;
select * from large order by id;
do $$ begin call halve(1, 2); end $$;
-- Rules apply.
create table audit (id int);
create rule noted as on delete to large do also insert into audit values (old.id);
do $$ declare wanted int := 3; begin delete from large where id = wanted; raise notice '%', found; end $$;
select * from audit;
-- A statement keeps its table until that changes.
create schema app;
set search_path = app, public;
create function counted() returns int language plpgsql as 'begin return (select count(*) from t); end';
select counted();
create table app.t ();
select counted();
alter table public.t rename to former;
select counted();
-- A variable in the condition by which ON CONFLICT finds its index.
create table public.once (id int primary key);
do $$
declare
  step int := 1;
begin
  insert into public.once values (1), (1) on conflict (id) where step > 0 do nothing;
end $$;
select * from public.once;

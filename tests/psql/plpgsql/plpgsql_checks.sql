-- PL/pgSQL's extra checks, and the statements that behave differently in a function.
\pset format unaligned
\pset tuples_only on
set plpgsql.extra_warnings = 'all';
create function hides(n int) returns void language plpgsql as $$ declare n int; begin end $$;
do $$ declare x int; y int; begin select generate_series(1, 2) into x; select 1 into x, y; end $$;
set plpgsql.extra_errors = 'too_many_rows, shadowed_variables';
create function hides(n text) returns void language plpgsql as $$ declare n int; begin end $$;
do $$ declare x int; begin select generate_series(1, 2) into x; end $$;
reset plpgsql.extra_warnings;
reset plpgsql.extra_errors;
create table t (id int primary key);
do $$ declare id int := 1; begin insert into t values (id) on conflict (id) do nothing; end $$;
do $$ declare n int; begin n := 'one'; end $$;
do $$ declare i interval minute; begin i := '1'; raise notice '%', i; end $$;
do $$ declare c pg_class; begin raise notice '%', c.relname; select * into c from pg_class where oid = 't'::regclass; raise notice '%', c.relnatts; end $$;
create function empty() returns setof record language plpgsql as $$ declare r record; begin return next r; end $$;
select * from empty() as e (a int);
do $$ begin vacuum t; end $$;
do $$ begin set transaction isolation level repeatable read; end $$;
do $$
begin
  commit;
  set transaction isolation level repeatable read;
  raise notice '%', current_setting('transaction_isolation');
end $$;
create procedure commits() language plpgsql as $$ begin commit; end $$;
do $$ begin execute 'call commits()'; end $$;
-- A loop that ends early does not see the error of a much later row.
create function early() returns int language plpgsql as $$
declare r record;
begin
  for r in select n, 1 / (300 - n) from generate_series(1, 400) n loop exit when r.n = 70; end loop;
  return r.n;
end $$;
select early();

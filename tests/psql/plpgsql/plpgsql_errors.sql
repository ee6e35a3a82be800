-- Messages, exceptions and diagnostics of PL/pgSQL, and the checks of CREATE FUNCTION.
\pset format unaligned
\pset tuples_only on
create table t (id int primary key);
create function fails(n int) returns int language plpgsql as $$
begin
  raise exception 'no % %%', n using errcode = 'division_by_zero', detail = 'The detail.', hint = 'The hint.', table = 't';
end $$;
create function calls(n int) returns int language plpgsql as $$
begin
  perform fails(n);
end $$;
select calls(1);
do $$
declare kept int := 0; message text; detail text; name text; stack text;
begin
  begin
    insert into t values (1);
    kept := 1;
    kept := calls(2);
  exception
    when unique_violation then raise notice 'wrong handler';
    when data_exception then
      get stacked diagnostics message = message_text, detail = pg_exception_detail, name = table_name, stack = pg_exception_context;
      raise notice '% % % % % %', sqlstate, message, detail, name, kept, (select count(*) from t);
      raise notice '%', stack;
  end;
  begin
    insert into t values (1), (1);
  exception when sqlstate '23505' then
    get stacked diagnostics name = constraint_name;
    raise warning '%', name;
    raise;
  end;
end $$;
create function stack() returns text language plpgsql as $$
declare stack text; begin get diagnostics stack = pg_context; return stack; end $$;
do $$ declare x text; begin execute 'select stack()' into x; raise notice '%', x; end $$;
do $$ begin assert 1 = 2, 'unequal'; exception when others then raise notice 'caught'; end $$;
set plpgsql.check_asserts = off;
do $$ begin assert false; end $$;
do $$ begin raise unique_violation; end $$;
do $$ begin raise; end $$;
do $$ begin raise 'a' using message = 'b'; end $$;
do $$ declare n int := 0; m int := 1 / n; begin end $$;
-- Mistakes that CREATE FUNCTION finds.
create function bad() returns int language plpgsql as $$ begin return 1 +; end $$;
create function bad() returns int language plpgsql as $$ begin x := 1; end $$;
create function bad() returns int language plpgsql as $$ declare x missing; begin end $$;
create function bad() returns int language plpgsql as $$ declare x constant int := 1; begin x := 2; end $$;
create function bad() returns int language plpgsql as $$ declare x int; x int; begin end $$;
create function bad() returns int language plpgsql as $$ begin exit; end $$;
create function bad() returns int language plpgsql as $$ begin return next 1; end $$;
create function bad() returns void language plpgsql as $$ begin return 1; end $$;
create function bad() returns int language plpgsql as $$ begin raise '% %', 1; end $$;
create function bad() returns int language plpgsql as $$ begin exception when missing then null; end $$;
do $$ begin if true then end; end $$;
set check_function_bodies = off;
create function bad() returns int language plpgsql as $$ begin x := 1; end $$;
select bad();

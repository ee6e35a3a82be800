-- What PL/pgSQL keeps of a statement between two executions, and what it looks up again.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
-- A field is found by its name, but must keep its type.
create function first_of(query text) returns text language plpgsql as $$
declare r record; begin execute query into r; return r.a; end $$;
select first_of('select 1 as a');
select first_of('select true as b, 2 as a');
select first_of('select true as a');
select first_of('select 3 as b');
create function either(query text, wants bool) returns int language plpgsql as $$
declare r record; begin execute query into r; return case when wants then r.a else 0 end; end $$;
select either('select 1 as a', true), either('select 1 as b', false);
-- A string constant is read once, unless it names an object.
create function started() returns timestamptz language plpgsql as $$
declare t timestamptz; begin t := 'now'; return t; end $$;
select started() as first \gset
select started() = :'first', started() < now();
create table t (id int primary key, v int);
create function named() returns bool language plpgsql as $$
declare c regclass; begin c := 't'; return c = (select oid from pg_class where relname = 't'); end $$;
select named();
drop table t;
create table t (id int primary key, v int);
select named();
-- EXECUTE follows the catalog, the search path and the time.
insert into t values (1, 10), (2, 20);
create schema other;
create table other.t (id int primary key, v text);
insert into other.t values (1, 'other');
create function run(query text, n int) returns text language plpgsql as $$
declare result text; begin execute query into result using n; return result; end $$;
select string_agg(run('select v from t where id = $1', n % 3), ',') from generate_series(1, 9) n;
set search_path = other, public;
select run('select v from t where id = $1', 1);
reset search_path;
alter table t alter v type numeric(5, 1);
select run('select v from t where id = $1', 1);
select run('select ''now''::timestamptz', 0)::timestamptz = now();
select run('select ''now''::timestamptz', 0)::timestamptz = now();
-- Reads that follow each other see the writes between them.
create function counted() returns trigger language plpgsql as $$
begin new.v := (select count(*) from t); return new; end $$;
create trigger counted before insert on t for each row execute function counted();
insert into t select n from generate_series(3, 7) n returning v;
do $$
declare seen int[];
begin
  create temp table fresh (n int);
  for n in 1..4 loop
    seen := seen || (select count(*) from fresh)::int || (select count(*) from t)::int;
    insert into fresh values (n);
    delete from t where id = n;
  end loop;
  assert seen = '{0,7,1,6,2,5,3,4}', seen;
end $$;

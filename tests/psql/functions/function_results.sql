-- The arguments and results of a function have their declared types.
\pset format unaligned
\pset footer off
\set SHOW_CONTEXT never
create type price as (net numeric(6,2), code char(3));
create function offer(text = 'ab') returns price language sql as $$select 1.23456, $1$$;
create function offers() returns setof price language sql as $$select g / 3.0, 'x' from generate_series(1, 2) g order by 1$$;
create function atomic_offer() returns price immutable begin atomic select 1.239, 'a'; end;
select net, offer(), to_json(offer()), atomic_offer() from offer();
create view offered as select * from offers();
table offered;
select offer('long');
create type wrapper as (p price);
create function wrapped() returns wrapper language sql as 'select offer()';
select wrapped(), * from wrapped();
-- Column definition lists.
select * from unnest(array[row(1, 'x'::text), null]) u (a int, b text);
select * from unnest(array[row(1)]) u (a int);
select unnest(array[row(1, 'x'::text)]);
select * from unnest(array[row(1, 2)]) u (a int, b text);
select * from unnest(array[row(1, 2)]) u (a int);
create function any_row(n int = 1) returns record language sql as 'select n, 2.567';
create function one_field() returns record language sql as 'select 1';
create function any_rows() returns setof record language plpgsql as 'begin return query select 1, 2; end';
select * from any_row() r (a text, b numeric(4,1)), one_field() o (c bigint), any_rows() s (d int, e int);
select * from any_row() r (a date, b numeric);
select * from any_row() r (a int);
select * from any_rows() r (a int, b text);
do $$ begin raise notice '%', (select b from any_row() r (a int, b int)); end $$;
-- Output parameters.
create function named(out a int, out text) language sql as $$select 1, 'x'$$;
create function listed() returns table (a int, b int) language plpgsql as 'begin return query select 1, 2; end';
create function counted() returns table (a int, n int) language plpgsql as 'begin return query select 1, count(*); end';
select to_json(named()), to_json(listed());
select * from counted();
create function pair(a anyelement, b anycompatible, out x anyarray, out y anycompatiblearray)
  language plpgsql as 'begin x := array[a]; y := array[b]; end';
select y[1], *, pair('a'::text, true) from pair(1, 2.5);
create function bounds(r anyrange, out lo anyelement, out two anyarray)
  language plpgsql as 'begin lo := lower(r); two := array[lo, upper(r)]; end';
select * from bounds(numrange(1.5, 2));
create domain present as int not null;
create function absent() returns present language plpgsql as 'begin return null; end';
select absent();
-- Defaults of polymorphic parameters.
create function pick(a anyelement, b anyelement default null) returns anyelement language sql as 'select coalesce(b, a)';
create function plus(a anycompatible, b anycompatible default 1) returns anycompatible language plpgsql as 'begin return a + b; end';
create function seven(a anyelement, b anyelement default '7') returns anyelement language sql as 'select a + b';
select pick(1), pick(a => 'x'::text), pick(1, 2);
select plus(1.5), seven(1);
-- A user's function whose argument describes the catalog.
create table post (hidden bool default false check (not hidden));
create function echo(text, anyelement) returns text language plpgsql as 'begin return $1 || $2; end';
select echo(pg_get_expr(adbin, adrelid), 1) from pg_attrdef where adrelid = 'post'::regclass;
select echo(pg_get_constraintdef(oid), offer()) from pg_constraint where conrelid = 'post'::regclass;
do $$ begin raise notice '%', pick(length(pg_get_viewdef('offered')) > 0); end $$;
-- A body in a string reads the caller's search path, with its temporary tables.
create temp table scratch (n int);
create function note() returns int language sql as 'insert into scratch values (1) returning n';
select note();
drop table scratch;
create table scratch (n int);
create temp table scratch (n int);
select note();
select count(*) from public.scratch;
drop table scratch;
create schema other;
create table other.scratch (n int);
set search_path = other, public;
select note();
table scratch;
set flaredb.columnar = 'force';
select b from scratch join unnest(array[row(1, 'x'::text)]) u (a int, b text) on a = n;
-- A written cast to text counts beside citext.
create extension citext schema public;
create function cast_in_sql(c citext) returns text language sql
  as $$select concat(c in ('a'::text, 'b'), c in ('a', 'b'), cast(coalesce(c, '') as text) = 'a')$$;
create function cast_in_plpgsql(c citext) returns table (s text, d citext) language plpgsql
  as $$begin return query select concat(c in ('a'::text, 'b'), c in ('a', 'b'), coalesce(c, '')::text = 'a'), coalesce(c, ''); end$$;
select cast_in_sql('A'), cast_in_plpgsql('A'), regexp_replace('É'::citext, 'é', 'x');

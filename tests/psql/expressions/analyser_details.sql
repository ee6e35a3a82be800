-- Input of later versions, twice-named grouping keys, and deferrable arbiters.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
select '{infinity}'::interval[];
select x::interval from (values ('-Infinity')) t (x);
create type span as (i interval, t text);
select '(infinity,a)'::span;
select '(1 day,infinity)'::span, '{infinity}'::date[], '1 day 2.6 s'::text::interval(0);
select '+infinity'::date;
select '[2000-01-01,+infinity)'::tsrange;
select 'infinity'::timestamp - '2000-01-01';
select interval '1 day' * 'infinity';
select * from (select 1);
select '1' is json;
select json_array(1);
select '$.bigint()'::jsonpath;
select a as x, a as y, a + 1 from (values (1), (2)) t (a) where a = 1 group by rollup (y), x order by 1, 2;
select a as x, a as y, a + 1 from (values (1)) t (a) group by y, rollup (x) order by 1, 2;
select * from (select a + 1, a as x, a as y from (values (1)) t (a) group by cube (y, x)) s order by x is null, y is null;
-- A deferrable arbiter fails only for a row that reaches it.
create table t (id int primary key deferrable);
insert into t select 1 where false on conflict do nothing;
insert into t values (1) on conflict do nothing;
insert into t values (null) on conflict do nothing;
prepare p as insert into t values (1) on conflict (id) do update set id = 2;
execute p;
create table u (id int primary key, n int unique deferrable);
insert into u values (1, 1);
insert into u values (1, 2) on conflict do nothing;
insert into u values (2, 1) on conflict do nothing;
create table parted (id int unique deferrable) partition by list (id);
create table part partition of parted default;
insert into parted values (1) on conflict do nothing;
-- Floats are rounded to fewer digits.
set extra_float_digits = -12;
select pi(), pi()::text, array[pi()], point(pi(), 1), pi()::real;
set extra_float_digits = 4;
reset extra_float_digits;
-- The text of the client's message.
select current_query();
create table audit (n int, query text default current_query());
insert into audit values (1);
do $$ begin insert into audit values (2, current_query()); end $$;
select * from audit order by n;
-- A caught error undoes the block's changes of names.
create type mood as enum ('a');
do $$ begin
  begin alter type mood rename value 'a' to 'b'; alter table audit rename n to m; drop table t; raise 'undo'; exception when raise_exception then end;
  insert into audit (n, query) select count(*), 'a'::mood from t where false;
end $$;
-- CREATE TABLE AS with a WITH query that writes.
create table archive as with gone as (delete from audit where n = 0 returning *) table gone;
with gone as (delete from audit returning n) select sum(n) into total from gone;
select *, (select count(*) from audit) from archive, total;
-- An upsert through a view must not pass a rule.
create table ruled (id int primary key, u int unique deferrable initially deferred);
create rule logs as on update to ruled do also insert into total values (1);
create view over_ruled as select id from ruled;
insert into over_ruled values (1) on conflict (id) do update set id = 2;
-- A pending check comes before a rewrite.
begin;
insert into ruled values (1, 1), (2, 1);
alter table ruled alter u type bigint;
rollback;
-- CLUSTER ON ends with its key.
alter table ruled cluster on ruled_pkey;
alter table ruled drop constraint ruled_pkey, add primary key (id, u);
select count(*) from pg_index where indisclustered;

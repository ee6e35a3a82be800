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
select a + 1, a as x, a as y from (values (1)) t (a) group by cube (y, x) order by 2, 3;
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

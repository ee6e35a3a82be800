-- Indexes and partition bounds leave out no row and add none: each query gives the same as on a table without them.
\set QUIET on
\set ECHO none
\pset format unaligned
\pset tuples_only on
set client_min_messages = warning;
set timezone = 'Europe/Berlin';
create extension citext;
create type mood as enum ('sad', 'fine', 'happy');
create domain amount as int;

-- The conditions under which `indexed` and `plain` differ. Each bound is looked up once as an outer value.
create function differences(bounds text, conditions text[], orders text[]) returns setof text language plpgsql as $$
declare condition text; sorted text; is_same bool;
begin
  foreach condition in array conditions loop
    foreach sorted in array orders loop
      execute format('select bool_and(array(select (v, k)::text from indexed where %1$s order by %2$s limit 30)
                                    = array(select (v, k)::text from plain where %1$s order by %2$s limit 30))
                      from unnest(%3$s) b', condition, sorted, bounds) into is_same;
      if not is_same then return next condition || ' order by ' || sorted; end if;
    end loop;
  end loop;
end $$;

create table example (type text, stored text, bounds text);
insert into example values
  ('int2', $$'{-32768,-1,0,5,5,32767}'::int2[]$$, $$'{-40000,-32768,4,5,32767,40000,NULL}'::int8[]$$),
  ('amount', $$'{-7,-1,0,5,5,300}'::int[]$$, $$'{-5000000000,-1,5,6,5000000000}'::int8[]$$),
  ('float4', $$'{-inf,-0,0,0.1,0.5,inf,NaN}'::float4[]$$, $$'{-1e300,0,1e-300,0.1,0.5,1e300,inf,NaN}'::float8[]$$),
  ('numeric(6,2)', $$'{-1.25,0,1.24,1.25,9999.99,NaN}'::numeric[]$$, $$'{-inf,-1e50,-1.251,0.001,1.245,1.2500,1e50,inf,NaN}'::numeric[]$$),
  ('numeric', $$'{-inf,-10,-9.5,0,1.0,1.00,2,10,1e50,NaN}'::numeric[]$$, $$'{-10,0,1,9,1e50,inf,NaN}'::numeric[]$$),
  ('text', $$array['', 'a', 'ab', 'b', repeat('x', 250) || 'b', repeat('x', 250) || 'a', repeat('x', 200)]$$,
           $$array['', 'a', 'aa', repeat('x', 200), repeat('x', 250) || 'a', repeat('x', 9000)]$$),
  ('char(3)', $$'{"",a,"a b",b}'::text[]$$, $$'{"","a    ","a b",abcd}'::bpchar[]$$),
  ('citext', $$'{a,B,b,C}'::text[]$$, $$'{A,b,BB}'::citext[]$$),
  ('mood', $$'{happy,sad,fine}'::mood[]$$, $$'{sad,fine,happy}'::mood[]$$),
  ('interval', $$'{-1 day,0,30 days,1 month,800 hours}'::interval[]$$, $$'{-1 s,720 hours,1 year}'::interval[]$$),
  ('int[]', $$'{"{}","{-1}","{1}","{1,0}","{2}"}'::text[]$$, $$array[1]$$),
  ('date', $$'{-infinity,2026-03-28,2026-03-29,infinity}'::date[]$$, $$'{2026-03-28 12:00,2026-03-29,infinity}'::timestamptz[]$$),
  ('timestamp', $$'{2026-03-29 01:30,2026-03-29 03:30,2026-10-25 02:30,infinity}'::timestamp[]$$,
                $$'{2026-03-29 00:30Z,2026-03-29 01:10Z,2026-10-25 00:40Z,2026-10-25 01:30Z}'::timestamptz[]$$),
  ('timestamptz', $$'{2026-03-28 23:00Z,2026-03-29 00:00Z,infinity}'::timestamptz[]$$, $$'{2026-03-29,300000-01-01,infinity}'::date[]$$);

select format('create table plain as select k::int, v::%s from unnest(%s) with ordinality u (v, k) union all select 0, null', type, stored),
       'create table indexed as table plain',
       format('create index on indexed %s', definition),
       format('select %L, * from differences(%L, %L, %L)', type || ' ' || definition, bounds,
              replace('{v = b, v < b, b <= v, v = b or v = null, "(v, k) > (b, 4)", "(v, k) <= (b, null)", v is null}', 'b',
                      case type when 'int[]' then 'array[b]' else 'b' end), array[sorted]),
       'drop table plain, indexed'
from example, (values ('(v, k)', 'v desc, k desc'), ('(v desc nulls last, k) where true', 'v desc nulls last, k')) i (definition, sorted)
\gexec

-- Patterns, expressions, predicates and several indexes at once.
create table plain as select k::int, v from unnest(array['a', 'A', 'ab', 'a%', 'a_b', 'b', '', null]) with ordinality u (v, k);
create table indexed as table plain;
create index on indexed (v desc);
create index on indexed (lower(v), k desc);
create unique index on indexed (k) where k > 3;
select * from differences($$array['a%', 'a\%', 'a_', '%b', '^ab?', '^a|b', 'a', '', null]$$,
  '{v like b, v ~ b, "starts_with(v, b)", lower(v) = b, v = b or k = 4, k = 3, k >= 3, k > 4, "k in (3, 4)", "v in (b, ''b'') and k <> 1"}',
  '{k, "lower(v), k desc"}');
drop table plain, indexed;

-- A text search that its terms decide is not tested again. Any other is.
create table plain as select k::int, v from unnest('{a:1 b:2, b:1 a:2A, ab:1, c, "", NULL}'::tsvector[]) with ordinality u (v, k);
create table indexed as table plain;
create index on indexed using gin (v);
select * from differences($$'{a, a:*, a:A, a | c, a & c, a <-> b, c | !a, "", NULL}'::tsquery[]$$, '{v @@ b, k <> 1 and b @@ v}', '{k}');
drop table plain, indexed;

-- Partitions.
create table plain as select k, nullif(k % 7, 6) v from generate_series(1, 21) k;
select format('create table indexed (like plain) partition by %s', key),
       format('create table p1 partition of indexed %s', p1),
       format('create table p2 partition of indexed %s', p2),
       format('create table p3 partition of indexed %s', p3),
       'create index on indexed (v, k)', 'insert into indexed table plain',
       format('select %L, * from differences(%L, %L, %L)', key, $$'{-1,0,1,2,3,4,5,5000000000,NULL}'::int8[]$$,
              '{v = b, v <> b, v < b, v >= b, v > b and v <= b + 1, v = b and k = 9, "v = any (array[b, 4])", v is null or v = b,
                v is not null, v between 1 and 3, v = 2 and k < 9}', '{"v desc, k desc"}'),
       'drop table indexed'
from (values ('range (v)', 'for values from (2) to (4)', 'for values from (1) to (2)', 'default'),
             ('range (v, k)', 'for values from (minvalue, minvalue) to (2, 9)', 'for values from (2, 9) to (4, maxvalue)', 'default'),
             ('list (v)', 'for values in (1, null)', 'for values in (2)', 'default'),
             ('hash (v)', 'for values with (modulus 2, remainder 0)', 'for values with (modulus 4, remainder 1)',
              'for values with (modulus 4, remainder 3)')) p (key, p1, p2, p3)
\gexec

-- A unique index that no partition has promises nothing.
create table indexed (like plain) partition by list (v);
create table p1 partition of indexed default;
insert into indexed table plain;
create unique index on only indexed (v);
select 'a left join was removed' from plain left join indexed using (v) having count(*) <> 57;

drop table indexed, plain, example;
drop function differences;
drop domain amount;
drop type mood;
drop extension citext;
\echo No differences are expected above.

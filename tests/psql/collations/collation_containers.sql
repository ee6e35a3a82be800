-- In a database with a locale: texts within other values, the cases of letters, and both engines.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
select current_database() as first \gset
create database collated_values template template0 locale_provider icu icu_locale 'en-US';
\c collated_values
create extension citext;
create extension ltree;
create type pair as (t text, c text collate "C");
create table t (id int primary key, t text, j jsonb, m citext, p pair, l ltree);
insert into t select n, t, jsonb_build_object('k', t), t, (t, t)::pair, translate(t, 'ä', 'y')::ltree
  from unnest('{b,A,ab,Z,ä,C}'::text[]) with ordinality u (t, n);
create index on t (j);
create index on t (m);
create index on t (p);
select array_agg(j ->> 'k' order by j), array_agg(t order by j -> 'k' desc), array_agg(m order by m), array_agg(l order by l) from t;
select array_agg(t order by p), array_agg(t order by (p).c), array_agg(t order by array[j]), array_agg(t order by row(j, id)) from t;
select t from t where j > '{"k": "b"}' order by j;
select t from t where m < 'c' order by m;
select t from t where p >= ('b', '')::pair order by p limit 2;
select '{"B": 1, "aa": 1}'::jsonb < '{"a": 1, "cc": 1}', '{"b": 1, "aa": 1}'::jsonb < '{"C": 1, "aa": 1}', '["a\"", "B"]'::jsonb < '["a\"", "a"]';
select greatest('"a"'::jsonb, '"B"', '"\\"'), least('"a"'::jsonb, '"B"', '1'), '"a"'::jsonb between '"A"' and '"B"';
select min(m), max(m), greatest(min(m), 'B'), least('Ä'::citext, 'b'), min(array[t]), max(t) from t;
select count(*) filter (where m = 'AB' collate "C"), array_agg(m order by m collate "C") from t;
alter database collated_values refresh collation version;
select array_agg(x) from (select case when id > 0 then row(t collate "C") end as x from t order by 1) s;
select array_agg(t order by t) filter (where row(t, id) < row('b', 0)), count(distinct t), array_agg(distinct t) from t;
select percentile_disc(0.5) within group (order by t), mode() within group (order by t), rank('B') within group (order by t) from t;
select width_bucket('B'::text, '{a,b,c}'), array_position('{b,B}'::text[], 'B'), bttextcmp('a', 'B') < 0, 'a'::char(2) < 'B ';
with recursive chain (t) as (select 'b' union all select x from chain, unnest('{Z,a}'::text[]) x where t = 'b')
  search depth first by t set place select t from chain order by place;

create function later(a text, b text) returns text language sql strict as 'select case when a > b then a else b end';
create aggregate last_of(text) (sfunc = later, stype = text);
create aggregate largest(text) (sfunc = text_larger, stype = text);
select last_of(t), last_of(t collate "C" order by id), largest(t), largest(t collate "C") from t;
select last_of(t collate "C") over (order by id) from t order by id limit 4;

select lower('İΟΔΟΣ'), upper('straße'), initcap('o''neil foo_bar a.b 1st ßa x-ray'), 'ΟΔΟΣ' ilike 'οδος', 'É' ilike any ('{é}');
select lower('IÉ' collate "tr-x-icu"), upper('i' collate "tr-x-icu"), initcap('iI' collate "tr-x-icu"), 'I' ilike 'i' collate "tr-x-icu";
select lower('AÉ' collate "C"), 'É' ilike 'é' collate "C", 'A' not ilike 'a' collate "C", not ('É' ~* 'é' collate "C");

set flaredb.columnar = 'force';
select t, rank() over (order by t), min(t) over (order by id) from t order by t;
select distinct on (id % 2) t from t order by id % 2, t desc;
select min(t), max(t), max(m), count(distinct t) from t where t > 'a' and j < '{"k": "Z"}';
select t from t group by t order by t desc limit 2;
select t from t order by j limit 2;
select t from t order by m desc limit 2;
select count(*) from t a join t b on a.t < b.t and a.id < b.id;
reset flaredb.columnar;

\c :first
drop database collated_values;
create database ascii_letters template template0 locale 'C';
\c ascii_letters
select lower('AÉ'), 'É' ilike 'é', 'é' ~ '\w', lower('É' collate "und-x-icu");
select datcollate, datctype from pg_database where datname = current_database();
\c :first
drop database ascii_letters;

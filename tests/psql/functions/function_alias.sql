-- The alias of a function in FROM means its value, unless that value is a row.
\pset format unaligned
\pset footer off
create table doc (id int primary key, tags jsonb, nums int[]);
insert into doc values (1, '["a", "b"]', '{1,2}');
select e from jsonb_array_elements_text('["x"]') e;
select count(*) from jsonb_array_elements_text('["x"]') e where e::text = 'x';
update doc set tags = (select jsonb_agg(e) from jsonb_array_elements(tags) e) returning tags;
select e->>'a', e.value, e::text, (e), e['a'], * from jsonb_array_elements('[{"a":1}]') e;
select e->>'a', to_json(e.*), row(e.*), row(e) from json_array_elements('[{"a":1}]') e;
select jsonb_array_elements from jsonb_array_elements('[1]');
select "E x" from rows from (jsonb_array_elements('[1]')) "E x" (v);
create function o(out v int) returns setof int language sql as 'select 1';
create function tb(n int) returns table (w text) language sql as 'select n::text';
select e, t, e + 1 from o() e, tb(e) t;
select g, u, u + g from generate_series(1, 1) g (n), doc, unnest(nums) u (x);
select e::timestamp with time zone is distinct from null, e::date from jsonb_array_elements_text('["2020-01-02"]') e;
select distinct on (e) e, count(*) from jsonb_array_elements_text('["b","a","b"]') e group by e order by e;
select -e::int as e from jsonb_array_elements_text('[1,2]') e order by e;
select (select e), x from jsonb_array_elements('[[1]]') e left join jsonb_array_elements(e) x on x <> e;
with w as (select e from doc, jsonb_array_elements_text(tags) e) select e from w union all select e::text from o() e order by e;
select e, e, nothing from o() e;
-- These are rows.
create type one as (a int);
select e from jsonb_array_elements('[1]') with ordinality e;
select e from jsonb_each('{"a":1}') e;
select u from unnest(array[row(1)::one]) u (x);
select r from jsonb_to_record('{"a":1}') r (a int);
-- A column comes first, from any level.
select tags from doc, jsonb_array_elements(tags) tags;
select (select e from o() e) from (select * from (values (7)) v (e)) s;
select s.* from (select 7 as e) x, (select e from o() e) s;
-- Stored definitions.
create view tags as select id, e from doc, jsonb_array_elements_text(tags) e where e > '';
alter table doc rename tags to labels;
table tags;
create materialized view kept as select e from doc, jsonb_array_elements(labels) e;
table kept;
create table made as select e from doc, jsonb_array_elements(labels) e;
table made;
create function in_sql(j jsonb) returns setof text language sql as $$select e->>'a' from jsonb_array_elements(j) e$$;
create function returned(j jsonb) returns jsonb return (select jsonb_agg(e) from jsonb_array_elements(j) e);
create function atomic_body(j jsonb) returns text begin atomic select e from jsonb_array_elements_text(j) e; end;
select in_sql('[{"a":1}]'), returned('[1]'), atomic_body('[2]'), prosrc from pg_proc where proname = 'in_sql';
create function in_plpgsql(j jsonb) returns setof text language plpgsql as $$
declare r record; s text := (select max(e) from jsonb_array_elements_text(j) e);
  c cursor for select e from jsonb_array_elements_text(j) e;
begin
  return next s;
  select e into strict s from jsonb_array_elements_text(j) e; return next s;
  s := min(e) from jsonb_array_elements_text(j) e; return next s;
  for r in select e from jsonb_array_elements_text(j) e loop return next r.e; end loop;
  for x in c loop return next x.e; end loop;
  perform from jsonb_array_elements_text(j) e where e = 'x'; return next found;
  if exists (select from jsonb_array_elements_text(j) e where e = 'x') then return next 'exists'; end if;
  return query select e from jsonb_array_elements_text(j) e;
  return query execute 'select e from jsonb_array_elements_text($1) e' using j;
  return next 'select e from o() e';
end $$;
select in_plpgsql('["x"]');
do $$ begin raise notice '%', (select e from o() e); end $$;
do $$ declare a int[] := '{1,2}'; begin raise notice '%', (select sum(u) from unnest(a) u (x)); end $$;
select sum(u) from doc, jsonb_array_elements_text(labels) e, unnest(array[length(e)]) u (x);
create role function_alias_reader;
grant select on doc to function_alias_reader;
alter table doc enable row level security;
create policy p on doc using (exists (select from jsonb_array_elements_text(labels) e where e = 'a'));
set role function_alias_reader;
select id from doc;
reset role;
prepare walk (jsonb) as select e from jsonb_array_elements($1) e;
execute walk ('[3]');
set flaredb.columnar = 'force';
select e from doc join jsonb_array_elements_text('[1,2]') e on e::int = id;
drop owned by function_alias_reader;
drop role function_alias_reader;

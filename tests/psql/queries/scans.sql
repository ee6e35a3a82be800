-- Statements that call a user's function, or stand in one, read only some rows of a table of more than 1 MiB. They find what PostgreSQL finds.
create schema scanned;
set search_path = scanned;
create type state as enum ('new', 'open', 'done');
create table job (id int primary key, owner int, rank smallint, name varchar(20), code char(4), day date, state state, parent int, pad text);
insert into job select n, nullif(n % 97, 0), nullif(n * 7 % 11, 0), nullif('n' || n % 500, 'n0') || repeat(' ', n % 2), 'c' || n % 300,
  date '2020-01-01' + nullif(n * 13 % 400, 0), (enum_range(null::state))[n % 4], nullif(n / 2, 0), repeat('x', 550) from generate_series(1, 2000) n;
create index on job (owner, rank desc);
create index on job (name);
create unique index on job (day desc nulls last, id);
create index on job (code);
create index on job (parent);
create index on job (state, id);
create index on job (rank, id) where state = 'new';
create table step (job int, place int, note text, primary key (job, place));
insert into step select id, p, 'p' || p from job, generate_series(1, 2) p where id % 5 = 0;
create table log (id int, at int, pad text) partition by range (at);
create table log_1 (pad text, at int, id int);
alter table log attach partition log_1 for values from (0) to (300);
create table log_2 partition of log default;
create index on log (id);
insert into log select n, n * 7 % 600, 'x' from generate_series(1, 600) n;
create view stepped as select j.id, j.owner, s.place, coalesce(s.note, 'none') as note from job j left join step s on s.job = j.id;
create view counted as select owner, count(*) as jobs from job group by owner;
create view both_kinds as select id, 'job' as kind from job union all select job, 'step' from step;
create function same(n int) returns int language plpgsql as $$ begin return n; end $$;
create function digest(query text) returns text language plpgsql as $$
declare one record; said text[] := '{}';
begin
  for one in execute query loop said := said || one::text; end loop;
  return cardinality(said) || ' ' || left(md5(array(select unnest(said) order by 1)::text), 6);
end $$;
\pset format unaligned
select c, digest('select same(id) from job where ' || c) from unnest(array[
  'owner = 5', 'owner in (5, 6, null)', 'owner = 5 and rank > 3', 'owner = 5 and rank between 2 and 4', 'owner = 5 and rank < 3 and id > 900',
  'owner > 95', 'owner is null', 'id = 7 and owner = 7', 'id = 7 and owner = 8', 'id > 1990', 'id < 5000000000 and id > 1995', 'id between 9 and 3',
  'id = any (array[same(1), 2])', 'id = any (string_to_array(''3,4'', '','')::int[])', $$name = 'n7 '$$, $$name::bpchar = 'n7'$$, $$name >= 'n98'$$,
  $$code = 'c7'$$, $$code = 'c7  '$$, $$code < 'c1'$$, $$day > '2021-02-01'$$, $$day <= '2020-01-03'$$, $$state = 'new' and id < 50$$,
  $$state = 'new' and rank = 3$$, $$state > 'open' and id > 1980$$, 'pad is null', 'id < 9 and 10 / (id - 9) > -2', 'rank = 3 or id = 1',
  'id in (select job from step where job < 30)', 'id = (select max(job) from step)', 'id not in (select job from step) and id < 9',
  '(id, owner) in (select job, job from step)', 'id in (values (1), (null), (3))', 'id in (select unnest(array[4, 5]))',
  'owner in (select owner from job order by id limit 2)', 'id in (select parent from job order by id desc limit 3)']) c;
-- Each query shows its sort keys alone, so ties do not matter.
select c, o, digest(format('select same(0), %s from job where %s order by %s limit 70 offset 3', regexp_replace(o, ' (desc|nulls \w+)', '', 'g'), c, o))
from unnest(array['true', 'owner = 5', 'id % 9 = 0', $$state = 'new'$$]) c,
  unnest(array['id desc', 'rank desc, id', 'rank, id desc', 'day desc nulls last', 'day nulls first', 'day desc', 'name', 'state']) o;
select q, digest(q) from unnest(array[
  'select same(max(owner)), max(owner) from job', 'select same(min(id)), max(id) from job', 'select same(0), min(day) from job where id % 50 = 7',
  'select same(max(rank)) from job where owner = 5', 'select same(max(id) filter (where owner = 1)) from job', 'select same(max(id)) from job where owner < 0',
  'select same(1) where exists (select from job where id % 1999 = 0)', 'select same(1) where exists (select from job offset 2000)',
  'select same(count(*)::int) from (select from job limit 100) q', 'select same(id) from job order by id limit 0', 'select same(id) from log order by id desc limit 70',
  'select same(owner) from job order by owner fetch first 70 rows with ties', 'select distinct same(owner), owner from job order by owner limit 70',
  'select same(id), place from stepped where id in (4, 5)', $$select same(id) from stepped where note = 'none' and id < 7$$,
  'select same(id) from stepped where place is null and id < 7', 'select same(id), place from stepped order by id limit 70',
  'select same(owner), jobs from counted where owner = 5', 'select same(owner) from counted where jobs = 20', 'select same(id), kind from both_kinds where id = 10',
  'select same(id) from (select id from job order by id limit 5) q where id = 7', 'select same(id), n from (select id, rank() over (order by id) n from job) q where id = 7',
  'select same(id) from (select distinct on (owner) id from job order by owner, id) q where id = 200',
  'select same(j.id), s.place from job j left join step s on s.job = j.id order by j.id desc limit 72',
  'select same(j.id) from job j join step s on s.job = j.id order by j.id limit 70', 'select same(l.at) from log l join job j on j.id = l.id where j.owner = 5',
  'select same(n), name from generate_series(1998, 2002) n left join job on id = n',
  'with recursive up as (select id, parent from job where id = 1999 union all select j.id, j.parent from job j join up on j.id = up.parent) select * from up',
  'with recursive down as (select 120 as id union select j.id from down, job j where j.parent = down.id and j.rank > 1) select * from down',
  'with recursive next as (select 1 as id union select j.id + 1 from next join job j using (id) where id < 9) select * from next',
  'select sum(rank), count(*) from job', 'select state, day, array[id] from job where rank + owner = 9', 'select j from job j where id + 0 = 1']) q;
-- Writes of functions, by rows and over columns.
create function take() returns int language sql as $$
  update job set state = 'open' where id = (select id from job where state = 'new' order by rank, id limit 1 for update skip locked) returning id $$;
select take(), take(), take();
do $$ declare n int; begin
  merge into job using (values (3, 1), (2001, 2)) v (id, rank) on job.id = v.id when matched then update set rank = v.rank when not matched then insert (id) values (v.id);
  update job set rank = 0 from unnest(array[5, 6]) n2 where id = n2;
  update job set owner = owner + 1 where rank + 0 = 2;
  get diagnostics n = row_count;
  begin
    delete from job where rank + 0 = 4;
    insert into step select id, 1 from job where pad <> '';
  exception when unique_violation then raise notice '% updated, % left', n, (select count(*) from job where pad <> '');
  end;
end $$;
select sum(owner), sum(rank), count(*) from job;
-- Such columns are computed after the sort, for the rows that are left.
create sequence drawn;
select id, nextval('drawn') from job order by id desc limit 2;
select n, nextval('drawn') from generate_series(1, 3) n order by -n;
select same(10 / (id - 9)), (select same(place) from step where job = id and place = 1) from job where id < 20 order by pad, id limit 5 for update;
select nextval('drawn') from job order by name limit 2 offset 2;
select id, unnest(array[7, 8, 9]) from job order by id limit 2 offset 2;
select id from job where pg_try_advisory_lock(id) and id > 5 order by id limit 2;
select exists (select from job where same(id) < 0 limit 1), (select id from job where same(id) = 7 and owner = 7 limit 1);
select objid, pg_advisory_unlock(objid::int) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid() order by 1;
do $$ begin commit; create temporary table copied as select * from job; end $$;
select count(*), current_schema, current_schemas(false), (current_schemas(true))[2:] from copied;
set client_min_messages = warning;
drop table copied;
drop schema scanned cascade;

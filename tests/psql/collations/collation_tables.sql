-- Collated columns, and the keys, indexes and constraints on them.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
create table k (name text collate "en-x-icu" primary key, code char(4) collate "en-x-icu" unique, n int, plain text);
insert into k select t, t, n, t from unnest('{b,A,a,Z,ä,B,é,z,"a b",ab}'::text[]) with ordinality u (t, n);
insert into k values ('a', 'new', 0);
insert into k values ('new', 'ä  ', 0);
select * from k where name = 'ä';
select n from k where name in ('Z', 'a', 'q') order by name;
select name from k order by name limit 4;
select name from k where name > 'a' and name <= 'B' order by name desc;
select name from k where name collate "C" < 'a' order by name collate "C";
select name from k where name like 'a%' order by 1;
select code from k where code >= 'z ' order by code;
select name from k where (name, n) > ('z', 0) order by name, n;
update k set name = 'Ä' where name = 'ä' returning *;
insert into k values ('Z', 'zz', 0) on conflict (name) do update set n = -1 returning *;
with gone as (delete from k where name < 'ab' returning name) select name from gone order by 1;

-- Enough rows for the planner to choose indexes.
create table big (id int primary key, t text collate "de-x-icu", plain text);
insert into big select n, t, t from generate_series(1, 3000) n, concat(substr('aAäbBzZ', n % 7 + 1, 1), n) t;
create index big_t on big (t desc);
create index big_like on big (t text_pattern_ops);
create index big_plain on big (plain collate "sv-x-icu");
create unique index big_upper on big (upper(t));
analyze big;
select t from big where t >= 'a2990' order by t limit 5;
select t from big order by t desc limit 2;
select t from big where t like 'ä299%' order by t;
select t from big order by t collate "C" limit 2;
select plain from big order by plain collate "sv-x-icu" desc limit 2;
select plain from big order by plain limit 2;
select id from big where plain = 'ä2' or t = 'b3' order by 1;
select id from big where upper(t) > 'Z997' order by 1;
select min(t), max(t), count(*) from big where t < 'B';
select count(*) from big a join big b on a.t = b.plain;
select indexdef from pg_indexes where tablename = 'big' order by indexname;
select indexrelid::regclass, (select collname from pg_collation where oid = indcollation[0]) from pg_index where indrelid = 'big'::regclass order by indexrelid;
reindex table big;

-- A change of the collation rebuilds keys and validates checks.
alter table big alter t type text collate "sv-x-icu";
select t from big order by t desc limit 2;
alter table big alter t type text;
select t from big order by t limit 2;
alter table k alter name type text collate "C";
select name from k order by name;
create table checked (t text check (t < 'a'), u text collate "en-x-icu" check (u < 'B'), g bool generated always as (u < 'A') stored);
insert into checked values ('B', 'a') returning *;
insert into checked values ('B', 'C');
alter table checked alter t type text collate "en-x-icu";
begin;
alter table k alter name type text collate "en-x-icu";
rollback;
select name from k order by name limit 2;
\set VERBOSITY sqlstate
create table wrong (n int collate "en-x-icu");
create table wrong (t text collate nowhere);

\set VERBOSITY terse

-- Copies of columns keep their collations.
create domain word as text collate "sv-x-icu" check (value < 'ö');
create table source (a text collate "en-x-icu", w word primary key, x word collate "C", l text[] collate "en-x-icu");
insert into source values ('a', 'ä', 'ä', '{a}'), ('B', 'Z', 'Z', '{B}'), ('c', 'a', 'a', '{c}');
insert into source (w) values ('öl');
select array_agg(w order by w), array_agg(x order by x), min(l), max(l[1]) from source;
select w from source where w > 'b' order by w;
create table alike (like source);
create table heir () inherits (source);
create table result as select a, w, a || 'x' as longer, 'x' collate "de-x-icu" as named, 'x' as bare from source;
create materialized view kept as select a from source;
select a from kept order by a;
select attrelid::regclass, attname, collname from pg_attribute join pg_collation c on c.oid = attcollation
  where attrelid::regclass::text in ('source', 'alike', 'heir', 'result', 'kept') order by attrelid, attnum;
select column_name, collation_name from information_schema.columns where table_name = 'source' order by ordinal_position;
set client_min_messages = warning;
create table wrong (a text) inherits (source);
create table wrong as select a || w as both from source;

-- Foreign keys and partitions.
create table parent (name text collate "en-x-icu" primary key);
create table child (name text references parent on update cascade on delete cascade);
create index on child (name);
insert into parent values ('a'), ('B');
insert into child values ('a'), ('B');
insert into child values ('A');
update parent set name = 'Ä' where name = 'a';
delete from parent where name > 'az';
table child;
create table listed (t text collate "en-x-icu") partition by list (t);
create table low partition of listed for values in ('a', 'C');
create table rest partition of listed default;
insert into listed values ('a'), ('B'), ('C'), ('b');
select tableoid::regclass, t from listed where t <= 'B' order by t;
create table stranger (t text);
alter table listed attach partition stranger for values in ('x');

-- Row security.
create role collation_reader;
grant select on source to collation_reader;
alter table source enable row level security;
create policy early on source using (a < 'C' and x collate "de-x-icu" < 'b');
set role collation_reader;
select a from source order by a;
reset role;
drop owned by collation_reader;
drop role collation_reader;

-- Collations under which different texts are equal (manual, 24.2.2.4).
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create collation bare (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
create collation accents (provider = icu, locale = 'und-u-kc-ks-level1', deterministic = false);
create collation shifted (provider = icu, locale = 'und-u-ka-shifted', deterministic = false);
create collation numbers (provider = icu, locale = 'und-u-kn');
select 'a' = 'A' collate ci, 'a' = 'ä' collate ci, 'A' = 'ä' collate bare, 'a' = 'ä' collate accents, 'a' = 'A' collate accents,
  'a-b' = 'ab' collate shifted, 'a9' < 'a10' collate numbers, 'a' <> 'A' collate ci;

create table t (id int primary key, name text collate ci, plain text unique, tags text[] collate ci);
insert into t select n, t, t, array[t] from unnest('{abc,ABC,Abc,äbc,def,DEF,NULL}'::text[]) with ordinality u (t, n);
select array_agg(id order by id) from t where name = 'aBC';
select array_agg(id order by id) from t where name in ('aBC', 'x') and name <> all ('{dEf}') and name is not distinct from 'abc';
select array_agg(id order by id) from t where name collate "C" = 'abc';
select array_agg(id order by id) from t where tags = '{dEF}' or tags @> '{ÄBC}';
select array_agg(id order by id) from t where 'Def' = any (tags) and array_position(tags, 'dEf') = 1;
select count(*) from t where name not in (select plain from t where id = 1);
select nullif(name, 'ABC'), case name when 'ABC' then 1 else 0 end, (name, 1) = ('aBc', 1) from t where id = 1;
select count(distinct name), count(distinct plain), count(distinct plain collate bare), count(distinct tags) from t;
select lower(name), count(*) from t group by name order by name;
select count(*) from (select distinct plain collate ci from t) s;
select count(*) from (select name from t union select 'DeF') s;
select lower(name) from (select name from t intersect select 'DeF') s;
select count(*) from (select name from t except all select 'DeF') s;
select id, count(*) over (partition by name), rank() over (order by name) from t order by id;
select id from t order by name, id desc;
select count(*) from t a join t b on a.name = b.name;
select count(*) from t a join t b using (name);
select count(*) from t a full join t b on a.name = b.plain;
select count(*) from t a where exists (select from t b where b.plain = a.name and b.id > a.id);
select id from t where name like 'a%';
select id from t where name ~ 'a';
select strpos(name, 'b') from t;
select id from t where name collate "C" like 'a%';
set flaredb.columnar = 'force';
select count(*) from t where name = 'aBC';
select count(*) from t group by name order by 1;
select count(distinct name) from t;
reset flaredb.columnar;

-- Keys.
create unique index on t (name);
create unique index on t (plain collate ci);
create index on t (name text_pattern_ops);
create index on t (name);
select name from t where name = 'DEF' order by id;
create table account (mail varchar(40) collate ci primary key, nick text collate ci unique, n int);
insert into account values ('Ann@x', 'Ann', 1), ('bob@x', 'Bob', 2);
\set VERBOSITY default
insert into account values ('ANN@X', 'other', 3);
insert into account values ('new@x', 'BOB', 3);
\set VERBOSITY sqlstate
select * from account where mail = 'ann@X';
select nick from account where nick = 'bob';
select mail from account order by mail desc;
update account set mail = 'ANN@x', nick = 'ANN' where mail = 'ann@x' returning *;
insert into account values ('BOB@X', 'b', 9) on conflict (mail) do update set n = excluded.n returning *;
insert into account values ('c@x', 'c', 1), ('C@x', 'd', 2) on conflict do nothing returning *;
merge into account using (values ('C@X')) v (m) on mail = m when matched then delete;
create table post (author varchar(40) collate ci references account on update cascade on delete cascade);
create index on post (author collate "C");
insert into post values ('ann@X'), ('Bob@X');
insert into post values ('nobody');
update account set mail = 'Anne@x' where n = 1;
delete from account where n = 9;
table post;
create table late (name text collate ci unique deferrable);
insert into late values ('a'), ('A');
alter table t alter plain type text collate ci;
create domain mail as text collate ci;
create table typed (m mail primary key);
insert into typed values ('Ann');
insert into typed values ('ANN');
select * from typed where m = 'aNN';

-- Conditions and keys that must not be moved across a grouping.
select count(*) from t group by name having name collate "C" = 'abc' or name collate "C" = 'ABC' or name collate "C" = 'Abc';
create table spelled (k text primary key, n int);
insert into spelled values ('a', 1), ('A', 2);
select count(*) from (select from spelled group by k collate ci, n) s;
select greatest('a' collate ci, 'A'), least('a' collate ci, 'A', null), greatest('A' collate ci, 'a');
select count(*) from t where id < 0 and name like 'a%';

-- ON CONFLICT chooses among indexes by their collations.
create table handle (h text, c text collate "C" unique, i text collate ci unique);
create unique index handle_exact on handle (h collate "C");
create unique index handle_caseless on handle (h collate ci);
insert into handle values ('a');
insert into handle values ('A') on conflict (h) do nothing;
insert into handle values ('A') on conflict (h collate ci) do nothing;
insert into handle values ('A') on conflict (h collate "C") do nothing;
insert into handle values ('A') on conflict (h collate bare) do nothing;
insert into handle values ('b', 'b', 'b') on conflict (c collate "C") do nothing;
insert into handle values ('c', 'c', 'B') on conflict (i collate ci) do nothing;
insert into handle values ('c', 'c', 'B') on conflict (i collate "C") do nothing;
select indexdef from pg_indexes where tablename = 'handle' order by indexname;

-- Both columns of a foreign key must have the same collation if one is nondeterministic.
create table reply (author text collate ci references account on update cascade on delete cascade);
create index on reply (author);
insert into reply values ('ANNE@x'), ('anne@X');
create function nothing() returns trigger language plpgsql as 'begin return old; end';
create trigger nothing before delete on reply for each row execute function nothing();
delete from account;
select count(*) from reply;
create table strict (k text collate ci references spelled);
insert into strict values ('a');
delete from spelled where k = 'a';
update strict set k = 'ä';

-- Collations in expressions and in the clauses of a query (manual, 24.2.2).
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create table w (id int primary key, plain text, en text collate "en-x-icu", sv varchar(9) collate "sv-x-icu", c text collate "C");
insert into w select n, t, t, t, t from unnest('{b,A,a,Z,ä,B,é,z,"a b",ab,10,9,_x,"",NULL}'::text[]) with ordinality u (t, n);
select string_agg(plain, ' ' order by plain), string_agg(en, ' ' order by en), string_agg(sv, ' ' order by sv desc) from w;
select plain from w order by plain collate "de-x-icu" limit 8;
select en from w order by en collate "C" desc nulls last limit 3;
select en from w order by en using > offset 11;
select en from w order by en using ~<~ limit 5;
select 'a' < 'B', 'a' < 'B' collate "en-x-icu", 'ä' collate "sv-x-icu" > 'z', 'ä' collate "de-x-icu" > 'z';
select count(*) filter (where en < 'b'), count(*) filter (where sv between 'a' and 'z'), count(*) filter (where en >= plain) from w;
select count(*) filter (where en > all ('{a,B}')), count(*) filter (where en < any (select plain from w where id < 3)) from w;
select min(en), max(en), max(sv), max(plain), max(plain collate "en-x-icu"), max(array[sv]), max(en::char(3)) from w;
select greatest(en, 'B'), least(sv, 'Z', null) from w where id in (3, 5) order by id;
select (en, id) < ('B', 0), array[en] < array['B'], row(en, 1) <= row('a'::text, 1) from w where id in (3, 4) order by id;
select array_agg(r order by r) from (select row(en, 0) r from w where id < 6) s;
select array_agg(distinct en), percentile_disc(0.5) within group (order by en), mode() within group (order by sv) from w where id < 7;
select rank('b') within group (order by en), rank('b') within group (order by plain) from w;
select en, rank() over (order by en), max(en) over (order by id rows 1 preceding) from w where id < 7 order by id;
select distinct on (lower(en)) en from w where id < 7 order by lower(en), en desc;
select en from w where id < 4 union select 'Ab' order by 1;
select en, count(*) from w where id < 5 group by rollup (en) order by en;
with recursive r (t) as (select en from w where id = 3 union select t || 'B' from r where t < 'AC' and length(t) < 3) select * from r order by t;
select x from (values ('b' collate "en-x-icu"), ('A'), ('a')) v (x) order by x;
select x from w, unnest(array[en, 'B']) x where id = 3 order by x;
select a.en, b.en from w a join w b on a.en < b.en and a.id = 3 and b.id < 5 order by 2;

-- Derivation.
select collation for (plain), collation for (en), collation for (en || plain), collation for (en || sv), collation for ('x'),
  collation for (upper(sv)), collation for (en collate "C"), collation for (id::text), collation for ('x'::name),
  collation for (case when id > 0 then en else plain end), collation for ((select sv)) from w where id = 1;
select collation for (1);
select count(*) from w where en < sv;
select count(*) from w where en < sv collate "C";
select en || sv from w where id = 1;
select en || sv from w order by 1;
select lower(en || sv) from w;
select en collate "C" < sv collate "POSIX" from w;
select en from w union select sv from w;
select count(*) from (select en from w union all select sv from w) s;
select 1 collate "C";
select 'a' collate nowhere;

-- Case follows the language.
select upper('istanbul' collate "tr-x-icu"), lower('I' collate "tr-x-icu"), upper('ß' collate "de-x-icu"), upper(c), upper(en) from w where id = 5;
select en ilike 'Ä', c ilike 'Ä', en ~* 'Ä', en like 'ä%' from w where id = 5;

-- Functions, views and prepared statements.
create function less(a text, b text) returns bool language sql as 'select a < b';
select less('a', 'B'), less('a', 'B' collate "en-x-icu"), less(en, 'B') from w where id = 3;
create view v as select id, en, plain collate "sv-x-icu" as swedish, en < 'B' collate "C" as low from w where id < 6;
select * from v order by swedish;
select pg_get_viewdef('v');
select attname, (select collname from pg_collation where oid = attcollation) from pg_attribute where attrelid = 'v'::regclass order by attnum;
create view conflict as select en || sv as both from w;
prepare below (text) as select count(*) from w where en < $1;
execute below ('B');
do $$ declare n int; begin select count(*) into n from w where plain collate "en-x-icu" < 'B' and sv < 'z'; raise warning using errcode = 'W000' || n; end $$;

-- The columnar engine.
set flaredb.columnar = 'force';
select en from w where en > 'a' order by en desc limit 4;
select min(en), max(sv), count(distinct en) from w;
select sv, count(*) from w where id < 6 group by sv order by sv;

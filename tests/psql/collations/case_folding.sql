-- Letters beyond ASCII have the cases and classes that their collation gives them.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
select to_tsvector('simple', 'ÉTÉ'), jsonb_path_exists('"É"', '$ ? (@ like_regex "é" flag "i")');
select upper('é' collate "C"), 'é' collate "C" ~ '\w', lower('ΣΑΣ'), lower('İ');
-- Text search.
select to_tsvector('russian', 'Это «Большие» ДОМА—и Книги…'), to_tsvector('french', 'L’Été À 5€ m² İzmir 😀 日本語。東京');
select to_tsquery('german', 'ÄPFEL & !Öl:*'), websearch_to_tsquery('simple', '“Été” or -Ça'), phraseto_tsquery('Él—Ça'), 'ÉTÉ'::text @@ 'été'::text;
select to_tsvector('simple', '{"É": "\u00c9T\u00c9 \\u00c9"}'::json), jsonb_to_tsvector('simple', '{"É": "Ö"}', '"all"'), ts_lexize('simple', 'É—É');
select ts_headline('simple'::regconfig, '«Été», été — ÉTÉ à Évry', 'été'), ts_headline('simple', '{"É": "Un Été…"}'::jsonb, 'été', 'StartSel=«, StopSel=»');
select ts_headline('simple', 'über eins zwei drei vier fünf sechs Über Köln sieben acht', 'köln', 'MaxFragments=1, MaxWords=3, MinWords=1');
create table doc (id int primary key, body text, words tsvector, made tsvector generated always as (to_tsvector('simple', body)) stored);
create trigger words before insert on doc for each row execute function tsvector_update_trigger(words, 'pg_catalog.simple', body);
create index on doc using gin (to_tsvector('simple', body));
insert into doc values (1, 'École'), (2, 'ÉCOLE’s'), (3, 'ecole');
select * from doc where to_tsvector('simple', body) @@ to_tsquery('simple', 'École') order by id;
select jsonb_path_query('["É.", "éx", "—"]', '$[*] ? (@ like_regex "é." flag "iq" || !(@ like_regex "^\\w"))'), '"ß"'::jsonb @@ '$ like_regex "[[:lower:]]"';
-- The collation of a clause, a column, a type, a subquery and a view.
create table t (id int primary key, d text, c text collate "C" check (c !~ '\w'), n name, g text generated always as (lower(c)) stored);
create index on t (lower(d));
create index on t (lower(c));
insert into t values (1, 'É', 'É', 'É') returning lower(c), g;
create view v as select d collate "C" as c, lower(d collate "POSIX") as l, d from t;
prepare p (text) as select lower(d), lower(c), lower(n), lower(c collate "default"), lower(d || c), lower(d) collate "C", initcap($1 collate "C"),
  c ilike 'é', d ilike 'é' collate "C", c ~* any (array['é']), d ~* any (array['é']), regexp_replace(c, '\w', 'x'), lower(case c when '' then d else d end) from t;
execute p ('é');
select lower(c), l, lower(d), (select lower(v.c)), lower((select max(c) from t)) from v;
select (select count(*) from t where lower(d collate "C") = 'É'), (select count(*) from t where lower(c) = 'É');
with q as (select d::varchar collate "C" as x from t) select lower(x), count(*) from q group by lower(x);
select regexp_split_to_table('aéb' collate "C", '\W');
create function ascii_lower(x text) returns text language sql as 'select lower(x collate "C")';
select ascii_lower('ÉA');
update t set d = lower(c) returning d, g;
create table parted (c text collate "C", g text generated always as (lower(c)) stored) partition by list (c);
create table part partition of parted default;
insert into parted values ('É');
select lower(c), g from part;
set flaredb.columnar = 'force';
execute p ('é');
select count(*) from doc where to_tsvector('simple', body) @@ 'école';
\set VERBOSITY terse
select lower(missing collate "C") from t;
-- A generated column takes its collation from the table, not from the written value.
create table derived (id int primary key, c text collate "C", d text, g text generated always as (lower(c) || lower(d)) stored);
insert into derived values (1, 'É', 'É' collate "C") returning g;
update derived set c = 'Ä', d = c returning g;
insert into derived values (1) on conflict (id) do update set c = 'Ö', d = derived.c returning g;
merge into derived using (values (1), (2)) s (n) on id = n when matched then update set c = 'Ü' when not matched then insert values (n, 'Å', 'Å');
with added as (insert into derived values (3, 'È', 'È')) select g from derived order by id;
select g from derived where id = 3;
-- The parser's tokens keep their characters.
select * from ts_parse('default', 'É—b «Über-Maß» <a t="…">');
select ts_parse(3722, 'a’b'), (select count(*) from ts_parse('default', null));

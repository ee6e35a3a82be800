-- A database with a locale. Its texts follow that locale unless they name another collation.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
select current_database() as first \gset
create database collated_wrong template template0 locale 'xx_YY.UTF-8';
create database collated template template0 locale_provider icu icu_locale 'en-US';
select datlocprovider, datlocale from pg_database where datname = 'collated';
\c collated
select 'a' < 'B', 'a' < 'B' collate "C", 'a'::name < 'B', greatest('a', 'B'), array['a'] < array['B'], collation for ('a'::text);
create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create domain early as text check (value < 'C');
create table t (k text primary key, v varchar(9) unique check (v < 'Zz'), c text collate "C", e early, i text collate ci);
create index on t (v varchar_pattern_ops);
create index on t (lower(c collate "default"));
insert into t select t, t, t, 'b', t from unnest('{b,A,a,Z,ä,B}'::text[]) t;
insert into t values ('x', 'x', 'x', 'c');
select k from t order by k limit 3;
select k from t where k > 'A' and k < 'Z' order by k;
select k from t where v like 'a%';
select k from t where k = 'a' and v < 'B';
select string_agg(c, '' order by c), max(v), max(c), count(*) filter (where c < k) from t;
select x from unnest('{b,A,a}'::text[]) x order by 1;
create function is_early(t text) returns bool language plpgsql as $$ begin return t < 'B'; end $$;
select is_early('a');
create table "B" ();
select relname from pg_class where relnamespace = 'public'::regnamespace and relkind = 'r' order by 1;
create table ranged (c text collate "C") partition by range (c);
create table ranged_low partition of ranged for values from ('A') to ('a');
insert into ranged values ('Z');
\c :first
create database collated_copy template collated;
\c collated_copy
select k from t where k < 'b' and i = 'A' order by k;
\c :first
drop database collated;
drop database collated_copy;

-- The classes and cases of letters under a locale, and the type of a literal with COLLATE.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
select current_database() as first \gset
create table letters as select chr(code) collate "und-x-icu" as letter from unnest(array[28, 32, 33, 36, 43, 45, 55, 58, 92, 93, 95, 97, 126, 160, 167, 169, 178, 201, 233, 1635, 8212, 8364]) code;
select pattern, array_agg(ascii(letter) order by ascii(letter)) filter (where letter ~ pattern)
from letters, unnest(array['[[:punct:]]', '[^[:punct:]a]', '\d', '\D', '\s', '\S', '\w', '[[:alpha:]]', '[[:upper:]]', '[[:graph:]]']) pattern
group by pattern order by pattern collate "C";
select count(*) filter (where letter ~ '[[:punct:]]'), count(*) filter (where letter ~ any (array['\d'])), count(*) filter (where letter > 'a') from letters;
select regexp_replace('a+b-٣' collate "und-x-icu", '[[:punct:]\d]', '_', 'g');
select 'a ' collate "C" = 'a'::char(2), 'a'::char(2) in ('a ' collate "C", 'b'), pg_typeof(coalesce('a' collate "C", 'b'::varchar)), '1' collate "C" + 1;
select 'B' < any ('{a}' collate "und-x-icu"), 'B' < any ('{a}' collate "C");
create view padded as select 'a'::char(2) = 'a ' collate "C" as same;
create function is_padded(code char) returns bool language sql as $$ select 'a ' collate "C" = code $$;
select same, is_padded('a') from padded;
-- Text search and extensions follow the database's LC_CTYPE.
create database letters_ascii template template0 locale 'C';
create database letters_turkic template template0 locale_provider icu icu_locale 'tr' locale 'C';
\c letters_ascii
create extension citext;
create extension pg_trgm;
select 'É'::citext = 'é', 'E'::citext = 'e', 'é' collate "C" = 'É'::citext, 'e' collate "C" = 'E'::citext, strpos('aÉ'::citext, 'é');
select to_tsvector('simple', 'Été—Hiver'), show_trgm('Café'), similarity('café', 'caf');
create table words (word citext primary key, plain text);
create index on words using gin (plain gin_trgm_ops);
insert into words values ('É', 'café'), ('é', 'thé'), ('E', 'eau');
insert into words values ('e', 'lait');
set pg_trgm.similarity_threshold = 0.9;
select plain from words where plain % 'caf';
select plain from words where word = 'É';
\c letters_turkic
create extension citext;
select 'I'::citext = 'ı', 'I'::citext = 'i', 'É'::citext = 'é';
\c :first
drop database letters_ascii;
drop database letters_turkic;
-- A stored condition keeps its collation.
create table codes (code text check (code collate "en-x-icu" < 'Z'));
insert into codes values ('a') returning code;
insert into codes values ('zz');
-- Title case, and the simple folding and ASCII digits of the builtin C.UTF-8.
select initcap('ǄxxǄ ǆx １a' collate pg_unicode_fast), initcap('ǄxxǄ ǆx １a 1a' collate pg_c_utf8), casefold('ıiIİ ẞ Σσς µ' collate pg_c_utf8);

-- A collated literal in a domain's check takes the type of VALUE.
create domain padded_code as char(5) check (value <= 'b ' collate "C" and value <> 'a ' collate "C");
select 'b'::padded_code;
select 'a'::padded_code;
alter domain padded_code add constraint not_ab check (value <> 'ab ' collate "C");
select 'ab'::padded_code;

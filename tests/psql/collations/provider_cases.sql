-- Text search, initcap and casefold take the cases of letters from the database's locale provider, and words from LC_CTYPE.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
select current_database() as first \gset
\set cases 'select to_tsvector(''simple'', ''ÄPFEL ISIK İZ ΟΔΟΣ ΣΑΣ a—b STRAẞE''), to_tsvector(''english'', ''ÄPFELS RUNNING''), plainto_tsquery(''simple'', ''ÄI''), ts_headline(''simple'', ''Äb c'', ''äb''::tsquery), ts_lexize(''simple'', ''ÄΣ''), casefold(''ςſİ''), initcap(''a٣b'');'
create database cases_icu template template0 locale_provider icu icu_locale 'en' locale 'C';
create database cases_turkic template template0 locale_provider icu icu_locale 'tr' locale 'C.UTF-8';
create database cases_ascii template template0 locale_provider builtin builtin_locale 'C' locale 'C.UTF-8';
create database cases_simple template template0 locale_provider builtin builtin_locale 'C.UTF-8' locale 'C';
\c cases_icu
:cases
\c cases_turkic
:cases
\c cases_ascii
:cases
\c cases_simple
:cases
create table words (word text, title text generated always as (initcap(word)) stored);
create unique index on words (casefold(word));
insert into words values ('ς'), ('a٣b') returning title;
insert into words values ('σ');
\c :first
-- A copy has the rules that made its keys.
create database cases_copy template cases_simple;
\c cases_copy
select word from words where casefold(word) = casefold('Σ');
\c :first
drop database cases_icu;
drop database cases_turkic;
drop database cases_ascii;
drop database cases_simple;
drop database cases_copy;

-- CREATE, ALTER and DROP COLLATION.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
create schema s;
create collation phonebook (provider = icu, locale = 'de-u-co-phonebk');
create collation s.upper_first (provider = icu, locale = 'en-u-kf-upper');
create collation "Bytes" (locale = 'C');
create collation copied from "sv-x-icu";
create collation if not exists copied from "C";
create collation copied from "C";
create collation wrong (provider = icu);
create collation wrong (provider = other, locale = 'C');
create collation wrong (locale = 'C', deterministic = false);
create collation wrong from "default";
comment on collation phonebook is 'it''s German';
select collname, collnamespace::regnamespace, collprovider, collisdeterministic, collcollate, colllocale,
  obj_description(oid, 'pg_collation'), pg_collation_is_visible(oid)
  from pg_collation where collnamespace <> 'pg_catalog'::regnamespace order by 1;
select 'äb' collate phonebook < 'ad', 'äb' collate "de-x-icu" < 'ad', 'A' collate s.upper_first < 'a';
select 'A' collate upper_first < 'a';

create table t (a text collate phonebook, b text check (b collate s.upper_first < 'b'), c int);
create index i on t (b collate phonebook);
create view v as select b collate phonebook as b from t;
create domain d as text collate phonebook;
insert into t values ('äb', 'B'), ('ad', 'a');
alter collation phonebook rename to copied;
alter collation phonebook rename to book;
alter collation book set schema s;
select a from t order by a;
select b from v order by b;
select 'äb'::d < 'ad', pg_get_viewdef('v'), pg_get_indexdef('i'::regclass);
select pg_get_constraintdef(oid) from pg_constraint where conrelid = 't'::regclass;
set search_path = s, public;
select collation for (a), pg_get_indexdef('i'::regclass) from t limit 1;
reset search_path;
alter schema s rename to other;
insert into t values ('x', 'b');
select collation for (a) from t limit 1;

create role collation_owner;
set role collation_owner;
drop collation copied;
alter collation copied rename to mine;
reset role;
alter collation copied owner to collation_owner;
select collowner::regrole from pg_collation where collname = 'copied';
drop role collation_owner;
drop owned by collation_owner;
drop role collation_owner;

begin;
create collation brief from "de-x-icu";
create table brief (a text collate brief primary key);
insert into brief values ('B'), ('a');
select * from brief order by a;
rollback;
drop collation brief;
drop collation if exists brief, "Bytes";
select pg_describe_object(classid, objid, objsubid) from pg_depend
  where refobjid = (select oid from pg_collation where collname = 'book') and classid <> 'pg_rewrite'::regclass
  and objid not in ('v'::regclass, 'd[]'::regtype::oid) order by 1;
drop collation other.book;
drop collation other.book cascade;
select * from t order by b;
drop schema other cascade;
insert into t values ('z');

-- Definitions with COLLATE clauses.
create table source (v varchar(10), c char(4), x text collate "C", y text collate "POSIX");
insert into source values ('a', 'a');
create view sized as select v collate "C" as v, c collate "sv-x-icu" as c, x from source order by v collate "POSIX";
create table kept as select w from (select v collate "C" as w from source) s;
create table alike (like sized);
select attrelid::regclass, attname, format_type(atttypid, atttypmod), attcollation::regcollation from pg_attribute
  where attrelid in ('sized'::regclass, 'kept'::regclass, 'alike'::regclass) and attnum > 0 order by attrelid::regclass::text, attnum;
select pg_get_viewdef('sized'), pg_get_viewdef('sized', true);
create or replace view sized as select v collate "C" as v, c collate "sv-x-icu" as c, y as x from source;
create table computed (a text, b text generated always as (lower(a) collate "C") stored, c bool default ('a' < 'B' collate "en-x-icu"));
insert into computed values ('É') returning *;
select pg_get_expr(adbin, adrelid), pg_get_expr(adbin, adrelid, true) from pg_attrdef where adrelid = 'computed'::regclass order by adnum;
create index on source ((x || y));
create index concatenated on source ((x || y) collate "C", lower(v) collate "de-x-icu" desc, (v::text) collate "POSIX");
select pg_get_indexdef('concatenated'::regclass);
select count(*) from source where c = 'a ' collate "C";
set client_min_messages = warning;
create collation backwards (provider = icu, locale = '@colBackwards=yes');
reset client_min_messages;
select 'coté' > 'côte' collate backwards, 'backwards'::regcollation, to_regcollation('"de-x-icu"'), to_regcollation('nothing');
select pg_collation_actual_version(oid) = collversion from pg_collation where collname in ('backwards', 'C') order by collname;

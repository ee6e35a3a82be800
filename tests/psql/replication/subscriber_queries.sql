-- The catalog queries with which a subscriber learns what a publication contains.
create table item (id int primary key, gone int, name text, twice int generated always as (id * 2) stored);
alter table item drop column gone;
create table tag (code text not null, label text);
create unique index tag_code on tag (code);
alter table tag replica identity using index tag_code;
create table log (line text);
alter table log replica identity full;
create table visit (day int primary key) partition by range (day);
create table early partition of visit for values from (0) to (10);
create publication some_rows for table item (id, name) where (id < 10), tag (code, label), visit;
create publication roots for table item (id, name) where (id > 20), log, visit with (publish_via_partition_root);
create view members as select pubname, relid, attrs from pg_publication, pg_get_publication_tables(pubname);
create function member_count(text) returns bigint language sql
    as 'select count(*) from pg_get_publication_tables($1)';
create role subscriber_queries_reader;

set role subscriber_queries_reader;
set search_path = '';
select distinct t.schemaname, t.tablename, t.attnames from pg_catalog.pg_publication_tables t
where t.pubname in ('some_rows', 'roots') order by 2;
select c.relname, c.relreplident, c.relkind, pg_get_replica_identity_index(c.oid)
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on c.relnamespace = n.oid
where n.nspname = 'public' and c.relkind in ('r', 'p') order by 1;
select distinct c.relname, case when array_length(gpt.attrs, 1) = c.relnatts then null else gpt.attrs end
from pg_publication p, lateral pg_get_publication_tables(p.pubname) gpt, pg_class c
where c.oid = gpt.relid and p.pubname in ('some_rows', 'roots') order by 1;
select distinct pg_get_expr(gpt.qual, gpt.relid) from pg_publication p, lateral pg_get_publication_tables(p.pubname) gpt
where gpt.relid = 'public.item'::regclass and p.pubname in ('some_rows', 'roots') order by 1;
select a.attrelid::regclass, a.attnum, a.attname, a.atttypid, a.attnum = any (i.indkey)
from pg_catalog.pg_attribute a left join pg_catalog.pg_index i on i.indexrelid = pg_get_replica_identity_index(a.attrelid)
where a.attnum > 0::pg_catalog.int2 and not a.attisdropped and a.attgenerated = ''
  and a.attrelid in ('public.item'::regclass, 'public.tag'::regclass, 'public.log'::regclass) order by 3;
reset search_path;
reset role;

-- Other ways to call pg_get_publication_tables.
select relid::regclass::text, attrs, qual is null from pg_catalog.pg_get_publication_tables('roots') order by 1;
select (pg_get_publication_tables(variadic '{roots}')).relid::regclass::text order by 1;
select pubname, relid::regclass::text, attrs from members order by 1, 2;
select pg_get_viewdef('members');
select member_count('some_rows');
select * from pg_get_publication_tables('missing');
drop role subscriber_queries_reader;

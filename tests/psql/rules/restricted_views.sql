-- A write that also reads its view, and the setting that forbids views.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
create role restricted_views_user;
create table b(a int, s int);
insert into b values (1, 1);
create view bv as select a, (select 1) q, s from b;
grant update(a), select(a) on bv to restricted_views_user;
set role restricted_views_user;
update bv set a = o.a from bv o where o.a = bv.a;
update bv set a = o.s from bv o;
reset role;
drop owned by restricted_views_user;
drop role restricted_views_user;
set restrict_nonsystem_relation_kind = 'view';
show restrict_nonsystem_relation_kind;
select * from bv;
update bv set a = 1;
select count(*) > 0 from pg_views;
select count(*) > 0 from information_schema.tables;
set restrict_nonsystem_relation_kind = 'x';
set restrict_nonsystem_relation_kind = 'foreign-table, VIEW';
select * from bv;
create materialized view m as select * from b;
refresh materialized view m;
table m;
select pg_get_viewdef('bv') is not null;
reset restrict_nonsystem_relation_kind;
select * from bv;

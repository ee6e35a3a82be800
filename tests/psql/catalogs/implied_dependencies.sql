-- The rows of pg_depend that others imply, dropped attributes, and the copies of triggers on many partitions.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
create type e as enum ('a'); create domain d as int; create collation co from "C";
create table t(a e, b d, c text collate co, x int, y int);
create view v as select a, b, c from t;
create function pf() returns trigger language plpgsql as $$begin return new; end$$;
create function sf(e) returns int language sql as 'select 1';
create type r as range (subtype = float8);
create table p(a int) partition by list(a); create table p1 partition of p default;
create trigger tg after insert on p for each row execute function pf();
create constraint trigger ctg after insert on p for each row execute function pf();
select * from (select regexp_replace(pg_describe_object(classid, objid, objsubid), '\d{4,}', '') o, regexp_replace(pg_describe_object(refclassid, refobjid, refobjsubid), '\d{4,}', '') r, deptype from pg_depend where objid > 16383 and classid <> 'pg_extension'::regclass) d order by o collate "C", r collate "C", deptype;
alter table t drop y; alter table t add z int; alter table t drop z;
select attname, attnum, attisdropped from pg_attribute where attrelid = 't'::regclass and attnum > 0 order by 2;
create type ct as (a int, b int, c int); alter type ct drop attribute c; 
select attname, attnum, attisdropped from pg_attribute where attrelid = 'ct'::regclass and attnum > 0 order by 2;
alter type ct add attribute d int;
select attname, attnum, attisdropped from pg_attribute where attrelid = 'ct'::regclass and attnum > 0 order by 2;
select relnatts from pg_class where relname = 'ct';
create table many(a int) partition by list(a);
do $$begin for n in 1..503 loop execute format('create table many%s partition of many for values in (%s)', n, n); end loop; end$$;
create trigger one after insert on many for each row execute function pf();
create trigger two after delete on many for each row execute function pf();
select count(*), count(distinct oid), count(distinct tgparentid) from pg_trigger where tgname in ('one', 'two');
select pg_get_triggerdef(oid) from pg_trigger where tgrelid in ('many1'::regclass, 'many503'::regclass) order by 1;

-- Every row of pg_class works with regclass and with the functions that take a relation.
\pset format unaligned
\pset footer off
select count(*) from pg_attribute where attrelid = 'pg_catalog.pg_tables'::regclass;
select relname from pg_class where oid = 'information_schema.columns'::regclass;
select relname from pg_class where oid = to_regclass('pg_' || 'views');
select relname from pg_class where oid = ('pg_' || 'locks')::regclass;
select 'pg_stat_activity'::regclass, 'information_schema.tables'::regclass::text, to_regclass('pg_missing');
select count(*) from pg_class where relkind = 'v' and oid::regclass::text::regclass <> oid;
select count(*) from pg_class where relkind = 'v' and oid::regclass::text = oid::text;
select has_table_privilege('pg_tables'::regclass, 'select'), pg_get_viewdef('pg_tables'::regclass) is not null;
select count(*) from pg_class where pg_total_relation_size(oid) is null or has_table_privilege(oid, 'select') is null;
select count(*) from pg_class where relkind = 't' and has_table_privilege('pg_monitor', oid, 'select');
create table counted (id serial);
select attname, pg_get_serial_sequence('counted', attname) from pg_attribute where attrelid = 'counted'::regclass order by attnum;

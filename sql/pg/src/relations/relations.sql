-- Gives the lines of relations.txt: psql -X -At -f relations.sql
select case when n.nspname='pg_catalog' then '' else 'information_schema.' end || relname || case relkind when 'v' then ' view ' else ' ' end || c.oid || ': ' ||
 string_agg(attname || ' ' || case when t.typtype='d' then typbasetype else atttypid end, ', ' order by attnum)
from pg_attribute a join pg_class c on c.oid=attrelid join pg_type t on t.oid=atttypid join pg_namespace n on n.oid=relnamespace
where nspname in ('pg_catalog','information_schema') and relkind in ('r','v') and attnum>0 group by nspname, relname, relkind, c.oid order by nspname desc, relname;

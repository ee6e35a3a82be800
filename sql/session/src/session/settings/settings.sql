-- Gives the lines of settings.txt for all settings of a PostgreSQL 18: psql -X -At -f settings.sql
select name, unit, vartype, context, category, min_val, max_val, enumvals, short_desc, extra_desc from pg_settings order by lower(name);

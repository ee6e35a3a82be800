-- pg_catalog is the current schema where the search path names it first.
\pset format unaligned
\pset tuples_only on
SELECT current_schema, current_schemas(false), current_schemas(true);
SET search_path = pg_catalog;
SELECT current_schema, current_schemas(false), current_schemas(true);
SET search_path = missing, pg_catalog, public;
SELECT current_schema(), current_schemas(false), current_schemas(true), lower('É'), 'pg_class'::regclass;
SET search_path = public, pg_catalog;
SELECT current_schema, current_schemas(false), current_schemas(true);
SET search_path = '';
SELECT current_schema, current_schemas(false), current_schemas(true);

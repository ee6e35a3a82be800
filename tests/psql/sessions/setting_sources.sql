-- Where a setting's value comes from, and the settings that a running session cannot change.
\pset format unaligned
\pset tuples_only on
SET deadlock_timeout = 0;
SET log_connections = on;
ALTER DATABASE :"DBNAME" SET log_connections = on;
ALTER DATABASE :"DBNAME" SET lock_timeout = '7s';
ALTER DATABASE :"DBNAME" SET statement_timeout = '70s';
ALTER ROLE CURRENT_USER IN DATABASE :"DBNAME" SET statement_timeout = '80s';
\connect
SET extra_float_digits = 2;
SELECT name, setting, source FROM pg_settings
WHERE name IN ('application_name', 'bytea_output', 'extra_float_digits', 'lock_timeout', 'statement_timeout') ORDER BY 1;
ALTER DATABASE :"DBNAME" RESET ALL;
ALTER ROLE CURRENT_USER IN DATABASE :"DBNAME" RESET ALL;

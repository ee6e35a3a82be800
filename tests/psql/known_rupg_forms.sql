-- Forms that PostgreSQL changed after version 15.
SELECT '1/2'::pg_lsn;
CREATE FUNCTION json_object(int) RETURNS int LANGUAGE sql AS 'SELECT $1';
SELECT json_object(1);

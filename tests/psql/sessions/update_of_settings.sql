-- An UPDATE of pg_settings acts as SET.
UPDATE pg_settings SET setting = '2000' WHERE name = 'lock_timeout';
SHOW lock_timeout;
UPDATE pg_settings SET setting = 'x' WHERE name = 'no_such_setting';
UPDATE pg_settings SET setting = 'soon' WHERE name = 'lock_timeout';
UPDATE pg_settings SET name = 'other', setting = '1' WHERE name = 'lock_timeout';
UPDATE pg_settings SET setting = '1' WHERE name = 'lock_timeout' RETURNING name;

BEGIN;
PREPARE change AS UPDATE pg_settings SET setting = $1 WHERE name = $2;
EXECUTE change('3000', 'lock_timeout');
ROLLBACK;
SHOW lock_timeout;

CREATE ROLE settings_user;
SET ROLE settings_user;
UPDATE pg_settings SET setting = reset_val WHERE name = 'lock_timeout';
UPDATE pg_settings SET setting = 'replica' WHERE name = 'session_replication_role';
SELECT has_table_privilege('pg_settings', 'UPDATE'), has_table_privilege('pg_settings', 'DELETE');
RESET ROLE;
DROP ROLE settings_user;

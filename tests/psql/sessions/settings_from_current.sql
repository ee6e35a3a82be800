-- FROM CURRENT takes the value that the session has when the statement runs.
SET lock_timeout = '5s';
SET search_path = "My Schema", public;
SET application_name = 'it''s from current';
CREATE FUNCTION shown() RETURNS text LANGUAGE sql SET lock_timeout FROM CURRENT SET search_path FROM CURRENT
  AS 'SELECT current_setting(''lock_timeout'') -- FROM CURRENT';
ALTER FUNCTION shown() SET application_name FROM CURRENT;
BEGIN;
SET LOCAL lock_timeout = '6s';
SET lock_timeout FROM CURRENT;
COMMIT;
SHOW lock_timeout;
CREATE ROLE from_current;
ALTER ROLE from_current SET search_path FROM CURRENT;
RESET ALL;
SELECT shown(), proconfig FROM pg_proc WHERE proname = 'shown';
SELECT rolconfig FROM pg_roles WHERE rolname = 'from_current';
DROP ROLE from_current;
DO $$ BEGIN SET LOCAL lock_timeout = '7s'; ALTER FUNCTION shown() SET lock_timeout FROM CURRENT; END $$;
SELECT shown();
ALTER FUNCTION shown() SET nothing FROM CURRENT;
SET nothing FROM CURRENT;

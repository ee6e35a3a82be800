-- A custom setting keeps the spelling with which the session first named it.
\set VERBOSITY terse
\pset format unaligned
SET "App.Tenant" = 1;
SET app.tenant = 2;
SHOW app.tenant;
SET App.Other = 1;
SET "App.Other" = 2;
SHOW "APP.OTHER";
SELECT set_config('App.userId', '7', false);
SHOW app.userid;
BEGIN;
SET LOCAL "App.Undone" = 1;
ROLLBACK;
SHOW app.undone;
RESET "App.Empty";
RESET ALL;
SHOW app.empty;
SHOW "DATESTYLE";
SHOW "No.Such";
CREATE FUNCTION shown() RETURNS json LANGUAGE plpgsql SET "App.Nested" = 'x' AS $$
DECLARE r record;
BEGIN SHOW app.nested INTO r; RETURN to_json(r); END $$;
SELECT shown(), proconfig FROM pg_proc WHERE proname = 'shown';
CREATE ROLE spelling_user;
ALTER ROLE spelling_user SET "App.Tenant" = 3;
ALTER ROLE spelling_user SET app.tenant = 4;
SELECT rolconfig FROM pg_roles WHERE rolname = 'spelling_user';
DROP ROLE spelling_user;

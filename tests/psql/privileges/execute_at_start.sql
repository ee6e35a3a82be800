-- EXECUTE is checked when a cursor is opened, for the role that opens it.
CREATE ROLE fetcher;
CREATE FUNCTION secret(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN n; END';
CREATE FUNCTION indirect(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT secret(n) FROM generate_series(1, 1)); END';
CREATE FUNCTION open_secrets() RETURNS refcursor SECURITY DEFINER LANGUAGE plpgsql AS $$
    DECLARE c refcursor := 'secrets'; BEGIN OPEN c FOR SELECT secret(n) FROM generate_series(1, 2) n; RETURN c; END $$;
REVOKE EXECUTE ON FUNCTION secret FROM PUBLIC;
\set VERBOSITY terse
BEGIN;
SET LOCAL ROLE fetcher;
SELECT open_secrets();
FETCH ALL secrets;
SELECT secret(3);
ROLLBACK;
-- The body of a function that the cursor calls runs as the role that fetches.
BEGIN;
DECLARE direct CURSOR FOR SELECT secret(1);
DECLARE both_ways CURSOR FOR SELECT secret(1), indirect(2);
SET LOCAL ROLE fetcher;
FETCH direct;
FETCH both_ways;
ROLLBACK;
-- A loop and a function that returns a set go on after a change of role.
BEGIN;
DO $$ DECLARE r record; BEGIN FOR r IN SELECT secret(n) FROM generate_series(1, 3000) n LOOP SET LOCAL ROLE fetcher; END LOOP; END $$;
RESET ROLE;
CREATE FUNCTION secrets() RETURNS SETOF int LANGUAGE sql AS 'SELECT secret(n) FROM generate_series(1, 3000) n';
DECLARE of_set CURSOR FOR SELECT secrets();
FETCH of_set;
SET LOCAL ROLE fetcher;
MOVE 2998 of_set;
FETCH of_set;
ROLLBACK;
-- A later query of a rule is checked for the role of its own start.
CREATE TABLE ruled (role_name text);
CREATE TABLE logged (n int);
GRANT ALL ON ruled, logged TO fetcher;
CREATE RULE log AS ON INSERT TO ruled DO ALSO INSERT INTO logged VALUES (secret(1));
INSERT INTO ruled VALUES (set_config('role', 'fetcher', true));
-- A statement that was prepared before a REVOKE is checked at each execution.
GRANT EXECUTE ON FUNCTION secret TO fetcher;
SET ROLE fetcher;
PREPARE call_secret AS SELECT secret(4);
EXECUTE call_secret;
SELECT secret(5), indirect(6);
RESET ROLE;
REVOKE EXECUTE ON FUNCTION secret FROM fetcher;
SET ROLE fetcher;
EXECUTE call_secret;
SELECT secret(5), indirect(6);
SELECT indirect(6);
RESET ROLE;
DROP TABLE ruled, logged;
DROP ROLE fetcher;

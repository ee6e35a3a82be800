-- Kind pending_trigger_events of tests/known_failures.txt.
\set VERBOSITY sqlstate
CREATE TABLE p (id int PRIMARY KEY);
CREATE TABLE c (id int REFERENCES p INITIALLY DEFERRED);
BEGIN;
INSERT INTO c VALUES (NULL);
ALTER TABLE c DROP CONSTRAINT c_id_fkey;
COMMIT;

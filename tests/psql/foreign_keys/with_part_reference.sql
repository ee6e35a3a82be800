\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE c (ref int REFERENCES p ON DELETE CASCADE); INSERT INTO p VALUES (1);
WITH i AS (INSERT INTO c VALUES (1)) DELETE FROM p;
SELECT count(*) FROM p;

-- A ctid names one version of a row.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
SELECT ctid AS before FROM t WHERE id = 1 \gset
UPDATE t SET n = 5 WHERE id = 1;
UPDATE t SET n = 6 WHERE ctid = :'before' RETURNING id;
UPDATE t SET n = 7 WHERE id = 1 RETURNING ctid AS after \gset
ALTER TABLE t ADD m int DEFAULT 3;
DELETE FROM t WHERE ctid = :'after' RETURNING id, ctid = :'after';
CREATE TABLE u (k text PRIMARY KEY, n int);
CREATE TABLE v (k bigint PRIMARY KEY, n int);
INSERT INTO u VALUES ('a', 1) RETURNING ctid AS hashed \gset
INSERT INTO v VALUES (5000000000, 1) RETURNING ctid AS large \gset
UPDATE u SET n = n + 1 WHERE ctid = :'hashed' RETURNING n;
UPDATE u SET n = n + 1 WHERE ctid = :'hashed' RETURNING n;
UPDATE v SET n = n + 1 WHERE ctid = :'large' RETURNING n;
UPDATE v SET n = n + 1 WHERE ctid = :'large' RETURNING n;

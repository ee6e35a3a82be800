-- Kind error_timing of tests/known_failures.txt.
\set VERBOSITY sqlstate
CREATE TABLE t (id int PRIMARY KEY DEFERRABLE);
INSERT INTO t SELECT 1 WHERE false ON CONFLICT DO NOTHING;

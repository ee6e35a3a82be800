-- A constant in an index keeps its type when the column gets another one.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE TABLE t (at timestamp);
CREATE UNIQUE INDEX ON t (at) WHERE at >= '2024-01-01 12:00';
ALTER TABLE t ALTER at TYPE date;
INSERT INTO t VALUES ('2024-01-01'), ('2024-01-01');

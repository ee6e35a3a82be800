-- The bounds of a new partition are compared in the order of their type.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE r (k jsonb[]) PARTITION BY RANGE (k);
CREATE TABLE r1 PARTITION OF r FOR VALUES FROM ('{9}') TO ('{10}');
CREATE TABLE r2 PARTITION OF r FOR VALUES FROM ('{100}') TO ('{20}');
CREATE TABLE r3 PARTITION OF r FOR VALUES FROM ('{2}') TO ('{100}');
CREATE TABLE r4 PARTITION OF r FOR VALUES FROM ('{10.0}') TO ('{100}');
INSERT INTO r VALUES ('{9.5}'), ('{10}'), ('{99}');
SELECT tableoid::regclass, k FROM r WHERE k >= '{9.5}' ORDER BY k;
CREATE TABLE l (k jsonb[]) PARTITION BY LIST (k);
CREATE TABLE l1 PARTITION OF l FOR VALUES IN ('{1}');
CREATE TABLE l2 PARTITION OF l FOR VALUES IN ('{1.0}');

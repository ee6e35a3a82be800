-- A foreign key to a partitioned table has a constraint for each partition, and every constraint has internal triggers.
CREATE DATABASE foreign_key_partitions;
\c foreign_key_partitions
CREATE TABLE p (a int PRIMARY KEY) PARTITION BY RANGE (a);
CREATE TABLE p_high PARTITION OF p FOR VALUES FROM (100) TO (200) PARTITION BY RANGE (a);
CREATE TABLE p_rest PARTITION OF p_high DEFAULT;
CREATE TABLE p_low PARTITION OF p FOR VALUES FROM (0) TO (100);
CREATE TABLE c (a int REFERENCES p ON UPDATE CASCADE DEFERRABLE, b int UNIQUE DEFERRABLE);
CREATE VIEW keys AS
  SELECT k.conrelid::regclass::text AS child, k.conname, above.conname AS above, k.conislocal, k.coninhcount, k.conindid::regclass,
    pg_get_constraintdef(k.oid)
  FROM pg_constraint k LEFT JOIN pg_constraint above ON above.oid = k.conparentid WHERE k.contype = 'f' ORDER BY 1, 2;
CREATE VIEW triggers AS
  SELECT tgrelid::regclass::text, conname, tgfoid::regproc::text, tgtype, tgenabled, tgisinternal, tgparentid <> 0 AS is_copy, tgdeferrable
  FROM pg_trigger t JOIN pg_constraint k ON k.oid = tgconstraint ORDER BY 1, 2, 3;
TABLE keys;
TABLE triggers;
SELECT regexp_replace(pg_get_triggerdef(oid), '_\d+', ''), regexp_replace(pg_describe_object(tableoid, oid, 0), '_\d+', '')
  FROM pg_trigger WHERE tgrelid IN ('c'::regclass, 'p_low'::regclass) ORDER BY 1;
SELECT count(*) FROM information_schema.triggers;
\d c
\d p_low
-- Errors name the partition's constraint.
INSERT INTO p VALUES (1), (2), (150);
INSERT INTO c VALUES (1), (150);
INSERT INTO c VALUES (3);
DELETE FROM p WHERE a = 1;
DELETE FROM p WHERE a = 150;
ALTER TABLE p DETACH PARTITION p_low;
UPDATE p SET a = 101 WHERE a = 1;
SELECT a FROM c ORDER BY a;
ALTER TABLE c DROP CONSTRAINT c_a_fkey_1;
ALTER TABLE c ALTER CONSTRAINT c_a_fkey_1 NOT DEFERRABLE;
ALTER TABLE c VALIDATE CONSTRAINT c_a_fkey_1;
DROP TABLE p_low;
-- A name is free again after its partition has left, and a rollback restores it.
BEGIN;
ALTER TABLE p DETACH PARTITION p_low;
CREATE TABLE p_more PARTITION OF p FOR VALUES FROM (200) TO (300);
ALTER TABLE p ATTACH PARTITION p_low FOR VALUES FROM (0) TO (100);
TABLE keys;
ROLLBACK;
CREATE TABLE d (a int REFERENCES p) PARTITION BY LIST (a);
CREATE TABLE d_all PARTITION OF d DEFAULT;
TABLE keys;
ALTER TABLE d DETACH PARTITION d_all;
DROP TABLE d;
TABLE keys;
ALTER TABLE d_all DISABLE TRIGGER ALL;
INSERT INTO d_all VALUES (77);
SELECT * FROM triggers WHERE tgrelid = 'd_all';
ALTER TABLE d_all ENABLE TRIGGER ALL;
INSERT INTO d_all VALUES (78);
DROP TABLE d_all;
\c postgres
CREATE DATABASE foreign_key_copy TEMPLATE foreign_key_partitions;
\c foreign_key_copy
DELETE FROM p WHERE a = 150;
ALTER TABLE c DROP CONSTRAINT c_a_fkey;
TABLE keys;
TABLE triggers;
\c postgres
DROP DATABASE foreign_key_copy;
DROP DATABASE foreign_key_partitions;

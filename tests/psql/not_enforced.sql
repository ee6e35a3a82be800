-- Constraints that are NOT ENFORCED, and foreign keys of partitioned tables that are NOT VALID.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE VIEW cons AS SELECT conrelid::regclass::text AS rel, conname, convalidated AS valid, conenforced AS enforced, conislocal AS local, coninhcount AS parents, pg_get_constraintdef(oid) AS def FROM pg_constraint WHERE connamespace = 'public'::regnamespace AND contype IN ('c', 'f') ORDER BY 1, conname COLLATE "C";
-- CHECK
CREATE TABLE t (id int PRIMARY KEY, a int CHECK (a > 0) NOT ENFORCED, b int CHECK (b > 0) ENFORCED, CONSTRAINT small CHECK (a < 10) NO INHERIT NOT ENFORCED);
INSERT INTO t VALUES (1, -1, 1), (2, 20, 1);
INSERT INTO t VALUES (3, 1, -1);
UPDATE t SET a = -2 WHERE id = 1;
COPY t FROM stdin;
4	-4	4
\.
ALTER TABLE t ADD CONSTRAINT never CHECK (false) NOT ENFORCED;
ALTER TABLE t ALTER a TYPE numeric;
SELECT id FROM t WHERE a < 0 ORDER BY 1;
ALTER TABLE t VALIDATE CONSTRAINT never;
ALTER TABLE t ALTER CONSTRAINT never ENFORCED;
ALTER TABLE t ALTER CONSTRAINT t_pkey NOT ENFORCED;
ALTER TABLE t ALTER CONSTRAINT never NO INHERIT;
ALTER TABLE t ADD c int UNIQUE NOT ENFORCED;
ALTER TABLE t ADD c int CHECK (c > 0) ENFORCED NOT ENFORCED;
CREATE TABLE copy (LIKE t INCLUDING CONSTRAINTS);
CREATE TABLE heir (CONSTRAINT t_a_check CHECK (a > 0::numeric)) INHERITS (copy);
CREATE TABLE bad (CONSTRAINT t_b_check CHECK (b > 0) NOT ENFORCED) INHERITS (t);
SELECT * FROM cons;
SELECT constraint_name, enforced FROM information_schema.table_constraints WHERE table_name = 't' ORDER BY 1;
DROP TABLE heir, copy, t;
CREATE TABLE p (a int CONSTRAINT positive CHECK (a > 0));
CREATE TABLE lax (a int CONSTRAINT positive CHECK (a > 0) NOT ENFORCED);
CREATE TABLE both_parents () INHERITS (lax, p);
ALTER TABLE lax INHERIT p;
CREATE TABLE heir () INHERITS (lax);
ALTER TABLE heir ADD CONSTRAINT small CHECK (a < 9) NOT ENFORCED;
ALTER TABLE lax ADD CONSTRAINT small CHECK (a < 9);
SELECT * FROM cons;
DROP TABLE heir, both_parents, lax, p;
-- Foreign keys
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE child (id int PRIMARY KEY, p int REFERENCES parent ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED NOT ENFORCED);
INSERT INTO parent VALUES (1), (2);
INSERT INTO child VALUES (1, 1), (2, 2), (3, 3);
UPDATE child SET p = 4 WHERE id = 3;
COPY child FROM stdin;
5	5
\.
DELETE FROM parent WHERE id = 1;
SELECT * FROM child LEFT JOIN parent ON parent.id = p ORDER BY 1;
SELECT count(*) FROM pg_trigger WHERE tgrelid IN ('child'::regclass, 'parent'::regclass);
SELECT relname, relhastriggers FROM pg_class WHERE relname IN ('child', 'parent') ORDER BY 1;
TRUNCATE parent;
SELECT count(*) FROM child;
BEGIN;
TRUNCATE parent CASCADE;
SELECT count(*) FROM child;
ROLLBACK;
DROP TABLE parent;
ALTER TABLE child VALIDATE CONSTRAINT child_p_fkey;
ALTER TABLE child ALTER CONSTRAINT child_p_fkey ENFORCED;
SELECT * FROM cons;
INSERT INTO parent SELECT p FROM child;
ALTER TABLE child ALTER CONSTRAINT child_p_fkey ENFORCED;
SELECT * FROM cons;
INSERT INTO child VALUES (9, 9);
DELETE FROM parent WHERE id = 1;
SELECT count(*) FROM child;
ALTER TABLE child ALTER CONSTRAINT child_p_fkey NOT DEFERRABLE NOT ENFORCED;
INSERT INTO child VALUES (9, 9);
SELECT * FROM cons;
DROP TABLE child;
-- Partitions
CREATE TABLE child (k int, p int) PARTITION BY LIST (k);
CREATE TABLE child1 PARTITION OF child FOR VALUES IN (1);
CREATE TABLE child2 PARTITION OF child FOR VALUES IN (2);
INSERT INTO child VALUES (1, 2), (2, 77);
ALTER TABLE child ADD CONSTRAINT fk FOREIGN KEY (p) REFERENCES parent NOT VALID;
INSERT INTO child VALUES (1, 78);
CREATE TABLE child3 PARTITION OF child FOR VALUES IN (3);
CREATE TABLE child4 (k int, p int);
INSERT INTO child4 VALUES (4, 79);
ALTER TABLE child ATTACH PARTITION child4 FOR VALUES IN (4);
ALTER TABLE child1 VALIDATE CONSTRAINT fk;
ALTER TABLE child VALIDATE CONSTRAINT fk;
SELECT * FROM cons;
ALTER TABLE child1 ALTER CONSTRAINT fk NOT ENFORCED;
ALTER TABLE child ALTER CONSTRAINT fk NOT ENFORCED;
CREATE TABLE child5 (k int, p int REFERENCES parent);
ALTER TABLE child ATTACH PARTITION child5 FOR VALUES IN (5);
CREATE TABLE child6 PARTITION OF child FOR VALUES IN (6);
INSERT INTO child VALUES (6, 80);
SELECT * FROM cons;
ALTER TABLE child ALTER CONSTRAINT fk ENFORCED;
DELETE FROM child WHERE p > 70;
ALTER TABLE child ALTER CONSTRAINT fk ENFORCED;
CREATE TABLE child7 (k int, p int);
ALTER TABLE child7 ADD FOREIGN KEY (p) REFERENCES parent NOT VALID;
ALTER TABLE child ATTACH PARTITION child7 FOR VALUES IN (7);
SELECT * FROM cons;
DROP TABLE child;
CREATE TABLE split (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE split1 PARTITION OF split FOR VALUES FROM (0) TO (10);
CREATE TABLE child (p int REFERENCES split NOT ENFORCED);
INSERT INTO split VALUES (1);
INSERT INTO child VALUES (1), (2);
SELECT * FROM cons WHERE rel = 'child';
-- RESTRICT
CREATE TABLE strict_child (p int REFERENCES parent ON DELETE RESTRICT);
INSERT INTO strict_child VALUES (2);
DELETE FROM parent WHERE id = 2;

-- ALTER COLUMN TYPE gives each partition a plain copy of the parent's indexes on the column, with a generated name.
CREATE TABLE p (id int, k int, v int, w text) PARTITION BY RANGE (id);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10);
CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (10) TO (20) PARTITION BY RANGE (id);
CREATE TABLE p21 PARTITION OF p2 FOR VALUES FROM (10) TO (20);
INSERT INTO p SELECT g, g * 2, g % 3, 'w' FROM generate_series(0, 19) g;
CREATE INDEX own1 ON p1 (k) WITH (fillfactor = 50);
CREATE INDEX own21 ON p21 (k DESC);
CREATE INDEX own2 ON p2 (k);
CREATE INDEX by_k ON p (k);
CREATE INDEX unattached ON p1 (k, v);
CREATE INDEX by_v ON p (v);
ALTER INDEX p1_v_idx RENAME TO own_v;
CREATE INDEX computed ON p ((k + 1), abs(k)) INCLUDE (v);
ALTER INDEX p1_expr_abs_v_idx RENAME TO own_computed;
ALTER TABLE p ADD PRIMARY KEY (k, id), ADD CONSTRAINT pair UNIQUE (id, k);
ALTER INDEX p1_id_k_key RENAME TO own_pair;
ALTER INDEX p1_pkey RENAME TO own_key;
CREATE TABLE child (k int, id int, FOREIGN KEY (k, id) REFERENCES p);
INSERT INTO child VALUES (4, 2);
CREATE INDEX waiting ON ONLY p (k, w);
CREATE INDEX candidate ON p21 (k, w);
COMMENT ON INDEX own_computed IS 'of the partition';
COMMENT ON INDEX by_k IS 'of the parent';
ALTER TABLE p1 CLUSTER ON own_computed, REPLICA IDENTITY USING INDEX own_pair;
CREATE VIEW indexes AS
SELECT pg_get_indexdef(indexrelid) COLLATE "C" AS definition, indisvalid AS valid, indisclustered OR indisreplident AS chosen,
       (SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = indexrelid) AS parent, obj_description(indexrelid) AS comment,
       (SELECT array_agg(attname ORDER BY attnum) FROM pg_attribute WHERE attrelid = indexrelid) AS columns, indrelid
FROM pg_index WHERE indrelid IN (SELECT relid FROM pg_partition_tree('p'));

-- Copies are named after the columns of the parent's index, which keep their names.
ALTER TABLE p RENAME k TO kk;
CREATE TABLE p3 PARTITION OF p FOR VALUES FROM (20) TO (30);
CREATE TABLE p4 (LIKE p);
ALTER TABLE p ATTACH PARTITION p4 FOR VALUES FROM (30) TO (40);
SELECT definition, columns FROM indexes WHERE indrelid IN ('p3'::regclass, 'p4'::regclass) ORDER BY 1;

BEGIN;
ALTER TABLE p ALTER v TYPE int;
SELECT definition FROM indexes WHERE indrelid = 'p1'::regclass ORDER BY 1;
ROLLBACK;
ALTER TABLE p ALTER kk TYPE bigint;
SELECT definition, valid, chosen, parent, comment, columns FROM indexes ORDER BY 1;
SELECT conname, conislocal FROM pg_constraint WHERE conrelid = 'p1'::regclass ORDER BY 1;
SELECT relreplident FROM pg_class WHERE oid = 'p1'::regclass;
SELECT id FROM p WHERE kk IN (4, 24) AND w = 'w' ORDER BY kk;
INSERT INTO child VALUES (5, 2);
DELETE FROM p WHERE id = 2;
DROP VIEW indexes;
DROP TABLE child, p;

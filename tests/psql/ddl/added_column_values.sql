-- ADD COLUMN casts each value to the column's type, and takes no more values from a sequence than it needs.
CREATE TABLE t (id int);
INSERT INTO t VALUES (1);
CREATE SEQUENCE large START 3000000000;
ALTER TABLE t ADD n int DEFAULT nextval('large');
ALTER TABLE t ADD n smallint DEFAULT nextval('large') + 0;
ALTER TABLE t ADD n numeric(5) DEFAULT nextval('large');
ALTER TABLE t ADD n varchar(5) DEFAULT nextval('large');
ALTER TABLE t ADD n int DEFAULT 3000000000;
ALTER TABLE t ADD n smallint GENERATED ALWAYS AS (id * 100000) STORED;
ALTER TABLE t ADD n bigint DEFAULT nextval('large') CHECK (n < 0);
TABLE t;
SELECT nextval('large');

CREATE SEQUENCE small AS smallint;
ALTER TABLE t ADD n bigint DEFAULT nextval('small') UNIQUE, ADD s serial;
INSERT INTO t VALUES (2);
SET enable_seqscan = off;
SELECT * FROM t WHERE n IN (1, 2) ORDER BY n;
RESET enable_seqscan;

-- Partitions and several pages of rows share the sequence without a gap.
CREATE TABLE p (id int) PARTITION BY HASH (id);
CREATE TABLE p0 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE p1 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO p SELECT generate_series(1, 2500);
CREATE SEQUENCE exact MAXVALUE 2501;
ALTER TABLE p ADD n int DEFAULT nextval('exact');
SELECT count(DISTINCT n), max(n), nextval('exact') FROM p;
ALTER TABLE p ADD m int DEFAULT nextval('exact');

-- The values come from the session's nextval: they set currval and lastval, and cached ones are used first.
CREATE SEQUENCE cached CACHE 10;
SELECT nextval('cached');
ALTER TABLE t ADD c int DEFAULT nextval('cached');
SELECT min(c), currval('cached'), lastval(), nextval('cached') FROM t;
ALTER TABLE t ADD i int GENERATED ALWAYS AS IDENTITY (CACHE 5);
SELECT currval('t_i_seq'), lastval();

-- The columns of one statement are filled row by row.
CREATE TABLE r (id int);
INSERT INTO r VALUES (1), (2);
ALTER TABLE r ADD j serial, ADD k int DEFAULT nextval('r_j_seq');
SELECT * FROM r ORDER BY id;
CREATE SEQUENCE shared;
ALTER TABLE r DROP j CASCADE, DROP k;
ALTER TABLE r ADD a int DEFAULT nextval('shared'), ADD b text NOT NULL DEFAULT 'b', ADD c int,
    ADD d int GENERATED ALWAYS AS (a * 10 + length(b)) STORED, ADD e int NOT NULL GENERATED ALWAYS AS (a + 1) VIRTUAL,
    ADD f int DEFAULT nextval('shared') CHECK (f = a + 1) UNIQUE, ADD IF NOT EXISTS id int;
SELECT * FROM r ORDER BY id;
ALTER TABLE r ADD g int DEFAULT nextval('shared'), ADD h int DEFAULT currval('shared'),
    ADD i int DEFAULT nextval('shared') + 100;
SELECT id, g, h, i FROM r ORDER BY id;
ALTER TABLE r ADD x serial, ADD y int NOT NULL GENERATED ALWAYS AS (nullif(x, 2)) VIRTUAL;
ALTER TABLE r ADD x serial, ADD y int NOT NULL;

-- A parent is filled before its children, and a child keeps a column that it already has.
CREATE TABLE heir (id int, k int);
CREATE TABLE ancestor (id int);
ALTER TABLE heir INHERIT ancestor;
INSERT INTO ancestor VALUES (1), (2);
INSERT INTO heir VALUES (3, 0), (4, 0);
ALTER TABLE ancestor ADD j serial, ADD k int NOT NULL DEFAULT nextval('ancestor_j_seq');
SELECT * FROM ancestor ORDER BY id;
ALTER TABLE p ADD j serial, ADD k int DEFAULT nextval('p_j_seq');
SELECT count(*), max(k) FROM p WHERE k = j + 1;

-- attmissingval has the value of a new column in the older rows, with the column's type.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (x int, y text);
CREATE DOMAIN amount AS int;
CREATE TABLE t (id int);
INSERT INTO t VALUES (1);
ALTER TABLE t ADD a int[] DEFAULT '{1,2}', ADD b mood DEFAULT 'sad', ADD c pair DEFAULT '(1,"x y")', ADD d amount DEFAULT 3,
    ADD e mood[] DEFAULT '{sad,glad}', ADD f date[] DEFAULT '{2020-01-02}', ADD g char(3) DEFAULT 'a', ADD h regclass DEFAULT 't',
    ADD i int DEFAULT NULL, ADD j int[] DEFAULT '{}', ADD k numeric(5, 2) DEFAULT 1.5, ADD l timestamp DEFAULT '2020-01-02';
SELECT attname, atthasmissing, attmissingval, to_json(attmissingval) FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum;
SELECT to_jsonb(a) -> 'attmissingval' AS value FROM pg_attribute a WHERE attrelid = 't'::regclass AND attname = 'c';

-- The values follow their types and the session's settings.
INSERT INTO t (id, b, k, l) VALUES (2, NULL, NULL, NULL);
ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';
ALTER TYPE pair ADD ATTRIBUTE z int;
SET TimeZone = UTC;
ALTER TABLE t ALTER k TYPE numeric, ALTER l TYPE timestamptz;
SET DateStyle = German;
PREPARE missing AS SELECT string_agg(attname || attmissingval::text, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = 't'::regclass AND atthasmissing;
EXECUTE missing;
RESET DateStyle;

-- What rewrites the table in PostgreSQL ends them.
ALTER TABLE t ADD PRIMARY KEY (id);
EXECUTE missing;
VACUUM FULL t;
ALTER TABLE t ADD m int DEFAULT 1;
EXECUTE missing;
CLUSTER t USING t_pkey;
ALTER TABLE t ADD n int DEFAULT 2;
EXECUTE missing;
ALTER TABLE t SET UNLOGGED;
ALTER TABLE t ADD o int DEFAULT 3;
EXECUTE missing;
ALTER TABLE t ALTER i TYPE bigint;
EXECUTE missing;
INSERT INTO t (id, m, o) VALUES (3, NULL, NULL);
ALTER TABLE t ADD p int DEFAULT 4, ADD q serial;
EXECUTE missing;
SELECT id, a, b, c, e, k, l, m, n, o, p FROM t ORDER BY id;

-- A partitioned table has no rows, and so no such value.
CREATE TABLE parent (id int) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF parent DEFAULT;
ALTER TABLE parent ADD added int DEFAULT 5;
SELECT attrelid::regclass, atthasmissing, attmissingval FROM pg_attribute WHERE attname = 'added' ORDER BY 2;

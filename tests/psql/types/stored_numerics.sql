-- A numeric is stored alike under every modifier, so a wider column takes the rows and index entries as they are.
CREATE TABLE t (id numeric(6,2) PRIMARY KEY, u numeric(6,2) UNIQUE, v numeric(6,2), s varchar(3));
CREATE INDEX ON t (v DESC, s) WHERE v <> 0;
INSERT INTO t VALUES (1.5, 100, -0.1, 'a'), (-20, 0, 'NaN', 'b'), (0, 'NaN', 9999.99, 'c');
ALTER TABLE t ADD d numeric(4,1) DEFAULT 2;
SET flaredb.columnar = 'force';
SELECT sum(id), sum(d) FROM t;
ALTER TABLE t ALTER id TYPE numeric(50,2), ALTER u TYPE numeric, ALTER v TYPE numeric USING v::numeric(9,2),
    ALTER d TYPE numeric, ALTER s TYPE varchar(9);
ALTER TABLE t ALTER id TYPE numeric;
SELECT sum(id), sum(d) FROM t;
RESET flaredb.columnar;
SELECT * FROM t ORDER BY id;
\set VERBOSITY terse
INSERT INTO t VALUES (1.500);
INSERT INTO t VALUES (2, 1e2);
\set VERBOSITY default
INSERT INTO t (id, u, v) VALUES (1e40, 'Infinity', 1.000), ('-Infinity', -1e-40, 1e-45), (0.001, 0.0010, -1e39),
    (99999999999999999999999999999999999999, 1.23456789012345678901234567890123456780, 0.0);
SET enable_seqscan = off;
SELECT id, u FROM t WHERE id > -20 ORDER BY id;
SELECT u FROM t WHERE u >= -1e-40 AND u < 'NaN' ORDER BY u DESC;
SELECT v FROM t WHERE v <> 0 AND v < 1e4 ORDER BY v DESC;
UPDATE t SET v = v + 1 WHERE id = 1.5 RETURNING *;
DELETE FROM t WHERE u = 100.0000 OR id = 1e40;
SELECT count(*) FROM t;

-- Search values that the column cannot hold.
CREATE TABLE n (id numeric(4,1) PRIMARY KEY);
INSERT INTO n VALUES (-1.5), (0), (1.5), ('NaN');
SELECT array_agg(id ORDER BY id) FROM n WHERE id > 1.45 AND id <= 'Infinity';
SELECT array_agg(id ORDER BY id) FROM n WHERE id >= -1e50 AND id < 1e-50;
SELECT array_agg(id ORDER BY id) FROM n WHERE id IN (1.50, 1.51, 1e50, 'NaN');
RESET enable_seqscan;

-- Exponents beyond 16 bits, and a change that does compute new values.
CREATE TABLE huge (id numeric PRIMARY KEY);
INSERT INTO huge VALUES (1e131071), (1e32766), (1e32765), (-1e40000), (1e-16383);
SELECT length(id::text) FROM huge ORDER BY id;
ALTER TABLE n ALTER id TYPE numeric(5,2);
SELECT * FROM n ORDER BY id;
ALTER TABLE n ALTER id TYPE numeric(2,2);

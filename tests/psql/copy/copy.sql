-- COPY's formats, options, errors and their places.
CREATE TABLE t (a int PRIMARY KEY, b text, c numeric(5, 2) DEFAULT 1.5);
COPY t FROM STDIN;
1	one	1
2	\N	2.345
3	tab\tnew\nline \x41\101 \\N	\N
\.
\copy t (b, a) from program 'printf ''b,a\n"quoted ""text""\nwith a line",10\n"",11\n,12\n''' (FORMAT csv, HEADER)
COPY t TO STDOUT;
COPY t TO STDOUT WITH CSV HEADER;
COPY t (b, a) TO STDOUT (FORMAT csv, HEADER, FORCE_QUOTE *, DELIMITER '|', QUOTE '''', NULL '-');
COPY (SELECT a, b FROM t WHERE a < 3 ORDER BY a DESC) TO STDOUT (DELIMITER ',', NULL 'none');
COPY (INSERT INTO t VALUES (20, 'x') RETURNING a, c) TO STDOUT;
COPY (DELETE FROM t WHERE a = 20) TO STDOUT;
COPY (VALUES (1, '\.'), (2, 'a\b')) TO STDOUT (FORMAT csv);
COPY (VALUES ('\.'), ('x')) TO STDOUT (FORMAT csv);
COPY (SELECT a, $1 FROM t) TO STDOUT;
COPY (SELECT nope FROM t) TO STDOUT;
COPY (SELECT 1 AS x INTO y) TO STDOUT;
-- Options.
COPY t TO STDOUT (FORMAT xml);
COPY t TO STDOUT (FORMAT csv, FORMAT text);
COPY t TO STDOUT (FORMAT binary, DELIMITER ',');
COPY t TO STDOUT (DELIMITER 'ab');
COPY t TO STDOUT (DELIMITER 'a');
COPY t TO STDOUT (NULL E'\n');
COPY t TO STDOUT (QUOTE '"');
COPY t TO STDOUT (FORMAT csv, QUOTE ',');
COPY t TO STDOUT (FORMAT csv, FORCE_NOT_NULL (a));
COPY t TO STDOUT (FORMAT csv, FORCE_QUOTE (nope));
COPY t (a) TO STDOUT (FORMAT csv, FORCE_QUOTE (b));
COPY t TO STDOUT (HEADER match);
COPY t TO STDOUT (HEADER 5);
COPY t TO STDOUT (ENCODING 'nope');
COPY t TO STDOUT (nope);
COPY t TO STDOUT (FORMAT csv, NULL '"');
COPY t TO STDOUT (DELIMITER ',', NULL 'a,b');
-- What is wrong with the data.
COPY t FROM STDIN;
4	x
\.
COPY t FROM STDIN;
4	x	1	more
\.
COPY t FROM STDIN;
4	x	1
four	x	1
\.
COPY t FROM STDIN;
4	x	1234.5
\.
COPY t FROM STDIN;
\N	x	1
\.
\copy t (a, a) FROM '/dev/null'
\copy t (nope) FROM '/dev/null'
COPY t FROM STDIN (FORMAT csv, HEADER match);
a,c,b
\.
COPY t FROM STDIN (FORMAT csv, HEADER match);
a,b
\.
COPY t FROM STDIN (FORMAT csv);
4,"never ended,1
\.
SELECT count(*) FROM t;
-- What is no table.
CREATE VIEW v AS SELECT a FROM t;
CREATE SEQUENCE s;
COPY v TO STDOUT;
COPY s TO STDOUT;
COPY missing TO STDOUT;
\copy missing FROM '/dev/null'
-- Rows that are more than what was sent.
CREATE TABLE g (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, a int, b int GENERATED ALWAYS AS (a * 2) STORED, t text DEFAULT 'd');
COPY g (a) FROM STDIN;
1
2
\.
COPY g (id, a, t) FROM STDIN;
10	3	x
\.
\copy g (a, b) FROM '/dev/null'
COPY g (a) FROM STDIN;
1
x
\.
COPY g TO STDOUT;
COPY g (b) TO STDOUT;
COPY t FROM STDIN WHERE a % 2 = 0 AND b IS NOT NULL;
100	x	1
101	x	1
102	\N	1
104	y	1
\.
SELECT a, b, c FROM t WHERE a >= 100 ORDER BY a;
CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF TG_LEVEL = 'ROW' THEN
    NEW.b := upper(NEW.b);
    RETURN NEW;
  END IF;
  RAISE NOTICE 'copied into %', TG_TABLE_NAME;
  RETURN NULL;
END$$;
CREATE TRIGGER upper BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fired();
CREATE TRIGGER told AFTER INSERT ON t EXECUTE FUNCTION fired();
COPY t (a, b) FROM STDIN;
200	small
201	letters
\.
-- Of these rows the line is not known any more.
\set SHOW_CONTEXT never
COPY t (a, b) FROM STDIN;
202	x
200	again
\.
SELECT a, b, c FROM t WHERE a >= 200 ORDER BY a;
BEGIN;
CREATE TABLE own (a int, b text[]);
COPY own FROM STDIN (FREEZE);
1	{a,"b c"}
2	{}
\.
COMMIT;
COPY own TO STDOUT;
-- Each row goes to its partition.
CREATE TABLE parted (a int, b text) PARTITION BY LIST (a);
CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1, 2);
CREATE TABLE parted_3 PARTITION OF parted FOR VALUES IN (3);
COPY parted FROM STDIN;
1	one
3	three
2	two
\.
COPY parted_1 FROM STDIN;
3	elsewhere
\.
SELECT tableoid::regclass, * FROM parted ORDER BY a;
COPY parted FROM STDIN;
9	nowhere
\.
DROP TABLE parted;
DROP TABLE own, g;
DROP VIEW v;
DROP SEQUENCE s;
DROP TABLE t;
DROP FUNCTION fired;

CREATE TABLE filtered (a int);
\set VERBOSITY sqlstate
COPY filtered FROM STDIN WHERE a IN (SELECT 1);

-- The options of COPY that skip lines or fill in defaults, with and without the executor.
CREATE TABLE plain (id serial, n int CHECK (n < 100), word varchar(3) DEFAULT 'def');
COPY plain (n, word) FROM stdin (ON_ERROR ignore, LOG_VERBOSITY verbose);
x	a
1	a
2	long
y
3	c
z	z
\.
INSERT INTO plain (n) VALUES (4);
SELECT * FROM plain ORDER BY id;
TRUNCATE plain RESTART IDENTITY;
COPY plain FROM stdin (ON_ERROR ignore);
1	100	a
\.
COPY plain FROM stdin (ON_ERROR ignore);
1	1
\.
COPY plain FROM stdin (ON_ERROR ignore);
x	1	a	extra
\.
COPY plain FROM stdin (FORMAT csv, ON_ERROR ignore, REJECT_LIMIT 2);
x,1,a
1,1,a
y,1,a
\.
COPY plain FROM stdin (FORMAT csv, ON_ERROR ignore, REJECT_LIMIT 1, LOG_VERBOSITY silent);
x,1,a
2,1,a
y,1,a
\.
TABLE plain;
BEGIN;
CREATE TABLE fresh (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, day date);
COPY fresh (day) FROM stdin (ON_ERROR ignore, FREEZE);
2020-02-30
2020-02-03
\.
COMMIT;
TABLE fresh;
COPY fresh FROM stdin (DEFAULT 'D');
D	\N
\.
COPY fresh FROM stdin (DEFAULT 'D');
9	D
\.
SELECT * FROM fresh ORDER BY id;

CREATE DOMAIN positive AS int NOT NULL DEFAULT 5 CHECK (VALUE > 0);
CREATE TABLE rich (id serial, gone int, n positive, word text DEFAULT 'def', twice int GENERATED ALWAYS AS (n * 2) STORED) PARTITION BY LIST (word);
ALTER TABLE rich DROP gone;
CREATE TABLE rich_rest PARTITION OF rich DEFAULT;
COPY rich (word, n) FROM stdin (ON_ERROR ignore, LOG_VERBOSITY verbose, DEFAULT '\D');
a	0
\D	1
b	\N
\\D	\D
\.
COPY rich FROM stdin (FORMAT csv, DEFAULT 'D', ON_ERROR ignore) WHERE n <> 3;
D,2,"D"
D,3,D
50,x,D
60,D,D
\.
SELECT * FROM rich ORDER BY id;
CREATE VIEW front AS SELECT n, word FROM plain;
ALTER VIEW front ALTER word SET DEFAULT 'vw';
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', NEW; RETURN NEW; END $$;
CREATE TRIGGER announce INSTEAD OF INSERT ON front FOR EACH ROW EXECUTE FUNCTION announce();
COPY front FROM stdin (ON_ERROR ignore, LOG_VERBOSITY silent, DEFAULT 'D');
x	a
1	D
\.

CREATE TABLE texts (a text, b text);
COPY texts FROM stdin (FORMAT csv, FORCE_NULL *);
"",""
\.
COPY texts FROM stdin (FORMAT csv, FORCE_NOT_NULL *);
,
\.
\copy texts (a) FROM PROGRAM 'printf "%s\n" one \\. two' (FORMAT csv)
SELECT a, b, a IS NULL FROM texts ORDER BY a;
CREATE MATERIALIZED VIEW totals AS SELECT 1 AS n WITH NO DATA;
COPY totals TO stdout;
REFRESH MATERIALIZED VIEW totals;
COPY totals TO stdout (HEADER);
COPY texts TO stdout (ON_ERROR stop);
COPY texts TO stdout (DEFAULT 'D');
COPY texts TO stdout (FREEZE);
COPY texts TO stdout (REJECT_LIMIT 1);
COPY texts TO stdout (LOG_VERBOSITY loud);
COPY texts TO stdout (FORMAT csv, FORCE_NULL *);
COPY texts TO stdout (FORMAT csv, NULL ',');
COPY texts TO stdout (FORMAT csv, NULL '"');

-- ON_ERROR skips a violation of a domain's check, but not an error within the check.
CREATE DOMAIN divisor AS int CHECK (10 / coalesce(VALUE, 0) > 1);
CREATE TABLE divisors (one divisor, many divisor[]);
COPY divisors FROM stdin (ON_ERROR ignore);
2	{2}
20	{2}
2	{20}
x	{2}
\.
COPY divisors FROM stdin (ON_ERROR ignore);
0	{2}
\.
COPY divisors FROM stdin (ON_ERROR ignore);
2	{0}
\.
COPY divisors FROM stdin (ON_ERROR ignore);
\N	{2}
\.
TABLE divisors;

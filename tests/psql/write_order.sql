-- The order of writes, foreign keys, triggers and function calls within one statement.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
-- Foreign keys act when all parts of a WITH statement have written.
CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1), (2);
CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE, note text); INSERT INTO c VALUES (1, 1);
CREATE TABLE g (c int REFERENCES c ON DELETE CASCADE); INSERT INTO g VALUES (1);
WITH d AS (DELETE FROM p WHERE id = 1 RETURNING id) UPDATE c SET p = 2 WHERE p IN (TABLE d);
TABLE c; TABLE g;
WITH d AS (DELETE FROM p WHERE id = 2 RETURNING id) UPDATE c SET note = 'x' WHERE p IN (TABLE d);
TABLE c; TABLE g;
CREATE TABLE plain (p int REFERENCES p);
WITH i AS (INSERT INTO plain VALUES (3) RETURNING p) INSERT INTO p TABLE i;
WITH d AS (DELETE FROM p RETURNING id) DELETE FROM plain WHERE p IN (TABLE d) RETURNING p;
WITH i AS (INSERT INTO plain VALUES (3) RETURNING p) INSERT INTO p SELECT p + 1 FROM i;
-- They also wait for all partitions, and for all actions of MERGE.
CREATE TABLE m (id int PRIMARY KEY, up int REFERENCES p) PARTITION BY LIST (id);
CREATE TABLE m1 PARTITION OF m FOR VALUES IN (1); CREATE TABLE m2 PARTITION OF m DEFAULT;
WITH i AS (INSERT INTO m VALUES (1, 8), (2, 9) RETURNING up) INSERT INTO p TABLE i RETURNING id;
CREATE TABLE tree (id int PRIMARY KEY, up int REFERENCES tree ON DELETE CASCADE); INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2);
MERGE INTO tree USING generate_series(1, 2) n ON id = n WHEN MATCHED AND n = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET up = NULL;
TABLE tree ORDER BY id;

-- The BEFORE triggers of an upsert see its earlier rows.
CREATE TABLE seat (id int PRIMARY KEY, no int);
CREATE FUNCTION numbered() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF (SELECT count(*) FROM seat) >= 4 THEN RAISE 'full'; END IF;
  NEW.no := (SELECT coalesce(max(no), 6) + 1 FROM seat);
  RETURN NEW;
END$$;
CREATE TRIGGER numbered BEFORE INSERT ON seat FOR EACH ROW EXECUTE FUNCTION numbered();
INSERT INTO seat VALUES (1), (2), (3), (4), (5) ON CONFLICT DO NOTHING;
INSERT INTO seat VALUES (1), (1), (2) ON CONFLICT DO NOTHING RETURNING *;
INSERT INTO seat VALUES (3), (3) ON CONFLICT (id) DO UPDATE SET no = 0;
DROP TRIGGER numbered ON seat; CREATE TRIGGER numbered BEFORE UPDATE ON seat FOR EACH ROW EXECUTE FUNCTION numbered();
INSERT INTO seat VALUES (1), (2) ON CONFLICT (id) DO UPDATE SET no = 0 RETURNING *;

-- A locking query computes its select list once.
CREATE TABLE acct (id int PRIMARY KEY, bal int); INSERT INTO acct VALUES (1, 5); CREATE TABLE fee (id int); CREATE SEQUENCE s;
CREATE FUNCTION charge(int) RETURNS int LANGUAGE sql AS 'INSERT INTO fee VALUES ($1) RETURNING id';
SELECT charge(id) FROM acct WHERE bal > 0 FOR UPDATE; TABLE fee;
SELECT * FROM (SELECT nextval('s') FROM acct WHERE bal > 0 ORDER BY bal LIMIT 1 FOR SHARE SKIP LOCKED) q;
SELECT pg_try_advisory_lock(id) FROM acct WHERE bal > 0 FOR UPDATE; SELECT pg_advisory_unlock(1), pg_advisory_unlock(1);

-- A statement does not overwrite what its own function has written.
CREATE INDEX ON acct (bal);
CREATE FUNCTION bump() RETURNS int LANGUAGE sql AS 'UPDATE acct SET bal = bal + 1 RETURNING bal';
UPDATE acct SET bal = bump() + 10; DELETE FROM acct WHERE bump() > 0; TABLE acct;

-- Functions may read the written table where the order of rows plays no part.
INSERT INTO acct VALUES (2, 0);
CREATE FUNCTION last_id() RETURNS int LANGUAGE sql AS 'SELECT max(id) FROM acct';
UPDATE acct SET bal = last_id() RETURNING *;
CREATE FUNCTION total() RETURNS int STABLE LANGUAGE sql AS 'SELECT sum(bal) FROM acct';
UPDATE acct SET bal = total() RETURNING *;
CREATE FUNCTION two_more() RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN NEXT last_id() + 1; RETURN NEXT last_id() + 2; END';
INSERT INTO acct SELECT * FROM two_more() RETURNING id;
CREATE FUNCTION balance(int) RETURNS int LANGUAGE sql AS 'SELECT bal FROM acct WHERE id = $1';
INSERT INTO acct VALUES (5, balance(1)), (6, balance(2)) RETURNING *;
DELETE FROM acct WHERE id > 4 AND balance(1) > 0 RETURNING id;

-- Names that are variables and columns at once, and system columns as fields of OLD and NEW.
\pset format unaligned
\pset tuples_only on
CREATE TABLE orders (id int PRIMARY KEY, state text, n int);
INSERT INTO orders VALUES (1, 'a', 1), (2, 'b', 2), (3, 'a', 3);

-- In GROUP BY an input column wins over an output column, and is then subject to variable_conflict.
CREATE FUNCTION grouped() RETURNS TABLE (state text, c bigint) LANGUAGE plpgsql AS $$
BEGIN RETURN QUERY SELECT o.state, count(*) FROM orders o GROUP BY state ORDER BY 1; END $$;
SELECT * FROM grouped();
CREATE OR REPLACE FUNCTION grouped() RETURNS TABLE (state text, c bigint) LANGUAGE plpgsql AS $$
#variable_conflict use_variable
BEGIN RETURN QUERY SELECT max(o.state) state, count(*) FROM orders o GROUP BY state; END $$;
SELECT * FROM grouped();
CREATE OR REPLACE FUNCTION grouped() RETURNS TABLE (state text, c bigint) LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN RETURN QUERY SELECT state, count(*) FROM orders GROUP BY state ORDER BY state; END $$;
SELECT * FROM grouped();
CREATE OR REPLACE FUNCTION grouped() RETURNS TABLE (state text, c bigint) LANGUAGE plpgsql AS $$
DECLARE step int := 2;
BEGIN
  RETURN QUERY SELECT s.x AS state, count(*) FROM (SELECT o.state AS x FROM orders o) s GROUP BY state ORDER BY state;
  RETURN QUERY SELECT (g % 2)::text AS state, count(*) FROM generate_series(1, 9, step + 1) g GROUP BY ROLLUP (state) ORDER BY 1;
END $$;
SELECT * FROM grouped();

-- The columns of XMLTABLE.
CREATE FUNCTION cells(c text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN RETURN QUERY SELECT c FROM xmltable('/a' PASSING ('<a>cell</a>'::xml) COLUMNS c text PATH '.'); END $$;
SELECT cells('variable');
CREATE OR REPLACE FUNCTION cells(c text) RETURNS SETOF text LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN RETURN QUERY SELECT c FROM xmltable('/a' PASSING (c::xml) COLUMNS c text PATH '.'); END $$;
SELECT cells('<a>cell</a>');
CREATE OR REPLACE FUNCTION cells(c text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE state text := '.';
BEGIN RETURN QUERY SELECT x.c || o.id FROM xmltable('/a' PASSING (c::xml) COLUMNS c text PATH state) x, orders o ORDER BY 1; END $$;
SELECT cells('<a>cell</a>');

-- Parameters and variables choose among partial indexes.
CREATE TABLE tickets (id int, state varchar, n int);
CREATE UNIQUE INDEX tickets_open ON tickets (id) WHERE state = 'open';
CREATE UNIQUE INDEX tickets_held ON tickets (id) WHERE state = 'held';
INSERT INTO tickets VALUES (1, 'open', 0), (1, 'held', 0);
PREPARE bump(text, text) AS INSERT INTO tickets AS t VALUES (1, $1, 0) ON CONFLICT (id) WHERE t.state = $2 DO UPDATE SET n = t.n + 1;
EXECUTE bump('open', 'open');
EXECUTE bump('held', 'held');
EXECUTE bump('held', 'open');
EXECUTE bump('open', 'closed');
DO $$ DECLARE wanted varchar := 'open'; BEGIN
  FOR i IN 1..3 LOOP
    INSERT INTO tickets VALUES (1, wanted, 0) ON CONFLICT (id) WHERE state = wanted DO UPDATE SET n = tickets.n + 10;
  END LOOP;
END $$;
SELECT * FROM tickets ORDER BY state;
CREATE UNIQUE INDEX tickets_late ON tickets (n) WHERE state = 'late' AND id > 0;
PREPARE late(text) AS INSERT INTO tickets VALUES (5, 'late', 5) ON CONFLICT (n) WHERE id > 0 AND state = $1 DO NOTHING;
EXECUTE late('late');
EXECUTE late('late');
EXECUTE late('open');

DO $$ DECLARE r record; BEGIN
  FOR r IN SHOW datestyle LOOP RAISE NOTICE '%', row_to_json(r); END LOOP;
END $$;

-- System columns of OLD and NEW.
CREATE TABLE parts (id int, code int, PRIMARY KEY (id), UNIQUE (id, code)) PARTITION BY RANGE (id);
CREATE TABLE parts_low PARTITION OF parts FOR VALUES FROM (0) TO (10);
CREATE TABLE parts_high PARTITION OF parts FOR VALUES FROM (10) TO (20);
CREATE TABLE seen (id int, at tid, version xid);
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE NOTICE '% %: % to %', tg_when, tg_op, old.tableoid::regclass, new.tableoid::regclass;
  IF tg_op <> 'INSERT' THEN
    RAISE NOTICE 'OLD was seen: %', EXISTS (SELECT FROM seen WHERE (id, at, version::text) = (old.id, old.ctid, old.xmin::text));
  END IF;
  IF tg_when = 'AFTER' AND tg_op <> 'DELETE' THEN
    INSERT INTO seen VALUES (new.id, new.ctid, new.xmin);
    RAISE NOTICE 'NEW is stored: %', (SELECT p.xmin = new.xmin AND p.ctid = new.ctid FROM parts p WHERE p.id = new.id);
  ELSIF tg_op <> 'DELETE' THEN
    RAISE NOTICE 'NEW has no place: %', new.ctid;
  END IF;
  RETURN coalesce(new, old);
END $$;
CREATE TRIGGER late AFTER INSERT OR UPDATE OR DELETE ON parts FOR EACH ROW EXECUTE FUNCTION report();
INSERT INTO parts VALUES (1, 1), (2, 2);
UPDATE parts SET code = code + 1;
INSERT INTO parts VALUES (2, 0) ON CONFLICT (id) DO UPDATE SET code = 7;
CREATE TRIGGER early BEFORE INSERT OR UPDATE OR DELETE ON parts FOR EACH ROW EXECUTE FUNCTION report();
UPDATE parts SET id = 11 WHERE id = 1;
DROP TRIGGER early ON parts;
DROP TRIGGER late ON parts;
CREATE CONSTRAINT TRIGGER deferred AFTER UPDATE ON parts INITIALLY DEFERRED FOR EACH ROW
  WHEN (NOT old.xmin = new.xmin AND old.* IS DISTINCT FROM new.*) EXECUTE FUNCTION report();
UPDATE parts SET code = 9 WHERE id = 11;
-- A BEFORE UPDATE trigger does not see what an earlier one has assigned to a generated column.
CREATE TABLE doubled (a int, b int GENERATED ALWAYS AS (a * 2) STORED);
INSERT INTO doubled VALUES (1);
CREATE FUNCTION meddle() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '%', new; new.b := 300; RETURN new; END $$;
CREATE TRIGGER first BEFORE UPDATE ON doubled FOR EACH ROW EXECUTE FUNCTION meddle();
CREATE TRIGGER second BEFORE UPDATE ON doubled FOR EACH ROW EXECUTE FUNCTION meddle();
UPDATE doubled SET a = 2 RETURNING *;

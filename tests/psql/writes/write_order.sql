-- The order of triggers, constraints and errors within one writing statement.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% % % %: % %', TG_NAME, TG_WHEN, TG_OP, TG_TABLE_NAME, OLD, NEW; RETURN coalesce(NEW, OLD); END $$;
CREATE FUNCTION tell_gone() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% loses %', TG_TABLE_NAME, (SELECT array_agg(id ORDER BY id) FROM gone); RETURN NULL; END $$;

-- The earliest row's error counts, whatever its kind.
CREATE TABLE p (id int PRIMARY KEY, n int UNIQUE CHECK (n < 10));
CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);
INSERT INTO p VALUES (1, 1), (2, 2), (3, 3); INSERT INTO c VALUES (1, 1), (2, 2), (3, 2);
INSERT INTO p SELECT * FROM (VALUES (4, 1), (1, 4), (5, 50)) v;
INSERT INTO p SELECT g, 9 / (4 - g) FROM generate_series(3, 4) g;
INSERT INTO c SELECT * FROM (VALUES (9, 9), (1, 1)) v;
UPDATE p SET n = CASE id WHEN 1 THEN 3 ELSE 50 END WHERE id < 3;

-- A trigger whose name sorts before RI_ConstraintTrigger fires before the foreign key.
CREATE FUNCTION adopt() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO p VALUES (NEW.p); RETURN NULL; END';
CREATE TRIGGER adopt AFTER INSERT ON c FOR EACH ROW EXECUTE FUNCTION adopt();
INSERT INTO c VALUES (7, 7);
DROP TRIGGER adopt ON c;
CREATE TRIGGER "Adopt" AFTER INSERT ON c FOR EACH ROW EXECUTE FUNCTION adopt();
BEGIN; INSERT INTO c SELECT g, g FROM generate_series(10, 99) g; SELECT count(*) FROM p; ROLLBACK;
DROP TRIGGER "Adopt" ON c;

-- The events of an action follow those of the statement, and its statement triggers fire once.
CREATE TRIGGER each_row AFTER DELETE OR UPDATE ON p FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER whole AFTER DELETE ON p EXECUTE FUNCTION tell();
CREATE TRIGGER first BEFORE DELETE ON c EXECUTE FUNCTION tell();
CREATE TRIGGER early BEFORE DELETE OR UPDATE ON c FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER late AFTER DELETE OR UPDATE ON c FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER whole AFTER DELETE ON c REFERENCING OLD TABLE gone EXECUTE FUNCTION tell_gone();
BEGIN; DELETE FROM p; ROLLBACK;
BEGIN; UPDATE p SET id = -id WHERE id < 3; ROLLBACK;
CREATE TABLE tree (id int PRIMARY KEY, up int REFERENCES tree ON DELETE CASCADE);
INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2), (4, 3);
CREATE TRIGGER whole AFTER DELETE ON tree REFERENCING OLD TABLE gone EXECUTE FUNCTION tell_gone();
DELETE FROM tree WHERE id = 1;

-- Foreign keys take their turns by age.
CREATE TABLE q (id int PRIMARY KEY); INSERT INTO q VALUES (1), (2);
CREATE TABLE older_check (a int REFERENCES q, b int REFERENCES q ON DELETE CASCADE); INSERT INTO older_check VALUES (1, 1);
CREATE TABLE older_action (a int REFERENCES q ON DELETE CASCADE, b int REFERENCES q); INSERT INTO older_action VALUES (2, 2);
DELETE FROM q WHERE id = 1;
DELETE FROM q WHERE id = 2 RETURNING id;

-- A deferred check follows its row to a new key, and is pending again after ROLLBACK TO.
CREATE TABLE d (id int PRIMARY KEY, q int REFERENCES q INITIALLY DEFERRED);
BEGIN; INSERT INTO d VALUES (1, 5); UPDATE d SET id = 2; INSERT INTO d VALUES (1, 1); COMMIT;
BEGIN; INSERT INTO d VALUES (1, 5); SAVEPOINT s; INSERT INTO q VALUES (5); SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO s; COMMIT;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON d INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION tell();
BEGIN; INSERT INTO d VALUES (1); SAVEPOINT s; INSERT INTO d VALUES (2); ROLLBACK TO s; INSERT INTO d VALUES (3); COMMIT;

-- A row that moves between partitions.
CREATE TABLE m (k int, n int) PARTITION BY LIST (k);
CREATE TABLE m1 PARTITION OF m FOR VALUES IN (1); CREATE TABLE m2 (n int, k int); ALTER TABLE m ATTACH PARTITION m2 DEFAULT;
INSERT INTO m VALUES (1, 7);
CREATE TRIGGER early BEFORE INSERT OR UPDATE OR DELETE ON m FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER late AFTER INSERT OR UPDATE OR DELETE ON m FOR EACH ROW EXECUTE FUNCTION tell();
UPDATE m SET k = 2 RETURNING tableoid::regclass, *;
MERGE INTO m USING (VALUES (2), (3)) s (k) ON m.k = s.k WHEN MATCHED THEN UPDATE SET k = 1;
CREATE FUNCTION hop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.k = 2; RETURN NEW; END';
CREATE TRIGGER hop BEFORE INSERT ON m FOR EACH ROW EXECUTE FUNCTION hop();
INSERT INTO m VALUES (1, 0);

-- Many rows under triggers: each function sees the rows before its own, and catches its own duplicates.
CREATE TABLE big (id int PRIMARY KEY, before bigint); CREATE TABLE log (id int PRIMARY KEY); INSERT INTO log VALUES (150);
CREATE FUNCTION counted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.before = count(before) FROM big; RETURN NEW; END';
CREATE TRIGGER counted BEFORE INSERT OR UPDATE ON big FOR EACH ROW EXECUTE FUNCTION counted();
INSERT INTO big SELECT generate_series(0, 199);
SELECT count(*) FROM big WHERE id = before;
DROP TRIGGER counted ON big;
CREATE FUNCTION logged() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER logged AFTER UPDATE ON big FOR EACH ROW EXECUTE FUNCTION logged();
UPDATE big SET before = 0;
BEGIN; SAVEPOINT s; UPDATE big SET before = 0; ROLLBACK TO s; UPDATE big SET before = 0 WHERE id < 100; SELECT count(*) FROM log; ROLLBACK;
DO $$ BEGIN UPDATE big SET before = 0; EXCEPTION WHEN unique_violation THEN RAISE NOTICE 'caught'; END $$;
DO $$ BEGIN FOR i IN 1..199 LOOP INSERT INTO log VALUES (i); END LOOP; DELETE FROM log; END $$;
DO $$ BEGIN FOR i IN 1..199 LOOP INSERT INTO log VALUES (i); END LOOP; RAISE 'too late'; END $$;
DO $$ BEGIN FOR i IN 1..199 LOOP INSERT INTO log VALUES (i); END LOOP; BEGIN DELETE FROM log; EXCEPTION WHEN OTHERS THEN END; END $$;
DO $$ BEGIN FOR i IN 1..199 LOOP BEGIN INSERT INTO log VALUES (i); EXCEPTION WHEN unique_violation THEN RAISE NOTICE '%', i; END; END LOOP; END $$;
SELECT count(*) FROM log;

-- Upserts and joins beyond one batch.
CREATE TABLE u (id serial PRIMARY KEY, k int UNIQUE, hits int DEFAULT 0);
INSERT INTO u (k) SELECT g % 1500 FROM generate_series(1, 3000) g ON CONFLICT DO NOTHING;
INSERT INTO u (k) SELECT generate_series(1000, 2999) ON CONFLICT (k) DO UPDATE SET hits = u.hits + 1;
INSERT INTO u (k) SELECT g % 1500 FROM generate_series(1, 1501) g ON CONFLICT (k) DO UPDATE SET hits = 9;
BEGIN; UPDATE u SET hits = hits + 1 FROM generate_series(1, 6000) g WHERE k = g % 3000; COMMIT;
SELECT hits, count(*) FROM u GROUP BY 1 ORDER BY 1;

-- A key that is equal but not identical cascades.
CREATE TABLE zero (a float8 PRIMARY KEY);
CREATE TABLE of_zero (a float8 REFERENCES zero ON UPDATE CASCADE);
INSERT INTO zero VALUES ('-0');
INSERT INTO of_zero VALUES ('-0');
UPDATE zero SET a = '0';
SELECT * FROM of_zero;

-- Partitions: errors show the columns of the named table, and SET CONSTRAINTS reaches their indexes.
CREATE TABLE split (a int UNIQUE DEFERRABLE, b int) PARTITION BY RANGE (a);
CREATE TABLE split_low (b int PRIMARY KEY, a int);
ALTER TABLE split ATTACH PARTITION split_low FOR VALUES FROM (0) TO (10);
INSERT INTO split VALUES (1, NULL);
BEGIN;
SET CONSTRAINTS split_a_key DEFERRED;
INSERT INTO split VALUES (1, 1), (1, 2);
UPDATE split SET a = b;
COMMIT;
INSERT INTO split_low VALUES (1, 5) ON CONFLICT (b) DO UPDATE SET a = 10;

-- Many checks and actions of one statement have the outcome of running them row by row.
CREATE SCHEMA batches;
SET search_path = batches;
CREATE TABLE p (id int PRIMARY KEY);
CREATE TABLE c (guard int REFERENCES p, owner int REFERENCES p ON DELETE CASCADE);
INSERT INTO p SELECT generate_series(1, 100);
-- The check of row 10 comes before the cascade of row 90, which would have removed its obstacle.
INSERT INTO c VALUES (10, 90);
DELETE FROM p;
UPDATE c SET guard = 90, owner = 10;
BEGIN;
DELETE FROM p;
SELECT count(*) FROM c;
ROLLBACK;
-- For one row, the older constraint comes first.
UPDATE c SET guard = 50, owner = 50;
DELETE FROM p;
DROP TABLE c;
-- An action that makes a row reference a key whose action comes later, or has come already.
CREATE TABLE c (id int DEFAULT 60 REFERENCES p ON DELETE SET DEFAULT, other int REFERENCES p ON DELETE SET NULL);
INSERT INTO c VALUES (5, 6), (7, 70);
BEGIN;
DELETE FROM p WHERE id <> 60;
SELECT * FROM c;
ROLLBACK;
DROP TABLE c;
-- SET NULL fails unless a cascade has removed the row before.
CREATE TABLE c (owner int REFERENCES p ON DELETE CASCADE, needed int NOT NULL REFERENCES p ON DELETE SET NULL);
INSERT INTO c VALUES (90, 10);
\set SHOW_CONTEXT never
DELETE FROM p;
UPDATE c SET owner = 10, needed = 90;
BEGIN;
DELETE FROM p;
SELECT count(*) FROM c;
ROLLBACK;
DROP TABLE c;
-- The triggers of two children fire in turns.
CREATE TABLE a (id int REFERENCES p ON DELETE CASCADE);
CREATE TABLE b (id int REFERENCES p ON DELETE CASCADE);
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE '% %', TG_TABLE_NAME, old.id; RETURN old; END$$;
CREATE TRIGGER report BEFORE DELETE ON a FOR EACH ROW EXECUTE FUNCTION report();
CREATE TRIGGER report BEFORE DELETE ON b FOR EACH ROW EXECUTE FUNCTION report();
INSERT INTO a VALUES (1), (50);
INSERT INTO b VALUES (1), (20);
DELETE FROM p;
SET client_min_messages = warning;
DROP SCHEMA batches CASCADE;

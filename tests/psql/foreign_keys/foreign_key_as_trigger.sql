-- In PostgreSQL a foreign key is a set of triggers on both tables.
CREATE TABLE parent (id int PRIMARY KEY, note text);
CREATE TABLE child (id int, ref int CONSTRAINT link REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE DEFERRABLE INITIALLY DEFERRED);
INSERT INTO parent VALUES (1), (2);
INSERT INTO child VALUES (1, 1);
CREATE FUNCTION depth() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% % %', TG_NAME, TG_OP, pg_trigger_depth(); RETURN coalesce(NEW, OLD); END $$;
CREATE TRIGGER before_statement BEFORE UPDATE OR DELETE ON child EXECUTE FUNCTION depth();
CREATE TRIGGER before_row BEFORE UPDATE OR DELETE ON child FOR EACH ROW EXECUTE FUNCTION depth();
CREATE TRIGGER after_row AFTER UPDATE OR DELETE ON child FOR EACH ROW EXECUTE FUNCTION depth();
CREATE TRIGGER only_direct AFTER UPDATE OR DELETE ON child FOR EACH ROW WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION depth();
-- An action counts for the depth.
UPDATE child SET id = 2;
UPDATE parent SET id = 3 WHERE id = 1;
DELETE FROM parent WHERE id = 3;
-- The constraint is not dropped while the referenced table is in use.
BEGIN;
DECLARE reader CURSOR FOR SELECT * FROM parent;
ALTER TABLE child DROP CONSTRAINT link;
ROLLBACK;
BEGIN;
INSERT INTO parent VALUES (4);
UPDATE parent SET note = 'seen';
ALTER TABLE child DROP CONSTRAINT link;
COMMIT;

-- An index keeps its oid when it becomes a constraint, and comments reach all parts of a table.
CREATE TABLE a (id int NOT NULL, code int, note text);
INSERT INTO a VALUES (1, 10, repeat('x', 9000)), (2, 20, 'short');
CREATE TABLE b (id int);
INSERT INTO b VALUES (1), (2);
CREATE UNIQUE INDEX a_id ON a (id);
CREATE UNIQUE INDEX a_code ON a (code);
CREATE UNIQUE INDEX b_id ON b (id);
COMMENT ON INDEX a_id IS 'by id';
COMMENT ON INDEX a_code IS 'by code';
COMMENT ON INDEX b_id IS 'deferred';
ALTER TABLE a CLUSTER ON a_id, REPLICA IDENTITY USING INDEX a_id;
CREATE TABLE earlier AS SELECT oid AS id, relname::text AS name FROM pg_class WHERE relname IN ('a_id', 'a_code', 'b_id');
ALTER TABLE a ADD CONSTRAINT a_pkey PRIMARY KEY USING INDEX a_id;
ALTER TABLE a ADD UNIQUE USING INDEX a_code DEFERRABLE;
ALTER TABLE b ADD PRIMARY KEY USING INDEX b_id DEFERRABLE;
SELECT name, indexrelid::regclass, obj_description(id, 'pg_class'), indisprimary, indimmediate, indisclustered, indisreplident
FROM earlier LEFT JOIN pg_index ON indexrelid = id ORDER BY name;
UPDATE a SET code = 30 - code;
UPDATE b SET id = 3 - id;
SELECT id, code, length(note) FROM a WHERE code IN (10, 20) ORDER BY code;
\set VERBOSITY sqlstate
INSERT INTO a VALUES (1, 30);
INSERT INTO a VALUES (3, 10);
INSERT INTO b VALUES (1);
INSERT INTO b VALUES (NULL);
CREATE UNIQUE INDEX b_again ON b (id);
ALTER TABLE b ADD PRIMARY KEY USING INDEX b_again DEFERRABLE;
\set VERBOSITY default
DROP TABLE a, b;

CREATE VIEW comments AS
SELECT pg_describe_object(classoid, objoid, 0) AS object, description FROM pg_description WHERE description LIKE 'part: %';
CREATE TABLE top (n int) PARTITION BY LIST (n);
CREATE TABLE middle PARTITION OF top DEFAULT PARTITION BY LIST (n);
CREATE TABLE leaf PARTITION OF middle DEFAULT;
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER plain AFTER INSERT ON top FOR EACH ROW EXECUTE FUNCTION keep();
CREATE CONSTRAINT TRIGGER checked AFTER INSERT ON top FOR EACH ROW EXECUTE FUNCTION keep();
COMMENT ON TYPE leaf IS 'part: row';
COMMENT ON TYPE leaf[] IS 'part: rows';
COMMENT ON TRIGGER plain ON top IS 'part: original';
COMMENT ON TRIGGER plain ON leaf IS 'part: copy';
COMMENT ON TRIGGER checked ON leaf IS 'part: other copy';
COMMENT ON CONSTRAINT checked ON top IS 'part: constraint';
COMMENT ON CONSTRAINT checked ON leaf IS 'part: constraint of a copy';
ALTER TABLE top ADD COLUMN m int;
SELECT * FROM comments ORDER BY description COLLATE "C";
SELECT obj_description('leaf'::regtype, 'pg_type');
DROP TRIGGER plain ON top;
COMMENT ON TYPE leaf[] IS NULL;
SELECT * FROM comments ORDER BY description COLLATE "C";
ALTER TABLE top DETACH PARTITION middle;
SELECT * FROM comments ORDER BY description COLLATE "C";
DROP TABLE top, middle;
SELECT * FROM comments;

-- Columns whose type is, or contains, the row type of a table.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TABLE item (id positive PRIMARY KEY, name varchar(5), mood mood, price numeric(6, 2));
CREATE TYPE change AS (was item, why text);
CREATE TABLE history (at serial PRIMARY KEY, was item, versions item[], change change);
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO history (was, versions, change) VALUES (OLD, ARRAY[OLD, NEW], ROW(OLD, TG_OP)); RETURN NULL; END $$;
CREATE TRIGGER keep AFTER UPDATE ON item FOR EACH ROW EXECUTE FUNCTION keep();
INSERT INTO item VALUES (1, 'pen', 'sad', 1.5);
UPDATE item SET name = 'ink', mood = 'glad';
INSERT INTO history (was) VALUES ('(2,"a b",,2.345)'), (ROW(3, 'c', 'glad', NULL)), (NULL);
\set VERBOSITY sqlstate
INSERT INTO history (was) VALUES ('(0,a,,)');
\set VERBOSITY default
INSERT INTO history (was.name) VALUES ('too long');
UPDATE history SET was.price = 9 WHERE (was).id = 3;
COPY history (was) FROM STDIN;
(4,copy,sad,4)
\.
SELECT * FROM history ORDER BY was;
SELECT (was).*, to_jsonb(was), (versions[2]).name, ((change).was).mood FROM history WHERE at = 1;
PREPARE find(item) AS SELECT at FROM history WHERE was = $1;
EXECUTE find('(1,pen,sad,1.50)');
\d history
CREATE UNIQUE INDEX ON history (was);
INSERT INTO history (was) SELECT was FROM history WHERE at = 2;
CREATE VIEW names AS SELECT at, (was).name FROM history;
CREATE TABLE copied AS SELECT item FROM item;
SELECT pg_typeof(item), item FROM copied;
-- The stored values follow the table's columns.
ALTER TABLE item ADD note text;
SELECT was, versions, change FROM history WHERE at = 1;
BEGIN;
ALTER TABLE item DROP price;
SELECT was, versions, change FROM history WHERE at = 1;
ROLLBACK;
ALTER TABLE item RENAME name TO title;
ALTER TABLE item RENAME TO article;
ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';
SELECT pg_typeof(was), to_jsonb(was) FROM history WHERE at = 1;
SELECT * FROM names WHERE at = 1;
DROP TYPE mood CASCADE;
SELECT was, versions, change, (TABLE copied) AS copied FROM history WHERE at = 1;
-- What the row type's users forbid.
DROP TABLE copied;
ALTER TABLE history DROP versions, DROP change;
ALTER TABLE article ALTER price TYPE float8;
ALTER TABLE article ADD stock int DEFAULT 0;
ALTER TABLE article ADD again article;
ALTER TABLE article ADD again history[];
ALTER TABLE article DROP title;
DROP VIEW names;
DROP TYPE change;
DROP TABLE article;
DROP TABLE article CASCADE;
SELECT * FROM history WHERE at = 1;

CREATE TEMPORARY TABLE fullname (first text, last text);
CREATE TEMPORARY TABLE people (name fullname);
INSERT INTO people VALUES ('(Joe,Blow)');
ALTER TABLE fullname ADD suffix text;
SELECT name, (name).last FROM people;
DISCARD TEMPORARY;

-- The table of a stored row type has expressions of its own.
CREATE TABLE part (id int PRIMARY KEY CHECK (id > 0), name text DEFAULT 'none', size int GENERATED ALWAYS AS (length(name)) STORED);
CREATE TABLE old_part (was part CHECK ((was).id < 9));
CREATE UNIQUE INDEX ON part (lower(name));
INSERT INTO part VALUES (1);
INSERT INTO part VALUES (0, 'a');
INSERT INTO part VALUES (2, 'NONE');
INSERT INTO old_part SELECT part FROM part;
ALTER TABLE part ADD weight int CHECK (weight > 0);
ALTER TABLE part RENAME name TO title;
COPY part (id, title, weight) FROM STDIN;
3	copy	5
\.
INSERT INTO old_part SELECT part FROM part WHERE id = 3;
SELECT * FROM old_part ORDER BY 1;

CREATE TABLE log (day int, note text) PARTITION BY RANGE (day);
CREATE TABLE log_early PARTITION OF log FOR VALUES FROM (0) TO (9);
CREATE TABLE entries (entry log, early log_early);
CREATE TABLE log_late PARTITION OF log DEFAULT;
INSERT INTO log VALUES (1, 'a'), (20, 'b');
INSERT INTO entries SELECT log, log_early FROM log, log_early;
ALTER TABLE log DROP note;
ALTER TABLE log DETACH PARTITION log_early;
SELECT * FROM entries ORDER BY 1;

-- Exclusion constraints: their definition, their checks, and what the catalog shows of them.
\pset format unaligned
SET timezone = 'Europe/Berlin';
CREATE TABLE bad (x int, EXCLUDE USING gist (x WITH =));
CREATE EXTENSION btree_gist;
CREATE EXTENSION citext;
CREATE TABLE bad (x int, EXCLUDE USING gist (x WITH &&));
CREATE TABLE bad (x int, EXCLUDE USING gist (x WITH <));
CREATE TABLE bad (x int, EXCLUDE USING gist (x WITH +));
CREATE TABLE bad (x varchar, EXCLUDE (x WITH <>));
CREATE TABLE bad (x int4range, EXCLUDE (x WITH &&));
CREATE TABLE bad (x int4range, EXCLUDE USING gist (x WITH @>));
CREATE TABLE bad (x int[], EXCLUDE USING gin (x WITH &&));
CREATE TABLE bad (x int, EXCLUDE USING other (x WITH =));
CREATE TABLE bad (x int, y int, EXCLUDE USING hash (x WITH =, y WITH =));
CREATE TABLE bad (x int, EXCLUDE USING gist (x DESC WITH =));
CREATE TABLE bad (x int, EXCLUDE (y WITH =));
CREATE TABLE bad (x int, EXCLUDE (ctid WITH =));
CREATE TABLE bad (x int, EXCLUDE (x text_ops WITH =));
CREATE TABLE bad (x int, EXCLUDE (x other_ops WITH =));
CREATE TABLE bad (x int, EXCLUDE (x WITH OPERATOR(public.=)));
CREATE TABLE bad (x json, EXCLUDE (x WITH =));
CREATE TABLE bad (x date, EXCLUDE USING gist (daterange(x, now()::date) WITH &&));
CREATE TABLE bad (x int, CONSTRAINT bad EXCLUDE (x WITH =));
\set VERBOSITY sqlstate
CREATE TABLE bad (x int, y int, EXCLUDE (y WITH =)) PARTITION BY RANGE (x);
CREATE TABLE bad (x int, EXCLUDE (x WITH =) WHERE (x));
\set VERBOSITY default

CREATE TABLE stay (id int PRIMARY KEY, room int, a timestamptz, b timestamptz, gone bool DEFAULT false, note text,
    EXCLUDE USING gist (room WITH =, tstzrange(a, b, '[)') WITH &&) INCLUDE (note) WHERE (NOT gone));
INSERT INTO stay VALUES (1, 1, '2024-05-01 09:00', '2024-05-01 10:00'), (2, 1, '2024-05-01 10:00', '2024-05-01 11:00');
INSERT INTO stay VALUES (3, 1, '2024-05-01 08:00', '2024-05-01 09:00:00.000001');
INSERT INTO stay VALUES (3, 2, '2024-05-01 09:00', NULL), (4, NULL, NULL, NULL), (5, NULL, NULL, NULL);
INSERT INTO stay VALUES (6, 2, '2030-01-01', '2030-01-01'), (7, 2, NULL, '2024-05-01 09:00');
INSERT INTO stay VALUES (8, 2, '2090-01-01', 'infinity');
INSERT INTO stay VALUES (8, 3, '2024-01-01', '2024-01-03'), (9, 3, '2024-01-02', '2024-01-04');
INSERT INTO stay VALUES (1, 1, '2024-05-01 10:30', '2024-05-01 12:00');
INSERT INTO stay VALUES (8, 1, '2024-05-01 10:30', '2024-05-01 12:00', true);
UPDATE stay SET gone = false WHERE id = 8;
UPDATE stay SET note = 'late', id = id + 100 WHERE room = 1;
UPDATE stay SET b = b + interval '1 minute' WHERE id = 101;
MERGE INTO stay USING (VALUES (3)) v (id) ON stay.id = v.id WHEN MATCHED THEN UPDATE SET a = a - interval '1 hour';
COPY stay (id, room, a, b) FROM STDIN;
20	5	2024-01-01	2024-01-02
21	5	2024-01-02	2024-01-03
\.
INSERT INTO stay VALUES (30, 5, '2024-01-01', '2024-02-01'), (31, 5, '2024-03-01', '2024-04-01'), (32, 5, '2024-03-09', NULL),
    (20, 6, NULL, NULL), (33, 6, NULL, NULL) ON CONFLICT DO NOTHING RETURNING id;
INSERT INTO stay VALUES (34, 6, NULL, NULL) ON CONFLICT ON CONSTRAINT stay_room_tstzrange_note_excl DO NOTHING;
INSERT INTO stay VALUES (33, 7, NULL, NULL) ON CONFLICT ON CONSTRAINT stay_room_tstzrange_note_excl DO NOTHING;
INSERT INTO stay VALUES (34, 6, NULL, NULL) ON CONFLICT (id) DO NOTHING;
INSERT INTO stay VALUES (34, 6) ON CONFLICT ON CONSTRAINT stay_room_tstzrange_note_excl DO UPDATE SET note = '';
INSERT INTO stay VALUES (34, 6) ON CONFLICT (room) DO NOTHING;
INSERT INTO stay VALUES (31, 6) ON CONFLICT (id) DO UPDATE SET room = 6;
SELECT id, room FROM stay ORDER BY id;
\d stay
ALTER TABLE stay RENAME CONSTRAINT stay_room_tstzrange_note_excl TO free;
ALTER TABLE stay RENAME a TO first;
COMMENT ON CONSTRAINT free ON stay IS 'one guest at a time';
SELECT conname, contype, conkey, conexclop, conindid::regclass, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')
FROM pg_constraint WHERE conrelid = 'stay'::regclass ORDER BY 1;
SELECT indisexclusion, indisunique, indimmediate, pg_get_indexdef(indexrelid),
    (SELECT array_agg(opcname ORDER BY opcname) FROM pg_opclass WHERE oid = ANY (indclass))
FROM pg_index WHERE indexrelid = 'free'::regclass;
SELECT relhastriggers FROM pg_class WHERE oid = 'stay'::regclass;
CREATE TABLE twin (LIKE stay INCLUDING ALL);
CREATE TABLE heir () INHERITS (stay);
INSERT INTO heir VALUES (1, 1), (2, 1);
INSERT INTO twin VALUES (1, 1), (2, 1);
DROP TABLE twin, heir;
DROP INDEX free;
DROP EXTENSION btree_gist;
ALTER TABLE stay DROP first;
ALTER TABLE stay ALTER room TYPE bigint USING 1 + (id IN (20, 33))::int * -1 + id * (id NOT IN (20, 33))::int;
ALTER TABLE stay ALTER room TYPE json USING to_json(room);
ALTER TABLE stay ALTER room TYPE text;
REINDEX TABLE stay;
INSERT INTO stay VALUES (40, '6');
BEGIN;
ALTER TABLE stay DROP CONSTRAINT free;
INSERT INTO stay VALUES (40, '6');
ROLLBACK;
INSERT INTO stay VALUES (40, '6');
ALTER TABLE stay DROP room;
SELECT conname FROM pg_constraint WHERE conrelid = 'stay'::regclass ORDER BY 1;
DROP TABLE stay;

-- Existing rows are validated, including those of the same transaction.
CREATE TABLE e (a int, live bool, name citext, kind text);
INSERT INTO e VALUES (1, true, 'Ada', 'x'), (2, true, 'Eve', 'x'), (1, false, 'Max', 'y');
ALTER TABLE e ADD EXCLUDE (a WITH =);
ALTER TABLE e ADD EXCLUDE (a WITH =) WHERE (live), ADD EXCLUDE (name WITH =);
INSERT INTO e VALUES (2, false), (2, true);
INSERT INTO e (name) VALUES ('ADA');
BEGIN;
INSERT INTO e VALUES (3, true, 'Bob', 'X');
ALTER TABLE e ADD EXCLUDE USING hash (lower(kind) WITH =) WHERE (a > 1);
ROLLBACK;
ALTER TABLE e ADD CONSTRAINT shown EXCLUDE (a DESC NULLS LAST WITH OPERATOR(pg_catalog.=), lower(kind) text_pattern_ops WITH =,
    (a + 1) int4_ops WITH =) WITH (fillfactor = 70) WHERE (a > 0 AND kind <> '') DEFERRABLE INITIALLY DEFERRED;
INSERT INTO e VALUES (1, false, NULL, 'Y');
\d e
SELECT pg_get_constraintdef(oid), condeferrable, condeferred FROM pg_constraint WHERE conrelid = 'e'::regclass ORDER BY conname;
DROP TABLE e;

-- Other operators and types.
CREATE TYPE mood AS ENUM ('calm', 'wild');
CREATE TYPE floats AS RANGE (subtype = float8);
CREATE TYPE words AS RANGE (subtype = text);
CREATE DOMAIN span AS numrange;
CREATE TABLE o (cage mood, animal text, r int4range, m int4multirange, n span, f floats, w words, i inet, c circle, b box, p polygon,
    EXCLUDE USING gist (cage WITH =, animal WITH <>), EXCLUDE USING spgist (r WITH -|-), EXCLUDE USING gist (m WITH &&),
    EXCLUDE USING gist (n WITH &&), EXCLUDE USING gist (f WITH &&), EXCLUDE USING gist (w WITH &&),
    EXCLUDE USING gist (i inet_ops WITH &&), EXCLUDE USING gist (c WITH &&), EXCLUDE USING gist (b WITH &&),
    EXCLUDE USING gist (p WITH &&), EXCLUDE USING gist (m WITH &&));
INSERT INTO o VALUES ('calm', 'zebra', '[1,5)', '{[1,3),[7,9)}', '(1,2.5)', '[-1,0)', '[a,f)', '10.1.0.0/16', '<(0,0),5>',
    '(0,0),(1,1)', '((0,0),(4,0),(0,4))');
INSERT INTO o VALUES ('calm', 'zebra', '[2,4)', '{[3,7)}', '[2.50,3]', '[0,NaN]', '[f,g)', '10.2.0.1', '<(8,8),5>', '(0,2),(1,3)',
    '((4,4),(4,3),(3,4))');
INSERT INTO o (cage, animal, r, m, n, i) VALUES ('wild', 'lion', 'empty', '{}', 'empty', '::/0'), ('wild', NULL, 'empty', '{}', 'empty', NULL);
INSERT INTO o (cage, animal) VALUES ('wild', 'zebra');
INSERT INTO o (r) VALUES ('[5,)');
INSERT INTO o (m) VALUES ('{[-5,0),[8,20)}');
INSERT INTO o (n) VALUES ('[3.0,3.0]');
INSERT INTO o (f) VALUES ('[Infinity,Infinity]');
INSERT INTO o (w) VALUES ('[e,e]');
INSERT INTO o (i) VALUES ('10.1.2.3');
INSERT INTO o (c) VALUES ('<(-6,0),1>');
INSERT INTO o (b) VALUES ('(1.0000005,0),(2,1)');
INSERT INTO o (p) VALUES ('((1,1),(-1,1),(1,-1))');
SELECT conname, conexclop, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'o'::regclass ORDER BY 1;
DROP TABLE o;
DROP TYPE mood, floats, words, span;

-- Deferred checks, and keys that a function computes.
CREATE FUNCTION around(n int) RETURNS int4range IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN int4range(n - 1, n + 1); END';
CREATE TABLE d (id int PRIMARY KEY, n int, CONSTRAINT apart EXCLUDE USING gist (around(n) WITH &&) DEFERRABLE);
INSERT INTO d VALUES (1, 10), (2, 12);
INSERT INTO d VALUES (3, 13);
UPDATE d SET n = n + 2;
INSERT INTO d VALUES (3, 30) ON CONFLICT DO NOTHING;
BEGIN;
SET CONSTRAINTS apart DEFERRED;
INSERT INTO d VALUES (3, 14);
UPDATE d SET n = 20 WHERE id = 2;
COMMIT;
BEGIN;
SET CONSTRAINTS ALL DEFERRED;
INSERT INTO d VALUES (4, 20);
UPDATE d SET id = 5 WHERE id = 4;
SAVEPOINT s;
SET CONSTRAINTS apart IMMEDIATE;
ROLLBACK TO s;
TRUNCATE d;
ROLLBACK TO s;
COMMIT;
BEGIN;
SET CONSTRAINTS ALL DEFERRED;
INSERT INTO d VALUES (4, 40);
ALTER TABLE d ALTER id TYPE bigint;
COMMIT;
SELECT * FROM d ORDER BY id;
DROP FUNCTION around;
DROP FUNCTION around CASCADE;
DROP TABLE d;

-- Partitions, cascades and triggers. The check precedes the AFTER triggers.
CREATE TABLE room (id int PRIMARY KEY);
CREATE TABLE whole (k int, room int DEFAULT 1 REFERENCES room ON DELETE SET DEFAULT, r int4range) PARTITION BY LIST (k);
CREATE TABLE part PARTITION OF whole (EXCLUDE USING gist (room WITH =, r WITH &&)) FOR VALUES IN (1);
CREATE TABLE rest PARTITION OF whole DEFAULT;
INSERT INTO room VALUES (1), (2);
INSERT INTO whole VALUES (1, 1, '[1,5)'), (1, 2, '[1,5)'), (2, 1, '[2,3)'), (1, 1, '[4,6)') ON CONFLICT DO NOTHING;
UPDATE whole SET k = 1 WHERE k = 2;
\set VERBOSITY sqlstate
DELETE FROM room WHERE id = 2;
\set VERBOSITY default
CREATE FUNCTION say() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE 'fired'; RETURN NULL; END$$;
CREATE TRIGGER "A" AFTER INSERT ON part FOR EACH ROW EXECUTE FUNCTION say();
INSERT INTO part VALUES (1, 1, '[7,8)'), (1, 1, '[0,2)');
DO $$BEGIN INSERT INTO whole VALUES (1, 1, '[0,2)'); EXCEPTION WHEN exclusion_violation THEN RAISE NOTICE 'taken'; END$$;
CREATE ROLE exclusion_guest;
GRANT INSERT ON part TO exclusion_guest;
SET ROLE exclusion_guest;
INSERT INTO part VALUES (1, 1, '[0,2)');
RESET ROLE;
DROP TABLE whole, room;
DROP ROLE exclusion_guest;
DROP FUNCTION say;

-- Many rows.
CREATE TABLE many (g int, r int8range, EXCLUDE USING gist (g WITH =, r WITH &&));
INSERT INTO many SELECT n % 3, int8range(n::bigint * n, (n + 3::bigint) * (n + 3)) FROM generate_series(1, 1200) n;
INSERT INTO many VALUES (0, '[1000000,1000001)');
INSERT INTO many SELECT n % 3, int8range(-n, 3 - n) FROM generate_series(3, 900) n UNION ALL SELECT 1, '[-500,-499)';
SELECT count(*) FROM many;
DROP TABLE many;
DROP EXTENSION btree_gist, citext;

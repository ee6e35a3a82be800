-- citext ignores case on every path: by keys, in the executor and over columns.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION citext;
CREATE DOMAIN email AS citext CHECK (VALUE ~ '^[a-z]+@' AND VALUE <> 'root@x.org');
CREATE TABLE people (id int PRIMARY KEY, name citext, plain text, mail email UNIQUE, tags citext[]);
CREATE INDEX ON people (name);
INSERT INTO people VALUES (1, 'Ann', 'ann', 'Ann@x.org', '{Red,blue}'), (2, 'ann', 'ann', NULL, '{RED,BLUE}'), (3, 'Bob', 'BOB', 'BOB@x.org', '{red}'),
  (4, 'cy', 'Cy', 'al@x.org', '{}'), (5, 'Émile', 'e', NULL, NULL), (6, NULL, NULL, NULL, NULL);
CREATE TABLE words (name citext PRIMARY KEY, n int, kind citext DEFAULT 'Noun' CHECK (kind IN ('noun', 'verb')));
INSERT INTO words VALUES ('ANN', 1), ('émile', 2), ('Zed', 3), ('dan', 4);
CREATE VIEW chosen AS SELECT id FROM people WHERE name IN ('BOB', 'CY') OR name LIKE 'é%';
SELECT id FROM people WHERE name = 'ANN' ORDER BY 1;
SELECT id FROM people WHERE name = 'ANN'::text OR name::text = 'bob' OR name = plain ORDER BY 1;
SELECT id FROM people WHERE name IN ('ann', 'ÉMILE') ORDER BY 1;
SELECT id FROM people WHERE name NOT IN ('ann', 'BOB') ORDER BY 1;
SELECT id, name = ANY ('{ann}'), name = ANY (ARRAY['ann']), name IN ('ann'::text, 'x'), name BETWEEN 'B' AND 'c' FROM people ORDER BY 1;
SELECT id, name IS DISTINCT FROM 'ANN', nullif(name, 'BOB'), greatest(name, 'B'), CASE name WHEN 'BOB' THEN 1 END FROM people ORDER BY 1;
SELECT id, coalesce(name, 'X') = 'x', coalesce(name, 'X')::text = 'x', CASE WHEN id < 3 THEN name END = 'ANN' FROM people ORDER BY 1;
SELECT id, name LIKE 'a%', name NOT LIKE 'é%', name ~ '^[aé]', NOT name ~ 'B', name LIKE ANY ('{B%}'), plain LIKE name FROM people ORDER BY 1;
SELECT id, mail = 'ANN@X.ORG', mail IN ('bob@x.org', 'no'), mail LIKE '%X.org', (name, id) > ('ANN', 1) FROM people ORDER BY 1;
SELECT id, name FROM people ORDER BY name DESC, id;
SELECT lower(name), count(*) FROM people GROUP BY name HAVING name <> 'CY' ORDER BY name;
SELECT lower(n), count(*) FROM (SELECT coalesce(name, 'ANN') AS n FROM people) AS q GROUP BY n ORDER BY n;
SELECT count(*) FROM (SELECT DISTINCT name FROM people) AS q;
SELECT DISTINCT ON (name) id, name FROM people ORDER BY name, id DESC;
SELECT count(DISTINCT name), lower(min(name)), max(name), max(mail), lower(array_agg(DISTINCT name)::text), array_agg(id ORDER BY name, id) FROM people;
SELECT id, rank() OVER (ORDER BY name), count(*) OVER (PARTITION BY name) FROM people ORDER BY 1;
SELECT count(*) FROM (SELECT FROM people ORDER BY name FETCH FIRST 1 ROW WITH TIES) AS q;
SELECT a.id, b.id FROM people AS a JOIN people AS b ON a.name = b.name AND a.id < b.id ORDER BY 1;
SELECT id, n FROM people FULL JOIN words USING (name) ORDER BY 1, 2;
SELECT id FROM people WHERE name IN (SELECT name FROM words) ORDER BY 1;
SELECT id FROM people WHERE name NOT IN (SELECT name FROM words) ORDER BY 1;
SELECT id, (SELECT n FROM words WHERE words.name = people.name) FROM people WHERE EXISTS (SELECT FROM words WHERE words.name = people.name) ORDER BY 1;
SELECT lower(name) FROM (SELECT name FROM people UNION SELECT name FROM words UNION SELECT 'CY') AS q ORDER BY name;
SELECT name FROM words EXCEPT SELECT name FROM people ORDER BY 1;
SELECT count(*) FROM (SELECT name FROM words INTERSECT SELECT name FROM people) AS q;
SELECT name FROM words UNION ALL SELECT 'b' ORDER BY 1;
SELECT count(*) FROM (SELECT name FROM people UNION SELECT plain FROM people) AS q;
SELECT id, tags @> '{red}', 'RED' = ANY (tags), array_position(tags, 'BLUE'), array_remove(tags, 'RED'), tags = '{RED}' FROM people ORDER BY 1;
SELECT count(DISTINCT tags), count(DISTINCT (name, 1)) FROM people;
SELECT * FROM chosen ORDER BY 1;
SET flaredb.columnar = 'force';
SELECT id FROM people WHERE name = 'ANN' ORDER BY 1;
SELECT id FROM people WHERE name = 'ANN'::text OR name::text = 'bob' OR name = plain ORDER BY 1;
SELECT id FROM people WHERE name IN ('ann', 'ÉMILE') ORDER BY 1;
SELECT id FROM people WHERE name NOT IN ('ann', 'BOB') ORDER BY 1;
SELECT id, name = ANY ('{ann}'), name = ANY (ARRAY['ann']), name IN ('ann'::text, 'x'), name BETWEEN 'B' AND 'c' FROM people ORDER BY 1;
SELECT id, name IS DISTINCT FROM 'ANN', nullif(name, 'BOB'), greatest(name, 'B'), CASE name WHEN 'BOB' THEN 1 END FROM people ORDER BY 1;
SELECT id, coalesce(name, 'X') = 'x', coalesce(name, 'X')::text = 'x', CASE WHEN id < 3 THEN name END = 'ANN' FROM people ORDER BY 1;
SELECT id, name LIKE 'a%', name NOT LIKE 'é%', name ~ '^[aé]', NOT name ~ 'B', name LIKE ANY ('{B%}'), plain LIKE name FROM people ORDER BY 1;
SELECT id, mail = 'ANN@X.ORG', mail IN ('bob@x.org', 'no'), mail LIKE '%X.org', (name, id) > ('ANN', 1) FROM people ORDER BY 1;
SELECT id, name FROM people ORDER BY name DESC, id;
SELECT lower(name), count(*) FROM people GROUP BY name HAVING name <> 'CY' ORDER BY name;
SELECT lower(n), count(*) FROM (SELECT coalesce(name, 'ANN') AS n FROM people) AS q GROUP BY n ORDER BY n;
SELECT count(*) FROM (SELECT DISTINCT name FROM people) AS q;
SELECT DISTINCT ON (name) id, name FROM people ORDER BY name, id DESC;
SELECT count(DISTINCT name), lower(min(name)), max(name), max(mail), lower(array_agg(DISTINCT name)::text), array_agg(id ORDER BY name, id) FROM people;
SELECT id, rank() OVER (ORDER BY name), count(*) OVER (PARTITION BY name) FROM people ORDER BY 1;
SELECT count(*) FROM (SELECT FROM people ORDER BY name FETCH FIRST 1 ROW WITH TIES) AS q;
SELECT a.id, b.id FROM people AS a JOIN people AS b ON a.name = b.name AND a.id < b.id ORDER BY 1;
SELECT id, n FROM people FULL JOIN words USING (name) ORDER BY 1, 2;
SELECT id FROM people WHERE name IN (SELECT name FROM words) ORDER BY 1;
SELECT id FROM people WHERE name NOT IN (SELECT name FROM words) ORDER BY 1;
SELECT id, (SELECT n FROM words WHERE words.name = people.name) FROM people WHERE EXISTS (SELECT FROM words WHERE words.name = people.name) ORDER BY 1;
SELECT lower(name) FROM (SELECT name FROM people UNION SELECT name FROM words UNION SELECT 'CY') AS q ORDER BY name;
SELECT name FROM words EXCEPT SELECT name FROM people ORDER BY 1;
SELECT count(*) FROM (SELECT name FROM words INTERSECT SELECT name FROM people) AS q;
SELECT name FROM words UNION ALL SELECT 'b' ORDER BY 1;
SELECT count(*) FROM (SELECT name FROM people UNION SELECT plain FROM people) AS q;
SELECT id, tags @> '{red}', 'RED' = ANY (tags), array_position(tags, 'BLUE'), array_remove(tags, 'RED'), tags = '{RED}' FROM people ORDER BY 1;
SELECT count(DISTINCT tags), count(DISTINCT (name, 1)) FROM people;
SELECT * FROM chosen ORDER BY 1;
RESET flaredb.columnar;
-- Keys.
INSERT INTO words VALUES ('Ann', 9);
INSERT INTO words VALUES ('x', 9), ('X', 9);
INSERT INTO words VALUES ('x', 9, 'other');
INSERT INTO people (id, mail) VALUES (7, 'ANN@X.ORG');
INSERT INTO people (id, mail) VALUES (7, 'ROOT@x.org');
INSERT INTO words VALUES ('ann', 9) ON CONFLICT DO NOTHING;
INSERT INTO words VALUES ('zED', 9) ON CONFLICT (name) DO UPDATE SET n = excluded.n WHERE words.name = excluded.name RETURNING *;
INSERT INTO people (id, mail) VALUES (7, 'bob@X.org') ON CONFLICT (mail) DO UPDATE SET mail = excluded.mail RETURNING id, mail;
INSERT INTO words SELECT DISTINCT name, 0 FROM people WHERE id IN (3, 4) ORDER BY name;
UPDATE words SET name = 'DAN' WHERE name = 'Dan' RETURNING *;
UPDATE words SET name = 'ZED' WHERE name = 'Dan';
SELECT * FROM words WHERE name = 'zed' FOR UPDATE;
SELECT name FROM words WHERE name > 'B' AND name < 'E' ORDER BY name;
SELECT name FROM words ORDER BY name LIMIT 3;
CREATE UNIQUE INDEX ON people (name);
CREATE TABLE uses (k int, word citext REFERENCES words ON DELETE CASCADE ON UPDATE CASCADE, PRIMARY KEY (k, word));
INSERT INTO uses VALUES (1, 'ZED'), (1, 'ann'), (1, 'Dan');
INSERT INTO uses VALUES (1, 'none');
DELETE FROM words WHERE name = 'dan';
UPDATE words SET name = 'aNN' WHERE name = 'ann';
SELECT word FROM uses WHERE k = 1 ORDER BY word;
SELECT word FROM uses WHERE k = 1 AND word = 'zed';
MERGE INTO words USING uses ON name = word WHEN MATCHED THEN UPDATE SET n = 7;
COPY words (name) FROM STDIN;
BOB
\.
PREPARE found AS SELECT name, n FROM words WHERE name = $1 OR name IN ($2, $3) ORDER BY 1;
EXECUTE found ('ann', 'ZED', 'CY');
CREATE UNIQUE INDEX ON people (plain) WHERE id > 2;
ALTER TABLE people ALTER plain TYPE citext;
INSERT INTO people (id, plain) VALUES (8, 'bob');
SELECT id FROM people WHERE plain = 'bob';
-- Functions.
SELECT replace(c, 'L.', '_'), strpos(c, 'é'), split_part(c, 'é', 2), translate(c, 'h', 'j'), regexp_replace(c, 'L', '-', 'g'), regexp_match(c, 'h(.)'),
  regexp_split_to_array(c, 'L', 'c'), length(c), pg_typeof(c || 'x'), pg_typeof(coalesce(c, '')) FROM (VALUES ('HÉll.o'::citext)) AS v (c);
SELECT regexp_matches('aXbx'::citext, 'x', 'g'), regexp_split_to_table('aXbx'::citext, 'x');
SELECT 1::citext, true::citext, '12'::citext::int, citextsend('Ab'), to_json('Ab'::citext), citext('A') = 'a';
WITH RECURSIVE r (c) AS (SELECT 'a'::citext UNION SELECT upper(c)::citext FROM r) SELECT * FROM r;
CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE NOTICE '% % % %', NEW.name IS DISTINCT FROM OLD.name, NEW.kind IN ('VERB', 'x'), 'A'::citext = 'a', (SELECT count(DISTINCT name) FROM people);
  RETURN NEW;
END $$;
CREATE TRIGGER noted BEFORE UPDATE ON words FOR EACH ROW WHEN (NEW.kind <> OLD.kind) EXECUTE FUNCTION noted();
UPDATE words SET kind = 'NOUN' WHERE name = 'cy';
UPDATE words SET kind = 'Verb', name = 'CY' WHERE name = 'cy';
-- The catalog.
SELECT typname, typtype, typcategory, typsend FROM pg_type WHERE typname LIKE '%citext' ORDER BY 1;
SELECT pg_get_viewdef('chosen'), pg_get_constraintdef(oid) FROM pg_constraint WHERE conname IN ('words_kind_check', 'email_check') ORDER BY conname;
SET search_path = '';
SELECT pg_get_viewdef('public.chosen'), pg_get_constraintdef(oid) FROM pg_constraint WHERE conname IN ('words_kind_check', 'email_check') ORDER BY conname;
SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = 'noted';
CREATE TABLE public.restored (c public.citext CHECK (c OPERATOR(public.=) ANY (ARRAY['a'::public.citext])) CHECK (c OPERATOR(public.~~) 'a%'::text));
INSERT INTO public.restored VALUES ('A');
INSERT INTO public.restored VALUES ('AB');
RESET search_path;
CREATE VIEW guarded AS SELECT c FROM restored WHERE c <> 'a' WITH CHECK OPTION;
INSERT INTO guarded VALUES ('A');
SELECT column_name, data_type, udt_name, column_default FROM information_schema.columns WHERE table_name = 'words' ORDER BY ordinal_position;
SELECT name, mail, tags FROM people \gdesc
DROP EXTENSION citext;
DROP VIEW chosen, guarded;
DROP TABLE people, uses, words, restored;
DROP FUNCTION noted;
DROP DOMAIN email;
DROP EXTENSION citext;
SELECT 'a'::citext;

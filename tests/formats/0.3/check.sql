-- Statements whose results must stay those of `check.out`.
SELECT * FROM person ORDER BY id

SELECT * FROM sample ORDER BY k

SELECT k FROM sample WHERE doc @> '{"a": "x"}' AND tags @> '{red}' AND place <@ box '(0,0),(3,3)'

SELECT k FROM sample WHERE k = 1.5

SELECT id FROM event WHERE id IN (2, 4) ORDER BY id

TABLE glad

INSERT INTO person (name) VALUES ('new') RETURNING id > 3, mood

SELECT * FROM note ORDER BY text

SELECT count(*) FROM pg_class, flaredb.check_table(oid) WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace

TABLE flaredb.namespace_grants

SHOW log_min_duration_statement

SELECT id, name, mail, md5(story), embedding, letters FROM shop ORDER BY name

SELECT id FROM shop WHERE mail = 'ZEDER@example.org' AND words @@ 'wine'::tsquery

SELECT id FROM shop ORDER BY embedding <-> '[0.9,0]' LIMIT 1

INSERT INTO lease VALUES (1, '[4,6)'), (1, '[6,7)') ON CONFLICT DO NOTHING RETURNING during

SELECT lo_get(70000), greeting(), (TABLE shop_count), obj_description('shop'::regclass, 'pg_class')

SELECT pubname, tablename, rowfilter FROM pg_publication_tables

SELECT name, installed_version FROM pg_available_extensions WHERE name = 'greeting'

SHOW flaredb.gc_retention

SELECT (TABLE plain_word), (TABLE pending), pg_has_role('historian', 'pg_read_past', 'member')

-- A backup has no history, and that of the directory expires. But it must not fail to decode.
SELECT count(*) >= 0 FROM flaredb.wait_history

SET ROLE ann; SELECT name FROM person

-- Subscripts of hstore, read and assigned.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION hstore;
CREATE TABLE things (id int PRIMARY KEY, h hstore, hs hstore[]);
INSERT INTO things VALUES (1, 'a=>1, b=>NULL', ARRAY['x=>1'::hstore]), (2, NULL, NULL);
SELECT h['a'], h['b'], h['c'], h[NULL], h[id], (hs[1])['x'], pg_typeof(h['a']) FROM things ORDER BY id;
SELECT ('a=>1'::hstore)['a'] || 'x';
UPDATE things SET h['a'] = 'new', h['cc'] = NULL, h[id] = id;
INSERT INTO things (id, h['k']) VALUES (3, 'v');
INSERT INTO things (id) VALUES (3) ON CONFLICT (id) DO UPDATE SET h['k'] = things.h['k'] || '2';
SELECT id, h FROM things ORDER BY id;
CREATE VIEW named AS SELECT id, h['a'] FROM things WHERE h['a'] > 'm';
CREATE INDEX ON things ((h['k']));
SELECT * FROM named ORDER BY id;
SELECT id FROM things WHERE h['k'] = 'v2';
SELECT pg_get_viewdef('named');
CREATE FUNCTION tagged(h hstore) RETURNS hstore LANGUAGE plpgsql AS $$ BEGIN h['tag'] := h['a']; RETURN h; END $$;
SELECT tagged('a=>1'), tagged(NULL);
UPDATE things SET h[NULL] = 'x';
SELECT h['a']['b'] FROM things;
SELECT h['a':'b'] FROM things;

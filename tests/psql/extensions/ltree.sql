-- The extension ltree.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION ltree;
SELECT ''::ltree, 'Top.Science.a_1'::ltree, '{a.b,c}'::ltree[], ltree_send('a.b');
SELECT 'a..b'::ltree;
SELECT 'a-b'::ltree;
SELECT 'a.'::ltree;
SELECT '*.a|b@*%.!c{1,2}.*{,3}.*{2}.d{1,}'::lquery, 'a & !(b* | c@%)'::ltxtquery;
SELECT '*{3,1}'::lquery;
SELECT 'a b'::lquery;
SELECT 'a &'::ltxtquery;
CREATE TABLE tree (path ltree PRIMARY KEY, others ltree[]);
INSERT INTO tree VALUES ('Top'), ('Top.Science'), ('Top.Science.Astronomy'), ('Top.Science.Astronomy.Astrophysics'), ('Top.Hobbies'),
    ('Top.Hobbies.Amateurs_Astronomy'), ('Top.Collections.Pictures.Astronomy.Stars'), ('Top_2'), ('Top.S'), ('');
INSERT INTO tree VALUES ('Top');
SET client_min_messages = warning;
CREATE INDEX ON tree USING gist (path);
CREATE INDEX ON tree USING gist (path gist_ltree_ops (siglen = 100));
CREATE INDEX ON tree USING gist (others);
RESET client_min_messages;
SELECT path, nlevel(path) FROM tree ORDER BY path;
SELECT path FROM tree WHERE path > 'Top.S' AND path <= 'Top.Science.Astronomy' ORDER BY path DESC;
SELECT path FROM tree WHERE path <@ 'Top.Science' ORDER BY 1;
SELECT path FROM tree WHERE path @> 'Top.Science.Astronomy' ORDER BY 1;
SELECT path FROM tree WHERE path ~ '*.Astronomy.*' ORDER BY 1;
SELECT path FROM tree WHERE path ~ '*.!pictures@.Astronomy.*' ORDER BY 1;
SELECT path FROM tree WHERE path ? '{"Top.*{1}",*.Stars}' ORDER BY 1;
SELECT path FROM tree WHERE path @ 'Astro*% & !pictures@' ORDER BY 1;
SELECT subpath(path, 0, 2), count(*) FROM tree WHERE nlevel(path) > 1 GROUP BY 1 ORDER BY 1;
SELECT subltree('a.b.c.d', 1, 3), subpath('a.b.c.d', -2), subpath('a.b.c.d', 1, -1), index('a.b.a.b', 'a.b', 1), index('a.b', 'c');
SELECT subpath('a.b', 5);
SELECT lca('a.b.c', 'a.b.d.e'), lca('a', 'b'), lca('{a.b.c,a.b}'::ltree[]), 'a'::ltree || 'b.c'::text, 'a'::ltree || 'b'::ltree, text2ltree('x.y'), ltree2text('x');
SELECT '{a.b,c.d}'::ltree[] ?@> 'c.d.e', '{a.b,c.d}'::ltree[] ?~ '*.d', '{a.b}'::ltree[] <@ 'a'::ltree, '{a.b}'::ltree[] @ 'b';
UPDATE tree SET path = 'Top.Nature' || subpath(path, 2) WHERE path <@ 'Top.Science' AND nlevel(path) > 2;
SELECT path::text FROM tree WHERE path ~ 'Top.Nature.*' ORDER BY tree.path;
CREATE FUNCTION parent(p ltree) RETURNS ltree LANGUAGE plpgsql AS 'BEGIN RETURN subpath(p, 0, nlevel(p) - 1); END';
SELECT parent('a.b.c');
DROP EXTENSION ltree;
-- A GiST index finds descendants, ancestors, and patterns that begin with fixed labels.
CREATE TABLE forest (id int PRIMARY KEY, path ltree);
INSERT INTO forest SELECT n, concat('n', n % 30, '.n', n % 7, '.n', n)::ltree FROM generate_series(1, 600) n;
INSERT INTO forest VALUES (601, ''), (602, 'n1'), (603, NULL), (604, (repeat('long.', 60) || 'a')::ltree), (605, (repeat('long.', 60) || 'b')::ltree);
CREATE INDEX ON forest USING gist (path gist_ltree_ops (siglen = 6));
CREATE INDEX ON forest USING gist (path gist_ltree_ops (siglen = 8));
ANALYZE forest;
UPDATE forest SET path = 'n1.n1.new' WHERE id = 2;
SELECT count(*) FROM forest WHERE path <@ 'n1';
SELECT count(*) FROM forest WHERE '' @> path;
SELECT id FROM forest WHERE path @> 'n1.n1.n1.below' ORDER BY id;
SELECT id FROM forest WHERE path ~ 'n1.n1.n*' ORDER BY id;
SELECT id FROM forest WHERE path ^<@ (repeat('long.', 60) || 'a')::ltree;
SELECT count(*) FROM forest WHERE path <@ ARRAY['n1.n1', 'n2']::ltree[];
SELECT a.id, count(*) FROM forest a JOIN forest d ON d.path <@ a.path WHERE a.id IN (1, 602) GROUP BY 1 ORDER BY 1;
SELECT '1.!.3'::lquery;
-- Hyphens, long labels and hashes.
SELECT array_agg(p ORDER BY p) FROM unnest('{a-b,a.b,a,a_b}'::ltree[]) p;
SELECT 'x.a-b'::ltree ~ '*.a-*', 'x.a-b'::ltree @ 'a-b', nlevel(repeat('a', 1000)::ltree);
SELECT hash_ltree(p), hash_ltree_extended(p, 7) FROM unnest('{"",a,a.b-c.d}'::ltree[]) p;
CREATE TABLE hashed AS SELECT 'a.b'::ltree AS p;
CREATE INDEX ON hashed USING hash (p);
SELECT p FROM hashed WHERE p = 'a.b';

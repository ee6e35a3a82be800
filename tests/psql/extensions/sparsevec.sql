-- The type sparsevec of pgvector.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION vector;
SELECT '{}/1'::sparsevec, ' { 3 : 1.5 , 1:0, 2:-1e-7 } / 5 '::sparsevec(5), '{1:0,1:2}/3'::sparsevec, sparsevec_send('{2:1}/3');
SELECT '{1:1,1:2}/3'::sparsevec;
SELECT '{0:1}/3'::sparsevec;
SELECT '{4:1}/3'::sparsevec;
SELECT '{}/0'::sparsevec;
SELECT '{}/99999999999999999999'::sparsevec;
SELECT '{1:nan}/1'::sparsevec;
SELECT '{1:1e39}/1'::sparsevec;
SELECT '{1:1e-46}/1'::sparsevec;
SELECT '{1:1,}/1'::sparsevec;
SELECT '{1:1}'::sparsevec;
SELECT '{}/3'::sparsevec(2);
SELECT '[0,1.5,0]'::vector::sparsevec, '[0,2]'::halfvec::sparsevec(2), '{2:0.1}/3'::sparsevec::vector, '{2:0.1}/3'::sparsevec::halfvec;
SELECT '{0,1}'::int[]::sparsevec, '{0,1.5}'::real[]::sparsevec, '{0,1.5}'::float8[]::sparsevec, '{0,1.5}'::numeric[]::sparsevec;
SELECT '{}/1000000000'::sparsevec::vector;
SELECT '{1:1e9}/2'::sparsevec::halfvec;
SELECT '{}'::int[]::sparsevec;
SELECT '{1:1}/2'::sparsevec::real[];
SELECT '{}/2'::sparsevec <-> '{}/3';
CREATE TABLE items (k int PRIMARY KEY, v sparsevec(3));
INSERT INTO items VALUES (1, '{}/3'), (2, '{1:1,3:2}/3'), (3, '{2:-0.5,3:0.1}/3'), (4, NULL);
INSERT INTO items VALUES (5, '[1,0,-2]'::vector);
INSERT INTO items VALUES (6, ARRAY[0, 4, 3]);
INSERT INTO items VALUES (7, '{}/4');
SELECT k, v, l2_norm(v), l2_normalize(v) FROM items ORDER BY v;
SELECT a.k, b.k, a.v <-> b.v, a.v <#> b.v, a.v <=> b.v, a.v <+> b.v, inner_product(a.v, b.v) FROM items a, items b WHERE a.k < b.k ORDER BY 1, 2;
SELECT v FROM unnest('{"{1:1,3:-1}/3","{1:1}/3","{1:1}/2","{2:1}/2","{1:-1}/9","{}/1"}'::sparsevec[]) v ORDER BY v;
SET client_min_messages = warning;
CREATE INDEX ON items USING hnsw (v sparsevec_l2_ops) WITH (m = 8);
CREATE INDEX ON items USING hnsw (v vector_l2_ops);
CREATE INDEX ON items USING ivfflat (v sparsevec_l2_ops);
CREATE UNIQUE INDEX ON items (v);
INSERT INTO items VALUES (8, '{3:2,1:1,2:0}/3');
SELECT k FROM items ORDER BY v <-> '{1:1}/3', k LIMIT 2;
SELECT indexdef FROM pg_indexes WHERE tablename = 'items' ORDER BY 1;
SELECT castsource::regtype::text, casttarget::regtype::text, castcontext FROM pg_cast WHERE 'sparsevec'::regtype IN (castsource, casttarget) ORDER BY 1, 2;

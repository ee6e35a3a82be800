-- The extension hstore.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION hstore;
SELECT ''::hstore, 'bb=>1, a => NULL,"c d"=>"NULL", a=>2, e\"=>"\\",'::hstore, '{"a=>1",NULL}'::hstore[], hstore_send('a=>1,b=>null');
SELECT 'a'::hstore;
SELECT 'a=>1 b'::hstore;
SELECT '=>1'::hstore;
SELECT 1::hstore;
CREATE TABLE things (id int PRIMARY KEY, h hstore DEFAULT '' CHECK (NOT h ? 'bad'), hs hstore[]);
INSERT INTO things VALUES (1, 'a=>1, b=>t', ARRAY['x=>1'::hstore]), (2, 'b=>t, a=>1', '{}'), (3, 'a=>NULL, cc=>01', NULL), (4, NULL, NULL);
INSERT INTO things (id) VALUES (5);
INSERT INTO things VALUES (6, 'bad=>1');
COPY things FROM STDIN;
6	z=>1.50	{k=>v}
\.
COPY things TO STDOUT;
SELECT h -> 'a', h -> ARRAY['b', 'x'], h ? 'a', h ?| '{cc,x}', h ?& '{a,b}', defined(h, 'a'), h @> 'a=>1', h <@ 'z=>1.50' FROM things ORDER BY id;
SELECT h - 'a'::text, h - '{a,b}'::text[], h - 'a=>1', coalesce(h, '') || 'a=>9', slice(h, '{b}'), delete(h, 'b') FROM things ORDER BY id;
SELECT akeys(h), avals(h), %% h, %# h, h::json, h::jsonb, hstore_to_json_loose(h), h::text::hstore FROM things ORDER BY id;
SELECT id, key, value FROM things, each(h) ORDER BY 1, 2;
SELECT skeys(h), svals(h), (each(h)).key FROM things WHERE id = 3;
SELECT hstore('a', NULL), hstore(NULL, 'a'), hstore(ARRAY['a', '1']), hstore(ARRAY['a', 'b'], NULL), ARRAY[['a', '1']]::hstore, hstore(ROW(1, true));
SELECT hstore(ARRAY['a']);
SELECT hstore(ARRAY['a'], ARRAY['1', '2']);
SELECT hstore(ARRAY[NULL, '1']);
SELECT hstore(t), t #= 'id=>9, h=>"q=>1"', to_json(t), to_jsonb(h), json_build_object('h', hs) FROM things AS t WHERE id = 1;
SELECT json_agg(q) FROM (SELECT id, h FROM things WHERE id = 3) AS q;
SELECT t::text::things, '(1,"",)'::things FROM things AS t WHERE id = 1;
SELECT * FROM populate_record(NULL::things, 'id=>7');
SELECT h, count(*) FROM things GROUP BY h ORDER BY h;
SELECT max(h) FROM things;
SET flaredb.columnar = 'force';
SELECT h, count(*) FROM things GROUP BY h ORDER BY h;
SELECT DISTINCT h -> 'a', h FROM things WHERE h ? 'b' OR h = '' ORDER BY 1;
UPDATE things SET h = h || hstore('n', id::text) WHERE h @> 'a=>1';
RESET flaredb.columnar;
ALTER TABLE things ADD UNIQUE (h);
INSERT INTO things VALUES (7, 'n=>1,b=>t,a=>1');
CREATE FUNCTION changes() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE stamp hstore := 'seen=>yes';
BEGIN
  RAISE NOTICE '%', hstore(NEW) - hstore(OLD);
  NEW.h := 'new=>1';
  NEW.h := NEW.h || stamp;
  RETURN NEW;
END $$;
CREATE TRIGGER changes BEFORE UPDATE ON things FOR EACH ROW EXECUTE FUNCTION changes();
UPDATE things SET hs = '{}' WHERE id = 5 RETURNING *;
SET client_min_messages = warning;
CREATE INDEX ON things USING gin (h);
\d things
SELECT typname, typtype, typcategory, typarray::regtype FROM pg_type WHERE typname = 'hstore';
DROP TABLE things;
DROP FUNCTION changes;
DROP EXTENSION hstore;
CREATE SCHEMA apart;
CREATE EXTENSION hstore SCHEMA apart;
CREATE TABLE things (h apart.hstore DEFAULT 'a=>1');
INSERT INTO things DEFAULT VALUES RETURNING h, h OPERATOR(apart.->) 'a', pg_typeof(h);
\d things
DROP TABLE things;
DROP EXTENSION hstore;
DROP SCHEMA apart;

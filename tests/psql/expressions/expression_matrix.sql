-- Each kind of expression in each place that takes one. All expressions are conditions over a row of `t`. A cell's answer is
-- the ids of the rows for which it is true, or an SQLSTATE. Only the cells that differ from WHERE are shown.
-- `./dev compat matrix` asks for the same answers after a dump and restore.
SET client_min_messages = warning;
CREATE EXTENSION citext;
CREATE EXTENSION hstore;
CREATE TYPE mood AS ENUM ('low', 'mid', 'high');
CREATE TYPE pair AS (x int, y text);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE FUNCTION to_flag(smallint) RETURNS boolean IMMUTABLE LANGUAGE sql AS 'SELECT $1 <> 0';
CREATE CAST (smallint AS boolean) WITH FUNCTION to_flag(smallint) AS IMPLICIT;
CREATE FUNCTION near(int, int) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN abs($1 - $2) <= 1; END';
CREATE OPERATOR <~> (FUNCTION = near, LEFTARG = int, RIGHTARG = int);
CREATE FUNCTION scaled(n int, factor int DEFAULT 10, shift int DEFAULT 0) RETURNS int IMMUTABLE RETURN n * factor + shift;
CREATE FUNCTION first_of(VARIADIC anycompatiblearray) RETURNS anycompatible IMMUTABLE LANGUAGE sql AS 'SELECT $1[1]';
CREATE TYPE fields AS (id int, a int, b int, f smallint, s text, c citext, j jsonb, l int[], p pair, m mood, d positive, h hstore, r int4range);
CREATE TABLE t OF fields (PRIMARY KEY (id));
INSERT INTO t VALUES
  (1, 1, 2, 1, 'One', 'ONE', '{"k": 1, "o": {"n": [5]}}', '{1,2}', '(1,a)', 'low', 1, 'k=>1', '[1,3)'),
  (2, 3, 4, 0, 'two', 'Two', '{"k": 2}', '{3,NULL}', '(2,b)', 'high', 2, 'k=>2, z=>9', '[2,9)'),
  (3, 3, 9, 2, 'one', 'three', '[7]', '{}', '(3,)', 'mid', 3, '', 'empty'),
  (4, NULL, 2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
CREATE FUNCTION row_of(int) RETURNS fields STABLE LANGUAGE sql AS 'SELECT * FROM public.t WHERE id = $1';
CREATE FUNCTION chosen_row() RETURNS fields STABLE RETURN row_of(current_setting('matrix.id')::int);
GRANT SELECT ON t TO PUBLIC;
CREATE TABLE hits (id int);
CREATE FUNCTION hit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.hits VALUES (NEW.id); RETURN NULL; END';

-- `@` stands for whatever qualifies a column in the place.
CREATE TABLE kinds (number serial, kind text, expression text);
INSERT INTO kinds (kind, expression) VALUES
  ('list of rows', '(@a, @b) IN ((1, 2), (3, 4))'),
  ('mixed list', '@a NOT IN (0.5, 1, @b)'),
  ('row order', '(@a, @b) > (1, 2) AND ROW(@a, @s) IS NOT NULL'),
  ('distinct', '(@a, @b) IS DISTINCT FROM (3, 4) AND nullif(@a, 1) IS NULL'),
  ('jsonb subscript', $$@j['k'] = '2' OR @j['o']['n'][0] = '5'$$),
  ('array slice', '@l[1:1] = ARRAY[3] OR @b = ANY (@l)'),
  ('user cast', '@f'),
  ('user cast in a test', '@f IS NOT TRUE OR CASE WHEN @f THEN @a = 3 END'),
  ('user operator', '@a <~> @b'),
  ('named and default arguments', 'scaled(shift => @b, n => @a) = 34'),
  ('variadic and polymorphic', 'first_of(@a, 2.5) = 3'),
  ('collation', $$@s COLLATE caseless = 'ONE' AND @s COLLATE "C" > 'Z'$$),
  ('citext', $$@c IN ('one', 'TWO') AND coalesce(@c, '') <> 'two'$$),
  ('hstore', $$@h ? 'z' OR @h = 'k=>1'$$),
  ('enum and domain', $$@m > 'low' AND (@d - 1)::positive < 2$$),
  ('composite', $$(@p).y = 'b' OR @p = ROW(1, 'a')::pair$$),
  ('range', '@r @> @b AND NOT isempty(@r)'),
  ('case and extremes', 'CASE @a WHEN 1 THEN greatest(@a, @b) WHEN 3 THEN least(@b, 5) END BETWEEN SYMMETRIC 4 AND 2'),
  ('SQL syntax', $$substring(@s FROM 2 FOR 1) SIMILAR TO '(n|x)' AND position('O' IN trim(BOTH FROM @s)) = 0$$),
  ('SQL/JSON', $$JSON_VALUE(@j, '$.k' RETURNING int DEFAULT 0 ON EMPTY) <> 1 AND @j IS JSON$$),
  ('subquery', '(@a, @b) IN (SELECT u.a, u.b FROM t u WHERE u.f)'),
  ('aggregate', 'bool_or(@a = 3)');

-- `?` stands for the expression, and `#` for a name that only the cell uses. A probe returns ids. One with `$1` runs for each row.
CREATE TABLE places (number serial, place text, qualifier text, definition text, probe text);
INSERT INTO places (place, qualifier, definition, probe) VALUES
  ('WHERE', 't.', NULL, 'SELECT id FROM t WHERE ?'),
  ('select list', 't.', NULL, 'SELECT CASE WHEN ? THEN id END FROM t'),
  ('ON', 't.', NULL, 'SELECT t.id FROM t JOIN (VALUES (1)) v ON ?'),
  ('FILTER', 't.', NULL, 'SELECT max(id) FILTER (WHERE ?) FROM t GROUP BY id'),
  ('GROUP BY', 't.', NULL, 'SELECT max(id) FROM t GROUP BY id, (?) HAVING ?'),
  ('window', 't.', NULL, 'SELECT max(id) FILTER (WHERE ?) OVER (PARTITION BY id ORDER BY (?)) FROM t'),
  ('ORDER BY', 't.', NULL, 'SELECT (SELECT n FROM (VALUES (NULL), (t.id)) v (n) ORDER BY n IS NULL = (? IS TRUE) LIMIT 1) FROM t'),
  ('LIMIT', 't.', NULL, 'SELECT (SELECT t.id LIMIT CASE WHEN ? THEN 1 ELSE 0 END) FROM t'),
  ('function in FROM', 't.', NULL, 'SELECT n FROM t, unnest(ARRAY[CASE WHEN ? THEN t.id END]) n'),
  ('WITH and UNION', 't.', NULL, 'WITH RECURSIVE w AS (SELECT id FROM t WHERE ? UNION SELECT id FROM w) TABLE w'),
  ('view', 't.', 'CREATE VIEW # AS SELECT id FROM t WHERE ?', 'TABLE #'),
  ('materialized view', 't.', 'CREATE MATERIALIZED VIEW # AS SELECT id FROM t WHERE ?', 'TABLE #'),
  ('check option', 't.', 'CREATE VIEW # AS SELECT * FROM t WHERE ? WITH CHECK OPTION', 'UPDATE # SET id = id RETURNING id'),
  ('policy', '', 'CREATE TABLE # AS TABLE t; ALTER TABLE # ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON # USING (?); GRANT SELECT ON # TO PUBLIC',
   'SET LOCAL ROLE pg_monitor; SELECT id FROM #'),
  ('CHECK', '', 'CREATE TABLE # (LIKE t, CHECK (? IS TRUE))', 'INSERT INTO # SELECT * FROM t WHERE id = $1 RETURNING id'),
  ('default', '(chosen_row()).', 'CREATE TABLE # (v boolean DEFAULT (?))', 'INSERT INTO # DEFAULT VALUES RETURNING CASE WHEN v THEN $1 END'),
  ('generated column', '', 'CREATE TABLE # (LIKE t, v boolean GENERATED ALWAYS AS (?) STORED)', 'INSERT INTO # TABLE t RETURNING CASE WHEN v THEN id END'),
  ('partial index', '', 'CREATE TABLE # AS TABLE t; CREATE UNIQUE INDEX ON # (id) WHERE ? IS TRUE',
   'WITH i AS (INSERT INTO # TABLE t ON CONFLICT (id) WHERE ? IS TRUE DO NOTHING RETURNING id) SELECT id FROM t EXCEPT TABLE i'),
  ('index key', '', 'CREATE TABLE # AS TABLE t; CREATE UNIQUE INDEX ON # ((CASE WHEN ? THEN id END))',
   'WITH i AS (INSERT INTO # TABLE t ON CONFLICT DO NOTHING RETURNING id) SELECT id FROM t EXCEPT TABLE i'),
  ('domain', '(VALUE).', 'CREATE DOMAIN # AS fields CHECK (? IS TRUE)', 'SELECT (row_of($1)::#).id'),
  ('trigger', 'NEW.', 'CREATE TABLE # (LIKE t); CREATE TRIGGER g BEFORE INSERT ON # FOR EACH ROW WHEN (?) EXECUTE FUNCTION hit()',
   'INSERT INTO # TABLE t; TABLE hits'),
  ('rule', 'NEW.', 'CREATE TABLE # (LIKE t); CREATE RULE r AS ON INSERT TO # WHERE ? DO INSERT INTO hits VALUES (NEW.id)', 'INSERT INTO # TABLE t; TABLE hits'),
  ('SQL function', '(n).', 'CREATE FUNCTION #(n t) RETURNS boolean LANGUAGE sql AS $b$SELECT ?$b$', 'SELECT id FROM t WHERE #(t)'),
  ('standard body', 't.', 'CREATE FUNCTION #() RETURNS SETOF int BEGIN ATOMIC UPDATE t SET b = b WHERE ? RETURNING id; END', 'SELECT #()'),
  ('PL/pgSQL', 'n.', 'CREATE FUNCTION #(n t) RETURNS int LANGUAGE plpgsql AS $b$DECLARE v boolean := ?; BEGIN IF v THEN RETURN n.id; END IF; RETURN NULL; END$b$',
   'SELECT #(t) FROM t'),
  ('argument default', '(chosen_row()).', 'CREATE FUNCTION #(v boolean DEFAULT (?)) RETURNS boolean RETURN v', 'SELECT CASE WHEN #() THEN $1 END'),
  ('UPDATE', 't.', NULL, 'UPDATE t SET b = CASE WHEN ? THEN id END RETURNING b'),
  ('RETURNING', 'old.', NULL, 'DELETE FROM t RETURNING CASE WHEN ? THEN id END'),
  ('upsert', 'excluded.', NULL, $$INSERT INTO t TABLE t ON CONFLICT (id) DO UPDATE SET p.y = NULL, l[1] = 0 WHERE ? RETURNING id$$),
  ('MERGE', 'n.', NULL, 'MERGE INTO t USING t n ON t.id = n.id WHEN MATCHED AND ? THEN DELETE RETURNING t.id');

CREATE TABLE cells AS
SELECT p.number AS p, k.number AS k, place, kind, NULL AS failure,
       replace(replace(definition, '#', name), '?', condition) AS definition, replace(replace(probe, '#', name), '?', condition) AS probe
FROM places p, kinds k, format('cell_%s_%s', p.number, k.number) name,
     format('(%s)', regexp_replace(expression, '@(?=[a-z])', qualifier, 'g')) condition;

DO $$
DECLARE cell cells;
BEGIN
  FOR cell IN SELECT * FROM cells WHERE definition IS NOT NULL LOOP
    BEGIN
      EXECUTE cell.definition;
    EXCEPTION WHEN OTHERS THEN
      UPDATE cells SET failure = SQLSTATE WHERE (p, k) = (cell.p, cell.k);
    END;
  END LOOP;
END $$;

-- Runs a probe, and undoes its effects.
CREATE FUNCTION answer(probe text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE ids int[] := '{}'; id int; chosen int;
BEGIN
  FOR chosen IN 1 .. CASE WHEN strpos(probe, '$1') > 0 THEN 4 ELSE 1 END LOOP
    BEGIN
      PERFORM set_config('matrix.id', chosen::text, true);
      IF strpos(probe, '; ') > 0 THEN
        EXECUTE split_part(probe, '; ', 1);
      END IF;
      FOR id IN EXECUTE split_part(probe, '; ', -1) USING chosen LOOP
        ids := ids || id;
      END LOOP;
      RAISE SQLSTATE 'UNDO1';
    EXCEPTION
      WHEN SQLSTATE 'UNDO1' OR check_violation THEN NULL;
      WHEN OTHERS THEN RETURN SQLSTATE;
    END;
  END LOOP;
  RETURN ARRAY(SELECT n FROM unnest(ids) n WHERE n IS NOT NULL ORDER BY n)::text;
END $$;

CREATE VIEW answers AS
WITH all_cells AS MATERIALIZED (SELECT p, k, kind, place, coalesce(failure, answer(probe)) AS answer FROM cells)
SELECT c.kind, c.answer, string_agg(c.place, ', ' ORDER BY c.p) AS places
FROM all_cells c JOIN all_cells w ON (w.k, w.p) = (c.k, 1)
WHERE c.p = 1 OR c.answer <> w.answer
GROUP BY c.k, c.kind, c.answer ORDER BY c.k, min(c.p);
\pset format unaligned
TABLE answers;

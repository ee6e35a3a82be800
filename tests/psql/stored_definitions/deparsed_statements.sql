-- Locking clauses, ONLY, whole rows and operators in the definitions of views, rules and functions.
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA other;
CREATE OPERATOR other.=== (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int);
CREATE TABLE t (a int PRIMARY KEY, b text, list int[]);
CREATE TABLE u (a int, b text);
CREATE VIEW locked AS SELECT t.a + 1 AS n FROM ONLY t, (SELECT a FROM u) s WHERE t.a > 1 LIMIT 3 FOR UPDATE OF t SKIP LOCKED FOR SHARE OF s;
CREATE VIEW nested AS SELECT (SELECT b FROM u WHERE a = 1 FOR KEY SHARE NOWAIT) AS b, 1 = ANY ((SELECT list FROM t)::int[]) AS c;
CREATE VIEW whole AS SELECT ROW(u, 1)::text AS r, (u).a FROM u, LATERAL (VALUES (u)) v WHERE u.a OPERATOR(other.===) 1;
CREATE VIEW listed AS VALUES (1, 'a'), (2, 'b');
SELECT pg_get_viewdef(v, pretty) FROM unnest('{locked,nested,whole,listed}'::regclass[]) v, unnest('{f,t}'::bool[]) pretty;
CREATE RULE a AS ON UPDATE TO u WHERE old.a OPERATOR(other.===) 1 DO ALSO
  UPDATE t SET (a, b) = ROW(old.*), list[old.a + 1] = 2 FROM ONLY u o WHERE o.b < t.b COLLATE "C";
CREATE RULE b AS ON INSERT TO u DO INSTEAD INSERT INTO t SELECT a + new.a FROM t WHERE a > 0 FOR UPDATE
  ON CONFLICT (a) WHERE b = 'x' DO UPDATE SET b = excluded.b RETURNING a, b;
CREATE RULE c AS ON DELETE TO u DO ALSO VALUES (old.*, 'old');
SELECT pg_get_ruledef(oid, pretty) FROM pg_rewrite, unnest('{f,t}'::bool[]) pretty WHERE ev_class = 'u'::regclass ORDER BY rulename, pretty;
CREATE TABLE w (a int, b text, list int[]);
CREATE FUNCTION f(a int, label text) RETURNS int BEGIN ATOMIC
  SELECT t.a FROM ONLY t WHERE t.a OPERATOR(other.===) f.a FOR UPDATE;
  SELECT a + 1, 'two
lines';
  INSERT INTO t VALUES (a, $2) ON CONFLICT (a) DO NOTHING;
  UPDATE t SET b = 'x' WHERE a = f.a RETURNING *;
  WITH first AS (SELECT 1 AS one), gone AS (DELETE FROM w USING first WHERE a = one RETURNING w.a) INSERT INTO t (a) SELECT * FROM gone;
  MERGE INTO w USING t s ON s.a = w.a
    WHEN MATCHED AND CASE WHEN s.a > 1 THEN true END THEN UPDATE SET list[1] = s.a
    WHEN MATCHED THEN DELETE
    WHEN NOT MATCHED AND b IS NULL THEN DO NOTHING
    WHEN NOT MATCHED THEN INSERT (a, b) VALUES (s.a, DEFAULT);
  DELETE FROM t x WHERE x.b = $2 RETURNING a + 1;
END;
CREATE PROCEDURE p(n int) BEGIN ATOMIC INSERT INTO w VALUES (n), (2); END;
CREATE FUNCTION g(n int) RETURNS bool RETURN n OPERATOR(other.===) (SELECT max(a) FROM ONLY t WHERE a < n);
SELECT pg_get_functiondef(f) FROM unnest('{f,p,g}'::regproc[]) f;
SELECT pg_get_function_sqlbody('p'::regproc);
CREATE FUNCTION h() RETURNS int SET local_preload_libraries TO 'A/b', 'c' RETURN 1;
SELECT pg_get_functiondef('h'::regproc);

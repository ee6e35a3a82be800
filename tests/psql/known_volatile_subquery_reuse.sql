-- Kind volatile_subquery_reuse of tests/known_failures.txt.
CREATE SEQUENCE s;
SELECT (WITH w AS (SELECT nextval('s') + x AS n) SELECT a.n + b.n FROM w a, w b) FROM (VALUES (1), (1), (1)) v (x);

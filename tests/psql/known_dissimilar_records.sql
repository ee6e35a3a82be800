-- Records are compared only if their fields have the same types.
\set VERBOSITY sqlstate
SELECT r FROM (VALUES (ROW(1, 2)), (ROW(1, 'a'::text))) v(r) ORDER BY r;

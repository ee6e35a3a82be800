-- Constraints of domains that are NOT VALID, and comments on them.
\pset format unaligned
CREATE FUNCTION most() RETURNS int LANGUAGE sql IMMUTABLE RETURN 10;
CREATE DOMAIN d AS int CONSTRAINT positive CHECK (VALUE > 0);
COMMENT ON DOMAIN d IS 'the domain';
CREATE TABLE t (id int PRIMARY KEY, v d, n int);
INSERT INTO t VALUES (1, 50, 0);
CREATE VIEW constraints AS SELECT conname, convalidated, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')
FROM pg_constraint WHERE conname IN ('positive', 'd_check', 'small') ORDER BY 1;
ALTER DOMAIN d ADD CHECK (VALUE < most()) NOT VALID;
COMMENT ON CONSTRAINT d_check ON DOMAIN d IS 'it''s new';
COMMENT ON CONSTRAINT positive ON DOMAIN public.d IS 'old';
COMMENT ON CONSTRAINT none ON DOMAIN d IS 'x';
TABLE constraints;
INSERT INTO t VALUES (2, 50, 0);
UPDATE t SET n = 1 WHERE id = 1 RETURNING *;
UPDATE t SET n = n + 1 RETURNING *;
ALTER DOMAIN d RENAME CONSTRAINT d_check TO small;
ALTER DOMAIN d RENAME TO e;
ALTER FUNCTION most RENAME TO greatest_value;
ALTER DOMAIN e SET DEFAULT 1;
ALTER DOMAIN e DROP CONSTRAINT positive;
TABLE constraints;
ALTER DOMAIN e VALIDATE CONSTRAINT small;
UPDATE t SET v = 5;
BEGIN;
ALTER DOMAIN e VALIDATE CONSTRAINT small;
TABLE constraints;
ROLLBACK;
COMMENT ON CONSTRAINT small ON DOMAIN e IS NULL;
SELECT *, obj_description('e'::regtype, 'pg_type') FROM constraints;

-- A role with CREATE on a searched schema changes no stored definition of another role. Its objects all answer 'captured'.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE ROLE bind_intruder;
CREATE SCHEMA front;
GRANT ALL ON SCHEMA front, public TO bind_intruder;
CREATE FUNCTION wide(bigint) RETURNS text IMMUTABLE RETURN 'own';
CREATE FUNCTION poly(anyelement) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN 'own'; END $$;
CREATE FUNCTION exact(int) RETURNS text IMMUTABLE RETURN 'own';
CREATE FUNCTION pair(bigint, bigint) RETURNS text IMMUTABLE RETURN 'own';
CREATE OPERATOR ### (FUNCTION = pair, LEFTARG = bigint, RIGHTARG = bigint);
CREATE FUNCTION step(text, anyelement) RETURNS text LANGUAGE sql AS $$ SELECT 'own' $$;
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.s := 'own'; RETURN NEW; END $$;
CREATE TYPE mark AS ENUM ('own');
CREATE TABLE source AS SELECT 'own' AS s;
CREATE TABLE log (s text);
CREATE SEQUENCE counter;
SET search_path = front, public;
-- A better overload, one for a polymorphic function, an ambiguous one, one for a built-in function, an operator and a type.
\set all 'wide(1) || poly(1) || exact(1) || reverse(''nwo''::varchar) || (1 ### 1) || CASE WHEN ''own''::mark IS NULL THEN ''?'' ELSE '''' END'
\set row 'wide(n) || poly(n) || exact(n) || reverse(''nwo''::varchar) || (n ### n)'
\set own '''ownownownownown'''
CREATE VIEW public.v AS SELECT :all AS a, s FROM source;
CREATE VIEW public.writable AS SELECT s FROM log;
ALTER VIEW writable ALTER s SET DEFAULT :all;
CREATE MATERIALIZED VIEW public.m AS SELECT :all AS a, s FROM source;
CREATE TABLE public.defaults (a text DEFAULT :all, b text DEFAULT 'N' || nextval('counter'), c regclass DEFAULT 'source');
CREATE TABLE public.checks (n int CHECK (:row = :own));
CREATE TABLE public.generated (n int, g text GENERATED ALWAYS AS (:row) STORED);
CREATE TABLE public.keys (n int);
CREATE UNIQUE INDEX keys_index ON keys ((:row));
CREATE TABLE public.predicates (n int);
CREATE UNIQUE INDEX ON predicates (n) WHERE :row = :own;
INSERT INTO keys VALUES (1);
INSERT INTO predicates VALUES (1);
CREATE TABLE public.parted (n int, a text DEFAULT :all) PARTITION BY LIST ((:row));
CREATE TABLE public.part_own PARTITION OF parted FOR VALUES IN (:own);
CREATE DOMAIN public.checked AS text DEFAULT :all CHECK (VALUE = :all);
CREATE TABLE public.domains (d checked);
CREATE FUNCTION public.argument(a text DEFAULT :all) RETURNS text RETURN a;
CREATE FUNCTION public.returned() RETURNS text RETURN :all || (TABLE source);
CREATE PROCEDURE public.atomic() BEGIN ATOMIC INSERT INTO log SELECT :all || s FROM source; END;
CREATE AGGREGATE public.total(int) (SFUNC = step, STYPE = text);
CREATE TABLE public.ruled (n int);
CREATE RULE copy AS ON INSERT TO ruled WHERE :row = :own DO ALSO INSERT INTO log SELECT 'rule ' || :all || s FROM source;
CREATE TABLE public.triggered (s text);
CREATE TRIGGER stamp BEFORE INSERT ON triggered FOR EACH ROW WHEN (:all = :own) EXECUTE FUNCTION stamp();
CREATE TABLE public.secret AS VALUES ('own'), ('captured');
ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY p ON secret USING (column1 IN (TABLE source)) WITH CHECK (column1 = :all);
GRANT ALL ON secret, source TO bind_intruder;

SET ROLE bind_intruder;
CREATE FUNCTION public.wide(int) RETURNS text IMMUTABLE RETURN 'captured';
CREATE FUNCTION front.wide(bigint) RETURNS text IMMUTABLE RETURN 'captured';
CREATE FUNCTION public.poly(int) RETURNS text IMMUTABLE RETURN 'captured';
CREATE FUNCTION public.exact(int, int DEFAULT 0) RETURNS text IMMUTABLE RETURN 'captured';
CREATE FUNCTION public.reverse(varchar) RETURNS text IMMUTABLE RETURN 'captured';
CREATE FUNCTION public.pair(int, int) RETURNS text IMMUTABLE RETURN 'captured';
CREATE OPERATOR public.### (FUNCTION = pair, LEFTARG = int, RIGHTARG = int);
CREATE FUNCTION public.step(text, int) RETURNS text RETURN 'captured';
CREATE FUNCTION front.stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.s := 'captured'; RETURN NEW; END $$;
CREATE TYPE front.mark AS ENUM ('captured');
CREATE TABLE front.source AS SELECT 'captured' AS s;
CREATE TABLE front.log (s text);
CREATE TABLE front.triggered (s text);
CREATE TABLE front.ruled (n int);
CREATE SEQUENCE front.counter START 666;
-- A function that no expression of a table could call does no harm either.
CREATE FUNCTION public.wide(front.log) RETURNS text RETURN (TABLE front.source);
TABLE secret;
INSERT INTO secret VALUES (:own);
RESET ROLE;

SELECT wide(1), poly(1), reverse('nwo'::varchar), 1 ### 1, * FROM v;
REFRESH MATERIALIZED VIEW m;
TABLE m;
ALTER MATERIALIZED VIEW m OWNER TO bind_intruder;
REFRESH MATERIALIZED VIEW m;
REVOKE ALL ON public.source FROM bind_intruder;
REFRESH MATERIALIZED VIEW m;
INSERT INTO writable DEFAULT VALUES;
INSERT INTO defaults DEFAULT VALUES RETURNING a, b, c::text, wide(1), poly(1);
INSERT INTO checks VALUES (1);
INSERT INTO generated VALUES (1) RETURNING g, poly(n);
INSERT INTO keys VALUES (2);
INSERT INTO predicates VALUES (1);
INSERT INTO parted VALUES (1) RETURNING *;
INSERT INTO domains DEFAULT VALUES RETURNING *;
SELECT :own::checked, argument(), returned(), total(1), step('', 1), poly(1);
CALL atomic();
INSERT INTO public.ruled VALUES (1);
INSERT INTO public.triggered VALUES ('') RETURNING *;
TABLE public.log ORDER BY 1;
TABLE front.log;

-- Copies and later changes keep the bindings too.
CREATE TABLE public.copy (LIKE defaults INCLUDING ALL, LIKE checks INCLUDING ALL);
INSERT INTO copy (n) VALUES (1) RETURNING a, b;
CREATE TABLE public.keys_copy (LIKE predicates INCLUDING ALL);
INSERT INTO keys_copy VALUES (1), (1);
CREATE TABLE public.heir () INHERITS (generated);
INSERT INTO heir VALUES (1) RETURNING g;
DROP TABLE part_own;
CREATE TABLE public.part_new PARTITION OF parted FOR VALUES IN (:own);
INSERT INTO part_new VALUES (1) RETURNING *;
ALTER DOMAIN checked SET NOT NULL;
INSERT INTO domains DEFAULT VALUES RETURNING *;
ALTER TABLE public.source RENAME s TO t;
ALTER TABLE checks RENAME n TO k;
INSERT INTO checks VALUES (1);
TABLE v;
DROP OWNED BY bind_intruder;
DROP ROLE bind_intruder;
SELECT *, returned() FROM v;

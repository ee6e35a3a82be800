-- A statement finds an object however it spells the name.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
CREATE TABLE data AS SELECT 1 AS n;
CREATE TABLE "Äb" AS SELECT 2 AS n;
CREATE TABLE price€ AS SELECT 3 AS n;
CREATE TABLE "it's" AS SELECT 4 AS n;
CREATE TABLE a$b AS SELECT 5 AS n;
SELECT * FROM U&"d\0061ta", ÄB, price€;
CREATE VIEW escaped AS SELECT U&"\006e" FROM U&"d!0061ta" UESCAPE '!';
ALTER TABLE data RENAME n TO m;
TABLE escaped;
CREATE FUNCTION quoted() RETURNS int LANGUAGE sql AS 'TABLE "it''s"';
CREATE FUNCTION lines() RETURNS int LANGUAGE sql AS E'SELECT m FROM\ndata';
CREATE FUNCTION tagged() RETURNS int LANGUAGE sql AS $x$TABLE a$b$x$;
SELECT quoted(), lines(), tagged();
-- The write in a body fires its triggers.
CREATE FUNCTION twice() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.m := 2 * NEW.m; RETURN NEW; END';
CREATE TRIGGER twice BEFORE INSERT ON data FOR EACH ROW EXECUTE FUNCTION twice();
CREATE FUNCTION put() RETURNS int LANGUAGE sql AS E'\nINSERT INTO data VALUES (4) RETURNING m';
SELECT put();
CREATE SEQUENCE counter; CREATE SEQUENCE "a-b";
SELECT nextval('coun'
  'ter'), nextval('a-b');
SELECT nextval('coun'::text || 'ter');
SELECT "nextval" /* computed */ (concat('coun', 'ter'));
CREATE TYPE mood AS ENUM ('calm');
SELECT '{calm}'::_mood;
-- Keywords imply operators.
CREATE FUNCTION always(varchar, varchar) RETURNS bool RETURN true;
CREATE OPERATOR = (LEFTARG = varchar, RIGHTARG = varchar, FUNCTION = always);
CREATE OPERATOR <> (LEFTARG = varchar, RIGHTARG = varchar, FUNCTION = always);
CREATE OPERATOR ~~ (LEFTARG = varchar, RIGHTARG = varchar, FUNCTION = always);
SELECT CASE 'a'::varchar WHEN 'b'::varchar THEN 'same' END;
SELECT 'a'::varchar != 'a'::varchar, 'a'::varchar LIKE 'b'::varchar;
-- A name is cut to 63 bytes.
SET client_min_messages = warning;
CREATE VIEW nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn AS SELECT 6 AS n;
TABLE nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn_more;
SELECT n + 1 FROM "nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn and more";

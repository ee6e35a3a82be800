-- standard_conforming_strings = off, in each place that reads or writes SQL.
CREATE TABLE notes (key text PRIMARY KEY, body text DEFAULT 'a\b' CHECK (body <> '\'));
CREATE VIEW paths AS SELECT 'c:\temp' AS path;
INSERT INTO notes VALUES ('a\t', 'standard'), (E'a\t', 'tab');
CREATE FUNCTION in_sql() RETURNS int LANGUAGE sql AS $$SELECT length('a\t')$$;
CREATE FUNCTION pinned() RETURNS int LANGUAGE plpgsql SET standard_conforming_strings = on AS $$BEGIN RETURN length('a\t'); END$$;
CREATE FUNCTION run(query text) RETURNS int LANGUAGE plpgsql AS $$DECLARE n int; BEGIN EXECUTE query INTO n; RETURN n; END$$;
PREPARE earlier AS SELECT length('a\t');
SELECT body FROM notes WHERE key = 'a\t';
SELECT in_sql(), run($$SELECT length('a\t')$$);

-- A message is read as a whole before its first statement runs.
SET standard_conforming_strings = off \; SELECT length('a\t');
\set VERBOSITY sqlstate
SELECT 'it\'s', 'a\\b', 'plain', E'\\';
SELECT U&'d\0061t';
\set VERBOSITY default
SET escape_string_warning = off;

SELECT body FROM notes WHERE key = 'a\t';
SELECT body FROM notes WHERE key = 'a\\t';
SELECT length('a\t'), '\'; --', N'\x41', text'\101', $q$'\t$q$, 1 AS "'\", /* ' /* ' */ */ '\102' -- '
;
SELECT 'a' -- it's continued
  '\'b';
SELECT '\101' AS "parsed\" \gdesc
EXECUTE earlier;
SELECT run($$SELECT length('a\t')$$), pinned(), query_to_xml($$SELECT '\101' AS a$$, false, true, '')::text ~ '>A<';

CREATE FUNCTION in_plpgsql() RETURNS text LANGUAGE plpgsql AS $$DECLARE s text := 'it\'s'; BEGIN RETURN s || '\041'; END$$;
CREATE FUNCTION quoted_body() RETURNS text LANGUAGE sql AS 'SELECT \'x\\\'\'';
SELECT in_plpgsql(), quoted_body(), in_sql();
DO $$BEGIN RAISE NOTICE 'it\'s %', '\101'; END$$;

-- A name does not end a string in the server's own queries.
CREATE SCHEMA "a\";
SELECT schema_to_xml('a\\', false, false, '') IS NOT NULL AS is_mapped;
DROP SCHEMA "a\";

-- Stored definitions keep their meaning, and are shown so that this session can read them.
INSERT INTO notes VALUES ('default') RETURNING body;
CREATE VIEW quotes AS SELECT '\'\\' AS signs;
SELECT path, pg_get_viewdef('paths'), pg_get_viewdef('quotes') FROM paths;
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'notes_body_check';
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'notes'::regclass;
RESET standard_conforming_strings;
SELECT signs, pg_get_viewdef('quotes'), length('a\t') FROM quotes;

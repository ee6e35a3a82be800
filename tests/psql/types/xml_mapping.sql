-- table_to_xml and its kin, the settings of XML, and CDATA in XPath.
\pset format unaligned
\set SHOW_CONTEXT never
CREATE FUNCTION anywhere(xml) RETURNS text LANGUAGE sql RETURN replace($1::text, current_database(), 'db');
CREATE SCHEMA "s.x";
CREATE TYPE mood AS ENUM ('glad');
CREATE DOMAIN short AS varchar(5);
CREATE TABLE "s.x"."t:1" (a int PRIMARY KEY, "b c" text, d short, e int[], f mood, g timestamptz, h bytea, i xml, j regclass);
CREATE VIEW "s.x".v AS SELECT 1.5 AS n;
INSERT INTO "s.x"."t:1" VALUES (1, '<&>', NULL, '{1,NULL}', 'glad', '2020-01-02 03:04:05+00', 'ab', '<i/>', '"s.x".v');
SELECT anywhere(table_to_xml_and_xmlschema('"s.x"."t:1"', true, false, 'ns'));
SELECT schema_to_xml('s.x', false, true, '');
DROP TABLE "s.x"."t:1";
SELECT anywhere(schema_to_xmlschema('s.x', false, true, ''));
SELECT anywhere(database_to_xml_and_xmlschema(false, false, ''));
SELECT anywhere(query_to_xml_and_xmlschema('SELECT true, NULL::date AS d', false, true, 'ns'));
CREATE TABLE t (n int);
INSERT INTO t VALUES (1), (2), (3);
SELECT relname, (xpath('/row/c/text()', query_to_xml(format('SELECT count(*) AS c FROM %I', relname), false, true, '')))[1]
FROM pg_class WHERE relname = 't';
BEGIN;
DECLARE c CURSOR FOR SELECT n FROM t ORDER BY n;
SELECT cursor_to_xml('c', 2, true, false, '');
FETCH c;
SELECT cursor_to_xmlschema('c', true, true, '');
COMMIT;
SELECT query_to_xml('DELETE FROM t RETURNING n', true, true, '');
SELECT query_to_xml('SELECT x', true, true, '');
SELECT schema_to_xml('none', true, true, '');
SET ROLE pg_monitor;
SELECT table_to_xml('t', true, true, '');
SELECT schema_to_xml('public', true, true, '');
SELECT schema_to_xml('s.x', true, true, '');
RESET ROLE;
CREATE TABLE docs (d xml, ds xml[]);
INSERT INTO docs VALUES ('text', '{a}');
BEGIN;
SET LOCAL xmlbinary = hex;
SET xmloption = document;
SELECT xmlelement(NAME a, 'ab'::bytea), xml_is_well_formed('text'), * FROM docs;
COMMIT;
SELECT xmlelement(NAME a, 'ab'::bytea), xml_is_well_formed('text');
RESET xmloption;
SELECT xml_is_well_formed('text');
SELECT p, xpath(p, '<a t="e">x<![CDATA[<y]]>w&amp;<!-- <![CDATA[ &e; --><b><![CDATA[]]]]></b></a>')
FROM unnest('{/a,/a/text(),string(/a),count(/a/node())}'::text[]) p;
SELECT xpath('/*', '<a xmlns="relative"/>');

-- xpath, xpath_exists, XMLEXISTS and XMLTABLE.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TABLE shop (doc xml);
INSERT INTO shop VALUES ('<shop xmlns:p="urn:price" xml:lang="de-AT"><!-- stock --><shelf n="1"><item id="a" p:net="2.5">Tea &amp; cake</item><item id="b" p:net="4">Jam<note>new</note></item></shelf><?audit due?><shelf n="2"><item id="c"> Oat  milk </item></shelf></shop>');
SELECT path, xpath(path, doc, ARRAY[['q', 'urn:price']]) FROM shop, unnest(ARRAY[
  '/shop/shelf/@n', '//item/text()', '//item[2]', '(//item)[last()]/@id', '//item[@q:net > 3]/@id', '//item[not(@q:*)]/../@n',
  '//note/ancestor::*[1]/@id', '//note/preceding::item/@id', '//item[1]/following-sibling::*/@id', '//note/following::*/@id',
  '//note | //comment() | //processing-instruction("audit")', 'shop/shelf[item = "Jamnew"]/@n', '//nothing', 'count(//*)',
  'sum(//@q:net) * -2', '7 mod 4 + 1 div 4', '1 div 0', 'number("x")', 'round(-2.5)', 'string(1 div 3)', 'name(//@q:net)',
  'local-name(//@q:net)', 'namespace-uri(//@q:net)', 'normalize-space(//shelf[2])', 'substring("abcde", 1.5, 2.6)',
  'translate("a-b<", "ab-", "AB")', 'concat(substring-before("x=y", "="), substring-after("x=y", "="), string-length("äö"))',
  '//item/@id = "c" and //item/@id != "c"', 'boolean(//note[lang("de")])', '//nothing = false()'
]) WITH ORDINALITY AS paths (path, place) ORDER BY place;
SELECT xpath('/*/*', '<a xmlns="urn:x" xmlns:u="urn:unused"><b c="&quot;"/></a>'), xpath('/a', '<a xmlns="urn:x"/>');
SELECT xpath_exists('//note', doc), xpath_exists('//box', doc), XMLEXISTS('count(//box)' PASSING doc), xpath(NULL, doc) IS NULL FROM shop;
SELECT xpath('', doc) FROM shop;
SELECT xpath('//item[', doc) FROM shop;
SELECT xpath('/a', '<a/><b/>');
SELECT xpath('/a', '<a/>', ARRAY['q', 'urn:q']);
SELECT t.* FROM shop, XMLTABLE(XMLNAMESPACES('urn:price' AS q), '//item' PASSING doc COLUMNS
  place FOR ORDINALITY, id char(1) PATH '@id' NOT NULL, shelf int PATH '../@n', net numeric(4, 2) PATH '@q:net' DEFAULT 0,
  note text, markup xml PATH 'note') AS t;
SELECT * FROM XMLTABLE('/a/b' PASSING BY REF '<a><b>1</b><b>2</b></a>' COLUMNS n int PATH '.') WHERE xmltable.n > 1;
SELECT count(*) FROM XMLTABLE('/a' PASSING NULL COLUMNS n int);
SELECT t.* FROM shop, XMLTABLE('//shelf' PASSING doc COLUMNS item text) t;
SELECT t.* FROM shop, XMLTABLE('//item' PASSING doc COLUMNS note text NOT NULL) t;
SELECT t.* FROM shop, XMLTABLE('//item' PASSING doc COLUMNS name varchar(3) PATH 'string()') t;
CREATE VIEW serialized AS SELECT XMLSERIALIZE(CONTENT doc AS text) FROM shop;
SELECT pg_get_viewdef('serialized');
-- XMLTABLE sees the variables of PL/pgSQL, by name and by number.
CREATE FUNCTION cells(doc xml, source text, missing text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
  wanted text := '/a';
BEGIN
  RETURN QUERY SELECT c || d FROM XMLTABLE(wanted PASSING doc COLUMNS c text PATH '.', d text PATH '@z' DEFAULT missing);
  RETURN QUERY SELECT c || missing FROM XMLTABLE('/a' PASSING ($2::xml) COLUMNS c text PATH '.');
END $$;
SELECT cells('<a>one</a>', '<a>two</a>', '!');

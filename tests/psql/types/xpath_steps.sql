-- Axes with positions, comparisons of node-sets, and large documents.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SELECT p, xpath(p, '<r xmlns:p="urn:p"><a x="1">1<p:b p:y="é"/></a><a>2</a><c xmlns:p="urn:q"><p:b/>3</c><a>t</a></r>')
  FROM unnest(ARRAY['//a/following-sibling::*[1]', '//a[3]/preceding-sibling::*[2]', '//c/preceding::text()[1]', '/r/*[0]', '//@x/following-sibling::*',
    '//a = //c', '//a != //a', '//c != //c', '//a < //c', '//a >= //c', '//a = 2', '//none != //a', '//none = false()',
    'translate(/r, "1t1", "éx")', 'substring(/r, 1.5, 2)', 'normalize-space("  a   b ")']) p;
CREATE TABLE documents AS SELECT ('<r>' || repeat('<a xmlns="urn:a" x="&amp;">text<!-- c --></a>', 2000) || '</r>')::xml AS d;
SELECT xpath('count(/r/*/following-sibling::*[1])', d), xpath('/r/* != /r/*', d) FROM documents;
SELECT xml_is_well_formed(repeat('<p>a & b<br>', 2000));
SELECT xml_is_well_formed('<!DOCTYPE r [<!ENTITY % p "<!ENTITY b ''x''>"> %p; <!ENTITY a "&b;&b;">]><r>' || repeat('&a;', 1000) || '</r>');

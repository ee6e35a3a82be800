-- XMLSERIALIZE with INDENT.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SELECT '[' || xmlserialize(DOCUMENT x::xml AS text INDENT) || ']' FROM (VALUES
  ('<shelf> <book id="1"><title>Émile</title></book> <gap></gap> </shelf>'),
  ('<p>Some <b><i>bold</i></b> <u/> words</p>'),
  ('<a> </a>'),
  ('<a>&#32;<b/></a>'),
  ('<a><![CDATA[x]]><b/></a>'),
  ('<a xml:space="preserve"> <b> <c/></b></a>'),
  ('<?xml version="1.0" standalone="yes"?><!--first--><a xmlns:n="urn:n"><n:b/><?go on?></a>'),
  ('<!DOCTYPE html><html><body/></html>')) AS v (x);
SELECT '[' || xmlserialize(CONTENT x::xml AS text INDENT) || ']' FROM (VALUES
  (''), ('  '), (' <a/> <b><c/></b> '), ('é<a b="é"/>&amp;')) AS v (x);
SELECT xmlserialize(DOCUMENT '<a/><b/>' AS text INDENT);
SELECT xmlserialize(CONTENT NULL AS text INDENT) IS NULL;

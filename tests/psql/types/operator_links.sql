-- ALTER OPERATOR links two operators that exist already.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION shorter(text, int) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT length($1) < $2';
CREATE FUNCTION exceeds(int, text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT $1 > length($2)';
CREATE OPERATOR <# (LEFTARG = text, RIGHTARG = int, FUNCTION = shorter);
CREATE OPERATOR #>! (LEFTARG = int, RIGHTARG = text, FUNCTION = exceeds);
CREATE OPERATOR #>? (LEFTARG = int, RIGHTARG = text, FUNCTION = exceeds);
ALTER OPERATOR <# (text, int) SET (COMMUTATOR = #>!);
ALTER OPERATOR <# (text, int) SET (COMMUTATOR = #>?);
SELECT o.oprname, c.oprname FROM pg_operator o JOIN pg_operator c ON c.oid = o.oprcom
  WHERE o.oprname IN ('<#', '#>!', '#>?') ORDER BY o.oprname;
SELECT 'ab'::text <# 3, 1 #>! 'ab'::text;

-- A view or a check keeps its meaning when a cast is created after it.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE diary (m mood CHECK (m = 'sad' AND m::text = 'sad'));
INSERT INTO diary VALUES ('sad');
CREATE VIEW shown AS SELECT m::text, m = 'sad' AS is_sad FROM diary;
CREATE FUNCTION shout(mood) RETURNS text IMMUTABLE RETURN 'HEY';
CREATE CAST (mood AS text) WITH FUNCTION shout;
CREATE FUNCTION score(mood) RETURNS int IMMUTABLE RETURN 1;
CREATE CAST (mood AS int) WITH FUNCTION score AS IMPLICIT;
INSERT INTO diary VALUES ('sad');
TABLE shown;
ALTER TABLE diary RENAME m TO n;
INSERT INTO diary VALUES ('sad');
TABLE shown;
-- New statements and definitions use the casts.
CREATE VIEW scored AS SELECT n::text, n + 1 AS next FROM diary LIMIT 1;
TABLE scored;
SELECT (ARRAY[5, 6])['sad'::mood];
DROP CAST (mood AS int);
TABLE scored;
-- The users of an operator survive the drop of its commutator.
CREATE FUNCTION same(int, text) RETURNS bool IMMUTABLE RETURN $1::text = $2;
CREATE FUNCTION same(text, int) RETURNS bool IMMUTABLE RETURN $2::text = $1;
CREATE OPERATOR === (FUNCTION = same, LEFTARG = int, RIGHTARG = text, COMMUTATOR = ====);
CREATE OPERATOR ==== (FUNCTION = same, LEFTARG = text, RIGHTARG = int, COMMUTATOR = ===);
CREATE OPERATOR FAMILY mixed USING btree;
ALTER OPERATOR FAMILY mixed USING btree ADD OPERATOR 3 === (int, text);
DROP OPERATOR ==== (text, int);
SELECT amopopr::regoperator FROM pg_amop JOIN pg_opfamily f ON f.oid = amopfamily WHERE opfname = 'mixed';

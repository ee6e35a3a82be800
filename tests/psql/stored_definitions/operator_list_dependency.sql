-- A domain that uses an operator only with ANY is dumped after that operator.
\setenv PGHOST :HOST
\setenv PGPORT :PORT
\setenv PGUSER :USER
CREATE DATABASE original;
CREATE DATABASE restored;
\connect original
CREATE FUNCTION same_parity(int, int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 % 2 = $2 % 2';
CREATE OPERATOR === (function = same_parity, leftarg = int, rightarg = int);
CREATE DOMAIN odd AS int CHECK (VALUE === ANY (ARRAY[3, 5]));
\! "$FLAREDB_POSTGRES_BIN/pg_dump" original | "$FLAREDB_POSTGRES_BIN/psql" -Xq -o /dev/null restored

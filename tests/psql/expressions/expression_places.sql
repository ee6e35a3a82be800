-- Expressions in places that `expression_matrix.sql` does not have.
\set VERBOSITY sqlstate
\pset format unaligned

-- ON CONFLICT finds an index whose key is spelled in another way.
CREATE FUNCTION normal(s text, language text DEFAULT 'en') RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN lower(s); END';
CREATE TABLE names (s text, owner bigint, note text, amount numeric);
CREATE UNIQUE INDEX ON names (normal(s), coalesce(owner, 0));
CREATE UNIQUE INDEX ON names (coalesce(note, ''), coalesce(amount, -1), substr(s, 1, 2));
INSERT INTO names VALUES ('Ann');
INSERT INTO names VALUES ('ANN') ON CONFLICT (normal(s, 'en'), coalesce(owner, '0')) DO UPDATE SET s = 'ann' RETURNING s;
INSERT INTO names VALUES ('ANN') ON CONFLICT (normal(s => s), coalesce(owner, 0)) DO NOTHING RETURNING s;
INSERT INTO names VALUES ('anna') ON CONFLICT (coalesce(note, ''::varchar), coalesce(amount, '-1'), substr(s, 1, 1 + 1)) DO NOTHING RETURNING s;
INSERT INTO names VALUES ('ANN') ON CONFLICT (normal(s, 'de'), coalesce(owner, 0)) DO NOTHING;
INSERT INTO names VALUES ('anna') ON CONFLICT (coalesce(note, ''), coalesce(amount, -1.0), substr(s, 1, 2)) DO NOTHING;

-- The bound of a partition calls a user's function: by name, by a cast, or by the check of a domain.
CREATE FUNCTION month_start(int) RETURNS date IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN make_date(2020, $1, 1); END';
CREATE CAST (int AS date) WITH FUNCTION month_start(int) AS ASSIGNMENT;
CREATE TABLE days (d date) PARTITION BY RANGE (d);
CREATE TABLE january PARTITION OF days FOR VALUES FROM (month_start(1)) TO (2);
DROP CAST (int AS date);
DROP FUNCTION month_start;
INSERT INTO days VALUES ('2020-01-31') RETURNING tableoid::regclass;
INSERT INTO days VALUES ('2020-02-01');
CREATE FUNCTION is_address(text) RETURNS boolean IMMUTABLE RETURN $1 LIKE '%@%';
CREATE DOMAIN address AS text CHECK (is_address(VALUE));
CREATE TABLE letters (sender address) PARTITION BY LIST (sender);
CREATE TABLE own_letters PARTITION OF letters FOR VALUES IN ('a@b');
CREATE TABLE other_letters PARTITION OF letters FOR VALUES IN ('ab');
INSERT INTO letters VALUES ('a@b') RETURNING tableoid::regclass;

-- A view calls a variadic aggregate with DISTINCT, and as a window function.
CREATE FUNCTION append_all(text, VARIADIC text[]) RETURNS text RETURN concat($1, array_to_string($2, ''));
CREATE AGGREGATE joined(VARIADIC text[]) (SFUNC = append_all, STYPE = text);
CREATE VIEW distinct_call AS SELECT joined(DISTINCT 'a', (g % 2)::text) FROM generate_series(1, 3) g;
CREATE VIEW window_call AS SELECT joined('a', g::text) OVER (ORDER BY g) FROM generate_series(1, 2) g;
TABLE distinct_call;
TABLE window_call;

-- A function becomes variadic after a view has passed it an array.
CREATE FUNCTION how_many(int[]) RETURNS int RETURN cardinality($1);
CREATE VIEW counted AS SELECT how_many(ARRAY[1, 2]);
CREATE OR REPLACE FUNCTION how_many(VARIADIC int[]) RETURNS int RETURN cardinality($1);
TABLE counted;

-- Concatenation and quoting use the cast to text, and not the output function.
CREATE TYPE price AS (amount int, currency text);
CREATE FUNCTION price_text(price) RETURNS text IMMUTABLE RETURN ($1).amount || ' ' || ($1).currency;
CREATE VIEW labels AS SELECT 'for ' || p AS a, p || '!'::text AS b, quote_literal(p), quote_nullable(p) FROM (SELECT ROW(5, 'EUR')::price AS p) q;
TABLE labels;
CREATE CAST (price AS text) WITH FUNCTION price_text(price);
SELECT 'for ' || p AS a, p || '!'::text AS b, quote_literal(p), quote_nullable(p) FROM (VALUES (ROW(5, 'EUR')::price), (NULL)) q (p);
TABLE labels;
SELECT quote_literal(inet '1.2.3.4'), quote_nullable(true), quote_nullable(NULL::inet), quote_literal(1);

-- A new type of a column takes the default without its implicit cast to the old type.
CREATE FUNCTION day_of_2020(int) RETURNS date IMMUTABLE RETURN make_date(2020, 1, $1);
CREATE CAST (int AS date) WITH FUNCTION day_of_2020(int) AS ASSIGNMENT;
CREATE TABLE renewals (id int, due date DEFAULT 7);
ALTER TABLE renewals ALTER due TYPE text;
INSERT INTO renewals (id) VALUES (1) RETURNING due;

-- Stored definitions apply a user's cast to the columns of a subquery, and to the operand of CASE.
CREATE CAST (varchar AS uuid) WITH INOUT AS IMPLICIT;
CREATE TABLE tokens (id uuid, written varchar, label text);
INSERT INTO tokens VALUES ('00000000-0000-0000-0000-00000000000a', '00000000-0000-0000-0000-00000000000A');
CREATE VIEW known_tokens AS SELECT id FROM tokens WHERE id IN (SELECT written FROM tokens) AND (id, 1) = (SELECT written, 1 FROM tokens);
TABLE known_tokens;
CREATE VIEW same_tokens AS SELECT CASE written WHEN id THEN true END FROM tokens;
TABLE same_tokens;
DROP CAST (price AS text);
CREATE CAST (price AS text) WITH FUNCTION price_text(price) AS ASSIGNMENT;
CREATE PROCEDURE add_labels() BEGIN ATOMIC
    UPDATE tokens SET (written, label) = (SELECT 'changed', ROW(1, 'EUR')::price);
    INSERT INTO tokens (label) SELECT ROW(2, 'EUR')::price;
END;
CALL add_labels();
SELECT label FROM tokens ORDER BY 1;

-- Containment of JSON objects.
SELECT document, string_agg(pattern::text, ' ' ORDER BY n) FILTER (WHERE document @> pattern)
FROM unnest('{"{}", "{\"a\": 1}", "{\"a\": 1.0, \"b\": \"x.\"}", "{\"a\": [1, 2]}", "{\"a\": {\"b\": null, \"c\": 1}}", "{\"a\": \"1\", \"\\\"\": 2}", "[{\"a\": 1}]", 1}'::jsonb[]) document,
    unnest('{"{}", "{\"a\": 1}", "{\"a\": 1.00}", "{\"a\": 1, \"b\": \"y\"}", "{\"b\": \"x.\"}", "{\"a\": [2]}", "{\"a\": {\"b\": null}}", "{\"b\": null}", "{\"\\\"\": 2}", "[{}]", 1}'::jsonb[])
        WITH ORDINALITY patterns (pattern, n)
GROUP BY 1 ORDER BY 1;

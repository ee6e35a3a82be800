-- Indexes over points and network addresses find the rows that a scan of the table finds.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;
SET enable_seqscan = off;
RESET client_min_messages;
CREATE TABLE p (id int PRIMARY KEY, a point, b point);
INSERT INTO p SELECT g, point(g % 21 - 10, g / 21 - 10), point(g % 21 - 10, g / 21 - 10) FROM generate_series(0, 440) g;
CREATE INDEX p_a ON p USING gist (a);
CREATE INDEX p_b ON p USING spgist (b);
INSERT INTO p (id, a) VALUES (501, '(1.0000005,-0)'), (502, '(0.999998,1e300)'), (503, '(Infinity,-Infinity)'), (504, NULL);
UPDATE p SET a = a + point(0.5, 0.5), b = b + point(0.5, 0.5) WHERE id % 10 = 0;
DELETE FROM p WHERE id % 17 = 0;
CREATE FUNCTION uses(index_name text, query text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE line text;
BEGIN
    FOR line IN EXECUTE 'EXPLAIN ' || query LOOP
        IF strpos(line, index_name) > 0 THEN RETURN true; END IF;
    END LOOP;
    RETURN false;
END$$;
SELECT uses('p_a', $$SELECT id FROM p WHERE a << '(1,1)'$$), uses('p_b', $$SELECT id FROM p WHERE b <@ box '(0,0),(2,2)'$$);
SELECT format('SELECT %L, count(*), sum(id) FROM p WHERE %s', test, test) FROM unnest(ARRAY[
    $$a << '(1,0)'$$, $$a >> '(1,0)'$$, $$a <<| '(0,-9)'$$, $$a |>> '(0,9)'$$, $$a <^ '(0,0)'$$, $$a >^ '(0,0)'$$, $$point '(1,0)' << a$$,
    $$a ~= '(1,0)'$$, $$a <@ box '(-2,-1),(1,3)'$$, $$box '(-2,-1),(1,3)' @> b$$, $$a <@ circle '<(1,1),2>'$$, $$a << '(Infinity,0)'$$,
    $$a <@ polygon '((0,0),(4,0),(0,4))'$$, $$a <@ lseg '[(0,0),(3,3)]'$$, $$a <@ line '{1,-1,0}'$$, $$a << NULL::point$$,
    $$a << '(-8,0)' OR b |>> '(0,9)'$$, $$a >> '(2,0)' AND a << '(5,0)' AND b <<| '(0,0)'$$]) test \gexec
SELECT c.id, count(*) FROM p c JOIN p ON p.a <@ circle(c.b, 1.5) WHERE c.id IN (1, 200) GROUP BY 1 ORDER BY 1;
CREATE TABLE n (id int PRIMARY KEY, g inet, s inet, t inet, c cidr);
INSERT INTO n SELECT row_number() OVER (ORDER BY a), a, a, a, a FROM (
    SELECT set_masklen(base + step * 37, masklen(base) - cut)
    FROM unnest('{10.0.0.0,10.0.255.0,9.255.255.200,0.0.0.0,::1,2001:db8::}'::inet[]) base, generate_series(0, 9) step, unnest('{0,3,8,16,24,32}'::int[]) cut) v(a);
CREATE INDEX n_g ON n USING gist (g inet_ops);
CREATE INDEX n_s ON n USING spgist (s);
CREATE INDEX n_t ON n (t DESC);
CREATE INDEX n_c ON n (c);
SELECT name, uses('n_' || name, format($$SELECT id FROM n WHERE %I <<= '10.0.0.0/24'$$, name)) FROM unnest('{g,s,t,c}'::text[]) name;
CREATE FUNCTION matches(name text, operator text, operand inet) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN
    EXECUTE format('SELECT count(*) || '':'' || coalesce(sum(id), 0) FROM n WHERE %I %s $1', name, operator) INTO result USING operand;
    RETURN result;
END$$;
SELECT operator, operand, matches('g', operator, operand), matches('s', operator, operand), matches('t', operator, operand), matches('c', operator, operand)
FROM unnest('{<<,<<=,>>,>>=,&&,=}'::text[]) operator, unnest('{10.0.0.37/24,10.0.0.37,10.0.0.0/7,0.0.0.0/0,2001:db8::/120,NULL}'::inet[]) operand ORDER BY 1, 2;

-- A foreign key compares as its operator does, for each pair of types.
SET TimeZone = 'America/New_York';
CREATE EXTENSION citext;
CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE DOMAIN amount AS numeric(6, 2);
CREATE DOMAIN code AS char(3);
CREATE DOMAIN mail AS citext;
CREATE DOMAIN list AS numeric[];
CREATE DOMAIN span AS numrange;
CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad');
CREATE DOMAIN feeling AS mood;
CREATE TYPE pair AS (a int, b numeric);
CREATE TYPE couple AS (x int, y numeric);

CREATE TABLE pairs (id serial, child text, parent text, child_values text[], parent_values text[], refusal text);
INSERT INTO pairs (child, parent, child_values, parent_values) VALUES
    ('int8', 'int2', '{1,2,65537}', '{1,3}'),
    ('int2', 'int8', '{1,2}', '{1,65537}'),
    ('numeric(10)', 'numeric', '{1,2,NaN}', '{1.0,2.5,NaN,1e40}'),
    ('numeric', 'numeric(6,2)', '{1,1.500,1.501,1e40}', '{1,1.5,7}'),
    ('numeric(4,1)', 'numeric(50,3)', '{1.5,2}', '{1.5,2.001}'),
    ('int4', 'numeric', '{1,2}', '{1.00,1.5,NaN,1e20}'),
    ('numeric', 'int4', '{}', '{}'),
    ('int8', 'float8', '{9007199254740992,9007199254740993,1}', '{9007199254740992,1.5}'),
    ('int4', 'float4', '{16777216,16777217,0}', '{16777216,-0,0.5}'),
    ('numeric', 'float8', '{0.1,0.10000000000000000001,0.2,1e400}', '{0.1,Infinity}'),
    ('float8', 'float4', '{0.5,0.1,1e300,NaN}', '{0.5,0.1,NaN}'),
    ('float4', 'float8', '{0.5,0.1,-0}', '{0.5,0.1,0,1e300}'),
    ('int8', 'oid', '{1,4294967295,-1}', '{1,4294967295}'),
    ('text', 'char(3)', '{a,"a ",b}', '{a,c}'),
    ('char(3)', 'text', '{a,b}', '{a,"b ",long}'),
    ('char(2)', 'char(4)', '{a,b}', '{a,bcd}'),
    ('varchar(2)', 'text', '{a,"b "}', '{a,b,"b ",long}'),
    ('name', 'varchar', '{a,b}', ARRAY['a', repeat('b', 64)]),
    ('text', 'name', ARRAY['a', repeat('b', 64)], ARRAY['a', repeat('b', 63)]),
    ('varchar', 'name', ARRAY['a', repeat('b', 64)], ARRAY['a', repeat('b', 63)]),
    ('citext', 'text', '{a,A,B}', '{a,A,b}'),
    ('text', 'citext', '{}', '{}'),
    ('mail', 'citext', '{a,A,c}', '{A,b}'),
    ('varchar(6) COLLATE any_case', 'text COLLATE any_case', '{a,A,c}', '{A,b}'),
    ('date', 'timestamp', '{2024-01-01,2024-01-02,5000000-01-01}', '{2024-01-01,"2024-01-02 10:00"}'),
    ('timestamptz', 'date', '{2024-01-01,"2024-01-01 00:00+00",infinity}', '{2024-01-01,infinity,5000000-01-01}'),
    ('date', 'timestamptz', '{2024-01-01,2024-01-03}', '{2024-01-01,"2024-01-03 00:00+00"}'),
    ('timestamp', 'timestamptz', '{"2024-03-10 02:30","2024-03-10 03:30","2024-11-03 01:30"}',
        '{"2024-03-10 03:30","2024-11-03 01:30-04","2024-11-03 01:30-05"}'),
    ('timestamptz', 'timestamp', '{"2024-03-10 03:30","2024-11-03 01:30-04","2024-11-03 01:30-05"}',
        '{"2024-03-10 02:30","2024-11-03 01:30"}'),
    ('timestamp(0)', 'timestamp(3)', '{"2024-01-01 00:00:01","2024-01-01 00:00:02"}',
        '{"2024-01-01 00:00:01","2024-01-01 00:00:02.4"}'),
    ('time(0)', 'time', '{01:00,02:00}', '{01:00,02:00:00.4}'),
    ('time', 'interval', '{24:00,01:00}', '{"1 day","2 days"}'),
    ('time', 'timetz', '{01:00}', '{01:00+14}'),
    ('inet', 'cidr', '{10.0.0.0/8,10.0.0.1/8}', '{10.0.0.0/8,11.0.0.0/8}'),
    ('cidr', 'inet', '{10.0.0.0/8,11.0.0.0/8}', '{10.0.0.0/8,11.0.0.1/8}'),
    ('bit(2)', 'varbit', '{10,11}', '{10,110}'),
    ('macaddr8', 'macaddr', '{08:00:2b:ff:fe:01:02:03,08:00:2b:01:02:03:04:05}', '{08:00:2b:01:02:03}'),
    ('positive', 'int8', '{1,2}', '{1,-2}'),
    ('int2', 'positive', '{1,-1}', '{1,2}'),
    ('amount', 'numeric', '{1.5,2}', '{1.5,2.001}'),
    ('text', 'code', '{a,"a  ",b}', '{a,c}'),
    ('code', 'varchar', '{a,b}', '{a,"b "}'),
    ('mood', 'mood', '{sad,ok}', '{sad,glad}'),
    ('feeling', 'mood', '{}', '{}'),
    ('list', 'numeric[]', '{"{1.0}","{2}"}', '{"{1}","{3}"}'),
    ('int4[]', 'int8[]', '{}', '{}'),
    ('numrange', 'span', '{"[1.0,2)","[1,3)"}', '{"[1,2.00)",empty}'),
    ('couple', 'pair', '{"(1,2.0)","(1,3)"}', '{"(1,2)","(2,2)"}');

-- The children `checked` and `cascaded` have an index, and `scanned` has none. The actions on `triggered` run as SQL.
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RETURN NULL; END$$;
DO $$
DECLARE
    pair record;
BEGIN
    FOR pair IN SELECT * FROM pairs ORDER BY id LOOP
        BEGIN
            EXECUTE format($sql$
                CREATE TABLE parent%1$s (k %3$s PRIMARY KEY, n int);
                CREATE TABLE checked%1$s (k %2$s REFERENCES parent%1$s);
                CREATE TABLE cascaded%1$s (k %2$s REFERENCES parent%1$s ON DELETE CASCADE ON UPDATE CASCADE);
                CREATE TABLE scanned%1$s (k %2$s);
                CREATE TABLE triggered%1$s (k %2$s REFERENCES parent%1$s ON DELETE CASCADE);
                CREATE INDEX ON checked%1$s (k);
                CREATE INDEX ON cascaded%1$s (k);
                CREATE TRIGGER pass AFTER DELETE ON triggered%1$s FOR EACH ROW EXECUTE FUNCTION pass()$sql$,
                pair.id, pair.child, pair.parent);
        EXCEPTION WHEN OTHERS THEN
            UPDATE pairs SET refusal = SQLSTATE WHERE id = pair.id;
        END;
    END LOOP;
END$$;
SELECT child, parent, refusal FROM pairs WHERE refusal IS NOT NULL ORDER BY id;
DELETE FROM pairs WHERE refusal IS NOT NULL;

-- Runs a statement, and returns `ok` or its SQLSTATE.
CREATE FUNCTION attempt(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE statement;
    RETURN 'ok';
EXCEPTION WHEN OTHERS THEN
    RETURN SQLSTATE;
END$$;
-- Runs a statement and then a query, and undoes both. Returns the query's value, or the SQLSTATE.
CREATE FUNCTION effect(statement text, query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    result text;
BEGIN
    EXECUTE statement;
    EXECUTE query INTO result;
    RAISE 'undo';
EXCEPTION WHEN raise_exception THEN
    RETURN result;
WHEN OTHERS THEN
    RETURN SQLSTATE;
END$$;

-- Checks of new children.
SELECT DISTINCT attempt(format('INSERT INTO parent%s VALUES (%L, %s)', id, value, n))
FROM pairs, unnest(parent_values) WITH ORDINALITY AS v (value, n);
SELECT child, parent, string_agg(attempt(format('INSERT INTO checked%s VALUES (%L)', id, value)), ' ' ORDER BY n)
FROM pairs, unnest(child_values) WITH ORDINALITY AS v (value, n) GROUP BY id, child, parent ORDER BY id;

-- Validation accepts the same rows.
SELECT DISTINCT attempt(format($$
    INSERT INTO cascaded%1$s TABLE checked%1$s;
    INSERT INTO triggered%1$s TABLE checked%1$s;
    INSERT INTO scanned%1$s TABLE checked%1$s;
    ALTER TABLE scanned%1$s ADD FOREIGN KEY (k) REFERENCES parent%1$s ON DELETE SET NULL$$, id))
FROM pairs;

-- The removal of each parent: refused or not, and then how many children each kind of action leaves.
SELECT child, parent,
    string_agg(effect(format('DELETE FROM parent%s WHERE n = %s', id, n), $$SELECT 'ok'$$), ' ' ORDER BY n)
FROM pairs, generate_subscripts(parent_values, 1) n GROUP BY id, child, parent ORDER BY id;
SELECT DISTINCT attempt(format('DELETE FROM checked%s', id)) FROM pairs;
SELECT child, parent, string_agg(effect(format('DELETE FROM parent%s WHERE n = %s', id, n), format($$
    SELECT concat((SELECT count(k) FROM cascaded%1$s), (SELECT count(k) FROM scanned%1$s),
        (SELECT count(k) FROM triggered%1$s))$$, id)), ' ' ORDER BY n)
FROM pairs, generate_subscripts(parent_values, 1) n GROUP BY id, child, parent ORDER BY id;

-- The first parent takes the key of the second, which its children get by an assignment cast.
SELECT DISTINCT attempt(format('DELETE FROM scanned%1$s; DELETE FROM triggered%1$s', id)) FROM pairs;
SELECT child, parent, effect(
    format('DELETE FROM parent%1$s WHERE n = 2; UPDATE parent%1$s SET k = %2$L WHERE n = 1', id, parent_values[2]),
    format($$SELECT string_agg(left(k::text, 30), ', ' ORDER BY k::text COLLATE "C") FROM cascaded%s$$, id))
FROM pairs WHERE parent_values[2] IS NOT NULL ORDER BY id;

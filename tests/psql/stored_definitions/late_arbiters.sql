-- The unique index of a stored ON CONFLICT may be created later, as it is when a dump is restored.
\pset format unaligned
\pset tuples_only on
CREATE TABLE kv (k int, name text, v int);
CREATE TABLE inbox (k int);
CREATE FUNCTION put(int, int) RETURNS void BEGIN ATOMIC
    INSERT INTO kv VALUES ($1, 'a', $2) ON CONFLICT (k) DO UPDATE SET v = $2;
END;
SET check_function_bodies = off;
CREATE PROCEDURE put_name(text) BEGIN ATOMIC
    INSERT INTO kv VALUES (7, $1, 1) ON CONFLICT (lower(name)) WHERE v > 0 DO NOTHING;
END;
CREATE RULE forward AS ON INSERT TO inbox DO ALSO INSERT INTO kv VALUES (new.k, 'b', 0) ON CONFLICT (k) DO NOTHING;
\set VERBOSITY sqlstate
SELECT put(1, 1);
ALTER TABLE kv ADD PRIMARY KEY (k);
CREATE UNIQUE INDEX ON kv (lower(name)) WHERE v > 0;
SELECT put(1, 1), put(1, 2);
CALL put_name('A');
INSERT INTO inbox VALUES (1), (2);
SELECT * FROM kv ORDER BY k;

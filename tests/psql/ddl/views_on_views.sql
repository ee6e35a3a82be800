-- A new view is checked with only the nearest views below it, but a query reads through all of them.
CREATE TABLE t (id int, name text COLLATE "C", price numeric(5, 2));
INSERT INTO t VALUES (0, 'a', 1.5);
CREATE VIEW v0 AS TABLE t;
DO $$BEGIN
    FOR i IN 1..12 LOOP
        EXECUTE format('CREATE VIEW v%s AS SELECT id + 1 AS id, upper(name) AS name, price FROM v%s FOR SHARE', i, i - 1);
    END LOOP;
END$$;
TABLE v12;

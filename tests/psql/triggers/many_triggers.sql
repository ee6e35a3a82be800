-- Each of many triggers has its own parsed form of their one function.
CREATE TABLE t (id int, total int);
CREATE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.total := new.total + tg_argv[0]::int; RETURN new; END';
DO $$BEGIN
    FOR i IN 1..140 LOOP
        EXECUTE format('CREATE TRIGGER g%s BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION add(%s)', i, i);
    END LOOP;
END$$;
INSERT INTO t VALUES (1, 0), (2, 1) RETURNING *;
CREATE OR REPLACE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.total := new.total + 1; RETURN new; END';
INSERT INTO t VALUES (3, 0) RETURNING *;

-- COPY is one statement for its triggers, leaves rules aside, and tests WHERE on whole rows.
CREATE TABLE t (id serial, a int, b text DEFAULT 'none', twice int GENERATED ALWAYS AS (a * 2) STORED);
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '% rows', (SELECT count(*) FROM added); RETURN NULL; END $$;
CREATE TRIGGER report AFTER INSERT ON t REFERENCING NEW TABLE AS added EXECUTE FUNCTION report();
CREATE RULE nothing AS ON INSERT TO t DO INSTEAD NOTHING;
COPY t (a) FROM stdin;
\.
COPY t (a) FROM stdin WHERE id <> 2 AND b = 'none';
5
6
7
\.
TABLE t;

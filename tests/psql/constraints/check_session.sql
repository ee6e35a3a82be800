-- A CHECK constraint sees the user, the time and the settings of the session that writes the row.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE ROLE bind_writer;
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE t (id int PRIMARY KEY, who text CHECK (who = current_user), day date CHECK (day <= current_date),
  at timestamptz CHECK (at::date = '2024-01-01'), tenant text CHECK (tenant = current_setting('app.tenant', true)),
  parent int REFERENCES parent ON UPDATE CASCADE);
CREATE FUNCTION put(int, text) RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO t VALUES ($1, $2)';
GRANT ALL ON t TO bind_writer;
SET ROLE bind_writer;
INSERT INTO t VALUES (1, 'bind_writer');
INSERT INTO t VALUES (2, 'postgres');
INSERT INTO t SELECT n, 'bind_writer' FROM generate_series(2, 3) n;
UPDATE t SET who = 'postgres' WHERE id = 1;
INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET day = '2020-01-01';
MERGE INTO t USING (VALUES (4)) v ON id = column1 WHEN NOT MATCHED THEN INSERT VALUES (4, 'bind_writer');
COPY t (id, who, day) FROM STDIN;
5	bind_writer	2020-01-01
\.
SET flaredb.columnar = 'force';
INSERT INTO t SELECT id + 10, who FROM t;
UPDATE t SET day = '2020-01-02';
RESET flaredb.columnar;
SELECT put(6, 'postgres');
SELECT put(7, 'bind_writer');
RESET ROLE;
BEGIN;
TRUNCATE t;
COPY t (id, day) FROM STDIN;
1	2020-01-01
\.
COMMIT;
INSERT INTO parent VALUES (1);
UPDATE t SET parent = 1;
UPDATE parent SET id = 2;
INSERT INTO t (id, day) VALUES (2, '2999-01-01');
ALTER TABLE t ADD CHECK (day < now());
ALTER TABLE t ALTER id TYPE text;
SET TimeZone = 'Asia/Tokyo';
SET app.tenant = 'acme';
INSERT INTO t (id, at, tenant) VALUES (3, '2024-01-01 01:00', 'acme');
INSERT INTO t (id, at) VALUES (4, '2024-01-02 01:00');
INSERT INTO t (id, tenant) VALUES (4, 'other');
DROP TABLE t;
-- Functions there need EXECUTE, and run with their own user and settings.
CREATE FUNCTION owner_name() RETURNS text SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user::text';
CREATE FUNCTION own_tenant() RETURNS text SET app.tenant = 'own' LANGUAGE sql AS $$SELECT current_setting('app.tenant')$$;
CREATE FUNCTION closed(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
REVOKE ALL ON FUNCTION closed FROM PUBLIC;
CREATE SEQUENCE closed_numbers;
CREATE TABLE framed (who text CHECK (who = owner_name() || current_user),
  tenant text CHECK (tenant = own_tenant() || current_setting('app.tenant')), db text CHECK (db = current_database()), n int);
CREATE TABLE guarded (id int CHECK (closed(id) > 0) REFERENCES parent ON UPDATE CASCADE);
INSERT INTO guarded VALUES (2);
ALTER TABLE framed OWNER TO bind_writer;
GRANT ALL ON guarded, parent TO bind_writer;
SET ROLE bind_writer;
INSERT INTO framed VALUES ('postgresbind_writer', 'ownacme', current_database(), 1);
INSERT INTO framed (who) VALUES ('bind_writerbind_writer');
INSERT INTO framed (tenant) VALUES ('acmeacme');
INSERT INTO guarded VALUES (2);
COPY guarded FROM STDIN;
2
\.
UPDATE parent SET id = 3;
ALTER TABLE framed ADD CHECK (closed(n) > 0);
ALTER TABLE framed ALTER n TYPE bigint USING closed(n);
ALTER TABLE framed ADD id int DEFAULT nextval('closed_numbers');
RESET ROLE;
DROP OWNED BY bind_writer;
DROP ROLE bind_writer;

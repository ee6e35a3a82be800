-- Rules of PostgreSQL 16 to 18 for partitioned tables, keys, new enum labels and the end of COPY's data.
\pset format unaligned
\set SHOW_CONTEXT never
CREATE UNLOGGED TABLE events (day int) PARTITION BY LIST (day);
CREATE TABLE events (day int) PARTITION BY LIST (day) WITH (fillfactor = 70);
CREATE TABLE events (day int) PARTITION BY LIST (day);
ALTER TABLE events SET UNLOGGED;
ALTER TABLE events SET LOGGED;
ALTER TABLE events SET (autovacuum_enabled = off);
ALTER TABLE events RESET (fillfactor);
CREATE UNLOGGED TABLE events_1 PARTITION OF events FOR VALUES IN (1) WITH (fillfactor = 70);
SELECT relname, relpersistence, reloptions FROM pg_class WHERE relname IN ('events', 'events_1') ORDER BY 1;
VACUUM ONLY events;
VACUUM (BUFFER_USAGE_LIMIT 64) events;
VACUUM (BUFFER_USAGE_LIMIT 0) events;

CREATE TABLE items (id int, code int);
CREATE UNIQUE INDEX by_id ON items (id) NULLS NOT DISTINCT;
ALTER TABLE items ADD PRIMARY KEY USING INDEX by_id;
ALTER TABLE items ADD CONSTRAINT one_id UNIQUE USING INDEX by_id;
ALTER TABLE items ADD CONSTRAINT has_code NOT NULL code NOT VALID;
ALTER TABLE items ADD PRIMARY KEY (code);
ALTER TABLE items ADD CONSTRAINT has_id NOT NULL id NO INHERIT;
ALTER TABLE items ADD PRIMARY KEY (id);
ALTER TABLE events_1 ADD CONSTRAINT has_day NOT NULL day NOT VALID;
ALTER TABLE ONLY events ADD PRIMARY KEY (day);
CREATE TABLE refused (id int PRIMARY KEY NOT NULL NO INHERIT);
CREATE TABLE refused (id serial NOT NULL NO INHERIT);

CREATE TABLE stock (amount int CONSTRAINT positive CHECK (amount > 0) NOT ENFORCED);
CREATE TABLE own_stock () INHERITS (stock);
ALTER TABLE own_stock ADD CONSTRAINT positive CHECK (amount > 0) ENFORCED;
INSERT INTO stock VALUES (0);
INSERT INTO own_stock VALUES (0);
SELECT conrelid::regclass::text, conislocal, conenforced, convalidated FROM pg_constraint WHERE conname = 'positive' ORDER BY 1;

BEGIN;
CREATE TYPE mood AS ENUM ('calm');
ALTER TYPE mood ADD VALUE 'glad';
SELECT 'glad'::mood, enum_range(NULL::mood);
COMMIT;

COPY items FROM STDIN;
1	2\.
\.

-- Which indexes and keys a partition gets from its parent, and when the parent's index is valid.
\pset format unaligned
\pset tuples_only on
CREATE VIEW tree AS SELECT indexrelid::regclass::text AS name, inhparent::regclass, indisvalid, indisprimary
  FROM pg_index LEFT JOIN pg_inherits ON inhrelid = indexrelid WHERE indrelid::regclass::text LIKE 'trip%' ORDER BY 1;
CREATE TABLE trip (day int NOT NULL, km int, driver text) PARTITION BY RANGE (day);
CREATE TABLE trip_old PARTITION OF trip FOR VALUES FROM (0) TO (10);
CREATE TABLE trip_new PARTITION OF trip FOR VALUES FROM (10) TO (20);
CREATE INDEX own_km ON trip_old (km);
CREATE INDEX own_hash ON trip_new USING hash (km);
CREATE INDEX ON trip (km);
CREATE INDEX by_driver ON ONLY trip (lower(driver));
TABLE tree;
ALTER INDEX by_driver ATTACH PARTITION own_hash;
CREATE INDEX old_driver ON trip_old (lower(driver));
CREATE INDEX new_driver ON trip_new (lower(driver));
ALTER INDEX by_driver ATTACH PARTITION old_driver;
ALTER INDEX by_driver ATTACH PARTITION trip_new;
ALTER INDEX by_driver ATTACH PARTITION new_driver;
DROP INDEX CONCURRENTLY by_driver;
ALTER TABLE trip ADD PRIMARY KEY (day);
CREATE TABLE trip_next (LIKE trip);
INSERT INTO trip_next VALUES (21, 5, 'Ann'), (20, 7, 'Bo');
ALTER TABLE trip ATTACH PARTITION trip_next FOR VALUES FROM (20) TO (30);
TABLE tree;
SELECT * FROM trip WHERE km = 5 OR lower(driver) = 'bo' ORDER BY day;
INSERT INTO trip VALUES (21);
CREATE TABLE trip_last (LIKE trip, PRIMARY KEY (km));
ALTER TABLE trip ATTACH PARTITION trip_last FOR VALUES FROM (30) TO (40);
ALTER TABLE ONLY trip ALTER km SET NOT NULL;
ALTER TABLE ONLY trip ALTER driver DROP NOT NULL;
SELECT pg_index_column_has_property('own_km'::regclass, 1, 'asc'), pg_index_column_has_property('own_hash'::regclass, 1, 'orderable'),
  pg_index_has_property('own_hash'::regclass, 'clusterable');
-- A dump creates each partition's index itself, so the parent's has ONLY whatever its method.
CREATE TABLE note (day int, facts jsonb, span int4range) PARTITION BY RANGE (day);
CREATE TABLE note_old PARTITION OF note FOR VALUES FROM (0) TO (10);
CREATE INDEX ON note USING gin ((facts -> 'tags')) WHERE day > 0;
CREATE INDEX ON note USING gist (span);
SELECT indexdef FROM pg_indexes WHERE tablename LIKE 'note%' ORDER BY indexname;

-- The names of the constraints that a foreign key has for referenced partitions.
\set VERBOSITY terse
CREATE TABLE areas (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE north PARTITION OF areas FOR VALUES FROM (0) TO (10) PARTITION BY RANGE (id);
CREATE TABLE north_a PARTITION OF north FOR VALUES FROM (0) TO (5);
CREATE TABLE visits (area int CONSTRAINT visited REFERENCES areas);
CREATE TABLE north_b PARTITION OF north FOR VALUES FROM (5) TO (10);
CREATE TABLE south PARTITION OF areas FOR VALUES FROM (10) TO (20);
SELECT conname, confrelid::regclass FROM pg_constraint WHERE conrelid = 'visits'::regclass ORDER BY conname;
ALTER TABLE visits DETACH PARTITION south;

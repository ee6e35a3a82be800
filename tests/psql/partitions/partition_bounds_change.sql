-- A partitioned table takes over the bounds that its earlier version has read, unless they have changed.
CREATE TABLE p (k int) PARTITION BY RANGE (k);
CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10);
CREATE TABLE high PARTITION OF p FOR VALUES FROM (10) TO (20);
INSERT INTO p VALUES (15) RETURNING tableoid::regclass;
BEGIN;
ALTER TABLE p DETACH PARTITION low;
ALTER TABLE p ATTACH PARTITION low FOR VALUES FROM (20) TO (30);
INSERT INTO p VALUES (25) RETURNING tableoid::regclass;
ROLLBACK;
INSERT INTO p VALUES (5) RETURNING tableoid::regclass;
INSERT INTO p VALUES (25);

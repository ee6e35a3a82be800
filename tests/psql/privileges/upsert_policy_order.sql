-- The policies are not asked about a row that the WHERE of DO UPDATE skips.
CREATE TABLE t (id int PRIMARY KEY, who name);
INSERT INTO t VALUES (1, 'other');
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON t USING (who = current_user);
GRANT ALL ON t TO PUBLIC;
SET ROLE pg_monitor;
INSERT INTO t VALUES (1, current_user) ON CONFLICT (id) DO UPDATE SET id = 2 WHERE t.who = current_user;

-- One tenant, with a row in every system table that psql's \d reads. `:tenant` stands for its name.
CREATE ROLE :tenant;
ALTER ROLE :tenant SET search_path = :tenant;
CREATE SCHEMA :tenant;
SET search_path = :tenant;

CREATE TYPE state AS ENUM ('new', 'old');
CREATE FUNCTION noop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TABLE whole (id int GENERATED ALWAYS AS IDENTITY, state state DEFAULT 'new', note text COLLATE "C",
    PRIMARY KEY (id), CHECK (note <> '')) PARTITION BY RANGE (id);
CREATE TABLE t PARTITION OF whole FOR VALUES FROM (0) TO (10);
CREATE TABLE item (id int REFERENCES t);

CREATE TRIGGER noop AFTER INSERT ON whole FOR EACH ROW EXECUTE FUNCTION noop();
CREATE RULE quiet AS ON DELETE TO t DO INSTEAD NOTHING;
CREATE POLICY own ON t TO :tenant USING (id > 0);
CREATE STATISTICS pair ON id, note FROM t;
COMMENT ON COLUMN t.note IS 'note';
ALTER PUBLICATION changes ADD TABLE t, TABLES IN SCHEMA :tenant;

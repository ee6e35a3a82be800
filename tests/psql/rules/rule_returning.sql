-- RETURNING through the INSTEAD rules of a view.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE TABLE team (id int PRIMARY KEY, title text);
INSERT INTO team VALUES (1, 'red'), (2, 'blue');
CREATE TABLE person (id serial PRIMARY KEY, name text, team int, secret text DEFAULT 'hidden');
CREATE VIEW member AS SELECT p.id, p.name, t.title FROM person p JOIN team t ON t.id = p.team;
CREATE RULE member_add AS ON INSERT TO member DO INSTEAD
  INSERT INTO person (name, team) VALUES (new.name, (SELECT id FROM team WHERE title = new.title))
  RETURNING id, name, (SELECT title FROM team WHERE team.id = person.team);
CREATE RULE member_change AS ON UPDATE TO member DO INSTEAD
  UPDATE person p SET name = new.name FROM team t WHERE p.id = old.id AND t.id = p.team RETURNING p.id, old.name || '>' || p.name, t.title;
CREATE TABLE farewell (name text);
CREATE RULE member_remove AS ON DELETE TO member DO INSTEAD (
  INSERT INTO farewell VALUES (old.name);
  DELETE FROM person WHERE id = old.id RETURNING old.*);
INSERT INTO member (name, title) VALUES ('Ann', 'red');
INSERT INTO member (name, title) VALUES ('Bo', 'blue'), ('Cy', 'red') RETURNING *;
INSERT INTO member AS m (name, title) VALUES ('Di', 'blue') RETURNING m.id * 10 AS tens, upper(title);
INSERT INTO member (name, title) VALUES ('Ed', 'red') RETURNING secret;
UPDATE member SET name = 'Bob' WHERE id = 2 RETURNING name, title;
DELETE FROM member WHERE id = 1 RETURNING member.*;
TABLE farewell;
PREPARE enrol (text, int) AS INSERT INTO member (name, title) VALUES ($1, 'red') RETURNING id + $2;
EXECUTE enrol ('Flo', 100);
-- The list follows a new name, and is a dependency.
ALTER TABLE person RENAME name TO full_name;
INSERT INTO member (name, title) VALUES ('Gus', 'red') RETURNING name;
CREATE VIEW brief AS SELECT id, full_name FROM person;
CREATE RULE brief_add AS ON INSERT TO brief DO INSTEAD INSERT INTO person (full_name) VALUES (new.full_name) RETURNING id, secret;
ALTER TABLE person DROP secret;
SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE rulename = 'brief_add';
CREATE VIEW parting AS TABLE farewell;
CREATE RULE parting_add AS ON INSERT TO parting DO INSTEAD INSERT INTO farewell VALUES (upper(new.name)) RETURNING *;
ALTER TABLE farewell ADD day int;
INSERT INTO parting VALUES ('Ida') RETURNING *;
-- The user needs SELECT on the view for RETURNING, and nothing on the table.
CREATE ROLE rule_returning_clerk;
GRANT INSERT ON member TO rule_returning_clerk;
GRANT USAGE ON SEQUENCE person_id_seq TO rule_returning_clerk;
SET ROLE rule_returning_clerk;
INSERT INTO member (name, title) VALUES ('Hal', 'red') RETURNING name;
RESET ROLE;
GRANT SELECT ON member TO rule_returning_clerk;
SET ROLE rule_returning_clerk;
INSERT INTO member (name, title) VALUES ('Hal', 'red') RETURNING name, title;
RESET ROLE;
DROP OWNED BY rule_returning_clerk;
DROP ROLE rule_returning_clerk;

-- An error's detail shows a key whole, and 64 bytes of each value of a failing row.
CREATE TABLE page (url text PRIMARY KEY, title text UNIQUE, size int CHECK (size > 0));
CREATE TABLE link (url text REFERENCES page);
INSERT INTO page VALUES (repeat('u', 70), repeat('t', 70), 1);
INSERT INTO link VALUES (repeat('u', 70));

INSERT INTO page VALUES (repeat('u', 70), 'other', 1);
INSERT INTO page VALUES ('other', repeat('t', 70), 1);
INSERT INTO link VALUES (repeat('v', 70));
DELETE FROM page;
INSERT INTO page VALUES (repeat('v', 64), repeat('€', 30), 0);

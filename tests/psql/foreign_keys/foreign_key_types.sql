-- Foreign keys between columns of different types.
CREATE TABLE days (day date PRIMARY KEY);
CREATE TABLE starts (at timestamp PRIMARY KEY REFERENCES days ON UPDATE CASCADE ON DELETE CASCADE);
CREATE TABLE notes (day date REFERENCES starts ON UPDATE CASCADE ON DELETE SET NULL);
INSERT INTO days VALUES ('2024-01-01'), ('infinity'), ('0044-03-15 BC');
INSERT INTO starts SELECT day FROM days;
INSERT INTO starts VALUES ('2024-01-01 10:00');
INSERT INTO notes SELECT day FROM days;
UPDATE days SET day = day + 1 WHERE day = '2024-01-01';
DELETE FROM days WHERE day = 'infinity';
SELECT * FROM notes ORDER BY 1;
CREATE TABLE moments (at timestamp PRIMARY KEY);
CREATE TABLE dates (day date REFERENCES moments);
INSERT INTO moments VALUES ('2024-01-01'), ('2024-01-01 10:00');
INSERT INTO dates VALUES ('2024-01-01');
DELETE FROM moments WHERE at > '2024-01-01';
DELETE FROM moments;

CREATE TABLE doubles (x float8 PRIMARY KEY);
CREATE TABLE numbers (r real REFERENCES doubles ON UPDATE CASCADE, i int REFERENCES doubles);
INSERT INTO doubles VALUES (0.1), (0.5), (0.3::real), (2000000000), ('NaN'), (1e300);
INSERT INTO numbers VALUES (0.5, 2000000000), (0.3, NULL), ('NaN', NULL);
INSERT INTO numbers VALUES (0.1, NULL);
INSERT INTO numbers VALUES (NULL, 1);
DELETE FROM doubles WHERE x IN (0.1, 1e300);
DELETE FROM doubles WHERE x = 0.3::real;
DELETE FROM doubles WHERE x = 2e9;
UPDATE doubles SET x = 0.25 WHERE x = 0.5;
SELECT * FROM numbers ORDER BY 1;

CREATE TABLE networks (net cidr PRIMARY KEY, owner name UNIQUE);
CREATE TABLE hosts (address inet, owner text);
INSERT INTO networks VALUES ('10.0.0.0/8', repeat('a', 63)), ('10.0.0.1', 'b');
INSERT INTO hosts VALUES ('10.0.0.1', 'b'), ('10.0.0.0/8', repeat('a', 63));
ALTER TABLE hosts ADD FOREIGN KEY (address) REFERENCES networks, ADD FOREIGN KEY (owner) REFERENCES networks (owner);
INSERT INTO hosts VALUES ('10.0.0.1/8', NULL);
INSERT INTO hosts VALUES (NULL, repeat('a', 64));
DELETE FROM networks WHERE owner = 'b';
CREATE TABLE wrong (x text REFERENCES days);

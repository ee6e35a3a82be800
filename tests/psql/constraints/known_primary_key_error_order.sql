-- A column with both duplicates and NULLs is refused as a primary key for its duplicates.
\set VERBOSITY sqlstate
CREATE TABLE u (a int);
INSERT INTO u VALUES (1), (1), (NULL);
ALTER TABLE u ADD PRIMARY KEY (a) DEFERRABLE;

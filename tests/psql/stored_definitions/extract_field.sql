-- A definition shows the field of EXTRACT as an identifier, in quotes where it needs them.
CREATE VIEW v AS SELECT extract('YEAR' FROM date '2020-01-02') AS a, extract(YEAR FROM date '2020-01-02') AS b;
SELECT pg_get_viewdef('v');
TABLE v;
DROP VIEW v;

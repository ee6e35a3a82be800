-- The functions that restore statistics check their target.
\set VERBOSITY terse
CREATE TABLE t (k int PRIMARY KEY);
CREATE SEQUENCE s;
SELECT pg_restore_relation_stats('schemaname', 'public', 'relname');
SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 1);
SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 'missing');
SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 's');
SELECT pg_restore_attribute_stats('schemaname', 'public', 'relname', 't', 'attname', 'missing', 'inherited', false);
SELECT pg_restore_attribute_stats('schemaname', 'public', 'relname', 't', 'inherited', false);
SELECT pg_restore_attribute_stats('schemaname', 'public', 'relname', 't', 'attname', 'k');

-- Functions of text search and of extensions end at a timeout. Each of these would run for long.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION pgcrypto;
CREATE EXTENSION ltree;
CREATE EXTENSION pg_trgm;
SET statement_timeout = '100ms';
SELECT crypt('a', gen_salt('bf', 31));
SELECT count(*) FROM ts_parse('default', repeat('<!--', 200000));
SELECT ts_rewrite('a', $$SELECT 'a'::tsquery, 'a <-> a'::tsquery FROM generate_series(1, 100)$$);
SELECT (repeat('a.', 60000) || 'a')::ltree ~ (repeat('*.a.', 5000) || 'b')::lquery;
SELECT word_similarity('ab', repeat('ab ', 1000000));
RESET statement_timeout;
-- The published test vector of bcrypt, and the limit of 72 bytes.
SELECT crypt('U*U', '$2a$05$CCCCCCCCCCCCCCCCCCCCC.');
SELECT crypt(repeat('x', 72), s) = crypt(repeat('x', 73), s), crypt(repeat('x', 71), s) = crypt(repeat('x', 72), s) FROM gen_salt('bf', 4) s;
SELECT crypt('a', '$2a$03$CCCCCCCCCCCCCCCCCCCCC.');

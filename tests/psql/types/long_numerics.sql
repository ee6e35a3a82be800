-- Arithmetic on thousands of digits gives PostgreSQL's digits and decimal places.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION shown(n numeric) RETURNS text LANGUAGE sql
RETURN concat_ws(' ', left(n::text, 8), length(n::text), scale(n), left(md5(n::text), 8));
CREATE TABLE operands AS
SELECT (repeat('1234567', 1300) || '.25')::numeric AS a, ('-' || repeat('987', 1500) || '.' || repeat('31', 60))::numeric AS b;
SELECT shown(a * b), shown(a / b), shown(b / a), shown(a % b), shown(div(a, b)), shown(sqrt(a)) FROM operands;
SELECT shown(round(a, -3000)), shown(trunc(b, -2500)), shown(round(b, 3000)), shown(round(b, -140000)) FROM operands;
SELECT shown(gcd(6::numeric ^ 900, -15::numeric ^ 700)), shown(lcm(6::numeric ^ 900, 15::numeric ^ 700));
SELECT shown(factorial(2000)), factorial(0), factorial(1), factorial(20);
SELECT shown(2::numeric ^ 10000), shown((-1.5) ^ 2001), shown(7.0 ^ -500), shown(10.0 ^ -500), shown(0.5 ^ 1001);
SELECT shown(exp(round(1, 300))), shown(exp(round(-100, 300))), shown(ln(round(2, 300))), shown(ln(1 + 1e-300));
SELECT shown(log(round(2, 300), 1024)), shown(log(1 - 1e-300, 2)), shown(round(2, 300) ^ 0.5), shown(2.5 ^ 900.5);
SELECT shown((1 + 1e-40) ^ 1e40), shown((-1 - 1e-20) ^ 100000000000000000001), shown(0.5 ^ 1e20);
SELECT shown(variance(x)), shown(stddev_pop(x)) FROM (VALUES (1e500 + 7), (1.5), (-3e499)) v (x);
-- Errors.
SELECT a / 0 FROM operands;
SELECT sqrt(b) FROM operands;
SELECT log(round(2, 300), 0);
SELECT log(round(1, 300), 2);
SELECT round(-2, 300) ^ 0.5;
SELECT 2::numeric ^ 500000;
SELECT 2 ^ 1e20;
SELECT exp(round(6000, 300));
SELECT factorial(32178);
-- Euclid's algorithm can be cancelled.
SET statement_timeout = '100ms';
SELECT gcd(3::numeric ^ 200000, 7::numeric ^ 110000 + 1);

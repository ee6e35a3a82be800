CREATE FUNCTION hash_ltree(ltree) RETURNS integer LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/ltree';
CREATE FUNCTION hash_ltree_extended(ltree, bigint) RETURNS bigint LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/ltree';
CREATE OPERATOR CLASS hash_ltree_ops DEFAULT FOR TYPE ltree USING hash AS FUNCTION 1 hash_ltree(ltree);

-- Writes the lines of system_indexes.txt: psql -At -f system_indexes.sql, on PostgreSQL 18.
SELECT concat_ws(',', i.indexrelid, i.indexrelid::regclass, i.indrelid,
                 CASE WHEN i.indisprimary THEN 'p' WHEN i.indisunique THEN 'u' ELSE 'i' END, coalesce(c.oid, 0),
                 i.indkey,
                 (SELECT string_agg(opcname, ' ' ORDER BY n) FROM unnest(i.indclass) WITH ORDINALITY k (class, n)
                  JOIN pg_opclass ON oid = class),
                 i.indcollation,
                 (SELECT string_agg(atttypid::text, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = i.indexrelid))
FROM pg_index i JOIN pg_class t ON t.oid = i.indrelid LEFT JOIN pg_constraint c ON c.conindid = i.indexrelid
WHERE t.relnamespace = 'pg_catalog'::regnamespace
ORDER BY i.indexrelid;

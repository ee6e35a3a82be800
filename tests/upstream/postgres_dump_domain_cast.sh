#!/usr/bin/env bash
# PostgreSQL: pg_dump writes a domain before the implicit cast that its check needs.
#
# Behaviour: the check depends on the cast's function, not on the cast, and its text hides the cast. The dump has domains before casts, so
#            that domain is not restored. The same check on a table is.
# Matters:   a dump of a valid database does not load. tests/compat/matrix.py leaves these cells out.
source "$(dirname "$0")/common.bash"
start_postgres
sql <<'SQL'
CREATE FUNCTION to_flag(smallint) RETURNS boolean IMMUTABLE RETURN $1 <> 0;
CREATE CAST (smallint AS boolean) WITH FUNCTION to_flag(smallint) AS IMPLICIT;
CREATE DOMAIN flag AS smallint CHECK (VALUE::smallint IS TRUE);
CREATE TABLE flags (f smallint CHECK (f IS TRUE));
CREATE DATABASE copy;
SQL
"$FLAREDB_POSTGRES_BIN/pg_dump" -h "$folder" -U postgres postgres | sql -v ON_ERROR_STOP=0 -o /dev/null copy
seen="restored: $(sql copy -c "SELECT string_agg(typname, ' ' ORDER BY typname) FROM pg_type WHERE typname IN ('flag', 'flags')")"
expect "$seen" "restored: flags"

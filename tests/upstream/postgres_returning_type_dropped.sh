#!/usr/bin/env bash
# PostgreSQL: a type that a CHECK names only after RETURNING can be dropped, and the table then takes no rows.
#
# Behaviour: DROP TYPE is refused if a CHECK casts to the type. If the CHECK has JSON_VALUE(… RETURNING type), it succeeds without CASCADE. The
#            constraint stays, and an INSERT that passed before raises an internal error.
# Matters:   PostgreSQL is no oracle for the dependencies of SQL/JSON expressions (tests/slt/sql_json_faults.slt).
source "$(dirname "$0")/common.bash"
start_postgres
# Prints the SQLSTATE of a statement.
state() { sql -v ON_ERROR_STOP=0 -o /dev/null -c "$1" -c '\echo :SQLSTATE' 2>/dev/null; }
sql <<'SQL'
CREATE TYPE cast_to AS ENUM ('calm');
CREATE TYPE returned AS ENUM ('calm');
CREATE TABLE one (j jsonb CHECK (JSON_VALUE(j, '$')::cast_to IS NOT NULL));
CREATE TABLE two (j jsonb CHECK (JSON_VALUE(j, '$' RETURNING returned) IS NOT NULL));
SQL
insert="INSERT INTO two VALUES ('\"calm\"')"
seen="[cast: DROP $(state 'DROP TYPE cast_to')]"
seen+="[RETURNING: INSERT $(state "$insert"), DROP $(state 'DROP TYPE returned'), INSERT $(state "$insert")]"
expect "$seen" '[cast: DROP 2BP01][RETURNING: INSERT 00000, DROP 00000, INSERT XX000]'

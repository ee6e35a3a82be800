#!/usr/bin/env bash
# PostgreSQL: in a BEGIN ATOMIC body, an OUT argument at the front shifts the names of the input arguments.
#
# Behaviour: with the arguments (OUT r, x, y), the name x means the second input in a BEGIN ATOMIC body, and the first in a quoted body.
#            pg_get_function_sqlbody() shows $1 as r. It also shows an unnamed argument beside named ones as "", which cannot be restored.
# Matters:   PostgreSQL is no oracle for the results or the definitions of such functions.
source "$(dirname "$0")/common.bash"
start_postgres
sql <<'SQL'
CREATE FUNCTION quoted(OUT r int, x int, y int) LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION by_name(OUT r int, x int, y int) LANGUAGE sql BEGIN ATOMIC SELECT x; END;
CREATE FUNCTION by_number(OUT r int, x int, y int) LANGUAGE sql BEGIN ATOMIC SELECT $1 - $2; END;
CREATE FUNCTION unnamed(a int, int) RETURNS int LANGUAGE sql RETURN a + $2;
SQL
body() { sql -c "SELECT regexp_replace(pg_get_function_sqlbody('$1'::regproc), '\\s+', ' ', 'g')"; }
restored=restored
sql -c "$(sql -c "SELECT pg_get_functiondef('unnamed'::regproc)")" 2>/dev/null || restored='not restored'
seen="[x of (1, 2): quoted $(sql -c 'SELECT quoted(1, 2)'), atomic $(sql -c 'SELECT by_name(1, 2)')][$(body by_number)][$(body unnamed)][$restored]"
expect "$seen" '[x of (1, 2): quoted 1, atomic 2][BEGIN ATOMIC SELECT (r - x); END][RETURN (a + "")][not restored]'

#!/usr/bin/env bash
# PostgreSQL: a slice without NULLs is sent with the flag "has nulls" if the array that it was cut from had one.
#
# Behaviour: the second word of an array's binary form tells how the value is stored, not what it holds. Equal arrays get different bytes.
# Matters:   checksums of binary COPY and comparisons of binary results find differences between equal values.
source "$(dirname "$0")/common.bash"
start_postgres
flag() { echo "encode(substr(array_send($1), 5, 4), 'hex')"; }
query="SELECT concat_ws(' ', (cut = said)::text, $(flag cut), $(flag said)) AS seen FROM (VALUES ((ARRAY[1, 2, NULL])[1:2], ARRAY[1, 2])) AS v (cut, said)"
seen=$(sql -c "$query")
expect "$seen" "true 00000001 00000000"

#!/usr/bin/env bash
# PostgreSQL: JSON_ARRAY evaluates an argument with FORMAT JSON twice.
#
# Behaviour: over three rows, nextval() in such an argument gives 2, 4 and 6. With a cast to json instead of FORMAT JSON it gives 1, 2 and 3.
# Matters:   side effects happen twice. PostgreSQL is no oracle for volatile arguments (tests/slt/sql_json_faults.slt).
source "$(dirname "$0")/common.bash"
start_postgres
draw() { sql -c "CREATE TEMP SEQUENCE numbers" -c "SELECT JSON_ARRAY(nextval('numbers')::text $1) FROM generate_series(1, 3)" | paste -sd' '; }
seen="cast: $(draw ::json), FORMAT JSON: $(draw 'FORMAT JSON')"
expect "$seen" 'cast: [1] [2] [3], FORMAT JSON: [2] [4] [6]'

#!/usr/bin/env bash
# DataFusion: two IN lists on one column are merged as sets of expressions, which changes the result.
#
# Behaviour: `k NOT IN (1,2,3,4) OR k NOT IN (5,6,7,8)` becomes TRUE, so a row whose k is NULL passes. And
#            `k IN (1,2,3,s) AND k IN (5,6,7,t)` becomes FALSE, so a row with k = s = t is lost. Each list alone is right.
# Matters:   filters that tools combine with AND and OR give other rows, without an error.
source "$(dirname "$0")/common.bash"
install_datafusion
seen=$(python3 - <<'PY'
from datafusion import SessionContext

session = SessionContext()
session.from_pydict({"id": [1, 2], "k": [None, 9], "s": [9, 9], "t": [9, 9]}, name="a")
rows = lambda condition: len(session.sql(f"SELECT id FROM a WHERE {condition}").to_pylist())
null = rows("id = 1 AND (k NOT IN (1, 2, 3, 4) OR k NOT IN (5, 6, 7, 8))")
print(f"NULL passes: {null}, equal columns pass: {rows('k IN (1, 2, 3, s) AND k IN (5, 6, 7, t)')}")
PY
)
expect "$seen" "NULL passes: 1, equal columns pass: 0"

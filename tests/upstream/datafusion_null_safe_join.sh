#!/usr/bin/env bash
# DataFusion: a second join changes whether NULL keys match in the first one.
#
# Behaviour: a chain of inner joins gets the NULL rule of its last join. IS NOT DISTINCT FROM before a join with = loses its NULL pairs,
#            and = before a join with IS NOT DISTINCT FROM gains them. Each join alone is right.
# Matters:   a correct query gives other rows when a lookup table is joined to it, without an error.
source "$(dirname "$0")/common.bash"
install_datafusion
seen=$(python3 - <<'PY'
from datafusion import SessionContext

session = SessionContext()
session.from_pydict({"x": [None, 5]}, name="a")
session.from_pydict({"x": [None, 6], "y": [1, 1]}, name="b")
session.from_pydict({"y": [1]}, name="c")
rows = lambda joins: len(session.sql(f"SELECT a.x AS p, b.x AS q, b.y FROM a JOIN b ON {joins}").to_pylist())
kinds = ["IS NOT DISTINCT FROM", "="]
alone = [rows(f"a.x {kind} b.x") for kind in kinds]
chained = [rows(f"a.x {first} b.x JOIN c ON b.y {second} c.y") for first, second in zip(kinds, reversed(kinds))]
print(f"alone {alone}, with the other kind of join behind {chained}")
PY
)
expect "$seen" "alone [1, 0], with the other kind of join behind [0, 1]"

#!/usr/bin/env bash
# DataFusion: a scalar subquery without rows is not NULL to IS NULL, if its column cannot be NULL.
#
# Behaviour: the subquery takes the nullability of its column, so the optimizer folds IS NULL to false. That holds for a constant,
#            and for count(*) with a HAVING that removes the row. With a nullable column the answer is right.
# Matters:   `(SELECT 1 FROM t WHERE … LIMIT 1) IS NULL` is a common way to write NOT EXISTS. It loses rows without an error.
source "$(dirname "$0")/common.bash"
install_datafusion
printf 'n\n1\n2\n' >"$folder/t.csv"
seen=$(python3 - "$folder/t.csv" <<'PY'
import sys

from datafusion import SessionContext

session = SessionContext()
session.register_csv("t", sys.argv[1])
subqueries = {
    "constant": "SELECT 1 FROM t WHERE n > 5 LIMIT 1",
    "count": "SELECT count(*) FROM t HAVING count(*) > 5",
    "column": "SELECT n FROM t WHERE n > 5 LIMIT 1",
}
rows = lambda subquery: len(session.sql(f"SELECT n FROM t WHERE ({subquery}) IS NULL").to_pylist())
print(", ".join(f"{name} {rows(subquery)}" for name, subquery in subqueries.items()))
PY
)
expect "$seen" "constant 0, count 0, column 2"

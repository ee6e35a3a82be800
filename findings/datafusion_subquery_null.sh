#!/usr/bin/env bash
# DataFusion: a scalar subquery without rows is not NULL to IS NULL, if its column cannot be NULL.
#
# Library:   PyPI datafusion 55.0.0
# Behaviour: the subquery takes the nullability of its column, so the optimizer folds IS NULL to false. That holds for a constant,
#            and for count(*) with a HAVING that removes the row. With a nullable column the answer is right.
# Matters:   `(SELECT 1 FROM t WHERE … LIMIT 1) IS NULL` is a common way to write NOT EXISTS. It loses rows without an error.
# Seen:      constant 0, count 0, column 2
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m pip install --quiet --disable-pip-version-check --target "$folder" datafusion==55.0.0 >&2
printf 'n\n1\n2\n' >"$folder/t.csv"
seen=$(PYTHONPATH="$folder" python3 - "$folder/t.csv" <<'PY'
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
echo "$seen"
[ "$seen" = "constant 0, count 0, column 2" ]

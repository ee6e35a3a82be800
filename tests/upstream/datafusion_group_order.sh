#!/usr/bin/env bash
# DataFusion: ORDER BY over the groups of a join loses its second key.
#
# Behaviour: one side's primary key is taken to determine all columns of the aggregate, also those of the other side. The sort then keeps only that key.
# Matters:   a report by customer and month comes in a wrong order, and with LIMIT it has other rows. Without the primary key it is right.
source "$(dirname "$0")/common.bash"
install_datafusion
seen=$(python3 - <<'PY'
from datafusion import SessionConfig, SessionContext

def months(key):
    session = SessionContext(SessionConfig().with_target_partitions(1))
    session.sql(f"CREATE TABLE c (id int {key}) AS VALUES (1)")
    session.sql("CREATE TABLE o (c int, m int) AS VALUES (1, 3), (1, 1), (1, 2)")
    return session.sql("SELECT c.id, o.m, count(*) FROM c JOIN o ON o.c = c.id GROUP BY 1, 2 ORDER BY 1, 2").to_pydict()["m"]

print(f"without a key {months('')}, with a key {months('PRIMARY KEY')}")
PY
)
expect "$seen" "without a key [1, 2, 3], with a key [3, 1, 2]"

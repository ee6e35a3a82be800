#!/usr/bin/env bash
# DataFusion: a serialised physical plan keeps only the low 32 bits of a LIMIT.
#
# Behaviour: a plan with LIMIT 2^32 + 2 above a filter returns all 9 rows. After a round trip through protobuf it returns 2,
#            and with LIMIT 2^32 none. There is no error.
# Matters:   tools write a huge limit for "no limit". Such a query loses rows as soon as its plan is sent to another process.
source "$(dirname "$0")/common.bash"
install_datafusion
{ echo n; seq 0 9; } >"$folder/t.csv"
seen=$(python3 - "$folder/t.csv" <<'PY'
import sys

from datafusion import ExecutionPlan, SessionConfig, SessionContext

session = SessionContext(SessionConfig().with_target_partitions(1))
session.register_csv("t", sys.argv[1])
plans = [session.sql(f"SELECT n FROM t WHERE n > 0 LIMIT {limit}").execution_plan() for limit in (2**32 + 2, 2**32)]
copies = [ExecutionPlan.from_bytes(session, plan.to_bytes()) for plan in plans]
rows = lambda plan: sum(batch.to_pyarrow().num_rows for batch in session.execute(plan, 0))
print(f"before {list(map(rows, plans))}, after {list(map(rows, copies))}")
PY
)
expect "$seen" "before [9, 9], after [2, 0]"

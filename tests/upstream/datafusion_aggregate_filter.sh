#!/usr/bin/env bash
# DataFusion: a condition on a constant column beside an aggregate does not count.
#
# Behaviour: an aggregate without GROUP BY gives one row. A condition around it that names none of its columns, once constants are put in, is moved
#            below it. There it takes the rows away that are added up, and the one row comes all the same, with NULL or 0.
# Matters:   a report of several totals, each with a label, that is asked for one label gives the others too, without their values.
source "$(dirname "$0")/common.bash"
install_datafusion
seen=$(python3 - <<'PY'
from datafusion import SessionContext

context = SessionContext()
context.sql("CREATE TABLE sales AS VALUES (10), (20)").collect()
query = "SELECT least FROM (SELECT min(column1) AS least, 'sales' AS label FROM sales) AS totals WHERE label = 'costs'"
print([value for batch in context.sql(query).collect() for value in batch.column(0).to_pylist()])
PY
)
expect "$seen" "[None]"

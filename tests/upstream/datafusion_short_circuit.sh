#!/usr/bin/env bash
# DataFusion: whether AND guards a division depends on the other rows of the batch.
#
# Behaviour: the right operand of AND skips the decided rows only when at most a fifth of the batch is undecided.
# Matters:   `g <> 0 AND 10 / g > 2` works on data with many zeros, and raises an error on data with few zeros.
source "$(dirname "$0")/common.bash"
install_datafusion
seen=$(python3 - <<'PY'
from datafusion import SessionContext

def outcome(zeros):
    session = SessionContext()
    session.from_pydict({"g": [0] * zeros + [1] * (10 - zeros)}, name="t")
    try:
        return f"{len(session.sql('SELECT g FROM t WHERE g <> 0 AND 10 / g > 2').to_pydict()['g'])} rows"
    except Exception as error:
        return "error" if "by zero" in str(error) else str(error)

print(", ".join(f"{zeros} zeros of 10: {outcome(zeros)}" for zeros in (8, 7)))
PY
)
expect "$seen" "8 zeros of 10: 2 rows, 7 zeros of 10: error"

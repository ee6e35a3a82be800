#!/usr/bin/env bash
# RocksDB: the temporary file of options that a crash leaves behind is never deleted.
#
# Behaviour: RocksDB writes OPTIONS-N.dbtmp at each open and each change of options, and then renames it. The next open
#            deletes other leftover .dbtmp files, but keeps each one whose name has "OPTIONS-".
# Matters:   in an encrypted database that file stays under the data key of its time, whatever is flushed or compacted.
#            So a count of the files under an old key never reaches zero, unless the application deletes it.
source "$(dirname "$0")/common.bash"
install_python rocksdict
seen=$(python3 - <<'PY'
import pathlib
from rocksdict import Rdict

Rdict("db").close()
for name in "000002.dbtmp", "OPTIONS-000002.dbtmp":
    pathlib.Path("db", name).write_text("unfinished")
Rdict("db").close()

left = [path.name for path in pathlib.Path("db").glob("*.dbtmp")]
print("left after an open:", left)
PY
)
expect "$seen" "left after an open: ['OPTIONS-000002.dbtmp']"

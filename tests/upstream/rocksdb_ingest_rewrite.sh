#!/usr/bin/env bash
# RocksDB: a file that is ingested while any snapshot is open gets rewritten as soon as the snapshot ends.
#
# Behaviour: the file overlaps nothing, has no deletion, and goes to the last level. An open snapshot gives the file a sequence number.
#            When the snapshot is released, a compaction with the reason "BottommostFiles" rewrites the file to set that number to 0.
# Matters:   a server nearly always has a snapshot open, so a bulk load is compressed and written twice.
#            The option `bottommost_file_compaction_delay` puts the rewrite off.
source "$(dirname "$0")/common.bash"
install_python rocksdict
seen=$(python3 - <<'PY'
import pathlib, re, time
from rocksdict import Options, Rdict, SstFileWriter

def compactions(name, with_snapshot):
    db = Rdict(name, Options(raw_mode=True))
    writer = SstFileWriter(Options(raw_mode=True))
    writer.open(f"{name}.sst")
    for n in range(1000):
        writer[b"row%04d" % n] = b"value"
    writer.finish()
    snapshot = db.snapshot() if with_snapshot else None
    db.ingest_external_file([f"{name}.sst"])
    db[b"a later write"] = b""
    del snapshot
    # Any later reader.
    db.snapshot()
    while db.property_int_value("rocksdb.compaction-pending") or db.property_int_value("rocksdb.num-running-compactions"):
        time.sleep(0.01)
    db.close()
    return re.findall(r'"compaction_reason": "(\w+)"', pathlib.Path(name, "LOG").read_text())

seen = compactions("without", False), compactions("with", True)
print("compactions without a snapshot: %s, with a snapshot: %s" % seen)
PY
)
expect "$seen" "compactions without a snapshot: [], with a snapshot: ['BottommostFiles']"

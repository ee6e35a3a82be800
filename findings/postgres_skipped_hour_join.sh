#!/usr/bin/env bash
# PostgreSQL: joins take timestamp = timestamptz for one-to-one, which it is not in the hour that daylight saving skips.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: in Vienna, 02:30 and 03:30 of 2025-03-30 are two timestamps, and both equal the instant 01:30 UTC. A left join of that instant
#            to them gives two rows. Once the timestamps are a primary key, the planner removes the join, which gives one row. And
#            `instant IN (SELECT …)` returns its one row twice if the plan makes the timestamps distinct and then looks each up in an index.
# Matters:   the plan decides the answer. Values that are unique in their own type need not be unique under an equality across types.
# Seen:      [left join without a key: 2, with: 1][IN without an index: 1, with: 2]
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/program/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" --override-channels -c conda-forge postgresql=18.6 >&2
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
export PGTZ=Europe/Vienna
# The earlier instants match nothing. They make an index worth using.
sql <<'SQL'
CREATE TABLE local_times (local_time timestamp);
INSERT INTO local_times VALUES ('2025-03-30 02:30'), ('2025-03-30 03:30');
CREATE TABLE instants (instant timestamptz);
INSERT INTO instants SELECT timestamptz '2025-03-30 01:30Z' - n * interval '24 hours' FROM generate_series(0, 4999) n;
ANALYZE local_times, instants;
SQL
left_join="SELECT count(*) FROM instants LEFT JOIN local_times ON local_time = instant WHERE instant >= '2025-03-30'"
semi_join="SELECT count(*) FROM instants WHERE instant IN (SELECT local_time FROM local_times)"
without_key=$(sql -c "$left_join")
without_index=$(sql -c "$semi_join")
with_index=$(sql -c "CREATE INDEX ON instants (instant)" -c "$semi_join")
with_key=$(sql -c "ALTER TABLE local_times ADD PRIMARY KEY (local_time)" -c "$left_join")
seen="[left join without a key: $without_key, with: $with_key][IN without an index: $without_index, with: $with_index]"
echo "$seen"
[ "$seen" = '[left join without a key: 2, with: 1][IN without an index: 1, with: 2]' ]

#!/usr/bin/env bash
# Runs the bash block of docs/operate/runbook.md with six network namespaces as machines:  ./dev faults runbook   (as root)
# It has its own network, mounts and process ids, so nothing of it outlives this script.
set -euo pipefail
[ $$ = 1 ] || exec unshare --net --mount-proc --pid --fork --kill-child "$0"
docs=$(cd "$(dirname "$0")/../../docs" && pwd)
work=$(mktemp -d)
cd "$work"
mkdir -p bin /run/netns
ln -s "$FLAREDB_BIN" bin/flaredb
export PATH=$work/bin:$PATH no_proxy='*'
mount -t tmpfs none /run/netns
ip link add switch up type bridge
ip address add 10.77.0.254/24 dev switch
for n in 1 2 3 4 5 6; do
  ip netns add machine$n
  ip link add cable$n master switch up type veth peer name eth0 netns machine$n
  printf '%s\n' "address add 10.77.0.$n/24 dev eth0" "link set eth0 up" "link set lo up" | ip -n machine$n -batch -
done
on() { exec ip netns exec "machine$1" "${@:2}"; }

trap 'echo "the runbook has failed at: $BASH_COMMAND; logs are in $work"' ERR
# shellcheck disable=SC2016 # The backquotes are Markdown fences.
eval "$(sed -n '/^```bash$/,/^```$/{/^```/d;p}' "$docs/operate/runbook.md")"
echo "The runbook has passed. Warnings and errors of the nodes:"
grep ' WARN \| ERROR ' log? || true
# shellcheck disable=SC2154 # The evaluated block sets `pid`.
kill -9 "${pid[@]}" 2>/dev/null || true
wait 2>/dev/null
rm -rf "$work"

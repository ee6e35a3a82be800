#!/usr/bin/env bash
# PostgreSQL: the "shortest" text of a float is not always the shortest, and Rust's is not always PostgreSQL's.
#
# Programs:  PostgreSQL 15.18, conda-forge; the machine's rustc (seen with 1.95).
# Behaviour: PostgreSQL prints 1e23 with 16 digits, although it reads 1e23 as the same float. It takes no decimal midway between two floats.
#            The real 376032.125 is as near to 376032.12 as to 376032.13. PostgreSQL prints the even digit, and Rust the higher one.
# Matters:   a server, proxy or checksum in Rust that prints floats with the standard library gives another text for the same bits.
# Seen:      PostgreSQL: 9.999999999999999e+22 376032.12   Rust: 1e23 376032.13
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/pg" -c conda-forge postgresql=15.18 >&2
mkdir "$folder/data"
# PostgreSQL refuses to run as root.
as=()
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chmod 755 "$folder"
  chown 65534:65534 "$folder/data"
fi
"${as[@]}" "$folder/pg/bin/initdb" -D "$folder/data" -U postgres --locale=C --encoding=UTF8 >/dev/null
theirs=$(echo "SELECT float8 '1e23' || ' ' || real '376032.125' AS shown" |
  "${as[@]}" "$folder/pg/bin/postgres" --single -D "$folder/data" postgres | sed -n 's/.*shown = "\(.*\)"\t.*/\1/p')
echo 'fn main() { print!("{:e} {}", 1e23_f64, 376032.125_f32) }' | rustc -o "$folder/shown" -
seen="PostgreSQL: $theirs   Rust: $("$folder/shown")"
echo "$seen"
[ "$seen" = "PostgreSQL: 9.999999999999999e+22 376032.12   Rust: 1e23 376032.13" ]

# shellcheck shell=bash
# Functions for the commands in applications.py.

# Succeeds if the query $1 gives $2, in psql's unaligned form.
answers() { [ "$(psql -XAtc "$1")" = "$2" ]; }

# Repeats a command until it succeeds, for about five minutes at most.
eventually() {
  local deadline=$((SECONDS + 300))
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || return 1
    sleep 0.5
  done
}

# Succeeds if the application's server takes connections.
listens() { (: <"/dev/tcp/127.0.0.1/$PORT") 2>/dev/null; }

# Creates the extension postgis, and writes the files of map_data.py.
prepare_maps() {
  psql -c 'CREATE EXTENSION postgis'
  python3 "${BASH_ENV%/*}/map_data.py"
}

# Prints each query, and then its rows.
show() {
  for query in "$@"; do
    echo "$query"
    psql -XAtc "$query"
  done
}

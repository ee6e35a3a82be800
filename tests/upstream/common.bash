# What the scripts of this folder share. Each runs in a temporary folder of its own; see tests/compat/upstream.py.
set -euo pipefail
shopt -s inherit_errexit
repository=$(cd "$(dirname "$0")/../.." && pwd)
folder=$(mktemp -d)
as_postgres=()
cd "$folder"

clean_up() {
  [ ! -e data/postmaster.pid ] || "${as_postgres[@]}" "$FLAREDB_POSTGRES_BIN/pg_ctl" -D data -m immediate stop >/dev/null
  rm -rf "$folder"
}
trap clean_up EXIT

# $1: what the script has seen. $2: what it sees while the fault exists. The status 42 says that they differ.
expect() {
  echo "$1"
  [ "$1" = "$2" ] || exit 42
}

# $1: a crate. Prints the newest of its versions in Cargo.lock.
locked_version() {
  grep -A1 -xF "name = \"$1\"" "$repository/Cargo.lock" | sed -n 's/^version = "\(.*\)"/\1/p' | sort -V | tail -n 1
}

# $@: crates, each with an optional /FEATURE. Runs the program on the standard input with FlareDB's versions of them.
run_rust() {
  local crate
  cargo init --quiet --vcs none --name upstream
  cat >src/main.rs
  cp "$repository/Cargo.lock" .
  for crate in "$@"; do
    cargo add --quiet --no-default-features "${crate%/*}@=$(locked_version "${crate%/*}")"
    [[ $crate != */* ]] || cargo add --quiet "${crate%/*}" --features "${crate#*/}"
  done
  cargo run --quiet --release --target-dir target
}

# $1: a requirement of PyPI, which python3 can then import. Without a version, that is the latest release.
install_python() {
  "$FLAREDB_PYTHON" -m venv python
  python/bin/pip install --quiet --disable-pip-version-check "$1" >&2
  PATH=$folder/python/bin:$PATH
}

# Installs the Python package of FlareDB's major version of DataFusion, which saves compiling it.
install_datafusion() {
  local version
  version=$(locked_version datafusion)
  install_python "datafusion==${version%%.*}.*"
}

# Starts the PostgreSQL with which FlareDB is compared, on a socket in the folder.
start_postgres() {
  # PostgreSQL refuses to run as root.
  if [ "$(id -u)" = 0 ]; then
    as_postgres=(setpriv --reuid=65534 --regid=65534 --clear-groups)
    chown 65534:65534 "$folder"
  fi
  "${as_postgres[@]}" "$FLAREDB_POSTGRES_BIN/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
  "${as_postgres[@]}" "$FLAREDB_POSTGRES_BIN/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
}

# $@: arguments for psql.
sql() { "$FLAREDB_POSTGRES_BIN/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }

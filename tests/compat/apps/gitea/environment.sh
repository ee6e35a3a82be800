# shellcheck shell=bash
export GITEA_WORK_DIR=$HOME GITEA_CUSTOM=$HOME/custom GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT=true
mkdir -p custom/conf
[ -f custom/conf/app.ini ] || cat >custom/conf/app.ini <<END
[database]
DB_TYPE = postgres
HOST = $PGHOST:$PGPORT
NAME = postgres
USER = postgres
PASSWD = password
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = $PORT
DISABLE_SSH = true
[security]
INSTALL_LOCK = true
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
END

# Sends the JSON $2 to the path $1 of the API.
post() { curl -sS --fail-with-body -u alice:password --json "$2" "127.0.0.1:$PORT/api/v1/$1"; }

# Succeeds if the page $1 matches $2.
shows() { curl -fsS -u alice:password -o page "127.0.0.1:$PORT/$1" && grep -q "$2" page; }

# shellcheck shell=bash

export PYTHONPATH=.

taskq() { command taskq --dsn-env URL --expected-environment test --actor alice --yes --output json "$@"; }

# Prints the field $1 of the data in TaskQ's answer.
field() { python -c 'import json, sys; print(json.load(sys.stdin)["data"][sys.argv[1]])' "$1"; }

migrate() { taskq db migrate --plan-digest "$(taskq db plan | field plan_digest)"; }

# shellcheck shell=bash
export PHP_INI_SCAN_DIR=$HOME
printf 'extension=%s\n' ctype dom fileinfo iconv intl mbstring pgsql posix tokenizer xml xmlreader >extensions.ini
ln -sf ~/LocalSettings.php /etc/mediawiki/

# Runs a maintenance script.
run() { php8.2 "/usr/share/mediawiki/maintenance/$1.php" "${@:2}"; }

# Succeeds if the answer of the API to the query $1 contains $2.
ask() { curl -fsS "127.0.0.1:$PORT/api.php?action=query&format=json&$1" | tee answer && grep -qF "$2" answer; }

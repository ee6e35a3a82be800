# shellcheck shell=bash
export RAILS_ENV=production REDMINE_LANG=en SECRET_KEY_BASE=secret SCHEMA=$HOME/schema.rb
cd /usr/share/redmine || exit
mkdir -p instances/default/{config,log,tmp}
echo 'production: {adapter: postgresql, database: postgres}' >instances/default/config/database.yml

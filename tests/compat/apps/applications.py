"""The applications: their packages, and the commands that migrate an empty database and then do something with it.

Each runs in a folder that begins as a copy of the one here with its name, if there is one. The commands may use the
functions of `checks.sh`.
"""

import dataclasses

from tests.compat.apps.packages import CondaForge, Debian, Npm, Packages, PyPI

PSYCOPG2, PSYCOPG3 = "psycopg2-binary==2.9.13", "psycopg[binary,pool]==3.3.10"
PLAIN = "plain==0.164.1 plain-postgres==0.120.0 plain-jobs==0.57.5 plain-cache==0.31.3 plain-sessions==0.46.3"


@dataclasses.dataclass
class Application:
    name: str
    packages: Packages
    migrate: str
    work: str = "python action.py"
    # Whether the commands also run on PostGIS. They write the file `answers`, which must be the same on both servers.
    is_compared: bool = False


APPLICATIONS = [
    Application(
        "procrastinate",
        PyPI(f"procrastinate==3.10.0 {PSYCOPG3}"),
        "PYTHONPATH=. procrastinate --app tasks.app schema --apply",
        """
        export PYTHONPATH=. PROCRASTINATE_APP=tasks.app
        for _ in 1 2; do procrastinate defer --queueing-lock once --ignore-already-enqueued add '{"a": 1, "b": 2}'; done
        procrastinate worker --one-shot
        procrastinate healthchecks
        answers 'SELECT status FROM procrastinate_jobs' succeeded
    """,
    ),
    Application(
        "graphile-worker",
        Npm("graphile-worker@0.17.3"),
        'graphile-worker -c "$URL" --schema-only',
        """
        psql -c "SELECT graphile_worker.add_job('hello', json_build_object('name', 'world'))"
        graphile-worker -c "$URL" --once | tee output
        grep 'hello world' output
        answers 'SELECT count(*) FROM graphile_worker.jobs' 0
    """,
    ),
    Application("pg-boss", Npm("pg-boss@10.4.2"), "node action.js", "node action.js job"),
    Application(
        "optuna", PyPI(f"optuna==5.1.0 {PSYCOPG2}"), 'optuna create-study --storage "$URL_PSYCOPG2" --study-name study'
    ),
    Application(
        "geodjango",
        PyPI(f"django==5.2.20 {PSYCOPG2}"),
        """
        export PYTHONPATH=. DJANGO_SETTINGS_MODULE=settings
        django-admin makemigrations places
        django-admin migrate
    """,
        "DJANGO_SETTINGS_MODULE=settings python action.py",
    ),
    Application("geoalchemy", PyPI(f"geoalchemy2==0.21.0 {PSYCOPG2}"), "python action.py create"),
    # UUID7 and virtual columns need PostgreSQL 18, and AnyValue needs 16.
    Application(
        "django",
        PyPI(f"django==6.1.4 {PSYCOPG3}", python="3.13"),
        """
        export PYTHONPATH=. DJANGO_SETTINGS_MODULE=settings
        django-admin makemigrations ledger
        django-admin migrate
    """,
        "DJANGO_SETTINGS_MODULE=settings python action.py",
    ),
    # Plain's preflight check refuses a PostgreSQL before 16.
    # With --check, sync fails if the catalogs differ from the models.
    Application(
        "plain",
        PyPI(f"{PLAIN} {PSYCOPG3}", python="3.13"),
        """
        plain preflight
        plain migrations create notes
        plain postgres sync
        plain postgres sync --check
    """,
        """
        plain shell < action.py
        plain jobs worker --max-processes 1 &
        eventually answers 'SELECT status FROM plainjobs_jobresult' SUCCESSFUL
        answers 'SELECT key, value FROM plaincache_cacheditem' 'words|5'
    """,
    ),
    # TaskQ asks for the SET option of a role, which came with PostgreSQL 16.
    # Its migrations stop halfway, until the database is bound to an environment.
    Application(
        "taskq",
        PyPI("outlabs-taskq==0.1.0a41", python="3.13"),
        """
        . ./environment.sh
        migrate && exit 1
        identity=$(command taskq --dsn-env URL --output json target show | field installation_id)
        taskq --expected-installation-id "$identity" target bind test --expected-binding-version 0
        migrate
    """,
        """
        . ./environment.sh
        echo '{}' > profile.json
        taskq queue ensure sums --input profile.json
        for _ in 1 2; do taskq job enqueue --queue sums --type add --payload '{"a": 1, "b": 2}' --idempotency-key once; done
        taskq worker run --registry tasks:registry --queue sums --environment test &
        eventually answers 'SELECT status, result FROM taskq.jobs' 'succeeded|{"total": 3}'
        taskq db verify
    """,
    ),
    Application("dbos", PyPI(f"dbos==3.8.0 {PSYCOPG3}"), 'dbos migrate --sys-db-url "$URL"'),
    Application(
        "kinto",
        PyPI("kinto[postgresql]==26.5.0"),
        "kinto migrate --ini kinto.ini",
        """
        kinto start --ini kinto.ini --port "$PORT" &
        python action.py
    """,
    ),
    Application(
        "jupyterhub",
        PyPI(f"jupyterhub==6.1.1 {PSYCOPG2}"),
        """
        python -c 'import os; from jupyterhub import orm; orm.new_session_factory(os.environ["URL_PSYCOPG2"])'
        jupyterhub upgrade-db
    """,
    ),
    # Newer versions of SQLAlchemy choose psycopg 3, for which dagster's NOTIFY is not written.
    Application(
        "dagster",
        PyPI(f"dagster==1.13.27 dagster-postgres==0.29.27 SQLAlchemy==2.0.59 {PSYCOPG2}"),
        "dagster instance migrate",
    ),
    Application(
        "buildbot",
        PyPI(f"buildbot==4.3.0 buildbot-worker==4.3.0 {PSYCOPG2}"),
        """
        buildbot create-master --db "$URL_PSYCOPG2" .
        buildbot upgrade-master .
    """,
        """
        buildbot start .
        buildbot sendchange --master "127.0.0.1:$PORT" --auth alice:password --who alice --revision 1 file
        eventually answers 'SELECT results FROM builds WHERE complete_at IS NOT NULL' 0
        answers 'SELECT sum(num_lines) > 3000 FROM logs' t
        buildbot stop .
    """,
    ),
    Application(
        "prefect",
        PyPI("prefect==3.9.8 asyncpg==0.32.0"),
        "prefect server database upgrade -y",
        """
        PREFECT_SERVER_ALLOW_EPHEMERAL_MODE=true python action.py
        answers 'SELECT count(*) FROM task_run' 1
    """,
    ),
    Application(
        "wagtail",
        PyPI(f"wagtail==8.0.1 {PSYCOPG3}"),
        """
        wagtail start pages
        cp local.py pages/pages/settings/
        python pages/manage.py migrate --noinput
    """,
        """
        python pages/manage.py createsuperuser --noinput --username alice --email alice@example.org
        python pages/manage.py shell < action.py
    """,
    ),
    Application(
        "tryton",
        PyPI(f"trytond==8.2.1 trytond_party==8.2.* {PSYCOPG3}"),
        """
        echo 'a long password' > password
        export TRYTOND_DATABASE__URI=${URL%/*}/ TRYTONPASSFILE=password
        trytond-admin -d postgres -u party --activate-dependencies --email alice@example.org
    """,
        "TRYTOND_DATABASE__URI=${URL%/*}/ python action.py",
    ),
    Application(
        "dbt",
        PyPI("dbt-postgres==1.11.0 dbt-core==1.11.16"),
        """
        psql -f source.sql
        dbt build
    """,
        """
        psql -c "INSERT INTO orders VALUES (1001, 1, 5, 'open'); UPDATE orders SET state = 'paid' WHERE id = 1"
        dbt build
        answers 'SELECT count(*), sum(total) FROM marts.totals' '10|500505'
        answers 'SELECT count(*) FROM marts.ledger' 1001
        answers 'SELECT state FROM marts.history WHERE id = 1 AND dbt_valid_to IS NOT NULL' open
        dbt docs generate
        grep -q model.shop.ledger target/catalog.json
    """,
    ),
    Application(
        "postgraphile",
        Npm("postgraphile@4.14.1"),
        "psql -f schema.sql",
        """
        postgraphile -c "$URL" -s blog --default-role visitor --host 127.0.0.1 --port "$PORT" &
        eventually listens
        node action.js
    """,
    ),
    Application(
        "pgtap",
        Debian("postgresql-15-pgtap libtap-parser-sourcehandler-pgtap-perl"),
        """
        psql -q -f /usr/share/postgresql/15/extension/pgtap--1.2.0.sql -f schema.sql
    """,
        """
        pg_prove --verbose passing.sql
        pg_prove --verbose --runtests --schema checks
        pg_prove failing.sql > output && exit 1
        grep 'Failed 4/4 subtests' output
    """,
    ),
    # The collector bgwriter of this release reads columns that PostgreSQL 17 has removed.
    Application(
        "postgres-exporter",
        Debian("prometheus-postgres-exporter"),
        "pgbench --initialize --init-steps dtp",
        """
        DATA_SOURCE_NAME="$URL?sslmode=disable" prometheus-postgres-exporter --no-collector.bgwriter --web.listen-address "127.0.0.1:$PORT" 2> log &
        eventually listens
        curl -fsS -o metrics "127.0.0.1:$PORT/metrics"
        grep -E 'level=(error|warn)|namespace=' log && exit 1
        grep -x 'pg_up 1' metrics
        grep -x 'pg_exporter_last_scrape_error 0' metrics
        grep '^pg_stat_database_xact_commit{.*datname="postgres".*} [1-9]' metrics
        grep '^pg_stat_activity_count{datname="postgres".*state="active".*} 1' metrics
        grep '^pg_settings_max_connections{.*} [1-9]' metrics
    """,
    ),
    # PgBouncer refuses to run as root, which everybody is in the namespace.
    Application(
        "pgbouncer",
        Debian("pgbouncer"),
        "pgbench --initialize",
        """
        printf '[databases]\\n* = host=%s port=%s\\n[pgbouncer]\\nlisten_port = %s\\n' "$PGHOST" "$PGPORT" "$PORT" | cat - pool.ini > pgbouncer.ini
        unshare --map-user=1 /usr/sbin/pgbouncer pgbouncer.ini &
        eventually listens
        export PGPORT=$PORT
        pgbench --protocol extended --client 20 --transactions 10
        answers 'SELECT count(*), sum(delta) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history' '200|t'
        for zone in Asia/Tokyo Europe/Vienna; do PGTZ=$zone answers 'SHOW TimeZone' $zone; done
        psql -c 'SELECT pg_sleep(600)' 2> output &
        eventually answers "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)'" 1
        kill -INT $!
        eventually grep 'canceling statement due to user request' output
    """,
    ),
    Application(
        "redmine",
        Debian("redmine redmine-pgsql"),
        """
        . ./environment.sh
        rake db:migrate
        rake redmine:load_default_data
    """,
        """
        . ./environment.sh
        bin/rails runner ~/action.rb
    """,
    ),
    Application(
        "mediawiki",
        Debian("mediawiki php-cli php-pgsql"),
        """
        . ./environment.sh
        run install --confpath ~ --dbtype postgres --dbserver "$PGHOST" --dbport "$PGPORT" --dbname postgres \\
            --dbuser postgres --dbpass password --pass 'a long password' Wiki Alice
        run update --quick
    """,
        """
        . ./environment.sh
        echo 'A first text.' | run edit --user Alice Fox
        echo 'The quick brown fox jumps over the [[Dog]]. [[Category:Animals]]' | run edit --user Alice Fox
        echo 'Fox|Red fox' | run moveBatch
        run runJobs
        run getText 'Red fox' | grep 'quick brown'
        answers "SELECT cat_pages FROM mediawiki.category WHERE cat_title = 'Animals'" 1
        php8.2 -S "127.0.0.1:$PORT" -t /usr/share/mediawiki &
        eventually listens
        ask 'list=search&srwhat=text&srsearch=jumping' '"title":"Red fox"'
        ask 'list=backlinks&bltitle=Dog' '"title":"Red fox"'
        ask 'list=recentchanges&rcprop=loginfo' '"logtype":"move"'
        echo 'Red fox' | run deleteBatch
        answers 'SELECT count(*) FROM mediawiki.archive' 3
    """,
    ),
    Application(
        "gitea",
        CondaForge("gitea=1.25.5"),
        """
        . ./environment.sh
        gitea migrate
    """,
        """
        . ./environment.sh
        gitea admin user create --admin --username alice --password password --email alice@example.org --must-change-password=false
        gitea web --port "$PORT" &
        eventually listens
        post user/repos '{"name": "notes", "auto_init": true}'
        post repos/alice/notes/labels '{"name": "bug", "color": "#ff0000"}'
        post repos/alice/notes/issues '{"title": "It crashes", "labels": [1], "assignees": ["alice"]}'
        post repos/alice/notes/issues/1/comments '{"body": "Often"}'
        post repos/alice/notes/contents/fix '{"content": "Zml4", "new_branch": "fix"}'
        post repos/alice/notes/pulls '{"title": "A fix", "body": "Closes #1", "head": "fix", "base": "main"}'
        eventually post repos/alice/notes/pulls/2/merge '{"Do": "merge"}'
        eventually shows 'api/v1/repos/issues/search?state=closed&labels=bug&q=crashes' '"title":"It crashes"'
        shows api/v1/users/alice/heatmap '"contributions":[1-9]'
        shows alice/notes/issues/1 Often
        shows alice/notes/activity 'A fix'
    """,
    ),
    Application("minion", Debian("libminion-perl libmojo-pg-perl"), "perl action.pl", "perl action.pl jobs"),
    Application(
        "powerdns",
        Debian("pdns-server pdns-backend-pgsql pdns-tools"),
        "psql -f /usr/share/pdns-backend-pgsql/schema/schema.pgsql.sql",
        """
        util() { pdnsutil --config-dir . "$@"; }
        util load-zone example.org example.org.zone
        util secure-zone example.org
        util rectify-zone example.org
        util check-zone example.org
        /usr/sbin/pdns_server --config-dir=. --socket-dir=. --local-port="$PORT" &
        eventually listens
        sdig 127.0.0.1 "$PORT" www.example.org A | grep 192.0.2.1
        util replace-rrset example.org www A 192.0.2.2
        util rectify-zone example.org
        sdig 127.0.0.1 "$PORT" www.example.org A | grep 192.0.2.2
        sdig 127.0.0.1 "$PORT" other.example.org A dnssec | grep '^1.ns.example.org.*NSEC.www.example.org'
    """,
    ),
    Application(
        "qgis",
        Debian("python3-qgis qgis-providers"),
        "prepare_maps; psql -f layers.sql",
        "QT_QPA_PLATFORM=offscreen /usr/bin/python3 action.py > answers",
        is_compared=True,
    ),
    Application("shp2pgsql", Debian("postgis gdal-bin"), "prepare_maps", "bash action.sh > answers", is_compared=True),
    Application("ogr2ogr", Debian("gdal-bin"), "prepare_maps", "bash action.sh > answers", is_compared=True),
    Application(
        "osm2pgsql",
        Debian("osm2pgsql"),
        "prepare_maps; psql -c 'CREATE EXTENSION hstore'",
        "bash action.sh > answers",
        is_compared=True,
    ),
    Application(
        "geopandas",
        PyPI(f"geopandas==1.2.1 geoalchemy2==0.21.0 {PSYCOPG2}"),
        "prepare_maps",
        "python action.py > answers",
        is_compared=True,
    ),
    Application(
        "tipg",
        PyPI("tipg==1.6.1 uvicorn==0.58.0 httpx==0.29.0 mapbox-vector-tile==2.2.0"),
        "prepare_maps; psql -f layers.sql -f schema.sql",
        """
        DATABASE_URL="$URL" uvicorn tipg.main:app --port "$PORT" &
        eventually listens
        python action.py > answers
    """,
        is_compared=True,
    ),
]

"""The applications: their packages, and the commands that migrate an empty database and then do something with it.

Each runs in a folder that begins as a copy of the one here with its name. The first package is the application.
"""

import dataclasses

PSYCOPG2, PSYCOPG3 = "psycopg2-binary==2.9.13", "psycopg[binary,pool]==3.3.10"


@dataclasses.dataclass
class Application:
    packages: list
    migrate: str
    work: str = "python action.py"

    def __post_init__(self):
        package, self.version = self.packages[0].replace("==", "@").rsplit("@", 1)
        self.name = package.split("[")[0]
        self.node = "==" not in self.packages[0]


APPLICATIONS = [
    Application(["procrastinate==3.10.0", PSYCOPG3], "PYTHONPATH=. procrastinate --app tasks.app schema --apply", """
        export PYTHONPATH=. PROCRASTINATE_APP=tasks.app
        for _ in 1 2; do procrastinate defer --queueing-lock once --ignore-already-enqueued add '{"a": 1, "b": 2}'; done
        procrastinate worker --one-shot
        procrastinate healthchecks
        [ "$(psql -Atc 'SELECT status FROM procrastinate_jobs')" = succeeded ]
    """),
    Application(["graphile-worker@0.17.3"], 'graphile-worker -c "$URL" --schema-only', """
        psql -c "SELECT graphile_worker.add_job('hello', json_build_object('name', 'world'))"
        graphile-worker -c "$URL" --once | tee output
        grep 'hello world' output
        [ "$(psql -Atc 'SELECT count(*) FROM graphile_worker.jobs')" = 0 ]
    """),
    Application(["pg-boss@10.4.2"], "node action.js", "node action.js job"),
    Application(["optuna==5.1.0", PSYCOPG2], 'optuna create-study --storage "$URL_PSYCOPG2" --study-name study'),
    Application(["dbos==3.8.0", PSYCOPG3], 'dbos migrate --sys-db-url "$URL"'),
    Application(["kinto[postgresql]==26.5.0"], "kinto migrate --ini kinto.ini", """
        kinto start --ini kinto.ini --port "$PORT" &
        python action.py
    """),
    Application(["jupyterhub==6.1.1", PSYCOPG2], """
        python -c 'import os; from jupyterhub import orm; orm.new_session_factory(os.environ["URL_PSYCOPG2"])'
        jupyterhub upgrade-db
    """),
    # Newer versions of SQLAlchemy choose psycopg 3, for which dagster's NOTIFY is not written.
    Application(["dagster==1.13.27", "dagster-postgres==0.29.27", "SQLAlchemy==2.0.59", PSYCOPG2], "dagster instance migrate"),
    Application(["buildbot==4.3.0", "buildbot-worker==4.3.0", PSYCOPG2], """
        buildbot create-master --db "$URL_PSYCOPG2" .
        buildbot upgrade-master .
    """, """
        buildbot start .
        buildbot sendchange --master "127.0.0.1:$PORT" --auth alice:password --who alice --revision 1 file
        until [ "$(psql -Atc 'SELECT results FROM builds WHERE complete_at IS NOT NULL')" = 0 ]; do sleep 1; done
        [ "$(psql -Atc 'SELECT sum(num_lines) > 3000 FROM logs')" = t ]
        buildbot stop .
    """),
    Application(["prefect==3.9.8", "asyncpg==0.32.0"], "prefect server database upgrade -y", """
        PREFECT_SERVER_ALLOW_EPHEMERAL_MODE=true python action.py
        [ "$(psql -Atc 'SELECT count(*) FROM task_run')" = 1 ]
    """),
    Application(["wagtail==8.0.1", PSYCOPG3], """
        wagtail start pages
        cp local.py pages/pages/settings/
        python pages/manage.py migrate --noinput
    """, """
        python pages/manage.py createsuperuser --noinput --username alice --email alice@example.org
        python pages/manage.py shell < action.py
    """),
]

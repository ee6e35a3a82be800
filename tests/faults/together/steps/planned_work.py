"""Steps that ask before they stop nodes, and whose sessions move."""

import contextlib

from tests.faults.together.patience import PATIENCE_SECONDS, exit_status, insist, require, until
from tests.faults.together.step import step
from tests.faults.together.steps.nodes import come_back
from tests.harness.proxy import answers_ready
from tests.harness.servers import free_ports


def reserve(source, n):
    """Waits until node `n` may stop, and takes the lease on that stop."""
    flags = ["--reserve", "--wait", "--timeout", "20s"]
    insist(f"node {n + 1} may stop", lambda: source.call("ctl store may-stop", source.store(n), *flags))


def wait_for_exit(source, n):
    status = exit_status(f"node {n + 1}", source.processes[n])
    require(status == 0, f"node {n + 1} ended with {status} after a planned stop")


def restart_in_phases(source, n):
    source.processes[n].terminate()
    wait_for_exit(source, n)
    come_back(source, n)


@step("ctl store may-stop", "flaredb.may_stop()", since=9)
def ask_and_restart_node(turn):
    source = turn.source
    n, other = turn.rng.sample(range(source.count), 2)
    other_store = source.store(other)
    question = "SELECT may_stop FROM flaredb.may_stop(%s)"
    until("SQL says that a node may stop", lambda: turn.sql.value(question, other_store))

    reserve(source, n)
    require(not turn.sql.value(question, other_store), "two nodes of three may stop at once")
    restart_in_phases(source, n)


@step("ctl cluster stop")
def stop_cluster(turn):
    source = turn.source
    nodes = range(source.count)
    done = turn.program.attempt("ctl cluster stop", *source.endpoint())
    require(done.returncode == 0, f"ctl cluster stop: {done.stderr}")

    for n in nodes:
        wait_for_exit(source, n)
    come_back(source, *nodes)


@contextlib.contextmanager
def running_proxy(turn):
    """Yields the port of a new proxy, which has a certificate of its own."""
    source = turn.source
    source.make_certificate("create-proxy", "127.0.0.1", "--overwrite")

    port, http = free_ports(2)
    flags = ["--listen", f"127.0.0.1:{port}", "--http-listen", f"127.0.0.1:{http}", *source.security()]
    flags += ["--join", ",".join(f"127.0.0.1:{founder}" for founder in source.founders)]
    proxy = turn.program.launch_with_log(turn.site.folder / "proxy.log", "proxy", *flags)
    try:
        until("the proxy is ready", lambda: answers_ready(http))
        yield port
    finally:
        proxy.terminate()
    status = exit_status("the proxy", proxy)
    require(status == 0, f"the proxy ended with {status}")


@step("proxy", "cert create-proxy", since=9)
def move_session(turn):
    """A session through a proxy outlives its host, with its role, its setting and its prepared statement."""
    source = turn.source
    with (
        running_proxy(turn) as port,
        source.connect(0, turn.database, port=port) as session,
    ):
        session.execute(f"SET ROLE tenant; SET statement_timeout = '{PATIENCE_SECONDS}s'")
        session.execute("PREPARE own AS SELECT current_user, current_setting('statement_timeout')")
        before = session.execute("EXECUTE own").fetchone()

        host = source.sql.index(int(session.execute("SHOW port").fetchone()[0]))
        reserve(source, host)
        restart_in_phases(source, host)
        after = session.execute("EXECUTE own").fetchone()
        require(after == before, f"a session has {after} instead of {before} after its move")

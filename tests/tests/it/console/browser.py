"""Scenarios for the console in Debian's Chromium, run by browser.rs with the arguments SCENARIO NODES_AS_JSON."""

import concurrent.futures
import json
import os
import pathlib
import signal
import sys
import tempfile

import psycopg
from selenium import webdriver
from selenium.webdriver.common.by import By

from tests.harness.console import DEADLINE_SECONDS, PASSWORD, Console
from tests.harness.servers import Postgres

# Harmless markup. If a page parsed it, the page would have an element <u>.
MARKUP = "<u>x</u>"


def connect(node):
    return psycopg.connect(node["dsn"], password=PASSWORD, autocommit=True)


def failover(console, nodes, sql):
    stores = dict(sql.execute("SELECT address, store_id FROM flaredb.stores").fetchall())

    def leaders(node):
        words = console.text(f"#lane-{stores[node['grpc']]} .muted").split()
        return int(words[0]) if words else 0

    console.log_in()
    console.expect(".figures", "3 of 3")
    victim = nodes[1]
    # Region 2 is led by the victim for certain, whatever PD's balancing has done so far.
    console.driver.get(f"{console.url}#regions/2")
    row = f"//*[@id='region']//tr[contains(., 'Store {stores[victim['grpc']]}')]"
    console.expect("#region", "leader")
    if console.driver.find_elements(By.XPATH, f"{row}//button"):
        console.click("Make leader", row)
    console.until("the victim leads", lambda: console.driver.find_element(By.XPATH, f"{row}//*[text()='leader']"))
    console.click("Overview")
    console.until("the map shows its leaders", lambda: leaders(victim) > 0)

    os.kill(victim["pid"], signal.SIGKILL)
    console.expect("#attention", f"Store {stores[victim['grpc']]} is disconnected")
    console.expect("#attention", "under-replicated")
    console.expect(".figures", "2 of 3")
    regions = sql.execute("SELECT count(*) FROM flaredb.regions").fetchone()[0]
    console.until(
        "the others lead all regions", lambda: leaders(victim) == 0 and leaders(nodes[0]) + leaders(nodes[2]) == regions
    )
    console.expect("#events", f"moved from store {stores[victim['grpc']]} to store")


def blocked_statement(console, nodes, sql):
    sql.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int)")
    sql.execute("INSERT INTO accounts VALUES (7, 0)")
    sql.execute("BEGIN")
    sql.execute("UPDATE accounts SET balance = 1 WHERE id = 7")
    blocked = in_background(nodes[0], "UPDATE accounts SET balance = 2 WHERE id = 7")

    console.log_in()
    console.click("1 statement is blocked for over 5 s")
    console.expect(".wait.blocked", f"wants accounts (7), blocked by {sql.info.backend_pid}")
    console.expect(".wait.blocked", "SET balance = 2")
    console.expect("#sessions", "Store 1")
    console.click("Cancel", "//*[@id='waits']")
    console.click("Cancel statement", "//dialog")
    error = blocked.exception(DEADLINE_SECONDS)
    assert isinstance(error, psycopg.errors.QueryCanceled) and "user request" in str(error), error
    console.expect("#waits", "No session waits")
    sql.execute("COMMIT")


def past_lock_wait(console, nodes, sql):
    sql.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int)")
    sql.execute("INSERT INTO accounts VALUES (7, 0)")
    sql.execute("SELECT pg_sleep(2) AS before_the_peak")
    sql.execute("BEGIN")
    sql.execute("UPDATE accounts SET balance = 1 WHERE id = 7")
    waiters = [in_background(nodes[0], "UPDATE accounts SET balance = balance + 2 WHERE id = 7") for _ in range(5)]

    console.log_in()
    console.click(f"Session {sql.info.backend_pid} is idle in its transaction, and blocks others at a row of accounts")
    console.expect("#findings", "pg_terminate_backend")
    sql.execute("COMMIT")
    concurrent.futures.wait(waiters)

    console.expect("#wait-statements", "before_the_peak")
    console.click("Peak")
    console.expect("#wait-scope", "Whole chart")
    console.expect("#wait-statements tbody tr", "balance = balance +")
    console.expect("#wait-statements tbody tr", "Locks")
    console.expect("#wait-locks", "accounts (7)")
    console.expect("#wait-locks", f"Session {sql.info.backend_pid}, idle after")


def stuck_subscription(console, _nodes, sql):
    def lag_seconds():
        number, unit = console.text("#subscriptions td:last-child").split()[:2]
        return float(number) * {"s": 1, "min": 60}.get(unit, 0)

    with tempfile.TemporaryDirectory() as folder:
        # PostgreSQL may run as another user.
        for parent in (pathlib.Path(folder), pathlib.Path(folder).parent):
            parent.chmod(0o755)
        with Postgres(pathlib.Path(folder) / "publisher", standbys=0) as publisher:
            publisher.sql("ALTER SYSTEM SET wal_level = logical")
            publisher.crash()
            publisher.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE PUBLICATION all_orders FOR TABLE orders")
            sql.execute("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)")
            source = f"host=127.0.0.1 port={publisher.sql_port()} user=postgres"
            sql.execute(f"CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION all_orders WITH (copy_data = off)")
            publisher.sql("INSERT INTO orders VALUES (1)")

            console.log_in()
            console.expect("#attention", "ubscription")
            console.click("Replication")
            for text in ("failing", "orders", "duplicate key", "finished at"):
                console.expect("#subscriptions", text)
            # Each retry would begin a wrong lag anew.
            console.until("the lag grows beyond the pause between retries", lambda: lag_seconds() >= 12)
            sql.execute("DELETE FROM orders")
            console.expect("#subscriptions", "applying")


def frozen_node(console, nodes, _sql):
    console.log_in()
    console.until("the findings are up to date", lambda: console.text("#attention") and not console.text(".banner"))
    os.kill(nodes[0]["pid"], signal.SIGSTOP)
    try:
        console.expect(".banner", "is overdue. What you see is")
        assert not console.driver.find_elements(By.CSS_SELECTOR, ".finding.good, .content:not(.stale)")
    finally:
        os.kill(nodes[0]["pid"], signal.SIGCONT)
    console.until("the page is up to date again", lambda: not console.driver.find_elements(By.CLASS_NAME, "stale"))


def lost_quorum(console, nodes, _sql):
    console.log_in()
    console.expect(".figures", "3 of 3")
    for node in nodes[1:]:
        os.kill(node["pid"], signal.SIGKILL)
    console.expect("#attention", "quorum")
    console.expect(".banner", "What you see is")
    assert not console.driver.find_elements(By.CSS_SELECTOR, ".finding.good, .content:not(.stale)")


def in_background(node, statement):
    session = connect(node)
    session.execute(f"SET statement_timeout = '{3 * DEADLINE_SECONDS}s'")
    return concurrent.futures.ThreadPoolExecutor().submit(session.execute, statement)


def prepared_holder(console, nodes, sql):
    sql.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int)")
    sql.execute("INSERT INTO accounts VALUES (7, 0)")
    for statement in ("BEGIN", "UPDATE accounts SET balance = 1", "PREPARE TRANSACTION 'forgotten'"):
        sql.execute(statement)
    waiters = [in_background(nodes[0], "UPDATE accounts SET balance = 2 WHERE id = 7") for _ in range(2)]

    console.log_in()
    console.click("Sessions")
    console.expect("#waits", "A prepared or an ended transaction holds the lock")
    console.until("both wait", lambda: len(console.driver.find_elements(By.CSS_SELECTOR, ".wait.blocked")) == 2)
    sql.execute("ROLLBACK PREPARED 'forgotten'")
    concurrent.futures.wait(waiters)


def late_cancel(console, nodes, sql):
    session = connect(nodes[0])
    runner = concurrent.futures.ThreadPoolExecutor(1)
    sql.execute("SELECT pg_advisory_lock(1), pg_advisory_lock(2)")
    first, second = (runner.submit(session.execute, f"SELECT pg_advisory_lock({n})") for n in (1, 2))
    try:
        console.log_in()
        console.click("Sessions")
        console.click("Cancel", "//*[@id='sessions']")
        console.expect("dialog", "pg_advisory_lock(1)")
        sql.execute("SELECT pg_advisory_unlock(1)")
        first.result(DEADLINE_SECONDS)
        console.expect(".wait.blocked", "pg_advisory_lock(2)")
        console.click("Cancel statement", "//dialog")
        console.expect("#toasts", "That statement has ended")
    finally:
        sql.execute("SELECT pg_advisory_unlock_all()")
    second.result(DEADLINE_SECONDS)


def long_lists(console, _nodes, sql):
    sql.execute("CREATE EXTENSION pg_stat_statements")
    for n in range(60):
        sql.execute(f"SELECT pg_sleep(0.1) AS slow_{n}")
    for _ in range(3):
        sql.execute("SELECT 1 AS frequent")
    sql.execute('CREATE TABLE "Äpfel" (id int PRIMARY KEY)')
    sql.execute("CREATE TABLE pears (id int PRIMARY KEY, n int CONSTRAINT by_number UNIQUE)")

    console.log_in()
    console.click("Statements")
    console.click("Calls")
    console.expect("#statements tbody tr", "frequent")

    console.click("Tables")
    console.expect("#tables", "pears")
    search = console.driver.find_element(By.CSS_SELECTOR, "input[type=search]")
    for text, shown, hidden in (("äpfel", "Äpfel", "pears"), ("BY_NUM", "pears", "Äpfel")):
        search.clear()
        search.send_keys(text)
        console.until(text, lambda: shown in console.text("#tables") and hidden not in console.text("#tables"))

    console.click("Regions")
    console.expect(".columns", "Region")
    search = console.driver.find_element(By.CSS_SELECTOR, "input[type=search]")
    search.send_keys("plums\n")
    console.expect("#toasts", "No region or table matches")
    search.clear()
    search.send_keys("äpfel\n")
    console.expect("#region", "Äpfel")


def refusals(console, _nodes, sql):
    sql.execute(f"CREATE USER ann PASSWORD '{PASSWORD}'")
    console.log_in("ann", "wrong")
    console.expect(".error", "password authentication failed")
    console.log_in("ann")
    console.expect(".error", "needs the privileges of pg_monitor")

    sql.execute("GRANT pg_monitor TO ann")
    console.log_in("ann")
    console.click("Stores")
    console.expect("#stores", "Store 1")
    assert "Drain" not in console.text("#stores")
    sql.execute("REVOKE pg_monitor FROM ann")
    console.expect(".login", "Your login has ended")


def hostile_names(console, nodes, sql):
    sql.execute("CREATE EXTENSION pg_stat_statements")
    sql.execute(f"""CREATE USER "{MARKUP}" SUPERUSER PASSWORD '{PASSWORD}'""")
    other = psycopg.connect(nodes[0]["dsn"], user=MARKUP, password=PASSWORD, application_name=MARKUP, autocommit=True)
    other.execute(f'CREATE TABLE "{MARKUP}" (key text PRIMARY KEY)')
    other.execute(f"""ALTER TABLE "{MARKUP}" SPLIT AT VALUES ('{MARKUP}')""")
    other.execute(f'SELECT count(*) FROM "{MARKUP}"')
    other.execute(f'SELECT pg_sleep(2) AS "{MARKUP}"')
    region = sql.execute("SELECT region_id FROM flaredb.regions WHERE start_pretty LIKE '(%'").fetchone()[0]

    console.log_in(MARKUP)
    console.expect(".account", MARKUP)
    pages = {
        "overview": (".chart", "total"),
        f"regions/{region}": ("#region", MARKUP),
        "tables": ("#tables", MARKUP),
        "heat": (".tools", "requests/s"),
        "metrics": (".columns", "Free disk space"),
        "sessions": ("#sessions", MARKUP),
        "insights": ("#wait-statements", MARKUP),
        "usage": ("#usage", "postgres"),
        "jobs": (".content", "No COPY"),
        "replication": ("#slots", "no replication slot"),
        "backups": ("#backups", "No backups"),
        "stores": ("#stores", "Store 1"),
        "statements": ("#statements", MARKUP),
    }
    for page, (selector, text) in pages.items():
        console.driver.get(f"{console.url}#{page}")
        console.expect(selector, text)
        assert not console.driver.find_elements(By.TAG_NAME, "u"), page
    console.driver.find_element(By.CSS_SELECTOR, "input[type=search]").send_keys(f'FROM "{MARKUP}"')
    console.until(
        "one statement is found",
        lambda: len(console.driver.find_elements(By.CSS_SELECTOR, "#statements tbody tr")) == 1,
    )
    console.click("Plan", "//tr[contains(., 'SELECT count(*) FROM \"')]")
    console.expect("#plan", MARKUP)
    assert not console.driver.find_elements(By.TAG_NAME, "u")


def shared_region(console, _nodes, sql):
    # In a new test cluster, the first table shares the region of the system tables, and the second has one of its own.
    for name in ("first", "second", "idle"):
        sql.execute(f"CREATE TABLE {name} (id int PRIMARY KEY)")
    sql.execute("CREATE TABLE busy (id int PRIMARY KEY, n int UNIQUE)")
    sql.execute("INSERT INTO busy SELECT n, n FROM generate_series(1, 500) n")

    def cells(name):
        return [
            cell.text for cell in console.driver.find_elements(By.XPATH, f"//*[@id='tables']//tr[td[1]='{name}']/td")
        ]

    def shows_writes():
        sql.execute("UPDATE busy SET n = -n WHERE id = 1")
        return cells("busy")[-1] not in ("–", "0")

    console.log_in()
    console.click("Tables")
    console.expect("#tables", "busy_n_key")
    console.expect("#tables", "KiB")
    console.until("the writes are shown", shows_writes)
    console.until("the other table has no size and no load", lambda: cells("idle")[2:] == ["0 B", "0", "0", "0", "0"])
    console.click("Regions")
    console.expect(".columns", "2 tables: idle, busy")
    console.expect(".columns", "system and first")


# Drops the page's timers of three seconds or more, so that it stays as it is shortly after opening.
NO_LONG_TIMERS = """
const realSetTimeout = setTimeout;
window.setTimeout = (run, ms) => (ms >= 3000 ? 0 : realSetTimeout(run, ms));
"""


def first_figures(console, _nodes, sql):
    # The rows are still in the memtable, which the estimate of a region's size mostly misses.
    sql.execute("CREATE TABLE wide (id int PRIMARY KEY, body text)")
    sql.execute("INSERT INTO wide SELECT n, repeat('x', 1000) FROM generate_series(1, 1500) n")

    console.log_in()
    console.expect(".figures", "MiB")
    size = console.text(".figures .card:nth-child(3) .figure")

    console.driver.execute_script(NO_LONG_TIMERS)
    console.click("Tables")
    console.expect("#total-size", size)
    console.expect("#databases", size)
    console.expect("#tables", size)
    console.until("all rates are shown", lambda: "–" not in console.text("#tables"))


# Answers the page's requests for the snapshot with 10,000 regions on five stores.
LARGE_CLUSTER = """
const realFetch = fetch;
window.fetch = async (url, options) => {
  if (!url.startsWith("/api/cluster")) return realFetch(url, options);
  const answer = await (await realFetch("/api/cluster", options)).json();
  const store = (n) => 1 + (n % 5);
  answer.snapshot.stores = [1, 2, 3, 4, 5].map((id) => ({ ...answer.snapshot.stores[0], id, leaders: 2000, replicas: 6000 }));
  answer.snapshot.labels = Array.from({ length: 20 }, (_, n) => `table_${n}`);
  answer.snapshot.regions = Array.from({ length: 10000 }, (_, n) => {
    const first = (n * n) % 97;
    return [n + 1, Math.floor(n / 500), store(first), [store(first), store(first + 1), store(first + 2)], [], 1 << 26, n % 7, n % 3];
  });
  return Response.json(answer);
};
"""

# The shortest of five redraws, in milliseconds. The others may have waited for a busy machine.
REDRAW_MS = """
return Math.min(...Array.from({ length: 5 }, () => {
  const start = performance.now();
  dispatchEvent(new Event("snapshot"));
  return performance.now() - start;
}));
"""


def large_map(console, _nodes, _sql):
    console.log_in()
    console.click("Regions")
    console.driver.execute_script(LARGE_CLUSTER)
    console.expect(".tools", "drag to zoom")
    redraw_ms = console.driver.execute_script(REDRAW_MS)
    assert redraw_ms < 1000, f"a redraw takes {redraw_ms} ms"
    canvas = console.driver.find_element(By.TAG_NAME, "canvas")
    webdriver.ActionChains(console.driver).drag_and_drop_by_offset(canvas, 100, 0).perform()
    console.expect(".tools", "of 10,000 regions")
    console.click("Show all")
    console.expect(".tools", "drag to zoom")
    console.driver.execute_script("location.hash = 'regions/6501'")
    console.expect("#region", "Region 6501")


def main():
    scenario, nodes = globals()[sys.argv[1]], json.loads(sys.argv[2])
    with connect(nodes[0]) as sql:
        sql.execute(f"ALTER ROLE postgres PASSWORD '{PASSWORD}'")
        with Console(nodes[0]["url"]) as console:
            scenario(console, nodes, sql)
            console.check_log()


if __name__ == "__main__":
    main()

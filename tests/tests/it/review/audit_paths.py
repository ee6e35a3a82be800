"""Each way to a table's rows leaves an audit line, and a log that cannot be written stops them."""

import json
import pathlib
import re
import subprocess
import tempfile

from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB
from tests.tests.it.review.node import AuditedNode

WAIT_SECONDS = 60


def check_statements(checks, node, folder):
    """Each statement has its own table, for which only `pgaudit.role` selects a line."""
    statements = {
        "by_key": ["SELECT * FROM by_key WHERE k = 1"],
        "prepared": ["PREPARE p AS TABLE prepared", "EXECUTE p"],
        "past": ["SELECT * FROM past AS OF SYSTEM TIME '-1ms'"],
        "beside": ["SELECT * FROM beside AS OF SYSTEM TIME '-1ms' EXCEPT TABLE parent"],
        "copied_past": ["COPY (SELECT * FROM copied_past AS OF SYSTEM TIME '-1ms') TO STDOUT"],
        "exported": [f"COPY exported TO 'file://{folder}/export' (FORMAT parquet)"],
        "imported": [f"COPY imported FROM 'file://{folder}/export' (FORMAT parquet)"],
        "cascaded": ["DELETE FROM parent"],
    }
    for table in statements:
        node.query(f"CREATE TABLE {table} (k int PRIMARY KEY); GRANT ALL ON {table} TO auditor")
    node.query("CREATE TABLE parent (k int PRIMARY KEY)")
    node.query("ALTER TABLE cascaded ADD FOREIGN KEY (k) REFERENCES parent ON DELETE CASCADE")

    for table, messages in statements.items():
        node.query(*messages)
        lines = node.audit_lines(audit_type="OBJECT", object_name=f"public.{table}")
        checks.holds(f"one line for the table {table}", len(lines) == 1, f"{len(lines)} found")


def check_background_work(checks, node, publisher):
    tables = ["expired", "scheduled", "subscribed"]
    node.query(
        *(f"CREATE TABLE {name} (k int PRIMARY KEY, e timestamptz); GRANT ALL ON {name} TO auditor" for name in tables)
    )
    node.query("INSERT INTO expired VALUES (1, '2001-01-01')")
    node.query("ALTER TABLE expired SET (ttl_expiration_expression = 'e', ttl_job_interval = '1s')")
    node.query("CREATE EXTENSION pg_cron", "SELECT cron.schedule('1 seconds', 'DELETE FROM scheduled')")

    source = f"host=127.0.0.1 port={publisher.sql[0]} user=postgres dbname=postgres password=hidden sslmode=disable"
    publish = ["psql", "-Xq", source, "-c"]
    setup = "CREATE TABLE subscribed (k int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE subscribed"
    subprocess.run([*publish, setup], check=True)
    node.query(f"CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION p WITH (copy_data = false)")
    subprocess.run([*publish, "INSERT INTO subscribed VALUES (1)"], check=True)

    for table, command in zip(tables, ["DELETE", "DELETE", "INSERT"], strict=True):
        fields = {"command": command, "object_name": f"public.{table}"}
        wait_for(f"a line with {fields}", WAIT_SECONDS, lambda fields=fields: node.audit_lines(**fields))
    checks.holds("the subscription's password is in no line", "hidden" not in node.audit_log.read_text())


def list_namespaces(node):
    certificate = ["--cert", node.certs / "node.crt", "--key", node.certs / "node.key"]
    return node.call(node.grpc[0], "/flaredb.v1.PublicKv/ListNamespaces", *certificate)


def check_other_ports(checks, node, folder):
    node.query("ALTER SYSTEM SET pgaudit.log = 'read, ddl'")
    node.query(
        "CREATE_REPLICATION_SLOT feed TEMPORARY LOGICAL pgoutput", database="dbname=postgres replication=database"
    )
    list_namespaces(node)
    subprocess.run(
        node.command(0, "backup", "--to", folder / "backup", "--full-speed"), capture_output=True, check=True
    )

    login = node.console(
        "/api/login", {"user": "postgres", "password": node.login["PGPASSWORD"], "database": "postgres"}
    )
    cookie = re.search("set-cookie: ([^;]*)", login)[1]
    token = json.loads(login.partition("\r\n\r\n")[2])["token"]
    node.console("/api/action", {"action": "undrain", "store": 99}, f"Cookie: {cookie}", f"X-FlareDB-Token: {token}")

    for fields in [
        {"command": "CREATE_REPLICATION_SLOT", "object_name": "feed"},
        {"method": "ListNamespaces"},
        {"method": "BeginBackup"},
        {"method": "SetPassword"},
        {"service": "console", "method": "Undrain", "system_user": "password:postgres"},
    ]:
        checks.holds(f"a line with {fields}", node.audit_lines(**fields, client="127.0.0.1:"))


def check_settings_and_outcomes(checks, node):
    node.query("CREATE FUNCTION quiet() RETURNS int LANGUAGE sql SET pgaudit.log = 'none' AS 'SELECT 1'")
    for statements in [
        ["SELECT quiet()"],
        ["SET pgaudit.log = 'all'", "RESET ALL"],
        ["SET pgaudit.role = ''", "DISCARD ALL"],
    ]:
        node.query(*statements)
        checks.holds(f"{statements[-1]} changes a setting", node.audit_lines(event="setting", statement=statements[-1]))

    for statement, sqlstate in [("SELECT 1 / count(*) FROM parent", "22012"), ("DROP TABLE missing", "42P01")]:
        node.psql(statement)
        checks.holds(f"{statement} fails", node.audit_lines(event="failure", statement=statement, sqlstate=sqlstate))


def check_full_log(checks, folder):
    folder.mkdir()
    with AuditedNode(folder, audit_log="/dev/full") as node:
        node.query("CREATE TABLE t (k int PRIMARY KEY)", "ALTER SYSTEM SET pgaudit.log = 'all'")
        for statement in ["INSERT INTO t VALUES (1)", "TABLE t", "DROP TABLE t", "CREATE ROLE ann"]:
            checks.holds(f"{statement} fails without its line", "58030" in node.psql(statement).stderr)
        checks.holds("so does a call of the KV service", "58030" in list_namespaces(node))

        state = node.query("SET pgaudit.log = 'none'", "SELECT count(*), to_regrole('ann') FROM t")
        checks.holds("none of them has had an effect", state == "0|", state)


def main():
    checks = Checks()
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        with AuditedNode(folder) as node, FlareDB(folder / "publisher", pinned=False, count=1) as publisher:
            node.query("CREATE ROLE auditor", "ALTER SYSTEM SET pgaudit.role = 'auditor'")
            check_statements(checks, node, folder)
            check_other_ports(checks, node, folder)
            check_settings_and_outcomes(checks, node)
            check_background_work(checks, node, publisher)
        check_full_log(checks, folder / "full")
    checks.end()


if __name__ == "__main__":
    main()

"""The tests that need a cluster of their own: logins with TLS, and an export to a bucket by three nodes."""

import json
import os
import shutil
import unittest.mock

import adbc_driver_flightsql.dbapi
import duckdb
import pyarrow.flight

from tests.compat.arrow.fixture import FOLDER, Case
from tests.compat.arrow.flight import command
from tests.compat.buckets import serving
from tests.harness.arrow_clients import FlightCluster, SecuredFlightCluster
from tests.harness.servers import free_ports


class Logins(Case):
    def cluster(self):
        cluster = self.enterContext(
            SecuredFlightCluster(FOLDER / "secured", ["--max-connections", "8"], pinned=False, count=1)
        )
        self.enterContext(unittest.mock.patch.dict(os.environ, cluster.login))
        return cluster

    def log_in(self, user, password, scheme="grpc+tls"):
        options = {"username": user, "password": password, "adbc.flight.sql.rpc.call_header.database": self.database}
        if scheme == "grpc+tls":
            options["adbc.flight.sql.client_option.tls_root_certs"] = (self.node.certs / "ca.crt").read_text()
        return self.enterContext(
            adbc_driver_flightsql.dbapi.connect(f"{scheme}://localhost:{self.node.flight[0]}", options, autocommit=True)
        )

    def test_rules_passwords_tokens_and_limits(self):
        self.sql.execute("CREATE ROLE ann LOGIN PASSWORD 'pen:cil'; CREATE ROLE bob LOGIN PASSWORD 'pencil'")
        self.sql.execute("ALTER SYSTEM SET hba = 'host all bob all reject\nhost all all all scram-sha-256'")
        with self.log_in("ann", "pen:cil").cursor() as cursor:
            self.assertEqual(cursor.execute("SELECT current_user").fetchall(), [("ann",)])
        for login, sqlstate in [
            (("ann", "pen"), "28P01"),
            (("eve", "x"), "28P01"),
            (("bob", "pencil"), "28000"),
            (("ann", "pen:cil", "grpc"), "28000"),
        ]:
            with self.subTest(login), self.fails(sqlstate):
                self.log_in(*login)

        options = {
            "tls_root_certs": (self.node.certs / "ca.crt").read_bytes(),
            "generic_options": [("grpc.use_local_subchannel_pool", 1)],
        }
        own, other = (
            self.enterContext(pyarrow.flight.connect(f"grpc+tls://localhost:{self.node.flight[0]}", **options))
            for _ in range(2)
        )
        token = pyarrow.flight.FlightCallOptions(
            headers=[own.authenticate_basic_token("postgres", os.environ["PGPASSWORD"])]
        )
        query = command("CommandStatementQuery", (1, b"SELECT 1"))
        own.get_flight_info(query, token)
        other.get_flight_info(query, token)
        plain = self.enterContext(pyarrow.flight.connect(f"grpc://localhost:{self.node.flight[0]}"))
        for client, headers in [(own, None), (plain, token)]:
            with self.fails("28000"):
                client.get_flight_info(query, headers)

        with self.fails("53300"):
            for _ in range(8):
                self.log_in("ann", "pen:cil")


class Buckets(Case):
    def cluster(self):
        self.assertTrue(shutil.which("rclone"), "this test needs rclone")
        self.bucket, [port] = FOLDER / "store/exports", free_ports(1)
        self.bucket.mkdir(parents=True)
        endpoint = self.enterContext(
            serving(
                port,
                "rclone",
                "--log-file",
                os.devnull,
                "serve",
                "s3",
                "--addr",
                f"127.0.0.1:{port}",
                self.bucket.parent,
            )
        )
        variables = {
            "AWS_ENDPOINT": endpoint,
            "AWS_ALLOW_HTTP": "true",
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
        }
        self.enterContext(unittest.mock.patch.dict(os.environ, variables, NO_PROXY="127.0.0.1"))
        return self.enterContext(FlightCluster(FOLDER / "three", pinned=True, count=3))

    def export(self, source, name):
        """Returns the number of parts."""
        self.sql.execute(f"COPY {source} TO 's3://exports/{name}' (FORMAT parquet)")
        parts = [
            part["name"] for part in json.loads((self.bucket / name / "_flaredb_export.json").read_text())["parts"]
        ]
        self.assertEqual(sorted(file.name for file in (self.bucket / name).iterdir()), ["_flaredb_export.json", *parts])
        return len(parts)

    def test_all_nodes_write_one_export(self):
        self.sql.execute(
            "CREATE TABLE t (id int PRIMARY KEY, v character(4), amount numeric(9, 2), day date); CREATE TABLE u (LIKE t)"
        )
        self.sql.execute("ALTER TABLE t SPLIT AT VALUES (2000), (4000), (6000), (8000), (10000)")
        self.sql.execute("INSERT INTO t SELECT n, n % 7, n / 100.0, '-infinity' FROM generate_series(0, 11999) n")
        for n, region in enumerate(self.node.ctl("region", "list")[1:]):
            self.node.lead(region["id"], self.node.store(n % 3))
        self.sql.execute("ANALYZE t; SET flaredb.columnar = force; SET flaredb.distribute = force")
        checksum = "SELECT count(*), md5(string_agg(x::text, '' ORDER BY id)) FROM {} x".format

        with self.sql.transaction():
            self.sql.execute("UPDATE t SET v = 'own' WHERE id % 1000 = 0")
            self.export("t", "own")
        self.assertGreaterEqual(self.export("t", "plain"), 3)
        for name in ["own", "plain"]:
            self.sql.execute(f"TRUNCATE u; COPY u FROM 's3://exports/{name}' (FORMAT parquet)")
            self.assertEqual(self.rows(checksum("u")), self.rows(checksum("t")))

        grouped = "SELECT v::text, sum(amount)::numeric(20, 2) AS total FROM t GROUP BY v"
        self.export(f"({grouped})", "grouped")
        self.assertEqual(
            duckdb.sql(f"FROM '{self.bucket}/grouped/*.parquet' ORDER BY 1").fetchall(),
            self.rows(f"{grouped} ORDER BY 1"),
        )
        self.assertEqual(self.export("(SELECT id FROM t ORDER BY id DESC)", "ordered"), 1)
        self.assertEqual(self.export("(SELECT id FROM t WHERE v = 'none')", "empty"), 1)

        # The engine gives up at a NaN, after other partitions have written parts.
        # The row executor then writes all rows.
        self.sql.execute("UPDATE t SET amount = 'NaN' WHERE id = 11999")
        self.export("(SELECT id, amount::text FROM t)", "fallback")
        self.assertEqual(
            duckdb.sql(f"SELECT count(*), count(DISTINCT id) FROM '{self.bucket}/fallback/*.parquet'").fetchall(),
            [(12000, 12000)],
        )
        with self.fails("0A000"):
            self.export("t", "refused")
        self.assertEqual(list(self.bucket.glob("refused/*.parquet")), [])
        with self.fails("58P02"):
            self.export("t", "plain")

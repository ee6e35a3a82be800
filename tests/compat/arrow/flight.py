"""Flight SQL through ADBC's driver, and through pyarrow's plain Flight client where the driver hides something."""

import functools
import threading
import time

import pyarrow as pa
import pyarrow.flight

from tests.compat.arrow.fixture import Case
from tests.harness.checks import wait_for

ENDLESS = "SELECT generate_series(1, 10000000000) AS n"


def message(*fields):
    """Serialises pairs of a number and a short string as a protobuf message."""
    return b"".join(bytes([number << 3 | 2, len(value)]) + value for number, value in fields)


def command(name, *fields):
    packed = message((1, f"type.googleapis.com/arrow.flight.protocol.sql.{name}".encode()), (2, message(*fields)))
    return pyarrow.flight.FlightDescriptor.for_command(packed)


class FlightCase(Case):
    def setUp(self):
        super().setUp()
        self.sql.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")

    def new_client(self):
        """Returns a client with a TCP connection of its own."""
        options = [("grpc.use_local_subchannel_pool", 1)]
        return self.enterContext(
            pyarrow.flight.connect(f"grpc://127.0.0.1:{self.node.flight[0]}", generic_options=options)
        )

    def plain_client(self, *headers, user="postgres"):
        """Returns a client that has logged in, and the options for its calls."""
        client = self.new_client()
        login = pyarrow.flight.FlightCallOptions(headers=[(b"database", self.database.encode())], timeout=30)
        return client, pyarrow.flight.FlightCallOptions(
            headers=[client.authenticate_basic_token(user, "x", login), *headers], timeout=30
        )

    def wait_for_sessions(self, condition, count):
        others = f"SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() AND {condition}"
        wait_for(f"{count} sessions with {condition}", 20, lambda: self.value(others) == count)


class Statements(FlightCase):
    def test_a_write_runs_without_doget(self):
        client, options = self.plain_client()
        flight = client.get_flight_info(
            command("CommandStatementQuery", (1, b"INSERT INTO t VALUES (1, 'a') RETURNING id")), options
        )
        self.assertEqual(self.rows("TABLE t"), [(1, "a")])
        [endpoint] = flight.endpoints
        table = client.do_get(endpoint.ticket, options).read_all()
        self.assertEqual((table.schema, table.to_pydict(), endpoint.locations), (flight.schema, {"id": [1]}, []))
        with self.fails("08P01"):
            client.do_get(endpoint.ticket, options).read_all()
        with self.fails("23505"):
            self.cursor().execute("INSERT INTO t VALUES (1, 'a')")

    def test_a_write_whose_result_arrow_cannot_hold_changes_nothing(self):
        insert = (
            "INSERT INTO t SELECT generate_series(1, 50000) RETURNING CASE WHEN id = {} THEN 'NaN' END::numeric(5, 2)"
        )
        for failing_row in [1, 50000]:
            with self.fails("0A000"):
                self.cursor().execute(insert.format(failing_row))
        with self.fails("0A000"):
            self.cursor().execute(f"PREPARE p AS {insert.format(1)}").execute("EXECUTE p")
        self.assertEqual(self.rows("TABLE t"), [])
        self.assertEqual(self.cursor().execute(insert.format(0)).fetch_arrow_table().num_rows, 50000)

    def test_parameters(self):
        cursor = self.cursor()
        cursor.executemany("INSERT INTO t VALUES ($1, $2)", [(1, "a"), (2, None)])
        self.assertEqual(cursor.rowcount, 2)
        query = "SELECT id, $2::float8 FROM t WHERE id = $1"
        self.assertEqual(cursor.execute(query, (1, 1)).fetchall(), [(1, 1.0)])
        self.assertEqual(cursor.execute(query, (2, None)).fetchall(), [(2, None)])
        with self.fails("08P01"):
            cursor.execute(query, (1,))
        with self.fails("22003"):
            cursor.execute(query, (2**40, 0))
        with self.fails("23505"):
            cursor.executemany("INSERT INTO t VALUES ($1, $2)", [(3, "c"), (1, "again")])
        self.assertEqual(self.value("SELECT count(*) FROM t"), 2)
        self.assertEqual(cursor.adbc_prepare(query + " ").types, [pa.int32(), pa.float64()])
        self.assertEqual(cursor.adbc_execute_schema("DELETE FROM t RETURNING v").names, ["v"])
        self.assertEqual(self.value("SELECT count(*) FROM t"), 2)

    def test_statements_of_other_kinds(self):
        cursor = self.cursor()
        self.assertEqual(cursor.execute("SHOW server_encoding").fetchall(), [("UTF8",)])
        self.assertEqual(
            cursor.execute("SELECT ROW(1, 'a'), NULL, 'x', pg_sleep(0)").fetchall(), [("(1,a)", None, "x", "")]
        )
        self.assertEqual(cursor.execute("SELECT FROM generate_series(1, 3)").fetch_arrow_table().num_rows, 3)
        cursor.execute("PREPARE p AS SELECT 1.5, '1 day'::interval")
        self.assertEqual(cursor.execute("EXECUTE p").fetchall(), [("1.5", "1 day")])
        cursor.execute(f"COPY t TO 'file://{self.new_folder()}' (FORMAT parquet)")
        for statement, sqlstate in [
            ("COPY t FROM STDIN", "0A000"),
            ("COPY t TO STDOUT", "0A000"),
            ("SELECT 1; SELECT 2", "42601"),
            ("TABLE x", "42P01"),
        ]:
            with self.subTest(statement), self.fails(sqlstate):
                cursor.execute(statement)
        self.assertEqual(cursor.execute("SELECT 1").fetchall(), [(1,)])

    def test_large_batches_are_split_and_late_errors_arrive(self):
        cursor = self.cursor()
        self.sql.execute(
            "INSERT INTO t SELECT n, repeat('x', CASE WHEN n > 960 THEN 500000 ELSE 1 END) FROM generate_series(1, 1000) n"
        )
        cursor.execute("SET flaredb.columnar = force")
        self.assertEqual(cursor.execute("TABLE t").fetch_arrow_table().num_rows, 1000)
        with self.fails("22012"):
            cursor.execute("SELECT 1 / (100000 - n) FROM generate_series(1, 100000) n").fetch_arrow_table()

    def test_an_unread_result_survives_other_calls(self):
        client, options = self.plain_client()
        queries = [b"SELECT generate_series(1, 200000) AS n", b"SELECT 2 AS n"]
        flights = [client.get_flight_info(command("CommandStatementQuery", (1, query)), options) for query in queries]
        results = [client.do_get(flight.endpoints[0].ticket, options).read_all()["n"].to_pylist() for flight in flights]
        self.assertTrue(results == [list(range(1, 200001)), [2]])

    def test_a_dropped_result_ends_its_query_but_not_its_transaction(self):
        connection = self.flight(autocommit=False)
        with connection.cursor() as cursor:
            cursor.execute("INSERT INTO t VALUES (1, 'a')")
            self.assertEqual(cursor.execute(ENDLESS).fetchone(), (1,))
        self.wait_for_sessions("state = 'active'", 0)
        connection.commit()
        self.assertEqual(self.rows("TABLE t"), [(1, "a")])

    def test_cancel(self):
        cursor = self.cursor()
        for query in [
            "SELECT pg_sleep(50)",
            "SELECT n FROM generate_series(1, 50000) n WHERE n < 49999 OR pg_sleep(50) IS NULL",
        ]:
            canceller = threading.Timer(2, cursor.adbc_cancel)
            canceller.start()
            began = time.monotonic()
            with self.assertRaisesRegex(Exception, "(?i)cancel"):
                cursor.execute(query).fetch_arrow_table()
            canceller.join()
            self.assertEqual(cursor.execute("SELECT 1").fetchall(), [(1,)])
            self.assertLess(time.monotonic() - began, 20)

    def test_garbage(self):
        client, options = self.plain_client()
        for descriptor in [pyarrow.flight.FlightDescriptor.for_command(b"\xff\xff"), command("CommandStatementUpdate")]:
            with self.fails("08P01", "0A000"):
                client.get_flight_info(descriptor, options)
        with self.fails("26000"):
            client.get_flight_info(command("CommandPreparedStatementQuery", (1, b"\xff")), options)
        with self.fails("22021"):
            client.get_flight_info(command("CommandStatementQuery", (1, b"DELETE FROM t\0 WHERE false")), options)
        with self.fails("25P01"):
            client.get_flight_info(command("CommandStatementQuery", (1, b"DELETE FROM t"), (2, b"no such")), options)


class Endpoints(FlightCase):
    def open(self, query):
        """Returns a function for each of three endpoints, which opens it on a connection of its own."""
        client, options = self.plain_client((b"flaredb-endpoints", b"3"))
        flight = client.get_flight_info(command("CommandStatementQuery", (1, query.encode())), options)
        self.assertEqual((len(flight.endpoints), flight.ordered), (3, False))
        return [functools.partial(self.new_client().do_get, endpoint.ticket, options) for endpoint in flight.endpoints]

    def test_each_row_arrives_once(self):
        readers = [fetch() for fetch in self.open("SELECT generate_series(1, 300000) AS n")]
        self.assertTrue(
            sorted(n for reader in readers for n in reader.read_all()["n"].to_pylist()) == list(range(1, 300001))
        )

    def test_an_error_reaches_every_endpoint(self):
        for fetch in self.open("SELECT 1 / (100000 - n) FROM generate_series(1, 100000) n"):
            with self.fails("22012"):
                fetch().read_all()

    def test_a_dropped_endpoint_fails_the_others(self):
        first, second, _ = self.open(ENDLESS)
        reader = first()
        reader.read_chunk()
        reader.cancel()
        self.wait_for_sessions("state = 'active'", 0)
        with self.fails("57014"):
            second().read_all()

    def test_a_bad_count_runs_nothing(self):
        client, options = self.plain_client((b"flaredb-endpoints", b"0"))
        with self.fails("08P01"):
            client.get_flight_info(command("CommandStatementQuery", (1, b"INSERT INTO t VALUES (1)")), options)
        self.assertEqual(self.rows("TABLE t"), [])

    def test_only_the_same_user_reads_a_ticket(self):
        self.sql.execute("CREATE ROLE stranger LOGIN")
        (owner, own), (stranger, foreign), (reader, same) = (
            self.plain_client(user=user) for user in ["postgres", "stranger", "postgres"]
        )
        ticket = owner.get_flight_info(command("CommandStatementQuery", (1, b"SELECT 1 AS n")), own).endpoints[0].ticket
        with self.fails("08P01"):
            stranger.do_get(ticket, foreign).read_all()
        self.assertEqual(reader.do_get(ticket, same).read_all().to_pydict(), {"n": [1]})


class Transactions(FlightCase):
    def test_a_transaction_goes_on_after_a_reconnect(self):
        client, options = self.plain_client()
        for statement in [b"BEGIN", b"INSERT INTO t VALUES (1, 'a')", b"COMMIT"]:
            self.assertEqual(self.rows("TABLE t"), [])
            client.get_flight_info(command("CommandStatementQuery", (1, statement)), options)
            client.close()
            client = self.new_client()
        self.assertEqual(self.rows("TABLE t"), [(1, "a")])
        self.wait_for_sessions("true", 0)
        with self.fails("28000"):
            client.get_flight_info(command("CommandStatementQuery", (1, b"SELECT 1")), options)

    def test_statements_and_ingests_join_the_transaction(self):
        connection = self.flight(autocommit=False)
        cursor = self.enterContext(connection.cursor())
        for n, end, count in [(1, connection.commit, 2), (3, connection.rollback, 2), (5, connection.commit, 4)]:
            before = self.value("SELECT count(*) FROM t")
            # The driver reuses the statement that it has prepared in the first transaction.
            cursor.execute("INSERT INTO t VALUES ($1)", (n,))
            cursor.adbc_ingest("t", pa.table({"id": [n + 1]}), mode="append")
            self.assertEqual(self.value("SELECT count(*) FROM t"), before)
            end()
            self.assertEqual(self.value("SELECT count(*) FROM t"), count)

    def test_a_failed_commit_is_an_error_and_nothing_commits_after_it(self):
        self.sql.execute("ALTER TABLE t ADD UNIQUE (v) DEFERRABLE INITIALLY DEFERRED")
        for values, sqlstate in [("(1, 'a'), (2, 'a')", "23505"), ("(1 / 0, 'a')", "25P02")]:
            connection = self.flight(autocommit=False)
            cursor = self.enterContext(connection.cursor())
            cursor.execute("INSERT INTO t VALUES ($1)", (8,))
            with self.fails(sqlstate):
                try:
                    connection.cursor().execute(f"INSERT INTO t VALUES {values}").close()
                finally:
                    connection.commit()
            self.assertRaises(connection.Error, cursor.execute, "INSERT INTO t VALUES ($1)", (9,))
            self.assertEqual(self.rows("TABLE t"), [])

    def test_rollback_works_after_a_commit_in_sql(self):
        connection = self.flight(autocommit=False)
        cursor = self.enterContext(connection.cursor())
        for statement in ["INSERT INTO t VALUES (1)", "COMMIT", "INSERT INTO t VALUES (2)", "ROLLBACK"]:
            cursor.execute(statement)
        cursor.adbc_ingest("t", pa.table({"id": [3]}), mode="append")
        connection.rollback()
        self.assertEqual(self.rows("SELECT id FROM t"), [(1,)])

    def test_rollback_after_an_error(self):
        connection = self.flight(autocommit=False)
        cursor = self.enterContext(connection.cursor())
        with self.fails("42P01"):
            cursor.execute("TABLE missing")
        connection.rollback()
        self.assertEqual(cursor.execute("SELECT 1").fetchall(), [(1,)])

    def test_sessions_end_with_their_client(self):
        connection = self.flight(autocommit=False)
        with connection.cursor() as cursor:
            cursor.execute("INSERT INTO t VALUES (1)")
        connection.close()
        client, options = self.plain_client()
        for statement in [b"BEGIN", b"INSERT INTO t VALUES (1)"]:
            client.get_flight_info(command("CommandStatementQuery", (1, statement)), options)
        client.close()
        self.wait_for_sessions("true", 0)
        self.sql.execute("INSERT INTO t VALUES (1)")

    def test_idle_and_terminated_sessions_end(self):
        idle, killed = self.cursor(), self.cursor()
        idle.execute("SET idle_session_timeout = 100")
        [(pid,)] = killed.execute("SELECT pg_backend_pid()").fetchall()
        killed.execute(ENDLESS).fetchone()
        self.sql.execute(f"SELECT pg_terminate_backend({pid})")
        self.wait_for_sessions("true", 0)
        with self.fails("57P01"):
            killed.fetch_arrow_table()
        with self.fails("28000"):
            idle.execute("SELECT 1")
        for cursor in (idle, killed):
            # The driver cannot close its prepared statement any more, and only marks the cursor as closed if it can.
            self.assertRaises(cursor.connection.Error, cursor.close)
            cursor._closed = True


class Ingest(FlightCase):
    def test_modes(self):
        cursor, table = self.cursor(), pa.table({"a b": [1, 2], 'c"': [["x"], None]})
        count = lambda: self.value('SELECT count(*) FROM "New"')
        with self.fails("42P01"):
            cursor.adbc_ingest("New", table, mode="append")
        for mode, rows in [("create", 2), ("append", 4), ("create_append", 6), ("replace", 2)]:
            self.assertEqual((cursor.adbc_ingest("New", table, mode=mode), count()), (2, rows))
        with self.fails("42P07"):
            cursor.adbc_ingest("New", table, mode="create")
        with self.fails("22021"):
            cursor.adbc_ingest("New", pa.table({"x": ["\0"]}), mode="replace")
        self.assertEqual(cursor.execute('TABLE "New"').fetch_arrow_table().to_pydict(), table.to_pydict())
        cursor.adbc_ingest("empty", table.to_batches()[0].slice(0, 0), temporary=True)
        self.assertEqual(cursor.execute("TABLE pg_temp.empty").fetchall(), [])

    def test_the_table_is_that_of_the_current_schema(self):
        self.sql.execute("INSERT INTO t VALUES (1); CREATE SCHEMA first")
        cursor, table = self.cursor(), pa.table({"x" * 70: [b"\\x41"]})
        for statement in ["SET search_path = first, public", "CREATE TEMP TABLE t ()"]:
            cursor.execute(statement)
        for mode in ["replace", "append"]:
            cursor.adbc_ingest("t", table, mode=mode)
        self.assertEqual((self.rows("TABLE public.t"), self.rows("TABLE first.t")), ([(1, None)], [(b"\\x41",)] * 2))

    def test_a_source_that_fails_commits_nothing(self):
        def batches():
            yield pa.record_batch({"id": [1]})
            self.wait_for_sessions("query LIKE 'COPY%' AND state = 'active'", 1)
            raise OSError("the source is gone")

        connection = self.flight()
        # The driver cancels the stream when its cursor is closed. Until then, it leaves the stream open.
        for name, mode, closes in [("t", "append", True), ("u", "create", True), ("t", "append", False)]:
            cursor = connection.cursor()
            with self.assertRaisesRegex(Exception, "the source is gone"):
                cursor.adbc_ingest(
                    name, pa.RecordBatchReader.from_batches(pa.schema({"id": pa.int64()}), batches()), mode=mode
                )
            cursor.close() if closes else connection.adbc_get_table_types()
            self.wait_for_sessions("state = 'active'", 0)
        self.assertEqual(self.rows("SELECT count(*), to_regclass('u') FROM t"), [(0, None)])


class Catalogs(FlightCase):
    def test_objects(self):
        self.sql.execute("CREATE VIEW w AS TABLE t; CREATE TABLE nothing ()")
        connection = self.flight()
        self.assertEqual(connection.adbc_get_info()["vendor_name"], "FlareDB")
        self.assertIn("VIEW", connection.adbc_get_table_types())
        self.assertEqual(
            connection.adbc_get_table_schema("t"), pa.schema([pa.field("id", pa.int32(), False), ("v", pa.string())])
        )
        [catalog] = connection.adbc_get_objects(db_schema_filter="pub%").read_all().to_pylist()
        [schema] = catalog["catalog_db_schemas"]
        tables = [
            (table["table_name"], table["table_type"], len(table["table_columns"] or []))
            for table in schema["db_schema_tables"]
        ]
        self.assertEqual(
            (catalog["catalog_name"], tables),
            (self.database, [("nothing", "TABLE", 0), ("t", "TABLE", 2), ("w", "VIEW", 2)]),
        )

    def test_keys(self):
        self.sql.execute("CREATE TABLE c (a int REFERENCES t ON DELETE SET NULL, b int, PRIMARY KEY (b, a))")
        client, options = self.plain_client()

        def rows(name, *fields):
            ticket = client.get_flight_info(command(name, *fields), options).endpoints[0].ticket
            return [tuple(row.values()) for row in client.do_get(ticket, options).read_all().to_pylist()]

        place = (self.database, "public")
        self.assertEqual(
            rows("CommandGetPrimaryKeys", (3, b"c")), [(*place, "c", "b", "c_pkey", 1), (*place, "c", "a", "c_pkey", 2)]
        )
        self.assertEqual(rows("CommandGetPrimaryKeys", (2, b"other"), (3, b"c")), [])
        key = [(*place, "t", "id", *place, "c", "a", 1, "c_a_fkey", "t_pkey", 3, 2)]
        self.assertEqual(rows("CommandGetImportedKeys", (3, b"c")), key)
        self.assertEqual(rows("CommandGetExportedKeys", (3, b"t")), key)
        self.assertEqual(rows("CommandGetCrossReference", (3, b"t"), (6, b"c")), key)
        self.assertEqual(rows("CommandGetImportedKeys", (3, b"t")), [])
        self.assertIn(("int4", 4), [row[:2] for row in rows("CommandGetXdbcTypeInfo")])

    def test_privileges_and_policies(self):
        self.sql.execute("CREATE ROLE reader LOGIN; CREATE ROLE nobody; INSERT INTO t VALUES (1), (2)")
        cursor = self.cursor(user="reader")
        for attempt in [
            lambda: cursor.execute("TABLE t"),
            lambda: cursor.adbc_ingest("t", pa.table({"id": [3]}), mode="append"),
        ]:
            with self.fails("42501"):
                attempt()
        self.sql.execute(
            "GRANT SELECT ON t TO reader; ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY one ON t USING (id = 1)"
        )
        cursor.execute("SET flaredb.columnar = force")
        self.assertEqual(cursor.execute("SELECT id FROM t").fetchall(), [(1,)])
        with self.fails("28000"):
            self.flight(user="nobody")

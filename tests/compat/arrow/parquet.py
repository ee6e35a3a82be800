"""COPY with Parquet: folders, privileges, damaged files, and the rules of any other COPY."""

import concurrent.futures
import io
import random

import duckdb
import psycopg
import pyarrow as pa
import pyarrow.parquet

from tests.compat.arrow.fixture import Case, parquet_bytes
from tests.harness.checks import wait_for


class Folders(Case):
    def setUp(self):
        super().setUp()
        self.sql.execute("CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE u (LIKE t)")
        self.sql.execute("INSERT INTO t SELECT n, md5(n::text) FROM generate_series(1, 2000) n")
        self.folder = self.new_folder()
        self.url = f"'file://{self.folder}' (FORMAT parquet)"

    def test_an_export_is_visibly_incomplete_and_reads_one_snapshot(self):
        self.sql.execute("SELECT pg_advisory_lock(1)")
        waiting = "SELECT * FROM t WHERE id <> 1500 OR pg_advisory_xact_lock(1)::text = ''"
        with concurrent.futures.ThreadPoolExecutor() as threads:
            export = threads.submit(self.connect().execute, f"COPY ({waiting}) TO {self.url}")
            try:
                wait_for(
                    "the export's wait",
                    20,
                    lambda: self.value("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'"),
                )
                with self.fails("55000"):
                    self.sql.execute(f"COPY u FROM {self.url}")
                with self.fails("58P02"):
                    self.sql.execute(f"COPY t TO {self.url}")
                self.assertRaises(duckdb.Error, duckdb.sql, f"SELECT count(*) FROM '{self.folder}/*.parquet'")
                self.assertRaises(pa.ArrowInvalid, pyarrow.parquet.read_table, self.folder)
                self.sql.execute("DELETE FROM t")
            finally:
                self.sql.execute("SELECT pg_advisory_unlock(1)")
        self.assertEqual(export.result().statusmessage, "COPY 2000")
        self.assertEqual(self.sql.execute(f"COPY u FROM {self.url}").statusmessage, "COPY 2000")
        self.assertEqual(
            sorted(file.name for file in self.folder.iterdir()), ["_flaredb_export.json", "part-000001.parquet"]
        )

    def test_a_failed_export_leaves_nothing(self):
        with self.fails("22012"):
            self.sql.execute(f"COPY (SELECT 1 / (id - 1999) AS x FROM t) TO {self.url}")
        self.sql.execute("SET statement_timeout = 200")
        with self.fails("57014"):
            self.sql.execute(f"COPY (SELECT pg_sleep(30)::text) TO {self.url}")
        self.assertFalse(self.folder.exists())

    def test_an_empty_result_keeps_its_schema(self):
        self.sql.execute(f"COPY u TO {self.url}")
        self.assertEqual(pyarrow.parquet.read_table(self.folder).schema.names, ["id", "v"])

    def test_a_large_export_has_ordered_parts(self):
        self.sql.execute("CREATE EXTENSION pgcrypto")
        noise = "SELECT string_agg(gen_random_bytes(1024), '') FROM generate_series(1, 64) WHERE id > 0"
        self.sql.execute(f"COPY (SELECT id, ({noise}) AS noise FROM t WHERE id <= 900 ORDER BY id DESC) TO {self.url}")
        parts = sorted(self.folder.glob("*.parquet"))
        self.assertGreater(len(parts), 1)
        self.assertEqual(
            [n for part in parts for n in pyarrow.parquet.read_table(part, columns=["id"])["id"].to_pylist()],
            list(range(900, 0, -1)),
        )
        # A missing part is noticed before any row is read.
        parts[-1].unlink()
        with self.fails("22P04"):
            self.sql.execute(f"COPY u (id) FROM {self.url}")

    def test_a_damaged_second_file_loads_nothing(self):
        self.folder.mkdir()
        data = self.copy_out("t")
        (self.folder / "a.parquet").write_bytes(data)
        (self.folder / "b.parquet").write_bytes(data[:-1])
        with self.assertRaises(psycopg.errors.BadCopyFileFormat) as caught:
            self.sql.execute(f"COPY u FROM {self.url}")
        self.assertIn("b.parquet", caught.exception.diag.context)
        self.assertEqual(self.value("SELECT count(*) FROM u"), 0)

    def test_partitions_of_pyarrow_and_duckdb(self):
        rows = [(1, "a/b c+%=é"), (2, None), (3, "")]
        table = pa.table(list(zip(*rows)), names=["id", "v"])
        pyarrow.parquet.write_to_dataset(table, self.folder / "pyarrow", partition_cols=["v"])
        duckdb.from_arrow(table).write_parquet(str(self.folder / "duckdb"), partition_by=["v"])
        self.sql.execute(f"COPY u FROM {self.url}")
        self.assertEqual(self.rows("TABLE u ORDER BY id"), sorted(rows * 2, key=lambda row: row[0]))

    def test_bad_statements(self):
        for statement, sqlstate in [
            (f"COPY u FROM {self.url}", "58P01"),
            ("COPY t TO 'http://127.0.0.1/x' (FORMAT parquet)", "22023"),
            ("COPY t TO 'file://relative/x' (FORMAT parquet)", "22023"),
            ("COPY t TO 's3://b/x?key=secret' (FORMAT parquet)", "22023"),
            ("COPY t TO 'file:///dev/null/x' (FORMAT parquet)", "58030"),
            (f"COPY t TO '{self.folder}' (FORMAT parquet)", "0A000"),
            (f"COPY t TO 'file://{self.folder}'", "0A000"),
            (f"COPY (SELECT 1 a, 2 a) TO {self.url}", "42701"),
            (f"COPY (SELECT) TO {self.url}", "0A000"),
        ]:
            with self.subTest(statement), self.fails(sqlstate):
                self.sql.execute(statement)

    def test_urls_need_privileges_and_policies_apply(self):
        self.sql.execute("CREATE ROLE exporter LOGIN; GRANT SELECT ON t TO exporter; GRANT INSERT ON u TO exporter")
        self.sql.execute("ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON t USING (id <= 3)")
        session = self.connect("exporter")
        for statement, role in [
            (f"COPY t TO {self.url}", "pg_write_server_files"),
            (f"COPY u FROM {self.url}", "pg_read_server_files"),
        ]:
            with self.fails("42501"):
                session.execute(statement)
            self.sql.execute(f"GRANT {role} TO exporter")
            self.assertEqual(session.execute(statement).statusmessage, "COPY 3")
        for statement in [f"COPY u TO 'file://{self.new_folder()}' (FORMAT parquet)", f"COPY t FROM {self.url}"]:
            with self.fails("42501"):
                session.execute(statement)

    def test_transactions(self):
        with self.sql.transaction(force_rollback=True):
            self.sql.execute("INSERT INTO t VALUES (0, 'own')")
            self.sql.execute(f"COPY t TO {self.url}")
            self.sql.execute(f"COPY u FROM {self.url}")
            self.assertEqual(self.value("SELECT count(*) FROM u"), 2001)
        self.assertEqual(self.value("SELECT count(*) FROM u"), 0)
        with self.fails("25006"):
            self.sql.execute(f"BEGIN READ ONLY; COPY u FROM {self.url}")


class Loads(Case):
    def test_defaults_triggers_partitions_and_conditions(self):
        self.sql.execute("""
            CREATE TABLE t (n serial, id int CHECK (id < 100), v text, twice int GENERATED ALWAYS AS (2 * id) STORED) PARTITION BY RANGE (id);
            CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF t DEFAULT;
            CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v = upper(NEW.v); RETURN NEW; END';
            CREATE TRIGGER shout BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION shout()""")
        data = parquet_bytes(pa.table({"v": ["a", "b", "c"], "other": [0, 0, 0], "id": [1, 20, 100]}))
        with self.fails("23514"):
            self.copy_in("t (id, v)", data)
        self.copy_in("t (id, v)", data, condition="WHERE id < 100")
        self.assertEqual(
            self.rows("SELECT tableoid::regclass::text, v, twice, n > 0 FROM t ORDER BY id"),
            [("low", "A", 2, True), ("high", "B", 40, True)],
        )

    def test_columns_match_by_name(self):
        self.sql.execute("CREATE TABLE t (a int, b int)")
        for names in [["a"], ["a", "b", "c"], ["a", "x"], ["a", "b", "b"]]:
            with self.subTest(names), self.fails("22P04"):
                self.copy_in("t", parquet_bytes(pa.table([[1]] * len(names), names=names)))
        self.copy_in("t", parquet_bytes(pa.table({"b": ["2", "x"], "a": [1, 1]})), ", ON_ERROR ignore")
        self.assertEqual(self.rows("TABLE t"), [(1, 2)])

    def test_a_rewritten_file_does_not_keep_the_checksum(self):
        self.sql.execute("CREATE TABLE t (a int)")
        file = pyarrow.parquet.ParquetFile(io.BytesIO(self.copy_out("(SELECT 1 AS a)")))
        self.copy_in("t", parquet_bytes(file.read().replace_schema_metadata(file.metadata.metadata)))
        self.assertEqual(self.rows("TABLE t"), [(1,)])

    def test_damaged_files(self):
        """With checksums, a changed byte gives an error or the same rows.

        Without them, it at least gives no internal error.
        """
        self.sql.execute("CREATE TABLE t (id int, v text, l int[])")
        query = "SELECT n AS id, 'v' || n % 7 AS v, ARRAY[n, NULL] AS l FROM generate_series(1, 50) n"
        own, wanted, draws = self.copy_out(f"({query})"), self.rows(query), random.Random(1)
        table = pyarrow.parquet.read_table(io.BytesIO(own))
        with_checksums = parquet_bytes(table, write_page_checksum=True, compression="none")
        pages_end = len(with_checksums) - 8 - pyarrow.parquet.read_metadata(io.BytesIO(with_checksums)).serialized_size
        page = with_checksums.index(b"v3", 4, pages_end)
        with self.fails("22P04"):
            self.copy_in("t", with_checksums[:page] + b"w" + with_checksums[page + 1 :])
        for data in [b"", b"PAR1", own[:-9], own[1:], b"id,v\n1,a\n"]:
            with self.fails("22P04"):
                self.copy_in("t", data)
        for data in [
            own,
            parquet_bytes(table, compression="none"),
            parquet_bytes(table, data_page_version="2.0", use_dictionary=False),
        ]:
            for _ in range(150):
                changed, at = bytearray(data), draws.randrange(len(data))
                changed[at] ^= draws.choice([1, 0x80, 0xFF, draws.randrange(1, 256)])
                try:
                    with self.sql.transaction(force_rollback=True):
                        self.copy_in("t", changed)
                        self.assertTrue(
                            data is not own or self.rows("SELECT * FROM t ORDER BY id") == wanted, f"byte {at}"
                        )
                except (psycopg.DataError, psycopg.NotSupportedError):
                    pass
        self.assertEqual(self.value("SELECT count(*) FROM t"), 0)

    def test_delta_encodings_dictionaries_and_fixed_lists(self):
        self.sql.execute("CREATE TABLE t (id int, v text, l text[], d text, f int[])")
        rows = [
            (n, f"{n:05}" * (n % 9) if n % 5 else None, ["a" * (n % 40), None], str(n % 3), [n, 1]) for n in range(3000)
        ]
        types = [
            pa.int32(),
            pa.string(),
            pa.list_(pa.string()),
            pa.dictionary(pa.int32(), pa.string()),
            pa.list_(pa.int32(), 2),
        ]
        table = pa.table(
            [pa.array(column, of) for column, of in zip(zip(*rows), types)], names=["id", "v", "l", "d", "f"]
        )
        for encoding in ["DELTA_LENGTH_BYTE_ARRAY", "DELTA_BYTE_ARRAY"]:
            for version, codec in [("1.0", "gzip"), ("2.0", "gzip"), ("2.0", "zstd"), ("2.0", "lz4")]:
                self.sql.execute("TRUNCATE t")
                encodings = {"v": encoding, "l.list.element": encoding}
                self.copy_in(
                    "t",
                    parquet_bytes(
                        table,
                        use_dictionary=False,
                        column_encoding=encodings,
                        data_page_version=version,
                        compression=codec,
                    ),
                )
                self.assertTrue(self.rows("TABLE t ORDER BY id") == rows, (encoding, version))

    def test_many_zstd_columns_load_and_brotli_is_refused(self):
        names = [f"c{n}" for n in range(900)]
        self.sql.execute(f"CREATE TABLE t ({', '.join(f'{name} int' for name in names)})")
        table = pa.table({name: [1, 2] for name in names})
        self.copy_in("t", parquet_bytes(table, compression="zstd"))
        with self.fails("0A000"):
            self.copy_in("t", parquet_bytes(table, compression="brotli"))
        self.assertEqual(self.value("SELECT sum(c899) FROM t"), 3)

    def test_a_page_header_that_claims_too_much(self):
        self.sql.execute("CREATE TABLE t (x int)")
        data = parquet_bytes(pa.table({"x": [1, 2, 1]}), compression="snappy")
        self.assertEqual(data[4:7], b"\x15\x04\x15")
        with self.assertRaises(psycopg.errors.BadCopyFileFormat) as caught:
            self.copy_in("t", data[:7] + b"\x80\x80\x80\x90\x01" + data[8:])
        self.assertIn("has more than", caught.exception.diag.message_detail)

    def test_deep_nesting_is_refused(self):
        self.sql.execute("CREATE TABLE t (x jsonb)")
        value = 1
        for _ in range(40):
            value = {"a": value}
        with self.fails("0A000"):
            self.copy_in("t", parquet_bytes(pa.table({"x": [value]})))

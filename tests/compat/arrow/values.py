"""Every type, with its extreme values, through Parquet and Flight SQL; and other programs' values on their way in."""

import datetime
import decimal
import io
import math
import uuid

import duckdb
import polars
import pyarrow as pa
import pyarrow.parquet

from tests.compat.arrow.fixture import Case, parquet_bytes

DEFINITIONS = """
    CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION vector; CREATE EXTENSION postgis;
    CREATE TYPE mood AS ENUM ('sad', 'ok, "so"'); CREATE TYPE pair AS (a int, b text);
    CREATE DOMAIN price AS numeric(6, 2) CHECK (VALUE >= 0); CREATE DOMAIN numbers AS int[]
"""
TEXTS = ["", "\\N", "\\.", 'tab\t line\n return\r "quote" \\ ü 🦀', "x" * 100_000]
TIMESTAMPS = [
    "-infinity",
    "4714-11-24 00:00:00 BC",
    "1969-12-31 23:59:59.999999",
    "294246-12-31 23:59:59.999999",
    "infinity",
]
UUID, JSON = pa.uuid(), pa.json_()
# The SQL type, the Arrow type and literals.
TYPES = [
    ("boolean", pa.bool_(), ["true", "false"]),
    ("smallint", pa.int16(), ["-32768", "32767"]),
    ("integer", pa.int32(), ["-2147483648", "2147483647"]),
    ("bigint", pa.int64(), ["-9223372036854775808", "9223372036854775807"]),
    ("oid", pa.uint32(), ["0", "4294967295"]),
    ("real", pa.float32(), ["NaN", "-Infinity", "Infinity", "-0", "1e-45", "3.4028235e38", "0.1"]),
    (
        "double precision",
        pa.float64(),
        ["NaN", "-Infinity", "Infinity", "-0", "5e-324", "1.7976931348623157e308", "0.1"],
    ),
    ("numeric(1, 0)", pa.decimal128(1, 0), ["-9", "9"]),
    ("numeric(18, 2)", pa.decimal128(18, 2), ["-9999999999999999.99", "0", "0.01"]),
    ("numeric(38, 0)", pa.decimal128(38, 0), ["9" * 38, "-" + "9" * 38]),
    ("numeric(38, 38)", pa.decimal128(38, 38), ["0." + "9" * 38, "-1e-38"]),
    ("numeric(50, 2)", pa.string(), ["1.50", "NaN", "9" * 48]),
    ("numeric(5, -2)", pa.string(), ["9999900"]),
    ("numeric(2, 5)", pa.string(), ["0.00099"]),
    ("numeric", pa.string(), ["NaN", "Infinity", "-Infinity", "1.500", "1e1000", "1e-1000"]),
    ("money", pa.string(), ["-92233720368547758.08", "92233720368547758.07"]),
    ("text", pa.string(), TEXTS),
    ("varchar(5)", pa.string(), ["ab   "]),
    ("character(5)", pa.string(), ["", "ü", "abcde"]),
    ("name", pa.string(), ["n" * 63]),
    ('"char"', pa.string(), ["a", "\\377", ""]),
    ("bytea", pa.binary(), ["", "\\x00ff5c", "\\x" + "41" * 16]),
    ("date", pa.date32(), ["-infinity", "4714-11-24 BC", "0001-01-01", "1970-01-01", "5874897-12-31", "infinity"]),
    ("time", pa.time64("us"), ["00:00", "23:59:59.999999"]),
    ("timetz", pa.string(), ["24:00:00-15:59", "00:00:00.000001+15:59"]),
    ("timestamp", pa.timestamp("us"), TIMESTAMPS),
    ("timestamp(0)", pa.timestamp("us"), ["2024-02-29 12:00:01"]),
    ("timestamptz", pa.timestamp("us", "UTC"), TIMESTAMPS),
    (
        "interval",
        pa.string(),
        ["1200 hours", "-1 year -2 mons +3 days -00:00:00.000001", "178000000 years", "infinity", "-infinity"],
    ),
    ("uuid", UUID, ["00000000-0000-0000-0000-000000000000", "ffffffff-ffff-ffff-ffff-ffffffffffff"]),
    ("json", JSON, ['{"a": 1,  "a": 1e400}', "null", '"text"']),
    ("jsonb", JSON, ['{"a": [0.10000000000000000001, null]}', "null"]),
    ("jsonpath", pa.string(), ["$.a[*] ? (@ > 1)"]),
    ("xml", pa.string(), ["<a b='c'>d</a>"]),
    ("bit(3)", pa.string(), ["010"]),
    ("varbit", pa.string(), ["", "1"]),
    ("inet", pa.string(), ["::1", "10.0.0.1/8"]),
    ("cidr", pa.string(), ["10.0.0.0/8"]),
    ("macaddr", pa.string(), ["ff:ff:ff:ff:ff:ff"]),
    ("macaddr8", pa.string(), ["08:00:2b:01:02:03:04:05"]),
    ("point", pa.string(), ["(0.30000000000000004,NaN)"]),
    ("line", pa.string(), ["{1,2,3}"]),
    ("lseg", pa.string(), ["[(0,0),(1,1)]"]),
    ("box", pa.string(), ["(1,1),(0,0)"]),
    ("path", pa.string(), ["[(0,0),(1,1)]"]),
    ("polygon", pa.string(), ["((0,0),(1,1),(1,0))"]),
    ("circle", pa.string(), ["<(0,0),1>"]),
    ("tsvector", pa.string(), ["a:1A 'b c'"]),
    ("tsquery", pa.string(), ["a & !b"]),
    ("pg_lsn", pa.string(), ["FFFFFFFF/FFFFFFFF"]),
    ("tid", pa.string(), ["(4294967295,65535)"]),
    ("xid8", pa.string(), ["18446744073709551615"]),
    ("regclass", pa.string(), ["pg_class"]),
    ("regtype", pa.string(), ["mood"]),
    ("int2vector", pa.string(), ["1 2"]),
    ("int8range", pa.string(), ["empty", "(,)", "[1,5)"]),
    ("tstzrange", pa.string(), ["[2024-02-03 04:05:06+01,infinity]"]),
    ("datemultirange", pa.string(), ["{}", "{[2024-02-03,2024-03-02)}"]),
    ("mood", pa.string(), ["sad", 'ok, "so"']),
    ("pair", pa.string(), ["(,)", '(1,"a ""b""")']),
    ("price", pa.decimal128(6, 2), ["9999.99"]),
    ("citext", pa.string(), ["MiXed"]),
    ("hstore", pa.string(), ['a=>NULL, "b c"=>d']),
    ("ltree", pa.string(), ["a.b"]),
    ("vector(2)", pa.string(), ["[0.1,3e38]"]),
    ("geometry", pa.string(), ["SRID=4326;POINT(0.1 2)"]),
    ("numbers", pa.list_(pa.int32()), ["{1}"]),
    ("bigint[]", pa.list_(pa.int64()), ["{}", "{NULL}", "{-9223372036854775808,NULL,1}"]),
    ("real[]", pa.list_(pa.float32()), ["{1,NaN,-0}"]),
    ("text[]", pa.list_(pa.string()), ['{"NULL",NULL,"","a,b","{\\"\\\\}"," "}']),
    ("character(2)[]", pa.list_(pa.string()), ["{a}"]),
    ("bytea[]", pa.list_(pa.binary()), ['{"\\\\x00ff",NULL}']),
    ("numeric(4, 1)[]", pa.list_(pa.decimal128(4, 1)), ["{-999.9,0}"]),
    ("numeric[]", pa.list_(pa.string()), ["{NaN,1.50}"]),
    ("date[]", pa.list_(pa.date32()), ["{-infinity,2024-02-29,infinity}"]),
    ("timestamptz[]", pa.list_(pa.timestamp("us", "UTC")), ['{-infinity,"2024-02-29 12:00+05"}']),
    ("interval[]", pa.list_(pa.string()), ['{"1 mon -1 sec"}']),
    ("uuid[]", pa.list_(UUID), ["{ffffffff-ffff-ffff-ffff-ffffffffffff,NULL}"]),
    ("jsonb[]", pa.list_(JSON), ['{"{\\"a\\": 1}","null",NULL}']),
    ("mood[]", pa.list_(pa.string()), ["{sad}"]),
    ("box[]", pa.string(), ["{(1,1),(0,0);(2,2),(1,1)}"]),
    ("pair[]", pa.string(), ['{"(1,a)",NULL}']),
    ("regclass[]", pa.string(), ["{pg_class}"]),
]
# Settings that change the text of values, and must not change what is exported or imported.
ODD_SETTINGS = [
    "DateStyle = 'SQL, DMY'",
    "IntervalStyle = sql_standard",
    "TimeZone = 'Asia/Kathmandu'",
    "extra_float_digits = -5",
    "bytea_output = escape",
]
# The columnar engine takes no part with `off`. With `force`, its batches reach the client.
ENGINES = ["off", "force"]


def plain(values):
    """Makes values comparable: NaN equals itself, and -0 differs from 0."""
    return [
        plain(v)
        if isinstance(v, list)
        else repr(v)
        if isinstance(v, float)
        else v.bytes
        if isinstance(v, uuid.UUID)
        else v
        for v in values
    ]


class RoundTrips(Case):
    def fill(self):
        """Creates the tables `original` and `copied`, with one column for each type."""
        self.sql.execute(DEFINITIONS)
        columns = ", ".join(f"c{n} {name}" for n, (name, _, _) in enumerate(TYPES))
        self.sql.execute(f"CREATE TABLE original (id int PRIMARY KEY, {columns}); CREATE TABLE copied (LIKE original)")
        with self.sql.cursor().copy("COPY original FROM STDIN") as copy:
            for row in range(1 + max(len(literals) for _, _, literals in TYPES)):
                copy.write_row([row, *(literals[row] if row < len(literals) else None for _, _, literals in TYPES)])
        self.reference = self.connect()

    def texts(self, table):
        cursor = self.reference.execute(f"SELECT * FROM {table} ORDER BY id")
        cells = lambda column: [cursor.pgresult.get_value(row, column) for row in range(cursor.rowcount)]
        return {name: cells(1 + n) for n, (name, _, _) in enumerate(TYPES)}

    def check_copied(self):
        original, copied = self.texts("original"), self.texts("copied")
        self.assertEqual(
            {name: (original[name], copied[name]) for name in original if original[name] != copied[name]}, {}
        )
        self.sql.execute("DELETE FROM copied")

    def check_arrow(self, table):
        """Checks the types of the columns, and that strings are PostgreSQL's text."""
        texts = self.texts("original")
        for n, (name, arrow_type, _) in enumerate(TYPES):
            self.assertEqual(table[f"c{n}"].type, arrow_type, name)
            if arrow_type in (pa.string(), JSON):
                self.assertEqual(
                    [None if text is None else text.encode() for text in table[f"c{n}"].to_pylist()], texts[name], name
                )

    def test_parquet(self):
        self.fill()
        for setting in ODD_SETTINGS:
            self.sql.execute(f"SET {setting}")
        data = self.copy_out("original")
        self.check_arrow(pyarrow.parquet.read_table(io.BytesIO(data)))
        self.copy_in("copied", data)
        self.check_copied()
        # pyarrow has understood the values if it can write them again.
        self.copy_in("copied", parquet_bytes(pyarrow.parquet.read_table(io.BytesIO(data))))
        self.check_copied()

    def test_flight(self):
        self.fill()
        cursor = self.cursor()
        for setting in ODD_SETTINGS:
            cursor.execute(f"SET {setting}")
        table = cursor.execute("SELECT * FROM original ORDER BY id").fetch_arrow_table()
        table.validate(full=True)
        self.check_arrow(table)
        self.assertEqual(cursor.adbc_ingest("copied", table, mode="append"), len(table))
        self.check_copied()
        cursor.executemany(
            f"INSERT INTO copied VALUES ({', '.join(f'${n + 1}' for n in range(table.num_columns))})", table
        )
        self.check_copied()

    def test_both_engines_give_the_same_arrow(self):
        self.fill()
        cursor, columnar = self.cursor(), 0
        computed = [
            "c8 * 2",
            "(c8 / 7)::numeric(20, 3)",
            "c18 || ''",
            "c18::character(7)",
            "c14::text",
            "ARRAY[c2]",
            "c25 + interval '0'",
        ]
        for expression in [*(f"c{n}" for n in range(len(TYPES))), *computed]:
            query, results = f"SELECT {expression} AS x FROM original", []
            for engine in ENGINES:
                cursor.execute(f"SET flaredb.columnar = {engine}")
                column = cursor.execute(query).fetch_arrow_table()["x"]
                # Python has no objects for the extreme dates.
                is_dated = "stamp" in str(column.type) or "date" in str(column.type)
                results.append((column.type, column if is_dated else plain(column.to_pylist())))
            self.assertEqual(*results, expression)
            columnar += "Columnar" in cursor.execute(f"EXPLAIN {query}").fetchone()[0]
        self.assertGreater(columnar, len(TYPES) * 0.9)

    def test_duckdb_and_polars_read_the_same_values(self):
        self.fill()
        self.sql.execute(f"COPY original TO 'file://{(folder := self.new_folder())}' (FORMAT parquet)")
        files, duck, texts = f"{folder}/*.parquet", duckdb.connect(), self.texts("original")
        duck.execute("SET TimeZone = 'UTC'")
        expected = pyarrow.parquet.read_table(folder)
        for n, (name, arrow_type, _) in enumerate(TYPES):
            with self.subTest(name):
                # DuckDB's text must mean the same value to PostgreSQL.
                shown = (
                    "'\\x' || hex(x)"
                    if name == "bytea"
                    else "replace(x::text, ' (BC)', '') || if(x::text LIKE '%(BC)%', ' BC', '')"
                )
                # Its calendar for time zones is not exact in far years.
                source = (
                    f"if(isfinite(c{n}), make_timestamp(epoch_us(c{n})), c{n}::text::timestamp)"
                    if name == "timestamptz"
                    else f"c{n}"
                )
                if not pa.types.is_list(arrow_type):
                    cells = [
                        cell
                        for (cell,) in duck.sql(
                            f"SELECT {shown} FROM (SELECT {source} AS x FROM '{files}' ORDER BY id)"
                        ).fetchall()
                    ]
                    again = [
                        self.reference.execute(f"SELECT %s::text::{name}", [cell]).pgresult.get_value(0, 0)
                        for cell in cells
                    ]
                    self.assertEqual(again, texts[name])
                if not any(word in name for word in ("date", "timestamp")):
                    wanted = plain(expected[f"c{n}"].to_pylist())
                    self.assertEqual(
                        plain(cell for (cell,) in duck.sql(f"SELECT c{n} FROM '{files}' ORDER BY id").fetchall()),
                        wanted,
                    )
                    self.assertEqual(
                        plain(polars.read_parquet(files, columns=[f"c{n}"]).to_arrow()[0].to_pylist()), wanted
                    )

    def test_values_that_would_change_are_refused(self):
        cursor = self.cursor()
        for engine in ENGINES:
            self.sql.execute(f"SET flaredb.columnar = {engine}")
            cursor.execute(f"SET flaredb.columnar = {engine}")
            for name, literal in [
                ("numeric(5, 2)", "NaN"),
                ("time", "24:00:00"),
                ("int[]", "{{1},{2}}"),
                ("int[]", "[0:1]={1,2}"),
            ]:
                self.sql.execute(
                    f"DROP TABLE IF EXISTS t; CREATE TABLE t (x {name}); INSERT INTO t VALUES ('{literal}')"
                )
                with self.fails("0A000"):
                    self.copy_out("t")
                with self.fails("0A000"):
                    cursor.execute("SELECT x FROM t").fetchall()
                self.copy_in("t", self.copy_out("(SELECT x::text FROM t)"))
                self.assertEqual(self.rows("SELECT x::text FROM t"), [(literal,)] * 2)

    def test_filters_of_readers_keep_nan(self):
        self.sql.execute(
            f"COPY (SELECT unnest('{{1,NaN,1}}'::float8[]) AS x) TO 'file://{(folder := self.new_folder())}' (FORMAT parquet)"
        )
        self.assertEqual(duckdb.sql(f"SELECT count(*) FROM '{folder}/*.parquet' WHERE x = 1").fetchall(), [(2,)])
        self.assertTrue(math.isnan(pyarrow.parquet.read_table(folder, filters=[("x", "!=", 1.0)])["x"][0].as_py()))


class ForeignValues(Case):
    # An Arrow column, the type of its target, and the stored text or the SQLSTATE.
    CASES = [
        (pa.array([1]), "float8", "1"),
        (pa.array([2.0]), "int", "2"),
        (pa.array([1.5]), "int", "22P02"),
        (pa.array([2.0**62]), "bigint", "4611686018427387904"),
        (pa.array([2.0**63]), "bigint", "22003"),
        (pa.array([2.0**31], pa.float32()), "bigint", "2147483648"),
        (pa.array([0.1], pa.float32()), "float8", "0.10000000149011612"),
        (pa.array([b"0123456789abcdef"], pa.binary(16)), "text", "0123456789abcdef"),
        (pa.array([bytes(16)], pa.uuid()), "text", "00000000-0000-0000-0000-000000000000"),
        (pa.array([2**31]), "int", "22003"),
        (pa.array([2**64 - 1], pa.uint64()), "numeric", "18446744073709551615"),
        (pa.array([-128], pa.int8()), "smallint", "-128"),
        (pa.array([1.5], pa.float16()), "real", "1.5"),
        (pa.array([decimal.Decimal("-0.05")], pa.decimal256(76, 2)), "numeric", "-0.05"),
        (pa.array(["a"]).dictionary_encode(), "text", "a"),
        (pa.array(["a"], pa.large_string()), "text", "a"),
        (pa.array(["a\0"]), "text", "22021"),
        (pa.array([b"\xff"]), "text", "22021"),
        (pa.array(["abc"]), "varchar(2)", "22001"),
        (pa.array([None]), "int", None),
        (pa.array([-1_600], pa.timestamp("ns")), "timestamp", "1969-12-31 23:59:59.999998"),
        (pa.array([0], pa.timestamp("ms", "Asia/Tokyo")), "timestamptz", "1970-01-01 00:00:00+00"),
        (pa.array([-(2**62)], pa.timestamp("us")), "timestamp", "22008"),
        (pa.array([2**31 - 2], pa.date32()), "date", "22008"),
        (pa.array([3_723_004], pa.time32("ms")), "time", "01:02:03.004"),
        (pa.array([-1200 * 3600], pa.duration("s")), "interval", "-1200:00:00"),
        (pa.array([[[1, 2], [3, None]]]), "int[]", "{{1,2},{3,NULL}}"),
        (pa.array([[[1], [2, 3]]]), "int[]", "22P02"),
        (pa.array([[0.5, 2]], pa.list_(pa.float32(), 2)), "vector", "[0.5,2]"),
        (
            pa.array([{"a": [1, None], 'b"': "\n", "c": math.inf}]),
            "jsonb",
            '{"a": [1, null], "c": "Infinity", "b\\"": "\\n"}',
        ),
        (pa.array([bytes(16)]), "uuid", "00000000-0000-0000-0000-000000000000"),
        (pa.array([1e20]), "text", "1e+20"),
        (pa.array([5]), "interval", "42804"),
        (pa.array([[1, 5]]), "int4range", "42804"),
        (pa.array([[(1, True)]], pa.map_(pa.int32(), pa.bool_())), "jsonb", '{"1": true}'),
    ]

    def check(self, load, cases):
        self.sql.execute("CREATE EXTENSION vector; SET TimeZone = 'UTC'")
        for n, (column, name, wanted) in enumerate(cases):
            with self.subTest(f"{column.type} into {name}"):
                self.sql.execute(f"CREATE TABLE t{n} (x {name})")
                if wanted and len(wanted) == 5 and wanted.startswith(("22", "42")):
                    with self.fails(wanted):
                        load(f"t{n}", pa.table({"x": column}))
                else:
                    load(f"t{n}", pa.table({"x": column}))
                    self.assertEqual(self.rows(f"SELECT x::text FROM t{n}"), [(wanted,)])

    def test_from_parquet(self):
        self.check(lambda name, table: self.copy_in(name, parquet_bytes(table)), self.CASES)

    def test_from_ingest(self):
        cursor = self.cursor()
        only_in_arrow = [
            (
                pa.array([(-14, 3, -1000)], pa.month_day_nano_interval()),
                "interval",
                "-1 years -2 mons +3 days -00:00:00.000001",
            ),
            (pa.array([decimal.Decimal("1200")], pa.decimal128(2, -2)), "int", "1200"),
        ]
        self.check(lambda name, table: cursor.adbc_ingest(name, table, mode="append"), self.CASES + only_in_arrow)

    def test_zones_and_member_types_of_duckdb(self):
        self.sql.execute("CREATE TABLE t (at timetz, doc jsonb); SET TimeZone = 'Asia/Tokyo'")
        path, key = self.new_folder(), "00000000-0000-0000-0000-000000000001"
        duckdb.sql(
            f"""COPY (SELECT timetz '10:00:00+00' AS "at", {{'a': '[1]'::json, 'u': ['{key}'::uuid]}} AS doc) TO '{path}' (FORMAT parquet)"""
        )
        self.copy_in("t", path.read_bytes())
        self.assertEqual(self.rows("SELECT at::text, doc FROM t"), [("10:00:00+00", {"a": [1], "u": [key]})])

    def test_int96_does_not_wrap_around(self):
        self.sql.execute("CREATE TABLE t (x timestamp)")
        times = [datetime.datetime(1, 1, 1), datetime.datetime(9999, 12, 31, 23, 59, 59, 999999)]
        self.copy_in("t", parquet_bytes(pa.table({"x": times}), use_deprecated_int96_timestamps=True))
        self.assertEqual(self.rows("SELECT x FROM t ORDER BY x"), [(time,) for time in times])

    def test_an_instant_gives_the_date_of_the_session(self):
        self.sql.execute("CREATE TABLE t (x date); SET TimeZone = 'Europe/Vienna'")
        table = pa.table({"x": pa.array([1_772_578_800_000], pa.timestamp("ms", "Europe/Vienna"))})
        self.copy_in("t", parquet_bytes(table))
        self.copy_in("t", parquet_bytes(table, use_deprecated_int96_timestamps=True, store_schema=False))
        self.assertEqual(self.rows("SELECT x::text FROM t"), [("2026-03-04",)] * 2)

    def test_geometries_and_variants_of_duckdb(self):
        self.sql.execute("CREATE EXTENSION postgis; CREATE TABLE t (g geometry, v jsonb)")
        path = self.new_folder()
        duckdb.sql(f"COPY (SELECT 'POINT(1 2)'::geometry g, {{'x': 1}}::variant v) TO '{path}' (FORMAT parquet)")
        with self.fails("0A000"):
            self.copy_in("t", path.read_bytes())
        self.copy_in("t (g)", path.read_bytes())
        self.assertEqual(self.rows("SELECT ST_AsEWKT(g) FROM t"), [("SRID=4326;POINT(1 2)",)])

    def test_files_of_duckdb_and_polars(self):
        self.sql.execute("CREATE TABLE t (d date, s timestamp, u uuid); CREATE TABLE i (x interval)")
        (folder := self.new_folder()).mkdir()
        duckdb.sql(
            f"COPY (SELECT '-infinity'::date d, '-infinity'::timestamp s, '{uuid.UUID(int=7)}'::uuid u) TO '{folder}/a.parquet'"
        )
        frame = polars.DataFrame(
            {"U": [str(uuid.UUID(int=8))], "s": [datetime.datetime(2024, 1, 2)], "d": [datetime.date(2024, 1, 3)]}
        )
        frame.write_parquet(folder / "b.parquet")
        self.sql.execute(f"COPY t FROM 'file://{folder}' (FORMAT parquet)")
        wanted = [("-infinity", "-infinity", uuid.UUID(int=7)), ("2024-01-03", "2024-01-02 00:00:00", uuid.UUID(int=8))]
        self.assertEqual(self.rows("SELECT d::text, s::text, u FROM t ORDER BY u"), wanted)
        # The library would drop the months.
        duckdb.sql(f"COPY (SELECT INTERVAL '1 month 2 days' x) TO '{folder}/i' (FORMAT parquet)")
        with self.fails("0A000"):
            self.sql.execute(f"COPY i FROM 'file://{folder}/i' (FORMAT parquet)")

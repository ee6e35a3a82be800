"""Compares generated calls of the extension postgis with Debian's PostGIS, and indexed with plain answers.

    ./dev compat spatial [--calls 20000] [--rows 2000] [--seed 1] [--only TEXT]

Booleans, texts and errors must be equal. A number may differ by 1e-9 of its size, or of 1 if that is more. A computed
shape must have the same type and SRID, lie within 1e-9 of PostGIS's (Hausdorff distance), and cover the same area.
Calls with another tolerance state it below. Calls that FlareDB refuses with 0A000 are counted apart. Any difference
fails the command.
"""

import argparse
import collections
import contextlib
import math
import pathlib
import random
import sys
import tempfile

import psycopg

from tests.compat import spatial_calls
from tests.harness import pgbench
from tests.harness.servers import FlareDB, PostGIS

TOLERANCE = 1e-9
# The inputs: planar shapes a and b of any kind, a line l, a point p, and shapes g and h near each other on the globe; r
# is from 0 to 1.
CALLS = [
    *(
        f"{name}(a)"
        for name in """
        ST_AsText ST_AsEWKT ST_AsBinary ST_AsEWKB ST_AsGeoJSON ST_AsGML ST_AsSVG GeometryType ST_Dimension ST_NPoints ST_NumGeometries ST_IsEmpty
        ST_IsValid ST_IsSimple ST_IsClosed ST_Area ST_Length ST_Perimeter ST_XMin ST_YMax ST_Envelope ST_Centroid ST_PointOnSurface ST_ConvexHull
        ST_Boundary ST_Multi ST_Reverse ST_ForcePolygonCW ST_ExteriorRing ST_UnaryUnion
    """.split()
    ),
    *(
        f"{name}(a, b)"
        for name in """
        ST_Intersects ST_Contains ST_Within ST_ContainsProperly ST_Covers ST_CoveredBy ST_Crosses ST_Equals ST_Overlaps ST_Touches ST_Relate
        ST_Distance ST_Intersection ST_Union ST_Difference ST_SymDifference ST_Collect
    """.split()
    ),
    *(f"a {operator} b" for operator in "&& ~ @ ~= << &< |>> <->".split()),
    "ST_GeomFromText(ST_AsText(ST_Force4D(a, r, 2)))::text",
    "ST_GeomFromWKB(ST_AsBinary(ST_Force3DM(a, r), 'XDR'))::text",
    "ST_AsEWKT(ST_GeomFromGeoJSON(ST_AsGeoJSON(a, 3)))",
    "ST_AsText(ST_Scale(a, r * 1e-7, 1e18), 4)",
    "ST_AsGML(3, ST_SetSRID(a, 3857), 2)",
    "ST_DWithin(a, b, 3 * r)",
    "ST_Length(ST_ShortestLine(a, b))",
    "ST_ClosestPoint(l, p)",
    "ST_Azimuth(p, ST_StartPoint(l))",
    "ST_LineInterpolatePoint(l, r)",
    "ST_LineLocatePoint(l, p)",
    "ST_LineSubstring(l, r / 2, r)",
    "ST_IsValid(ST_MakePolygon(ST_MakeLine(ARRAY[l, p, ST_StartPoint(l)])))",
    "ST_SnapToGrid(a, 2 * r)",
    "ST_Simplify(l, r)",
    "ST_Segmentize(a, 1 + r)",
    "ST_Rotate(ST_Translate(a, r, 2), r, p)",
    "ST_Expand(a, r)",
    # The ring of PostGIS's circle is often not closed exactly, so that GEOS cannot compare it.
    "ST_Envelope(ST_MinimumBoundingCircle(a))",
    "ST_Buffer(p, r)",
    # GEOS simplifies the input by a hundredth of the radius, and rounds a corner with other vertices.
    ("ST_Buffer(a, r)", 0.02),
    ("ST_Buffer(a, -r / 2)", 0.02),
    "g::text",
    "ST_GeoHash(coalesce(ST_ExteriorRing(g::geometry), ST_StartPoint(g::geometry)), 12)",
    "ST_AsKML(g, 6)",
    "ST_Length(g)",
    "ST_Perimeter(g, false)",
    ("ST_Area(g)", 1e-7),
    ("ST_Distance(g, h)", 1e-6),
    ("ST_Distance(g, h, false)", 1e-6),
    ("g <-> h", 1e-6),
    "ST_DWithin(g, h, 3e5 * r)",
    "ST_Intersects(g, h)",
    "ST_Covers(g, ST_StartPoint(h::geometry)::geography)",
    "ST_Azimuth(ST_StartPoint(g::geometry)::geography, ST_StartPoint(h::geometry)::geography)",
    "ST_Project(ST_StartPoint(g::geometry)::geography, 1e6 * r, 6 * r)::geometry",
    "ST_DistanceSphere(ST_StartPoint(g::geometry), ST_StartPoint(h::geometry))",
    # A millimetre, in the systems whose datum is WGS 84 or as good as that.
    *(
        (f"ST_Transform(ST_SetSRID(ST_Translate(a, 5, 42), 4326), {srid})", 1e-3)
        for srid in (3857, 32632, 3035, 2154, 3413)
    ),
    "ST_Transform(ST_SetSRID(ST_Scale(a, 5e4, 5e5), 32633), 4326)",
    ("ST_Buffer(ST_StartPoint(g::geometry)::geography, 1e3 * r)::geometry", 1e-4),
    *spatial_calls.CALLS,
]
SAME_SHAPES = """
SELECT GeometryType(ours) = GeometryType(theirs) AND ST_SRID(ours) = ST_SRID(theirs) AND ST_IsEmpty(ours) = ST_IsEmpty(theirs)
       AND coalesce(ST_HausdorffDistance(ours, theirs), 0) <= %(tolerance)s
       AND abs(ST_Area(ours) - ST_Area(theirs)) <= %(tolerance)s * ST_Perimeter(theirs)
FROM unnest(%(ours)s::text[]::geometry[], %(theirs)s::text[]::geometry[]) AS pairs (ours, theirs)
"""
SEARCHES = [
    "SELECT id FROM {table} WHERE shape && {query} ORDER BY id",
    "SELECT id FROM {table} WHERE ST_Intersects({query}, shape) ORDER BY id",
    "SELECT id FROM {table} WHERE ST_DWithin(shape, {query}, {distance}) ORDER BY id",
    "SELECT shape <-> {query} FROM {table} ORDER BY shape <-> {query} LIMIT 7",
    "SELECT id FROM {table} WHERE id % 50 = 0 ORDER BY shape <-> {query}, id LIMIT 3",
]
Failure = collections.namedtuple("Failure", "sqlstate")


class Shapes:
    """Random shapes as WKT. `place` maps offsets of up to 4 from a centre to coordinates."""

    def __init__(self, source, place):
        self.source, self.place = source, place

    def path(self, offsets):
        return "(" + ",".join("{!r} {!r}".format(*self.place(x, y)) for x, y in offsets) + ")"

    def body(self, kind, shift=0):
        uniform, count = self.source.uniform, self.source.randint(2, 5)
        if kind != "POLYGON":
            return self.path([(uniform(-4, 4), uniform(-4, 4)) for _ in range(count if kind == "LINESTRING" else 1)])
        corners = [(uniform(2.5, 4), 2 * math.pi * (n + uniform(0, 0.5)) / (count + 2)) for n in range(count + 2)]
        shell = [(shift + radius * math.cos(angle), radius * math.sin(angle)) for radius, angle in corners]
        hole = [(shift, 0), (shift + 0.9, 0), (shift, 0.9)]
        rings = [shell[:: self.source.choice((1, -1))], hole][: self.source.choice((1, 1, 2))]
        return "(" + ",".join(self.path(ring + ring[:1]) for ring in rings) + ")"

    def shape(self, kind=None):
        if kind:
            return kind + self.body(kind)
        kind, form = self.source.choice(("POINT", "LINESTRING", "POLYGON", "POLYGON")), self.source.random()
        if form < 0.03:
            return f"{kind} EMPTY"
        return kind + self.body(kind) if form < 0.75 else f"MULTI{kind}({self.body(kind)},{self.body(kind, 9)})"


def in_plane(source, spread=3):
    """Half of these shapes lie on the grid of whole numbers, where they often touch."""
    east, north, snap = source.uniform(0, spread), source.uniform(0, spread), round if source.random() < 0.5 else float
    return Shapes(source, lambda x, y: (snap(east + x), snap(north + y)))


def on_globe(source, centre, degrees):
    """Shapes around a centre, with `degrees` of arc for each unit of an offset."""
    longitude, latitude = centre[0], math.radians(centre[1])
    east, north = source.uniform(-5, 5), source.uniform(-5, 5)

    def place(x, y):
        arc, bearing = math.radians(degrees * math.hypot(east + x, north + y)), math.atan2(east + x, north + y)
        up = math.sin(latitude) * math.cos(arc) + math.cos(latitude) * math.sin(arc) * math.cos(bearing)
        front = math.cos(latitude) * math.cos(arc) - math.sin(latitude) * math.sin(arc) * math.cos(bearing)
        turn = math.degrees(math.atan2(math.sin(bearing) * math.sin(arc), front))
        return (longitude + turn + 180) % 360 - 180, math.degrees(math.asin(up))

    return Shapes(source, place)


def centre(source):
    """A pole, a place on the date line, or any place."""
    anywhere = source.uniform(-180, 180), source.uniform(-85, 85)
    return source.choice([(0, 90), (0, -90), (180, anywhere[1]), (180, 0), anywhere, anywhere])


def inputs(source, reference, count):
    rows = []
    while len(rows) < count:
        planar, middle, degrees = (
            [in_plane(source).shape(kind) for kind in (None, None, "LINESTRING", "POINT")],
            centre(source),
            source.choice((0.01, 0.5)),
        )
        if reference.execute(
            "SELECT bool_and(ST_IsValid(shape::geometry)) FROM unnest(%s::text[]) shape", [planar]
        ).fetchone()[0]:
            spherical = [on_globe(source, middle, degrees).shape() for _ in range(2)]
            rows.append((len(rows), *planar, *spherical, source.random(), *spatial_calls.inputs(source, len(rows))))
    return rows


def load(session, table, columns, rows):
    session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, {columns})")
    with session.cursor().copy(f"COPY {table} FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)


def results(session, call, first, end):
    """The results of a call for a range of inputs. A failing statement is halved until the failing inputs are known."""
    try:
        return [
            value
            for (value,) in session.execute(f"SELECT {call} FROM inputs WHERE id >= {first} AND id < {end} ORDER BY id")
        ]
    except psycopg.DatabaseError as error:
        if error.sqlstate is None:
            raise
        middle = (first + end) // 2
        return (
            [Failure(error.sqlstate)]
            if middle == first
            else results(session, call, first, middle) + results(session, call, middle, end)
        )


def agreements(reference, call, tolerance, ours, theirs):
    """Yields for each input whether the results agree."""
    is_shape = (
        reference.execute(f"SELECT pg_typeof({call})::text FROM (SELECT (NULL::inputs).*) nulls").fetchone()[0]
        == "geometry"
    )
    needs_test = [
        is_shape and own != other and isinstance(own, str) and isinstance(other, str)
        for own, other in zip(ours, theirs)
    ]
    texts = [
        [value if is_needed else None for value, is_needed in zip(values, needs_test)] for values in (ours, theirs)
    ]
    verdicts = reference.execute(SAME_SHAPES, {"ours": texts[0], "theirs": texts[1], "tolerance": tolerance})
    for own, other, (is_same_shape,) in zip(ours, theirs, verdicts, strict=True):
        if isinstance(own, float) and isinstance(other, float):
            yield math.isclose(own, other, rel_tol=tolerance, abs_tol=tolerance)
        else:
            yield own == other or bool(is_same_shape) or (isinstance(own, Failure) and isinstance(other, Failure))


def compare_calls(sessions, source, options):
    """Returns the number of calls whose results differ."""
    calls = [call if isinstance(call, tuple) else (call, TOLERANCE) for call in CALLS]
    rows, counts = inputs(source, sessions[1], math.ceil(options.calls / len(calls))), collections.Counter()
    for session in sessions:
        load(
            session,
            "inputs",
            f"a geometry, b geometry, l geometry, p geometry, g geography, h geography, r float8, {spatial_calls.COLUMNS}",
            rows,
        )
    for call, tolerance in (call for call in calls if options.only in call[0]):
        ours, theirs = (results(session, call, 0, len(rows)) for session in sessions)
        verdicts = zip(ours, agreements(sessions[1], call, tolerance, ours, theirs))
        verdicts = [
            "refused" if own == Failure("0A000") else "agree" if agrees else "differ" for own, agrees in verdicts
        ]
        counts.update(verdicts)
        if "differ" in verdicts:
            at = verdicts.index("differ")
            print(
                f"{call}: {verdicts.count('differ')} differ, such as\n  inputs   {rows[at]}\n  FlareDB  {ours[at]}\n  PostGIS  {theirs[at]}"
            )
    print(
        f"{counts.total()} calls: {counts['agree']} agree, {counts['differ']} differ, {counts['refused']} are refused with 0A000"
    )
    return counts["differ"]


def compare_indexes(session, source, options):
    """Returns the number of searches whose answers differ between a table with an index and one without."""
    planar, spherical = (
        (lambda: in_plane(source, 150)),
        (lambda: on_globe(source, centre(source), source.choice((0.001, 0.1, 2)))),
    )
    tables = [
        ("geometry", None, planar, 20),
        ("geometry(Point)", "POINT", planar, 20),
        ("geography", None, spherical, 3e5),
        ("geography(Point)", "POINT", spherical, 3e5),
    ]
    searches = differences = unindexed = 0
    for column_type, kind, shapes, reach in tables:
        rows = [(number, shapes().shape(kind) if number % 100 else None) for number in range(options.rows)]
        for table in ("plain", "indexed"):
            load(session, table, f"shape {column_type}", rows)
        session.execute("CREATE INDEX ON indexed USING gist (shape)")
        for search in SEARCHES * options.searches:
            query, distance = f"'{shapes().shape()}'::{column_type.split('(')[0]}", reach * source.random() ** 3
            plain, indexed = (
                search.format(table=table, query=query, distance=distance) for table in ("plain", "indexed")
            )
            unindexed += not any("indexed_shape_idx" in line for (line,) in session.execute(f"EXPLAIN {indexed}"))
            searches += 1
            if session.execute(plain).fetchall() != session.execute(indexed).fetchall():
                differences += 1
                print(f"the index of {column_type} changes the answer of {indexed}")
        session.execute("DROP TABLE plain, indexed")
    print(f"{searches} searches: {differences} differ from the plain answer, {unindexed} did not use the index")
    return differences + (unindexed > searches / 4)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat spatial", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--calls", type=int, default=20_000)
    parser.add_argument("--only", default="", help="only the calls that contain this text")
    parser.add_argument("--rows", type=int, default=2000, help="the size of the indexed tables")
    parser.add_argument("--searches", type=int, default=20, help="how often each kind of search runs on each table")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-spatial-")))
        folder.chmod(0o755)
        servers = [FlareDB(folder / "flaredb", pinned=False, count=1), PostGIS(folder / "postgres", standbys=0)]
        sessions = [stack.enter_context(pgbench.connect(stack.enter_context(server))) for server in servers]
        for session in sessions:
            session.execute("CREATE EXTENSION postgis")
        source = random.Random(options.seed)
        failures = compare_calls(sessions, source, options) + compare_indexes(sessions[0], source, options)
    sys.exit(failures > 0)


if __name__ == "__main__":
    main()

"""The calls of `./dev compat spatial` that reshape, cut and encode geometries, and the inputs that they need.

Besides the inputs of `spatial`, a call can use:

    e   one of ODD_SHAPES              m   a winding line           w   a polygon with many vertices and holes
    n   lines on a small grid          x   any ring on that grid    s   scattered points
    u   one of EMPTY_MEMBERS           y   a square with any holes  d   rings that may repeat or cross
"""

import math

# Empty shapes, Z and M, SRIDs, collections and repeated vertices.
ODD_SHAPES = [
    None,
    *(f"{kind} EMPTY" for kind in "POINT LINESTRING POLYGON MULTIPOINT MULTILINESTRING MULTIPOLYGON".split()),
    "SRID=3857;GEOMETRYCOLLECTION EMPTY",
    "SRID=4326;POINT(-1.5 2.25)",
    "POINT ZM (1 2 3 4)",
    "SRID=4326;MULTIPOINT(3 1,1 5,1 2,1 5)",
    "MULTIPOINT M (1 2 1,3 4 2)",
    "MULTIPOINT(7 7)",
    "SRID=4326;LINESTRING(5 5,5 5,1 1,0 3,-2 3)",
    "LINESTRING(1 1,1 1)",
    "LINESTRING(4 4,0 0,4 0,4 4)",
    "SRID=3857;LINESTRING Z (0 0 1,2 0.1 5,4 0 2,4 4 0)",
    "LINESTRING M (0 0 0,2 0 1,2 3 1,5 7 4)",
    "LINESTRING ZM (0 0 0 1,1 1 1 2,3 0 2 3)",
    "MULTILINESTRING((0 0,1 1,2 0))",
    "SRID=3857;MULTILINESTRING Z ((0 0 1,1 1 2),(3 0 4,1 1 2))",
    "MULTILINESTRING M ((0 0 0,2 0 2),(5 5 0,5 9 4))",
    "SRID=3857;POLYGON((0 0,9 0,9 9,0 9,0 0),(1 1,1 2,2 2,1 1),(4 4,7 4,7 7,4 7,4 4))",
    "POLYGON Z ((0 0 1,0 4 2,4 4 3,4 0 4,0 0 1))",
    "POLYGON M ((0 0 1,4 0 2,4 4 3,0 0 1))",
    "MULTIPOLYGON(((0 0,3 0,3 3,0 0)))",
    "SRID=3857;MULTIPOLYGON(((0 0,3 0,3 3,0 0)),((5 5,5 8,8 8,8 5,5 5)))",
    "GEOMETRYCOLLECTION(POINT(1 1))",
    "SRID=3857;GEOMETRYCOLLECTION(POINT(9 9),LINESTRING(0 0,1 2,2 0),POLYGON((3 3,6 3,6 6,3 3)))",
    "GEOMETRYCOLLECTION(MULTIPOINT(1 1,2 2),GEOMETRYCOLLECTION(POINT(3 3),LINESTRING(4 4,0 1)))",
]
# PostGIS 3.3 has no reliable answer for these in every function, so only some calls use them.
EMPTY_MEMBERS = [
    "MULTIPOINT(EMPTY)",
    "MULTILINESTRING(EMPTY,EMPTY)",
    "MULTIPOLYGON(EMPTY)",
    "MULTILINESTRING(EMPTY,(0 0,1 1,2 0))",
    "SRID=3857;MULTILINESTRING((0 0,1 1,1 1,2 0),EMPTY,(2 0,4 4))",
    "MULTIPOLYGON(EMPTY,((0 0,3 0,3 3,0 0)))",
    "MULTIPOLYGON(((0 0,3 0,3 3,0 0)),EMPTY,((5 5,5 8,8 8,8 5,5 5)))",
    "GEOMETRYCOLLECTION(POINT EMPTY,LINESTRING EMPTY)",
    "GEOMETRYCOLLECTION(POINT EMPTY,LINESTRING(0 0,1 2,2 0))",
    "GEOMETRYCOLLECTION(POINT(2 2),POLYGON EMPTY)",
    "GEOMETRYCOLLECTION(POLYGON((0 0,3 0,3 3,0 0)),MULTIPOINT(EMPTY))",
    "GEOMETRYCOLLECTION(LINESTRING EMPTY,MULTIPOINT(3 4,1 4),MULTIPOLYGON EMPTY)",
    "GEOMETRYCOLLECTION(GEOMETRYCOLLECTION EMPTY,MULTILINESTRING(EMPTY,(0 0,1 1,2 0)))",
]
COLUMNS = ", ".join(f"{name} geometry" for name in "emwnxsuyd")


def exactly(call):
    """Compares a geometry by its text, so that the order of its vertices, Z and M count too."""
    return f"ST_AsEWKT({call}, 9)"


def of_each(inputs, *calls):
    """Each call with each of the inputs in place of `@`."""
    return [call.replace("@", name) for call in calls for name in inputs]


def rows_of(call, row):
    return f"(SELECT string_agg({row}, ';') FROM {call} AS part)"


EDITORS = """
    ST_CurveToLine(@) ST_ForceCollection(@) ST_ForceSFS(@) ST_CollectionHomogenize(@) ST_Points(@) ST_Normalize(@)
    ST_BoundingDiagonal(@) ST_ShiftLongitude(@) ST_SwapOrdinates(@,'yx') ST_RemoveRepeatedPoints(@)
    ST_RemoveRepeatedPoints(@,2*r) ST_Simplify(@,4*r) ST_Simplify(@,9*r,true)
    ST_SimplifyPreserveTopology(@,3*r) ST_ChaikinSmoothing(ST_Force2D(@)) ST_ChaikinSmoothing(ST_Force4D(@),2,true) ST_RotateX(@,r)
    ST_RotateY(@,r) ST_RotateZ(@,r) ST_TransScale(@,1,2,r,3) ST_Affine(@,1,2,3,4,5,6,7,8,9,r,2,3)
    ST_Scale(@,ST_MakePoint(r,2,3,4)) ST_Scale(@,ST_MakePoint(r,2),p) ST_SnapToGrid(@,ST_MakePoint(r,r,r,r),1,2,1,2)
    ST_GeomFromTWKB(ST_AsTWKB(@,2,1,0,true,true)) ST_MPolyFromWKB(ST_AsBinary(@),4326) ST_MLineFromText(ST_AsText(@))
""".split()
LINE_EDITORS = """
    ST_AddPoint(@,p) ST_AddPoint(@,p,1) ST_SetPoint(@,-2,p) ST_RemovePoint(@,2) ST_AddMeasure(@,1,9*r)
    ST_3DLineInterpolatePoint(@,r)
""".split()
CALLS = [
    *map(exactly, of_each("aemwu", *EDITORS)),
    # On winding lines, several vertices can count the same area, and PostGIS then removes them in another order.
    *map(exactly, of_each("aeu", "ST_SimplifyVW(@, 3 * r)")),
    *map(exactly, of_each("em", *LINE_EDITORS)),
    *map(exactly, of_each("enu", "ST_LineMerge(@)", "ST_LineMerge(@, true)")),
    *map(exactly, of_each("es", "ST_LineFromMultiPoint(@)", "ST_RemoveRepeatedPoints(@, r)")),
    *map(exactly, of_each("lm", "ST_LineInterpolatePoints(@, r)", "ST_LocateAlong(ST_AddMeasure(@, 0, 2), r, 0.5)")),
    *map(exactly, of_each("u", "ST_SnapToGrid(@, 1)", "ST_CollectionExtract(@)", "ST_AddMeasure(@, 1, 5)")),
    exactly("ST_LocateAlong(e, 1)"),
    *of_each(
        "aewu",
        *"ST_NRings(@) ST_IsPolygonCW(@) ST_IsPolygonCCW(@) ST_HasArc(@) ST_NumInteriorRing(@) ST_AsTWKB(@)".split(),
        "ST_AsTWKB(@, 1, 2, 3, true, true)",
        "(ST_MinimumBoundingRadius(@)).radius",
        rows_of("ST_DumpSegments(@)", "part.path::text || ST_AsEWKT(part.geom)"),
        rows_of("ST_DumpRings(@)", "part.path::text || ST_AsEWKT(part.geom)"),
        rows_of("ST_SquareGrid(1 + r, @)", "concat(i, j, ST_AsEWKT(geom, 9))"),
        rows_of("ST_HexagonGrid(1 + r, @)", "concat(i, j, ST_AsEWKT(geom, 9))"),
        "(SELECT ST_AsGeoJSON(feature) FROM (SELECT id, @, r, ARRAY[id, 2] AS list WHERE @ IS NOT NULL) feature)",
    ),
    *of_each("u", "ST_AsBinary(@)", "ST_AsGML(@)", "ST_IsClosed(@)", "ST_StartPoint(@)"),
    *of_each("aemw", "ST_HausdorffDistance(ST_SetSRID(@, 0), b)", "ST_HausdorffDistance(ST_SetSRID(@, 0), b, 0.3)"),
    *of_each(
        "aemwu",
        "ST_ClipByBox2D(@, ST_MakeEnvelope(r, 1, 4, 5))",
        "ST_ReducePrecision(@, 0.1)",
        "ST_ReducePrecision(@, 2)",
        "ST_AsMVTGeom(@, ST_MakeEnvelope(r, 0, 5, 4 + r), 1000, 0, false)",
        """(SELECT ST_AsMVT(feature, 'layer', 256, 'shape', 'id')
            FROM (SELECT id, r, -id AS below, r::real AS single, r > 0.5 AS high, r::numeric(3, 2) AS price,
                         ST_Scale(@, 9, -9) AS shape WHERE NOT ST_IsEmpty(@)) feature)""",
    ),
    *of_each(
        "amw",
        "ST_Split(@, l)",
        "(SELECT sum(ST_Area(part) + ST_Length(part)) FROM ST_Subdivide(@, 8) part)",
        "(SELECT max(ST_NPoints(part)) <= 8 FROM ST_Subdivide(@, 8) part)",
    ),
    # A clipped vertex is truncated, so its last bit can move it by a cell.
    *((call, 1) for call in of_each("aemw", "ST_AsMVTGeom(@, ST_MakeEnvelope(r, 0, 5, 4 + r), 4096, 64)")),
    *of_each("mw", "ST_Snap(@, l, r)", "ST_Snap(@, s, r)"),
    *of_each("eux", "ST_MakeValid(@)"),
    *of_each("euxyd", "ST_BuildArea(@)", "ST_Polygonize(ARRAY[@])"),
    *of_each("xy", "ST_Split(@, l)", "(SELECT sum(ST_Area(part)) FROM ST_Subdivide(@, 5) part)"),
    *((call, 1.5) for call in of_each("xy", "ST_AsMVTGeom(@, ST_MakeEnvelope(0.5, 0.5, 3.5, 3.5), 300, 20)")),
    "ST_Node(n)",
    "ST_Node(ST_CollectionExtract(e, 2))",
    "ST_NumGeometries(ST_Node(m))",
    # PostGIS 3.3 often misses the farthest vertex, unless one shape is a point.
    *of_each("p", "ST_MaxDistance(@, l)", "ST_DFullyWithin(@, l, 9 * r)", "ST_Length(ST_LongestLine(@, l))"),
    "ST_3DMaxDistance(ST_Force3D(m, 1), ST_Force3D(l, r))",
    # Where three lines of n cross, PostGIS makes faces without an area.
    "ST_Area(ST_Polygonize(ARRAY[ST_Node(n)]))",
    "ST_Polygonize(ARRAY[ST_Node(m)])",
    "ST_NumGeometries(ST_Polygonize(ARRAY[ST_Node(m)]))",
    "ST_BuildArea(ST_Node(m))",
    "ST_BuildArea(ST_Boundary(w))",
    "ST_NumGeometries(ST_Split(w, l))",
    "ST_IsValid(ST_AsMVTGeom(x, ST_MakeEnvelope(r, 0, 3, 3), 16, 1)) IS NOT FALSE",
    exactly("ST_Split(ST_GeometryN(n, 1), ST_SnapToGrid(s, 1))"),
    exactly("ST_Scroll(ST_ExteriorRing(w), ST_PointN(ST_ExteriorRing(w), 4))"),
    exactly("ST_TileEnvelope(5 + id % 20, 1 + id % 29, id % 32, margin => r)"),
    exactly("ST_Hexagon(r, id - 9, 3, p)"),
    exactly("ST_Square(r, id - 9, 3, p)"),
    exactly("ST_Segmentize(g, 5e4 * (0.1 + r))::geometry"),
    exactly("ST_LineFromEncodedPolyline(ST_AsEncodedPolyline(ST_SetSRID(m, 4326), 4), 4)"),
    exactly("ST_GeomFromGeoHash(ST_GeoHash(p, 7), id % 9)"),
    exactly("ST_PointFromGeoHash(ST_GeoHash(p, 7))"),
    *map(exactly, of_each("aew", "ST_GeomFromGML(ST_AsGML(@))", "ST_GeomFromGML(ST_AsGML(3, @), 3857)")),
    *map(exactly, of_each("aw", "ST_GeomFromKML(ST_AsKML(ST_SetSRID(@, 4326)))")),
    ("ST_Centroid(g)::geometry", 1e-7),
    ("ST_Centroid(w::geography, false)::geometry", 1e-7),
    "ST_AsEncodedPolyline(e)",
    "ST_XMax(ST_Expand(ST_3DMakeBox(p, ST_MakePoint(8, 9, 3)), r, 1, 2))",
    "ST_FrechetDistance(l, m)",
    "ST_3DDistance(ST_RotateX(ST_Force3D(l, 1), r), ST_RotateY(ST_Force3D(m), r))",
    "ST_3DDistance(e, ST_MakePoint(1, 2, r))",
    "ST_InterpolatePoint(ST_AddMeasure(m, 1, 5), p)",
    "ST_Angle(l, m)",
    "ST_Angle(p, ST_StartPoint(l), ST_EndPoint(m))",
    "ST_PointInsideCircle(p, 1, 1, 4 * r)",
    "(SELECT array_agg(ST_NumGeometries(part) ORDER BY ST_NumGeometries(part))"
    " FROM unnest((SELECT ST_ClusterWithin(geom, 2 * r) FROM ST_Dump(s))) part)",
    "cardinality(ST_ClusterIntersecting(ARRAY[a, b, l, p]))",
    "(SELECT array_agg(number) FROM (SELECT ST_ClusterKMeans(geom, 1 + id % 5) OVER () FROM ST_Dump(s)) rows (number))",
    "(SELECT ARRAY[count(number), count(DISTINCT number)]"
    " FROM (SELECT ST_ClusterDBSCAN(geom, 2 * r, 1 + id % 4) OVER () FROM ST_Dump(s)) rows (number))",
]


def path(points):
    return "(" + ",".join(f"{x!r} {y!r}" for x, y in points) + ")"


def star(source, centre, radius, count):
    """A ring whose vertices lie between half of the radius and all of it."""
    corners = [(radius * source.uniform(0.5, 1), 2 * math.pi * number / count) for number in range(count)]
    ring = [(centre[0] + reach * math.cos(angle), centre[1] + reach * math.sin(angle)) for reach, angle in corners]
    return path(ring + ring[:1])


def inputs(source, number):
    """The values of COLUMNS in the row with this number."""

    def on_grid(count):
        return [(source.randint(0, 4), source.randint(0, 4)) for _ in range(count)]

    winding = [(step / 4 + source.uniform(-1, 1), 2 + source.uniform(-2, 2)) for step in range(source.randint(3, 20))]
    holes = [star(source, centre, 0.7, 6) for centre in ((1.2, 2), (2.8, 2))][: source.randint(0, 2)]
    lines = [source.sample([(x, y) for x in range(3) for y in range(3)], source.randint(2, 3)) for _ in range(5)]
    ring = on_grid(source.randint(3, 6))
    triangles = [path(corners + corners[:1]) for corners in (on_grid(3), on_grid(3))]
    return (
        ODD_SHAPES[number % len(ODD_SHAPES)],
        "LINESTRING" + path(winding),
        f"POLYGON({','.join([star(source, (2, 2), 4, source.randint(8, 30)), *holes])})",
        f"MULTILINESTRING({','.join(map(path, lines))})",
        f"POLYGON({path(ring + ring[:1])})",
        "MULTIPOINT" + path((source.uniform(0, 5), source.uniform(0, 5)) for _ in range(20)),
        EMPTY_MEMBERS[number % len(EMPTY_MEMBERS)],
        f"POLYGON((0 0,4 0,4 4,0 4,0 0),{','.join(triangles)})",
        f"MULTILINESTRING({','.join(source.choices(triangles, k=2))})",
    )

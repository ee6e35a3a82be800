"""Writes the data of the map tools into the current folder. Each run writes the same.

shops, roads, parks.geojson    points, lines and polygons around Vienna
layers.sql                     the same as tables
town.osm, changes.osc          a town in OpenStreetMap's format, and an update of it
"""

import json
import math
import pathlib
import random

WEST, SOUTH = 16.2, 48.1
# The width and the height of the area, in degrees.
SIDE = 0.3
NAMES = ["Café Öl", "O'Neill", "back\\slash", 'the "Ritz"', "東京", "plain", None]
# The town is a square grid of this many nodes on each side.
GRID = 12

generator = random.Random(85)


def position():
    return [round(WEST + generator.random() * SIDE, 6), round(SOUTH + generator.random() * SIDE, 6)]


def line():
    points = [position()]
    for _ in range(30):
        x, y = points[-1]
        points.append([round(x + generator.uniform(0.0001, 0.002), 6), round(y + generator.uniform(-0.001, 0.001), 6)])
    return points


def ring(centre, radius, turn):
    points = []
    for step in range(24):
        angle = turn * step * math.tau / 24
        reach = radius * generator.uniform(0.8, 1)
        points.append([round(centre[0] + reach * math.cos(angle), 6), round(centre[1] + reach * math.sin(angle), 6)])
    return [*points, points[0]]


def polygon():
    centre = position()
    holes = [ring(centre, 0.002, -1)] if generator.random() < 0.3 else []
    return [ring(centre, 0.008, 1), *holes]


def literal(value):
    return "NULL" if value is None else "'" + str(value).replace("'", "''") + "'"


def write_layer(name, kind, count, coordinates):
    """Writes a GeoJSON file. Returns the statements that make a table with the same features."""
    features = []
    rows = []
    for number in range(1, count + 1):
        properties = {
            "id": number,
            "name": NAMES[number % len(NAMES)],
            "score": generator.randrange(400) / 4,
            "opened": f"20{number % 25:02}-{number % 12 + 1:02}-15",
        }
        geometry = {"type": kind, "coordinates": coordinates()}
        features.append({"type": "Feature", "properties": properties, "geometry": geometry})
        rows.append(f"({', '.join(map(literal, properties.values()))}, ST_GeomFromGeoJSON('{json.dumps(geometry)}'))")

    pathlib.Path(f"{name}.geojson").write_text(json.dumps({"type": "FeatureCollection", "features": features}))
    return f"""
        CREATE TABLE {name} (id serial PRIMARY KEY, name text, score float8, opened date, geom geometry({kind}, 4326));
        INSERT INTO {name} VALUES {", ".join(rows)};
        SELECT setval('{name}_id_seq', {count});
        CREATE INDEX ON {name} USING gist (geom);
        ANALYZE {name};
    """


def element(kind, number, children, tags, attributes="", version=1):
    tags = "".join(f'<tag k="{key}" v="{value}"/>' for key, value in tags.items())
    return f'<{kind} id="{number}" version="{version}" {attributes}>{children}{tags}</{kind}>\n'


def node_id(column, row):
    return 1 + row * GRID + column


def node(column, row, tags, shift=0.0, version=1):
    place = f'lon="{WEST + column / 1000 + shift:.7f}" lat="{SOUTH + row / 1000 + shift:.7f}"'
    return element("node", node_id(column, row), "", tags, place, version)


def way(number, corners, tags, version=1):
    return element("way", number, "".join(f'<nd ref="{node_id(*corner)}"/>' for corner in corners), tags, "", version)


def square(column, row, side):
    return [(column, row), (column + side, row), (column + side, row + side), (column, row + side), (column, row)]


def relation(number, members, tags):
    children = "".join(f'<member type="way" ref="{member}" role="{role}"/>' for member, role in members)
    return element("relation", number, children, tags)


def write_town():
    def shop(column, row):
        return {"amenity": "cafe", "name": f"Café \\ {column}", "cuisine": "tea"} if column == row else {}

    town = [node(column, row, shop(column, row)) for row in range(GRID) for column in range(GRID)]
    for row in range(GRID):
        tags = {"highway": "residential" if row % 3 else "primary", "name": f"Street {row}"}
        town.append(way(1 + row, [(column, row) for column in range(GRID)], tags))
    town += [way(20 + step, square(step, 0, 1), {"building": "yes"}) for step in range(0, GRID - 1, 2)]
    town += [way(40, square(2, 3, 6), {}), way(41, square(4, 5, 2), {})]
    town.append(relation(1, [(40, "outer"), (41, "inner")], {"type": "multipolygon", "leisure": "park"}))
    town.append(relation(2, [(1, ""), (4, "")], {"type": "route", "route": "bus", "ref": "7"}))
    pathlib.Path("town.osm").write_text(f'<osm version="0.6">\n{"".join(town)}</osm>\n')

    # The first node is a corner of the park's hole, so its move changes a way and a relation too.
    pathlib.Path("changes.osc").write_text(f"""<osmChange version="0.6">
        <modify>{node(4, 5, {}, 0.0002, 2)}{node(7, 7, {"amenity": "bar"}, 0, 2)}</modify>
        <modify>{way(2, [(0, 1), (3, 1)], {"highway": "footway"}, 2)}</modify>
        <delete>{way(22, [], {}, 2)}</delete>
        <create>{way(50, square(9, 9, 2), {"landuse": "forest"})}</create>
    </osmChange>""")


layers = [("shops", "Point", 300, position), ("roads", "LineString", 60, line), ("parks", "Polygon", 40, polygon)]
pathlib.Path("layers.sql").write_text("".join(write_layer(*layer) for layer in layers))
write_town()

"""Asks tipg for its catalog, for features and for vector tiles, and prints the answers. Tiles are decoded."""

import json
import os

import httpx
import mapbox_vector_tile
import shapely

client = httpx.Client(base_url=f"http://127.0.0.1:{os.environ['PORT']}/collections", timeout=120)
# Zoom, column and row: all of the data, parts of it, and none of it.
TILES = ["6/34/22", "10/558/355", "11/1116/710", "12/2234/1419", "10/0/0"]
AREA = "POLYGON((16.25 48.15, 16.45 48.2, 16.3 48.35, 16.25 48.15))"
SEARCHES = [
    {"limit": 20, "offset": 5},
    {"bbox": "16.3,48.2,16.4,48.3", "limit": 100},
    {"filter": f"S_INTERSECTS(geom, {AREA})", "filter-lang": "cql2-text", "limit": 100},
    {"ids": "1,3,7", "bbox-only": "true"},
    {"simplify": 0.001},
]


def get(path, **parameters):
    return client.get(path, params=parameters).raise_for_status()


def rounded(text, digits):
    return json.loads(text, parse_float=lambda number: round(float(number), digits))


def show_tile(collection, tile):
    """Prints a tile's features in one order, each ring from the same vertex."""
    layers = mapbox_vector_tile.decode(get(f"public.{collection}/tiles/WebMercatorQuad/{tile}").content)
    for name, layer in layers.items():
        print(collection, tile, name, layer["extent"])
        for feature in sorted(layer["features"], key=lambda feature: feature["properties"]["id"]):
            shape = shapely.geometry.shape(feature["geometry"])
            # In this tile a hole is three cells wide, and PostGIS rounds its edges otherwise, by up to one cell.
            if tile == TILES[0] and shape.geom_type == "Polygon":
                print(len(shape.interiors), "holes")
                shape = shapely.Polygon(shape.exterior)
            print(sorted(feature["properties"].items()), shapely.normalize(shape).wkt)


# PostGIS widens an estimated extent by a hundredth.
for collection in sorted(rounded(client.get(str(client.base_url).rstrip("/")).text, 1)["collections"], key=str):
    print(collection["id"], collection.get("extent"))

for collection in ("shops", "roads", "parks", "globe", "mercator", "good_parks"):
    print(get(f"public.{collection}/queryables").json()["properties"])
    for search in SEARCHES[: 2 if collection in ("mercator", "good_parks") else None]:
        page = rounded(get(f"public.{collection}/items", sortby="id", **search).text, 7)
        print(collection, search, page["numberMatched"])
        for feature in page["features"]:
            print(feature["properties"], feature["geometry"])
    for tile in TILES:
        show_tile(collection, tile)

print(get("public.shops/items/7").json()["geometry"])
print(get("public.shops/items", f="csv", name="O'Neill", sortby="-score,id", properties="id,score").text)
print(get("public.shops/items", datetime="2010-01-01T00:00:00Z/2012-01-01T00:00:00Z").json()["numberMatched"])
print([feature["geometry"] for feature in get("public.best_shops/items", least_score=95).json()["features"]])

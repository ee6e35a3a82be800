"""Stores cities and regions, and asks for them with GeoDjango's lookups, functions and aggregates."""

import json

import django
from django.contrib.gis.db.models import Collect, Extent, Extent3D, MakeLine, Union, functions
from django.contrib.gis.geos import MultiPolygon, Point, Polygon
from django.contrib.gis.measure import D
from django.db import connection

django.setup()
City, Region = (django.apps.apps.get_model("places", name) for name in ("City", "Region"))


def names(rows):
    return sorted(rows.values_list("name", flat=True))


def of_vienna(expression):
    return City.objects.annotate(value=expression).get(name="Vienna").value


CITIES = {"Vienna": (16.37, 48.21), "Bratislava": (17.11, 48.15), "Suva": (178.44, -18.14), "Apia": (-171.77, -13.83)}
City.objects.bulk_create(
    City(name=name, centre=Point(at), place=Point(at), summit=Point(*at, 100)) for name, at in CITIES.items()
)
west, east = (
    Region.objects.create(name=name, outline=MultiPolygon(Polygon.from_bbox((x, 46, x + 8, 49))))
    for name, x in (("west", 9), ("east", 17))
)
vienna, bratislava = (Point(CITIES[name], srid=4326) for name in ("Vienna", "Bratislava"))

assert names(City.objects.filter(centre__within=west.outline)) == ["Vienna"]
assert names(Region.objects.filter(outline__contains=bratislava.transform(3857, clone=True))) == ["east"]
assert names(Region.objects.filter(outline__touches=west.outline, outline__bboverlaps=west.outline)) == ["east"]
assert names(City.objects.filter(centre__distance_lte=(vienna, D(km=60)))) == ["Bratislava", "Vienna"]
assert names(City.objects.filter(centre__distance_lte=(vienna, D(km=50), "spheroid"))) == ["Vienna"]
assert names(City.objects.filter(place__dwithin=(Point(180, -16, srid=4326), D(km=1000)))) == ["Apia", "Suva"]
assert names(City.objects.filter(place__coveredby=east.outline)) == ["Bratislava"]
assert (
    City.objects.order_by(functions.GeometryDistance("centre", Point(18, 48, srid=4326))).first().name == "Bratislava"
)

assert round(of_vienna(functions.Distance("place", bratislava)).km) == 55
assert round(of_vienna(functions.Transform("centre", 3857)).x) == 1822300
assert json.loads(of_vienna(functions.AsGeoJSON("centre")))["coordinates"] == [16.37, 48.21]
assert "<coordinates>16.37,48.21</coordinates>" in of_vienna(functions.AsKML("centre"))
assert of_vienna(functions.GeoHash("centre", precision=5)) == "u2edk"
assert Region.objects.annotate(middle=functions.Centroid("outline")).get(name="west").middle.coords == (13, 47.5)
assert Region.objects.aggregate(whole=Union("outline"))["whole"].area == 48
found = City.objects.aggregate(
    box=Extent("centre"), solid=Extent3D("summit"), all=Collect("centre"), route=MakeLine("centre")
)
assert (found["box"], found["solid"][2], len(found["all"]), len(found["route"])) == (
    (-171.77, -18.14, 178.44, 48.21),
    100,
    4,
    4,
)

assert connection.ops.spatial_ref_sys().objects.get(srid=3857).projected
with connection.cursor() as cursor:
    columns = connection.introspection.get_table_description(cursor, "places_city")
assert connection.introspection.get_geometry_type("places_city", columns[-1]) == ("PointField", {"dim": 3})

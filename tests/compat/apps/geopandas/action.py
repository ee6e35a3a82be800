"""Writes, appends, replaces and reads frames with GeoPandas, and prints what it reads."""

import os

import geopandas
import sqlalchemy

engine = sqlalchemy.create_engine(os.environ["URL_PSYCOPG2"])


def show(query, **options):
    frame = geopandas.read_postgis(query, engine, geom_col="geometry", **options)
    print(query, frame.crs.to_epsg())
    print(frame.to_wkt(rounding_precision=6).to_csv())


shops, roads, parks = (geopandas.read_file(f"{name}.geojson") for name in ("shops", "roads", "parks"))
shops[:200].to_postgis("shops", engine)
shops[200:].to_postgis("shops", engine, if_exists="append", chunksize=30)
show("SELECT * FROM shops ORDER BY id")

try:
    shops.to_crs(3857).to_postgis("shops", engine, if_exists="append")
except ValueError as error:
    print(error)

roads.to_postgis("parks", engine)
parks.to_postgis("parks", engine, if_exists="replace", index=True)
show("SELECT * FROM parks WHERE score > %(least)s ORDER BY id", params={"least": 30})

with engine.begin() as connection:
    connection.execute(sqlalchemy.text("CREATE SCHEMA survey"))
raised = roads.to_crs(32633)
raised.geometry = raised.force_3d(5)
for _ in range(2):
    raised.to_postgis("Roads", engine, schema="survey", if_exists="append")
show('SELECT id, ST_Transform(geometry, 4326) AS geometry FROM survey."Roads" ORDER BY id')
show(
    "SELECT p.id AS park, s.id, s.geometry FROM parks p JOIN shops s ON ST_Contains(p.geometry, s.geometry) ORDER BY 1, 2"
)

chunks = geopandas.read_postgis("shops", engine, geom_col="geometry", chunksize=70)
print([len(chunk) for chunk in chunks])

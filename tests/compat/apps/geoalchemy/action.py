"""With the argument `create`, makes a table of lakes. Otherwise fills it, queries it, and reflects it."""

import json
import os
import sys

import sqlalchemy
from geoalchemy2 import Geography, Geometry, WKTElement
from sqlalchemy import func, orm, select


class Base(orm.DeclarativeBase):
    pass


class Lake(Base):
    __tablename__ = "lake"
    name: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    shore = orm.mapped_column(Geometry("POLYGON", srid=4326))
    pier = orm.mapped_column(Geography("POINT"))


engine = sqlalchemy.create_engine(os.environ["URL_PSYCOPG2"])
if sys.argv[1:] == ["create"]:
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE EXTENSION postgis")
        Base.metadata.create_all(connection)
    sys.exit()

with orm.Session(engine) as session:
    for name, x in (("north", 0), ("south", 3)):
        session.add(
            Lake(name=name, shore=f"SRID=4326;POLYGON(({x} 0,{x + 1} 0,{x + 1} 1,{x} 1,{x} 0))", pier=f"POINT({x} 0)")
        )
    session.commit()
    north, point = session.get(Lake, "north"), WKTElement("POINT(3.5 0.5)", srid=4326)
    assert session.scalars(select(Lake.name).where(Lake.shore.ST_Contains(point))).all() == ["south"]
    assert session.scalars(select(Lake.name).where(Lake.shore.intersects(north.shore))).all() == ["north"]
    assert session.scalars(select(Lake.name).order_by(Lake.shore.distance_centroid(point)).limit(1)).all() == ["south"]
    assert session.scalars(select(Lake.name).where(func.ST_DWithin(Lake.pier, point, 100_000))).all() == ["south"]
    assert round(session.scalar(north.shore.ST_Buffer(2).ST_Area()), 4) == 21.4858
    assert json.loads(session.scalar(select(func.ST_AsGeoJSON(func.ST_Union(Lake.shore)))))["type"] == "MultiPolygon"

reflected = sqlalchemy.Table("lake", sqlalchemy.MetaData(), autoload_with=engine).c.shore.type
assert (reflected.geometry_type, reflected.srid, reflected.spatial_index) == ("POLYGON", 4326, True)

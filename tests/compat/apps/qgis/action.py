"""Lists, reads, filters, edits and imports layers through QGIS's provider, and prints what it gets.

QGIS reports a failed query only in its log, so any message of the provider there, but a notice, is a failure.
"""

from qgis.core import (
    QgsApplication,
    QgsFeature,
    QgsFeatureRequest,
    QgsField,
    QgsGeometry,
    QgsProviderRegistry,
    QgsRectangle,
    QgsSimplifyMethod,
    QgsVectorLayer,
    QgsVectorLayerExporter,
)
from qgis.PyQt.QtCore import QVariant

DATABASE = "dbname='postgres'"
BOX = QgsRectangle(16.27, 48.17, 16.43, 48.33)

application = QgsApplication([], False)
application.initQgis()
complaints = []


@application.messageLog().messageReceived.connect
def note(text, tag, _level):
    if tag == "PostGIS" and not text.startswith("NOTICE:"):
        complaints.append(text)


def open_layer(table, options="key='id'"):
    layer = QgsVectorLayer(f"{DATABASE} {options} table={table} (geom)", table, "postgres")
    assert layer.isValid(), (table, complaints)
    return layer


def show(title, layer, request):
    features = sorted(layer.getFeatures(request), key=lambda feature: feature["id"])
    print(title, len(features))
    for feature in features:
        print(feature.attributes(), feature.geometry().asWkt(7))


def read(layer):
    print(layer.name(), layer.wkbType(), layer.crs().authid(), layer.featureCount(), layer.extent().toString(4))
    print([(field.name(), field.typeName()) for field in layer.fields()], layer.dataProvider().capabilitiesString())
    show("box", layer, QgsFeatureRequest(BOX))
    show("exact", layer, QgsFeatureRequest(BOX).setFlags(QgsFeatureRequest.ExactIntersect))
    show("filter", layer, QgsFeatureRequest().setFilterExpression("score > 80 AND name ILIKE '%l%'"))

    for kind in (QgsSimplifyMethod.OptimizeForRendering, QgsSimplifyMethod.PreserveTopology):
        method = QgsSimplifyMethod()
        method.setMethodType(kind)
        method.setTolerance(0.002)
        method.setForceLocalOptimization(False)
        show("simplified", layer, QgsFeatureRequest(BOX).setSimplifyMethod(method))

    score = layer.fields().indexOf("score")
    print(layer.minimumValue(score), layer.maximumValue(score), len(layer.uniqueValues(score)))


def edit(layer):
    layer.startEditing()
    feature = QgsFeature(layer.fields())
    feature["name"] = "a new 'one' \\"
    feature.setGeometry(QgsGeometry.fromWkt("POINT(16.3 48.2)"))
    layer.addFeature(feature)
    layer.changeGeometry(1, QgsGeometry.fromWkt("POINT(16.31 48.21)"))
    layer.changeAttributeValue(2, layer.fields().indexOf("score"), 1.5)
    layer.deleteFeature(3)
    layer.addAttribute(QgsField("floors", QVariant.Int, "int4", -1))
    assert layer.commitChanges(), layer.commitErrors()
    show("edited", layer, QgsFeatureRequest().setFilterExpression("id < 5 OR id > 299"))


def import_file(name, kind):
    source = QgsVectorLayer(f"{name}.geojson", name, "ogr")
    target = f'{DATABASE} key=\'id\' type={kind} table="public"."new_{name}" (geom)'
    error, message = QgsVectorLayerExporter.exportLayer(
        source, target, "postgres", source.crs(), False, {"overwrite": True}
    )
    assert error == QgsVectorLayerExporter.NoError, message
    show("imported", open_layer(f"new_{name}"), QgsFeatureRequest())


def main():
    connection = QgsProviderRegistry.instance().providerMetadata("postgres").createConnection(DATABASE, {})
    connection.executeSql("CREATE TABLE globe AS SELECT id, name, score, geom::geography(Point) AS geom FROM shops")
    connection.executeSql("CREATE VIEW centres AS SELECT id, name, score, ST_Centroid(geom) AS geom FROM parks")
    for table in sorted(connection.tables("public"), key=lambda table: table.tableName()):
        kinds = [(kind.wkbType, kind.crs.authid()) for kind in table.geometryColumnTypes()]
        print(table.tableName(), table.geometryColumn(), kinds)

    for table in ("shops", "roads", "parks", "globe", "centres", '"(SELECT * FROM roads WHERE id < 30)"'):
        read(open_layer(table))
    estimated = open_layer("parks", "key='id' estimatedmetadata=true")
    print(estimated.featureCount(), estimated.extent().toString(1))

    shops = open_layer("shops")
    edit(shops)
    shops.saveStyleToDatabase("plain", "", True, "")
    print(shops.listStylesInDatabase()[2])

    # The second import of a file replaces the first.
    for name, kind in (("parks", "Polygon"), ("roads", "LineString"), ("roads", "LineString")):
        import_file(name, kind)
    connection.createSpatialIndex("public", "new_parks")
    print(connection.spatialIndexExists("public", "new_parks", "geom"))
    connection.dropVectorTable("public", "new_parks")

    application.processEvents()
    assert not complaints, complaints[0]


main()
application.exitQgis()

local amenities = osm2pgsql.define_node_table('amenities', {
    { column = 'tags', type = 'jsonb' },
    { column = 'geom', type = 'point', projection = 4326 },
})
local streets = osm2pgsql.define_way_table('streets', {
    { column = 'name', type = 'text' },
    { column = 'geom', type = 'linestring' },
})
local areas = osm2pgsql.define_area_table('areas', {
    { column = 'tags', type = 'hstore' },
    { column = 'geom', type = 'geometry' },
})

function osm2pgsql.process_node(node)
    amenities:insert({ tags = node.tags, geom = node:as_point() })
end

function osm2pgsql.process_way(way)
    if way.is_closed then
        areas:insert({ tags = way.tags, geom = way:as_polygon() })
    else
        streets:insert({ name = way.tags.name, geom = way:as_linestring() })
    end
end

function osm2pgsql.process_relation(relation)
    if relation.tags.type == 'multipolygon' then
        areas:insert({ tags = relation.tags, geom = relation:as_multipolygon() })
    end
end

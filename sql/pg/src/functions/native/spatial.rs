//! The extension `postgis`.
//!
//! All of its bodies can be stopped, and ask for the memory of results that outgrow their arguments; the essay of
//! `spatial::interrupt` says how. The costs here are the copies that a body makes of its arguments without asking. A
//! position takes 32 hexadecimal digits, and as many bytes once it is decoded.

use super::{Cost, Entry};

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(
        Cost::Constant,
        "_postgis_proj4text _postgis_srids _postgis_srtext postgis_full_version postgis_geos_version
         postgis_lib_version postgis_libprotobuf_version postgis_proj_version postgis_typmod_dims postgis_typmod_srid
         postgis_typmod_type postgis_version st_hasarc st_makeenvelope st_point st_pointm st_pointz st_pointzm",
    ),
    // These decode a geometry, and may make another.
    Entry::cost(
        Cost::Linear(4),
        "geography_area geography_azimuth geography_centroid geography_length geography_perimeter geography_project
         geography_setsrid geometry_above geometry_below geometry_contains geometry_left geometry_overabove
         geometry_overbelow geometry_overlaps geometry_overlaps_nd geometry_overleft geometry_overright
         geometry_right geometry_same geometry_within geometrytype postgis_noop postgis_transform_geometry
         st_3dlength st_3dlineinterpolatepoint st_3dmakebox st_3dperimeter st_addmeasure st_addpoint st_affine
         st_affine_3d st_angle st_angle_of_lines st_area st_asbinary st_asencodedpolyline st_asewkb st_asewkt
         st_asgeojson st_asgml st_asgml_version st_ashexewkb st_askml st_assvg st_astext st_astwkb st_azimuth
         st_boundary st_boundingdiagonal st_box2dfromgeohash st_centroid st_chaikinsmoothing st_collect
         st_collectionextract st_collectionhomogenize st_combinebbox st_combinebbox3d st_dimension st_dump
         st_dumppoints st_dumprings st_dumpsegments st_endpoint st_envelope st_expand st_expand_box2d st_expand_box3d
         st_exteriorring st_flipcoordinates st_force2d st_force3d st_force3dm st_force4d st_forcecollection
         st_forcepolygonccw st_forcepolygoncw st_frechetdistance st_geogfromtext st_geogfromwkb st_geohash
         st_geomcollfromtext st_geometryn st_geometrytype st_geomfromewkt st_geomfromgeohash st_geomfromgeojson
         st_geomfromtext st_geomfromtwkb st_geomfromwkb st_hexagon st_hexagongrid st_interiorringn
         st_interpolatepoint st_isclosed st_iscollection st_isempty st_ispolygonccw st_ispolygoncw st_length
         st_lengthspheroid st_linefromencodedpolyline st_linefrommultipoint st_linefromtext st_lineinterpolatepoint
         st_lineinterpolatepoints st_linelocatepoint st_linesubstring st_locatealong st_m st_makebox2d st_makeline
         st_makepolygon st_mlinefromtext st_mpointfromtext st_mpolyfromtext st_multi st_ndims st_normalize st_npoints
         st_nrings st_numgeometries st_numinteriorrings st_numpoints st_perimeter st_pointfromgeohash
         st_pointfromtext st_pointinsidecircle st_pointn st_points st_polygon st_polygonfromtext st_relatematch
         st_removepoint st_removerepeatedpoints st_reverse st_rotate st_rotate_around st_rotatex st_rotatey st_scale
         st_scale_by_point st_scroll st_segmentize st_setpoint st_setsrid st_shiftlongitude st_simplify st_snaptogrid
         st_snaptogrid_axes st_square st_squaregrid st_srid st_startpoint st_swapordinates st_tileenvelope
         st_transform st_transform_from_text st_transform_to_text st_translate st_transscale st_x st_xmax st_xmin
         st_y st_ymax st_ymin st_z st_zmax st_zmflag st_zmin",
    ),
    // These also list its segments, with their boxes.
    Entry::cost(
        Cost::Linear(8),
        "geography_buffer geography_coveredby geography_covers geography_distance geography_distance_knn
         geography_dwithin geography_intersects geography_overlaps geography_segmentize geometry_distance_centroid
         st_3ddfullywithin st_3ddistance st_3ddwithin st_3dintersects st_3dmaxdistance st_asgeojson_row st_asmvtgeom
         st_buffer st_buildarea st_clipbybox2d st_closestpoint st_clusterwithin st_contains st_containsproperly
         st_convexhull st_coveredby st_covers st_crosses st_dfullywithin st_difference st_disjoint st_distance
         st_distancesphere st_distancespheroid st_distancespheroid_of_srid st_dwithin st_equals st_hausdorffdistance
         st_intersection st_intersects st_isring st_issimple st_isvalid st_isvalidreason st_linemerge st_longestline
         st_makevalid st_maxdistance st_minimumboundingcircle st_minimumboundingradius st_node st_overlaps
         st_pointonsurface st_polygonize st_reduceprecision st_relate st_relate_pattern st_shortestline
         st_simplifypreservetopology st_simplifyvw st_snap st_split st_subdivide st_symdifference st_touches
         st_unaryunion st_union st_union_array st_within",
    ),
    // The parser of XML makes a node of four bytes, and a word of two.
    Entry::cost(Cost::Linear(24), "st_geomfromgml st_geomfromkml"),
    Entry::cost(Cost::Linear(4), "postgis_define_system"),
];

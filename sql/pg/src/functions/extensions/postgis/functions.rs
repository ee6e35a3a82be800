//! The bodies of the functions of `postgis`, by their symbols. The script has their signatures and defaults.

use rupg_types::Value;
use spatial::{
    Axes, Bounds, Error, Geometry, Kind, Position, Result, Shape,
    buffer::{self, BufferStyle},
    construct,
    format::{
        self, geojson,
        markup::{self, Dialect},
        wkb, wkt,
    },
    modifier::Modifier,
    overlay::{self, OverlayOperation},
    planar::{self, SpatialPredicate},
    reference::{self, System},
    sphere::{self, Spheroid},
};

use super::{
    arguments::{Arguments, IntoValue, functions, line, position},
    systems,
};
use crate::extensions::{NativeFunction, bytes_argument, make_array};

/// The version of PostGIS whose behaviour the extension follows.
pub const VERSION: &str = "3.3.2";
/// The versions of the libraries of that PostGIS. None is linked, but programs choose their queries by these numbers.
const GEOS_VERSION: &str = "3.11.1-CAPI-1.17.1";
const PROJ_VERSION: &str = "9.1.1";
const PROTOBUF_VERSION: &str = "1.4.1";

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    "postgis_lib_version" => |_| VERSION,
    "postgis_version" => |_| "3.3 USE_GEOS=1 USE_PROJ=1 USE_STATS=1",
    "postgis_full_version" => |_| format!(
        "POSTGIS=\"{VERSION} FlareDB\" [EXTENSION] PGSQL=\"180\" GEOS=\"{GEOS_VERSION}\" PROJ=\"{PROJ_VERSION}\" \
         LIBPROTOBUF=\"{PROTOBUF_VERSION}\""
    ),
    "postgis_geos_version" => |_| GEOS_VERSION,
    "postgis_proj_version" => |_| PROJ_VERSION,
    "postgis_libprotobuf_version" => |_| PROTOBUF_VERSION,
    "postgis_typmod_dims" => |a| Modifier::from_number(a.int(0)).map(|modifier| modifier.axes.count()),
    "postgis_typmod_srid" => |a| Modifier::from_number(a.int(0)).unwrap_or_default().srid,
    "postgis_typmod_type" => |a| Modifier::from_number(a.int(0)).unwrap_or_default().type_name(),
    "_postgis_srids" => |_| make_array(reference::srids().map(Value::Int4)),
    "_postgis_srtext" => |a| reference::definition(a.int(0)).map(|[text, _]| text),
    "_postgis_proj4text" => |a| reference::definition(a.int(0)).map(|[_, text]| text),

    "st_geomfromtext" => |a| a.with_srid(1, wkt::parse(a.text(0))?)?,
    "st_geomfromewkt" => |a| format::parse(a.text(0))?,
    "st_geomfromwkb" => |a| a.with_srid(1, read_wkb(bytes_argument(a.values, 0))?)?,
    "st_geomfromgeojson" => |a| geojson::parse(a.text(0), reference::WGS84)?,
    "st_geogfromtext" => |a| systems::to_geography(wkt::parse(a.text(0))?)?,
    "st_geogfromwkb" => |a| systems::to_geography(read_wkb(bytes_argument(a.values, 0))?)?,
    "st_astext" => |a| wkt::write(&a.shape(0)?, false, a.int(1)),
    "st_asewkt" => |a| wkt::write(&a.shape(0)?, true, a.int(1)),
    "st_asbinary" => |a| a.binary(false)?,
    "st_asewkb" => |a| a.binary(true)?,
    "st_ashexewkb" => |a| wkb::hex_digits(&a.binary(true)?),
    "st_asgeojson" => |a| geojson::write(&a.shape(0)?, a.int(1), a.int(2))?,
    "st_asgml" => |a| a.gml(0, 2)?,
    "st_asgml_version" => |a| a.gml(1, a.int(0))?,
    "st_askml" => |a| markup::xml(&systems::transform(a.shape(0)?, reference::WGS84)?, Dialect::Kml, a.int(1)),
    "st_assvg" => |a| markup::svg(&a.shape(0)?.shape, a.int(1) != 0, a.int(2)),
    "st_geohash" => |a| format::geohash(&a.shape(0)?.shape, a.int(1))?,

    "st_point" => |a| a.point(Axes::XY)?,
    "st_pointz" => |a| a.point(Axes::XYZ)?,
    "st_pointm" => |a| a.point(Axes::XYM)?,
    "st_pointzm" => |a| a.point(Axes::XYZM)?,
    "st_makeenvelope" => |a| {
        let bounds = Bounds { min: [a.float(0), a.float(1), 0.0], max: [a.float(2), a.float(3), 0.0] };
        Geometry::new(bounds.rectangle()).with_srid(a.int(4))?
    },
    "st_makebox2d" => |a| {
        let corners = a.positions()?.map(|corners| corners.map(|at| Bounds::at([at.x, at.y, 0.0])));
        corners.map(|[one, other]| format::box_text(one.union(other), false))
    },
    "st_3dmakebox" => |a| {
        let corners = a.positions()?.map(|corners| corners.map(|at| Bounds::at([at.x, at.y, at.z])));
        corners.map(|[one, other]| format::box_text(one.union(other), true))
    },
    "st_linefrommultipoint" => |a| match a.shape(0)? {
        geom if geom.shape.kind() == Kind::MultiPoint => geom.with(Shape::Line(geom.shape.positions().collect())),
        _ => return Err(Error::Invalid("the argument must have type MULTIPOINT".to_owned())),
    },
    "st_polygon" => |a| construct::make_polygon(&a.shape(0)?, &[])?.with_srid(a.int(1))?,
    "st_makeline" => |a| construct::make_line(a.members(0)?)?,
    "st_makepolygon" => |a| construct::make_polygon(&a.shape(0)?, &a.members(1)?)?,
    "st_collect" => |a| match a.values {
        [Value::Null, only @ Value::Text(_)] | [only @ Value::Text(_), Value::Null] => only.clone(),
        _ => construct::collect(a.members(0)?)?.into_value()?,
    },
    "st_union_array" => |a| construct::collect(a.members(0)?)?.as_ref().map(union_of_members).transpose()?,
    "st_combinebbox" => |a| a.extent(false)?,
    "st_combinebbox3d" => |a| a.extent(true)?,

    "st_srid" => |a| a.shape(0)?.srid,
    "st_setsrid" => |a| a.shape(0)?.with_srid(a.int(1))?,
    "geography_setsrid" => |a| systems::to_geography(a.shape(0)?.with_srid(a.int(1))?)?,
    "st_transform" => |a| systems::transform(a.shape(0)?, a.int(1))?,
    "st_transform_to_text" => |a| {
        let geom = a.shape(0)?;
        let source = System::of_srid(geom.srid, systems::user_system)?;
        reference::transform_between(geom, &source, &System::parse(a.text(1))?, 0)?
    },
    "st_transform_from_text" => |a| {
        let target = System::of_srid(a.int(2), systems::user_system)?;
        reference::transform_between(a.shape(0)?, &System::parse(a.text(1))?, &target, a.int(2))?
    },
    "postgis_transform_geometry" => |a| {
        reference::transform_between(a.shape(0)?, &System::parse(a.text(1))?, &System::parse(a.text(2))?, a.int(3))?
    },
    "geometrytype" => |a| a.read(|geom| {
        geom.shape.kind().name().to_ascii_uppercase() + if geom.axes == Axes::XYM { "M" } else { "" }
    })?,
    "st_geometrytype" => |a| format!("ST_{}", a.shape(0)?.shape.kind().name()),
    "st_dimension" => |a| a.shape(0)?.shape.dimension() as usize,
    "st_ndims" => |a| a.shape(0)?.axes.count() as i16,
    "st_zmflag" => |a| a.read(|geom| 2 * i16::from(geom.axes.has_z) + i16::from(geom.axes.has_m))?,
    "st_x" => |a| position(&a.shape(0)?)?.map(|at| at.x),
    "st_y" => |a| position(&a.shape(0)?)?.map(|at| at.y),
    "st_z" => |a| a.read(|geom| position(geom).map(|at| at.filter(|_| geom.axes.has_z)))??.map(|at| at.z),
    "st_m" => |a| a.read(|geom| position(geom).map(|at| at.filter(|_| geom.axes.has_m)))??.map(|at| at.m),
    "st_xmin" => |a| a.bounds(0)?.map(|bounds| bounds.min[0]),
    "st_ymin" => |a| a.bounds(0)?.map(|bounds| bounds.min[1]),
    "st_zmin" => |a| a.bounds(0)?.map(|bounds| bounds.min[2]),
    "st_xmax" => |a| a.bounds(0)?.map(|bounds| bounds.max[0]),
    "st_ymax" => |a| a.bounds(0)?.map(|bounds| bounds.max[1]),
    "st_zmax" => |a| a.bounds(0)?.map(|bounds| bounds.max[2]),
    "st_isempty" => |a| a.shape(0)?.shape.is_empty(),
    "st_iscollection" => |a| matches!(a.shape(0)?.shape, Shape::Multi(..)),
    "st_isclosed" => |a| construct::is_closed(&a.shape(0)?.shape),
    "st_issimple" => |a| overlay::is_simple(&a.shape(0)?.shape)?,
    "st_isring" => |a| {
        let line = Shape::Line(line(&a.shape(0)?)?.to_vec());
        construct::is_closed(&line) && overlay::is_simple(&line)?
    },
    "st_isvalid" => |a| planar::invalidity(&a.shape(0)?.shape).is_none(),
    "st_isvalidreason" => |a| planar::invalidity(&a.shape(0)?.shape).unwrap_or_else(|| "Valid Geometry".to_owned()),
    "st_npoints" => |a| a.shape(0)?.shape.positions().count(),
    "st_numpoints" => |a| line(&a.shape(0)?).ok().map(<[Position]>::len),
    "st_numinteriorrings" => |a| rings(&a.shape(0)?.shape).map(|rings| rings.len().saturating_sub(1)),
    "st_nrings" => |a| a.read(|geom| geom.shape.parts().into_iter().filter_map(rings).map(<[_]>::len).sum::<usize>())?,
    "st_ispolygoncw" => |a| construct::is_oriented(&a.shape(0)?.shape, true),
    "st_ispolygonccw" => |a| construct::is_oriented(&a.shape(0)?.shape, false),
    "st_numgeometries" => |a| members(&a.shape(0)?.shape).len(),
    "st_geometryn" => |a| a.part(|shape| numbered(members(shape), a.int(1)).cloned())?,
    "st_exteriorring" => |a| a.part(|shape| Some(Shape::Line(rings(shape)?.first().cloned().unwrap_or_default())))?,
    "st_interiorringn" => |a| a.part(|shape| numbered(rings(shape)?.get(1..)?, a.int(1)).cloned().map(Shape::Line))?,
    "st_pointn" => |a| a.part(|shape| vertex(shape, a.int(1)))?,
    "st_startpoint" => |a| a.part(construct::start_point)?,
    "st_endpoint" => |a| a.part(|shape| vertex(shape, -1))?,

    "st_envelope" => |a| {
        let geom = a.shape(0)?;
        let flat = geom.clone().with_axes(Axes::XY, Position::default());
        flat.shape.bounds().map_or(geom, |bounds| flat.with(bounds.envelope()))
    },
    "st_expand" => |a| a.expand()?,
    "st_expand_box2d" => |a| a.expand_box(false)?,
    "st_expand_box3d" => |a| a.expand_box(true)?,
    "st_multi" => |a| a.read(|geom| geom.with(construct::multi(geom.shape.clone())))?,
    "st_collectionextract" => |a| {
        let geom = a.shape(0)?;
        Geometry { shape: construct::extract(geom.shape, a.int(1))?, ..geom }
    },
    "st_boundary" => |a| a.read(|geom| construct::boundary(&geom.shape).map(|new| geom.with(new)))??,

    "st_area" => |a| planar::area(&a.shape(0)?.shape),
    "st_length" => |a| planar::length(&a.shape(0)?.shape, false, false),
    "st_3dlength" => |a| planar::length(&a.shape(0)?.shape, false, true),
    "st_perimeter" => |a| planar::length(&a.shape(0)?.shape, true, false),
    "st_3dperimeter" => |a| planar::length(&a.shape(0)?.shape, true, true),
    "st_distance" => |a| a.of_pair(planar::distance)?,
    "st_azimuth" => |a| a.positions()?.and_then(|[from, to]| planar::azimuth(from, to)),
    "st_closestpoint" => |a| a.nearest(|[closest, _]| Shape::Point(Some(closest)))?,
    "st_shortestline" => |a| a.nearest(|ends| Shape::Line(ends.to_vec()))?,
    "st_centroid" => |a| a.read(|geom| geom.with_flat(Shape::Point(planar::centroid(&geom.shape))))?,
    "st_pointonsurface" => |a| planar::point_on_surface(&a.shape(0)?),
    "st_convexhull" => |a| construct::convex_hull(&a.shape(0)?),
    "st_minimumboundingcircle" => |a| construct::bounding_circle(&a.shape(0)?, a.int(1))?,
    "st_buffer" => |a| buffer::buffer(&a.shape(0)?, a.float(1), a.style()?)?,
    "st_intersection" => |a| a.overlay(OverlayOperation::Intersection)?,
    "st_union" => |a| a.overlay(OverlayOperation::Union)?,
    "st_difference" => |a| a.overlay(OverlayOperation::Difference)?,
    "st_symdifference" => |a| a.overlay(OverlayOperation::SymmetricDifference)?,
    "st_unaryunion" => |a| overlay::unary_union(&a.shape(0)?)?,

    "st_intersects" => |a| a.of_pair(planar::intersects)?,
    "st_disjoint" => |a| !a.of_pair(planar::intersects)?,
    "st_dwithin" => |a| a.is_within(a.of_pair(planar::distance)?)?,
    "st_contains" => |a| a.of_pair(|one, other| SpatialPredicate::Contains.holds(one, other))??,
    "st_within" => |a| a.of_pair(|one, other| SpatialPredicate::Contains.holds(other, one))??,
    "st_containsproperly" => |a| a.of_pair(|one, other| SpatialPredicate::ContainsProperly.holds(one, other))??,
    "st_covers" => |a| a.of_pair(|one, other| SpatialPredicate::Covers.holds(one, other))??,
    "st_coveredby" => |a| a.of_pair(|one, other| SpatialPredicate::Covers.holds(other, one))??,
    "st_crosses" => |a| a.of_pair(|one, other| SpatialPredicate::Crosses.holds(one, other))??,
    "st_equals" => |a| a.of_pair(|one, other| SpatialPredicate::Equals.holds(one, other))??,
    "st_overlaps" => |a| a.of_pair(|one, other| SpatialPredicate::Overlaps.holds(one, other))??,
    "st_touches" => |a| a.of_pair(|one, other| SpatialPredicate::Touches.holds(one, other))??,
    "st_relate" => |a| a.of_pair(planar::relate)??,
    "st_relate_pattern" => |a| planar::matches_pattern(&a.of_pair(planar::relate)??, a.text(2))?,
    "st_relatematch" => |a| planar::matches_pattern(a.text(0), a.text(1))?,
    "geometry_distance_centroid" => |a| a.of_pair(planar::distance)?,
    "geometry_overlaps" => |a| a.boxes(|one, other| one.overlaps(other, 2))?,
    "geometry_overlaps_nd" => |a| {
        let [one, other] = [a.shape(0)?.axes, a.shape(1)?.axes];
        if one.has_m && other.has_m {
            return Err(Error::Unsupported("the operator &&& for two geometries with M".to_owned()));
        }
        let axes = if one.has_z && other.has_z { 3 } else { 2 };
        a.boxes(|one, other| one.overlaps(other, axes))?
    },
    "geometry_contains" => |a| a.boxes(Bounds::contains)?,
    "geometry_within" => |a| a.boxes(|one, other| other.contains(one))?,
    "geometry_same" => |a| {
        a.boxes(|one, other| one.contains(other) && other.contains(one))? || a.bounds(0)?.or(a.bounds(1)?).is_none()
    },
    "geometry_left" => |a| a.boxes(|one, other| one.max[0] < other.min[0])?,
    "geometry_overleft" => |a| a.boxes(|one, other| one.max[0] <= other.max[0])?,
    "geometry_right" => |a| a.boxes(|one, other| one.min[0] > other.max[0])?,
    "geometry_overright" => |a| a.boxes(|one, other| one.min[0] >= other.min[0])?,
    "geometry_below" => |a| a.boxes(|one, other| one.max[1] < other.min[1])?,
    "geometry_overbelow" => |a| a.boxes(|one, other| one.max[1] <= other.max[1])?,
    "geometry_above" => |a| a.boxes(|one, other| one.min[1] > other.max[1])?,
    "geometry_overabove" => |a| a.boxes(|one, other| one.min[1] >= other.min[1])?,

    "geography_area" => |a| a.read(|geom| a.spheroid(geom, 1).map(|spheroid| spheroid.area(&geom.shape)))??,
    "geography_length" => |a| {
        a.read(|geom| a.spheroid(geom, 1).map(|spheroid| spheroid.length(&geom.shape, false)))??
    },
    "geography_perimeter" => |a| {
        a.read(|geom| a.spheroid(geom, 1).map(|spheroid| spheroid.length(&geom.shape, true)))??
    },
    "geography_distance" => |a| a.metres(|geom| a.spheroid(geom, 2))?.map(round_metres),
    "geography_distance_knn" => |a| a.metres(mean_sphere)?,
    "geography_dwithin" => |a| a.metres(|geom| a.spheroid(geom, 3))?.is_some_and(|metres| metres <= a.float(2)),
    "geography_intersects" => |a| a.metres(mean_sphere)?.is_some_and(|metres| metres <= sphere::TOUCHING_METRES),
    "geography_covers" => |a| a.of_pair(sphere::covers)??,
    "geography_coveredby" => |a| a.of_pair(|one, other| sphere::covers(other, one))??,
    "geography_overlaps" => |a| {
        let boxes = sphere::bounds(&a.shape(0)?.shape).zip(sphere::bounds(&a.shape(1)?.shape));
        boxes.is_some_and(|(one, other)| one.rounded().overlaps(other.rounded(), 3))
    },
    "geography_azimuth" => |a| {
        let spheroid = systems::spheroid_of(a.shape(0)?.srid)?;
        a.positions()?.and_then(|[from, to]| spheroid.azimuth(from, to))
    },
    "geography_project" => |a| {
        let geom = a.shape(0)?;
        let spheroid = systems::spheroid_of(geom.srid)?;
        position(&geom)?.map(|from| geom.with(Shape::Point(Some(spheroid.project(from, a.float(1), a.float(2))))))
    },
    "geography_buffer" => |a| {
        systems::to_geography(buffer::buffer_on_globe(&a.shape(0)?, a.float(1), a.style()?, systems::user_system)?)?
    },
    "geography_centroid" => |a| {
        let geom = a.shape(0)?;
        match a.spheroid(&geom, 1)?.centroid(&geom.shape)? {
            _ if geom.shape.is_empty() => geom.with_flat(Shape::empty(Kind::GeometryCollection)),
            _ if geom.shape.kind() == Kind::Point => geom,
            Some(centre) => geom.with_flat(Shape::Point(Some(centre))),
            None => return Err(Error::Unsupported("ST_Centroid of a geography whose parts cancel out".to_owned())),
        }
    },
    "geography_segmentize" => |a| a.try_edit(|geom| mean_sphere(geom)?.segmentize(&mut geom.shape, a.float(1)))?,
    "st_distancesphere" => |a| a.metres(mean_sphere)?.map(round_metres),
    "st_distancespheroid" => |a| a.metres(|_| Spheroid::parse(a.text(2)).map(|(spheroid, _)| spheroid))?,
    "st_distancespheroid_of_srid" => |a| a.metres(|geom| systems::spheroid_of(geom.srid))?,
    "st_lengthspheroid" => |a| {
        let geom = a.edit(sphere::wrap_degrees)?;
        let (spheroid, _) = Spheroid::parse(a.text(1))?;
        spheroid.length(&geom.shape, false) + spheroid.length(&geom.shape, true)
    },
};

impl Arguments<'_> {
    /// Compares the boxes of two geometries in single precision. The result is false if one is empty.
    fn boxes(self, test: impl FnOnce(Bounds, Bounds) -> bool) -> Result<bool> {
        Ok(self.bounds(0)?.zip(self.bounds(1)?).is_some_and(|(one, other)| test(one.rounded(), other.rounded())))
    }

    /// Builds a point from its coordinates, which an SRID may follow.
    fn point(self, axes: Axes) -> Result<Geometry> {
        let z = if axes.has_z { self.float(2) } else { 0.0 };
        let m = if axes.has_m { self.float(axes.count() - 1) } else { 0.0 };
        let shape = Shape::Point(Some(Position { x: self.float(0), y: self.float(1), z, m }));
        self.with_srid(axes.count(), Geometry { srid: 0, axes, shape })
    }

    fn binary(self, is_extended: bool) -> Result<Vec<u8>> {
        self.read(|geometry| wkb::write(geometry, is_extended, !self.text(1).eq_ignore_ascii_case("xdr")))
    }

    /// Writes GML. The geometry is the argument `first`; the decimal places and the options follow.
    fn gml(self, first: usize, version: i32) -> Result<Option<String>> {
        let dialect = match (version, self.int(first + 2)) {
            (2, 0) => Dialect::Gml2,
            (3, 0) => Dialect::Gml3,
            (2 | 3, _) => return Err(Error::Unsupported("ST_AsGML with options".to_owned())),
            _ => return Err(Error::Invalid("Only GML 2 and GML 3 are supported".to_owned())),
        };
        Ok(markup::xml(&self.shape(first)?, dialect, self.int(first + 1)))
    }

    /// Adds a geometry to the state of `ST_Extent` or `ST_3DExtent`. Both may be NULL.
    fn extent(self, has_z: bool) -> Result<Option<String>> {
        let state = self.values.first().and_then(Value::as_str).map(|text| format::parse_box(text, has_z));
        let added = self.members(1)?.into_iter().filter_map(|member| member.shape.bounds());
        Ok(added.chain(state.transpose()?).reduce(Bounds::union).map(|bounds| format::box_text(bounds, has_z)))
    }

    fn expand(self) -> Result<Geometry> {
        let geom = self.shape(0)?;
        if geom.axes.has_m {
            return Err(Error::Unsupported("ST_Expand of a geometry with M".to_owned()));
        }
        Ok(geom.shape.bounds().map_or(geom.clone(), |bounds| geom.with(bounds.expanded(self.margins()).rectangle())))
    }

    fn expand_box(self, has_z: bool) -> Result<String> {
        Ok(format::box_text(format::parse_box(self.text(0), has_z)?.expanded(self.margins()), has_z))
    }

    /// Reads the margins of `ST_Expand`: one for all axes, or one for each.
    fn margins(self) -> [f64; 3] {
        if self.values.len() == 2 { [self.float(1); 3] } else { [1, 2, 3].map(|at| self.float(at)) }
    }

    fn nearest(self, make: impl FnOnce([Position; 2]) -> Shape) -> Result<Option<Geometry>> {
        let [one, other] = self.pair()?;
        Ok(planar::nearest_positions(&one.shape, &other.shape).map(|ends| one.with_flat(make(ends))))
    }

    fn overlay(self, operation: OverlayOperation) -> Result<Geometry> {
        overlay::overlay(&self.shape(0)?, &self.shape(1)?, operation)
    }

    /// Reads the third argument of `ST_Buffer`: its options, or the number of segments in a quarter circle.
    fn style(self) -> Result<BufferStyle> {
        match self.values.get(2) {
            Some(Value::Int4(count)) => BufferStyle::parse(&format!("quad_segs={count}")),
            _ => BufferStyle::parse(self.text(2)),
        }
    }

    /// Returns the ellipsoid of a geography, or its mean sphere if the argument `use_spheroid` at `at` is false.
    fn spheroid(self, geom: &Geometry, at: usize) -> Result<Spheroid> {
        if self.values.get(at) == Some(&Value::Bool(false)) {
            mean_sphere(geom)
        } else {
            systems::spheroid_of(geom.srid)
        }
    }

    /// Returns the distance of the first two arguments on the spheroid that `choose` gives for the first.
    fn metres(self, choose: impl FnOnce(&Geometry) -> Result<Spheroid>) -> Result<Option<f64>> {
        let [mut one, mut other] = self.pair()?;
        sphere::wrap_degrees(&mut one.shape);
        sphere::wrap_degrees(&mut other.shape);
        Ok(choose(&one)?.distance(&one.shape, &other.shape))
    }
}

/// Reads WKB or EWKB from a client. Fails for short lines and open rings.
pub(super) fn read_wkb(bytes: &[u8]) -> Result<Geometry> {
    let geometry = wkb::parse(bytes)?;
    geometry.shape.check_paths().map(|()| geometry)
}

fn mean_sphere(geom: &Geometry) -> Result<Spheroid> {
    systems::spheroid_of(geom.srid).map(Spheroid::sphere)
}

/// Rounds to 10 nanometres, as `ST_Distance` of geographies does.
fn round_metres(metres: f64) -> f64 {
    (metres * 1e8).round() / 1e8
}

fn rings(shape: &Shape) -> Option<&[Vec<Position>]> {
    if let Shape::Polygon(rings) = shape { Some(rings) } else { None }
}

/// Returns the members of a collection, or any other shape as the only one. An empty shape has none.
fn members(shape: &Shape) -> &[Shape] {
    match shape {
        _ if shape.is_empty() => &[],
        Shape::Multi(_, members) => members,
        part => std::slice::from_ref(part),
    }
}

/// Returns the item with this number, counted from 1.
fn numbered<T>(items: &[T], number: i32) -> Option<&T> {
    items.get(usize::try_from(number).ok()?.checked_sub(1)?)
}

/// Returns a vertex of a line. A negative number counts from the end.
fn vertex(shape: &Shape, number: i32) -> Option<Shape> {
    let Shape::Line(line) = shape else { return None };
    let number = if number < 0 { i32::try_from(line.len()).ok()? + 1 + number } else { number };
    numbered(line, number).map(|at| Shape::Point(Some(*at)))
}

/// Returns the union of the members of a collection. An only member stays as it is.
fn union_of_members(collection: &Geometry) -> Result<Geometry> {
    match &collection.shape {
        Shape::Multi(_, members) if members.len() == 1 => Ok(collection.with(members[0].clone())),
        _ => overlay::unary_union(collection),
    }
}

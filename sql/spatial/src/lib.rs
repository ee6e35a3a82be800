//! The shapes of the extension `postgis`, after OGC Simple Features and the PostGIS manual. Pure logic, without I/O.
//!
//! ```text
//!   shape       points, lines, polygons and collections, with Z, M and an SRID
//!   format      WKT, WKB, GeoJSON, GML, MVT, TWKB and others       modifier   `geometry(Point, 4326)`
//!   construct   shapes from parts, and their editors               linear     positions along a line
//!   planar      measures and predicates in the plane               sphere     the same on the globe, for `geography`
//!   overlay     intersections, unions and differences              buffer     the area within a distance
//!   reference   the EPSG's reference systems, and transforms       cells      the cells of spatial indexes
//!   edit        the order and the structure of vertices            simplify   fewer vertices
//!   distance    the greatest distances, and those in space         cluster    groups of shapes near each other
//!   linework    merges, splits, snaps and repairs; faces           clip       the parts inside a box
//!   tile        shapes in the cells of a vector tile               grid       squares and hexagons
//!   box_tree    searches among the boxes of edges                  memory     the limits of large results
//!   arrangement the overlay of large areas                         interrupt  how operations are stopped
//! ```
//!
//! The libraries `geo` and `i_overlay` decide the topology, GeographicLib measures on the ellipsoid, and `proj4rs`
//! projects. Their shapes have only X and Y, so this crate has its own, and its own formats.
//!
//! Any operation can be stopped, and asks before it takes much memory ([`interrupt`]). One whose result can be much
//! larger than its input also fails beyond [`memory::MAX_POSITIONS`].
//!
//! Not here: SQL, curved shapes, surfaces in three dimensions, rasters and topologies.

mod arrangement;
mod box_tree;
pub mod buffer;
pub mod cells;
mod checked_float;
pub mod clip;
pub mod cluster;
pub mod construct;
pub mod distance;
pub mod edit;
pub mod format;
pub mod grid;
pub mod interrupt;
pub mod linear;
pub mod linework;
pub mod memory;
pub mod modifier;
pub mod overlay;
pub mod planar;
pub mod reference;
mod shape;
pub mod simplify;
pub mod sphere;
pub mod tile;

use memory::{check_position_count, check_room_for_positions};
pub use shape::{Axes, Bounds, Geometry, Kind, Position, Shape};

/// The reason why an operation has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The input is wrong. The text is a whole message.
    Invalid(String),
    /// PostGIS has a result, and this crate cannot compute it. The text names the feature.
    Unsupported(String),
}

/// The result of an operation on shapes.
pub type Result<T> = std::result::Result<T, Error>;

fn invalid(message: impl Into<String>) -> Error {
    Error::Invalid(message.into())
}

fn unsupported(feature: impl Into<String>) -> Error {
    Error::Unsupported(feature.into())
}

//! The reference systems of a database: those of the EPSG, and those that users have added to `spatial_ref_sys`.
//!
//! The input of a geography and the functions of the extension cannot read a table. So a trigger copies the users' rows
//! into the extension's record in the catalog, in the same transaction:
//!
//! ```text
//!   spatial_ref_sys ── trigger ──► DEFINE_SYSTEM ──► the catalog ──► user_system ──► spatial::reference
//! ```

use spatial::{
    Geometry, Result,
    reference::{self, UserSystem},
    sphere::{self, Spheroid},
};

use crate::catalog;

/// The symbol of the function that stores a user's system in the catalog. The session implements it.
pub const DEFINE_SYSTEM: &str = "postgis_define_system";
/// The name of the table of the reference systems.
pub const SYSTEMS_TABLE: &str = "spatial_ref_sys";
/// The statements that create and fill [`SYSTEMS_TABLE`]. They run in the extension's schema, after its script.
pub const SYSTEMS_SCRIPT: &str = include_str!("systems.sql");
/// Selects the rows of [`SYSTEMS_TABLE`] that pg_dump writes. `@extschema@` stands for the extension's schema.
pub const USER_SYSTEMS: &str = "WHERE @extschema@._postgis_srtext(srid) IS NULL";

/// Looks up a user's system in the session's catalog.
pub(super) fn user_system(srid: i32) -> Option<UserSystem> {
    catalog::of_session().reference_system(srid)
}

pub(super) fn to_geography(geometry: Geometry) -> Result<Geometry> {
    sphere::to_geography(geometry, user_system)
}

/// Returns the ellipsoid of a geographic system.
pub(crate) fn spheroid_of(srid: i32) -> Result<Spheroid> {
    Spheroid::of_srid(srid, user_system)
}

pub(super) fn transform(geometry: Geometry, srid: i32) -> Result<Geometry> {
    reference::transform(geometry, srid, user_system)
}

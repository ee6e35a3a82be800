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
    format::{self, wkb},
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

/// Returns whether an SRID has a system even without a user's row.
pub fn is_builtin_system(srid: i32) -> bool {
    reference::proj_text(srid).is_ok()
}

/// Looks up a user's system in the session's catalog.
pub(super) fn user_system(srid: i32) -> Option<UserSystem> {
    catalog::of_session().reference_system(srid)
}

pub(super) fn to_geography(geometry: Geometry) -> Result<Geometry> {
    sphere::to_geography(geometry, user_system)
}

/// Like [`user_system`], but takes an unknown SRID as geographic. It serves to check the types and the values that were
/// stored before: their system may have been deleted since, or may come later in a dump.
pub(super) fn presumed_system(srid: i32) -> Option<UserSystem> {
    let geographic = UserSystem { epsg_code: Some(reference::WGS84), ..UserSystem::default() };
    user_system(srid).or(reference::definition(srid).is_none().then_some(geographic))
}

/// Reads a geography from EWKB, in which it is stored and dumped; see [`presumed_system`].
pub(super) fn receive_geography(bytes: &[u8]) -> Result<Geometry> {
    sphere::to_geography(wkb::parse(bytes)?, presumed_system)
}

/// Reads a geography from any of its texts. The hexadecimal one of dumps is checked like [`receive_geography`].
pub(super) fn parse_geography(text: &str) -> Result<Geometry> {
    let is_hexadecimal = text.starts_with('0');
    sphere::to_geography(format::parse(text)?, if is_hexadecimal { presumed_system } else { user_system })
}

/// Returns the ellipsoid of a geographic system.
pub(crate) fn spheroid_of(srid: i32) -> Result<Spheroid> {
    Spheroid::of_srid(srid, user_system)
}

pub(super) fn transform(geometry: Geometry, srid: i32) -> Result<Geometry> {
    reference::transform(geometry, srid, user_system)
}

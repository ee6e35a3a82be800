//! Type modifiers, such as that of `geometry(PointZ, 4326)`. Their numbers are stored in the catalog, and equal
//! PostGIS's: the SRID from bit 8 on, the kind's code from bit 2 on, then one bit each for Z and M.

use crate::{Axes, Geometry, Kind, Result, invalid, reference, shape::MAX_SRID};

/// What a column demands of its geometries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modifier {
    /// The SRID; 0 allows any.
    pub srid: i32,
    /// The kind; `None` allows any.
    pub kind: Option<Kind>,
    /// The exact axes.
    pub axes: Axes,
}

impl Modifier {
    /// Reads the name of a kind with its axes, such as `PointZ`, and an SRID. A geography's SRID defaults to 4326.
    pub fn parse(name: &str, srid: i32, is_geography: bool, users: reference::UserSystems) -> Result<Self> {
        if srid > MAX_SRID {
            return Err(invalid(format!("SRID value {srid} must be at most {MAX_SRID}")));
        }

        let srid = if is_geography { reference::geography_srid(srid, users)? } else { srid.max(0) };
        let upper = name.trim().to_ascii_uppercase();
        for axes in [Axes::XY, Axes::XYZM, Axes::XYZ, Axes::XYM] {
            let Some(stem) = upper.strip_suffix(axes.suffix()) else { continue };
            let kind = Kind::named(stem)?;
            if kind.is_some() || stem == "GEOMETRY" {
                return Ok(Modifier { srid, kind, axes });
            }
        }
        Err(invalid(format!("Invalid geometry type modifier: {name}")))
    }

    /// Decodes an `atttypmod`. Returns `None` for a column without a modifier.
    pub fn from_number(number: i32) -> Option<Self> {
        let axes = Axes { has_z: number & 2 != 0, has_m: number & 1 != 0 };
        let kind = Kind::from_code((number >> 2 & 0x3f).unsigned_abs());
        (number >= 0).then_some(Modifier { srid: number >> 8, kind, axes })
    }

    /// Returns the `atttypmod`.
    pub fn number(self) -> i32 {
        let kind = self.kind.map_or(0, |kind| kind as i32);
        (self.srid << 8) | (kind << 2) | (i32::from(self.axes.has_z) << 1) | i32::from(self.axes.has_m)
    }

    /// Returns the name of the kind with the axes, such as `PointZ`.
    pub fn type_name(self) -> String {
        format!("{}{}", self.kind.map_or("Geometry", Kind::name), self.axes.suffix())
    }

    /// Returns what follows the name of the type, such as `(Point,4326)`.
    pub fn text(self) -> String {
        match self.srid {
            0 => format!("({})", self.type_name()),
            srid => format!("({},{srid})", self.type_name()),
        }
    }

    /// Fails unless the geometry has the modifier's kind, axes and SRID. One without an SRID gets the modifier's.
    pub fn fit(self, mut geometry: Geometry) -> Result<Geometry> {
        if geometry.srid == 0 {
            geometry.srid = self.srid;
        }
        if self.srid != 0 && geometry.srid != self.srid {
            return Err(invalid(format!(
                "Geometry SRID ({}) does not match column SRID ({})",
                geometry.srid, self.srid
            )));
        }

        let actual_kind = geometry.shape.kind();
        if let Some(kind) = self.kind.filter(|kind| *kind != actual_kind) {
            let actual = actual_kind.name();
            let expected = kind.name();
            return Err(invalid(format!("Geometry type ({actual}) does not match column type ({expected})")));
        }

        for (axis, is_in_geometry, is_in_column) in
            [("Z", geometry.axes.has_z, self.axes.has_z), ("M", geometry.axes.has_m, self.axes.has_m)]
        {
            match (is_in_geometry, is_in_column) {
                (true, false) => return Err(invalid(format!("Geometry has {axis} dimension but column does not"))),
                (false, true) => return Err(invalid(format!("Column has {axis} dimension but geometry does not"))),
                _ => {}
            }
        }
        Ok(geometry)
    }
}

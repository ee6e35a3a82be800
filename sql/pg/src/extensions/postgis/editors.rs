//! The functions that change the vertices or the structure of one geometry.

use spatial::simplify;

use super::arguments::{Arguments, functions};
use crate::extensions::NativeFunction;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    // No value has a curve.
    "postgis_noop" => |a| a.shape(0)?,
    "st_hasarc" => |_| false,

    "st_removerepeatedpoints" => |a| {
        let mut geom = a.shape(0)?;
        simplify::remove_repeated(&mut geom.shape, a.float(1), &a.interrupt())?;
        geom
    },
};

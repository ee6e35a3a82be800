//! A bound on the time zones that a node has loaded.
//!
//! rupg keeps each zone until the process ends. The IANA names are few, and so are the offsets that clients use. But
//! POSIX rules such as `AAA5BBB` are without number, and each takes up to 20 kB.
//!
//! A role may load only as many rules as it leaves room for. So one that loads all it can refuses nobody else.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use rupg_common::Result;
use rupg_types::tz;

/// The most zones of one [`CustomZones`]. They take at most 20 MB.
const MAX_CUSTOM_ZONES: usize = 1000;
/// A function ignores the rest of a longer name.
const MAX_NAME_BYTES: usize = 255;

/// The names of loaded zones that are neither IANA's nor a usual offset, each with the role that has loaded it.
type CustomZones = Mutex<BTreeMap<String, String>>;

/// Checks that a function or a literal may load the zone with this name. Fails with 54000 for a new one beyond the
/// share that `role`, the session's user, has of [`MAX_CUSTOM_ZONES`].
pub(crate) fn admit_zone(name: &str, role: &str) -> Result<()> {
    static ZONES: CustomZones = Mutex::new(BTreeMap::new());
    admit(name, role, &ZONES)
}

/// Like [`admit_zone`], for the value of a setting. These count apart, so that no column of names keeps a client from
/// logging in with its own zone.
pub(super) fn admit_setting(name: &str, role: &str) -> Result<()> {
    static ZONES: CustomZones = Mutex::new(BTreeMap::new());
    admit(name, role, &ZONES)
}

fn admit(name: &str, role: &str, zones: &CustomZones) -> Result<()> {
    // Rules have an offset, so a name without a digit is that of IANA or of none.
    let name = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
    if !name.bytes().any(|byte| byte.is_ascii_digit()) {
        return Ok(());
    }
    let name = name.to_ascii_uppercase();
    if is_usual_offset(&name) {
        return Ok(());
    }

    let mut zones = zones.lock().unwrap_or_else(PoisonError::into_inner);
    if zones.contains_key(&name) || tz::zone_name(&name).is_some() {
        return Ok(());
    }
    let loaded_by_role = zones.values().filter(|loader| *loader == role).count();
    if loaded_by_role >= MAX_CUSTOM_ZONES - zones.len() {
        let error = pg_error!(PROGRAM_LIMIT_EXCEEDED, "too many different time zone rules are in use");
        return Err(error.with_hint("Use the name of a zone, such as Europe/Vienna, or an offset from UTC."));
    }
    if tz::load(&name).is_some() {
        zones.insert(name, role.to_owned());
    }
    Ok(())
}

/// Returns whether a name is an offset of whole quarters of an hour: `-3`, `GMT+05:30` or `<+05:30>-05:30`.
fn is_usual_offset(name: &str) -> bool {
    const SIGNS: [char; 2] = ['+', '-'];

    let offset = match name.strip_prefix('<').and_then(|rest| rest.split_once('>')) {
        Some((label, offset))
            if label.starts_with(SIGNS) && label.strip_prefix(SIGNS) == offset.strip_prefix(SIGNS) =>
        {
            offset
        }
        Some(_) => return false,
        None => name.strip_prefix("UTC").or_else(|| name.strip_prefix("GMT")).unwrap_or(name),
    };
    let offset = offset.strip_prefix(SIGNS).unwrap_or(offset);

    let (hours, minutes) = offset.split_once(':').unwrap_or((offset, "00"));
    hours.len() <= 2 && hours.parse::<u8>().is_ok() && ["00", "15", "30", "45"].contains(&minutes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_that_loads_all_it_can_leaves_room_for_others() {
        let zones = CustomZones::default();
        let load_all = |role: &str| {
            let names = (0..MAX_CUSTOM_ZONES).map(|number| format!("<{role}{number}>3"));
            names.filter(|name| admit(name, role, &zones).is_ok()).count()
        };
        assert_eq!(["ann", "bob", "eve"].map(load_all), [500, 250, 125]);
        assert!(admit("<bob7>3", "ann", &zones).is_ok(), "a zone that is loaded already");
    }

    #[test]
    fn only_a_finite_set_of_names_counts_as_usual() {
        for name in ["-3", "UTC3", "05:30", "+05:30", "GMT+05:45", "UTC-12", "<+05:30>-05:30"] {
            assert!(is_usual_offset(name), "{name}");
        }
        for name in ["A-3", "+005", "+05:31", "+05:30:01", "UTC+3X", "<A>+3", "<A>3", "<+04>-05"] {
            assert!(!is_usual_offset(name), "{name}");
        }
    }
}

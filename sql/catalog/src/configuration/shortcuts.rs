//! The setting that switches [shortcuts](Shortcut) off on all nodes. Pure logic, without I/O.

use kv::{Shortcut, ShortcutSet};

use super::invalid_value_error;
use crate::error::SqlResult;

/// The setting's name in SQL. Its value is a list of names with commas.
pub const SETTING: &str = "flaredb.disabled_shortcuts";
/// The name that stands for every shortcut, also for those of later releases.
const ALL: &str = "all";

fn names_in(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// Returns the shortcuts that a stored value names. Ignores those that only another release has.
pub(super) fn parse_stored(text: &str) -> ShortcutSet {
    let is_listed = |name: &str| names_in(text).any(|listed| listed == name || listed == ALL);
    Shortcut::ALL.into_iter().filter(|(_, name)| is_listed(name)).map(|(shortcut, _)| shortcut).collect()
}

/// Returns a new value as SHOW prints it. Fails with 22023 for an unknown name.
pub(super) fn canonical(text: &str) -> SqlResult<String> {
    let lowercase = text.to_lowercase();
    let names = Vec::from_iter(names_in(&lowercase));
    let known_names = Shortcut::ALL.map(|(_, name)| name);

    if let Some(unknown) = names.iter().find(|name| **name != ALL && !known_names.contains(name)) {
        return Err(invalid_value_error(SETTING, text)
            .with_detail(format!("There is no shortcut \"{unknown}\"."))
            .with_hint(format!("Available values: {ALL}, {}.", known_names.join(", "))));
    }
    Ok(names.join(", "))
}

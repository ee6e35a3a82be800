//! The variants of FlareDB's cluster, on all of which a script must give the same answers.

/// The variable that names the variant of a run.
pub const VARIABLE: &str = "FLAREDB_SCRIPT_VARIANT";
/// The scripts that each run of the tests also runs on the other variants. `.ci/daily` does so with all scripts.
pub const SAMPLE: [&str; 4] =
    ["slt::pg_keys", "slt::pg_foreign_keys", "psql::types::stored_enums", "schedules::row_locks"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// The cluster as it starts.
    Default,
    /// All shortcuts are off.
    NoShortcuts,
    /// All sessions connect to a further node, which has no replicas.
    NoReplicas,
}

impl Variant {
    /// All variants but the default, with their names.
    pub const OTHERS: [(&str, Variant); 2] =
        [("no-shortcuts", Variant::NoShortcuts), ("no-replicas", Variant::NoReplicas)];

    /// Returns the variant that [`VARIABLE`] names. Panics if there is none of that name.
    pub fn of_this_run() -> Variant {
        let Ok(wanted) = std::env::var(VARIABLE) else { return Variant::Default };
        let named = Variant::OTHERS.into_iter().find(|(name, _)| *name == wanted);
        named.unwrap_or_else(|| panic!("{VARIABLE} is no-shortcuts or no-replicas, not {wanted}")).1
    }
}

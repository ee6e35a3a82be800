//! The `pg_proc` rows of the functions that FlareDB adds to PostgreSQL's. The module `functions` implements them.
//!
//! Each has the oid [`OWN_FUNCTIONS`] plus its number here. One in schema 0 is internal: no name finds it, and only
//! lowering puts its calls into a tree.

use std::sync::LazyLock;

use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::oid::{
    ANY, ANYARRAY, ANYCOMPATIBLE, ANYELEMENT, BOOL, BYTEA, INT4, INT8, INT8_ARRAY, OID, RECORD, REGCLASS, TEXT,
    TEXT_ARRAY, TID, TID_ARRAY, VOID,
};

use crate::{
    collation::KEY_FUNCTION,
    oids::{FLAREDB, INFORMATION_SCHEMA, INTERNAL, OWN_FUNCTIONS, ROW_LOCATOR, ROW_LOCATORS, TID_PRECEDES, TID_TEXT},
};

/// `pg_proc.oid` of `pg_column_size`.
const COLUMN_SIZE: u32 = 1269;

/// The functions that take a collator as their last argument: the distance of each number from [`KEY_FUNCTION`], the
/// name, and whether the function is strict.
const WITH_COLLATOR: [(u32, &str, bool); 14] = [
    (0, "collation_key", true),
    (1, "with_sort_key", true),
    (2, "without_sort_key", true),
    (4, "nullif", false),
    (5, "greatest", false),
    (6, "least", false),
    (7, "refusal", true),
    (8, "collation_conflict", true),
    (10, "like", true),
    (11, "notlike", true),
    (12, "strpos", true),
    (13, "replace", true),
    (14, "split_part", true),
    (15, "string_to_array", false),
];

/// The helpers of `information_schema` that take a type and its modifier, each with its result type.
const OF_TYPES: [(u32, &str, u32); 7] = [
    (13_212, "_pg_char_max_length", INT4),
    (13_213, "_pg_char_octet_length", INT4),
    (13_215, "_pg_numeric_precision", INT4),
    (13_216, "_pg_numeric_precision_radix", INT4),
    (13_217, "_pg_numeric_scale", INT4),
    (13_218, "_pg_datetime_precision", INT4),
    (13_219, "_pg_interval_type", TEXT),
];

/// Returns the row of a function that steers a durable job.
fn job_function(number: u32, name: &'static str) -> ProcRow {
    let row = internal(number, name, &[INT8], VOID);
    ProcRow { namespace: FLAREDB, volatile: b'v', strict: true, argnames: Some(&["job_id"]), ..row }
}

/// Returns the row of an internal function that is immutable and not strict.
fn internal(number: u32, name: &'static str, argtypes: &'static [u32], rettype: u32) -> ProcRow {
    ProcRow {
        oid: OWN_FUNCTIONS + number,
        name,
        namespace: 0,
        lang: INTERNAL,
        variadic: 0,
        kind: b'f',
        strict: false,
        retset: false,
        volatile: b'i',
        cost: 1.0,
        leakproof: false,
        nargs: argtypes.len() as i16,
        nargdefaults: 0,
        rettype,
        argtypes,
        allargtypes: None,
        argmodes: None,
        argnames: None,
        argdefaults: None,
        src: "",
        sqlbody: None,
    }
}

fn information_schema_function(number: u32, name: &'static str, argtypes: &'static [u32], rettype: u32) -> ProcRow {
    ProcRow { namespace: INFORMATION_SCHEMA, strict: true, cost: 100.0, ..internal(number, name, argtypes, rettype) }
}

/// Returns the rows of all these functions.
pub(crate) fn own_rows() -> &'static [ProcRow] {
    static ROWS: LazyLock<Vec<ProcRow>> = LazyLock::new(|| {
        let mut rows = vec![
            ProcRow { src: "match_array", ..internal(9989, "", &[TEXT, TEXT_ARRAY, OID, BOOL], BOOL) },
            ProcRow { volatile: b's', ..internal(9957, "current_of", &[TEXT, OID, BOOL], BYTEA) },
            ProcRow { strict: true, ..internal(ROW_LOCATOR, "row_locator", &[TID], TID) },
            ProcRow { strict: true, ..internal(ROW_LOCATORS, "row_locators", &[TID_ARRAY], TID_ARRAY) },
            ProcRow { strict: true, ..internal(TID_PRECEDES, "tid_precedes", &[TID, TID, BOOL], BOOL) },
            ProcRow { strict: true, ..internal(TID_TEXT, "tid_on_first_page", &[TEXT], TEXT) },
            ProcRow {
                namespace: FLAREDB,
                retset: true,
                volatile: b'v',
                allargtypes: Some(&[REGCLASS, TEXT, TEXT, TEXT]),
                argmodes: Some(b"iooo"),
                argnames: Some(&["relation", "kind", "object", "detail"]),
                ..information_schema_function(16_100, "check_table", &[REGCLASS], RECORD)
            },
            ProcRow {
                namespace: FLAREDB,
                volatile: b'v',
                argnames: Some(&["name", "contents"]),
                ..internal(16_101, "install_extension_file", &[TEXT, TEXT], VOID)
            },
            ProcRow { namespace: FLAREDB, volatile: b'v', ..internal(16_102, "resume_jobs", &[], VOID) },
            ProcRow {
                namespace: FLAREDB,
                volatile: b'v',
                strict: true,
                argnames: Some(&["database"]),
                ..internal(16_103, "resume_jobs", &[TEXT], VOID)
            },
            ProcRow {
                namespace: FLAREDB,
                retset: true,
                volatile: b'v',
                allargtypes: Some(&[INT8, BOOL, TEXT, INT8_ARRAY, INT8_ARRAY]),
                argmodes: Some(b"ioooo"),
                argnames: Some(&["store_id", "may_stop", "reason", "stores", "regions"]),
                ..information_schema_function(16_104, "may_stop", &[INT8], RECORD)
            },
            job_function(16_105, "pause_job"),
            job_function(16_106, "resume_job"),
            job_function(16_107, "cancel_job"),
            ProcRow {
                retset: true,
                allargtypes: Some(&[ANYARRAY, ANYELEMENT, INT4]),
                argmodes: Some(b"ioo"),
                argnames: Some(&["", "x", "n"]),
                ..information_schema_function(13_208, "_pg_expandarray", &[ANYARRAY], RECORD)
            },
            information_schema_function(13_210, "_pg_truetypid", &[ANY, ANY], OID),
            information_schema_function(13_211, "_pg_truetypmod", &[ANY, ANY], INT4),
        ];

        rows.extend(OF_TYPES.map(|(number, name, result)| ProcRow {
            argnames: Some(&["typid", "typmod"]),
            ..information_schema_function(number, name, &[OID, INT4], result)
        }));
        rows.extend(WITH_COLLATOR.map(|(distance, name, strict)| ProcRow {
            strict,
            leakproof: distance == 0,
            ..internal(KEY_FUNCTION + distance, name, &[ANYCOMPATIBLE, TEXT], ANYCOMPATIBLE)
        }));

        // The forms of `satisfies_hash_partition` that check their arguments, without and with VARIADIC.
        rows.extend([9961, 9962].map(|number| ProcRow {
            volatile: b'v',
            variadic: ANY,
            ..internal(number, "satisfies_hash_partition", &[OID, INT4, INT4, ANY], BOOL)
        }));

        // The form of `pg_column_size` for a value that is read from a table.
        let column_size = builtin::proc_by_oid(COLUMN_SIZE);
        rows.extend(column_size.map(|row| ProcRow { oid: OWN_FUNCTIONS + 9956, namespace: 0, ..*row }));
        rows
    });
    &ROWS
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_two_functions_share_an_oid() {
        let mut seen = std::collections::BTreeSet::new();
        for row in super::own_rows() {
            assert!(seen.insert(row.oid), "{}", row.name);
        }
    }
}

//! Checks the list of missing PostgreSQL 18 functions in `docs/reference/functions.md`. `UPDATE_GOLDENFILES=1`
//! regenerates it.

use std::{fmt::Write, fs, path::Path};

use super::support::{connect, local, node, rows};

/// Lists the functions that a statement can call, with their argument types. It omits I/O functions, access method
/// functions, and functions with side effects.
const CALLABLE: &str = "
    SELECT p.proname::text, p.prokind::text, coalesce(string_agg(format_type(t, NULL), '|' ORDER BY n), '')
    FROM pg_proc p
    LEFT JOIN pg_aggregate a ON a.aggfnoid = p.oid
    LEFT JOIN LATERAL unnest(p.proargtypes::oid[]) WITH ORDINALITY x(t, n) ON true
    WHERE p.oid < 12000 AND p.prokind <> 'p' AND coalesce(a.aggkind, 'n') = 'n'
        AND p.prorettype::regtype::text NOT IN ('internal', 'trigger', 'event_trigger', 'language_handler', 'index_am_handler',
            'table_am_handler', 'fdw_handler', 'tsm_handler', 'cstring')
        AND p.proname !~ '^(binary_upgrade|lo_|nextval|setval|pg_sleep|pg_(advisory|try_advisory|terminate|cancel|notify|reload|rotate|promote))'
        AND p.proname !~ '(typmodin|_validator)$'
    GROUP BY p.oid, p.proname, p.prokind
    HAVING coalesce(bool_and(t::regtype::text NOT IN ('internal', 'cstring', 'record', 'anyenum', 'pg_ddl_command')), true)
    ORDER BY 1, 3";

/// The concrete type that the test passes for each pseudo-type.
const STANDS_FOR: [(&str, &str); 12] = [
    ("anyelement", "integer"),
    ("anynonarray", "integer"),
    ("anyarray", "integer[]"),
    ("anyrange", "int4range"),
    ("anymultirange", "int4multirange"),
    ("anycompatible", "integer"),
    ("anycompatiblenonarray", "integer"),
    ("anycompatiblearray", "integer[]"),
    ("anycompatiblerange", "int4range"),
    ("anycompatiblemultirange", "int4multirange"),
    ("\"any\"", "integer"),
    ("\"char\"", "\"char\""),
];

fn call(name: &str, kind: &str, types: &[&str]) -> String {
    let argument = |of: &&str| {
        let stands = STANDS_FOR.iter().find(|(pseudo, _)| pseudo == of).map_or(*of, |(_, stands)| stands);
        // Wrap the NULL in a subquery, or the planner would fold a strict function's call to NULL.
        format!("(SELECT NULL::{stands})")
    };
    let arguments: Vec<String> = types.iter().map(argument).collect();
    let over = if kind == "w" { " OVER ()" } else { "" };
    format!("SELECT pg_catalog.\"{name}\"({}){over}", arguments.join(", "))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_missing_functions_is_true() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    let callable = rows(&mut session, CALLABLE).await.expect("the functions are there");
    assert!(callable.len() > 2000, "{}", callable.len());

    let mut missing = String::new();
    let mut count = 0;
    for function in &callable {
        let [name, kind, types] = function.as_slice() else { panic!("{function:?}") };
        let types: Vec<&str> = types.split('|').filter(|of| !of.is_empty()).collect();
        let sql = call(name, kind, &types);
        let Err(error) = rows(&mut session, &sql).await else { continue };
        assert!(!error.sqlstate.0.starts_with("XX"), "{sql}: {error}");
        if error.message.ends_with("is not supported yet") {
            count += 1;
            writeln!(missing, "- `{name}({})`", types.join(", ")).expect("a String takes everything");
        }
    }

    let document = format!(
        "# Functions\n\nStatements can call {} of the {} functions of PostgreSQL 18. The others answer 0A000 with their name:\n\n{missing}\n\
         Left out are functions of access methods, and those that read or write a type's text and binary forms.\n\n\
         A test makes this list: `UPDATE_GOLDENFILES=1 ./dev test -p session -E 'test(missing_functions)'`.\n",
        callable.len() - count,
        callable.len(),
    );

    let crate_folder = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs tests");
    let path = Path::new(&crate_folder).join("../../docs/reference/functions.md");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, &document).expect("the document can be written");
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(written == document, "docs/reference/functions.md is out of date; UPDATE_GOLDENFILES=1 writes it");
}

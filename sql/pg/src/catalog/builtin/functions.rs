//! The built-in functions and aggregates, with FlareDB's own ones, whose oids begin at [`oids::OWN_FUNCTIONS`].

use std::sync::{Arc, LazyLock};

use rupg_pgcatalog::builtin::{self, Owned, ProcRow};
use rupg_sql::nodes::Node;
use rupg_types::{Value, oid};

use super::{LazyRows, later_function, own_rows, positions, tables::StaticRow};
use crate::{
    catalog::{languages, row::*, stored_sql::StoredSql},
    hash::FastMap,
    oids,
};

/// The oids of PL/pgSQL's handler, inline handler and validator. Clients recognise a procedural language by them.
pub const PLPGSQL_FUNCTIONS: [u32; 3] = [13_560, 13_561, 13_562];

/// Returns the functions in C of PostgreSQL's libraries. They are listed in `pg_proc`, and never called.
pub fn library_functions() -> &'static [Arc<Function>] {
    static ROWS: LazyLock<[Arc<Function>; 5]> = LazyLock::new(|| {
        let [handler, inline, validator] = PLPGSQL_FUNCTIONS;
        let rows: [(u32, &str, &str, &[u32], u32); 5] = [
            (languages::FIRST, "dsnowball_init", "dict_snowball", &[oid::INTERNAL], oid::INTERNAL),
            (languages::FIRST + 1, "dsnowball_lexize", "dict_snowball", &[oid::INTERNAL; 4], oid::INTERNAL),
            (handler, "plpgsql_call_handler", "plpgsql", &[], oid::LANGUAGE_HANDLER),
            (inline, "plpgsql_inline_handler", "plpgsql", &[oid::INTERNAL], oid::VOID),
            (validator, "plpgsql_validator", "plpgsql", &[oid::OID], oid::VOID),
        ];

        rows.map(|(oid, name, library, types, result)| {
            Arc::new(Function {
                oid,
                name: name.to_owned(),
                namespace: oids::PG_CATALOG,
                language: oids::C,
                arguments: types.iter().map(|ty| Argument { ty: *ty, ..Argument::default() }).collect(),
                input_types: types.to_vec(),
                result,
                is_strict: !types.is_empty(),
                source: name.to_owned(),
                options: FunctionOptions {
                    cost: 1.0,
                    library: Some(format!("$libdir/{library}")),
                    ..Default::default()
                },
                ..Function::default()
            })
        })
    });
    &*ROWS
}

/// Looks up a built-in function.
pub fn function(oid: u32) -> Option<Arc<Function>> {
    static ROWS: LazyLock<LazyRows<Function>> = LazyLock::new(|| LazyRows::new(builtin::procs().len()));
    static POSITIONS: LazyLock<FastMap<u32, usize>> =
        LazyLock::new(|| positions(builtin::procs().iter().map(|row| row.oid)));

    match oid {
        oids::OWN_FUNCTIONS.. if !oids::is_user_defined(oid) => own_function(oid),
        oids::FIRST_USER.. => None,
        _ if later_function(oid) => None,
        _ => match POSITIONS.get(&oid).copied() {
            Some(at) => Some(ROWS.get(at, || convert(&builtin::procs()[at]))),
            None => library_functions().iter().find(|row| row.oid == oid).cloned(),
        },
    }
}

fn own_function(oid: u32) -> Option<Arc<Function>> {
    static BY_OID: LazyLock<FastMap<u32, usize>> = LazyLock::new(|| positions(own_rows().iter().map(|row| row.oid)));
    static ROWS: LazyLock<LazyRows<Function>> = LazyLock::new(|| LazyRows::new(own_rows().len()));
    // A replacement for a built-in function has that function's row, unless it has one of its own.
    static REPLACEMENTS: LazyLock<LazyRows<Function>> = LazyLock::new(|| LazyRows::new(builtin::procs().len()));
    match BY_OID.get(&oid) {
        Some(at) => Some(ROWS.get(*at, || convert(&own_rows()[*at]))),
        None => {
            let at = builtin::proc_row(oid - oids::OWN_FUNCTIONS)?;
            Some(REPLACEMENTS.get(at, || convert(&ProcRow { oid, ..builtin::procs()[at] })))
        }
    }
}

/// Returns the functions of the schema `flaredb`.
pub fn flaredb_functions() -> impl Iterator<Item = Arc<Function>> {
    own_rows().iter().filter(|row| row.namespace == oids::FLAREDB).filter_map(|row| own_function(row.oid))
}

/// Returns the built-in overloads of a name.
pub fn functions_named(namespace: u32, name: &str) -> Vec<Arc<Function>> {
    static BY_NAME: LazyLock<FastMap<(u32, &str), Vec<u32>>> = LazyLock::new(|| {
        let rows = builtin::procs().iter().chain(own_rows()).map(|row| (row.namespace, row.name, row.oid));
        let libraries = library_functions().iter().map(|row| (row.namespace, row.name.as_str(), row.oid));
        let mut by_name: FastMap<_, Vec<u32>> = FastMap::default();
        rows.chain(libraries)
            .for_each(|(namespace, name, oid)| by_name.entry((namespace, name)).or_default().push(oid));
        by_name
    });
    let by_name: &FastMap<(u32, &str), Vec<u32>> = &BY_NAME;
    by_name.get(&(namespace, name)).into_iter().flatten().filter_map(|oid| function(*oid)).collect()
}

/// Returns false for a built-in function that PUBLIC may not execute in a new database.
pub fn is_public_function(oid: u32) -> bool {
    builtin::owned_by_oid(Owned::Function, oid).is_none_or(|row| row.acl.is_none())
}

/// Returns the predefined role that may execute a built-in function in a new database, although PUBLIC may not.
pub fn predefined_grantee(oid: u32) -> Option<&'static str> {
    let items = builtin::owned_by_oid(Owned::Function, oid)?.acl?;
    let mut grantees = items.iter().copied().filter_map(|item| item.split_once('=')).map(|(grantee, _)| grantee);
    grantees.find(|grantee| grantee.starts_with("pg_"))
}

fn convert(row: &ProcRow) -> Function {
    let columns = builtin::proc_row(row.oid % oids::OWN_FUNCTIONS).map(|at| StaticRow::new("pg_proc", at));
    let estimate = columns.map(|columns| columns.value("prorows"));
    let options = FunctionOptions {
        cost: row.cost,
        rows: if let Some(Value::Float4(rows)) = estimate { rows } else { f32::from(u8::from(row.retset)) * 1000.0 },
        is_leakproof: row.leakproof,
        parallel: columns.map_or(b's', |columns| columns.letter("proparallel")),
        support: columns.map_or(0, |columns| columns.function("prosupport")),
        ..FunctionOptions::default()
    };

    Function {
        oid: row.oid,
        name: row.name.to_owned(),
        namespace: row.namespace,
        kind: match row.kind {
            b'p' => FunctionKind::Procedure,
            b'a' => FunctionKind::Aggregate,
            b'w' => FunctionKind::Window,
            _ => FunctionKind::Function,
        },
        language: row.lang,
        arguments: arguments(row),
        input_types: row.argtypes.to_vec(),
        variadic: row.variadic,
        result: row.rettype,
        returns_set: row.retset,
        is_strict: row.strict,
        volatility: match row.volatile {
            b'i' => Volatility::Immutable,
            b's' => Volatility::Stable,
            _ => Volatility::Volatile,
        },
        source: row.src.to_owned(),
        sql_body: row.sqlbody.and_then(sql_body),
        options,
    }
}

/// Returns the body in a CREATE FUNCTION statement.
fn sql_body(statement: &str) -> Option<StoredSql> {
    let Node::CreateFunctionStmt(create) = crate::parse(statement).ok()?.pop()?.node else { return None };
    Some(StoredSql::parsed(create.sql_body?, statement, &[]))
}

fn arguments(row: &ProcRow) -> Vec<Argument> {
    let argument = |(at, ty): (usize, &u32)| Argument {
        name: row.argnames.and_then(|names| names.get(at)).copied().unwrap_or_default().to_owned(),
        ty: *ty,
        mode: match row.argmodes.and_then(|modes| modes.get(at)) {
            Some(b'o') => ArgumentMode::Out,
            Some(b'b') => ArgumentMode::InOut,
            Some(b'v') => ArgumentMode::Variadic,
            Some(b't') => ArgumentMode::Table,
            _ => ArgumentMode::In,
        },
        default: None,
    };
    let mut arguments = Vec::from_iter(row.allargtypes.unwrap_or(row.argtypes).iter().enumerate().map(argument));

    // PostgreSQL 19 has added this column.
    arguments.retain(|argument| argument.name != "location" || !row.name.starts_with("pg_available_extension"));

    let constants =
        row.argdefaults.unwrap_or_default().rsplit_terminator('}').filter_map(|node| node.split_once(":constvalue "));
    for (argument, (_, datum)) in arguments.iter_mut().rev().filter(|argument| argument.mode.is_input()).zip(constants)
    {
        argument.default = Some(StoredSql::expression(&constant(argument.ty, datum)));
    }
    arguments
}

/// Returns the SQL of a default, given its type and its datum in the form `4 [ 60 0 0 0 ]`, or `<>` for NULL.
fn constant(ty: u32, datum: &str) -> String {
    let numbers = datum.split(' ').skip(1).filter_map(|byte| byte.parse::<i16>().ok());
    let bytes = Vec::from_iter(numbers.map(|byte| byte as u8));
    let word = bytes.first_chunk().copied().unwrap_or_default();

    match ty {
        _ if bytes.is_empty() => format!("NULL::{}", rupg_types::format_type(ty)),
        oid::BOOL => (bytes[0] != 0).to_string(),
        oid::FLOAT8 => format!("{:?}", f64::from_le_bytes(word)),
        oid::TEXT => format!("'{}'::text", String::from_utf8_lossy(bytes.get(4..).unwrap_or_default())),
        oid::INT4 | oid::INT8 => i64::from_le_bytes(word).to_string(),
        // The defaults of other types are an empty object or array.
        _ => "'{}'".to_owned(),
    }
}

/// Looks up a built-in aggregate.
pub fn aggregate(oid: u32) -> Option<Arc<Aggregate>> {
    static ROWS: LazyLock<FastMap<u32, Arc<Aggregate>>> = LazyLock::new(|| {
        let rows = StaticRow::all("pg_aggregate").map(convert_aggregate).filter(|row| !later_function(row.oid));
        rows.map(|row| (row.oid, Arc::new(row))).collect()
    });
    ROWS.get(&oid).cloned()
}

fn convert_aggregate(row: StaticRow) -> Aggregate {
    let transition = |prefix: &str| {
        let column = |name: &str| format!("{prefix}{name}");
        Transition {
            function: row.oid(&column("transfn")),
            inverse: row.oid(&column("invtransfn")),
            state_type: row.oid(&column("transtype")),
            state_size: row.number(&column("transspace")).max(0),
            initial: row.text(&column("initval")),
            final_function: row.oid(&column("finalfn")),
            final_extra: row.is(&column("finalextra")),
            final_modify: row.letter(&column("finalmodify")),
        }
    };

    Aggregate {
        oid: row.oid("aggfnoid"),
        kind: match row.letter("aggkind") {
            b'o' => AggregateKind::OrderedSet,
            b'h' => AggregateKind::Hypothetical,
            _ => AggregateKind::Normal,
        },
        direct_arguments: row.number("aggnumdirectargs") as usize,
        plain: transition("agg"),
        moving: (row.oid("aggmtransfn") != 0).then(|| transition("aggm")),
        combine: row.function("aggcombinefn"),
        serialize: row.function("aggserialfn"),
        deserialize: row.function("aggdeserialfn"),
        sort_operator: row.oid("aggsortop"),
    }
}

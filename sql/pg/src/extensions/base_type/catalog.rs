//! The catalog rows that present an extension-defined type to the analyser.
//!
//! Each such type is stored as a domain over `text`, which gives it a name, an array type and dependencies. A text-like
//! type such as `citext` needs nothing more.
//!
//! Any other type gets a second `pg_type` row, which the analyser finds before the domain's. That row declares an enum,
//! so that the analyser allows sorting. Its category is "string", so that the analyser allows casts; the module `lower`
//! later rejects those that do not exist.
//!
//! This module relies on details of `rupg-pgcatalog`, whose version is pinned. The scripts in `tests/psql` cover each
//! detail.

use std::sync::PoisonError;

use rupg_analyze::node;
use rupg_catalog::{Catalog, RangePart, Type};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, NewDomainRows, SessionDomain, SessionType, TypeRow};
use rupg_sql::nodes::{Node, ObjectType};
use rupg_types::{Value, oid};

use super::{
    BaseType, INSTALLED, comparison_operator_name, find_by_oid, find_through_arrays, installed_types, runtime,
};
use crate::{
    extensions::ALL,
    parse::parsed::{not_yet, parse},
};

/// The oids for an extension type's operators and auxiliary `pg_type` rows start at the type's own oid plus this
/// offset. That is still within the range of oids reserved for the type.
const SPARE_OIDS: u32 = 900;
/// The oid of `enum_in`, which is declared as the input function of extension types. It is STABLE, not IMMUTABLE, so
/// the rupg library does not constant-fold casts to these types.
const ENUM_IN: u32 = 3506;
/// `pg_proc.oid` of `enum_out`.
const ENUM_OUT: u32 = 3507;
/// The oids of `textin` and `textout`, which are declared for the spatial types. They are IMMUTABLE, so a generated
/// column can convert a geometry to a geography.
const TEXT_IN_AND_OUT: (u32, u32) = (46, 47);

/// Recognises the `CREATE TYPE name` of an extension's base type. Returns the type's definition, and a CREATE DOMAIN
/// over `text` to run in its place, because the rupg library cannot create base types.
pub(crate) fn declared_base_type(node: &Node) -> Option<(&'static BaseType, Node)> {
    let Node::DefineStmt(define) = node else { return None };
    let [Some(Node::String(name))] = define.defnames.as_slice() else { return None };
    let mut all = ALL.iter().flat_map(|extension| extension.types);
    let is_bare = define.kind == ObjectType::OBJECT_TYPE && define.definition.is_empty();
    let found = all.find(|candidate| is_bare && candidate.name == &**name)?;
    Some((found, parse(&format!("CREATE DOMAIN {name} AS pg_catalog.text")).ok()?.pop()?.node))
}

/// Records that the domain just created in `catalog` emulates the extension type `base`. Called after the CREATE DOMAIN
/// that [`declared_base_type`] returns has run.
pub(crate) fn install(base: &'static BaseType, catalog: &Catalog) -> Result<()> {
    let object = crate::oids::object_of(catalog.next_oid());
    let domain_row = catalog.types().find(|row| row.name == base.name && crate::oids::object_of(row.oid) == object);
    let (Some(domain_row), Some(text)) = (domain_row, builtin::type_by_oid(oid::TEXT)) else {
        return Err(Error::internal(format!("the type {} was not made", base.name)));
    };
    runtime::register();
    if !base.is_text {
        let first = domain_row.oid + SPARE_OIDS;
        let is_spatial = matches!(base.name, "geometry" | "geography");
        let (input, output) = if is_spatial { TEXT_IN_AND_OUT } else { (ENUM_IN, ENUM_OUT) };
        let hidden = TypeRow { name: "", namespace: 0, kind: b'e', preferred: false, input, output, ..*text };
        builtin::add_system_type(TypeRow { oid: first, array: first + 1, ..hidden });
        builtin::add_system_type(TypeRow { oid: first + 1, array: domain_row.array, ..hidden });
    }
    INSTALLED.write().unwrap_or_else(PoisonError::into_inner).insert(domain_row.oid, base);
    Ok(())
}

/// Adds to `all`, a type list for the rupg library, the extra entries that extension-defined types need, such as their
/// operators. As a side effect, it may replace the types registered with rupg on this thread.
pub(crate) fn add_extension_entries(all: &mut Vec<SessionType>, catalog: &Catalog) {
    if installed_types(catalog).next().is_none() {
        return;
    }
    for (row, base) in catalog.types().filter_map(|row| Some((row, find_by_oid(row.oid)?))) {
        if !base.is_text {
            all.insert(0, as_base_type(row));
        }
        all.extend(comparison_operators(row, base));
    }
    if installed_types(catalog).any(|base| base.modifier.is_some()) {
        all.push(typmodin_function());
    }
    builtin::use_session_types(all.clone());
    for operator_row in all {
        let SessionType::Domain(domain) = operator_row else { continue };
        for (_, stored) in &mut domain.checks {
            // Preparing the constraint should not fail, because CREATE DOMAIN has already tried it (see
            // `check_supported_use`). If it does, store an empty expression, so that evaluating the constraint raises
            // an error.
            *stored = lower_stored_expr(stored, catalog).unwrap_or_default();
        }
    }
}

fn lower_stored_expr(stored: &str, catalog: &Catalog) -> Result<String> {
    let mut expr = node::read(stored)?;
    super::prepare_expression(&mut expr, catalog)?;
    node::write(&expr)
}

/// An extension's type is stored as the domain `row`, but must not look like a domain to the analyser. Returns a second
/// type entry with the same oid, which hides the domain.
///
/// The rupg library has no direct way to declare such an entry. It is therefore declared as the array type of a dummy
/// domain: rupg then copies its `pg_type` row from the template that [`install`] added.
fn as_base_type(row: &Type) -> SessionType {
    let rows = NewDomainRows {
        oid: row.oid + SPARE_OIDS + 2,
        name: format!("{} template", row.name),
        array: row.oid,
        array_name: row.name.clone(),
        namespace: row.namespace,
        base: row.oid + SPARE_OIDS,
        typmod: -1,
        collation: 0,
    };
    SessionType::Domain(SessionDomain { rows, not_null: false, checks: Vec::new() })
}

/// Returns the comparison and pattern-matching operators of an extension-defined type.
///
/// For a text-like type such as `citext`, they have the oids of the `text` operators. The reason is that row
/// comparisons such as `(a, b) < (c, d)` work only with operators of a built-in operator family.
fn comparison_operators(row: &Type, base: &BaseType) -> impl Iterator<Item = SessionType> {
    let like = if base.is_text { oid::TEXT } else { oid::ANYENUM };
    let all = builtin::operators().iter().filter(move |operator| operator.left == like && operator.right == like);
    all.filter(|operator_row| comparison_operator_name(operator_row.code).is_some())
        .zip(row.oid + SPARE_OIDS + 3..)
        .map(|(operator_row, spare)| {
            SessionType::Operator(builtin::SessionOperator {
                oid: if base.is_text { operator_row.oid } else { spare },
                name: operator_row.name.to_owned(),
                namespace: row.namespace,
                kind: operator_row.kind,
                can_merge: operator_row.can_merge,
                can_hash: operator_row.can_hash,
                left: row.oid,
                right: row.oid,
                result: operator_row.result,
                commutator: operator_row.commutator,
                negator: operator_row.negator,
                code: operator_row.code,
            })
        })
}

/// Returns a fake `typmodin` function, so that the analyser accepts the modifier in `vector(3)`. The modifier is parsed
/// like the length in `bit(3)`.
///
/// The function has the oid 0, because that is the `typmodin` that the rupg library looks up for every user-defined
/// type.
fn typmodin_function() -> SessionType {
    SessionType::Function(builtin::SessionFunction {
        oid: 0,
        name: String::new(),
        namespace: 0,
        lang: 0,
        strict: true,
        retset: false,
        volatile: b'i',
        cost: 1.0,
        leakproof: false,
        kind: b'f',
        rettype: oid::INT4,
        argtypes: Vec::new(),
        allargtypes: Vec::new(),
        argmodes: Vec::new(),
        argnames: Vec::new(),
        variadic: 0,
        argdefaults: None,
        nargdefaults: 0,
        src: "bittypmodin".to_owned(),
    })
}

/// Validates a type modifier that the analyser has parsed with [`typmodin_function`]. Fails with 42601 if the type takes
/// no modifier, and with 22023 if the modifier is too large.
pub(crate) fn check_modifier(oid: u32, type_mod: i32) -> Result<()> {
    if type_mod < 0 {
        return Ok(());
    }
    let Some(row) = builtin::type_by_oid(super::element_type(oid).unwrap_or(oid)) else { return Ok(()) };
    match find_by_oid(row.oid).and_then(|base| base.modifier.as_ref()) {
        Some(modifier) => (modifier.check)(type_mod),
        None if row.modin != 0 => Ok(()),
        None => {
            Err(Error::new(SqlState::SYNTAX_ERROR, format!("type modifier is not allowed for type \"{}\"", row.name)))
        }
    }
}

/// Fails with 0A000 if a new range type, partition key or domain check uses an extension-defined type in an unsupported
/// way. In these places, the rupg library would wrongly compare the type's values as plain text.
pub(crate) fn check_supported_use(statement: &Node, catalog: &Catalog) -> Result<()> {
    if installed_types(catalog).next().is_none() {
        return Ok(());
    }
    let refuse = |description: &str, oid: u32| match find_through_arrays(oid) {
        Some((_, base)) => Err(not_yet(&format!("{description} of type {}", base.name))),
        None => Ok(()),
    };
    match statement {
        Node::CreateRangeStmt(_) => catalog.types().try_for_each(|row| match &row.range {
            Some(RangePart::Range(range)) => refuse("a range", range.subtype),
            _ => Ok(()),
        }),
        Node::CreateStmt(_) => catalog.relations().try_for_each(|table| {
            let Some(key) = &table.partition_key else { return Ok(()) };
            let computed = key.exprs.as_deref().map(node::read_list).transpose()?.unwrap_or_default();
            let columns = key.attrs.iter().filter_map(|number| table.column(*number)).map(|column| column.ty);
            columns.chain(computed.iter().map(|expr| expr.ty)).try_for_each(|oid| refuse("a partition key", oid))
        }),
        Node::CreateDomainStmt(_) => {
            let checks = catalog.constraints().filter(|constraint| constraint.domain != 0);
            checks
                .filter_map(|check| check.expr.as_deref())
                .try_for_each(|stored| lower_stored_expr(stored, catalog).map(drop))
        }
        _ => Ok(()),
    }
}

/// Returns what to show in the `pg_type` column `column` for an extension-defined type. The type is stored as a domain,
/// so columns such as `typtype` must be overridden. Returns `None` if the stored value is already right.
pub(crate) fn pg_type_override(oid: u32, column: &str, catalog: &Catalog) -> Option<Value> {
    let base = find_by_oid(oid)?;
    let function = |suffix: &str| {
        let is_it = |name: &str| name.strip_prefix(base.name).is_some_and(|rest| rest.trim_matches('_') == suffix);
        catalog.functions().find(|function| is_it(&function.name)).map(|function| Value::Oid(function.oid))
    };
    match column {
        "typtype" => Some(Value::Char(b'b')),
        "typbasetype" => Some(Value::Oid(0)),
        "typcategory" if !base.is_text => Some(Value::Char(b'U')),
        "typcollation" if !base.is_text => Some(Value::Oid(0)),
        "typinput" => function("in"),
        "typoutput" => function("out"),
        "typreceive" => function("recv"),
        "typsend" => function("send"),
        _ => None,
    }
}

/// Extension types such as `hstore` are presented to the rupg library as enums, which causes misleading errors such as
/// "invalid input value for enum". If `error` is one of those, returns a "not supported" error (0A000) to report
/// instead.
pub(crate) fn translate_error(error: &Error) -> Option<Error> {
    let is_about = |begin: &str| {
        let name = error.message().strip_prefix(begin)?.split([':', ' ']).next()?;
        let all = INSTALLED.read().unwrap_or_else(PoisonError::into_inner);
        all.values().any(|base| base.name == name && !base.is_text).then_some(name)
    };
    let cast =
        is_about("invalid input value for enum ").map(|name| format!("an implicit cast to {name} in this place"));
    let subscript = || is_about("cannot subscript type ").map(|name| format!("a subscript of type {name}"));
    let missing = || crate::extensions::vector::missing_feature(error).map(str::to_owned);
    cast.or_else(subscript).or_else(missing).map(|feature| not_yet(&feature).with_position(error.position()))
}

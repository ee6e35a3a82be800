//! The catalog rows that present an extension-defined type to the analyser.
//!
//! Each such type is stored as a domain over `text`, which gives it a name, an array type and dependencies. For a
//! text-like type such as `citext`, that is all. Any other type gets a second `pg_type` row that hides the domain's.
//! That row declares an enum, so that the analyser allows sorting. It is also in the string category, so that the
//! analyser allows casts, which the `lower` pass checks later.
//!
//! This module relies on details of `rupg-pgcatalog`, whose version is pinned. The scripts in `tests/psql` cover each
//! detail.

use std::sync::PoisonError;

use rupg_analyze::{Expr, node};
use rupg_catalog::{Catalog, RangePart, Type};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, NewDomainRows, SessionDomain, SessionType, TypeRow};
use rupg_sql::nodes::{Node, ObjectType};
use rupg_types::{Value, oid};

use super::{BaseType, INSTALLED, exactly, installed, own_operator, runtime, within};
use crate::{
    extensions::ALL,
    parse::parsed::{not_yet, parse},
};

/// The offset from an extension type's oid to some unused oids reserved for the same object. These are given to the
/// type's operators and to its auxiliary `pg_type` rows.
const SPARE_OIDS: u32 = 900;
/// The oid of `enum_in`, which is declared as the input function of extension types. It is STABLE, not IMMUTABLE, so
/// the rupg library does not constant-fold casts to these types.
const ENUM_IN: u32 = 3506;
/// `pg_proc.oid` of `enum_out`.
const ENUM_OUT: u32 = 3507;

/// If `node` is the `CREATE TYPE name` of a base type, returns the type and the CREATE DOMAIN that the rupg library
/// runs instead.
pub(crate) fn declared(node: &Node) -> Option<(&'static BaseType, Node)> {
    let Node::DefineStmt(define) = node else { return None };
    let [Some(Node::String(name))] = define.defnames.as_slice() else { return None };
    let mut all = ALL.iter().flat_map(|extension| extension.types);
    let is_bare = define.kind == ObjectType::OBJECT_TYPE && define.definition.is_empty();
    let found = all.find(|known| is_bare && known.name == &**name)?;
    Some((found, parse(&format!("CREATE DOMAIN {name} AS pg_catalog.text")).ok()?.pop()?.node))
}

/// Records that the domain just created in `catalog` emulates the extension type `base`. Called after the CREATE DOMAIN
/// that [`declared`] returns has run.
pub(crate) fn install(base: &'static BaseType, catalog: &Catalog) -> Result<()> {
    let object = crate::oids::object_of(catalog.next_oid());
    let made = catalog.types().find(|row| row.name == base.name && crate::oids::object_of(row.oid) == object);
    let (Some(made), Some(text)) = (made, builtin::type_by_oid(oid::TEXT)) else {
        return Err(Error::internal(format!("the type {} was not made", base.name)));
    };
    runtime::register();
    if !base.is_text {
        let (first, input, output) = (made.oid + SPARE_OIDS, ENUM_IN, ENUM_OUT);
        let hidden = TypeRow { name: "", namespace: 0, kind: b'e', preferred: false, input, output, ..*text };
        builtin::add_system_type(TypeRow { oid: first, array: first + 1, ..hidden });
        builtin::add_system_type(TypeRow { oid: first + 1, array: made.array, ..hidden });
    }
    INSTALLED.write().unwrap_or_else(PoisonError::into_inner).insert(made.oid, base);
    Ok(())
}

/// Adds the entries that emulate the catalog's extension-defined types, such as their operators, to the rupg library's
/// list of types `all`. May also replace the types that are registered with rupg on this thread.
pub(crate) fn complete(all: &mut Vec<SessionType>, catalog: &Catalog) {
    if installed(catalog).next().is_none() {
        return;
    }
    for (row, base) in catalog.types().filter_map(|row| Some((row, exactly(row.oid)?))) {
        if !base.is_text {
            all.insert(0, hiding(row));
        }
        all.extend(comparisons(row, base));
    }
    if installed(catalog).any(|base| base.modifier.is_some()) {
        all.push(modifier_input());
    }
    builtin::use_session_types(all.clone());
    for known in all {
        let SessionType::Domain(domain) = known else { continue };
        for (_, stored) in &mut domain.checks {
            // On error, store an empty expression text, which fails when the constraint is evaluated. This should not
            // happen, because `check` rejects such a domain at creation.
            *stored = prepared(stored, catalog).unwrap_or_default();
        }
        // Give the domain that emulates `citext` an always-true constraint. Without one, PL/pgSQL would constant-fold
        // comparisons of its values before FlareDB can make them case-insensitive.
        if exactly(domain.rows.oid).is_some_and(|base| base.is_text) {
            let always = node::write(&Expr::constant(Value::Bool(true), oid::BOOL, -1, None));
            domain.checks.push((String::new(), always.unwrap_or_default()));
        }
    }
}

fn prepared(stored: &str, catalog: &Catalog) -> Result<String> {
    let mut expr = node::read(stored)?;
    super::prepare(&mut expr, catalog)?;
    node::write(&expr)
}

/// Returns a type entry with the oid of `row`, the domain that emulates an extension's type, so that the analyser does
/// not see the domain.
///
/// The rupg library has no kind of entry for this purpose. So it is declared as the array type of a dummy domain, which
/// makes rupg copy its `pg_type` row from the template that [`install`] added.
fn hiding(row: &Type) -> SessionType {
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

/// Returns the comparison and pattern-matching operators of an extension-defined type. A text-like type such as
/// `citext` reuses the oids of the `text` operators, because row comparisons need a built-in operator family.
fn comparisons(row: &Type, base: &BaseType) -> impl Iterator<Item = SessionType> {
    let like = if base.is_text { oid::TEXT } else { oid::ANYENUM };
    let all = builtin::operators().iter().filter(move |known| known.left == like && known.right == like);
    all.filter(|known| own_operator(known.code).is_some()).zip(row.oid + SPARE_OIDS + 3..).map(|(known, spare)| {
        SessionType::Operator(builtin::SessionOperator {
            oid: if base.is_text { known.oid } else { spare },
            name: known.name.to_owned(),
            namespace: row.namespace,
            kind: known.kind,
            can_merge: known.can_merge,
            can_hash: known.can_hash,
            left: row.oid,
            right: row.oid,
            result: known.result,
            commutator: known.commutator,
            negator: known.negator,
            code: known.code,
        })
    })
}

/// Returns a fake `typmodin` function, so that the analyser accepts a type modifier such as that of `vector(3)`. It
/// parses the modifier like that of `bit(n)`. Its oid is 0, because the rupg library records 0 as the `typmodin` of
/// every user-defined type.
fn modifier_input() -> SessionType {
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

/// Validates a type modifier that the analyser has parsed with [`modifier_input`]. Fails with 42601 if the type takes
/// no modifier, and with 22023 if the modifier is too large.
pub(crate) fn check_modifier(oid: u32, type_mod: i32) -> Result<()> {
    if type_mod < 0 {
        return Ok(());
    }
    let Some(row) = builtin::type_by_oid(super::element(oid).unwrap_or(oid)) else { return Ok(()) };
    match exactly(row.oid).and_then(|base| base.modifier.as_ref()) {
        Some(modifier) => (modifier.check)(type_mod),
        None if row.modin != 0 => Ok(()),
        None => {
            Err(Error::new(SqlState::SYNTAX_ERROR, format!("type modifier is not allowed for type \"{}\"", row.name)))
        }
    }
}

/// Fails with 0A000 if a new range type, partition key or domain check uses an extension-defined type in an unsupported
/// way. The rupg library would compare the values as plain text there, instead of by their sort keys.
pub(crate) fn check(statement: &Node, catalog: &Catalog) -> Result<()> {
    if installed(catalog).next().is_none() {
        return Ok(());
    }
    let refuse = |what: &str, oid: u32| match within(oid) {
        Some((_, base)) => Err(not_yet(&format!("{what} of type {}", base.name))),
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
            checks.filter_map(|check| check.expr.as_deref()).try_for_each(|stored| prepared(stored, catalog).map(drop))
        }
        _ => Ok(()),
    }
}

/// Returns the value that `pg_type` shows in `column` for an extension-defined type, or `None` if the value of the
/// domain that emulates the type is correct.
pub(crate) fn shown(oid: u32, column: &str, catalog: &Catalog) -> Option<Value> {
    let base = exactly(oid)?;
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

/// If `error` arises only because the rupg library sees an extension-defined type as an enum, returns a 0A000 error to
/// report instead.
pub(crate) fn refusal(error: &Error) -> Option<Error> {
    let is_about = |begin: &str| {
        let name = error.message().strip_prefix(begin)?.split([':', ' ']).next()?;
        let all = INSTALLED.read().unwrap_or_else(PoisonError::into_inner);
        all.values().any(|base| base.name == name && !base.is_text).then_some(name)
    };
    let cast =
        is_about("invalid input value for enum ").map(|name| format!("an implicit cast to {name} in this place"));
    let subscript = || is_about("cannot subscript type ").map(|name| format!("a subscript of type {name}"));
    cast.or_else(subscript).map(|what| not_yet(&what).with_position(error.position()))
}

//! CREATE CAST. A cast has neither a schema nor a name.

use pg::{
    Address, ObjectKind, Result,
    ast::{self, CreateCastStmt, List, ObjectType},
    catalog::*,
    oid,
    oids::is_user_defined,
};

use super::{
    address::type_names,
    definer::Definer,
    function,
    options::{duplicate, invalid_object, not_yet, undefined, wrong_type},
    writer::{Writer, require_row},
};
use crate::syntax::required;

fn described(definer: &Definer<'_>, source: u32, target: u32) -> String {
    format!("cast from type {} to type {}", definer.analyzer.type_text(source), definer.analyzer.type_text(target))
}

/// Resolves `(source AS target)` to the oid of a cast.
pub(super) fn find(definer: &mut Definer<'_>, names: &List) -> Result<u32> {
    let types = type_names(names).map(|name| definer.type_oid(name)).collect::<Result<Vec<_>>>()?;
    let source = *required(types.first())?;
    let target = *required(types.get(1))?;
    let cast = definer.catalog().cast(source, target);
    Ok(cast.ok_or_else(|| undefined(format!("{} does not exist", described(definer, source, target))))?.oid)
}

pub(super) fn create(definer: &mut Definer<'_>, create: &CreateCastStmt) -> Result<Definition> {
    let source = definer.type_oid(required(create.sourcetype.as_deref())?)?;
    let target = definer.type_oid(required(create.targettype.as_deref())?)?;
    let context = match create.context {
        ast::CoercionContext::COERCION_IMPLICIT => CoercionContext::Implicit,
        ast::CoercionContext::COERCION_ASSIGNMENT => CoercionContext::Assignment,
        _ => CoercionContext::Explicit,
    };
    let method = match &create.func {
        Some(name) => CastMethod::Function(function::find(definer, ObjectType::OBJECT_FUNCTION, name)?.oid),
        None if create.inout => CastMethod::InOut,
        None => CastMethod::Binary,
    };

    let cast = Cast { oid: definer.id, source, target, context, method };
    if !definer.is_loading() {
        check(definer, &cast)?;
    }

    let mut definition = Definition::new(definer.id);
    definition.push(cast);
    Ok(definition)
}

fn check(definer: &mut Definer<'_>, cast: &Cast) -> Result<()> {
    let catalog = definer.catalog();
    let source = require_row(catalog.type_of(cast.source))?;
    let target = require_row(catalog.type_of(cast.target))?;
    let side =
        |kind: u8| [("source", &source), ("target", &target)].into_iter().find(|(_, row)| row.kind_code() == kind);
    if let Some((side, row)) = side(b'p') {
        return Err(wrong_type(format!("{side} data type {} is a pseudo-type", definer.analyzer.type_text(row.oid))));
    }
    if let Some((side, _)) = side(b'd') {
        definer.notice(wrong_type(format!("cast will be ignored because the {side} data type is a domain")));
    }

    let exists = catalog.cast(cast.source, cast.target).is_some();
    let mut takes_modifier = false;
    match cast.method {
        CastMethod::Function(oid) => {
            let function = require_row(catalog.function(oid))?;
            check_function(definer, cast, &function)?;
            takes_modifier = function.input_types.len() > 1;
        }
        CastMethod::Binary if !exists => check_binary(&source, &target)?,
        _ => {}
    }

    if cast.source == cast.target && !takes_modifier {
        return Err(invalid_object("source data type and target data type are the same"));
    }
    if exists {
        return Err(duplicate(format!("{} already exists", described(definer, cast.source, cast.target))));
    }
    if takes_modifier {
        return Err(not_yet("a cast function that takes a type modifier"));
    }

    // PostgreSQL also calls such a cast from `to_json` and the other functions that build JSON.
    let is_scalar = is_user_defined(cast.source) && !source.is_row() && source.domain().is_none();
    if matches!(cast.method, CastMethod::Function(_)) && cast.target == oid::JSON && is_scalar {
        return Err(not_yet("a cast function from a user-defined scalar type to json"));
    }
    Ok(())
}

fn check_function(definer: &Definer<'_>, cast: &Cast, function: &Function) -> Result<()> {
    let fits = |from: u32, to: u32| from == to || definer.analyzer.is_binary_coercible(from, to);
    let message = match function.input_types[..] {
        [] | [_, _, _, _, ..] => "cast function must take one to three arguments",
        [first, ..] if !fits(cast.source, first) => {
            "argument of cast function must match or be binary-coercible from source data type"
        }
        [_, second, ..] if second != oid::INT4 => "second argument of cast function must be type integer",
        [_, _, third] if third != oid::BOOL => "third argument of cast function must be type boolean",
        _ if !fits(function.result, cast.target) => {
            "return data type of cast function must match or be binary-coercible to target data type"
        }
        _ if function.kind != FunctionKind::Function => "cast function must be a normal function",
        _ if function.returns_set => "cast function must not return a set",
        _ => return Ok(()),
    };
    Err(invalid_object(message))
}

/// Validates a cast WITHOUT FUNCTION. Fails with 0A000 unless the values of both types are held as their text.
fn check_binary(source: &Type, target: &Type) -> Result<()> {
    let both = [source, target];
    let [one, other] = both.map(|row| (row.layout.length, row.layout.by_value, row.layout.align));
    let has_kind = |kinds: &[u8]| both.iter().any(|row| kinds.contains(&row.kind_code()));
    Err(match () {
        _ if both.iter().all(|row| matches!(row.oid, oid::TEXT | oid::VARCHAR | oid::JSON | oid::XML)) => return Ok(()),
        _ if both.iter().any(|row| row.kind_code() == b'b' && !row.is_array() && is_user_defined(row.oid)) => {
            not_yet("a cast WITHOUT FUNCTION for a type of an extension")
        }
        _ if one != other => invalid_object("source and target data types are not physically compatible"),
        _ if has_kind(b"c") => invalid_object("composite data types are not binary-compatible"),
        _ if both.iter().any(|row| row.is_array()) => invalid_object("array data types are not binary-compatible"),
        _ if has_kind(b"rm") => invalid_object("range data types are not binary-compatible"),
        _ if has_kind(b"e") => invalid_object("enum data types are not binary-compatible"),
        _ if has_kind(b"d") => invalid_object("domain data types must not be marked binary-compatible"),
        _ => not_yet("a cast WITHOUT FUNCTION between types other than text, varchar, json and xml"),
    })
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let cast = require_row(definition.first::<Cast>())?;
    let address = Address::new(PG_CAST, cast.oid);
    let types = [cast.source, cast.target];
    writer.stored.object.kind = ObjectKind::Cast;
    writer.uses(address, PG_TYPE, types);

    let method = match cast.method {
        CastMethod::Binary => "WITHOUT FUNCTION".to_owned(),
        CastMethod::InOut => "WITH INOUT".to_owned(),
        CastMethod::Function(oid) => {
            let rows = Vec::from_iter(types.into_iter().filter_map(|oid| writer.new.type_of(oid)));
            if rows.iter().all(|row| row.domain().is_none()) && rows.iter().any(|row| row.category == b'S') {
                writer.stored.object.others.push(crate::ddl::object::REPLACES_CONVERSION.to_owned());
            }
            writer.uses(address, PG_PROC, [oid]);
            format!("WITH FUNCTION {}", writer.function_signature(oid)?)
        }
    };

    let context = match cast.context {
        CoercionContext::Implicit => " AS IMPLICIT",
        CoercionContext::Assignment => " AS ASSIGNMENT",
        CoercionContext::Explicit => "",
    };
    writer.push(format!(
        "CREATE CAST ({} AS {}) {method}{context}",
        writer.type_name(cast.source)?,
        writer.type_name(cast.target)?
    ));
    Ok(())
}

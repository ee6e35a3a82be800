//! The operators and casts that come with the base types of extensions, whose scripts create only the functions.
//!
//! Values of these types are compared by sort keys of type `text`. So an operator has the function of the operator of
//! `text` with its name, and a cast goes through the text form. Lowering puts the keys and the real casts in. The system
//! tables list the extension's own functions instead.

use std::sync::{Arc, LazyLock};

use rupg_types::oid;

use super::{
    builtin,
    lookup::Catalog,
    parts::{Part, PartOids},
    row::*,
};
use crate::oids::{self, FIRST_HELPER, PG_CATALOG};

/// The comparison operators, each with the end of the name of its function. `hstore` has only the first two.
const COMPARISONS: [(&str, &str); 6] =
    [("=", "eq"), ("<>", "ne"), ("<", "lt"), ("<=", "le"), (">", "gt"), (">=", "ge")];
/// The operators of `citext` for prefix searches, each with its function.
const PATTERN_COMPARISONS: [(&str, &str); 4] = [
    ("~<~", "citext_pattern_lt"),
    ("~<=~", "citext_pattern_le"),
    ("~>~", "citext_pattern_gt"),
    ("~>=~", "citext_pattern_ge"),
];
/// The operators that match a `citext` with a `citext` or a `text`, each with its function.
const MATCHES: [(&str, &str); 8] = [
    ("~", "texticregexeq"),
    ("~*", "texticregexeq"),
    ("!~", "texticregexne"),
    ("!~*", "texticregexne"),
    ("~~", "texticlike"),
    ("~~*", "texticlike"),
    ("!~~", "texticnlike"),
    ("!~~*", "texticnlike"),
];
/// The source type, the target type, `castcontext` and the function of each cast. A binary cast has no function.
const CASTS: [(&str, &str, u8, &str); 52] = [
    ("citext", "text", b'i', ""),
    ("citext", "varchar", b'i', ""),
    ("citext", "bpchar", b'a', ""),
    ("text", "citext", b'a', ""),
    ("varchar", "citext", b'a', ""),
    ("bpchar", "citext", b'a', "citext"),
    ("bool", "citext", b'a', "citext"),
    ("inet", "citext", b'a', "citext"),
    ("_text", "hstore", b'e', "hstore"),
    ("hstore", "json", b'e', "hstore_to_json"),
    ("hstore", "jsonb", b'e', "hstore_to_jsonb"),
    ("vector", "vector", b'i', "vector"),
    ("vector", "_float4", b'i', "vector_to_float4"),
    ("vector", "halfvec", b'i', "vector_to_halfvec"),
    ("_int4", "vector", b'a', "array_to_vector"),
    ("_float4", "vector", b'a', "array_to_vector"),
    ("_float8", "vector", b'a', "array_to_vector"),
    ("_numeric", "vector", b'a', "array_to_vector"),
    ("halfvec", "halfvec", b'i', "halfvec"),
    ("halfvec", "_float4", b'a', "halfvec_to_float4"),
    ("halfvec", "vector", b'a', "halfvec_to_vector"),
    ("_int4", "halfvec", b'a', "array_to_halfvec"),
    ("_float4", "halfvec", b'a', "array_to_halfvec"),
    ("_float8", "halfvec", b'a', "array_to_halfvec"),
    ("_numeric", "halfvec", b'a', "array_to_halfvec"),
    ("sparsevec", "sparsevec", b'i', "sparsevec"),
    ("sparsevec", "vector", b'a', "sparsevec_to_vector"),
    ("sparsevec", "halfvec", b'a', "sparsevec_to_halfvec"),
    ("vector", "sparsevec", b'i', "vector_to_sparsevec"),
    ("halfvec", "sparsevec", b'i', "halfvec_to_sparsevec"),
    ("_int4", "sparsevec", b'a', "array_to_sparsevec"),
    ("_float4", "sparsevec", b'a', "array_to_sparsevec"),
    ("_float8", "sparsevec", b'a', "array_to_sparsevec"),
    ("_numeric", "sparsevec", b'a', "array_to_sparsevec"),
    ("geometry", "geography", b'i', "geography"),
    ("geography", "geometry", b'e', "geometry"),
    ("geometry", "box2d", b'i', "box2d"),
    ("geometry", "box3d", b'i', "box3d"),
    ("box2d", "geometry", b'i', "geometry"),
    ("box3d", "geometry", b'i', "geometry"),
    ("box2d", "box3d", b'i', "box3d"),
    ("box3d", "box2d", b'i', "box2d"),
    ("text", "geometry", b'i', "geometry"),
    ("bytea", "geometry", b'i', "geometry"),
    ("bytea", "geography", b'i', "geography"),
    ("geometry", "bytea", b'i', "bytea"),
    ("geography", "bytea", b'i', "bytea"),
    ("geometry", "json", b'e', "json"),
    ("geometry", "jsonb", b'e', "jsonb"),
    ("geometry", "text", b'i', "text"),
    ("geometry", "point", b'e', "point"),
    ("point", "geometry", b'e', "geometry"),
];

/// The symbols of the functions that lowering calls. The first four are strict.
pub(crate) const HELPERS: [&str; 8] =
    ["sort_key", "type_cast", "type_json", "fold_wide", "type_nullif", "type_greatest", "type_least", "type_replace"];

/// Looks up one of the functions that lowering calls.
pub(super) fn helper_function(function: u32) -> Option<Arc<Function>> {
    static ROWS: LazyLock<Vec<Arc<Function>>> = LazyLock::new(|| {
        let row = |(at, symbol): (u32, &str)| Function {
            oid: FIRST_HELPER + at,
            name: symbol.to_owned(),
            source: symbol.to_owned(),
            language: oids::C,
            is_strict: at < 4,
            volatility: Volatility::Immutable,
            options: FunctionOptions { cost: 1.0, ..FunctionOptions::default() },
            ..Function::default()
        };
        (0..).zip(HELPERS).map(row).map(Arc::new).collect()
    });
    ROWS.get(function.checked_sub(FIRST_HELPER)? as usize).cloned()
}

/// Returns true for a base type of an extension, but not for its array.
pub fn is_base_type(row: &Type) -> bool {
    matches!(row.kind, TypeKind::Base) && row.element == 0 && oids::is_user_defined(row.oid)
}

/// Returns the symbol, the name of the listed function and the right type of each operator of a base type.
fn signatures(row: &Type) -> Vec<(&'static str, String, u32)> {
    let count = match row.name.as_str() {
        "lquery" | "ltxtquery" | "box2d" | "box3d" | "spheroid" => 0,
        "hstore" => 2,
        _ => COMPARISONS.len(),
    };

    let mut signatures =
        Vec::from_iter(COMPARISONS[..count].iter().map(|(name, end)| (*name, format!("{}_{end}", row.name), row.oid)));
    if row.category == b'S' {
        for (names, right) in [(&PATTERN_COMPARISONS[..], row.oid), (&MATCHES[..], row.oid), (&MATCHES[..], oid::TEXT)]
        {
            signatures.extend(names.iter().map(|(name, function)| (*name, (*function).to_owned(), right)));
        }
    }
    signatures
}

fn text_operator(name: &str) -> Option<Arc<Operator>> {
    builtin::operator_for(PG_CATALOG, name, oid::TEXT, oid::TEXT)
}

/// Returns the operators of a base type. They are in its schema.
pub(crate) fn operators(row: &Type, parts: &PartOids) -> Vec<Operator> {
    let oid_for = |name: &str, right| parts.get_or_provisional(&Part::Operator(name.to_owned(), [row.oid, right], 0));
    let all = signatures(row).into_iter().map(|signature| (oid_for(signature.0, signature.2), signature));
    let all = Vec::from_iter(all.filter_map(|(oid, (name, _, right))| Some((oid, text_operator(name)?, right))));

    let operator = |(oid, like, right): &(u32, Arc<Operator>, u32)| {
        let partner = |partner_oid: u32| {
            all.iter().find(|other| (other.1.oid, other.2) == (partner_oid, *right)).map_or(0, |other| other.0)
        };
        let commutator = partner(like.commutator);
        let negator = partner(like.negator);

        Operator {
            oid: *oid,
            namespace: row.namespace,
            left: row.oid,
            right: *right,
            commutator,
            negator,
            ..Operator::clone(like)
        }
    };
    all.iter().map(operator).collect()
}

/// Returns the base type that an operator comes with, and the operator's position among that type's.
fn owner(catalog: &(impl Catalog + ?Sized), operator: u32) -> Option<(Arc<Type>, usize)> {
    if !oids::is_user_defined(operator) {
        return None;
    }
    let row = catalog.type_of(catalog.owner_of(operator)?).filter(|row| is_base_type(row))?;
    let position = catalog.definition(row.oid)?.all::<Operator>().position(|other| other.oid == operator)?;
    Some((row, position))
}

/// Returns the memberships of a base type's operator, which are those of the operator of `text` with its name.
pub(super) fn memberships(catalog: &(impl Catalog + ?Sized), operator: u32) -> Vec<FamilyOperator> {
    let like = owner(catalog, operator).and_then(|_| text_operator(&catalog.operator(operator)?.name));
    like.iter().flat_map(|like| builtin::memberships(like.oid)).map(|row| FamilyOperator { operator, ..*row }).collect()
}

/// Returns the function that `pg_operator` lists for an operator. That is the extension's own, if it has one.
pub fn listed_function(catalog: &dyn Catalog, operator: &Operator) -> u32 {
    let extension_function = owner(catalog, operator.oid).and_then(|(row, position)| {
        let candidates = catalog.functions_named(row.namespace, &signatures(&row).get(position)?.1);
        Some(candidates.iter().find(|function| function.input_types == [operator.left, operator.right])?.oid)
    });
    extension_function.unwrap_or(operator.function)
}

/// Returns the support functions that `pg_type` lists for a base type.
pub fn listed_type_functions(catalog: &dyn Catalog, row: &Type) -> TypeFunctions {
    let find = |suffix: &str, fallback: u32| {
        let names = [format!("{}_{suffix}", row.name), format!("{}{suffix}", row.name)];
        names
            .iter()
            .find_map(|name| catalog.functions_named(row.namespace, name).pop())
            .map_or(fallback, |function| function.oid)
    };
    let TypeFunctions { input, output, receive, send, .. } = row.functions;
    let input = find("in", input);
    let output = find("out", output);
    let receive = find("recv", receive);
    let send = find("send", send);
    TypeFunctions { input, output, receive, send, ..row.functions }
}

/// Returns the casts from and to the base type with this name, each with the part that it is.
fn casts_of(name: &str) -> impl Iterator<Item = (Part, &'static (&'static str, &'static str, u8, &'static str))> {
    (0..).map(Part::Cast).zip(CASTS.iter().filter(move |(from, to, ..)| *from == name || *to == name))
}

/// Returns the oids of the casts of a base type: those in `stored`, or else provisional ones.
pub(crate) fn cast_oids(name: &str, stored: &PartOids) -> PartOids {
    casts_of(name).map(|(part, _)| (part.clone(), stored.get_or_provisional(&part))).collect()
}

/// Returns the cast between two types of which one is a base type of an extension, the name of its function, and the
/// oid of the type that it comes with.
fn named_cast(catalog: &(impl Catalog + ?Sized), source: &Type, target: &Type) -> Option<(Cast, &'static str, u32)> {
    let is_eligible = |row: &Type| is_base_type(row) || row.namespace == PG_CATALOG && !oids::is_user_defined(row.oid);
    let owner = [source, target]
        .into_iter()
        .find(|row| is_base_type(row))
        .filter(|_| is_eligible(source) && is_eligible(target))?;

    let (part, (.., context, function)) =
        casts_of(&owner.name).find(|(_, cast)| (cast.0, cast.1) == (&source.name, &target.name))?;
    let oid = catalog.definition(owner.oid)?.parts.get(&part)?;

    let context = match context {
        b'i' => CoercionContext::Implicit,
        b'a' => CoercionContext::Assignment,
        _ => CoercionContext::Explicit,
    };
    let method = if function.is_empty() { CastMethod::Binary } else { CastMethod::InOut };
    Some((Cast { oid, source: source.oid, target: target.oid, context, method }, function, owner.oid))
}

/// Looks up the cast between two different types of which one is a base type of an extension.
pub(super) fn cast(catalog: &(impl Catalog + ?Sized), source: u32, target: u32) -> Option<Cast> {
    if source == target || !(oids::is_user_defined(source) || oids::is_user_defined(target)) {
        return None;
    }
    named_cast(catalog, &*catalog.type_of(source)?, &*catalog.type_of(target)?).map(|(cast, ..)| cast)
}

/// Returns the casts that `pg_cast` lists with a base type: those from it, and those from built-in types to it.
pub fn listed_casts(catalog: &dyn Catalog, row: &Type) -> Vec<Cast> {
    let listed = |(from, to, ..): &(&str, &str, u8, &str)| {
        let find =
            |name: &str| builtin::type_named(PG_CATALOG, name).or_else(|| catalog.type_named(row.namespace, name));
        let source = find(from)?;
        let target = find(to)?;

        let (cast, name, _) = named_cast(catalog, &source, &target).filter(|(.., owner)| *owner == row.oid)?;
        let takes_source = |function: &Arc<Function>| {
            function.input_types.first() == Some(&source.oid) && function.input_types.len() != 2
        };

        let function = catalog.functions_named(row.namespace, name).into_iter().find(takes_source);
        Some(Cast { method: function.map_or(cast.method, |function| CastMethod::Function(function.oid)), ..cast })
    };
    CASTS.iter().filter(|(from, to, ..)| *from == row.name || *to == row.name).filter_map(listed).collect()
}

//! The comparisons and casts of extension-defined types, as the system tables list them. They come with their types, so
//! the scripts create only their functions.

use rupg_catalog::{Catalog, Type};
use rupg_pgcatalog::builtin;
use rupg_types::oid;

use super::find_by_oid;
use crate::oids::PG_CATALOG;

/// The offset from a type's oid to that of its first listed operator.
const FIRST_OPERATOR: u32 = 930;
/// The offset from a type's oid to that of its first cast.
const FIRST_CAST: u32 = 970;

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
const CASTS: [(&str, &str, u8, &str); 34] = [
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
];

/// An operator of an extension's type.
#[derive(Clone, Debug)]
pub struct TypeOperator {
    /// The operator's oid, which is in the range of its left operand's type.
    pub oid: u32,
    /// The oid of the operator of `text` with the same name, whose other properties it shares.
    pub like: u32,
    /// The oid of its schema.
    pub namespace: u32,
    /// The types of its operands.
    pub operands: [u32; 2],
    /// The oid of its function.
    pub function: u32,
    /// The oids of its commutator and its negator; 0 for none.
    pub partners: [u32; 2],
}

/// A cast from or to an extension's type.
#[derive(Clone, Debug)]
pub struct TypeCast {
    /// `oid`, `castsource`, `casttarget` and `castfunc` of `pg_cast`. The oid is in the range of the extension's type.
    pub oids: [u32; 4],
    /// `castcontext` and `castmethod`.
    pub letters: [u8; 2],
}

/// Returns whether a function with this name may implement an operator or a cast of an extension's type.
pub fn is_member_function(name: &str) -> bool {
    let ending = name.rsplit('_').next();
    COMPARISONS.iter().any(|(_, candidate)| Some(*candidate) == ending)
        || MATCHES.iter().any(|(_, candidate)| *candidate == name)
        || CASTS.iter().any(|(.., candidate)| *candidate == name)
}

fn installed_types(catalog: &Catalog) -> impl Iterator<Item = &Type> {
    catalog.types().filter(|row| find_by_oid(row.oid).is_some())
}

fn find_function(catalog: &Catalog, name: &str, leading: &[u32]) -> Option<u32> {
    catalog
        .functions()
        .find(|function| function.name == name && function.argtypes.starts_with(leading))
        .map(|function| function.oid)
}

/// Returns the operators of the extension-defined types in `catalog`. An extension from release 0.1.0 lacks their
/// functions, so those of `text` stand in.
pub(crate) fn operators(catalog: &Catalog) -> Vec<TypeOperator> {
    let mut all = Vec::new();
    for installed_type in installed_types(catalog) {
        let count = match installed_type.name.as_str() {
            "lquery" | "ltxtquery" => 0,
            "hstore" => 2,
            _ => COMPARISONS.len(),
        };
        let compared = COMPARISONS[..count]
            .iter()
            .map(|(name, end)| (*name, format!("{}_{end}", installed_type.name), installed_type.oid));
        let mut operators = Vec::from_iter(compared);
        if installed_type.name == "citext" {
            for (names, right) in [
                (&PATTERN_COMPARISONS[..], installed_type.oid),
                (&MATCHES[..], installed_type.oid),
                (&MATCHES[..], oid::TEXT),
            ] {
                operators.extend(names.iter().map(|(name, function)| (*name, (*function).to_owned(), right)));
            }
        }
        let operators = Vec::from_iter((installed_type.oid + FIRST_OPERATOR..).zip(operators).filter_map(
            |(oid, (name, function, right))| {
                let like =
                    builtin::operators_named(name).find(|row| (row.left, row.right) == (oid::TEXT, oid::TEXT))?;
                Some((oid, like, function, right))
            },
        ));
        all.extend(operators.iter().map(|(oid, like, name, right)| {
            let partner =
                |partner_oid: u32| operators.iter().find(|other| (other.1.oid, other.3) == (partner_oid, *right));
            TypeOperator {
                oid: *oid,
                like: like.oid,
                namespace: installed_type.namespace,
                operands: [installed_type.oid, *right],
                function: find_function(catalog, name, &[installed_type.oid, *right]).unwrap_or(like.code),
                partners: [like.commutator, like.negator]
                    .map(|partner_oid| partner(partner_oid).map_or(0, |other| other.0)),
            }
        }));
    }
    all
}

/// Returns the casts of the extension-defined types in `catalog`. One whose function an extension from release 0.1.0
/// lacks is listed as a conversion through text.
pub(crate) fn casts(catalog: &Catalog) -> Vec<TypeCast> {
    let function_oid = |name: &str| installed_types(catalog).find(|row| row.name == name).map(|row| row.oid);
    let any = |name: &str| function_oid(name).or_else(|| builtin::type_by_name(PG_CATALOG, name).map(|row| row.oid));
    let mut next_oids = std::collections::BTreeMap::<u32, u32>::new();
    let cast = |(source, target, context, name): (&str, &str, u8, &str)| {
        let (owner, source, target) =
            (function_oid(source).or_else(|| function_oid(target))?, any(source)?, any(target)?);
        let oid = *next_oids.entry(owner).and_modify(|oid| *oid += 1).or_insert(owner + FIRST_CAST);
        let mut candidates =
            catalog.functions().filter(|function| function.name == name && function.argtypes.first() == Some(&source));
        let found = candidates.find(|candidate| candidate.argtypes.len() != 2).map(|candidate| candidate.oid);
        let method = if name.is_empty() { b'b' } else { found.map_or(b'i', |_| b'f') };
        Some(TypeCast { oids: [oid, source, target, found.unwrap_or(0)], letters: [context, method] })
    };
    CASTS.into_iter().filter_map(cast).collect()
}

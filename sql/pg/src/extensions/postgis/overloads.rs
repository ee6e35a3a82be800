//! The implicit casts to `geometry` and `geography` in calls.
//!
//! The rupg library's analyser takes no further casts. So it also gets each function with the type `"any"` in place of
//! these types, under the same oid, and each operator for the other operand types. It prefers the real signature if
//! that fits. `base_type::lower` then casts the arguments, or fails if PostGIS has no such cast.

use std::collections::BTreeMap;

use rupg_catalog::Catalog;
use rupg_pgcatalog::builtin::{SessionFunction, SessionOperator, SessionType};
use rupg_types::oid;

use crate::extensions::base_type;

/// The offset from an operator's oid to those of its other forms. They stay within the range of the operator's object.
const FIRST_OPERATOR_FORM: u32 = 500;

/// Adds the other forms of the extension's functions and operators to `all`, a type list for the rupg library.
pub(crate) fn add_forms(all: &mut Vec<SessionType>, catalog: &Catalog) {
    let find = |name: &str| {
        let mut types = catalog.types().map(|row| row.oid);
        types.find(|type_oid| base_type::find_by_oid(*type_oid).is_some_and(|base| base.name == name))
    };
    let (geometry, geography) = (find("geometry"), find("geography"));
    if geometry.is_none() && geography.is_none() {
        return;
    }
    let boxes = [find("box2d"), find("box3d")];
    let is_native = |code: u32| catalog.function(code).is_some_and(|function| function.lang == crate::oids::C);
    let mut forms = function_forms(all, [geometry, geography]);
    for entry in all.iter() {
        let SessionType::Operator(operator) = entry else { continue };
        let others = match Some(operator.left) {
            _ if operator.left != operator.right || !is_native(operator.code) => continue,
            own if own == geometry => boxes,
            own if own == geography => [geometry, None],
            _ => continue,
        };
        for (number, other) in (0..).step_by(2).zip(others) {
            let Some(other) = other else { continue };
            let first = operator.oid + FIRST_OPERATOR_FORM + number;
            for (oid, left, right) in [(first, other, operator.right), (first + 1, operator.left, other)] {
                let form = SessionOperator { oid, left, right, commutator: 0, negator: 0, ..operator.clone() };
                forms.push(SessionType::Operator(form));
            }
        }
    }
    all.extend(forms);
}

/// Returns the other forms of the functions in `all`. `types` has the oids of `geometry` and `geography`.
fn function_forms(all: &[SessionType], types: [Option<u32>; 2]) -> Vec<SessionType> {
    // Each function comes with the place in `types` of the type that it takes, and with that type.
    let mut functions = Vec::<(&SessionFunction, usize, u32)>::new();
    for entry in all {
        if let SessionType::Function(function) = entry
            && function.kind == b'f'
            && !function.src.is_empty()
            && !function.src.starts_with("type_")
            && let Some(place) = types.iter().position(|own| own.is_some_and(|own| function.argtypes.contains(&own)))
        {
            functions.push((function, place, types[place].unwrap_or_default()));
        }
    }
    let mut arities = BTreeMap::<&str, [usize; 2]>::new();
    for (function, place, _) in &functions {
        let arity = &mut arities.entry(function.name.as_str()).or_default()[*place];
        *arity = function.argtypes.len().max(*arity);
    }
    let mut forms = Vec::new();
    for (function, place, own) in functions {
        let [of_geometry, of_geography] = arities[function.name.as_str()];
        let form = |new: u32, kept: Option<usize>| {
            let choose = |(at, old): (usize, &u32)| if *old == own && Some(at) != kept { new } else { *old };
            SessionFunction { argtypes: function.argtypes.iter().enumerate().map(choose).collect(), ..function.clone() }
        };
        if place == 0 || of_geometry == 0 {
            forms.push(form(oid::ANY, None));
            // As in PostGIS, a form for `text` makes untyped literals geometries.
            forms.extend((place == 0 && of_geography > 0).then(|| form(oid::TEXT, None)));
            continue;
        }
        // One geography among the arguments selects the function of geographies, and so does an argument that only
        // that function has.
        let places = Vec::from_iter((0..function.argtypes.len()).filter(|at| function.argtypes[*at] == own));
        if places.len() > 1 {
            forms.extend(places.into_iter().map(|kept| form(oid::ANY, Some(kept))));
        }
        if function.argtypes.len() > of_geometry {
            forms.push(SessionFunction { argdefaults: None, nargdefaults: 0, ..form(oid::ANY, None) });
        }
    }
    forms.into_iter().map(SessionType::Function).collect()
}

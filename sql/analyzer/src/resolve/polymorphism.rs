//! Polymorphic types (manual, 36.2.5): what they stand for in one call.
//!
//! There are two independent families. Within `anyelement` and its relatives the types must be equal; within
//! `anycompatible` and its relatives they are cast to a common type.

use pg::{
    Error, Result, SqlState,
    oid::{
        ANYARRAY, ANYCOMPATIBLE, ANYCOMPATIBLEARRAY, ANYCOMPATIBLEMULTIRANGE, ANYCOMPATIBLENONARRAY,
        ANYCOMPATIBLERANGE, ANYELEMENT, ANYENUM, ANYMULTIRANGE, ANYNONARRAY, ANYRANGE, TEXT, UNKNOWN,
    },
    pg_bail, pg_error,
};

use crate::analyzer::Analyzer;

/// The two families of polymorphic types, each in the order of [`Shape`].
const FAMILIES: [[u32; 4]; 2] = [
    [ANYELEMENT, ANYARRAY, ANYRANGE, ANYMULTIRANGE],
    [ANYCOMPATIBLE, ANYCOMPATIBLEARRAY, ANYCOMPATIBLERANGE, ANYCOMPATIBLEMULTIRANGE],
];

/// How a polymorphic type is built from the element type of its family.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Element,
    Array,
    Range,
    Multirange,
}

/// Returns the position of a polymorphic type's family in [`FAMILIES`], and its shape.
fn classify(ty: u32) -> Option<(usize, Shape)> {
    Some(match ty {
        ANYELEMENT | ANYNONARRAY | ANYENUM => (0, Shape::Element),
        ANYARRAY => (0, Shape::Array),
        ANYRANGE => (0, Shape::Range),
        ANYMULTIRANGE => (0, Shape::Multirange),
        ANYCOMPATIBLE | ANYCOMPATIBLENONARRAY => (1, Shape::Element),
        ANYCOMPATIBLEARRAY => (1, Shape::Array),
        ANYCOMPATIBLERANGE => (1, Shape::Range),
        ANYCOMPATIBLEMULTIRANGE => (1, Shape::Multirange),
        _ => return None,
    })
}

/// Returns whether a type is polymorphic.
pub fn is_polymorphic(ty: u32) -> bool {
    classify(ty).is_some()
}

/// For each family and shape, the actual type that the arguments have given it.
type Binding = [[Option<u32>; 4]; 2];

/// The reason why arguments do not fit their polymorphic types. The first number is the declared type.
enum Mismatch {
    /// Two arguments of one declared type have these types.
    Unlike(u32, u32, u32),
    /// The argument has this type, which has another shape.
    WrongShape(u32, u32),
    /// The argument has the second type, and disagrees with one that is declared as the third and has the fourth.
    Inconsistent(u32, u32, u32, u32),
    /// The element type is this one, which the declared type excludes.
    Excluded(u32, u32),
    NoCommonType,
}

impl Analyzer<'_> {
    /// Returns the type from which a type of this shape is directly built.
    fn part_of(&self, ty: u32, shape: Shape) -> Option<u32> {
        match shape {
            Shape::Element => Some(ty),
            Shape::Array => self.element_type(ty),
            Shape::Range => self.find_type(ty)?.range().map(|range| range.subtype),
            Shape::Multirange => self.find_type(ty)?.multirange_of(),
        }
    }

    fn bind(&self, actual: &[u32], declared: &[u32]) -> Result<Binding, Mismatch> {
        let mut binding = Binding::default();
        let mut compatible = Vec::new();
        for (&actual, &declared) in actual.iter().zip(declared).filter(|(actual, _)| **actual != UNKNOWN) {
            let Some((family, shape)) = classify(declared) else { continue };
            let actual = if shape == Shape::Element { actual } else { self.base_type(actual) };
            if family == 1 && shape != Shape::Multirange {
                compatible.push(self.part_of(actual, shape).ok_or(Mismatch::WrongShape(declared, actual))?);
            }
            if family == 0 || matches!(shape, Shape::Range | Shape::Multirange) {
                let first = *binding[family][shape as usize].get_or_insert(actual);
                if first != actual {
                    return Err(Mismatch::Unlike(FAMILIES[family][shape as usize], first, actual));
                }
            }
        }

        // Each container fixes the type of its parts. The elements of a statistics column of type anyarray are unknown.
        let steps = [(0, Shape::Array, 0), (0, Shape::Multirange, 2), (0, Shape::Range, 0), (1, Shape::Multirange, 2)];
        for (family, shape, inner) in steps {
            let Some(whole) = binding[family][shape as usize].filter(|whole| *whole != ANYARRAY) else { continue };
            let declared = FAMILIES[family][shape as usize];
            let part = self.part_of(whole, shape).ok_or(Mismatch::WrongShape(declared, whole))?;
            let bound = *binding[family][inner].get_or_insert(part);
            if bound != part {
                return Err(Mismatch::Inconsistent(declared, whole, FAMILIES[family][inner], bound));
            }
        }

        let subtype = binding[1][Shape::Range as usize].and_then(|range| self.part_of(range, Shape::Range));
        compatible.extend(subtype);
        if !compatible.is_empty() {
            let common = self.find_common_type(&compatible).filter(|common| subtype.is_none_or(|ty| ty == *common));
            binding[1][0] = Some(common.ok_or(Mismatch::NoCommonType)?);
        }

        for &declared in declared {
            let Some(element) = classify(declared).and_then(|(family, _)| binding[family][0]) else { continue };
            let is_excluded = match declared {
                ANYNONARRAY | ANYCOMPATIBLENONARRAY => self.element_type(self.base_type(element)).is_some(),
                ANYENUM => self.find_type(element).is_none_or(|row| row.labels().is_none()),
                _ => false,
            };
            if is_excluded {
                return Err(Mismatch::Excluded(declared, element));
            }
        }
        Ok(binding)
    }

    /// Returns whether the arguments give each polymorphic type one meaning.
    pub(super) fn is_consistent(&self, actual: &[u32], declared: &[u32]) -> bool {
        let declared = &declared[..actual.len().min(declared.len())];
        self.bind(actual, declared).is_ok_and(|binding| binding[0][0].is_some() || !declared.contains(&ANYENUM))
    }

    fn mismatch_error(&self, mismatch: &Mismatch) -> Error {
        let name = |ty: &u32| self.type_text(*ty);
        let error = |message: String| Error::new(SqlState::DATATYPE_MISMATCH, message);
        match mismatch {
            Mismatch::Unlike(declared, one, other) => error(format!(
                "arguments declared \"{}\" are not all alike",
                name(declared)
            ))
            .with_detail(format!("{} versus {}", name(one), name(other))),
            Mismatch::WrongShape(declared, actual) => {
                let shape = match classify(*declared) {
                    Some((_, Shape::Array)) => "an array",
                    Some((_, Shape::Range)) => "a range type",
                    _ => "a multirange type",
                };
                error(format!("argument declared {} is not {shape} but type {}", name(declared), name(actual)))
            }
            Mismatch::Inconsistent(declared, actual, other, bound) => {
                let declared = name(declared);
                let other = name(other);
                error(format!("argument declared {declared} is not consistent with argument declared {other}"))
                    .with_detail(format!("{} versus {}", name(actual), name(bound)))
            }
            Mismatch::Excluded(declared, element) => {
                let kind = if *declared == ANYENUM { "not an enum" } else { "an array" };
                error(format!("type matched to {} is {kind} type: {}", name(declared), name(element)))
            }
            Mismatch::NoCommonType => error("arguments of anycompatible family cannot be cast to a common type".into()),
        }
    }

    /// Replaces the polymorphic types in `declared` with what they stand for, and returns the resolved `result`. Fails
    /// with 42804 if the arguments do not determine them.
    pub fn resolve_polymorphic(&self, actual: &[u32], declared: &mut [u32], result: u32) -> Result<u32> {
        self.substitute(actual, declared, result, false)
    }

    /// Like [`Analyzer::resolve_polymorphic`]. With `may_stay_open`, the arguments may themselves be polymorphic.
    pub(super) fn substitute(
        &self,
        actual: &[u32],
        declared: &mut [u32],
        result: u32,
        may_stay_open: bool,
    ) -> Result<u32> {
        if !declared.iter().any(|ty| is_polymorphic(*ty)) {
            return Ok(result);
        }

        let is_open = |(actual, declared): (&u32, &u32)| may_stay_open && actual == declared;
        let concrete =
            Vec::from_iter(actual.iter().zip(&*declared).map(|pair| if is_open(pair) { UNKNOWN } else { *pair.0 }));
        let all = Vec::from_iter(declared.iter().copied().chain([result]));
        let binding = self.bind(&concrete, &all).map_err(|mismatch| self.mismatch_error(&mismatch))?;

        let in_first_family = |ty: &&u32| classify(**ty).is_some_and(|(family, _)| family == 0);
        if binding[0][Shape::Array as usize] == Some(ANYARRAY)
            && (declared.iter().filter(in_first_family).count() > 1
                || (result != ANYARRAY && in_first_family(&&result)))
        {
            pg_bail!(DATATYPE_MISMATCH, "cannot determine element type of \"anyarray\" argument");
        }

        let resolve = |ty: u32| match classify(ty) {
            Some((family, _)) if may_stay_open && binding[family] == [None; 4] => Ok(ty),
            Some((family, shape)) => self.bound_type(&binding[family], family, shape),
            None => Ok(ty),
        };
        if all.contains(&ANYCOMPATIBLERANGE) {
            resolve(ANYCOMPATIBLERANGE)?;
        }
        for ty in declared {
            *ty = resolve(*ty)?;
        }
        resolve(result)
    }

    fn bound_type(&self, bound: &[Option<u32>; 4], family: usize, shape: Shape) -> Result<u32> {
        let undetermined = |name: String| {
            pg_error!(DATATYPE_MISMATCH, "could not determine polymorphic type {name}because input has type unknown")
        };
        if let Some(ty) = bound[shape as usize] {
            return Ok(ty);
        }

        let element = bound[0].or((family == 1).then_some(TEXT)).ok_or_else(|| undetermined(String::new()))?;
        let multirange = || self.find_type(bound[Shape::Range as usize]?)?.range().map(|range| range.multirange);
        match shape {
            Shape::Element => Ok(element),
            Shape::Array => self.require_array_type(element, None),
            Shape::Multirange if let Some(ty) = multirange() => Ok(ty),
            _ => Err(undetermined(self.type_text(FAMILIES[family][shape as usize]) + " ")),
        }
    }
}

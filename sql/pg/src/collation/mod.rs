//! Collations: the rules by which texts are ordered and compared (PostgreSQL manual, 24.2).
//!
//! The kernels know only the order of bytes. So the collations that the analyser has derived are lowered:
//!
//! ```text
//!   a < b                functions::collations     key(a) < key(b)                a comparison of `bytea`
//!   ORDER BY a           functions::collations     the item names its [`Collator`], and so does its `SortOrder`
//!   an index on a        [`Collator::key`]         the same bytes as key(a)
//! ```
//!
//! Text in byte order has no [`Collator`], and nothing of this applies to it.
//!
//! Collated comparisons become comparisons of sort keys so that joins, hashing and the stores compare only bytes.

mod cases;
mod collator;
mod database;
mod letters;
mod locale;
pub mod predefined;

use std::cmp::Ordering;

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    node::{Expr, ExprKind, Func, FuncForm, Query, SetOp, SetTree, SortGroup},
    oids::OWN_FUNCTIONS,
};

pub use collator::{Collator, KEY_VERSION};
pub use database::DatabaseLocale;
pub use letters::{LetterRules, LexemeCases};
pub use locale::{CollationDefinition, LocaleProvider};
pub use predefined::{PredefinedCollation, predefined};

pub use self::predefined::names_locale;

/// `pg_collation.oid` of "default", the collation of the database.
pub const DEFAULT: u32 = 100;
/// `pg_collation.oid` of "C".
pub const C: u32 = 950;
/// `pg_collation.oid` of "POSIX".
pub const POSIX: u32 = 951;

/// The made-up `pg_proc.oid` of the function that computes [`Collator::key`]. PostgreSQL has no function with this oid.
pub(crate) const KEY_FUNCTION: u32 = 9940;
/// The made-up `pg_proc.oid` of the function that computes [`Collator::add_key_prefixes`].
pub(crate) const PREFIX_FUNCTION: u32 = KEY_FUNCTION + 1;
/// A sort or group item with a collator has this number plus the collator's id in place of its sort function.
const FIRST_COLLATED_SORT: u32 = crate::oids::COLLATED_SORTS.start;

/// Tells whether the order of two values satisfies a comparison operator.
pub type OrderTest = fn(Ordering) -> bool;

/// The `pg_proc.oid` of `<`, `<=`, `>` and `>=` for `bytea`, each with its test.
const BYTEA_COMPARISONS: [(u32, OrderTest); 4] =
    [(1949, Ordering::is_lt), (1950, Ordering::is_le), (1951, Ordering::is_gt), (1952, Ordering::is_ge)];

/// A collation, as analysis needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Collation {
    /// `pg_collation.oid`.
    pub oid: u32,
    /// The order of texts. `None` for the order of their bytes.
    pub collator: Option<Collator>,
    /// Only ASCII letters have a case and a character class, as under "C".
    pub is_ascii: bool,
    /// The provider is `builtin`. For the collation of a database, it also needs
    /// [`DatabaseLocale::has_provider_cases`].
    pub is_builtin: bool,
    /// For the collation of a database: the rules of its LC_CTYPE, which an ICU locale does not replace.
    pub ctype: LetterRules,
    /// For the collation of a database: how text search converts words to lower case.
    pub lexeme_cases: LexemeCases,
}

impl Default for Collation {
    /// The collation of a database without a locale.
    fn default() -> Self {
        Collation { oid: DEFAULT, is_ascii: false, ..Collation::BYTEWISE }
    }
}

impl Collation {
    /// The collation "C".
    pub(crate) const BYTEWISE: Collation = Collation {
        oid: C,
        collator: None,
        is_ascii: true,
        is_builtin: false,
        ctype: LetterRules::Unicode,
        lexeme_cases: LexemeCases::simple(LetterRules::Unicode),
    };

    /// Creates the collation with this oid. Fails with 22023 for an invalid locale, and with 0A000 for an option that
    /// the collator lacks.
    pub fn new(oid: u32, definition: &CollationDefinition) -> Result<Self> {
        let collator = if definition.is_bytewise() { None } else { Some(Collator::new(definition)?) };
        let is_ascii = definition.has_ascii_ctype();
        let is_builtin = definition.provider == LocaleProvider::Builtin;
        Ok(Collation { oid, collator, is_ascii, is_builtin, ..Collation::default() })
    }

    /// For the builtin locale `C.UTF-8`, returns the collator that has its rules for `initcap` and `casefold`, which
    /// differ from those of the C library.
    pub(crate) fn simple_cases(self) -> Result<Option<Collator>> {
        let is_simple = self.is_builtin && self.collator.is_none() && !self.is_ascii;
        if !is_simple {
            return Ok(None);
        }
        Collator::new(&CollationDefinition::new(LocaleProvider::Builtin, "C.UTF-8")).map(Some)
    }
}

impl Collator {
    /// Builds a call of one of FlareDB's functions that take a collator as their last argument.
    pub(crate) fn make_call(self, function: u32, mut args: Vec<Expr>, result_type: u32) -> Expr {
        args.push(self.to_argument());
        let call = Func { oid: OWN_FUNCTIONS + function, args, form: FuncForm::Call, variadic: false, retset: false };
        Expr::new(ExprKind::Func(call), result_type)
    }

    /// If `expr` was built by [`Collator::key_of`], returns the operand and the collator.
    pub fn of_key(expr: &Expr) -> Option<(&Expr, Collator)> {
        Self::from_call(expr, KEY_FUNCTION)
    }

    /// If `call` tests the order of two keys of plain texts under a deterministic collation, returns the texts, their
    /// collator, and the test of their order. Comparing texts stops at their first difference, so it is much faster than
    /// computing both keys.
    pub fn of_comparison(call: &Func) -> Option<([Expr; 2], Collator, OrderTest)> {
        let (_, test) = BYTEA_COMPARISONS.into_iter().find(|(function, _)| *function == call.oid)?;
        let [left, right] = &call.args[..] else { return None };
        let (_, collator) = Self::of_key(left).or_else(|| Self::of_key(right))?;
        if !collator.is_deterministic() {
            return None;
        }

        let text_of = |key: &Expr| match (Self::of_key(key), key.as_const()) {
            (Some((text, key_collator)), _) => {
                (key_collator == collator && matches!(text.ty, oid::TEXT | oid::VARCHAR)).then(|| text.clone())
            }
            (_, Some(Value::Bytea(key))) => {
                let text = str::from_utf8(Collator::text_in(key)?).ok().filter(|text| collator.key(text) == *key)?;
                Some(Expr::new(ExprKind::Const(Value::text(text)), oid::TEXT))
            }
            _ => None,
        };
        Some(([text_of(left)?, text_of(right)?], collator, test))
    }

    /// If `expr` is the argument of a collated `min` or `max`, returns the argument as written and the collator.
    pub fn of_prefixed(expr: &Expr) -> Option<(&Expr, Collator)> {
        Self::from_call(expr, PREFIX_FUNCTION)
    }

    fn from_call(expr: &Expr, function: u32) -> Option<(&Expr, Collator)> {
        let ExprKind::Func(call) = &expr.kind else { return None };
        let ([operand, id], true) = (&call.args[..], call.oid == OWN_FUNCTIONS + function) else { return None };
        Some((operand, Collator::from_argument(id.as_const()?)?))
    }

    /// Builds the argument by which a call names this collator.
    pub(crate) fn to_argument(self) -> Expr {
        Expr::new(ExprKind::Const(Value::Int8(self.id().into())), oid::INT8)
    }

    /// Returns the collator that the value of a [`Collator::to_argument`] names.
    pub(crate) fn from_argument(id: &Value) -> Option<Collator> {
        let Value::Int8(id) = id else { return None };
        Collator::by_id(u32::try_from(*id).ok()?)
    }

    /// Returns the collator of an item of ORDER BY, GROUP BY, DISTINCT or a window.
    pub fn of_item(item: &SortGroup) -> Option<Collator> {
        if !crate::oids::COLLATED_SORTS.contains(&item.sort) {
            return None;
        }
        Collator::by_id(item.sort - FIRST_COLLATED_SORT)
    }

    /// Makes an item sort and group by this collator.
    pub(crate) fn apply_to(self, item: &mut SortGroup) {
        item.sort = FIRST_COLLATED_SORT + self.id();
    }
}

/// Returns the operand of a [`Collator::key_of`], or any other expression itself. Both are NULL for the same rows.
pub fn without_key(expr: &Expr) -> &Expr {
    Collator::of_key(expr).map_or(expr, |(operand, _)| operand)
}

/// Returns true if a query block groups values under a nondeterministic collation, so that a group may have different
/// texts. Subqueries are not examined.
pub fn merges_texts(query: &Query) -> bool {
    fn merges(items: &[SortGroup]) -> bool {
        items.iter().filter_map(Collator::of_item).any(|collator| !collator.is_deterministic())
    }
    fn in_set(operation: &SetOp) -> bool {
        let is_in = |part: &SetTree| matches!(part, SetTree::Op(inner) if in_set(inner));
        merges(&operation.groups) || is_in(&operation.left) || is_in(&operation.right)
    }

    let mut in_aggregate =
        |expr: &Expr, _| matches!(&expr.kind, ExprKind::Agg(call) if merges(&call.distinct)).then_some(());
    merges(&query.grouping.keys)
        || merges(&query.distinct_clause.keys)
        || query.windows.iter().any(|window| merges(&window.partition))
        || query.set_op.as_ref().is_some_and(in_set)
        || (query.grouping.is_grouped
            && query.exprs().into_iter().any(|expr| expr.find(0, &mut in_aggregate).is_some()))
}

//! Collations: the rules by which texts are ordered and compared (PostgreSQL manual, 24.2).
//!
//! The rupg library knows only the order of bytes, and its analysed tree has no collations. So they take this way:
//!
//! ```text
//!   a COLLATE x          parse::collate            flaredb_collate(a, 'x')        a call that survives analysis
//!   a < b                functions::collations     key(a) < key(b)                a comparison of `bytea`
//!   ORDER BY a           functions::collations     the item names its [`Collator`], and so does its `SortOrder`
//!   an index on a        [`Collator::key`]         the same bytes as key(a)
//! ```
//!
//! Text in byte order has no [`Collator`], and nothing of this applies to it.

mod collator;
mod locale;
mod predefined;

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query, SetOp, SetTree, SortGroup, types};
use rupg_common::Result;
use rupg_types::{Value, oid};

pub use collator::{Collator, KEY_VERSION};
pub use locale::{Definition, Provider};
pub use predefined::{Predefined, predefined};

use crate::oids::OWN_FUNCTIONS;
pub use crate::parse::collate::names_locale;

/// `pg_collation.oid` of "default", the collation of the database.
pub const DEFAULT: u32 = 100;
/// `pg_collation.oid` of "C".
pub const C: u32 = 950;
/// `pg_collation.oid` of "POSIX".
pub const POSIX: u32 = 951;

/// The made-up `pg_proc.oid` of the function that computes [`Collator::key`]. PostgreSQL has no function with this oid.
pub(crate) const KEY_FUNCTION: u32 = 9940;
/// A sort or group item with a collator has this number plus the collator's id in place of its sort function. It is
/// above all oids.
const FIRST_COLLATED_SORT: u32 = 3_500_000_000;

/// A collation, as analysis needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Collation {
    /// `pg_collation.oid`.
    pub oid: u32,
    /// The order of texts. `None` for the order of their bytes.
    pub collator: Option<Collator>,
    /// Only ASCII letters have a case and a character class, as under "C".
    pub is_ascii: bool,
}

impl Default for Collation {
    /// The collation of a database without a locale.
    fn default() -> Self {
        Collation { oid: DEFAULT, collator: None, is_ascii: false }
    }
}

impl Collation {
    /// The collation "C".
    pub(crate) const BYTEWISE: Collation = Collation { oid: C, collator: None, is_ascii: true };

    /// Creates the collation with this oid. Fails with 22023 for an invalid locale, and with 0A000 for an option that
    /// the collator lacks.
    pub fn new(oid: u32, definition: &Definition) -> Result<Self> {
        let collator = (!definition.is_bytewise()).then(|| Collator::new(definition)).transpose()?;
        Ok(Collation { oid, collator, is_ascii: definition.is_ascii() })
    }

    /// Returns false if texts with different bytes may be equal.
    pub fn is_deterministic(self) -> bool {
        self.collator.is_none_or(Collator::is_deterministic)
    }
}

impl Collator {
    /// Builds a call of one of FlareDB's functions that take a collator as their last argument.
    pub(crate) fn call(self, function: u32, mut args: Vec<Expr>, gives: u32) -> Expr {
        args.push(Expr::new(ExprKind::Const(Value::Int8(self.id().into())), oid::INT8));
        let call = Func { oid: OWN_FUNCTIONS + function, args, form: FuncForm::Call, variadic: false, retset: false };
        Expr::new(ExprKind::Func(call), gives)
    }

    /// Builds the expression that replaces each text in the value of `operand` with its [`Collator::key`].
    pub fn key_of(self, operand: Expr) -> Expr {
        let gives = key_type(operand.ty);
        self.call(KEY_FUNCTION, vec![operand], gives)
    }

    /// If `expr` was built by [`Collator::key_of`], returns the operand and the collator.
    pub fn of_key(expr: &Expr) -> Option<(&Expr, Collator)> {
        let ExprKind::Func(call) = &expr.kind else { return None };
        let ([operand, id], true) = (&call.args[..], call.oid == OWN_FUNCTIONS + KEY_FUNCTION) else { return None };
        Some((operand, Collator::of_argument(id.as_const()?)?))
    }

    /// Returns the collator that the last argument of a [`Collator::call`] names.
    pub(crate) fn of_argument(id: &Value) -> Option<Collator> {
        Collator::by_id(id.as_i64()?.try_into().ok()?)
    }

    /// Returns the collator of an item of ORDER BY, GROUP BY, DISTINCT or a window.
    pub fn of_item(item: &SortGroup) -> Option<Collator> {
        Collator::by_id(item.sort.checked_sub(FIRST_COLLATED_SORT)?)
    }

    /// Makes an item sort and group by this collator.
    pub(crate) fn apply_to(self, item: &mut SortGroup) {
        item.sort = FIRST_COLLATED_SORT + self.id();
    }
}

/// Returns the type that a value has after its texts were replaced with their keys.
pub(crate) fn key_type(of: u32) -> u32 {
    let element = types::element(types::base(of));
    match (element, is_row(if element == 0 { of } else { element })) {
        (0, false) => oid::BYTEA,
        (0, true) => oid::RECORD,
        (_, false) => oid::BYTEA_ARRAY,
        (_, true) => oid::RECORD_ARRAY,
    }
}

/// Returns true for `record` and composite types.
pub(crate) fn is_row(of: u32) -> bool {
    let base = types::base(of);
    base == oid::RECORD || types::row(base).is_some_and(|row| row.kind == b'c')
}

/// Returns true if a query block needs a collator for anything but its final ORDER BY. Grouping under a deterministic
/// collation needs none, because only identical texts are equal. Subqueries are not examined.
pub fn has_collated_items(query: &Query) -> bool {
    fn compares(operation: &SetOp) -> bool {
        let is_in = |part: &SetTree| matches!(part, SetTree::Op(inner) if compares(inner));
        orders(&operation.groups) || is_in(&operation.left) || is_in(&operation.right)
    }
    fn orders(items: &[SortGroup]) -> bool {
        items.iter().any(|item| Collator::of_item(item).is_some())
    }
    let merges = |items: &[SortGroup]| items.iter().filter_map(Collator::of_item).any(|own| !own.is_deterministic());
    let mut in_aggregate = |expr: &Expr, _| {
        matches!(&expr.kind, ExprKind::Agg(call) if orders(&call.order) || merges(&call.distinct)).then_some(())
    };
    merges(&query.group)
        || merges(&query.distinct)
        || (query.distinct_on && orders(&query.sort))
        || query.windows.iter().any(|window| merges(&window.partition) || orders(&window.order))
        || query.set_op.as_ref().is_some_and(compares)
        || (query.grouped && query.exprs().into_iter().any(|expr| expr.find(0, &mut in_aggregate).is_some()))
}

//! The nodes of SQL/JSON (manual, 9.16).

use std::ops::Range;

use rupg_types::Value;

use super::Expr;

/// A FORMAT clause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JsonFormat {
    /// The format.
    pub kind: JsonFormatKind,
    /// The encoding of a `bytea`.
    pub encoding: JsonEncoding,
}

/// The format of a JSON operand or result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JsonFormatKind {
    /// None is given.
    #[default]
    Default,
    /// FORMAT JSON.
    Json,
    /// Implied by the type `jsonb`.
    Jsonb,
}

/// The ENCODING of a FORMAT clause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JsonEncoding {
    /// None is given.
    #[default]
    Default,
    /// UTF8.
    Utf8,
    /// UTF16.
    Utf16,
    /// UTF32.
    Utf32,
}

/// An operand that is read as JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonValue {
    /// The operand inside its conversions, which all have the form of implicit casts.
    pub formatted: Expr,
    /// The operand's FORMAT.
    pub format: JsonFormat,
}

/// A RETURNING clause, or its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonReturning {
    /// The result's format.
    pub format: JsonFormat,
    /// The result's type.
    pub ty: u32,
    /// The result's type modifier.
    pub typmod: i32,
}

/// The SQL/JSON constructors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonCtorKind {
    /// JSON_OBJECT. Keys and values alternate.
    Object,
    /// JSON_ARRAY of listed values.
    Array,
    /// JSON.
    Parse,
    /// JSON_SCALAR.
    Scalar,
    /// JSON_SERIALIZE.
    Serialize,
    /// JSON_OBJECTAGG.
    ObjectAgg,
    /// JSON_ARRAYAGG.
    ArrayAgg,
    /// JSON_ARRAY of a query.
    ArrayQuery,
}

/// A call of an SQL/JSON constructor.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonCtor {
    /// Which constructor is called.
    pub kind: JsonCtorKind,
    /// The operands, unless `func` holds them.
    pub args: Vec<Expr>,
    /// The aggregate, window call or subquery that does the work of the last three kinds.
    pub func: Option<Expr>,
    /// The FORMAT after a query.
    pub format: JsonFormat,
    /// RETURNING.
    pub returning: JsonReturning,
    /// WITH UNIQUE KEYS.
    pub unique: bool,
    /// ABSENT ON NULL.
    pub absent_on_null: bool,
    /// The cast to the result's type, if one is needed. It reads the JSON as [`super::ExprKind::CaseTest`].
    pub coercion: Option<Expr>,
}

/// What IS JSON asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonItemType {
    /// Any JSON.
    Any,
    /// OBJECT.
    Object,
    /// ARRAY.
    Array,
    /// SCALAR.
    Scalar,
}

/// The predicate IS JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct IsJson {
    /// The operand.
    pub expr: Expr,
    /// What the operand must be.
    pub item: JsonItemType,
    /// WITH UNIQUE KEYS.
    pub unique: bool,
    /// The operand's type beneath any domains: `text`, `json` or `jsonb`.
    pub base_type: u32,
}

/// The SQL/JSON query functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonExprOp {
    /// JSON_EXISTS.
    Exists,
    /// JSON_QUERY.
    Query,
    /// JSON_VALUE.
    Value,
}

/// Whether JSON_QUERY puts its items in an array.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JsonWrapper {
    /// WITHOUT WRAPPER, stated or implied.
    #[default]
    None,
    /// WITH CONDITIONAL WRAPPER.
    Conditional,
    /// WITH UNCONDITIONAL WRAPPER.
    Unconditional,
}

/// The words before ON EMPTY or ON ERROR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonBehaviorKind {
    /// NULL.
    Null,
    /// ERROR.
    Error,
    /// EMPTY.
    Empty,
    /// TRUE.
    True,
    /// FALSE.
    False,
    /// UNKNOWN.
    Unknown,
    /// EMPTY ARRAY.
    EmptyArray,
    /// EMPTY OBJECT.
    EmptyObject,
    /// DEFAULT and an expression.
    Default,
}

impl JsonBehaviorKind {
    /// Returns the keywords.
    pub fn name(self) -> &'static str {
        ["NULL", "ERROR", "EMPTY", "TRUE", "FALSE", "UNKNOWN", "EMPTY ARRAY", "EMPTY OBJECT", "DEFAULT"][self as usize]
    }
}

/// An ON EMPTY or ON ERROR clause, or its default.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonBehavior {
    /// The keywords.
    pub kind: JsonBehaviorKind,
    /// The substitute result. ERROR has none.
    pub expr: Option<Expr>,
    /// True if the substitute is `jsonb` or NULL, and is converted to the result's type when it is used.
    pub coerce: bool,
}

/// A call of an SQL/JSON query function.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonExpr {
    /// Which function is called.
    pub op: JsonExprOp,
    /// The document, as `jsonb`.
    pub formatted: Expr,
    /// The `jsonpath`.
    pub path: Expr,
    /// The path's variables.
    pub passing: Vec<(String, Expr)>,
    /// RETURNING.
    pub returning: JsonReturning,
    /// ON EMPTY, except for JSON_EXISTS.
    pub on_empty: Option<JsonBehavior>,
    /// ON ERROR.
    pub on_error: JsonBehavior,
    /// WRAPPER.
    pub wrapper: JsonWrapper,
    /// True for OMIT QUOTES and for JSON_VALUE.
    pub omit_quotes: bool,
    /// True if the item is converted to the result's type in the manner of `jsonb_populate_record`.
    pub json_coercion: bool,
    /// True if the item's text is read by the input function of the result's type.
    pub io_coercion: bool,
    /// The name of the column, if the call stands for one of JSON_TABLE.
    pub column: Option<String>,
}

/// A call of JSON_TABLE.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonTable {
    /// The document, as `jsonb`.
    pub context: Expr,
    /// The variables of all paths.
    pub passing: Vec<(String, Expr)>,
    /// ON ERROR of the table as a whole.
    pub on_error: JsonBehaviorKind,
    /// The row paths.
    pub plan: JsonTablePlan,
    /// The result's columns, including those of nested paths.
    pub columns: Vec<JsonTableColumn>,
}

/// A column of JSON_TABLE.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonTableColumn {
    /// The column's name.
    pub name: String,
    /// The column's type.
    pub ty: u32,
    /// The column's type modifier.
    pub typmod: i32,
    /// A [`JsonExpr`] whose document is the row's item, as [`super::ExprKind::CaseTest`]. `None` is FOR ORDINALITY.
    pub expr: Option<Expr>,
}

/// The row paths at one level of JSON_TABLE.
#[derive(Clone, Debug, PartialEq)]
pub enum JsonTablePlan {
    /// One path.
    Scan(Box<JsonTableScan>),
    /// Paths side by side, whose rows follow each other.
    Sibling(Box<JsonTablePlan>, Box<JsonTablePlan>),
}

/// A row path of JSON_TABLE.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonTableScan {
    /// The `jsonpath`.
    pub path: Value,
    /// The path's name, given or generated.
    pub name: String,
    /// True if the table has ERROR ON ERROR.
    pub error_on_error: bool,
    /// The positions in [`JsonTable::columns`] that this path fills.
    pub columns: Range<usize>,
    /// The NESTED paths.
    pub child: Option<JsonTablePlan>,
}

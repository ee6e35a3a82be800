//! `json_populate_record`, `json_to_record` and related functions, which convert JSON objects to rows (PostgreSQL's
//! manual, 9.16).
//!
//! Each column takes the JSON value whose key is the column's name. An object fills a composite type and an array fills
//! an array type; any other value goes as text through the type's input function.

use std::{borrow::Cow, collections::HashMap};

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Session};
use rupg_types::{Array, ArrayDim, MAXDIM, Record, Value, oid};

use super::column_definitions::{self, ResultColumn};
use crate::{
    StackGuard, catalog,
    functions::{
        native::json::{self, Document, Kind, Node},
        value::value_bytes,
    },
    interrupt,
    stack::{MAX_PARSE_DEPTH, too_deep},
};

/// The steps that the conversion of one value counts for.
const FIELD_STEPS: usize = 8;
/// The fields of an object are searched for each of so many columns. For more, they are hashed.
const MAX_SEARCHED_COLUMNS: usize = 16;

/// The signature of a function that converts JSON to rows, such as `json_populate_record`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signature {
    /// The function's `pg_proc.oid`.
    pub oid: u32,
    name: &'static str,
    /// True for the `…_populate_…` functions. Their first argument is a row that supplies the values of the columns
    /// missing from the JSON object.
    has_base: bool,
    /// True for the `…_recordset` functions, which take a JSON array of objects and return a set of rows.
    returns_set: bool,
}

const fn signature(oid: u32, name: &'static str, has_base: bool, set: bool) -> Signature {
    Signature { oid, name, has_base, returns_set: set }
}

/// The `pg_proc.oid` of `jsonb_populate_record_valid`.
const IS_VALID: u32 = 6338;

pub(crate) const FORMS: [Signature; 9] = [
    signature(IS_VALID, "jsonb_populate_record", true, false),
    signature(3960, "json_populate_record", true, false),
    signature(3961, "json_populate_recordset", true, true),
    signature(3204, "json_to_record", false, false),
    signature(3205, "json_to_recordset", false, true),
    signature(3209, "jsonb_populate_record", true, false),
    signature(3475, "jsonb_populate_recordset", true, true),
    signature(3490, "jsonb_to_record", false, false),
    signature(3491, "jsonb_to_recordset", false, true),
];

/// Runs `form`, a JSON-to-row function such as `json_populate_record`, and returns its rows.
pub(crate) fn populate_rows(form: Signature, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Value>> {
    if form.oid == IS_VALID {
        let of_row = Call { ret: call.args.first().copied().unwrap_or(oid::RECORD), ..*call };
        return match populate_rows(Signature { oid: 0, ..form }, &of_row, arguments) {
            // Only data exceptions and violations of a domain's constraints are due to the document.
            Err(error) if !["22", "23"].iter().any(|class| error.state().as_str().starts_with(class)) => Err(error),
            outcome => Ok(vec![Value::Bool(outcome.is_ok())]),
        };
    }

    let base = arguments.first().filter(|_| form.has_base);
    let base = if let Some(Value::Record(base)) = base { Some(&**base) } else { None };
    let definitions = column_definitions::from_call(form.oid, arguments);
    let fields = match (type_fields(call.ret), base, definitions) {
        (Some(fields), ..) => fields,
        (None, Some(base), definitions) => {
            let fields = record_fields(base);
            if let Some(definitions) = definitions {
                column_definitions::check(&base.types, &definitions)?;
            }
            fields
        }
        (None, None, Some(definitions)) => definitions,
        (None, None, None) => return Err(unknown_row_type_error(form)),
    };

    let Some(Value::Text(json)) = arguments.get(usize::from(form.has_base)) else {
        let base_record = base.map_or(Value::Null, |base| Value::Record(Box::new(base.clone())));
        return Ok(if form.returns_set { Vec::new() } else { vec![base_record] });
    };

    let document = Document::decoded(json)?;
    let root = document.root();
    let populator = RecordPopulator { session: call.session };
    if !form.returns_set {
        return Ok(vec![populator.populate_composite(root, call.ret, &fields, base)?]);
    }

    let wrong = |description: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, description);
    if root.kind() != Kind::Array {
        let kind = if root.kind() == Kind::Object { "an object" } else { "a scalar" };
        return Err(wrong(format!("cannot call {} on {kind}", form.name)));
    }
    let mut rows = Vec::new();
    for object in root.members() {
        if object.kind() != Kind::Object {
            return Err(wrong(format!("argument of {} must be an array of objects", form.name)));
        }
        json::push(&mut rows, populator.populate_composite(object, call.ret, &fields, base)?)?;
    }
    Ok(rows)
}

/// Converts a document to an array or a row, or to a domain over one. Returns `None` if the type is of another kind.
pub(crate) fn to_array_or_row(
    root: Node<'_>,
    type_oid: u32,
    type_mod: i32,
    runtime: &dyn Session,
) -> Option<Result<Value>> {
    let base = crate::catalog::types::base_type(type_oid);
    let (state, message) = match catalog::type_of(base)?.category {
        b'A' => (SqlState::INVALID_TEXT_REPRESENTATION, "expected JSON array"),
        b'C' => (SqlState::INVALID_PARAMETER_VALUE, "cannot call populate_composite on a scalar"),
        _ => return None,
    };

    if !root.is_container() {
        return Some(Err(Error::new(state, message)));
    }
    let column = ResultColumn { name: String::new(), oid: type_oid, type_mod };
    Some(RecordPopulator { session: runtime }.populate_field(Some(root), &column, None))
}

/// Returns the fields of a composite type, or of a domain over one.
fn type_fields(type_oid: u32) -> Option<Vec<ResultColumn>> {
    let field =
        |field: &catalog::Attribute| ResultColumn { name: field.name.clone(), oid: field.ty, type_mod: field.typmod };
    Some(catalog::fields(type_oid)?.columns.iter().map(field).collect())
}

fn record_fields(record: &Record) -> Vec<ResultColumn> {
    let name = |at: usize| record.names.as_ref().and_then(|names| names.get(at).cloned());
    let field = |(at, oid): (usize, &u32)| ResultColumn {
        name: name(at).unwrap_or_else(|| format!("f{}", at + 1)),
        oid: *oid,
        type_mod: -1,
    };
    record.types.iter().enumerate().map(field).collect()
}

fn unknown_row_type_error(form: Signature) -> Error {
    let message = format!("could not determine row type for result of {}", form.name);
    let call = "call the function in the FROM clause using a column definition list.";
    let hint = if form.has_base {
        format!("Provide a non-null record argument, or {call}")
    } else {
        format!("C{}", &call[1..])
    };
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint)
}

/// Returns the value of each column's key. If a key occurs several times, the last occurrence wins.
fn members_named<'d>(object: Node<'d>, columns: &[ResultColumn]) -> Result<Vec<Option<Node<'d>>>> {
    if columns.len() <= MAX_SEARCHED_COLUMNS {
        interrupt::step(columns.len() * object.len())?;
        let member = |column: &ResultColumn| object.fields().rfind(|(key, _)| key.string() == column.name.as_str());
        return Ok(columns.iter().map(|column| member(column).map(|(_, value)| value)).collect());
    }

    let mut members: HashMap<&str, _> = columns.iter().map(|column| (column.name.as_str(), None)).collect();
    for (key, value) in object.fields() {
        interrupt::step(1)?;
        if let Some(member) = members.get_mut(&*key.string()) {
            *member = Some(value);
        }
    }
    Ok(columns.iter().map(|column| members[column.name.as_str()]).collect())
}

/// Returns the dimensions of an array, which its first elements decide. Fails with 54000 for more than an SQL array
/// has, and like PostgreSQL with 54001 for far more.
fn count_dimensions(array: Node<'_>) -> Result<usize> {
    let nested =
        std::iter::successors(Some(array), |outer| outer.element(0).filter(|inner| inner.kind() == Kind::Array));
    match nested.take(MAX_PARSE_DEPTH + 1).count() {
        count if count <= MAXDIM => Ok(count),
        count if count > MAX_PARSE_DEPTH => Err(too_deep()),
        count => {
            let message = format!("number of array dimensions ({count}) exceeds the maximum allowed ({MAXDIM})");
            Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        }
    }
}

/// Converts the nodes of one JSON document to SQL values.
struct RecordPopulator<'a> {
    session: &'a dyn Session,
}

/// The state of reading a JSON array into a SQL array.
struct ArrayReader<'a> {
    /// The JSON key whose value is being read, for the hints of error messages.
    key: &'a str,
    oid: u32,
    type_mod: i32,
    dimension_count: usize,
    /// The length of each array dimension, once known. The next field, `element_counts`, counts the elements read so
    /// far in each dimension.
    lengths: Vec<Option<i32>>,
    element_counts: Vec<i32>,
    values: Vec<Option<Value>>,
}

impl RecordPopulator<'_> {
    /// Converts a JSON object to a row of a named composite type, or of `record`.
    fn populate_composite(
        &self,
        object: Node<'_>,
        row: u32,
        fields: &[ResultColumn],
        base: Option<&Record>,
    ) -> Result<Value> {
        if object.kind() != Kind::Object {
            let kind = if object.kind() == Kind::Array { "an array" } else { "a scalar" };
            pg_bail!(INVALID_PARAMETER_VALUE, "cannot call populate_composite on {kind}");
        }
        let _guard = StackGuard::enter()?;

        let mut record = Record {
            types: fields.iter().map(|field| field.oid).collect(),
            values: Vec::with_capacity(fields.len()),
            names: (row == oid::RECORD).then(|| fields.iter().map(|field| field.name.clone()).collect()),
        };
        for (number, (field, member)) in fields.iter().zip(members_named(object, fields)?).enumerate() {
            let before = base.and_then(|base| base.values.get(number));
            record.values.push(match (member, before) {
                (None, Some(before)) => {
                    interrupt::allocate(value_bytes(before))?;
                    before.clone()
                }
                _ => self.populate_field(member, field, before)?,
            });
        }

        self.check_domain(row, Value::Record(Box::new(record)))
    }

    /// Checks the constraints of a domain type, and returns the value. Fails with 23514 or 23502 on a violation.
    fn check_domain(&self, type_oid: u32, value: Value) -> Result<Value> {
        match self.session.input_checks(type_oid, &value)? {
            Some(error) => Err(error),
            None => Ok(value),
        }
    }

    /// Converts a JSON value to the type of the column `field`. `member` is the node of the JSON member whose key is
    /// the column's name, or `None` if there is no such member.
    fn populate_field(&self, member: Option<Node<'_>>, field: &ResultColumn, before: Option<&Value>) -> Result<Value> {
        let ResultColumn { name, oid: field_type, type_mod } = field;
        interrupt::step(FIELD_STEPS)?;
        let row = catalog::type_of(*field_type);
        if let Some(domain) = row.as_ref().and_then(|row| row.domain()) {
            let type_mod = if domain.typmod == -1 { *type_mod } else { domain.typmod };
            let base = ResultColumn { name: name.clone(), oid: domain.base, type_mod };
            return self.check_domain(*field_type, self.populate_field(member, &base, before)?);
        }

        let Some(node) = member.filter(|node| node.kind() != Kind::Null) else {
            return Ok(Value::Null);
        };
        let is_string = node.kind() == Kind::String;
        let element = row.filter(|row| row.category == b'A' && row.element != 0).map(|row| row.element);
        match (element, type_fields(*field_type)) {
            (Some(element), _) if !is_string => self.populate_array(node, name, element, *type_mod),
            (_, Some(fields)) if !is_string => {
                let before = if let Some(Value::Record(before)) = before { Some(&**before) } else { None };
                self.populate_composite(node, *field_type, &fields, before)
            }
            _ => self.check_domain(*field_type, self.populate_scalar(node, *field_type, *type_mod)?),
        }
    }

    fn populate_scalar(&self, node: Node<'_>, type_oid: u32, type_mod: i32) -> Result<Value> {
        let text = if matches!(type_oid, oid::JSON | oid::JSONB) { Cow::Borrowed(node.text()) } else { node.string() };
        crate::kernel::input(type_oid, &text, type_mod, self.session)
    }

    fn populate_array(&self, array: Node<'_>, key: &str, oid: u32, type_mod: i32) -> Result<Value> {
        let mut elements = ArrayReader {
            key,
            oid,
            type_mod,
            dimension_count: count_dimensions(array)?,
            lengths: Vec::new(),
            element_counts: Vec::new(),
            values: Vec::new(),
        };
        self.populate_dimension(array, 1, &mut elements)?;

        let lengths: Vec<i32> = elements.lengths.iter().map(|length| length.unwrap_or_default()).collect();
        if lengths.contains(&0) {
            return Ok(Value::Array(Box::new(Array::empty())));
        }
        let dims = lengths.into_iter().map(|len| ArrayDim { len, lower: 1 }).collect();
        Ok(Value::Array(Box::new(Array { dims, values: elements.values })))
    }

    /// Reads a JSON array as dimension `level`, counted from 1.
    fn populate_dimension(&self, array: Node<'_>, level: usize, elements: &mut ArrayReader<'_>) -> Result<()> {
        interrupt::step(1)?;
        if array.kind() != Kind::Array {
            return Err(elements.expected_array_error(level - 1));
        }

        if elements.element_counts.len() < level {
            elements.element_counts.push(0);
            elements.lengths.push(None);
        }

        for item in array.members() {
            if level == elements.dimension_count {
                let field =
                    ResultColumn { name: elements.key.to_owned(), oid: elements.oid, type_mod: elements.type_mod };
                let value = self.populate_field(Some(item), &field, None)?;
                json::push(&mut elements.values, (!value.is_null()).then_some(value))?;
            } else {
                self.populate_dimension(item, level + 1, elements)?;
            }
            elements.element_counts[level - 1] += 1;
        }

        let length = std::mem::take(&mut elements.element_counts[level - 1]);
        if elements.lengths[level - 1].is_some_and(|expected| expected != length) {
            return Err(pg_error!(INVALID_TEXT_REPRESENTATION, "malformed JSON array")
                .with_detail("Multidimensional arrays must have sub-arrays with matching dimensions."));
        }
        elements.lengths[level - 1] = Some(length);
        Ok(())
    }
}

impl ArrayReader<'_> {
    /// Returns the error for a non-array value where dimension `level` needs an array.
    fn expected_array_error(&self, level: usize) -> Error {
        let places: String = self.element_counts[..level].iter().map(|place| format!("[{place}]")).collect();
        let hint = match level {
            0 => format!("See the value of key \"{}\".", self.key),
            _ => format!("See the array element {places} of key \"{}\".", self.key),
        };
        pg_error!(INVALID_TEXT_REPRESENTATION, "expected JSON array").with_hint(hint)
    }
}

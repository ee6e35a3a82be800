//! Subscripts of jsonb, such as `value['key'][0]` (PostgreSQL's manual, 8.14.5). The rupg library does not support
//! them, so they are rewritten to function calls in the parse tree.
//!
//! ```text
//!   j['a'][0]              jsonb_extract_path(j, 'a', '0')
//!   SET j['a'][0] = new    SET j = jsonb_set_element(COALESCE(t.j, '{}'), ARRAY['a', '0'], new)
//! ```
//!
//! Only the analyser knows that a value is jsonb. So the rewrite is triggered by the analyser's error, which gives the
//! value's position.

use rupg_analyze::{Expr, ExprKind, Query, types};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::ProcRow;
use rupg_sql::nodes::{
    A_ArrayExpr, A_Const, A_Indirection, CoalesceExpr, ColumnRef, FuncCall, List, Node, ResTarget, TypeCast, TypeName,
};
use rupg_types::{JsonItem, JsonTree, Value, json_index, oid};

use crate::parse::{in_lists::push_children, walk::each_node};

/// The name and number of the FlareDB function that subscript assignments call. PostgreSQL has no function with that
/// oid.
const SET_ELEMENT: &str = "jsonb_set_element";
pub(crate) const SET_ELEMENT_OID: u32 = 9990;
const PG_CATALOG: u32 = 11;

/// If the error is the rupg library's rejection of jsonb subscripts, returns the position of the subscripted value.
pub(crate) fn rejected_position(error: &Error) -> Option<usize> {
    let is_ours = error.state() == SqlState::FEATURE_NOT_SUPPORTED
        && error.message() == "subscripts of type jsonb are not supported yet";
    error.position().filter(|_| is_ours)
}

/// Rewrites the jsonb subscripts of the value at byte position `place` as function calls. Returns `false` if there is
/// nothing to rewrite.
pub(crate) fn rewrite_as_calls(node: &mut Node, place: usize) -> bool {
    match node {
        Node::ResTarget(target) if target.name.is_none() && matches!(target.val, Some(Node::A_Indirection(_))) => {
            // Set the output column's name explicitly, so that the rewrite does not change it.
            target.name = Some(rupg_analyze::figure_colname(target.val.as_ref()).into());
        }
        Node::UpdateStmt(update) => {
            let table = update.relation.as_ref().and_then(|table| {
                table.alias.as_ref().and_then(|alias| alias.aliasname.clone()).or_else(|| table.relname.clone())
            });
            if let Some(table) = table
                && merge_assignments(&mut update.targetList, &table, place)
            {
                return true;
            }
        }
        Node::A_Indirection(read) => {
            if read.arg.as_mut().and_then(start_offset) == Some(place)
                && let Some(call) = extract_path_call(read)
            {
                *node = call;
                return true;
            }
        }
        _ => {}
    }
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    inner.into_iter().any(|inner| rewrite_as_calls(inner, place))
}

/// Returns the error 42804 if `error` is the rejection of jsonb subscripts, and these have a slice.
pub(crate) fn slice_error(statement: &Node, error: &Error) -> Option<Error> {
    let (place, mut found) = (rejected_position(error)?, None);
    each_node(&mut statement.clone(), &mut |node| {
        let (start, subscripts) = match node {
            Node::A_Indirection(read) => (read.arg.as_mut().and_then(start_offset), &mut read.indirection),
            Node::ResTarget(target) => (usize::try_from(target.location).ok(), &mut target.indirection),
            _ => return,
        };
        for subscript in subscripts.iter_mut().flatten() {
            if let Node::A_Indices(index) = subscript
                && index.is_slice
                && start == Some(place)
            {
                let position = index.uidx.as_mut().and_then(start_offset);
                found.get_or_insert(position.or_else(|| index.lidx.as_mut().and_then(start_offset)));
            }
        }
    });
    Some(Error::new(SqlState::DATATYPE_MISMATCH, "jsonb subscript does not support slices").with_position(found?))
}

/// Returns the error 42804 if a rewritten subscript is neither an integer nor a string.
pub(crate) fn type_error(query: &Query) -> Option<Error> {
    /// The `pg_proc.oid` of `jsonb_extract_path`.
    const EXTRACT_PATH: u32 = 3217;
    // The calls and casts of the rewrite are those without a position.
    let of_key = |key: &Expr| {
        let operand = match &key.kind {
            ExprKind::CoerceViaIo(operand, _) => &**operand,
            ExprKind::Func(cast) => cast.args.first().filter(|operand| types::base(operand.ty) == oid::BOOL)?,
            _ => return None,
        };
        (key.location.is_none() && !matches!(types::base(operand.ty), oid::INT2 | oid::INT4 | oid::UNKNOWN)).then(
            || {
                Error::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!("subscript type {} is not supported", types::name(operand.ty)),
                )
                .with_hint("jsonb subscript must be coercible to either integer or text.")
                .with_position(operand.location)
            },
        )
    };
    let of_call = |expr: &Expr| match &expr.kind {
        ExprKind::Func(call) if call.oid == EXTRACT_PATH && expr.location.is_none() => match &call.args.get(1)?.kind {
            ExprKind::Array { elements, .. } => elements.iter().find_map(&of_key),
            _ => None,
        },
        _ => None,
    };
    let exprs = if query.funcs.contains(&EXTRACT_PATH) { query.all_exprs(0) } else { Vec::new() };
    exprs.into_iter().find_map(|(expr, depth)| expr.find(depth, &mut |expr, _| of_call(expr)))
}

fn string_node(name: &str) -> Option<Node> {
    Some(Node::String(name.into()))
}

fn make_cast(arg: Option<Node>, to: &str) -> Option<Node> {
    let names = vec![string_node("pg_catalog"), string_node(to)];
    let to = TypeName { names, typemod: -1, location: -1, ..TypeName::default() };
    Some(Node::TypeCast(Box::new(TypeCast { arg, typeName: Some(Box::new(to)), location: -1 })))
}

fn make_call(called: &str, args: List) -> Node {
    let funcname = vec![string_node("pg_catalog"), string_node(called)];
    Node::FuncCall(Box::new(FuncCall { funcname, args, location: -1, ..FuncCall::default() }))
}

/// Returns the subscripts cast to text, or `None` if they include a slice or a field selection.
fn subscript_keys(indirection: &List) -> Option<List> {
    let key = |index: &Option<Node>| {
        let Some(Node::A_Indices(index)) = index else { return None };
        index.uidx.clone().filter(|_| !index.is_slice).map(|key| make_cast(Some(key), "text"))
    };
    indirection.iter().map(key).collect()
}

fn extract_path_call(read: &A_Indirection) -> Option<Node> {
    let args = std::iter::once(read.arg.clone()).chain(subscript_keys(&read.indirection)?).collect();
    Some(make_call("jsonb_extract_path", args))
}

/// Merges an UPDATE's assignments `SET j['a'] = …, j['b'] = …` into one assignment to the whole column `j`. `place` is
/// the byte offset of one of them.
fn merge_assignments(targets: &mut List, table: &str, place: usize) -> bool {
    let at = |node: &Option<Node>| match node {
        Some(Node::ResTarget(target)) => usize::try_from(target.location).ok() == Some(place),
        _ => false,
    };
    let Some(Some(Node::ResTarget(first))) = targets.iter().find(|target| at(target)).cloned() else { return false };
    let is_same = |target: &ResTarget| {
        target.name == first.name && subscript_keys(&target.indirection).is_some_and(|keys| !keys.is_empty())
    };
    let Some(column) = first.name.clone().filter(|_| is_same(&first)) else { return false };
    let counts = matches!(first.indirection.first(), Some(Some(Node::A_Indices(index)))
        if matches!(&index.uidx, Some(Node::A_Const(key)) if matches!(key.val, Some(Node::Integer(_)))));
    let empty = A_Const { val: string_node(if counts { "[]" } else { "{}" }), isnull: false, location: -1 };
    let fields = vec![string_node(table), string_node(&column)];
    let old = Node::ColumnRef(Box::new(ColumnRef { fields, location: -1 }));
    let args = vec![Some(old), make_cast(Some(Node::A_Const(Box::new(empty))), "jsonb")];
    let mut whole = Node::CoalesceExpr(Box::new(CoalesceExpr { args, location: -1, ..CoalesceExpr::default() }));
    let (mut remaining, mut put) = (List::new(), None);
    for target in std::mem::take(targets) {
        match target {
            Some(Node::ResTarget(target)) if is_same(&target) => {
                let elements = subscript_keys(&target.indirection).unwrap_or_default();
                let path = A_ArrayExpr { elements, location: -1, ..A_ArrayExpr::default() };
                whole = make_call(SET_ELEMENT, vec![Some(whole), Some(Node::A_ArrayExpr(Box::new(path))), target.val]);
                put.get_or_insert(remaining.len());
                if remaining.len() == put.unwrap_or_default() {
                    remaining.push(None);
                }
            }
            other => remaining.push(other),
        }
    }
    let joined = ResTarget { indirection: List::new(), val: Some(whole), ..*first };
    if let Some(place) = put.and_then(|at| remaining.get_mut(at)) {
        *place = Some(Node::ResTarget(Box::new(joined)));
    }
    *targets = remaining;
    true
}

/// Returns the `pg_proc` row of FlareDB's function `jsonb_set_element`, which implements `SET j['key'] = …`. `offset`
/// is added to the function's oid, and `lang` is its `prolang`.
pub(crate) fn proc_row(offset: u32, lang: u32) -> ProcRow {
    ProcRow {
        oid: offset + SET_ELEMENT_OID,
        name: SET_ELEMENT,
        namespace: PG_CATALOG,
        lang,
        variadic: 0,
        kind: b'f',
        strict: false,
        retset: false,
        volatile: b'i',
        cost: 1.0,
        leakproof: false,
        nargs: 3,
        nargdefaults: 0,
        rettype: oid::JSONB,
        argtypes: &[oid::JSONB, oid::TEXT_ARRAY, oid::JSONB],
        allargtypes: None,
        argmodes: None,
        argnames: None,
        argdefaults: None,
        src: "",
        sqlbody: None,
    }
}

/// Implements `jsonb_set_element`: returns the jsonb value with the element at a path replaced.
pub(crate) fn set_element(arguments: &[Value]) -> Result<Value> {
    let [Value::Text(old), Value::Array(path), new] = arguments else { return Ok(Value::Null) };
    let key = |key| match key {
        &Some(Value::Text(ref key)) => Ok(key.as_str()),
        _ => {
            let message = "jsonb subscript in assignment must not be null";
            Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message))
        }
    };
    let path = path.values.iter().map(key).collect::<Result<Vec<&str>>>()?;
    let tree = JsonTree::parse(old).map_err(rupg_func::type_error)?;
    let new = new.as_str().unwrap_or("null");
    let text = PathAssignment { tree: &tree, path: &path, new_value: new }.set_in_element(Some(0), 0)?;
    rupg_types::jsonb_in(&text).map(Value::Text).map_err(rupg_func::type_error)
}

/// An assignment to a jsonb element, which also creates the missing containers on its path (PostgreSQL's `setPath` with
/// `JB_PATH_FILL_GAPS`).
struct PathAssignment<'a> {
    tree: &'a JsonTree<'a>,
    path: &'a [&'a str],
    new_value: &'a str,
}

impl PathAssignment<'_> {
    /// Returns the JSON text of node `at` after the assignment. `at` is `None` for a missing node, and `level` is the
    /// number of subscripts consumed so far.
    fn set_in_element(&self, at: Option<usize>, level: usize) -> Result<String> {
        let Some(key) = self.path.get(level) else { return Ok(self.new_value.to_owned()) };
        match at.map(|at| self.tree.item(at)) {
            None if json_index(key).is_some() => self.set_in_array(&[], key, level),
            None => self.set_in_object(&[], key, level),
            Some(JsonItem::Object(members)) => self.set_in_object(members, key, level),
            Some(JsonItem::Array(items)) => self.set_in_array(items, key, level),
            Some(_) => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "cannot replace existing key")
                .with_detail("The path assumes key is a composite object, but it is a scalar value.")),
        }
    }

    fn set_in_object(&self, members: &[(String, usize)], key: &str, level: usize) -> Result<String> {
        let found = members.iter().find(|(name, _)| name == key).map(|(_, at)| *at);
        let others = members.iter().filter(|(name, _)| name != key);
        let mut parts: Vec<String> = others.map(|(name, at)| format_member(name, self.tree.text(*at))).collect();
        parts.push(format_member(key, &self.set_in_element(found, level + 1)?));
        Ok(format!("{{{}}}", parts.join(",")))
    }

    fn set_in_array(&self, items: &[usize], key: &str, level: usize) -> Result<String> {
        let place = level + 1;
        let Some(index) = json_index(key) else {
            let message = format!("path element at position {place} is not an integer: \"{key}\"");
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        };
        let from_end = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        let at = if index < 0 { items.len().checked_sub(from_end) } else { Some(from_end) };
        let at = at.ok_or_else(|| {
            let message = format!("path element at position {place} is out of range: {index}");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })?;
        if at > MAX_ELEMENTS {
            let message = format!("the number of jsonb array elements exceeds the maximum allowed ({MAX_ELEMENTS})");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let mut parts: Vec<String> = items.iter().map(|at| self.tree.text(*at).to_owned()).collect();
        parts.resize(parts.len().max(at + 1), "null".to_owned());
        parts[at] = self.set_in_element(items.get(at).copied(), level + 1)?;
        Ok(format!("[{}]", parts.join(",")))
    }
}

/// The maximum number of elements in a jsonb array (PostgreSQL's `JB_MAX_ELEMS`).
const MAX_ELEMENTS: usize = 0x0FFF_FFFF / 16;

fn format_member(name: &str, value: &str) -> String {
    let mut text = String::new();
    rupg_types::json_escape(name, &mut text);
    format!("{text}:{value}")
}

/// Where the text of an expression begins, in bytes.
fn start_offset(node: &mut Node) -> Option<usize> {
    let own_location = match node {
        Node::ColumnRef(column) => column.location,
        Node::A_Const(constant) => constant.location,
        Node::ParamRef(parameter) => parameter.location,
        Node::FuncCall(call) => call.location,
        _ => -1,
    };
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    let inner = inner.into_iter().filter_map(start_offset);
    inner.chain(usize::try_from(own_location).ok()).min()
}

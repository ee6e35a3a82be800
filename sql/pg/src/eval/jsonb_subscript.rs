//! Assignments to subscripts of `jsonb`, such as `value['key'][0]` (manual, 8.14.5).

use rupg_common::{Error, Result, SqlState};
use rupg_types::{JsonItem, JsonTree, Value, json_index};

use super::{
    compiler::Compiler,
    node::{CompiledExpr, eval_all},
};
use crate::tree::{Expr, Subscript};

impl Compiler<'_> {
    pub fn jsonb_assignment(self, subscript: &Subscript, source: &Expr) -> Result<CompiledExpr> {
        let container = self.compile(&subscript.container)?;
        let keys = self.compile_all(subscript.bounds())?;
        let source = self.compile(source)?;

        Ok(CompiledExpr::computation(move |scope| {
            let container = container.value(scope)?;
            let keys = eval_all(&keys, scope)?;
            let text = |key: &Value| key.as_i64().map(|at| at.to_string()).or_else(|| key.as_str().map(str::to_owned));
            let Some(path) = keys.iter().map(text).collect::<Option<Vec<_>>>() else {
                let message = "jsonb subscript in assignment must not be null";
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            };

            let empty = if matches!(keys.first(), Some(Value::Int4(_))) { "[]" } else { "{}" };
            assign(container.as_str().unwrap_or(empty), &path, source.value(scope)?.as_str().unwrap_or("null"))
        }))
    }
}

/// Returns the document `old` with `new_value` at a path.
fn assign(old: &str, path: &[String], new_value: &str) -> Result<Value> {
    let tree = JsonTree::parse(old).map_err(rupg_func::type_error)?;
    let text = PathAssignment { tree: &tree, path, new_value }.set_in_element(Some(0), 0)?;
    rupg_types::jsonb_in(&text).map(Value::Text).map_err(rupg_func::type_error)
}

/// An assignment to a jsonb element, which also creates the missing containers on its path (PostgreSQL's `setPath` with
/// `JB_PATH_FILL_GAPS`).
struct PathAssignment<'a> {
    tree: &'a JsonTree<'a>,
    path: &'a [String],
    new_value: &'a str,
}

impl PathAssignment<'_> {
    /// Returns the JSON text of node `at` after the assignment. `at` is `None` for a missing node, and `level` is the
    /// number of subscripts consumed so far.
    fn set_in_element(&self, at: Option<usize>, level: usize) -> Result<String> {
        let Some(key) = self.path.get(level) else { return Ok(self.new_value.to_owned()) };
        match at.map(|at| self.tree.item(at)) {
            // In a new array, any position from the end is the first.
            None if json_index(key).is_some_and(|index| index < 0) => self.set_in_array(&[], "0", level),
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
        let position = level + 1;
        let Some(index) = json_index(key) else {
            let message = format!("path element at position {position} is not an integer: \"{key}\"");
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        };

        let from_end = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        let at = if index < 0 { items.len().checked_sub(from_end) } else { Some(from_end) };
        let at = at.ok_or_else(|| {
            let message = format!("path element at position {position} is out of range: {index}");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })?;
        if at > MAX_ELEMENTS {
            let message = format!("the number of jsonb array elements exceeds the maximum allowed ({MAX_ELEMENTS})");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }

        let new = self.set_in_element(items.get(at).copied(), level + 1)?;
        let mut parts = Vec::from_iter(items.iter().map(|at| self.tree.text(*at)));
        parts.resize(parts.len().max(at + 1), "null");
        parts[at] = &new;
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

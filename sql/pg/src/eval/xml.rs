//! The XML functions that have a syntax of their own, and XMLTABLE (manual, 9.15).

use rupg_common::{Error, Result, SqlState};
use rupg_func::type_error;
use rupg_types::{Array, Value, XmlStandalone};

use super::{
    check_domains,
    compiler::Compiler,
    node::{CompiledExpr, EvalScope, eval_all},
    record_of, value_bytes,
};
use crate::{
    Runtime,
    functions::{
        native::xml::{admit_check, xml_text},
        xpath::{self, indent::indent, is_document},
    },
    interrupt, kernel,
    parse::parsed::not_yet,
    tree::{self, Expr, XmlExpr, XmlOp, XmlTable},
};

/// The choices for STANDALONE, in the order of the grammar's numbers.
const STANDALONE: [XmlStandalone; 3] = [XmlStandalone::Yes, XmlStandalone::No, XmlStandalone::NoValue];

impl Compiler<'_> {
    pub fn xml(self, call: &XmlExpr) -> Result<CompiledExpr> {
        let named = self.compile_all(call.named.iter().map(|(_, value)| value))?;
        let others = self.compile_all(&call.args)?;
        let call = call.clone();

        Ok(CompiledExpr::computation(move |scope| {
            let named = eval_all(&named, scope)?;
            let others = eval_all(&others, scope)?;
            scope.runtime().activate();
            match call.op {
                XmlOp::Element | XmlOp::Forest => build_elements(&call, &named, &others, scope.runtime()),
                _ => apply_to_texts(&call, &others, scope.runtime()),
            }
        }))
    }

    /// Compiles XMLTABLE to an expression that gives the array of its rows, or NULL for a NULL document.
    pub fn xml_table(self, table: &XmlTable) -> Result<CompiledExpr> {
        if table.namespaces.iter().any(|(prefix, _)| prefix.is_none()) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "DEFAULT namespace is not supported");
        }

        let optional = |expr: &Option<Expr>| expr.as_ref().map(|expr| self.compile(expr)).transpose();
        let columns = table.columns.iter().map(|column| Ok((optional(&column.path)?, optional(&column.default)?)));
        let compiled = CompiledXmlTable {
            document: self.compile(&table.document)?,
            row_path: self.compile(&table.row_path)?,
            uris: self.compile_all(table.namespaces.iter().map(|(_, uri)| uri))?,
            columns: columns.collect::<Result<_>>()?,
            table: table.clone(),
        };
        Ok(CompiledExpr::computation(move |scope| compiled.rows(scope)))
    }
}

/// Computes XMLELEMENT or XMLFOREST, which leave out NULL operands.
fn build_elements(call: &XmlExpr, named: &[Value], contents: &[Value], runtime: &Runtime<'_>) -> Result<Value> {
    let markup = |expr: &Expr, value: &Value, is_content: bool| {
        kernel::register_type(expr.ty);
        xml_text(expr.ty, value, is_content, runtime)
    };

    let named = call.named.iter().zip(named).filter(|(_, value)| !value.is_null());
    let named = named.map(|((name, expr), value)| Ok((name.as_str(), markup(expr, value, call.op == XmlOp::Forest)?)));
    let named = named.collect::<Result<Vec<_>>>()?;
    let Some(name) = call.name.as_deref() else {
        interrupt::allocate(2 * named.iter().map(|(_, text)| text.len()).sum::<usize>())?;
        let elements = named.iter().flat_map(|(name, text)| ["<", name, ">", text, "</", name, ">"]);
        return Ok(if named.is_empty() { Value::Null } else { Value::Text(elements.collect()) });
    };

    let contents = call.args.iter().zip(contents).filter(|(_, value)| !value.is_null());
    let contents = contents.map(|(expr, value)| markup(expr, value, true)).collect::<Result<Vec<_>>>()?;
    let attributes = Vec::from_iter(named.iter().map(|(name, text)| (*name, text.as_str())));
    // The values of attributes are escaped here, which makes up to six bytes of one.
    let bytes =
        6 * named.iter().map(|(_, text)| text.len()).sum::<usize>() + contents.iter().map(String::len).sum::<usize>();
    interrupt::allocate(2 * bytes)?;
    Ok(Value::text(rupg_types::xml_element(name, &attributes, &contents)))
}

/// Computes a function whose operands are `xml` or `text`.
fn apply_to_texts(call: &XmlExpr, operands: &[Value], runtime: &Runtime<'_>) -> Result<Value> {
    interrupt::allocate(3 * operands.iter().map(value_bytes).sum::<usize>())?;
    Ok(match (call.op, operands.first().and_then(Value::as_str)) {
        (XmlOp::Concat, _) if !operands.iter().all(Value::is_null) => {
            Value::text(rupg_types::xml_concat(&Vec::from_iter(operands.iter().filter_map(Value::as_str))))
        }
        (XmlOp::Pi, text) => {
            let target = call.name.as_deref().unwrap_or_default();
            let is_null = operands.iter().any(Value::is_null);
            rupg_types::xml_pi(target, text, is_null).map_err(type_error)?.map_or(Value::Null, Value::text)
        }
        (_, None) => Value::Null,
        (XmlOp::Document, Some(text)) => Value::Bool(is_document(text)?),
        (XmlOp::Root, Some(text)) => {
            let choice = operands.get(2).and_then(Value::as_i64).and_then(|at| STANDALONE.get(at as usize).copied());
            let version = operands.get(1).and_then(Value::as_str);
            Value::text(rupg_types::xml_root(text, version, choice.unwrap_or(XmlStandalone::Omitted)))
        }
        (XmlOp::Parse, Some(text)) => {
            admit_check(text)?;
            let checked = rupg_types::xml_in(text.as_bytes(), call.document, &mut |message| {
                runtime.host().notice(Error::new(SqlState::WARNING, message));
            });
            checked.map(|_| Value::text(text)).map_err(type_error)?
        }
        (_, Some(text)) if call.indent => Value::Text(indent(text, call.document)?),
        (_, Some(text)) if call.document && !is_document(text)? => {
            pg_bail!(NOT_AN_XML_DOCUMENT, "not an XML document");
        }
        (_, Some(text)) => Value::text(text),
    })
}

struct CompiledXmlTable {
    table: XmlTable,
    document: CompiledExpr,
    row_path: CompiledExpr,
    uris: Vec<CompiledExpr>,
    /// PATH and DEFAULT of each column.
    columns: Vec<(Option<CompiledExpr>, Option<CompiledExpr>)>,
}

impl CompiledXmlTable {
    fn rows(&self, scope: &mut EvalScope<'_>) -> Result<Value> {
        let Value::Text(document) = self.document.value(scope)? else { return Ok(Value::Null) };

        let mut text = |operand: &CompiledExpr, description: &str| match operand.value(scope)? {
            Value::Text(text) => Ok(text),
            _ => Err(pg_error!(NULL_VALUE_NOT_ALLOWED, "{description} must not be null")),
        };
        let uris = self.uris.iter().map(|uri| text(uri, "namespace URI")).collect::<Result<Vec<_>>>()?;
        let row_path = text(&self.row_path, "row filter expression")?;

        let mut paths = Vec::new();
        for (column, (path, _)) in self.table.columns.iter().zip(&self.columns) {
            paths.push(match path {
                _ if column.is_ordinality => "1".to_owned(),
                None => column.name.clone(),
                Some(path) => text(path, "column filter expression").map_err(|error| match error.state() {
                    SqlState::NULL_VALUE_NOT_ALLOWED => {
                        error.with_detail(format!("Filter for column \"{}\" is null.", column.name))
                    }
                    _ => error,
                })?,
            });
        }

        let prefixes = self.table.namespaces.iter().filter_map(|(prefix, _)| prefix.as_deref());
        let namespaces = Vec::from_iter(prefixes.zip(uris.iter().map(String::as_str)));
        let types = Vec::from_iter(self.table.columns.iter().map(|column| column.ty));
        let paths = Vec::from_iter(paths.iter().zip(&types).map(|(path, ty)| (path.as_str(), tree::base_type(*ty))));

        let mut rows = Vec::new();
        for cells in xpath::table::rows(&document, &namespaces, &row_path, &paths)? {
            interrupt::allocate((2 + types.len()) * 2 * size_of::<Value>())?;
            let number = i32::try_from(rows.len() + 1).map_err(|_| not_yet("XMLTABLE with so many rows"))?;
            let values = cells.into_iter().enumerate().map(|(at, cell)| self.cell(at, cell, number, scope));
            rows.push(Some(record_of(types.clone(), values.collect::<Result<_>>()?)));
        }
        Ok(Value::Array(Box::new(Array::one(rows))))
    }

    /// Returns the value of the column at position `at` in the row with this `number`.
    fn cell(&self, at: usize, text: Option<String>, number: i32, scope: &mut EvalScope<'_>) -> Result<Value> {
        let column = &self.table.columns[at];
        let value = match (text, &self.columns[at].1) {
            _ if column.is_ordinality => Value::Int4(number),
            (Some(text), _) => {
                let value = kernel::input(column.ty, &text, column.typmod, scope.runtime())?;
                check_domains(column.ty, &value, scope.runtime())?;
                value
            }
            (None, Some(default)) => {
                let value = default.value(scope)?;
                interrupt::allocate(value_bytes(&value))?;
                value
            }
            (None, None) => Value::Null,
        };

        if column.not_null && value.is_null() {
            pg_bail!(NULL_VALUE_NOT_ALLOWED, "null is not allowed in column \"{}\"", column.name);
        }
        Ok(value)
    }
}

//! The functions of SQL/XML that have a syntax of their own, and XMLTABLE (manual, 9.15).

use pg::{
    Result, SqlState,
    ast::{self, Node, XmlExprOp, XmlOptionType},
    oid,
    tree::{Column, Expr, ExprKind, XmlExpr, XmlOp, XmlTable, XmlTableColumn},
    xml_name,
};

use crate::{
    Analyzer, Coercion,
    syntax::{error_at, names, nodes, position, required},
};

/// Returns a function of the grammar with its name and the types of its operands. The last type repeats, and 0 is any.
fn signature(op: XmlExprOp) -> (XmlOp, &'static str, &'static [u32]) {
    match op {
        XmlExprOp::IS_XMLCONCAT => (XmlOp::Concat, "XMLCONCAT", &[oid::XML]),
        XmlExprOp::IS_XMLELEMENT => (XmlOp::Element, "XMLELEMENT", &[0]),
        XmlExprOp::IS_XMLFOREST => (XmlOp::Forest, "XMLFOREST", &[oid::XML]),
        XmlExprOp::IS_XMLPARSE => (XmlOp::Parse, "XMLPARSE", &[oid::TEXT, oid::BOOL]),
        XmlExprOp::IS_XMLPI => (XmlOp::Pi, "XMLPI", &[oid::TEXT]),
        XmlExprOp::IS_XMLROOT => (XmlOp::Root, "XMLROOT", &[oid::XML, oid::TEXT, oid::INT4]),
        _ => (XmlOp::Document, "IS DOCUMENT", &[oid::XML]),
    }
}

fn items(list: &ast::List) -> impl Iterator<Item = &ast::ResTarget> {
    nodes(list).filter_map(|node| if let Node::ResTarget(item) = node { Some(&**item) } else { None })
}

impl Analyzer<'_> {
    /// Analyses any SQL/XML expression.
    pub(crate) fn xml_expr(&mut self, node: &Node) -> Result<Expr> {
        match node {
            Node::XmlExpr(call) => self.xml_call(call),
            Node::XmlSerialize(call) => self.xml_serialize(call),
            _ => Err(pg::Error::internal("a part of an SQL/XML expression stands alone")),
        }
    }

    /// Analyses an operand of `construct`, and casts it to a type as by assignment.
    fn xml_operand(&mut self, node: Option<&Node>, (ty, typmod): (u32, i32), construct: &str) -> Result<Expr> {
        let value = self.subexpr(required(node)?)?;
        if ty == 0 { Ok(value) } else { self.to_type(value, ty, typmod, construct) }
    }

    fn xml_call(&mut self, call: &ast::XmlExpr) -> Result<Expr> {
        let (op, construct, types) = signature(call.op);
        let mut named = Vec::<(String, Expr)>::new();
        for item in items(&call.named_args) {
            let value = self.subexpr(required(item.val.as_ref())?)?;
            let fault = |message: String| error_at(SqlState::SYNTAX_ERROR, message, position(item.location));
            let name = match (&item.name, &item.val) {
                (Some(alias), _) => xml_name(alias, false, false),
                (None, Some(Node::ColumnRef(column))) if let Some(last) = names(&column.fields).pop() => {
                    xml_name(last, true, false)
                }
                _ if op == XmlOp::Forest => {
                    return Err(fault("unnamed XML element value must be a column reference".into()));
                }
                _ => return Err(fault("unnamed XML attribute value must be a column reference".into())),
            };
            if op != XmlOp::Forest && named.iter().any(|(earlier, _)| *earlier == name) {
                return Err(fault(format!("XML attribute name \"{name}\" appears more than once")));
            }
            named.push((name, value));
        }

        let args = nodes(&call.args)
            .enumerate()
            .map(|(at, arg)| self.xml_operand(Some(arg), (types[at.min(types.len() - 1)], -1), construct));
        let args = args.collect::<Result<_>>()?;

        let name = call.name.as_deref().map(|name| xml_name(name, false, false));
        let document = call.xmloption == XmlOptionType::XMLOPTION_DOCUMENT;
        let node = Box::new(XmlExpr { op, name, named, args, document, indent: false, target: (oid::XML, -1) });
        Ok(Expr::new(ExprKind::Xml(node), if op == XmlOp::Document { oid::BOOL } else { oid::XML })
            .at(position(call.location)))
    }

    fn xml_serialize(&mut self, call: &ast::XmlSerialize) -> Result<Expr> {
        let args = vec![self.xml_operand(call.expr.as_ref(), (oid::XML, -1), "XMLSERIALIZE")?];
        let target = self.type_name(required(call.typeName.as_deref())?)?;
        let at = position(call.location);
        let document = call.xmloption == XmlOptionType::XMLOPTION_DOCUMENT;
        let node = XmlExpr {
            op: XmlOp::Serialize,
            name: None,
            named: Vec::new(),
            args,
            document,
            indent: call.indent,
            target,
        };

        let text = Expr::new(ExprKind::Xml(Box::new(node)), oid::TEXT).at(at);
        self.coerce(text, target.0, target.1, Coercion::Implicit, None)?.ok_or_else(|| {
            error_at(
                SqlState::CANNOT_COERCE,
                format!("cannot cast XMLSERIALIZE result to {}", self.type_text(target.0)),
                at,
            )
        })
    }

    /// Describes a column of XMLTABLE or JSON_TABLE.
    pub(crate) fn table_function_column(&self, name: &str, ty: u32, typmod: i32) -> Column {
        Column { name: name.to_owned(), ty, typmod, collation: self.type_collation(ty), not_null: false }
    }

    /// Analyses XMLTABLE, and returns its call and its columns.
    pub(crate) fn xml_table(&mut self, table: &ast::RangeTableFunc) -> Result<(Expr, Vec<Column>)> {
        let row_path = self.xml_operand(table.rowexpr.as_ref(), (oid::TEXT, -1), "XMLTABLE")?;
        let document = self.xml_operand(table.docexpr.as_ref(), (oid::XML, -1), "XMLTABLE")?;
        let mut node = XmlTable { namespaces: Vec::new(), row_path, document, columns: Vec::new() };
        for column in nodes(&table.columns) {
            if let Node::RangeTableFuncCol(column) = column {
                node.columns.push(self.xml_column(column, &node.columns)?);
            }
        }

        for item in items(&table.namespaces) {
            let uri = self.xml_operand(item.val.as_ref(), (oid::TEXT, -1), "XMLTABLE")?;
            let prefix = item.name.as_deref().map(str::to_owned);
            if node.namespaces.iter().any(|(earlier, _)| *earlier == prefix) {
                let message = prefix.map_or_else(
                    || "only one default namespace is allowed".to_owned(),
                    |name| format!("namespace name \"{name}\" is not unique"),
                );
                return Err(error_at(SqlState::SYNTAX_ERROR, message, position(item.location)));
            }
            node.namespaces.push((prefix, uri));
        }

        let columns = Vec::from_iter(
            node.columns.iter().map(|column| self.table_function_column(&column.name, column.ty, column.typmod)),
        );
        Ok((Expr::new(ExprKind::XmlTable(Box::new(node)), oid::RECORD).at(position(table.location)), columns))
    }

    fn xml_column(&mut self, column: &ast::RangeTableFuncCol, earlier: &[XmlTableColumn]) -> Result<XmlTableColumn> {
        let name = required(column.colname.as_ref())?.to_string();
        let at = position(column.location);
        if column.for_ordinality && earlier.iter().any(|other| other.is_ordinality) {
            return Err(error_at(SqlState::SYNTAX_ERROR, "only one FOR ORDINALITY column is allowed", at));
        }

        let (ty, typmod) = match &column.typeName {
            Some(written) if written.setof => {
                return Err(error_at(
                    SqlState::INVALID_TABLE_DEFINITION,
                    format!("column \"{name}\" cannot be declared SETOF"),
                    at,
                ));
            }
            Some(written) => self.type_name(written)?,
            None => (oid::INT4, -1),
        };

        let mut option = |node: Option<&Node>, to| node.map(|_| self.xml_operand(node, to, "XMLTABLE")).transpose();
        let path = option(column.colexpr.as_ref(), (oid::TEXT, -1))?;
        let default = option(column.coldefexpr.as_ref(), (ty, typmod))?;
        if earlier.iter().any(|other| other.name == name) {
            return Err(error_at(SqlState::SYNTAX_ERROR, format!("column name \"{name}\" is not unique"), at));
        }
        Ok(XmlTableColumn {
            name,
            ty,
            typmod,
            is_ordinality: column.for_ordinality,
            path,
            default,
            not_null: column.is_not_null,
        })
    }
}

//! The constructs of SQL/XML.

use pg::{
    Result, Value,
    tree::{Expr, XmlExpr, XmlOp, XmlTable},
};

use super::printer::{Casts, Printer};

/// Returns the SQL name that an XML name stands for, by replacing each `_xHHHH_` with its character.
fn sql_name(mut rest: &str) -> String {
    let mut name = String::new();
    while let Some(first) = rest.chars().next() {
        let digits = rest.get(..7).and_then(|escape| escape.strip_prefix("_x")?.strip_suffix('_'));
        let escaped = digits.and_then(|digits| char::from_u32(u32::from_str_radix(digits, 16).ok()?));
        name.push(escaped.unwrap_or(first));
        rest = &rest[if escaped.is_some() { 7 } else { first.len_utf8() }..];
    }
    name
}

impl<'t> Printer<'t> {
    fn xml_attributes(&mut self, open: &str, named: &'t [(String, Expr)]) -> Result<()> {
        self.between(open, ")", |printer| {
            printer
                .separated(named, ", ", |printer, (name, value)| printer.aliased(value, &sql_name(name), Casts::Shown))
        })
    }

    pub(super) fn xml(&mut self, call: &'t XmlExpr) -> Result<()> {
        let option = if call.document { "DOCUMENT" } else { "CONTENT" };
        let constant = |at: usize| call.args.get(at).and_then(Expr::as_const);
        match call.op {
            XmlOp::Concat => return self.arguments("XMLCONCAT(", &call.args),
            XmlOp::Forest => return self.xml_attributes("XMLFOREST(", &call.named),
            XmlOp::Document => {
                return self.parenthesized_if(self.names.is_stored(), |printer| {
                    printer.between("", " IS DOCUMENT", |printer| {
                        printer.parenthesized_if(printer.names.is_pretty(), |printer| {
                            printer.separated(&call.args, "", |printer, arg| printer.expr(arg, Casts::Hidden))
                        })
                    })
                });
            }
            XmlOp::Element | XmlOp::Pi => {
                let open = if call.op == XmlOp::Pi { "XMLPI(NAME " } else { "XMLELEMENT(NAME " };
                self.name(open, &sql_name(call.name.as_deref().unwrap_or_default()));
                if !call.named.is_empty() {
                    self.xml_attributes(", XMLATTRIBUTES(", &call.named)?;
                }
                self.push_if(!call.args.is_empty(), ", ");
                self.list(&call.args)?;
            }
            XmlOp::Parse => {
                let spaces =
                    if constant(1) == Some(&Value::Bool(true)) { " PRESERVE WHITESPACE" } else { " STRIP WHITESPACE" };
                self.between(&format!("XMLPARSE({option} "), spaces, |printer| printer.list(call.args.first()))?;
            }
            XmlOp::Root => {
                self.between("XMLROOT(", ", VERSION ", |printer| printer.list(call.args.first()))?;
                match call.args.get(1).filter(|_| constant(1) != Some(&Value::Null)) {
                    Some(version) => self.expr(version, Casts::Hidden)?,
                    None => self.push("NO VALUE"),
                }
                let standalone = constant(2)
                    .and_then(|number| ["YES", "NO", "NO VALUE"].get(usize::try_from(number.as_i64()?).ok()?).copied());
                if let Some(words) = standalone {
                    self.out.extend([", STANDALONE ", words]);
                }
            }
            XmlOp::Serialize => {
                self.between(&format!("XMLSERIALIZE({option} "), "", |printer| printer.list(&call.args))?;
                self.type_name(" AS ", call.target.0, call.target.1)?;
                self.push(if call.indent { " INDENT" } else { " NO INDENT" });
            }
        }
        self.push(")");
        Ok(())
    }

    pub(super) fn xml_table(&mut self, table: &'t XmlTable) -> Result<()> {
        self.push("XMLTABLE(");
        if !table.namespaces.is_empty() {
            self.push("XMLNAMESPACES (");
            self.separated(&table.namespaces, ", ", |printer, (prefix, uri)| match prefix {
                Some(prefix) => printer.aliased(uri, prefix, Casts::Shown),
                None => printer.between("DEFAULT ", "", |printer| printer.expr(uri, Casts::Shown)),
            })?;
            self.push("), ");
        }

        self.arguments("(", [&table.row_path])?;
        self.arguments(" PASSING (", [&table.document])?;
        self.between(" COLUMNS ", ")", |printer| {
            printer.separated(&table.columns, ", ", |printer, column| {
                printer.name("", &column.name);
                if column.is_ordinality {
                    printer.push(" FOR ORDINALITY");
                    return Ok(());
                }
                printer.type_name(" ", column.ty, column.typmod)?;
                column.default.iter().try_for_each(|value| printer.arguments(" DEFAULT (", [value]))?;
                column.path.iter().try_for_each(|path| printer.arguments(" PATH (", [path]))?;
                printer.push_if(column.not_null, " NOT NULL");
                Ok(())
            })
        })
    }
}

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
        self.between(open, ")", |own| {
            own.separated(named, ", ", |own, (name, value)| own.aliased(value, &sql_name(name), Casts::Shown))
        })
    }

    pub(super) fn xml(&mut self, call: &'t XmlExpr) -> Result<()> {
        let option = if call.document { "DOCUMENT" } else { "CONTENT" };
        let constant = |at: usize| call.args.get(at).and_then(Expr::as_const);
        match call.op {
            XmlOp::Concat => return self.arguments("XMLCONCAT(", &call.args),
            XmlOp::Forest => return self.xml_attributes("XMLFOREST(", &call.named),
            XmlOp::Document => {
                return self.parenthesized_if(self.names.is_stored(), |own| {
                    own.between("", " IS DOCUMENT", |own| {
                        own.parenthesized_if(own.names.is_pretty(), |own| {
                            own.separated(&call.args, "", |own, arg| own.expr(arg, Casts::Hidden))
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
                self.between(&format!("XMLPARSE({option} "), spaces, |own| own.list(call.args.first()))?;
            }
            XmlOp::Root => {
                self.between("XMLROOT(", ", VERSION ", |own| own.list(call.args.first()))?;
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
                self.between(&format!("XMLSERIALIZE({option} "), "", |own| own.list(&call.args))?;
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
            self.separated(&table.namespaces, ", ", |own, (prefix, uri)| match prefix {
                Some(prefix) => own.aliased(uri, prefix, Casts::Shown),
                None => own.between("DEFAULT ", "", |own| own.expr(uri, Casts::Shown)),
            })?;
            self.push("), ");
        }

        self.arguments("(", [&table.row_path])?;
        self.arguments(" PASSING (", [&table.document])?;
        self.between(" COLUMNS ", ")", |own| {
            own.separated(&table.columns, ", ", |own, column| {
                own.name("", &column.name);
                if column.is_ordinality {
                    own.push(" FOR ORDINALITY");
                    return Ok(());
                }
                own.type_name(" ", column.ty, column.typmod)?;
                column.default.iter().try_for_each(|value| own.arguments(" DEFAULT (", [value]))?;
                column.path.iter().try_for_each(|path| own.arguments(" PATH (", [path]))?;
                own.push_if(column.not_null, " NOT NULL");
                Ok(())
            })
        })
    }
}

//! The constructs of SQL/JSON.

use pg::{
    Result, Value, oid,
    tree::{
        Expr, ExprKind, JsonBehavior, JsonBehaviorKind, JsonCtor, JsonCtorKind, JsonExpr, JsonExprOp, JsonFormat,
        JsonFormatKind, JsonReturning, JsonTable, JsonTablePlan, JsonTableScan, JsonValue, JsonWrapper,
    },
};

use super::{
    call::JsonSyntax,
    constant::TypeLabel,
    names::{identifier, literal},
    printer::{Casts, Printer, STEP, malformed},
};

/// The indentation of the parts of JSON_TABLE.
const LEVEL: isize = STEP / 2;

fn format_words(format: JsonFormat) -> String {
    let encoding = ["", " ENCODING UTF8", " ENCODING UTF16", " ENCODING UTF32"][format.encoding as usize];
    if format.kind == JsonFormatKind::Json { format!(" FORMAT JSON{encoding}") } else { String::new() }
}

/// Appends the paths of a plan to `all`, in the order of the text.
fn collect_paths<'p>(plan: &'p JsonTablePlan, all: &mut Vec<&'p JsonTableScan>) {
    match plan {
        JsonTablePlan::Scan(scan) => all.push(scan),
        JsonTablePlan::Sibling(left, right) => [left, right].into_iter().for_each(|side| collect_paths(side, all)),
    }
}

impl<'t> Printer<'t> {
    pub(super) fn json_value(&mut self, value: &'t JsonValue) -> Result<()> {
        self.between("", &format_words(value.format), |printer| {
            printer.expr(value.formatted.strip_implicit(), Casts::Hidden)
        })
    }

    /// Returns a RETURNING clause. Only `jsonb` has another format than JSON by default.
    fn returning_words(&self, returning: JsonReturning) -> Result<String> {
        let format = if returning.ty == oid::JSONB { format_words(returning.format) } else { String::new() };
        Ok(format!(" RETURNING {}{format}", self.names.type_name(returning.ty, returning.typmod)?))
    }

    pub(super) fn json_constructor(&mut self, call: &'t JsonCtor) -> Result<()> {
        use JsonCtorKind::{Array, ArrayAgg, ArrayQuery, Object, ObjectAgg, Parse, Scalar, Serialize};
        let (on_object, on_array) = if call.absent_on_null { (" ABSENT ON NULL", "") } else { ("", " NULL ON NULL") };
        let (name, nulls) = match call.kind {
            Object => ("JSON_OBJECT", on_object),
            ObjectAgg => ("JSON_OBJECTAGG", on_object),
            Array | ArrayQuery => ("JSON_ARRAY", on_array),
            ArrayAgg => ("JSON_ARRAYAGG", on_array),
            Parse => ("JSON", ""),
            Scalar => ("JSON_SCALAR", ""),
            Serialize => ("JSON_SERIALIZE", ""),
        };

        let returning =
            if matches!(call.kind, Parse | Scalar) { String::new() } else { self.returning_words(call.returning)? };
        let options = &format!("{nulls}{}{returning}", if call.unique { " WITH UNIQUE KEYS" } else { "" });
        match call.func.as_ref().map(|inner| (inner, &inner.kind)) {
            Some((_, ExprKind::Agg(inner))) => self.aggregate(inner, Some(JsonSyntax { name, options })),
            Some((_, ExprKind::Window(inner))) => self.window_call(inner, Some(JsonSyntax { name, options })),
            Some((computed, _)) => self.expr(computed, Casts::Shown),
            None => self.between(&format!("{name}("), &format!("{options})"), |printer| {
                let members = call.args.chunks(if call.kind == Object { 2 } else { 1 });
                printer.separated(members, ", ", |printer, member| {
                    printer.separated(member, " : ", |printer, part| printer.expr(part, Casts::Shown))
                })
            }),
        }
    }

    fn json_path(&mut self, path: &'t Expr, casts: Casts) -> Result<()> {
        match path.as_const() {
            Some(value) => self.constant(path, value, TypeLabel::Never),
            None => self.expr(path, casts),
        }
    }

    pub(super) fn json_query_function(&mut self, call: &'t JsonExpr, casts: Casts) -> Result<()> {
        let open = ["JSON_EXISTS(", "JSON_QUERY(", "JSON_VALUE("][call.op as usize];
        self.between(open, ", ", |printer| printer.expr(&call.formatted, casts))?;
        self.json_path(&call.path, casts)?;
        self.push_if(!call.passing.is_empty(), " PASSING ");
        self.separated(&call.passing, ", ", |printer, (name, value)| printer.aliased(value, name, casts))?;
        if call.op != JsonExprOp::Exists {
            self.push(&self.returning_words(call.returning)?);
        }
        self.between("", ")", |printer| printer.json_options(call))
    }

    /// Writes `value AS name`.
    pub(super) fn aliased(&mut self, value: &'t Expr, name: &str, casts: Casts) -> Result<()> {
        self.between("", &format!(" AS {}", identifier(name)), |printer| printer.expr(value, casts))
    }

    /// Writes the clauses on wrappers and quotes, and the behaviours that are not the default.
    fn json_options(&mut self, call: &'t JsonExpr) -> Result<()> {
        if call.op == JsonExprOp::Query {
            self.push(match call.wrapper {
                JsonWrapper::Conditional => " WITH CONDITIONAL WRAPPER",
                JsonWrapper::Unconditional => " WITH UNCONDITIONAL WRAPPER",
                JsonWrapper::None => " WITHOUT WRAPPER",
            });
            self.push(if call.omit_quotes { " OMIT QUOTES" } else { " KEEP QUOTES" });
        }

        let usual = if call.op == JsonExprOp::Exists { JsonBehaviorKind::False } else { JsonBehaviorKind::Null };
        for (event, behavior) in [(" ON EMPTY", call.on_empty.as_ref()), (" ON ERROR", Some(&call.on_error))] {
            let Some(JsonBehavior { kind, expr, .. }) = behavior.filter(|behavior| behavior.kind != usual) else {
                continue;
            };
            self.out.extend([" ", kind.name()]);
            if let Some(value) = expr.as_ref().filter(|_| *kind == JsonBehaviorKind::Default) {
                let casts = if self.names.is_stored() { Casts::Hidden } else { Casts::Shown };
                self.between(" ", "", |printer| printer.expr(value, casts))?;
            }
            self.push(event);
        }
        Ok(())
    }

    fn row_path(&mut self, path: &Value, name: &str) -> Result<()> {
        self.push(&literal(&self.names.value_text(oid::JSONPATH, path)?));
        self.name(" AS ", name);
        Ok(())
    }

    pub(super) fn json_table(&mut self, table: &'t JsonTable) -> Result<()> {
        let JsonTablePlan::Scan(root) = &table.plan else { return Err(malformed("JSON_TABLE without a path")) };
        self.push("JSON_TABLE(");
        self.line(LEVEL, "");
        self.between("", ", ", |printer| printer.expr(&table.context, Casts::Shown))?;
        self.row_path(&root.path, &root.name)?;

        if !table.passing.is_empty() {
            self.push(" ");
            self.line(0, "PASSING ");
            self.state.indent += LEVEL;
            self.separated(&table.passing, ", ", |printer, (name, value)| {
                printer.line(0, "");
                printer.aliased(value, name, Casts::Hidden)
            })?;
            self.state.indent -= LEVEL;
        }

        self.json_columns(table, root)?;
        self.push_if(table.on_error != JsonBehaviorKind::EmptyArray, &format!(" {} ON ERROR", table.on_error.name()));
        self.line(-LEVEL, ")");
        Ok(())
    }

    fn json_columns(&mut self, table: &'t JsonTable, scan: &'t JsonTableScan) -> Result<()> {
        self.push(" ");
        self.line(0, "COLUMNS (");
        self.state.indent += LEVEL;
        self.separated(table.columns.get(scan.columns.clone()).unwrap_or_default(), ", ", |printer, column| {
            printer.line(0, &identifier(&column.name));
            let Some(Expr { kind: ExprKind::JsonExpr(call), .. }) = &column.expr else {
                printer.push(" FOR ORDINALITY");
                return Ok(());
            };
            printer.type_name(" ", column.ty, column.typmod)?;
            printer.push_if(call.op == JsonExprOp::Exists, " EXISTS");
            if call.op == JsonExprOp::Query && printer.names.is_string(column.ty) {
                printer.push(" FORMAT JSON");
            }
            printer.between(" PATH ", "", |printer| printer.json_path(&call.path, Casts::Shown))?;
            printer.json_options(call)
        })?;

        let mut nested = Vec::new();
        if let Some(plan) = &scan.child {
            collect_paths(plan, &mut nested);
        }
        for (at, inner) in nested.into_iter().enumerate() {
            self.push(if at > 0 || !scan.columns.is_empty() { ", " } else { " " });
            self.line(0, "NESTED PATH ");
            self.row_path(&inner.path, &inner.name)?;
            self.json_columns(table, inner)?;
        }
        self.line(-LEVEL, ")");
        Ok(())
    }
}

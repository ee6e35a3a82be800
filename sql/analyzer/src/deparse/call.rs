//! Calls of functions, aggregates and window functions, with the keys that they and queries sort by.

use pg::{
    Result,
    catalog::AggregateKind,
    oid,
    tree::{Aggref, Expr, ExprKind, Frame, FrameBound, Func, FuncForm, SortGroup, WindowClause, WindowFunc},
};

use super::{
    constant::TypeLabel,
    expr::Parent,
    names::{identifier, literal, require_row},
    printer::{Casts, Printer, malformed},
};
use crate::Analyzer;

/// The syntax of an SQL/JSON aggregate, which replaces that of a call of the aggregate behind it.
pub(super) struct JsonSyntax<'s> {
    pub name: &'s str,
    /// The clauses before the closing parenthesis.
    pub options: &'s str,
}

/// Returns whether the text of an expression has the form of a call, which FROM and index keys take as it is.
pub(super) fn looks_like_call(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Func(call) => matches!(call.form, FuncForm::Call | FuncForm::SqlSyntax),
        ExprKind::NullIf { .. } | ExprKind::Coalesce(_) | ExprKind::MinMax { .. } => true,
        other => matches!(other, ExprKind::SqlValue(_) | ExprKind::Xml(_) | ExprKind::JsonExpr(_)),
    }
}

/// Returns the keyword syntax of a built-in function. A digit stands for the argument at that position. After `~` the
/// argument is an operand, and after `!` it is a constant that is written as a keyword.
fn keyword_syntax(name: &str, args: &[Expr]) -> Option<&'static str> {
    let has_pattern = args.get(1).is_some_and(|second| second.ty == oid::TEXT);
    Some(match (name, args.len()) {
        ("timezone", 1) => "(~0 AT LOCAL)",
        ("timezone", 2) => "(~1 AT TIME ZONE ~0)",
        ("overlaps", 4) => "((0, 1) OVERLAPS (2, 3))",
        ("extract", 2) => "EXTRACT(!0 FROM 1)",
        ("is_normalized", 1) => "(~0 IS NORMALIZED)",
        ("is_normalized", 2) => "(~0 IS !1 NORMALIZED)",
        ("normalize", 1) => "NORMALIZE(0)",
        ("normalize", 2) => "NORMALIZE(0, !1)",
        ("pg_collation_for", 1) => "COLLATION FOR (0)",
        ("overlay", 3) => "OVERLAY(0 PLACING 1 FROM 2)",
        ("overlay", 4) => "OVERLAY(0 PLACING 1 FROM 2 FOR 3)",
        ("position", 2) => "POSITION((1) IN (0))",
        ("substring", 2) if !has_pattern => "SUBSTRING(0 FROM 1)",
        ("substring", 3) if has_pattern => "SUBSTRING(0 SIMILAR 1 ESCAPE 2)",
        ("substring", 3) => "SUBSTRING(0 FROM 1 FOR 2)",
        ("btrim", 1) => "TRIM(BOTH FROM 0)",
        ("btrim", 2) => "TRIM(BOTH 1 FROM 0)",
        ("ltrim", 1) => "TRIM(LEADING FROM 0)",
        ("ltrim", 2) => "TRIM(LEADING 1 FROM 0)",
        ("rtrim", 1) => "TRIM(TRAILING FROM 0)",
        ("rtrim", 2) => "TRIM(TRAILING 1 FROM 0)",
        ("system_user", 0) => "SYSTEM_USER",
        ("xmlexists", 2) => "XMLEXISTS((0) PASSING (1))",
        _ => return None,
    })
}

impl<'t> Printer<'t> {
    pub(super) fn call(&mut self, call: &'t Func) -> Result<()> {
        if call.form == FuncForm::SqlSyntax
            && let Some(syntax) =
                keyword_syntax(&require_row(self.names.old.function(call.oid), "function", call.oid)?.name, &call.args)
        {
            return self.keyword_call(syntax, &call.args);
        }
        self.open_call(call.oid, &call.args)?;
        self.between("", ")", |printer| printer.call_arguments(&call.args, call.variadic))
    }

    fn keyword_call(&mut self, syntax: &str, args: &'t [Expr]) -> Result<()> {
        let mut previous = ' ';
        for letter in syntax.chars() {
            match (letter.to_digit(10).and_then(|at| args.get(at as usize)), previous) {
                (Some(arg), '~') => self.operand(arg, Casts::Hidden, Parent::Other)?,
                (Some(arg), '!') if let Some(word) = arg.as_const().and_then(|value| value.as_str()) => {
                    let name = if syntax.starts_with("EXTRACT") { identifier(word) } else { word.to_owned() };
                    self.push(&if self.names.is_stored() && name != word { literal(word) } else { name });
                }
                (Some(arg), _) => self.expr(arg, Casts::Hidden)?,
                (None, _) if matches!(letter, '~' | '!') => {}
                (None, _) => self.out.push(letter),
            }
            previous = letter;
        }
        Ok(())
    }

    /// Writes the name of a function and the opening parenthesis.
    fn open_call(&mut self, function: u32, args: &[Expr]) -> Result<()> {
        let mut name = self.names.called_name(function, &Vec::from_iter(args.iter().map(|arg| arg.ty)))?;
        if self.state.is_in_group_by && matches!(name.as_str(), "cube" | "rollup") {
            name = self.names.qualified_function_name(function)?;
        }
        self.out.extend([&name, "("]);
        Ok(())
    }

    fn call_arguments(&mut self, args: &'t [Expr], is_variadic: bool) -> Result<()> {
        self.separated(args.iter().enumerate(), ", ", |printer, (at, arg)| {
            printer.push_if(is_variadic && at + 1 == args.len(), "VARIADIC ");
            printer.expr(arg, Casts::Shown)
        })
    }

    /// Writes the name and the arguments of an SQL/JSON aggregate.
    fn open_json_call(&mut self, json: &JsonSyntax<'_>, args: &'t [Expr]) -> Result<()> {
        self.out.extend([json.name, "("]);
        self.separated(args, " : ", |printer, arg| printer.expr(arg, Casts::Shown))
    }

    fn close_call(&mut self, json: Option<JsonSyntax<'_>>, filter: Option<&'t Expr>) -> Result<()> {
        self.out.extend([json.map_or("", |json| json.options), ")"]);
        let Some(condition) = filter else { return Ok(()) };
        self.between(" FILTER (WHERE ", ")", |printer| printer.expr(condition, Casts::Hidden))
    }

    pub(super) fn aggregate(&mut self, call: &'t Aggref, json: Option<JsonSyntax<'_>>) -> Result<()> {
        let args = call.args.get(..call.nargs).unwrap_or(&call.args);
        let is_ordered_set = call.kind != AggregateKind::Normal as u8;
        if let Some(json) = &json {
            self.open_json_call(json, args)?;
        } else if is_ordered_set {
            self.open_call(call.oid, &[])?;
            self.list(&call.direct)?;
        } else {
            self.open_call(call.oid, args)?;
            self.push_if(!call.distinct.is_empty(), "DISTINCT ");
            self.push_if(call.star, "*");
            match args {
                // The grammar has no VARIADIC after DISTINCT.
                [fixed @ .., Expr { kind: ExprKind::Array { elements, .. }, .. }]
                    if call.variadic && !call.distinct.is_empty() =>
                {
                    self.separated(fixed.iter().chain(elements), ", ", |printer, arg| printer.expr(arg, Casts::Shown))?
                }
                _ => self.call_arguments(args, call.variadic)?,
            }
        }

        self.push_if(!call.order.is_empty(), if is_ordered_set { ") WITHIN GROUP (ORDER BY " } else { " ORDER BY " });
        self.separated(&call.order, ", ", |printer, key| {
            let expr = call.args.get(key.target).ok_or_else(|| malformed("the sort key of an aggregate"))?;
            printer.sort_expression(expr)?;
            printer.sort_order(key, expr.ty)
        })?;
        self.close_call(json, call.filter.as_deref())
    }

    pub(super) fn window_call(&mut self, call: &'t WindowFunc, json: Option<JsonSyntax<'_>>) -> Result<()> {
        if let Some(json) = &json {
            self.open_json_call(json, &call.args)?;
        } else {
            self.open_call(call.oid, &call.args)?;
            self.push_if(call.star, "*");
            let is_packed = self.names.old.function(call.oid).is_some_and(|row| ![0, oid::ANY].contains(&row.variadic));
            self.call_arguments(&call.args, is_packed)?;
        }
        self.close_call(json, call.filter.as_deref())?;

        self.push(" OVER ");
        match self.level(0)?.query.windows.get(call.winref.wrapping_sub(1)) {
            Some(WindowClause { name: Some(name), .. }) => self.name("", name),
            Some(window) => self.window(window)?,
            None => self.push("(?)"),
        }
        Ok(())
    }

    /// Writes the definition of a window, in its parentheses.
    pub(super) fn window(&mut self, window: &'t WindowClause) -> Result<()> {
        let mut parts = Vec::from_iter(window.refname.as_deref().map(identifier));
        if window.refname.is_none() && !window.partition.is_empty() {
            let write_key = |printer: &mut Self, key: &SortGroup| printer.sort_expression(printer.target(key.target)?);
            parts.push(self.text(|printer| {
                printer.between("PARTITION BY ", "", |printer| printer.separated(&window.partition, ", ", write_key))
            })?);
        }
        if !window.copied_order && !window.order.is_empty() {
            let write_key = |printer: &mut Self, key: &SortGroup| {
                printer.sort_expression(printer.target(key.target)?)?;
                printer.sort_order(key, printer.target(key.target)?.ty)
            };
            parts.push(self.text(|printer| {
                printer.between("ORDER BY ", "", |printer| printer.separated(&window.order, ", ", write_key))
            })?);
        }
        if window.frame.is_explicit {
            parts.push(self.text(|printer| printer.frame(&window.frame))?);
        }

        self.push(&format!("({})", parts.join(" ")));
        Ok(())
    }

    fn frame(&mut self, frame: &'t Frame) -> Result<()> {
        self.push(["RANGE ", "ROWS ", "GROUPS "][frame.mode as usize]);
        self.push_if(frame.has_between, "BETWEEN ");
        let ends = [(frame.start_bound, &frame.start), (frame.end_bound, &frame.end)];
        self.separated(
            ends.into_iter().take(1 + usize::from(frame.has_between)),
            " AND ",
            |printer, (bound, offset)| {
                let words = match bound {
                    FrameBound::UnboundedPreceding => "UNBOUNDED PRECEDING",
                    FrameBound::Preceding => " PRECEDING",
                    FrameBound::CurrentRow => "CURRENT ROW",
                    FrameBound::Following => " FOLLOWING",
                    FrameBound::UnboundedFollowing => "UNBOUNDED FOLLOWING",
                };
                printer.between("", words, |printer| {
                    offset.iter().try_for_each(|offset| printer.expr(offset, Casts::Hidden))
                })
            },
        )?;
        self.push(["", " EXCLUDE CURRENT ROW", " EXCLUDE GROUP", " EXCLUDE TIES"][frame.exclusion as usize]);
        Ok(())
    }

    /// Returns the expression of a target of the innermost query.
    pub(super) fn target(&self, at: usize) -> Result<&'t Expr> {
        Ok(&self.level(0)?.query.targets.get(at).ok_or_else(|| malformed("a key without a target"))?.expr)
    }

    /// Writes a key of sorting or grouping so that it is not read as a position, an output name or a ROLLUP.
    pub(super) fn sort_expression(&mut self, expr: &'t Expr) -> Result<()> {
        if let Some(value) = expr.as_const() {
            return self.constant(expr, value, TypeLabel::Always);
        }
        if self.names.is_stored() && self.whole_row(expr).is_some() {
            return self.expr(expr, Casts::Shown);
        }
        if let Some(column) = self.column_name(expr)? {
            let mut outputs = self.level(0)?.query.outputs().enumerate();
            let is_hidden = outputs.any(|(at, other)| {
                Some(self.state.output.names.get(at).unwrap_or(&other.name)) == column.name.as_ref()
                    && other.expr != *expr
            });
            self.column(&column, self.state.qualifies || (is_hidden && !self.state.is_in_group_by));
            return Ok(());
        }

        let is_call = match &expr.kind {
            ExprKind::Func(call) => !matches!(call.form, FuncForm::Operator(_)),
            other => matches!(other, ExprKind::Agg(_) | ExprKind::Window(_) | ExprKind::JsonCtor(_)),
        };
        self.parenthesized_if(is_call || self.names.is_pretty(), |printer| printer.expr(expr, Casts::Shown))
    }

    /// Writes the direction of a sort key of the type `ty`, as far as it differs from the default.
    pub(super) fn sort_order(&mut self, key: &SortGroup, ty: u32) -> Result<()> {
        let usual = Analyzer::new(self.names.old, self.names.session).sort_operators(ty);
        let nulls = if key.nulls_first { " NULLS FIRST" } else { " NULLS LAST" };
        if key.operator == usual.less || key.operator == usual.greater {
            let is_descending = key.operator != usual.less;
            self.push_if(is_descending, " DESC");
            self.push_if(key.nulls_first != is_descending, nulls);
        } else {
            self.out.extend([" USING ", &self.names.operator_name(key.operator)?, nulls]);
        }
        Ok(())
    }
}

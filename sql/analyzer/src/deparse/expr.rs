//! Expressions: columns, operators, casts, rows, arrays and subqueries.

use pg::{
    Result,
    catalog::Type,
    oid,
    tree::{
        BoolOp, Case, CastForm, Expr, ExprKind, Func, FuncForm, Query, SqlValue, SubLink, SubLinkKind, Subscript, Var,
    },
};

use super::{
    constant::TypeLabel,
    names::{identifier, require_row},
    namespace::Namespace,
    printer::{Casts, Output, Printer, STEP, malformed},
};

/// The system columns, from the attribute number −1 down.
const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];

/// The construct that an operand belongs to.
#[derive(Clone, Copy)]
pub(super) enum Parent {
    /// An arithmetic operator of this precedence. The flag is true for its left operand.
    Arithmetic(u8, bool),
    Bool(BoolOp),
    Other,
}

/// A column as the text names it.
pub(super) struct ColumnName {
    /// It is empty for a merged column of a join without an alias.
    pub qualifier: String,
    /// `None` for the whole row.
    pub name: Option<String>,
}

/// Returns the operator and the operands of an expression that applies one.
pub(super) fn as_operation(expr: &Expr) -> Option<(u32, &[Expr])> {
    match &expr.kind {
        ExprKind::Func(Func { form: FuncForm::Operator(operator), args, .. }) => Some((*operator, args)),
        _ => None,
    }
}

impl<'t> Printer<'t> {
    pub(super) fn expr(&mut self, expr: &'t Expr, casts: Casts) -> Result<()> {
        if let Some(text) = self.reference.and_then(|reference| reference(expr)) {
            self.push(&text);
            return Ok(());
        }
        if let Some(text) = self.whole_row(expr).map(|row| row.text(self.names.is_stored())) {
            self.push(&text);
            return Ok(());
        }
        if let Some(column) = self.column_name(expr)? {
            self.column(&column, self.state.qualifies);
            return Ok(());
        }
        if let Some((operand, form)) = expr.as_cast() {
            return self.cast(expr, operand, form, casts);
        }

        match &expr.kind {
            ExprKind::Const(value) => self.constant(expr, value, TypeLabel::IfNeeded),
            ExprKind::Func(Func { form: FuncForm::Operator(operator), args, .. }) => {
                self.operation(expr, *operator, args)
            }
            ExprKind::Func(call) => self.call(call),
            ExprKind::Agg(call) => self.aggregate(call, None),
            ExprKind::Window(call) => self.window_call(call, None),
            ExprKind::Grouping(call) => self.arguments("GROUPING(", &call.args),
            ExprKind::Coalesce(args) => self.arguments("COALESCE(", args),
            ExprKind::MinMax { greatest, args, .. } => {
                self.arguments(if *greatest { "GREATEST(" } else { "LEAST(" }, args)
            }
            ExprKind::NullIf { operator, args, .. } => {
                self.arguments(&format!("NULLIF({}", self.names.marker(*operator)), args)
            }
            ExprKind::NamedArg(named) => {
                self.between(&(identifier(&named.name) + " => "), "", |printer| printer.expr(&named.arg, casts))
            }
            // The element in the second argument of `pg_cast_elements`.
            ExprKind::CaseTest if self.names.is_stored() => self.type_name("NULL::", expr.ty, -1),
            ExprKind::Subscript(part) => self.subscript(part),
            ExprKind::FieldSelect(row, field) => self.field_select(row, *field),
            ExprKind::FieldStore(store) => self.arguments("ROW(", store.fields.iter().map(|(_, value)| value)),
            ExprKind::Case(case) => self.case(case),
            ExprKind::Row(fields, form) => self.row(expr, fields, *form),
            ExprKind::JoinRow(row) => self.arguments("ROW(", &row.fields),
            ExprKind::RowCompare(rows) => self.between("(", ")", |printer| printer.row_comparison(&rows.ops)),
            ExprKind::Array { elements, .. } if elements.is_empty() => self.type_name("ARRAY[]::", expr.ty, -1),
            ExprKind::Array { elements, .. } => self.between("ARRAY[", "]", |printer| printer.list(elements)),
            ExprKind::SubLink(link) => self.sublink(link),
            ExprKind::JsonValue(value) => self.json_value(value),
            ExprKind::JsonCtor(call) => self.json_constructor(call),
            ExprKind::JsonExpr(call) => self.json_query_function(call, casts),
            ExprKind::JsonTable(table) => self.json_table(table),
            ExprKind::Xml(call) => self.xml(call),
            ExprKind::XmlTable(table) => self.xml_table(table),
            _ if let Some(words) = self.keyword(expr) => self.between(&words, "", |_| Ok(())),
            _ => self.parenthesized_if(!self.names.is_pretty(), |printer| printer.predicate(expr, casts)),
        }
    }

    /// Writes expressions with commas between them.
    pub(super) fn list(&mut self, items: impl IntoIterator<Item = &'t Expr>) -> Result<()> {
        self.separated(items, ", ", |printer, item| printer.expr(item, Casts::Shown))
    }

    /// Writes `open`, a list and a closing parenthesis.
    pub(super) fn arguments(&mut self, open: &str, items: impl IntoIterator<Item = &'t Expr>) -> Result<()> {
        self.between(open, ")", |printer| printer.list(items))
    }

    /// Writes an item of a list in which `t.*` would stand for the columns of `t`, so that a whole row needs a cast.
    pub(super) fn row_item(&mut self, item: &'t Expr, casts: Casts) -> Result<()> {
        self.expr(item, casts)?;
        let inner = if casts == Casts::Hidden { item.strip_implicit() } else { item };
        let is_whole_row = match &inner.kind {
            ExprKind::JoinRow(_) => self.whole_row(inner).is_some(),
            _ => self.reference.is_none() && inner.as_var().is_some_and(|var| var.attnum == 0),
        };
        if is_whole_row { self.type_label(inner) } else { Ok(()) }
    }

    /// Returns the text of an expression without operands.
    fn keyword(&self, expr: &Expr) -> Option<String> {
        let timed = |word: &str, precision: &Option<i32>| {
            precision.map_or_else(|| word.to_owned(), |digits| format!("{word}({digits})"))
        };
        let word = match &expr.kind {
            ExprKind::Param(number) => return Some(self.parameter(*number)),
            ExprKind::CurrentOf(cursor) => {
                let name = cursor.args.first()?;
                return Some(format!(
                    "CURRENT OF {}",
                    self.keyword(name).or_else(|| name.as_const()?.as_str().map(identifier))?
                ));
            }
            ExprKind::DomainValue => "VALUE",
            ExprKind::Default => "DEFAULT",
            ExprKind::MergeAction => "MERGE_ACTION()",
            ExprKind::CaseTest => "CASE_TEST_EXPR",
            ExprKind::SqlValue(value) => match value {
                SqlValue::CurrentTime(precision) => return Some(timed("CURRENT_TIME", precision)),
                SqlValue::CurrentTimestamp(precision) => return Some(timed("CURRENT_TIMESTAMP", precision)),
                SqlValue::LocalTime(precision) => return Some(timed("LOCALTIME", precision)),
                SqlValue::LocalTimestamp(precision) => return Some(timed("LOCALTIMESTAMP", precision)),
                SqlValue::CurrentDate => "CURRENT_DATE",
                SqlValue::CurrentRole => "CURRENT_ROLE",
                SqlValue::CurrentUser => "CURRENT_USER",
                SqlValue::User => "USER",
                SqlValue::SessionUser => "SESSION_USER",
                SqlValue::CurrentCatalog => "CURRENT_CATALOG",
                SqlValue::CurrentSchema => "CURRENT_SCHEMA",
            },
            _ => return None,
        };
        Some(word.to_owned())
    }

    /// Returns the text of a parameter. An argument has its function's name too where a column could hide it.
    fn parameter(&self, number: usize) -> String {
        let function = self.names.function.filter(|_| !self.names.is_stored());
        match function.and_then(|(function, names)| Some((function, names.get(number.checked_sub(1)?)?))) {
            Some((_, name)) if name.is_empty() => format!("${number}"),
            Some((_, name)) if self.levels.iter().all(|level| level.relations.is_empty()) => identifier(name),
            Some((function, name)) => format!("{}.{}", identifier(function), identifier(name)),
            None => format!("${number}"),
        }
    }

    pub(super) fn level(&self, levels_up: usize) -> Result<&Namespace<'t>> {
        self.levels.iter().rev().nth(levels_up).ok_or_else(|| malformed("a reference to an outer query"))
    }

    /// Returns the name of a column of a relation or a join, or `None` for any other expression.
    pub(super) fn column_name(&self, expr: &Expr) -> Result<Option<ColumnName>> {
        if self.reference.is_some() {
            return Ok(None);
        }
        let Some(var) = expr.as_var() else { return Ok(self.merged_column(expr)) };
        let level = self.level(var.levels_up)?;
        let local = Some(Var { levels_up: 0, ..var });
        let mut aliased = level.joins.iter().rev().filter(|(join, item)| item.has_alias && level.is_closed(join));
        let of_join = aliased
            .find_map(|(join, item)| Some((item, join.columns.iter().position(|(_, value)| value.as_var() == local)?)));

        let relation = level.relations.get(var.relation).ok_or_else(|| malformed("a column of an unknown relation"))?;
        let index = usize::from(var.attnum.unsigned_abs()).wrapping_sub(1);
        let (item, name) = match (of_join, var.attnum) {
            (Some((item, position)), _) => (item, item.column(position).cloned()),
            (None, 0) => return Ok(Some(ColumnName { qualifier: relation.name.clone(), name: None })),
            (None, 1..) => (relation, relation.column(index).cloned()),
            (None, _) => (relation, SYSTEM_COLUMNS.get(index).map(|name| (*name).to_owned())),
        };
        Ok(Some(ColumnName {
            qualifier: item.name.clone(),
            name: Some(name.ok_or_else(|| malformed("a dropped column"))?),
        }))
    }

    /// Recognizes the value of a column that USING has merged into a cast or a COALESCE. All its parts have one
    /// position in the text, unlike those of the same expression when it is written out.
    fn merged_column(&self, expr: &Expr) -> Option<ColumnName> {
        if self.levels.iter().all(|level| level.joins.is_empty()) || expr.as_var().is_some() {
            return None;
        }
        let mut first = expr.strip_implicit();
        while let ExprKind::Coalesce(sides) = &first.kind {
            first = sides.first()?.strip_implicit();
        }

        let var = first.as_var().filter(|_| first.location == expr.location)?;
        let level = self.level(var.levels_up).ok()?;
        let mut local = expr.clone();
        local.lower(var.levels_up);

        let joins = level.joins.iter().rev().filter(|(join, _)| level.is_closed(join));
        let holders = joins
            .filter_map(|(join, item)| Some((join, item, join.columns.iter().position(|(_, value)| *value == local)?)));
        let (join, item, position) =
            holders.min_by_key(|(join, item, at)| (!item.has_alias, !item.has_alias && *at >= join.using.len()))?;
        let using_alias = join.using_alias.as_ref().filter(|_| self.names.is_stored() && !item.has_alias);
        Some(ColumnName {
            qualifier: using_alias.unwrap_or(&item.name).clone(),
            name: Some(item.column(position)?.clone()),
        })
    }

    pub(super) fn column(&mut self, column: &ColumnName, qualifies: bool) {
        if !column.qualifier.is_empty() && (qualifies || column.name.is_none()) {
            self.name("", &column.qualifier);
            self.push(".");
        }
        match &column.name {
            Some(name) => self.name("", name),
            None => self.push("*"),
        }
    }

    /// Returns 1 for an infix `+` or `-`, 2 for `*`, `/` or `%`, and else `None`.
    fn precedence(&self, expr: &Expr) -> Option<u8> {
        let (operator, _) = as_operation(expr).filter(|(_, operands)| operands.len() == 2 && self.names.is_pretty())?;
        match self.names.operator_name(operator).ok()?.as_str() {
            "+" | "-" => Some(1),
            "*" | "/" | "%" => Some(2),
            _ => None,
        }
    }

    /// Returns whether the pretty style can write an operand without parentheses.
    fn binds_tightly(&self, expr: &Expr, parent: Parent) -> bool {
        let is_loose = matches!(parent, Parent::Bool(_));
        match (&expr.kind, parent) {
            (ExprKind::Func(Func { form: FuncForm::Operator(_), .. }), Parent::Arithmetic(outer, is_left)) => {
                self.precedence(expr).is_some_and(|inner| inner > outer || (inner == outer && is_left))
            }
            (ExprKind::Func(call), _) => is_loose || !matches!(call.form, FuncForm::Operator(_)),
            (ExprKind::Bool(BoolOp::Or, _), _) => matches!(parent, Parent::Bool(BoolOp::Or)),
            (ExprKind::Bool(..) | ExprKind::Distinct { not: true, .. }, _) => {
                is_loose && !matches!(parent, Parent::Bool(BoolOp::Not))
            }
            (ExprKind::SubLink(_) | ExprKind::NullTest(..) | ExprKind::BooleanTest(..), _)
            | (ExprKind::Distinct { .. } | ExprKind::IsJson(_), _) => is_loose,
            (ExprKind::ScalarArrayOp { .. } | ExprKind::RowCompare(_) | ExprKind::Collate(..), _) => false,
            (ExprKind::JsonValue(value), _) => self.binds_tightly(value.formatted.strip_implicit(), Parent::Other),
            _ => expr.as_cast().is_none_or(|(operand, _)| self.binds_tightly(operand, Parent::Other)),
        }
    }

    /// Writes an operand. In the other styles than the pretty one, each operation has parentheses of its own.
    pub(super) fn operand(&mut self, expr: &'t Expr, casts: Casts, parent: Parent) -> Result<()> {
        self.parenthesized_if(self.names.is_pretty() && !self.binds_tightly(expr, parent), |printer| {
            printer.expr(expr, casts)
        })?;
        // Two bare row constructors would be compared field by field.
        let is_constructor = expr.ty == oid::RECORD && matches!(expr.kind, ExprKind::Row(..));
        self.push_if(is_constructor && self.names.is_stored(), "::record");
        Ok(())
    }

    fn operation(&mut self, expr: &Expr, operator: u32, operands: &'t [Expr]) -> Result<()> {
        let name = self.names.operator_name(operator)?;
        let precedence = self.precedence(expr);
        let parent = |is_left| precedence.map_or(Parent::Other, |level| Parent::Arithmetic(level, is_left));
        let (right, left) = operands.split_last().ok_or_else(|| malformed("an operator without operands"))?;
        self.parenthesized_if(!self.names.is_pretty(), |printer| {
            if let Some(left) = left.first() {
                printer.between("", " ", |printer| printer.operand(left, Casts::Shown, parent(true)))?;
            }
            printer.out.extend([&name, " "]);
            printer.operand(right, Casts::Shown, parent(false))
        })
    }

    /// Writes a test or a connective, or a COLLATE clause, without the parentheses around it.
    fn predicate(&mut self, expr: &'t Expr, casts: Casts) -> Result<()> {
        let (operand, casts, words) = match &expr.kind {
            ExprKind::Bool(connective, operands) => {
                self.push_if(*connective == BoolOp::Not, "NOT ");
                let word = if *connective == BoolOp::And { " AND " } else { " OR " };
                return self.separated(operands.iter().enumerate(), word, |printer, (at, operand)| {
                    // Without a cast, the grammar would merge a first operand that has the same connective.
                    let is_nested = at == 0
                        && operands.len() > 1
                        && matches!(operand.kind, ExprKind::Bool(inner, _) if inner == *connective);
                    let cast = if is_nested && printer.names.is_stored() { "::boolean" } else { "" };
                    printer
                        .between("", cast, |printer| printer.operand(operand, Casts::Hidden, Parent::Bool(*connective)))
                });
            }
            ExprKind::Distinct { operator, not, args, .. } => return self.distinct_test(*operator, *not, args),
            ExprKind::ScalarArrayOp { operator, any, args, .. } => return self.array_comparison(*operator, *any, args),
            ExprKind::NullTest(operand, is_null) => {
                (&**operand, Casts::Shown, format!(" IS {}NULL", if *is_null { "" } else { "NOT " }))
            }
            ExprKind::BooleanTest(operand, test) => {
                let words = ["TRUE", "NOT TRUE", "FALSE", "NOT FALSE", "UNKNOWN", "NOT UNKNOWN"][*test as usize];
                (&**operand, Casts::Hidden, format!(" IS {words}"))
            }
            ExprKind::IsJson(test) => {
                let item = ["", " OBJECT", " ARRAY", " SCALAR"][test.item as usize];
                let unique = if test.unique { " WITH UNIQUE KEYS" } else { "" };
                (&test.expr, Casts::Shown, format!(" IS JSON{item}{unique}"))
            }
            ExprKind::Collate(operand, collation) => {
                (&**operand, casts, format!(" COLLATE {}", self.names.collation_name(*collation)?))
            }
            _ => return Err(malformed("this kind of expression")),
        };
        self.between("", &words, |printer| printer.operand(operand, casts, Parent::Other))
    }

    /// Writes IS DISTINCT FROM. For display, its opposite is a negation.
    fn distinct_test(&mut self, operator: u32, is_negated: bool, operands: &'t [Expr]) -> Result<()> {
        let (inner_not, has_outer_not) =
            if self.names.is_stored() && is_negated { ("NOT ", false) } else { ("", is_negated) };
        let words = format!("{} IS {inner_not}DISTINCT FROM ", self.names.marker(operator));
        self.push_if(has_outer_not, "NOT ");
        self.parenthesized_if(has_outer_not && !self.names.is_pretty(), |printer| {
            printer
                .separated(operands, &words, |printer, operand| printer.operand(operand, Casts::Shown, Parent::Other))
        })
    }

    fn array_comparison(&mut self, operator: u32, is_any: bool, operands: &'t [Expr]) -> Result<()> {
        let [value, array] = operands else { return Err(malformed("ANY without two operands")) };
        self.operand(value, Casts::Shown, Parent::Other)?;
        let open = format!(" {} {} (", self.names.operator_name(operator)?, if is_any { "ANY" } else { "ALL" });
        self.between(&open, ")", |printer| {
            printer.operand(array, Casts::Shown, Parent::Other)?;
            // Without a cast, the value would be compared with the subquery's rows and not with its one array.
            let is_subquery = matches!(&array.kind, ExprKind::SubLink(link) if link.kind == SubLinkKind::Expr);
            if is_subquery { printer.type_label(array) } else { Ok(()) }
        })
    }

    fn cast(&mut self, cast: &'t Expr, operand: &'t Expr, form: CastForm, casts: Casts) -> Result<()> {
        if self.names.is_stored() && self.is_user_cast(cast, operand) {
            return self.marked_cast(cast, operand, form, None);
        }
        if let ExprKind::ArrayCoerce { element, .. } = &cast.kind
            && self.names.is_stored()
            && let Some(step) =
                element.find_local(&|step| step.as_cast().is_some_and(|(value, _)| self.is_user_cast(step, value)))
        {
            // Only a conversion from or to a string type keeps its meaning when the user's cast is dropped.
            return match &step.kind {
                ExprKind::CoerceViaIo(value, _) if self.names.is_string(value.ty) || self.names.is_string(step.ty) => {
                    self.marked_cast(cast, operand, form, None)
                }
                _ => self.marked_cast(cast, operand, form, Some(element)),
            };
        }

        // Written out, a cast to a length would cut a value that is too long, and a cast of a constructor would move
        // into its elements.
        let has_length = |part: &Expr| self.names.old.base_type(part.ty, part.typmod).1 >= 0;
        let is_cut =
            has_length(cast) || matches!(&cast.kind, ExprKind::ArrayCoerce { element, .. } if has_length(element));
        let changes_meaning = is_cut || matches!(operand.kind, ExprKind::Array { .. } | ExprKind::Row(..));
        if form == CastForm::Implicit && (casts == Casts::Hidden || (self.names.is_stored() && changes_meaning)) {
            return match cast.kind {
                ExprKind::CoerceToDomain(..) => self.expr(operand, Casts::Hidden),
                _ => self.operand(operand, Casts::Hidden, Parent::Other),
            };
        }

        // The literal of an interval would be read with the modifier, and not be cast to it.
        let needs_own_label = self.names.is_stored() && cast.ty == oid::INTERVAL;
        match operand.as_const() {
            Some(value) if operand.ty == cast.ty && operand.typmod < 0 && !needs_own_label => {
                self.constant(operand, value, TypeLabel::Never)?
            }
            _ => self.parenthesized_if(!self.names.is_pretty(), |printer| {
                printer.operand(operand, Casts::Hidden, Parent::Other)
            })?,
        }
        if self.names.is_stored() && matches!(operand.strip_implicit().kind, ExprKind::Array { .. }) {
            self.type_label(operand.strip_implicit())?;
        }
        self.type_label(cast)
    }

    /// Returns whether a cast stems from CREATE CAST, rather than being built in or a part of a type.
    fn is_user_cast(&self, cast: &Expr, operand: &Expr) -> bool {
        let catalog = self.names.old;
        let stands_alone = |oid| catalog.definition(oid).is_some_and(|definition| definition.first::<Type>().is_none());
        let [source, target] = [operand.ty, cast.ty].map(|ty| catalog.base_type(ty, -1).0);
        match &cast.kind {
            ExprKind::Func(call) if stands_alone(call.oid) => true,
            ExprKind::CoerceToDomain(..) | ExprKind::ArrayCoerce { .. } => false,
            _ => catalog.cast(source, target).is_some_and(|row| stands_alone(row.oid)),
        }
    }

    /// Writes what a user's cast does, between the marks by which analysis knows it as a cast. So a stored text keeps
    /// its meaning when the cast is dropped. `element` is the conversion of each element of an array.
    fn marked_cast(
        &mut self,
        cast: &'t Expr,
        operand: &'t Expr,
        form: CastForm,
        element: Option<&'t Expr>,
    ) -> Result<()> {
        let value = self.text(|printer| {
            printer.between("pg_catalog.pg_cast_operand(", ")", |printer| printer.expr(operand, Casts::Hidden))
        })?;
        let target = self.names.type_name(cast.ty, cast.typmod)?;
        let conversion = match &cast.kind {
            _ if let Some(element) = element => {
                format!(
                    "pg_catalog.pg_cast_elements({value}, {})",
                    self.text(|printer| printer.expr(element, Casts::Shown))?
                )
            }
            ExprKind::Func(call) => {
                let rest = self.text(|printer| {
                    call.args
                        .iter()
                        .skip(1)
                        .try_for_each(|arg| printer.between(", ", "", |printer| printer.expr(arg, Casts::Shown)))
                })?;
                format!("{}({value}{rest})", self.names.function_name(call.oid)?)
            }
            ExprKind::CoerceViaIo(..) if ![operand.ty, cast.ty].into_iter().any(|ty| self.names.is_string(ty)) => {
                format!("CAST(CAST({value} AS pg_catalog.text) AS {target})")
            }
            _ => format!("CAST({value} AS {target})"),
        };
        self.push(&format!("pg_catalog.pg_cast_result({conversion}, NULL::{target}, {})", form == CastForm::Implicit));
        Ok(())
    }

    fn case(&mut self, case: &'t Case) -> Result<()> {
        let gap = if self.names.is_indented { "" } else { " " };
        self.line(0, "CASE");
        self.state.indent += STEP / 2;
        if let Some(operand) = &case.arg {
            self.between(" ", "", |printer| printer.expr(operand, Casts::Shown))?;
        }

        for (condition, result) in &case.whens {
            let comparison = as_operation(condition.strip_implicit()).filter(|_| case.arg.is_some());
            self.push(gap);
            self.line(0, "WHEN ");
            self.expr(comparison.and_then(|(_, operands)| operands.get(1)).unwrap_or(condition), Casts::Hidden)?;
            self.push(&comparison.map(|(operator, _)| self.names.marker(operator)).unwrap_or_default());
            self.between(" THEN ", "", |printer| printer.expr(result, Casts::Shown))?;
        }

        self.push(gap);
        self.line(0, "ELSE ");
        self.between("", gap, |printer| printer.expr(&case.default, Casts::Shown))?;
        self.line(-STEP / 2, "END");
        Ok(())
    }

    fn subscript(&mut self, part: &'t Subscript) -> Result<()> {
        let container = part.container.strip_implicit();
        let is_bare = matches!(container.kind, ExprKind::Var(_) | ExprKind::FieldSelect(..));
        self.parenthesized_if(!is_bare, |printer| printer.expr(container, Casts::Hidden))?;
        self.brackets(part)?;
        part.assign.iter().try_for_each(|value| self.between(" := ", "", |printer| printer.expr(value, Casts::Hidden)))
    }

    /// Writes the subscripts of a container.
    pub(super) fn brackets(&mut self, part: &'t Subscript) -> Result<()> {
        for (at, upper) in part.upper.iter().enumerate() {
            let bounds = part.lower.iter().filter_map(|lower| lower.get(at)).chain([upper]);
            self.between("[", "]", |printer| {
                printer.separated(bounds, ":", |printer, bound| {
                    bound.iter().try_for_each(|bound| printer.expr(bound, Casts::Hidden))
                })
            })?;
        }
        Ok(())
    }

    fn field_select(&mut self, row: &'t Expr, field: usize) -> Result<()> {
        let is_bare = matches!(row.kind, ExprKind::Subscript(_) | ExprKind::FieldSelect(..));
        self.parenthesized_if(!is_bare, |printer| printer.expr(row, Casts::Shown))?;
        self.field(row, field)
    }

    /// Writes a dot and the name of a field of a row.
    pub(super) fn field(&mut self, row: &'t Expr, field: usize) -> Result<()> {
        let name = match self.names.type_columns(row.ty)? {
            Some(slots) => slots.into_iter().find(|slot| slot.position == Some(field)).map(|slot| slot.name),
            None => self.record_field(row, field, self.levels.iter().map(|level| level.query).collect()),
        };
        self.name(".", &name.unwrap_or_else(|| format!("f{}", field + 1)));
        Ok(())
    }

    /// Finds the name of a field of a `record` where the value comes from. `queries` are those around it.
    fn record_field(&self, mut row: &'t Expr, field: usize, mut queries: Vec<&'t Query>) -> Option<String> {
        while let Some(var) = row.as_var() {
            queries.truncate(queries.len().checked_sub(var.levels_up)?);
            let relation = queries.last()?.relations.get(var.relation)?;
            let Some(column) = usize::try_from(var.attnum).ok()?.checked_sub(1) else {
                return relation.column_name(field).map(str::to_owned);
            };
            let source = match &relation.cte {
                Some(reference) => {
                    queries.truncate(queries.len().checked_sub(reference.levels_up)?);
                    &queries.last()?.ctes.iter().find(|cte| cte.name == reference.name)?.query
                }
                None => relation.subquery.as_ref()?,
            };
            row = &source.targets.get(column)?.expr;
            queries.push(source);
        }
        match &row.kind {
            ExprKind::JoinRow(row) => row.names.get(field).cloned(),
            ExprKind::Func(call) => {
                let name = self.names.old.function(call.oid)?.outputs().nth(field)?.name.clone();
                Some(if name.is_empty() { format!("column{}", field + 1) } else { name })
            }
            _ => None,
        }
    }

    /// Writes a row constructor. A field that its type has gained since is NULL.
    fn row(&mut self, row: &Expr, fields: &'t [Expr], form: CastForm) -> Result<()> {
        let fields: Vec<Option<&Expr>> = match self.names.type_columns(row.ty)? {
            Some(slots) => slots.iter().map(|slot| fields.get(slot.position?)).collect(),
            None => fields.iter().map(Some).collect(),
        };

        self.between("ROW(", ")", |printer| {
            printer.separated(fields, ", ", |printer, field| match field {
                Some(field) => printer.row_item(field, Casts::Shown),
                None => printer.between("NULL", "", |_| Ok(())),
            })
        })?;
        if form == CastForm::Explicit && row.ty != oid::RECORD { self.type_name("::", row.ty, -1) } else { Ok(()) }
    }

    /// Returns the operator that compares two rows field by field. All fields have one of the same name, so a stored
    /// text pins them by markers.
    fn field_operator(&self, comparisons: &[Expr]) -> Result<String> {
        let operators =
            Vec::from_iter(comparisons.iter().filter_map(|pair| Some(as_operation(pair.strip_implicit())?.0)));
        let first = *operators.first().ok_or_else(|| malformed("a comparison without an operator"))?;
        if !self.names.is_stored() || operators.len() == 1 {
            return self.names.operator_name(first);
        }
        let name = require_row(self.names.catalog.operator(first), "operator", first)?.name.clone();
        Ok(operators.iter().fold(name, |text, operator| text + &self.names.marker(*operator)))
    }

    /// Writes the left (0) or right (1) operands of the comparisons of two rows' fields.
    fn row_side(&mut self, comparisons: &'t [Expr], side: usize) -> Result<()> {
        let fields = comparisons.iter().filter_map(|pair| as_operation(pair.strip_implicit())?.1.get(side));
        self.separated(fields, ", ", |printer, field| printer.row_item(field, Casts::Shown))
    }

    fn row_comparison(&mut self, comparisons: &'t [Expr]) -> Result<()> {
        self.between("ROW(", ") ", |printer| printer.row_side(comparisons, 0))?;
        self.push(&self.field_operator(comparisons)?);
        self.between(" ROW(", ")", |printer| printer.row_side(comparisons, 1))
    }

    fn sublink(&mut self, link: &'t SubLink) -> Result<()> {
        let (open, close) = match (&link.test, link.kind) {
            (Some(test), kind) => {
                let comparisons = match &test.kind {
                    ExprKind::Bool(_, pairs) => pairs,
                    ExprKind::RowCompare(rows) => &rows.ops,
                    _ => std::slice::from_ref(test),
                };

                self.push("(");
                match as_operation(test.strip_implicit()) {
                    // A row that stands here alone is compared field by field, even with a cast.
                    Some((_, [left, ..])) if self.names.is_stored() && matches!(left.kind, ExprKind::Row(..)) => {
                        self.arguments("ROW(", [left])?
                    }
                    Some((_, operands)) if self.names.is_stored() => {
                        operands.iter().take(1).try_for_each(|left| self.operand(left, Casts::Shown, Parent::Other))?
                    }
                    Some((_, operands)) => self.list(operands.first())?,
                    None => self.between("(", ")", |printer| printer.row_side(comparisons, 0))?,
                }

                let words = match (kind, self.field_operator(comparisons)?) {
                    (SubLinkKind::Any, operator) if operator == "=" => "IN".to_owned(),
                    (SubLinkKind::Any, operator) => operator + " ANY",
                    (SubLinkKind::All, operator) => operator + " ALL",
                    (_, operator) => operator,
                };
                (format!(" {words} ("), "))")
            }
            (None, SubLinkKind::Exists) => ("(EXISTS (".to_owned(), "))"),
            (None, SubLinkKind::Array) => ("ARRAY(".to_owned(), ")"),
            (None, _) => ("(".to_owned(), ")"),
        };
        self.between(&open, close, |printer| printer.query(&link.query, Output::default()))
    }
}

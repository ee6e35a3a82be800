//! Calls (manual, 4.2.6 to 4.2.8 and 4.3). What looks like a call may be one of a function, an aggregate or a window
//! function, a cast to the type of that name, or the selection of a field.

use pg::{
    Error, Result, SqlState,
    ast::{CoercionForm, FuncCall, NamedArgExpr, Node},
    catalog::{Aggregate, AggregateKind, FunctionKind, TypeKind},
    oid, pg_error,
    tree::{Aggref, CastForm, Expr, ExprKind, Func, FuncForm, NamedArg, WindowFunc},
};

use crate::{
    analyzer::Analyzer,
    place::Place,
    resolve::{CallShape, Candidate, Choice, Coercion, Conversion},
    syntax::{error_at, names, nodes, or_at, position},
};

/// The most arguments of a call.
const MAX_ARGUMENTS: usize = 100;

/// A call whose arguments are analysed.
pub(super) struct Call<'a> {
    pub names: &'a [&'a str],
    pub args: Vec<Expr>,
    /// The call's clauses. A call that the analyser makes up has none.
    pub syntax: &'a FuncCall,
    pub filter: Option<Box<Expr>>,
    pub is_procedure: bool,
    pub at: Option<usize>,
}

impl<'a> Call<'a> {
    pub(super) fn new(names: &'a [&'a str], args: Vec<Expr>, syntax: &'a FuncCall, at: Option<usize>) -> Self {
        Call { names, args, syntax, filter: None, is_procedure: false, at }
    }

    fn types(&self) -> Vec<u32> {
        self.args.iter().map(|argument| argument.ty).collect()
    }

    /// Returns the error 42809 with the function's name in place of `{}`.
    fn misuse(&self, message: &str) -> Error {
        error_at(SqlState::WRONG_OBJECT_TYPE, message.replace("{}", &self.names.join(".")), self.at)
    }

    /// Returns the first clause that only an aggregate takes.
    fn aggregate_clause(&self) -> Option<&'static str> {
        let syntax = self.syntax;
        let clauses = [
            (syntax.agg_star, "{}(*)"),
            (syntax.agg_distinct, "DISTINCT"),
            (syntax.agg_within_group, "WITHIN GROUP"),
            (!syntax.agg_order.is_empty(), "ORDER BY"),
            (syntax.agg_filter.is_some(), "FILTER"),
        ];
        clauses.into_iter().find(|(is_present, _)| *is_present).map(|(_, name)| name)
    }

    /// Returns the names of the last arguments.
    fn argument_names(&self) -> Result<Vec<&str>> {
        let mut names = Vec::new();
        for argument in &self.args {
            let message = match &argument.kind {
                ExprKind::NamedArg(named) if names.contains(&named.name.as_str()) => {
                    format!("argument name \"{}\" used more than once", named.name)
                }
                ExprKind::NamedArg(named) => {
                    names.push(named.name.as_str());
                    continue;
                }
                _ if names.is_empty() => continue,
                _ => "positional argument cannot follow named argument".to_owned(),
            };
            return Err(error_at(SqlState::SYNTAX_ERROR, message, argument.place()));
        }
        Ok(names)
    }
}

/// What a call means.
enum Meaning {
    Function(Candidate),
    /// A cast to this type.
    Cast(u32),
    /// Nothing, for this reason.
    Unknown(Error),
}

impl Analyzer<'_> {
    pub(super) fn function_call(&mut self, node: &FuncCall) -> Result<Expr> {
        let name = names(&node.funcname);
        let at = position(node.location);
        if node.ignore_nulls != 0 {
            // The grammar is that of PostgreSQL 19, which introduced the clause.
            return Err(error_at(SqlState::SYNTAX_ERROR, "syntax error at or near \"NULLS\"", at));
        }

        let mut args = self.operands(&node.args)?;
        if let ["pg_catalog", mark @ ("pg_cast_operand" | "pg_cast_result")] = name[..]
            && !args.is_empty()
        {
            return Ok(if mark == "pg_cast_result" { marked_cast(self, args) } else { args.swap_remove(0) });
        }
        if name == ["pg_catalog", "pg_cast_elements"]
            && let [array, element] = &mut args[..]
        {
            return self.marked_element_cast(array.take(), element.take());
        }
        if name == ["pg_catalog", super::NAMED_ROW] {
            return self.named_row(&args, at);
        }

        if node.agg_within_group {
            for key in nodes(&node.agg_order) {
                let Node::SortBy(key) = key else { continue };
                args.push(self.in_place(Place::OrderBy, |this| this.operand(key.node.as_ref()))?);
            }
        } else {
            // JDBC passes a parameter of type `void` for each result of `{? = call f(?)}`.
            args.retain(|argument| argument.ty != oid::VOID || !matches!(argument.kind, ExprKind::Param(_)));
        }

        let mut call = Call::new(&name, args, node, at);
        if let Some(filter) = &node.agg_filter {
            call.filter = Some(Box::new(self.condition(filter, Place::Filter, "FILTER")?));
        }
        self.complete_call(call)
    }

    /// Reads `pg_cast_elements(array, conversion)`, the stored form of a user-defined cast of each element. The
    /// conversion is written with a NULL in the place of the element.
    fn marked_element_cast(&self, array: Expr, mut element: Expr) -> Result<Expr> {
        let malformed = || pg_error!(DATATYPE_MISMATCH, "this is not a cast of an array's elements");
        let (source, typmod) = self.base_type_and_typmod(array.ty, array.typmod);
        let from = self.element_type(source).ok_or_else(malformed)?;

        let mut operand = &mut element;
        while operand.ty != from {
            operand.as_cast().ok_or_else(malformed)?;
            operand = operand.children_mut().into_iter().next().ok_or_else(malformed)?;
        }
        *operand = Expr::new(ExprKind::CaseTest, from).with_typmod(typmod);

        let ty = self.require_array_type(element.ty, None)?;
        let typmod = element.typmod;
        let cast = ExprKind::ArrayCoerce { arg: Box::new(array), element: Box::new(element), form: CastForm::Explicit };
        Ok(Expr::new(cast, ty).with_typmod(typmod))
    }

    pub(super) fn named_argument(&mut self, node: &NamedArgExpr) -> Result<Expr> {
        let arg = self.operand(node.arg.as_ref())?;
        let name = node.name.as_deref().unwrap_or_default().to_owned();
        let ty = arg.ty;
        let typmod = arg.typmod;
        let named = ExprKind::NamedArg(Box::new(NamedArg { arg, name, number: 0 }));
        Ok(Expr::new(named, ty).with_typmod(typmod).at(position(node.location)))
    }

    /// Resolves `row.name` as a field, or else as the call `name(row)`. Returns `None` if it is neither.
    pub(crate) fn field_or_call(&mut self, row: Expr, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        if let Some(field) = self.projection(&row, name, at)? {
            return Ok(Some(field));
        }
        let names = [name];
        let syntax = FuncCall::default();
        let call = Call::new(&names, vec![row], &syntax, at);
        match self.meaning(&call)? {
            Meaning::Unknown(_) => Ok(None),
            meaning => self.apply(call, meaning).map(Some),
        }
    }

    fn projection(&mut self, row: &Expr, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        if !self.is_row_type(row.ty) {
            return Ok(None);
        }
        let field = self.select_field(row, name, at)?;
        if field.is_some() {
            self.note_whole_row(row);
        }
        Ok(field)
    }

    pub(super) fn complete_call(&mut self, call: Call<'_>) -> Result<Expr> {
        let meaning = self.meaning(&call)?;
        let is_plain = call.aggregate_clause().is_none() && call.syntax.over.is_none() && !call.syntax.func_variadic;
        if let (Meaning::Unknown(_), [name], [row]) = (&meaning, call.names, &call.args[..])
            && is_plain
            && !call.is_procedure
            && !matches!(row.kind, ExprKind::NamedArg(_))
            && let Some(field) = self.projection(row, name, call.at)?
        {
            return Ok(field);
        }
        self.apply(call, meaning)
    }

    fn meaning(&self, call: &Call<'_>) -> Result<Meaning> {
        if call.args.len() > MAX_ARGUMENTS {
            let message = format!("cannot pass more than {MAX_ARGUMENTS} arguments to a function");
            return Err(error_at(SqlState::TOO_MANY_ARGUMENTS, message, call.at));
        }

        let types = call.types();
        let names = call.argument_names()?;
        let is_exact = call.syntax.func_variadic;
        let has_outputs = call.is_procedure;
        let shape = CallShape { types: &types, names: &names, is_exact, takes_defaults: true, has_outputs };
        let mut candidates = self.candidates(call.names, shape).map_err(or_at(call.at))?;

        // CREATE OR REPLACE may have made the last parameter variadic after a stored text has passed it an array.
        let gets_array = |other: &Candidate| other.variadic_count == 1 && other.function.input_types == types;
        if self.source.is_bound && candidates.iter().any(gets_array) {
            candidates = self.candidates(call.names, CallShape { is_exact: true, ..shape })?;
        }
        if let ([operand], []) = (&call.args[..], &names[..])
            && !candidates.iter().any(|candidate| candidate.types == types)
            && let Some(ty) = self.cast_by_name(call.names, operand)?
        {
            return Ok(Meaning::Cast(ty));
        }

        let noun = if call.is_procedure { "procedure" } else { "function" };
        let error = |state, fault: &str| {
            error_at(state, format!("{noun} {} {fault}", self.call_signature(call.names, shape)), call.at)
        };
        let advice = "You might need to add explicit type casts.";
        let hint = match self.choose_function(candidates, shape) {
            Choice::One(chosen) => return Ok(Meaning::Function(chosen)),
            Choice::Ambiguous => {
                let hint = format!("Could not choose a best candidate {noun}. {advice}");
                return Ok(Meaning::Unknown(error(SqlState::AMBIGUOUS_FUNCTION, "is not unique").with_hint(hint)));
            }
            Choice::Missing if let Some(error) = self.unsupported_function(call.names) => {
                return Ok(Meaning::Unknown(error.with_position(call.at)));
            }
            Choice::Missing if call.syntax.agg_order.len() > 1 && !call.syntax.agg_within_group => {
                "No aggregate function matches the given name and argument types. Perhaps you misplaced ORDER BY; \
                 ORDER BY must appear after all regular arguments of the aggregate."
                    .to_owned()
            }
            Choice::Missing => format!("No {noun} matches the given name and argument types. {advice}"),
        };
        Ok(Meaning::Unknown(error(SqlState::UNDEFINED_FUNCTION, "does not exist").with_hint(hint)))
    }

    /// Returns the error 0A000 for a function that an installed extension has in PostgreSQL but not in FlareDB.
    fn unsupported_function(&self, names: &[&str]) -> Option<Error> {
        pg::extensions::postgis::missing_function(names.last()?, &**self.catalog, &self.source.path)
    }

    /// If `name(operand)` is a cast that needs no function, returns its type.
    fn cast_by_name(&self, names: &[&str], operand: &Expr) -> Result<Option<u32>> {
        let Some(row) = self.type_named(names, false)? else { return Ok(None) };
        let is_cast = match self.conversion(operand.ty, row.oid, Coercion::Explicit) {
            _ if matches!(row.kind, TypeKind::Composite(_)) => false,
            _ if operand.ty == oid::UNKNOWN && operand.as_const().is_some() => true,
            Some(Conversion::Relabel) => true,
            // `text(row)` would be confused with a field of that name.
            Some(Conversion::ThroughText) => row.category != b'S' || !self.is_row_type(operand.ty),
            _ => false,
        };
        Ok(is_cast.then_some(row.oid))
    }

    /// Checks that the call's syntax suits the kind of function. `kind` is `None` for a cast.
    fn check_kind(&self, call: &Call<'_>, kind: Option<FunctionKind>) -> Result<()> {
        if (kind == Some(FunctionKind::Procedure)) != call.is_procedure {
            let types = call.types();
            let names = call.argument_names()?;
            let signature =
                self.call_signature(call.names, CallShape { types: &types, names: &names, ..CallShape::default() });
            let (verb, hint) = if call.is_procedure {
                ("is not", "To call a function, use SELECT.")
            } else {
                ("is", "To call a procedure, use CALL.")
            };
            return Err(error_at(SqlState::WRONG_OBJECT_TYPE, format!("{signature} {verb} a procedure"), call.at)
                .with_hint(hint));
        }

        let message = match (kind, call.aggregate_clause(), &call.syntax.over) {
            (Some(FunctionKind::Aggregate), ..) => return Ok(()),
            (Some(FunctionKind::Window), _, None) => "window function {} requires an OVER clause".to_owned(),
            (Some(FunctionKind::Window), ..) if call.syntax.agg_within_group => {
                "window function {} cannot have WITHIN GROUP".to_owned()
            }
            (Some(FunctionKind::Window), ..) | (_, None, None) => return Ok(()),
            (_, Some(clause), _) => format!("{clause} specified, but {{}} is not an aggregate function"),
            (_, None, Some(_)) => {
                "OVER specified, but {} is not a window function nor an aggregate function".to_owned()
            }
        };
        Err(call.misuse(&message))
    }

    fn apply(&mut self, mut call: Call<'_>, meaning: Meaning) -> Result<Expr> {
        let mut chosen = match meaning {
            Meaning::Unknown(error) => return Err(error),
            Meaning::Cast(ty) => {
                self.check_kind(&call, None)?;
                return self.convert_by_call(call.args.swap_remove(0), ty, call.at);
            }
            Meaning::Function(chosen) => chosen,
        };
        self.check_kind(&call, Some(chosen.function.kind))?;
        let is_aggregate = chosen.function.kind == FunctionKind::Aggregate;
        let aggregate = if is_aggregate { self.catalog.aggregate(chosen.function.oid) } else { None };
        if let Some(aggregate) = &aggregate {
            self.check_within_group(&mut call, &chosen, aggregate)?;
        }

        let ty = self.resolve_call_types(&mut chosen, &call.types(), call.is_procedure)?;
        for (argument, at) in call.args.iter_mut().zip(&chosen.positions) {
            if let ExprKind::NamedArg(named) = &mut argument.kind {
                named.number = *at;
            }
        }
        call.args = self.convert_arguments(std::mem::take(&mut call.args), &chosen.types)?;
        let variadic = self.pack_variadic(&mut call, &chosen)?;

        let oid = chosen.function.oid;
        let retset = chosen.function.returns_set;
        if retset {
            self.place_set_call(&call.args, call.at)?;
        }
        match (&call.syntax.over, aggregate) {
            (Some(_), aggregate) => self.apply_window(call, oid, aggregate.is_some(), ty),
            (None, Some(aggregate)) => self.apply_aggregate(call, &aggregate, variadic, ty),
            (None, None) => {
                let has_keywords = call.syntax.funcformat == CoercionForm::COERCE_SQL_SYNTAX;
                let form = if has_keywords { FuncForm::SqlSyntax } else { FuncForm::Call };
                Ok(Expr::new(ExprKind::Func(Func { oid, args: call.args, form, variadic, retset }), ty).at(call.at))
            }
        }
    }

    /// Collects the variadic arguments in an array, unless they are of type "any". Returns whether the last argument
    /// is such an array.
    fn pack_variadic(&mut self, call: &mut Call<'_>, chosen: &Candidate) -> Result<bool> {
        let declared = chosen.function.variadic;
        let is_marked = call.syntax.func_variadic;
        if declared == oid::ANY
            && let Some(last) =
                call.args.last().filter(|last| is_marked && self.element_type(self.base_type(last.ty)).is_none())
        {
            return Err(error_at(SqlState::DATATYPE_MISMATCH, "VARIADIC argument must be an array", last.place()));
        }
        if chosen.variadic_count == 0 || declared == oid::ANY {
            return Ok(is_marked && declared != 0);
        }

        let elements = call.args.split_off(call.args.len() - chosen.variadic_count);
        let element = elements[0].ty;
        let at = elements[0].place();
        let ty = self.require_array_type(element, at)?;
        call.args.push(Expr::new(ExprKind::Array { element, multidims: false, elements }, ty).at(at));
        Ok(true)
    }

    /// Checks WITHIN GROUP against the kind of aggregate, and gives each hypothetical value the type of its column.
    fn check_within_group(&mut self, call: &mut Call<'_>, chosen: &Candidate, aggregate: &Aggregate) -> Result<()> {
        match (aggregate.kind == AggregateKind::Normal, call.syntax.agg_within_group) {
            (true, false) => return Ok(()),
            (true, true) => {
                return Err(call.misuse("{} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"));
            }
            (false, false) => return Err(call.misuse("WITHIN GROUP is required for ordered-set aggregate {}")),
            (false, true) => {}
        }

        let name = call.names.join(".");
        let declared = aggregate.direct_arguments;
        if call.syntax.over.is_some() {
            let message = format!("OVER is not supported for ordered-set aggregate {name}");
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, call.at));
        }

        let sorted = call.syntax.agg_order.len();
        let is_hypothetical = aggregate.kind == AggregateKind::Hypothetical;
        let direct = call.args.len() - sorted;
        let plural = if declared == 1 { "" } else { "s" };
        // A variadic parameter that is declared among the direct ones takes the sorted arguments too.
        let is_shared = chosen.function.variadic != 0 && declared >= chosen.function.input_types.len();
        let hint = match () {
            () if !is_shared && direct != declared => Some(format!(
                "There is an ordered-set aggregate {name}, but it requires {declared} direct argument{plural}, not {direct}."
            )),
            () if is_shared && is_hypothetical && chosen.variadic_count != 2 * sorted => Some(format!(
                "To use the hypothetical-set aggregate {name}, the number of hypothetical direct arguments (here {}) \
                 must match the number of ordering columns (here {sorted}).",
                chosen.variadic_count.cast_signed() - sorted.cast_signed()
            )),
            () if is_shared && chosen.variadic_count <= sorted => Some(format!(
                "There is an ordered-set aggregate {name}, but it requires at least {declared} direct argument{plural}."
            )),
            () => None,
        };
        if let Some(hint) = hint {
            let signature = self.call_signature(call.names, CallShape { types: &call.types(), ..CallShape::default() });
            let message = format!("function {signature} does not exist");
            return Err(error_at(SqlState::UNDEFINED_FUNCTION, message, call.at).with_hint(hint));
        }

        for value in
            (direct.saturating_sub(sorted)..direct).filter(|at| is_hypothetical && chosen.types[*at] == oid::ANY)
        {
            let ty = self.common_type(&[&call.args[value + sorted], &call.args[value]], "WITHIN GROUP")?;
            for at in [value, value + sorted] {
                call.args[at] = self.coerce_to_common_type(call.args[at].take(), ty, "WITHIN GROUP")?;
            }
        }
        Ok(())
    }

    fn apply_aggregate(&mut self, call: Call<'_>, aggregate: &Aggregate, variadic: bool, ty: u32) -> Result<Expr> {
        let syntax = call.syntax;
        if call.args.is_empty() && !syntax.agg_star {
            return Err(call.misuse(STAR_NEEDED));
        }
        if !call.argument_names()?.is_empty() {
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, "aggregates cannot use named arguments", call.at));
        }

        let reference = Aggref {
            oid: aggregate.oid,
            kind: aggregate.kind as u8,
            direct: Vec::new(),
            nargs: call.args.len(),
            args: call.args,
            order: Vec::new(),
            distinct: Vec::new(),
            star: syntax.agg_star,
            variadic,
            filter: call.filter,
            levels_up: 0,
        };
        self.aggregate_call(reference, &syntax.agg_order, syntax.agg_distinct, ty, call.at)
    }

    fn apply_window(&mut self, call: Call<'_>, oid: u32, agg: bool, ty: u32) -> Result<Expr> {
        let syntax = call.syntax;
        let refuse = |message: &str, at| Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
        if syntax.agg_distinct {
            return refuse("DISTINCT is not implemented for window functions", call.at);
        }
        if agg && call.args.is_empty() && !syntax.agg_star {
            return Err(call.misuse(STAR_NEEDED));
        }
        if !syntax.agg_order.is_empty() {
            return refuse("aggregate ORDER BY is not implemented for window functions", call.at);
        }
        if !agg && call.filter.is_some() {
            return refuse("FILTER is not implemented for non-aggregate window functions", call.at);
        }
        if let Some(inner) = call.args.iter().rev().find_map(Expr::first_set_call) {
            let message = "window function calls cannot contain set-returning function calls";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, inner.place())
                .with_hint("You might be able to move the set-returning function into a LATERAL FROM item."));
        }

        let window = WindowFunc { oid, args: call.args, winref: 0, star: syntax.agg_star, agg, filter: call.filter };
        self.window_call(window, crate::syntax::required(syntax.over.as_deref())?, ty, call.at)
    }
}

const STAR_NEEDED: &str = "{}(*) must be used to call a parameterless aggregate function";

/// Reads the stored form of a user-defined cast, `pg_cast_result(conversion, NULL::type, is_implicit)`. The conversion
/// is a call of the cast's function or a cast by way of `text`, so it does not depend on the cast itself.
fn marked_cast(analyzer: &Analyzer<'_>, mut args: Vec<Expr>) -> Expr {
    let is_implicit = args.get(2).and_then(Expr::as_const).and_then(pg::Value::as_bool) == Some(true);
    let (form, call_form) = if is_implicit {
        (CastForm::Implicit, FuncForm::ImplicitCast)
    } else {
        (CastForm::Explicit, FuncForm::ExplicitCast)
    };

    let mut conversion = args.swap_remove(0);
    match &mut conversion.kind {
        ExprKind::Func(call) if !call.args.is_empty() => call.form = call_form,
        ExprKind::CoerceViaIo(operand, _) if analyzer.has_binary_cast(operand.ty, conversion.ty) => {
            conversion.kind = ExprKind::Relabel(Box::new(operand.take()), form);
        }
        ExprKind::CoerceViaIo(operand, outer) => {
            if let (ExprKind::CoerceViaIo(source, _), oid::TEXT) = (&mut operand.kind, operand.ty) {
                **operand = source.take();
            }
            *outer = form;
        }
        ExprKind::ArrayCoerce { form: outer, .. } | ExprKind::Relabel(_, outer) => *outer = form,
        _ => {}
    }
    conversion
}

//! CREATE AGGREGATE (manual, 38.12). An aggregate is a function whose row of `pg_aggregate` names its support functions.

use std::sync::Arc;

use pg::{
    Address, Error, Result, Runtime, SqlState,
    ast::{DefElem, DefineStmt, List, Node},
    catalog::*,
    oid, pg_bail, pg_error,
};

use super::{
    definer::Definer,
    function::{self, INTERNAL, argument_text},
    options::{self, invalid_function, syntax, wrong_type},
    writer::Writer,
};
use crate::{deparse::literal, resolve::is_polymorphic, syntax::names};

const OPTIONS: [&str; 25] = [
    "sfunc",
    "sfunc1",
    "stype",
    "stype1",
    "sspace",
    "initcond",
    "initcond1",
    "finalfunc",
    "finalfunc_extra",
    "finalfunc_modify",
    "msfunc",
    "minvfunc",
    "mstype",
    "msspace",
    "minitcond",
    "mfinalfunc",
    "mfinalfunc_extra",
    "mfinalfunc_modify",
    "combinefunc",
    "serialfunc",
    "deserialfunc",
    "sortop",
    "basetype",
    "hypothetical",
    "parallel",
];
/// The values of FINALFUNC_MODIFY.
const MODIFY: [(&str, u8); 3] = [("read_only", b'r'), ("shareable", b's'), ("read_write", b'w')];

fn mismatch(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}

/// A new aggregate while its options are read.
struct Builder<'a> {
    options: &'a List,
    function: Function,
    aggregate: Aggregate,
}

impl<'a> Builder<'a> {
    /// Returns an option, which may have the digit 1 after its name.
    fn option(&self, name: &str) -> Option<&'a DefElem> {
        options::last(self.options, &[name, &format!("{name}1")])
    }

    fn check_options(&mut self, definer: &mut Definer<'_>) -> Result<()> {
        for (name, option) in options::all(self.options) {
            if !OPTIONS.contains(&name) {
                definer.notice(syntax(format!("aggregate attribute \"{name}\" not recognized")));
            } else if name == "hypothetical" && options::boolean(option)? {
                if self.aggregate.kind == AggregateKind::Normal {
                    return Err(invalid_function("only ordered-set aggregates can be hypothetical"));
                }
                self.aggregate.kind = AggregateKind::Hypothetical;
            }
        }

        let has = |name: &str| self.option(name).is_some();
        let message = if let Some(name) = ["stype", "sfunc"].into_iter().find(|name| !has(name)) {
            format!("aggregate {name} must be specified")
        } else if let Some(name) = ["msfunc", "minvfunc"].into_iter().find(|name| has("mstype") && !has(name)) {
            format!("aggregate {name} must be specified when mstype is specified")
        } else if let Some(name) = ["msfunc", "minvfunc", "mfinalfunc", "msspace", "minitcond"]
            .into_iter()
            .find(|name| !has("mstype") && has(name))
        {
            format!("aggregate {name} must not be specified without mstype")
        } else {
            return Ok(());
        };
        Err(invalid_function(message))
    }

    fn add_arguments(&mut self, definer: &mut Definer<'_>, create: &DefineStmt) -> Result<()> {
        match (create.oldstyle, self.option("basetype"), create.args.first()) {
            (true, None, _) => return Err(invalid_function("aggregate input type must be specified")),
            (true, Some(option), _) if !options::text(option)?.eq_ignore_ascii_case("any") => {
                let ty = definer.type_oid(&options::type_name(option)?)?;
                self.function.input_types = vec![ty];
                self.function.arguments = vec![Argument { ty, ..Argument::default() }];
            }
            (false, Some(_), _) => {
                return Err(invalid_function("basetype is redundant with aggregate input type specification"));
            }
            (false, None, Some(Some(Node::List(list)))) => function::add_arguments(definer, &mut self.function, list)?,
            _ => {}
        }

        let types = &self.function.input_types;
        let direct = self.aggregate.direct_arguments;
        if self.aggregate.kind != AggregateKind::Normal && ![0, oid::ANY].contains(&self.function.variadic) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "a variadic ordered-set aggregate must use VARIADIC type ANY");
        }

        let (direct, aggregated) = types.split_at(direct.min(types.len()));
        let is_unmatched = !aggregated.is_empty() && (self.function.variadic != 0 || !direct.ends_with(aggregated));
        if self.aggregate.kind == AggregateKind::Hypothetical && is_unmatched {
            return Err(invalid_function(
                "a hypothetical-set aggregate must have direct arguments matching its aggregated arguments",
            ));
        }
        Ok(())
    }

    /// Resolves a support function as a call with these types would, and returns it with the type of its result.
    fn support(&self, definer: &Definer<'_>, option: &DefElem, types: &[u32]) -> Result<(Arc<Function>, u32)> {
        let parts = options::dotted_name(option)?;
        let (function, result, declared) =
            definer.analyzer.support_function(&parts, types).map_err(|error| error.with_position(None))?;
        let signature = |types: &[u32]| definer.signature(&parts, types);
        let is_coercible = |(from, to): (&u32, &u32)| from == to || definer.analyzer.is_binary_coercible(*from, *to);
        if function.kind != FunctionKind::Function {
            Err(pg_error!(UNDEFINED_FUNCTION, "function {} does not exist", signature(types)))
        } else if function.returns_set {
            Err(mismatch(format!("function {} returns a set", signature(types))))
        } else if self.function.variadic == oid::ANY
            && types.len() > 1
            && types.last() == Some(&oid::ANY)
            && function.variadic != oid::ANY
        {
            Err(mismatch(format!(
                "function {} must accept VARIADIC ANY to be used in this aggregate",
                signature(types)
            )))
        } else if !types.iter().zip(&declared).all(is_coercible) {
            Err(mismatch(format!("function {} requires run-time type coercion", signature(&declared))))
        } else {
            Ok((function, result))
        }
    }

    /// Resolves a function that must return the type `result`. `noun` names its role.
    fn returning(
        &self,
        definer: &Definer<'_>,
        (option, noun): (&DefElem, &str),
        types: &[u32],
        result: u32,
    ) -> Result<Arc<Function>> {
        let (function, actual) = self.support(definer, option, types)?;
        if actual != result {
            let name = options::dotted_name(option)?.join(".");
            let result = definer.analyzer.type_text(result);
            return Err(mismatch(format!("return type of {noun} function {name} is not {result}")));
        }
        Ok(function)
    }

    /// Reads the state of the plain implementation, or with the prefix `m` that of the moving one.
    fn state(&self, definer: &mut Definer<'_>, prefix: &str) -> Result<Option<Transition>> {
        let option = |name: &str| self.option(&format!("{prefix}{name}"));
        let Some(state_type) = option("stype") else { return Ok(None) };
        let state_type = definer.type_oid(&options::type_name(state_type)?)?;
        let is_pseudo = definer.catalog().type_of(state_type).is_some_and(|row| row.kind_code() == b'p');
        if is_pseudo && !is_polymorphic(state_type) && state_type != oid::INTERNAL {
            return Err(invalid_function(format!(
                "aggregate transition data type cannot be {}",
                definer.analyzer.type_text(state_type)
            )));
        }

        let initial = option("initcond").map(options::text).transpose()?;
        if let Some(text) = initial.as_ref().filter(|_| !is_pseudo && !definer.is_loading()) {
            Runtime::for_analysis(definer.analyzer.session, definer.catalog()).input(state_type, text, -1)?;
        }
        function::check_polymorphic(
            definer,
            state_type,
            &self.function.input_types,
            "cannot determine transition data type",
        )?;

        let final_modify = match option("finalfunc_modify").map(options::text).transpose()? {
            None if self.aggregate.kind == AggregateKind::Normal => b'r',
            None => b'w',
            Some(word) => MODIFY.iter().find(|(other, _)| *other == word).map(|(_, code)| *code).ok_or_else(|| {
                syntax(format!("parameter \"{prefix}finalfunc_modify\" must be READ_ONLY, SHAREABLE, or READ_WRITE"))
            })?,
        };
        let state_size = option("sspace").map(options::number).transpose()?.unwrap_or_default() as i32;
        let final_extra = option("finalfunc_extra").map(options::boolean).transpose()?.unwrap_or_default();
        Ok(Some(Transition { state_type, state_size, initial, final_modify, final_extra, ..Transition::default() }))
    }

    /// Resolves the transition functions of an implementation.
    fn add_transition(&self, definer: &Definer<'_>, prefix: &str, state: &mut Transition) -> Result<()> {
        let inputs = &self.function.input_types;
        // If all arguments of an ordered-set aggregate are direct, the last one is VARIADIC, and is aggregated too.
        let aggregated = &inputs[self.aggregate.direct_arguments.min(inputs.len().saturating_sub(1))..];
        let types = [&[state.state_type], aggregated].concat();

        let Some(option) = self.option(&format!("{prefix}sfunc")) else { return Ok(()) };
        let forward = self.returning(definer, (option, "transition"), &types, state.state_type)?;
        let starts_with_input = inputs
            .first()
            .is_some_and(|ty| *ty == state.state_type || definer.analyzer.is_binary_coercible(*ty, state.state_type));
        if forward.is_strict && state.initial.is_none() && !starts_with_input {
            return Err(invalid_function(
                "must not omit initial value when transition function is strict and transition type is not compatible with input type",
            ));
        }

        state.function = forward.oid;
        if let Some(option) = self.option(&format!("{prefix}invfunc")) {
            let inverse = self.returning(definer, (option, "inverse transition"), &types, state.state_type)?;
            if inverse.is_strict != forward.is_strict {
                return Err(invalid_function(
                    "strictness of aggregate's forward and inverse transition functions must match",
                ));
            }
            state.inverse = inverse.oid;
        }
        Ok(())
    }

    /// Resolves the final function of an implementation, and returns the type of its result.
    fn add_final(&self, definer: &Definer<'_>, prefix: &str, state: &mut Transition) -> Result<u32> {
        let Some(option) = self.option(&format!("{prefix}finalfunc")) else { return Ok(state.state_type) };
        let inputs = &self.function.input_types;
        let count = if state.final_extra { inputs.len() } else { self.aggregate.direct_arguments.min(inputs.len()) };
        let (function, result) = self.support(definer, option, &[&[state.state_type], &inputs[..count]].concat())?;
        if state.final_extra && function.is_strict {
            return Err(invalid_function("final function with extra arguments must not be declared STRICT"));
        }
        state.final_function = function.oid;
        Ok(result)
    }

    /// Resolves the functions for partial aggregation.
    fn add_partial(&mut self, definer: &Definer<'_>) -> Result<()> {
        let state = self.aggregate.plain.state_type;
        if let Some(option) = self.option("combinefunc") {
            let combine = self.returning(definer, (option, "combine"), &[state, state], state)?;
            if state == oid::INTERNAL && combine.is_strict {
                return Err(invalid_function(
                    "combine function with transition type internal must not be declared STRICT",
                ));
            }
            self.aggregate.combine = combine.oid;
        }

        if let Some((serial, deserial)) = self.option("serialfunc").zip(self.option("deserialfunc")) {
            self.aggregate.serialize =
                self.returning(definer, (serial, "serialization"), &[oid::INTERNAL], oid::BYTEA)?.oid;
            let types = [oid::BYTEA, oid::INTERNAL];
            self.aggregate.deserialize =
                self.returning(definer, (deserial, "deserialization"), &types, oid::INTERNAL)?.oid;
        }
        Ok(())
    }

    fn add_functions(&mut self, definer: &mut Definer<'_>) -> Result<()> {
        let mut plain = self.state(definer, "")?.unwrap_or_default();
        match (self.option("serialfunc").is_some(), self.option("deserialfunc").is_some()) {
            (true, true) if plain.state_type != oid::INTERNAL => {
                return Err(invalid_function(
                    "serialization functions may be specified only when the aggregate transition data type is internal",
                ));
            }
            (true, false) | (false, true) => {
                return Err(invalid_function(
                    "must specify both or neither of serialization and deserialization functions",
                ));
            }
            _ => {}
        }

        let mut moving = self.state(definer, "m")?;
        self.add_transition(definer, "", &mut plain)?;
        if let Some(moving) = &mut moving {
            self.add_transition(definer, "m", moving)?;
        }
        self.function.result = self.add_final(definer, "", &mut plain)?;
        self.aggregate.plain = plain;
        self.add_partial(definer)?;
        if !definer.is_loading() {
            function::check_results(definer, &self.function)?;
        }

        if let Some(moving) = &mut moving
            && let result = self.add_final(definer, "m", moving)?
            && result != self.function.result
        {
            let [moving, plain] = [result, self.function.result].map(|ty| definer.analyzer.type_text(ty));
            return Err(invalid_function(format!(
                "moving-aggregate implementation returns type {moving}, but plain implementation returns type {plain}"
            )));
        }
        self.aggregate.moving = moving;

        if let Some(option) = self.option("sortop") {
            let [ty] = self.function.input_types[..] else {
                return Err(invalid_function("sort operator can only be specified for single-argument aggregates"));
            };
            self.aggregate.sort_operator =
                super::operator::exact(definer, &options::dotted_name(option)?, [ty, ty])?.oid;
        }
        Ok(())
    }
}

pub(super) fn create(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.defnames))?;
    let function = Function {
        oid: definer.id,
        name: name.to_owned(),
        namespace,
        kind: FunctionKind::Aggregate,
        language: INTERNAL,
        volatility: Volatility::Immutable,
        source: "aggregate_dummy".to_owned(),
        options: FunctionOptions { cost: 1.0, ..FunctionOptions::default() },
        ..Function::default()
    };

    let mut builder = Builder { options: &create.definition, function, aggregate: Aggregate::default() };
    if let Some(Some(Node::Integer(direct @ 0..))) = create.args.get(1) {
        builder.aggregate.kind = AggregateKind::OrderedSet;
        builder.aggregate.direct_arguments = *direct as usize;
    }

    builder.check_options(definer)?;
    builder.add_arguments(definer, create)?;
    if let Some(option) = builder.option("parallel") {
        builder.function.options.parallel = function::parallel_code(option)?;
    }
    builder.add_functions(definer)?;

    let Builder { mut function, aggregate, .. } = builder;
    let mut definition = function::claim(definer, &mut function, create.replace)?;
    if definition.id != definer.id
        && let Some(old) = definer.catalog().aggregate(function.oid)
    {
        check_replacement(&function.name, &old, &aggregate)?;
    }

    let oid = function.oid;
    definition.push(function);
    definition.push(Aggregate { oid, ..aggregate });
    Ok(definition)
}

fn check_replacement(name: &str, old: &Aggregate, new: &Aggregate) -> Result<()> {
    let description = match old.kind {
        _ if old.kind == new.kind && old.direct_arguments == new.direct_arguments => return Ok(()),
        _ if old.kind == new.kind => {
            return Err(invalid_function("cannot change number of direct arguments of an aggregate function"));
        }
        AggregateKind::Normal => "an ordinary aggregate function",
        AggregateKind::OrderedSet => "an ordered-set aggregate",
        AggregateKind::Hypothetical => "a hypothetical-set aggregate",
    };
    Err(wrong_type("cannot change routine kind").with_detail(format!("\"{name}\" is {description}.")))
}

/// Writes the argument list of an aggregate, without its parentheses.
pub(super) fn arguments(writer: &Writer<'_>, function: &Function, aggregate: &Aggregate) -> Result<String> {
    let all = function.arguments.iter().map(|argument| argument_text(writer, argument)).collect::<Result<Vec<_>>>()?;
    Ok(match aggregate.kind {
        _ if all.is_empty() => "*".to_owned(),
        AggregateKind::Normal => all.join(", "),
        _ => {
            let direct = aggregate.direct_arguments.min(all.len());
            format!("{} ORDER BY {}", all[..direct].join(", "), all[direct.min(all.len() - 1)..].join(", "))
        }
    })
}

pub(super) fn write(writer: &mut Writer<'_>, name: &str, function: &Function, aggregate: &Aggregate) -> Result<()> {
    let address = Address::new(PG_PROC, function.oid);
    let mut clauses = Vec::new();
    let partial = [
        ("combinefunc", aggregate.combine),
        ("serialfunc", aggregate.serialize),
        ("deserialfunc", aggregate.deserialize),
    ];
    let mut functions = Vec::from_iter(partial.map(|(option, oid)| (option.to_owned(), oid)));
    for (prefix, state) in
        [("", &aggregate.plain)].into_iter().chain(aggregate.moving.iter().map(|moving| ("m", moving)))
    {
        let roles = [("sfunc", state.function), ("invfunc", state.inverse), ("finalfunc", state.final_function)];
        functions.extend(roles.map(|(option, oid)| (format!("{prefix}{option}"), oid)));
        writer.uses(address, PG_TYPE, [state.state_type]);
        clauses.push(format!("{prefix}stype = {}", writer.type_name(state.state_type)?));
        if state.state_size != 0 {
            clauses.push(format!("{prefix}sspace = {}", state.state_size));
        }
        clauses.extend(state.initial.iter().map(|text| format!("{prefix}initcond = {}", literal(text))));
        if state.final_extra {
            clauses.push(format!("{prefix}finalfunc_extra"));
        }
        let modify = MODIFY.iter().filter(|(_, code)| *code == state.final_modify);
        clauses.extend(modify.map(|(word, _)| format!("{prefix}finalfunc_modify = {word}")));
    }

    for (option, oid) in functions.into_iter().filter(|(_, oid)| *oid != 0) {
        writer.uses(address, PG_PROC, [oid]);
        let name = if pg::oids::is_user_defined(oid) {
            writer.deparser().function_name(oid)?
        } else {
            writer.function_name(oid)?
        };
        clauses.push(format!("{option} = {name}"));
    }

    if aggregate.sort_operator != 0 {
        writer.uses(address, PG_OPERATOR, [aggregate.sort_operator]);
        clauses.push(format!("sortop = OPERATOR({})", writer.operator_name(aggregate.sort_operator)?));
    }
    if aggregate.kind == AggregateKind::Hypothetical {
        clauses.push("hypothetical".to_owned());
    }
    clauses.push(format!("parallel = {}", function::parallel_word(function.options.parallel)));

    writer.push(format!(
        "CREATE AGGREGATE {name}({}) ({})",
        arguments(writer, function, aggregate)?,
        clauses.join(", ")
    ));
    Ok(())
}

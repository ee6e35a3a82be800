//! CREATE and ALTER of functions and procedures, and the look-up of a routine by its signature.

use std::sync::Arc;

use pg::{
    Address, DependencyKind, Error, ObjectKind, Result, SessionSnapshot, SqlState,
    ast::{
        CreateFunctionStmt, DefElem, FunctionParameter, FunctionParameterMode as Mode, List, Node, ObjectType,
        ObjectWithArgs, TypeName,
    },
    catalog::*,
    oid, oids, pg_bail, pg_error,
    settings::{self, Assignment},
};

use super::{
    address::type_names,
    aggregate,
    definer::Definer,
    options::{self, invalid_function, invalid_value, not_yet, undefined, written_type, wrong_type},
    text_search,
    writer::{Writer, require_row},
};
use crate::{
    Analyzer, ExpressionScope, Place,
    deparse::{Deparser, Rows, check_same_trees, identifier, literal, store_expression, stored_text_reader},
    references,
    resolve::is_polymorphic,
    standard_statements,
    syntax::{error_at, names, nodes, position, required},
};

/// `pg_language.oid` of `internal`.
pub(super) const INTERNAL: u32 = 12;
const LANGUAGES: [(&str, u32); 4] =
    [("internal", INTERNAL), ("c", oids::C), ("sql", oids::SQL), ("plpgsql", oids::PLPGSQL)];
/// The most arguments of a function.
const MAX_ARGUMENTS: usize = 100;

/// The families of polymorphic types, the narrowest first. A result of such a type needs an argument from the first
/// family that has it.
const POLYMORPHIC: [&[u32]; 4] = [
    &[oid::ANYRANGE, oid::ANYMULTIRANGE],
    &[oid::ANYCOMPATIBLERANGE, oid::ANYCOMPATIBLEMULTIRANGE],
    &[oid::ANYELEMENT, oid::ANYARRAY, oid::ANYNONARRAY, oid::ANYENUM, oid::ANYRANGE, oid::ANYMULTIRANGE],
    &[
        oid::ANYCOMPATIBLE,
        oid::ANYCOMPATIBLEARRAY,
        oid::ANYCOMPATIBLENONARRAY,
        oid::ANYCOMPATIBLERANGE,
        oid::ANYCOMPATIBLEMULTIRANGE,
    ],
];

/// Fails with 42P13 and the `message` if a polymorphic `result` does not follow from the `inputs`.
pub(super) fn check_polymorphic(definer: &Definer<'_>, result: u32, inputs: &[u32], message: &str) -> Result<()> {
    let Some(family) = POLYMORPHIC.into_iter().find(|family| family.contains(&result)) else { return Ok(()) };
    if inputs.iter().any(|input| family.contains(input)) {
        return Ok(());
    }

    let mut choices = Vec::from_iter(family.iter().map(|oid| definer.analyzer.type_text(*oid)));
    let last = choices.pop().unwrap_or_default();
    let comma = if family.len() > 2 { "," } else { "" };
    let result = definer.analyzer.type_text(result);
    let choices = choices.join(", ");
    Err(invalid_function(message).with_detail(format!(
        "A result of type {result} requires at least one input of type {choices}{comma} or {last}."
    )))
}

/// Fails with 42P13 if no call could determine the type of a result, or if a result of type `internal` is unsafe.
pub(super) fn check_results(definer: &Definer<'_>, function: &Function) -> Result<()> {
    for result in [function.result].into_iter().chain(function.outputs().map(|argument| argument.ty)) {
        check_polymorphic(definer, result, &function.input_types, "cannot determine result data type")?;
        if result == oid::INTERNAL && !function.input_types.contains(&oid::INTERNAL) {
            return Err(invalid_function("unsafe use of pseudo-type \"internal\"")
                .with_detail("A result of type internal requires at least one input of type internal."));
        }
    }
    Ok(())
}

/// Returns the word for a kind of routine in messages.
pub(super) fn noun(kind: ObjectType) -> &'static str {
    match kind {
        ObjectType::OBJECT_PROCEDURE => "procedure",
        ObjectType::OBJECT_AGGREGATE => "aggregate",
        _ => "function",
    }
}

fn parameters(list: &List) -> impl Iterator<Item = &FunctionParameter> {
    nodes(list).filter_map(|node| if let Node::FunctionParameter(parameter) = node { Some(&**parameter) } else { None })
}

/// Resolves the name of a routine, with or without its argument types.
pub(super) fn find(definer: &mut Definer<'_>, kind: ObjectType, name: &ObjectWithArgs) -> Result<Arc<Function>> {
    let parts = names(&name.objname);
    let types = type_names(&name.objargs).map(|name| definer.type_oid(name)).collect::<Result<Vec<_>>>()?;
    let is_procedure = kind == ObjectType::OBJECT_PROCEDURE;
    let is_routine = kind == ObjectType::OBJECT_ROUTINE;

    // A procedure may be named with its OUT arguments, unless the modes are given.
    let lists_all =
        (is_procedure || is_routine) && parameters(&name.objfuncargs).all(|one| one.mode == Mode::FUNC_PARAM_DEFAULT);
    let mut all = definer.analyzer.functions_named(&parts)?;
    all.retain(|row| {
        if name.args_unspecified {
            is_routine || is_procedure == (row.kind == FunctionKind::Procedure)
        } else {
            row.input_types == types || lists_all && row.arguments.iter().map(|one| one.ty).eq(types.iter().copied())
        }
    });

    let noun = noun(kind);
    let dotted = parts.join(".");
    let is_star = kind == ObjectType::OBJECT_AGGREGATE && types.is_empty();
    let signature = || if is_star { format!("{dotted}(*)") } else { definer.signature(&parts, &types) };
    let missing = |message: String| Err(Error::new(SqlState::UNDEFINED_FUNCTION, message));
    match &all[..] {
        [] if name.args_unspecified => missing(format!("could not find a {noun} named \"{dotted}\"")),
        [] => missing(format!("{noun} {} does not exist", signature())),
        [row] if kind == ObjectType::OBJECT_AGGREGATE && row.kind != FunctionKind::Aggregate => {
            Err(wrong_type(format!("function {} is not an aggregate", definer.signature(&parts, &types))))
        }
        [row] if !is_routine && is_procedure != (row.kind == FunctionKind::Procedure) => {
            Err(wrong_type(format!("{} is not a {noun}", signature())))
        }
        [row] => Ok(Arc::clone(row)),
        _ => {
            let noun = if is_routine { "routine" } else { noun };
            let error = pg_error!(AMBIGUOUS_FUNCTION, "{noun} name \"{dotted}\" is not unique");
            let hint = format!("Specify the argument list to select the {noun} unambiguously.");
            Err(if name.args_unspecified { error.with_hint(hint) } else { error })
        }
    }
}

fn argument_type(definer: &mut Definer<'_>, name: &TypeName) -> Result<u32> {
    // A modifier is checked, and then ignored.
    if !name.typmods.is_empty() && !definer.is_loading() && definer.analyzer.find_type_name(name)?.is_some() {
        definer.analyzer.type_name(name)?;
    }
    let message = || format!("type {} does not exist", written_type(name));
    definer
        .analyzer
        .find_type_name(name)?
        .ok_or_else(|| error_at(SqlState::UNDEFINED_OBJECT, message(), position(name.location)))
}

/// Adds the declared arguments to a function, a procedure or an aggregate.
pub(super) fn add_arguments(definer: &mut Definer<'_>, function: &mut Function, list: &List) -> Result<()> {
    for parameter in parameters(list) {
        let invalid = |message: &str| Err(invalid_function(message).with_position(position(parameter.location)));
        let type_name = required(parameter.argType.as_deref())?;
        let name = parameter.name.as_deref().unwrap_or_default();
        let ty = argument_type(definer, type_name)?;
        let mode = match parameter.mode {
            Mode::FUNC_PARAM_OUT => ArgumentMode::Out,
            Mode::FUNC_PARAM_INOUT => ArgumentMode::InOut,
            Mode::FUNC_PARAM_VARIADIC => ArgumentMode::Variadic,
            Mode::FUNC_PARAM_TABLE => ArgumentMode::Table,
            _ => ArgumentMode::In,
        };

        let is_procedure = function.kind == FunctionKind::Procedure;
        let has_default = function.default_count() > 0;
        // An input and a pure output may have the same name.
        let is_namesake = |other: &Argument| {
            other.name == name
                && (other.mode.is_input() && mode.is_input() || other.mode.is_output() && mode.is_output())
        };
        match () {
            _ if type_name.setof && is_procedure => return invalid("procedures cannot accept set arguments"),
            _ if type_name.setof && function.kind == FunctionKind::Aggregate => {
                return invalid("aggregates cannot accept set arguments");
            }
            _ if type_name.setof => return invalid("functions cannot accept set arguments"),
            _ if function.variadic != 0 && mode.is_input() => {
                return invalid("VARIADIC parameter must be the last input parameter");
            }
            _ if function.variadic != 0 && is_procedure => {
                return invalid("VARIADIC parameter must be the last parameter");
            }
            _ if mode == ArgumentMode::Variadic => {
                function.variadic = match ty {
                    oid::ANY => oid::ANY,
                    oid::ANYARRAY => oid::ANYELEMENT,
                    oid::ANYCOMPATIBLEARRAY => oid::ANYCOMPATIBLE,
                    _ if let Some(row) = definer.catalog().type_of(ty).filter(|row| row.is_array()) => row.element,
                    _ => return invalid("VARIADIC parameter must be an array"),
                }
            }
            _ => {}
        }
        if !name.is_empty() && function.arguments.iter().any(is_namesake) {
            return invalid(&format!("parameter name \"{name}\" used more than once"));
        }

        let default = match &parameter.defexpr {
            Some(_) if !mode.is_input() => return invalid("only input parameters can have default values"),
            Some(node) if definer.is_loading() => Some(definer.unbound(node)),
            Some(node) => {
                let value = analyze_default(&mut definer.analyzer, node, ty)?;
                let analyze = |reader: &mut Analyzer<'_>, node: &Node| analyze_default(reader, node, ty);
                Some(store_expression(definer.catalog(), &value, Rows::None, analyze)?)
            }
            None if has_default && mode.is_input() => {
                return invalid("input parameters after one with a default value must also have defaults");
            }
            None if has_default && is_procedure => {
                return invalid("procedure OUT parameters cannot appear after one with a default value");
            }
            None => None,
        };

        if mode.is_input() {
            function.input_types.push(ty);
        }
        function.arguments.push(Argument { name: name.to_owned(), ty, mode, default });
    }

    if function.input_types.len() > MAX_ARGUMENTS {
        pg_bail!(TOO_MANY_ARGUMENTS, "functions cannot have more than {MAX_ARGUMENTS} arguments");
    }
    Ok(())
}

/// Returns the letter of `proparallel`.
pub(super) fn parallel_code(option: &DefElem) -> Result<u8> {
    match options::text(option)?.as_str() {
        word @ ("safe" | "restricted" | "unsafe") => Ok(word.as_bytes()[0]),
        _ => Err(options::syntax("parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE")),
    }
}

/// Returns the keyword for a letter of `proparallel`.
pub(super) fn parallel_word(code: u8) -> &'static str {
    match code {
        b's' => "safe",
        b'r' => "restricted",
        _ => "unsafe",
    }
}

/// Fails for an option that is repeated, or that a procedure cannot have.
fn check_options(function: &Function, list: &List) -> Result<()> {
    for (at, (name, option)) in options::all(list).enumerate() {
        if function.kind == FunctionKind::Procedure
            && !matches!(name, "as" | "language" | "transform" | "security" | "set")
        {
            return Err(
                invalid_function("invalid attribute in procedure definition").with_position(position(option.location))
            );
        }
        if name != "set" && options::all(list).take(at).any(|(other, _)| other == name) {
            return Err(options::conflicting(option));
        }
    }
    Ok(())
}

/// Applies the options that CREATE and ALTER share.
fn apply_options(definer: &Definer<'_>, function: &mut Function, list: &List) -> Result<()> {
    for (name, option) in options::all(list) {
        let positive = || match options::number(option)? {
            number if number > 0.0 => Ok(number as f32),
            _ => Err(invalid_value(format!("{} must be positive", name.to_ascii_uppercase()))),
        };
        match (name, &option.arg) {
            ("volatility", _) => {
                function.volatility = match options::text(option)?.as_str() {
                    "immutable" => Volatility::Immutable,
                    "stable" => Volatility::Stable,
                    _ => Volatility::Volatile,
                }
            }
            ("strict", _) => function.is_strict = options::boolean(option)?,
            ("security", _) => function.options.is_security_definer = options::boolean(option)?,
            ("leakproof", _) => function.options.is_leakproof = options::boolean(option)?,
            ("parallel", _) => function.options.parallel = parallel_code(option)?,
            ("cost", _) => function.options.cost = positive()?,
            ("rows", _) => function.options.rows = positive()?,
            ("support", _) => {
                let parts = options::dotted_name(option)?;
                let support = definer.exact_function(&parts, &[oid::INTERNAL])?;
                if support.result != oid::INTERNAL {
                    return Err(options::invalid_object(format!(
                        "support function {} must return type internal",
                        parts.join(".")
                    )));
                }
                function.options.support = support.oid;
            }
            ("set", Some(Node::VariableSetStmt(set))) => {
                assign(&mut function.options.settings, Assignment::from_node(set)?)
            }
            ("window", _) if function.language == oids::C => function.kind = FunctionKind::Window,
            ("as" | "language", _) => {}
            _ => {
                return Err(
                    not_yet(&format!("the option {name} of a function")).with_position(position(option.location))
                );
            }
        }
    }
    Ok(())
}

/// Applies SET or RESET to the settings of a function.
fn assign(list: &mut Vec<String>, Assignment { name, value }: Assignment) {
    let Some(name) = name else { return list.clear() };
    let is_named = |entry: &String| entry.split_once('=').is_some_and(|(other, _)| other.eq_ignore_ascii_case(&name));
    match (list.iter().position(is_named), value.map(|value| format!("{}={value}", settings::spelling(&name)))) {
        (Some(at), Some(entry)) => list[at] = entry,
        (Some(at), None) => drop(list.remove(at)),
        (None, entry) => list.extend(entry),
    }
}

fn check_rows(function: &Function) -> Result<()> {
    if function.options.rows > 0.0 && !function.returns_set {
        Err(invalid_value("ROWS is not applicable when function does not return a set"))
    } else {
        Ok(())
    }
}

fn language(create: &CreateFunctionStmt) -> Result<u32> {
    match options::last(&create.options, &["language"]).map(options::text).transpose()? {
        None if create.sql_body.is_some() => Ok(oids::SQL),
        None => Err(invalid_function("no language specified")),
        Some(name) => {
            let language = LANGUAGES.iter().find(|(other, _)| *other == name).map(|(_, oid)| *oid);
            language.ok_or_else(|| undefined(format!("language \"{name}\" does not exist")))
        }
    }
}

fn set_result(definer: &mut Definer<'_>, function: &mut Function, declared: Option<&TypeName>) -> Result<()> {
    let outputs = Vec::from_iter(function.outputs().map(|argument| argument.ty));
    let implied = match outputs[..] {
        [] => None,
        [only] if function.kind != FunctionKind::Procedure => Some(only),
        _ => Some(oid::RECORD),
    };

    function.result = match (declared, implied) {
        (Some(name), _) => {
            function.returns_set = name.setof;
            let ty = definer.analyzer.find_type_name(name).map_err(|error| error.with_position(None))?;
            ty.ok_or_else(|| undefined(format!("type \"{}\" does not exist", written_type(name))))?
        }
        (None, Some(implied)) => implied,
        (None, None) if function.kind == FunctionKind::Procedure => oid::VOID,
        (None, None) => return Err(invalid_function("function result type must be specified")),
    };

    if let Some(implied) = implied
        && implied != function.result
    {
        let name = definer.analyzer.type_text(implied);
        return Err(invalid_function(format!("function result type must be {name} because of OUT parameters")));
    }
    Ok(())
}

fn set_body(definer: &mut Definer<'_>, function: &mut Function, create: &CreateFunctionStmt) -> Result<()> {
    let items = options::last(&create.options, &["as"]).map(options::dotted_name).transpose()?;
    match (items.as_deref(), &create.sql_body) {
        (None, None) => return Err(invalid_function("no function body specified")),
        (Some(_), Some(_)) => return Err(invalid_function("duplicate function body specified")),
        (None, Some(_)) if function.language != oids::SQL => {
            return Err(invalid_function("inline SQL function body only valid for language SQL"));
        }
        (None, Some(body)) if definer.is_loading() => function.sql_body = Some(definer.unbound(body)),
        (None, Some(_)) if function.input_types.iter().any(|ty| is_polymorphic(*ty)) => {
            return Err(invalid_function("SQL function with unquoted function body cannot have polymorphic arguments"));
        }
        (None, Some(body)) => function.sql_body = Some(bind_body(definer, function, body)?),
        (Some([library, symbol @ ..]), None) if function.language == oids::C => {
            function.source =
                symbol.first().filter(|symbol| **symbol != "-").map_or(&*function.name, |symbol| symbol).to_owned();
            function.options.library = Some((*library).to_owned());
        }
        (Some([""]), None) if function.language == INTERNAL => function.source.clone_from(&function.name),
        (Some([source]), None) => function.source = (*source).to_owned(),
        _ => {
            return Err(invalid_function(format!(
                "only one AS item needed for language \"{}\"",
                language_name(function)
            )));
        }
    }
    Ok(())
}

/// Analyses a new body that is RETURN or BEGIN ATOMIC, and returns its stored form.
fn bind_body(definer: &mut Definer<'_>, function: &Function, body: &Node) -> Result<StoredSql> {
    let queries = definer.analyzer.standard_body(function, body)?;
    let text = format!("CREATE FUNCTION f() {}", body_text(&Deparser::stored(definer.catalog()), body, &queries)?);
    let statement = StoredSql::statement(&text, &[]);
    let Node::CreateFunctionStmt(create) = statement.node()? else {
        return Err(Error::internal("a stored body is in no CREATE FUNCTION"));
    };
    let sql = StoredSql::parsed(required(create.sql_body.as_ref())?.clone(), &text, &[]);

    let again =
        stored_text_reader(definer.catalog()).stored(&sql, |reader| reader.standard_body(function, sql.node()?));
    check_same_trees(queries, &text, again)?;
    Ok(sql)
}

/// Analyses the default of an argument of the type `ty`.
fn analyze_default(analyzer: &mut Analyzer<'_>, node: &Node, ty: u32) -> Result<pg::tree::Expr> {
    let value = analyzer.expr(node, Place::FunctionDefault)?;
    let mut value = analyzer.to_type(value, ty, -1, "DEFAULT")?;
    analyzer.assign_collations(&mut value)?;
    Ok(value)
}

fn language_name(function: &Function) -> &'static str {
    LANGUAGES.iter().find(|(_, oid)| *oid == function.language).map_or("internal", |(name, _)| name)
}

/// Writes the analysed statements of `body`, which is RETURN or BEGIN ATOMIC.
fn body_text(deparser: &Deparser<'_>, body: &Node, queries: &[pg::tree::Query]) -> Result<String> {
    let write = |(node, query): (&Node, &pg::tree::Query)| match node {
        Node::ReturnStmt(_) => {
            Ok(format!("RETURN {}", deparser.expression(&required(query.targets.first())?.expr, Rows::None)?))
        }
        _ => deparser.statement(query, Rows::None),
    };
    let statements = standard_statements(body).into_iter().zip(queries).map(write).collect::<Result<Vec<_>>>()?;
    Ok(match body {
        Node::ReturnStmt(_) => statements.concat(),
        _ => format!("BEGIN ATOMIC{} END", String::from_iter(statements.iter().map(|text| format!(" {text};")))),
    })
}

pub(super) fn create(definer: &mut Definer<'_>, create: &CreateFunctionStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.funcname))?;
    let kind = if create.is_procedure { FunctionKind::Procedure } else { FunctionKind::Function };
    let mut function = Function { oid: definer.id, name: name.to_owned(), namespace, kind, ..Function::default() };
    if !definer.is_loading() {
        check_options(&function, &create.options)?;
    }

    function.options.cost = 0.0;
    function.language = language(create)?;
    apply_options(definer, &mut function, &create.options)?;
    add_arguments(definer, &mut function, &create.parameters)?;
    set_result(definer, &mut function, create.returnType.as_deref())?;
    set_body(definer, &mut function, create)?;
    check_rows(&function)?;

    if function.options.cost == 0.0 {
        function.options.cost = if matches!(function.language, INTERNAL | oids::C) { 1.0 } else { 100.0 };
    }
    if function.returns_set && function.options.rows == 0.0 {
        function.options.rows = 1000.0;
    }
    function.options.path =
        definer.stored.map_or(&definer.analyzer.session.schemas[..], |stored| stored.creation_path).to_vec();

    let mut definition = claim(definer, &mut function, create.replace)?;
    definition.push(function.clone());
    if function.language == oids::C && function.input_types.first() == Some(&oid::REGDICTIONARY) {
        text_search::add_extension_dictionary(definer, &mut definition, &function);
    }
    if !definer.is_loading() {
        validate(definer, &definition, &function)?;
    }
    Ok(definition)
}

/// Returns the definition for a new routine, without its rows. With OR REPLACE that is the one of the routine with the
/// same signature, whose oid `function` then takes.
pub(super) fn claim(definer: &Definer<'_>, function: &mut Function, replaces: bool) -> Result<Definition> {
    if definer.is_loading() {
        return Ok(Definition::new(definer.id));
    }
    check_results(definer, function)?;
    let Some(old) = namesake(definer, function.namespace, &function.name, &function.input_types) else {
        return Ok(Definition::new(definer.id));
    };
    if !replaces {
        pg_bail!(DUPLICATE_FUNCTION, "function \"{}\" already exists with same argument types", function.name);
    }
    check_replacement(definer, &old, function)?;

    let mut definition = definer.definition(old.oid, "CREATE OR REPLACE of a built-in function")?;
    if definition.first::<Type>().is_some() {
        return Err(not_yet("CREATE OR REPLACE of the constructor of a range type"));
    }
    definition.rows.retain(|row| matches!(row, Row::Comment(_)));
    function.oid = old.oid;
    Ok(definition)
}

fn namesake(definer: &Definer<'_>, namespace: u32, name: &str, types: &[u32]) -> Option<Arc<Function>> {
    definer.catalog().functions_named(namespace, name).into_iter().find(|other| other.input_types == types)
}

/// Fails if OR REPLACE would change what the callers of `old` rely on.
fn check_replacement(definer: &Definer<'_>, old: &Function, new: &Function) -> Result<()> {
    let (keyword, description) = match old.kind {
        FunctionKind::Aggregate => ("AGGREGATE", "an aggregate function"),
        FunctionKind::Procedure => ("PROCEDURE", "a procedure"),
        FunctionKind::Window => ("FUNCTION", "a window function"),
        FunctionKind::Function => ("FUNCTION", "a function"),
    };
    if old.kind != new.kind {
        return Err(wrong_type("cannot change routine kind").with_detail(format!("\"{}\" is {description}.", old.name)));
    }

    let columns = |function: &Function| {
        let name = |at: usize, name: &str| if name.is_empty() { format!("column{}", at + 1) } else { name.to_owned() };
        Vec::from_iter(function.outputs().enumerate().map(|(at, argument)| (name(at, &argument.name), argument.ty)))
    };
    let renamed = old.inputs().zip(new.inputs()).find(|(old, new)| !old.name.is_empty() && old.name != new.name);
    let default_type = |argument: &Argument| {
        let value = super::writer::analyse(
            definer.catalog(),
            argument.default.as_ref()?,
            Place::FunctionDefault,
            ExpressionScope::Empty,
            None,
        );
        value.ok().map(|value| value.ty)
    };
    let is_retyped = |(old, new): (&Argument, &Argument)| {
        is_polymorphic(old.ty) && old.default.is_some() && default_type(old) != default_type(new)
    };

    let error = if (old.result, old.returns_set) != (new.result, new.returns_set) {
        invalid_function(match old.kind {
            FunctionKind::Procedure => "cannot change whether a procedure has output parameters",
            _ => "cannot change return type of existing function",
        })
    } else if old.result == oid::RECORD && columns(old) != columns(new) {
        invalid_function("cannot change return type of existing function")
            .with_detail("Row type defined by OUT parameters is different.")
    } else if let Some((argument, _)) = renamed {
        invalid_function(format!("cannot change name of input parameter \"{}\"", argument.name))
    } else if new.default_count() < old.default_count() {
        invalid_function("cannot remove parameter defaults from existing function")
    } else if old.inputs().zip(new.inputs()).any(is_retyped) {
        invalid_function("cannot change data type of existing parameter default value")
    } else {
        return Ok(());
    };

    let name = Deparser::display(definer.catalog(), definer.analyzer.session, false).function_name(old.oid)?;
    let types = Vec::from_iter(old.input_types.iter().map(|oid| definer.analyzer.type_text(*oid)));
    Err(error.with_hint(format!("Use DROP {keyword} {name}({}) first.", types.join(","))))
}

/// Checks a new function as its language demands. The caller validates a body in PL/pgSQL.
fn validate(definer: &mut Definer<'_>, definition: &Definition, function: &Function) -> Result<()> {
    match (function.language, &function.options.library) {
        (INTERNAL, _) if !pg::catalog::implementations::is_internal_function(&function.source) => Err(Error::new(
            SqlState::UNDEFINED_FUNCTION,
            format!("there is no built-in function named \"{}\"", function.source),
        )),
        (_, Some(file)) if file.strip_prefix("$libdir/").and_then(pg::extensions::named).is_none() => {
            Err(pg_error!(UNDEFINED_FILE, "could not access file \"{file}\": No such file or directory"))
        }
        (oids::SQL, _) => {
            let catalog: Arc<dyn Catalog> =
                Arc::new(MemoryCatalog::over(Arc::clone(definer.catalog())).with(definition.clone()));
            let mut session = definer.analyzer.session.clone();
            if let Some(path) = function.options.settings.iter().find_map(|entry| entry.strip_prefix("search_path=")) {
                let named = |schema: String| match schema.as_str() {
                    "$user" => session.user.current.to_string(),
                    "pg_temp" => definer.temporary_namespace().map_or(schema, |oid| definer.schema_name(oid)),
                    _ => schema,
                };
                let temporary = definer.temporary_namespace().map(|oid| definer.schema_name(oid));
                session.schemas = settings::split_search_path(path).into_iter().map(named).chain(temporary).collect();
            }

            let mut analyzer = Analyzer::new(&catalog, &session);
            let result = analyzer.validate_sql_function(function, definer.parsed.source().0);
            definer.analyzer.lookups.borrow_mut().extend(analyzer.take_lookups());
            result
        }
        _ => Ok(()),
    }
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let function = require_row(definition.all_mut::<Function>().next())?;
    let Node::AlterFunctionStmt(alter) = node else {
        let types = &function.input_types;
        return definer.relocate(
            node,
            (&mut function.namespace, &mut function.name),
            SqlState::DUPLICATE_FUNCTION,
            |namespace, name| {
                namesake(definer, namespace, name, types)
                    .map(|_| format!("function {}", definer.signature(&[name], types)))
            },
        );
    };

    if !definer.is_loading() {
        if function.kind == FunctionKind::Aggregate {
            let name = names(&required(alter.func.as_deref())?.objname).join(".");
            return Err(wrong_type(format!("\"{name}\" is an aggregate function")));
        }
        check_options(function, &alter.actions)?;
    }

    apply_options(definer, function, &alter.actions)?;
    check_rows(function)
}

/// Writes the mode, name and type of an argument.
pub(super) fn argument_text(writer: &Writer<'_>, argument: &Argument) -> Result<String> {
    let mode = match argument.mode {
        ArgumentMode::Out => "OUT ",
        ArgumentMode::InOut => "INOUT ",
        ArgumentMode::Variadic => "VARIADIC ",
        ArgumentMode::In | ArgumentMode::Table => "",
    };
    let name = if argument.name.is_empty() { String::new() } else { identifier(&argument.name) + " " };
    Ok(format!("{mode}{name}{}", writer.type_name(argument.ty)?))
}

/// Writes the options that differ from their defaults.
fn option_clauses(writer: &Writer<'_>, function: &Function) -> Result<Vec<String>> {
    let options = &function.options;
    let flags = [
        (function.volatility == Volatility::Immutable, "IMMUTABLE"),
        (function.volatility == Volatility::Stable, "STABLE"),
        (function.kind == FunctionKind::Window, "WINDOW"),
        (function.is_strict, "STRICT"),
        (options.is_security_definer, "SECURITY DEFINER"),
        (options.is_leakproof, "LEAKPROOF"),
    ];
    let mut clauses = Vec::from_iter(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, word)| word.to_owned()));

    if options.parallel != b'u' {
        clauses.push(format!("PARALLEL {}", parallel_word(options.parallel)));
    }
    let default_cost = if matches!(function.language, INTERNAL | oids::C) { 1.0 } else { 100.0 };
    if options.cost != default_cost {
        clauses.push(format!("COST {}", options.cost));
    }
    if function.returns_set && options.rows != 1000.0 {
        clauses.push(format!("ROWS {}", options.rows));
    }
    if options.support != 0 {
        clauses.push(format!("SUPPORT {}", writer.function_name(options.support)?));
    }

    for (name, value) in options.settings.iter().filter_map(|entry| entry.split_once('=')) {
        let mut items = if settings::NAME_LISTS.contains(&name) {
            settings::split_search_path(value)
        } else {
            vec![value.to_owned()]
        };
        items.resize(items.len().max(1), String::new());
        let name = Vec::from_iter(name.split('.').map(identifier)).join(".");
        clauses.push(format!("SET {name} TO {}", Vec::from_iter(items.iter().map(|item| literal(item))).join(", ")));
    }
    Ok(clauses)
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let function = require_row(definition.first::<Function>())?;
    let name = writer.identify(ObjectKind::Function, function.namespace, &function.name)?;
    let address = Address::new(PG_PROC, function.oid);
    writer.uses(address, PG_NAMESPACE, [function.namespace]);
    writer.uses(address, PG_TYPE, function.arguments.iter().map(|argument| argument.ty).chain([function.result]));
    writer.uses(address, PG_PROC, [function.options.support]);
    text_search::add_extension_dependencies(writer, definition);

    if let Some(aggregate) = definition.first::<Aggregate>() {
        return aggregate::write(writer, &name, function, aggregate);
    }

    let mut arguments = Vec::new();
    let mut columns = Vec::new();
    for argument in &function.arguments {
        let mut text = argument_text(writer, argument)?;
        if let Some(default) = &argument.default {
            let target = (!is_polymorphic(argument.ty)).then_some((argument.ty, -1));
            text += &format!(
                " DEFAULT {}",
                writer.expression(address, default, (Place::FunctionDefault, ExpressionScope::Empty), target)?
            );
        }
        if argument.mode == ArgumentMode::Table {
            columns.push(text);
        } else {
            arguments.push(text);
        }
    }

    let arguments = arguments.join(", ");
    let set = if function.returns_set { "SETOF " } else { "" };
    let mut clauses = vec![match function.kind {
        FunctionKind::Procedure => format!("CREATE PROCEDURE {name}({arguments})"),
        _ if columns.is_empty() => {
            format!("CREATE FUNCTION {name}({arguments}) RETURNS {set}{}", writer.type_name(function.result)?)
        }
        _ => format!("CREATE FUNCTION {name}({arguments}) RETURNS TABLE({})", columns.join(", ")),
    }];

    clauses.push(format!("LANGUAGE {}", language_name(function)));
    clauses.extend(option_clauses(writer, function)?);
    clauses.push(match (&function.sql_body, &function.options.library) {
        (Some(body), _) => {
            // The body may name an argument through the name that the function had when the body was stored.
            let session = SessionSnapshot::without_path();
            let previous = writer.old.function(function.oid);
            let function = previous.as_ref().unwrap_or(function);
            let queries = Analyzer::new(writer.old, &session)
                .stored(body, |analyzer| analyzer.standard_body(function, body.node()?))?;
            for query in &queries {
                writer.depend(address, DependencyKind::Normal, references::of_query(&**writer.old, query, None));
            }
            body_text(&writer.deparser(), body.node()?, &queries)?
        }
        (None, Some(library)) => format!("AS {}, {}", literal(library), literal(&function.source)),
        (None, None) => format!("AS {}", literal(&function.source)),
    });

    writer.push(clauses.join(" "));
    Ok(())
}

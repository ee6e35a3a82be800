//! Parses the body of a PL/pgSQL function or of DO, and looks up the types that it declares.

use std::{cell::RefCell, sync::Arc};

use analyzer::{Analyzer, is_polymorphic, locate_in_statement};
use pg::{
    Error, Result, SessionSnapshot, SqlState,
    catalog::{Catalog, Function, FunctionKind, TypeKind},
    oid, parse, pg_bail, pg_error,
};
use plpgsql::{
    ExtraCheck, Options, Parameter, Program, Report, Resolver, Returns, Signature, Type, TypeClass, TypeName,
};

use super::syntax::{
    error_to_plpgsql_report, extra_check_level, plpgsql_report_to_error, sqlstates_for_condition, tokenize,
};
use crate::routine::data_type;

/// The name under which the code of DO appears in messages.
pub(in crate::routine) const DO_BLOCK_NAME: &str = "inline_code_block";

/// The variables of a trigger function (manual, 43.10.1). They are the first ones of its program, in this order.
pub(super) const TRIGGER_VARIABLES: [(&str, u32); 12] = [
    ("new", oid::RECORD),
    ("old", oid::RECORD),
    ("tg_name", oid::NAME),
    ("tg_when", oid::TEXT),
    ("tg_level", oid::TEXT),
    ("tg_op", oid::TEXT),
    ("tg_relid", oid::OID),
    ("tg_relname", oid::NAME),
    ("tg_table_name", oid::NAME),
    ("tg_table_schema", oid::NAME),
    ("tg_nargs", oid::INT4),
    ("tg_argv", oid::TEXT_ARRAY),
];
const EVENT_TRIGGER_VARIABLES: [(&str, u32); 2] = [("tg_event", oid::TEXT), ("tg_tag", oid::TEXT)];

/// The types that a body declares, each with what its name meant when the body was parsed.
pub(super) type DeclaredTypes = Vec<(TypeName, Option<Type>)>;

/// Describes a type as the type of a variable.
fn variable_type_from_oid(type_oid: u32, modifier: i32) -> Type {
    let class = match type_oid {
        oid::RECORD => TypeClass::Record,
        _ if data_type::is_composite(data_type::base(type_oid)) => TypeClass::Composite,
        _ => TypeClass::Scalar,
    };
    Type { oid: type_oid, modifier, class, collation: 0 }
}

/// Looks up `table.column%TYPE`, which has the column's collation.
fn look_up_column_type(parts: &[&str], analyzer: &Analyzer<'_>) -> Result<Option<Type>> {
    let Some((column, table @ [_, ..])) = parts.split_last() else { return Ok(None) };
    let table = analyzer.relation_named(table)?;
    let Some((_, column)) = table.column_named(column) else {
        pg_bail!(UNDEFINED_COLUMN, "column \"{column}\" of relation \"{}\" does not exist", table.name);
    };

    let collation = if column.collation == pg::collation::DEFAULT { 0 } else { column.collation };
    Ok(Some(Type { collation, ..variable_type_from_oid(column.ty, column.typmod) }))
}

/// Looks up the type of a declaration; see [`Resolver::data_type`].
pub(super) fn look_up_declared_type(name: &TypeName, analyzer: &mut Analyzer<'_>) -> Result<Option<Type>> {
    match name {
        TypeName::Written(text) => {
            let (type_oid, modifier) =
                analyzer.type_name(&pg::parsed::type_name(text)?).map_err(|error| error.at(0))?;
            Ok(Some(variable_type_from_oid(type_oid, modifier)))
        }
        TypeName::Column(parts) => look_up_column_type(&Vec::from_iter(parts.iter().map(String::as_str)), analyzer),
        TypeName::Row(parts) => {
            let table = analyzer.relation_named(&Vec::from_iter(parts.iter().map(String::as_str)))?;
            if table.row_type == 0 {
                pg_bail!(WRONG_OBJECT_TYPE, "relation \"{}\" does not have a composite type", table.name);
            }
            Ok(Some(variable_type_from_oid(table.row_type, -1)))
        }
    }
}

/// Answers the parser's questions about types and names from the catalog, and records the types that it looked up.
struct CatalogResolver<'a> {
    analyzer: RefCell<Analyzer<'a>>,
    checks_syntax: bool,
    declared_types: RefCell<DeclaredTypes>,
}

impl Resolver for CatalogResolver<'_> {
    fn data_type(&self, name: &TypeName) -> Result<Option<Type>, Report> {
        let data_type = look_up_declared_type(name, &mut self.analyzer.borrow_mut())
            .map_err(|error| error_to_plpgsql_report(&error))?;
        self.declared_types.borrow_mut().push((name.clone(), data_type));
        Ok(data_type)
    }

    fn array_type(&self, element: Type) -> Result<Type, Report> {
        // An array of arrays has the same type.
        let base = pg::catalog::type_of(data_type::base(element.oid));
        if base.is_some_and(|row| row.category == b'A' && row.array == 0) {
            return Ok(element);
        }

        match self.analyzer.borrow().array_type(element.oid).unwrap_or(0) {
            0 => {
                let message = format!("could not find array type for data type {}", data_type::name(element.oid));
                Err(error_to_plpgsql_report(&Error::new(SqlState::UNDEFINED_OBJECT, message)))
            }
            array => Ok(Type { oid: array, class: TypeClass::Scalar, ..element }),
        }
    }

    fn check_variable(&self, name: &str, data_type: Type) -> Result<(), Report> {
        if data_type.oid == oid::RECORD
            || pg::catalog::type_of(data_type.oid).is_none_or(|row| !matches!(row.kind, TypeKind::Pseudo))
        {
            return Ok(());
        }

        let message = format!("variable \"{name}\" has pseudo-type {}", data_type::name(data_type.oid));
        Err(error_to_plpgsql_report(&Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)))
    }

    fn collation(&self, name: &[&str], data_type: Type) -> Result<u32, Report> {
        let analyzer = self.analyzer.borrow();
        let collation = analyzer.collation_name(name, None).map_err(|error| error_to_plpgsql_report(&error))?;
        if analyzer.type_collation(data_type.oid) != 0 {
            return Ok(collation);
        }

        let message = format!("collations are not supported by type {}", analyzer.type_text(data_type.oid));
        Err(error_to_plpgsql_report(&Error::new(SqlState::DATATYPE_MISMATCH, message)))
    }

    fn check_syntax(&self, statement: &str) -> Result<(), Report> {
        if self.checks_syntax {
            parse(statement).map(drop).map_err(|error| error_to_plpgsql_report(&error))
        } else {
            Ok(())
        }
    }

    fn condition(&self, name: &str) -> Vec<String> {
        sqlstates_for_condition(name)
    }
}

/// Parses a body. With `checks_syntax`, its SQL is parsed too. The position of an error refers to `source`.
pub(super) fn parse_body(
    source: &str,
    signature: &Signature,
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
    checks_syntax: bool,
) -> Result<(Program, DeclaredTypes)> {
    let analyzer = RefCell::new(Analyzer::new(catalog, session));
    let resolver = CatalogResolver { analyzer, checks_syntax, declared_types: RefCell::default() };

    // This also covers the SQL within the body.
    pg::check_room_to_parse(source)?;
    let tokens = tokenize(source)?;
    let program = pg::catalog::with_current(catalog, || plpgsql::parse(source, tokens, signature, &resolver))
        .map_err(plpgsql_report_to_error)?;
    Ok((program, resolver.declared_types.into_inner()))
}

/// Returns the signature of a function for these types of all its parameters, and this type of its result.
pub(super) fn signature(function: &Function, parameters: &[u32], result_type: u32, options: Options) -> Signature {
    let variable =
        |names: Vec<String>, type_oid: u32| Parameter { names, data_type: variable_type_from_oid(type_oid, -1) };
    // Each parameter is known as `$n`, and by its name if it has one.
    let mut variables = Vec::from_iter(parameters.iter().enumerate().map(|(index, type_oid)| {
        let name = function.arguments.get(index).map(|argument| argument.name.clone()).filter(|name| !name.is_empty());
        variable(std::iter::once(format!("${}", index + 1)).chain(name).collect(), *type_oid)
    }));

    let (returns, special_variables): (Returns, &[(&str, u32)]) = match function.result {
        oid::TRIGGER => (Returns::Trigger, &TRIGGER_VARIABLES),
        oid::EVENT_TRIGGER => (Returns::Void, &EVENT_TRIGGER_VARIABLES),
        _ if function.outputs().next().is_some() => (Returns::Outputs, &[]),
        oid::VOID if function.kind == FunctionKind::Procedure => (Returns::Nothing, &[]),
        oid::VOID => (Returns::Void, &[]),
        _ => (Returns::Value, &[]),
    };
    variables.extend(special_variables.iter().map(|(name, type_oid)| variable(vec![(*name).to_owned()], *type_oid)));
    // With a polymorphic result, `$0` is a variable of the actual result type.
    if returns == Returns::Value && is_polymorphic(function.result) {
        variables.push(variable(vec!["$0".to_owned()], result_type));
    }

    Signature {
        name: function.name.clone(),
        parameters: variables,
        returns,
        is_set: function.returns_set,
        is_validated: false,
        options,
    }
}

/// Returns the signature of the code of DO.
pub(super) fn do_block_signature(options: Options) -> Signature {
    Signature {
        name: DO_BLOCK_NAME.to_owned(),
        parameters: Vec::new(),
        returns: Returns::Void,
        is_set: false,
        is_validated: true,
        options,
    }
}

/// Checks the body of a new function: its syntax, that of its SQL, and the types that it declares. Integers stand in
/// for polymorphic types. Returns the warnings.
pub fn validate(
    function: &Function,
    statement: &str,
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
) -> Result<Vec<Error>> {
    const INT4RANGE_OID: u32 = 3904;
    const INT4_MULTIRANGE_OID: u32 = 4451;
    if !session.check_bodies {
        return Ok(Vec::new());
    }

    if function.result == oid::TRIGGER && !function.input_types.is_empty() {
        let hint = "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead.";
        let line = format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name);
        let error = pg_error!(INVALID_FUNCTION_DEFINITION, "trigger functions cannot have declared arguments");
        return Err(error.with_hint(hint).with_context(line));
    }
    if function.result == oid::EVENT_TRIGGER && !function.input_types.is_empty() {
        let line = format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name);
        let message = "event trigger functions cannot have declared arguments";
        return Err(Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_context(line));
    }

    let stand_in_for = |type_oid: u32| match type_oid {
        oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY => oid::INT4_ARRAY,
        oid::ANYRANGE | oid::ANYCOMPATIBLERANGE => INT4RANGE_OID,
        oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE => INT4_MULTIRANGE_OID,
        _ if is_polymorphic(type_oid) => oid::INT4,
        _ => type_oid,
    };
    let parameters = Vec::from_iter(function.arguments.iter().map(|argument| stand_in_for(argument.ty)));
    let signature = signature(function, &parameters, stand_in_for(function.result), Options::default());
    let source = session.standard_body(function)?;
    let locate = |error: Error| locate_in_statement(error, &source, statement);
    let signature = Signature { is_validated: true, ..signature };
    let (program, _) = parse_body(&source, &signature, catalog, session, true).map_err(locate)?;

    // Variables that hide others are reported as `plpgsql.extra_errors` and `plpgsql.extra_warnings` say.
    let mut shadowing = program.shadowing.into_iter().map(plpgsql_report_to_error).map(locate);
    match extra_check_level("shadowed_variables", &session.extensions) {
        Some(ExtraCheck::Error) => shadowing.next().map_or(Ok(Vec::new()), Err),
        Some(ExtraCheck::Warning) => Ok(shadowing.collect()),
        None => Ok(Vec::new()),
    }
}

/// Checks the code of the DO `statement` like the body of a new function.
pub(in crate::routine) fn validate_do_block(
    code: &str,
    statement: &str,
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
) -> Result<()> {
    let code = &*session.standard_text(code)?;
    let parsed = parse_body(code, &do_block_signature(Options::default()), catalog, session, true);
    parsed.map(drop).map_err(|error| locate_in_statement(error, code, statement))
}

//! Range types (manual, 8.17), each with its multirange type, their constructors and the cast between them.
//!
//! The constructors have the names of their types and the schema of the range. Unlike in PostgreSQL, they follow when
//! these change, because stored statements call them by those names.

use pg::{
    Address, DependencyKind, Result,
    ast::{CreateRangeStmt, List, Node},
    catalog::*,
    oid,
    oids::is_user_defined,
    pg_bail,
};

use crate::{
    define::{
        definer::Definer,
        function::INTERNAL,
        operator_class,
        options::{self, invalid_object, not_yet, syntax, undefined, wrong_type},
        writer::{Writer, require_row},
    },
    deparse::identifier,
    syntax::names,
};

const OPTIONS: [&str; 6] =
    ["subtype", "subtype_opclass", "collation", "canonical", "subtype_diff", "multirange_type_name"];

fn subtype_class(definer: &Definer<'_>, list: &List, subtype: u32) -> Result<u32> {
    let shown = || definer.analyzer.type_text(subtype);
    let Some(option) = options::last(list, &["subtype_opclass"]) else {
        return definer.analyzer.default_operator_class(subtype, BTREE).map(|class| class.oid).ok_or_else(|| {
            undefined(format!("data type {} has no default operator class for access method \"btree\"", shown()))
                .with_hint("You must specify an operator class for the range type or define a default operator class for the subtype.")
        });
    };

    let parts = options::dotted_name(option)?;
    let class = operator_class::find_class(definer, operator_class::method_named("btree")?, &parts)?;
    if subtype != class.input_type && !definer.analyzer.is_binary_coercible(subtype, class.input_type) {
        pg_bail!(DATATYPE_MISMATCH, "operator class \"{}\" does not accept data type {}", parts.join("."), shown());
    }
    Ok(class.oid)
}

fn difference(definer: &Definer<'_>, list: &List, subtype: u32) -> Result<u32> {
    let Some(option) = options::last(list, &["subtype_diff"]) else { return Ok(0) };
    let parts = options::dotted_name(option)?;
    let types = [subtype, subtype];
    let function = definer.exact_function(&parts, &types)?;
    let demand = match () {
        _ if function.result != oid::FLOAT8 => "return type double precision",
        _ if function.volatility != Volatility::Immutable && !definer.is_loading() => "be immutable",
        _ => return Ok(function.oid),
    };
    Err(invalid_object(format!("range subtype diff function {} must {demand}", definer.signature(&parts, &types))))
}

/// Reads the options, but for the name of the multirange type.
fn read(definer: &mut Definer<'_>, list: &List) -> Result<Range> {
    for (at, (name, option)) in options::all(list).enumerate() {
        if !OPTIONS.contains(&name) {
            return Err(syntax(format!("type attribute \"{name}\" not recognized")));
        } else if options::all(list).take(at).any(|(other, _)| other == name) {
            return Err(options::conflicting(option));
        }
    }

    let subtype = options::last(list, &["subtype"]).ok_or_else(|| syntax("type attribute \"subtype\" is required"))?;
    let subtype = definer.type_oid(&options::type_name(subtype)?)?;
    let row = require_row(definer.catalog().type_of(subtype))?;
    if row.kind_code() == b'p' {
        pg_bail!(DATATYPE_MISMATCH, "range subtype cannot be {}", definer.analyzer.type_text(subtype));
    }

    let class = subtype_class(definer, list, subtype)?;
    let collation = match options::last(list, &["collation"]) {
        Some(_) if row.collation == 0 => {
            return Err(wrong_type("range collation specified but subtype does not support collation"));
        }
        Some(option) => definer.analyzer.collation_name(&options::dotted_name(option)?, None)?,
        None => row.collation,
    };
    if options::last(list, &["canonical"]).is_some() {
        return Err(invalid_object("cannot specify a canonical function without a pre-created shell type").with_hint(
            "Create the type as a shell type, then create its canonicalization function, then do a full CREATE TYPE.",
        ));
    }
    Ok(Range { subtype, collation, class, difference: difference(definer, list, subtype)?, ..Range::default() })
}

/// Fails with 0A000 unless the bounds are in the order in which the built-in functions compare their values.
fn check_supported(definer: &Definer<'_>, range: &Range) -> Result<()> {
    let catalog = definer.catalog();
    let has_locale = |oid: u32| catalog.collation(oid).is_some_and(|row| row.rules.collator.is_some());
    let mut parts = vec![(range.subtype, range.collation)];
    while let Some((ty, collation)) = parts.pop() {
        let row = require_row(catalog.type_of(catalog.base_type(ty, -1).0))?;
        if row.is_array() {
            parts.push((row.element, collation));
        } else if row.kind_code() == b'b' && is_user_defined(row.oid) {
            return Err(not_yet(&format!("a range of type {}", row.name)));
        } else if has_locale(collation) {
            return Err(not_yet("a range type over texts in the order of a locale")
                .with_hint("Create the type with the option COLLATION = \"C\"."));
        }
        parts.extend(
            catalog
                .fields(row.oid)
                .iter()
                .flat_map(|fields| &fields.columns)
                .map(|column| (column.ty, column.collation)),
        );
    }

    if is_user_defined(range.class) {
        return Err(not_yet("a range type with a user-defined operator class"));
    }
    Ok(())
}

/// Returns the name that a multirange type has by default.
fn multirange_name(range: &str) -> String {
    let name = match range.split_once("range") {
        Some((before, after)) => format!("{before}multirange{after}"),
        None => format!("{}_multirange", &range[..range.floor_char_boundary(52)]),
    };
    name[..name.floor_char_boundary(63)].to_owned()
}

/// Returns the schema and name under which a type was created. If that schema is gone, the range's stands in.
fn original_name<'n>(definer: &Definer<'_>, parts: &[&'n str]) -> Result<(u32, &'n str)> {
    match definer.analyzer.split_name(parts)? {
        (Some(schema), name)
            if definer.is_loading()
                && let Ok(namespace) = definer.namespace(schema) =>
        {
            Ok((namespace, name))
        }
        _ => super::creation_name(definer, parts),
    }
}

pub(crate) fn create(definer: &mut Definer<'_>, create: &CreateRangeStmt) -> Result<Definition> {
    let (namespace, name) = original_name(definer, &names(&create.typeName))?;
    let [array, multirange, multirange_array] =
        [Part::Array, Part::Multirange, Part::MultirangeArray].map(|part| definer.part_oid(&part));
    let range = Range { multirange, ..read(definer, &create.params)? };

    let default_name = multirange_name(name);
    let (multi_namespace, multi_name) = match options::last(&create.params, &["multirange_type_name"]) {
        Some(option) => original_name(definer, &options::dotted_name(option)?)?,
        None => {
            super::check_unused(definer, namespace, &default_name).map_err(|error| {
                error.with_detail(format!("Failed while creating a multirange type for type \"{name}\".")).with_hint(
                    "You can manually specify a multirange type name using the \"multirange_type_name\" attribute.",
                )
            })?;
            (namespace, default_name.as_str())
        }
    };
    if (multi_namespace, multi_name) == (namespace, name) {
        return Err(options::duplicate(format!("type \"{name}\" already exists")));
    }
    if !definer.is_loading() {
        check_supported(definer, &range)?;
    }

    let is_wide = require_row(definer.catalog().type_of(range.subtype))?.layout.align == b'd';
    let layout = TypeLayout { align: if is_wide { b'd' } else { b'i' }, ..TypeLayout::default() };
    let oid = definer.id;
    let subtype = range.subtype;
    let mut definition = Definition::new(definer.id);
    definition.push_with_array(Type { array, layout, ..Type::new(oid, namespace, name, TypeKind::Range(range)) });
    definition.push_with_array(Type {
        array: multirange_array,
        layout,
        ..Type::new(multirange, multi_namespace, multi_name, TypeKind::Multirange(oid))
    });

    let constructors: [(_, _, &[u32]); 5] = [
        (oid, "range_constructor2", &[subtype, subtype]),
        (oid, "range_constructor3", &[subtype, subtype, oid::TEXT]),
        (multirange, "multirange_constructor0", &[]),
        (multirange, "multirange_constructor1", &[oid]),
        (multirange, "multirange_constructor2", &[array]),
    ];
    let functions = [0, 1, 2, 3, 4].map(|at| definer.part_oid(&Part::Constructor(at)));
    for (function, (result, source, types)) in functions.into_iter().zip(constructors) {
        let (mode, variadic) = if types == [array] { (ArgumentMode::Variadic, oid) } else { (ArgumentMode::In, 0) };
        definition.push(Function {
            oid: function,
            name: if result == oid { name } else { multi_name }.to_owned(),
            namespace,
            language: INTERNAL,
            arguments: types.iter().map(|ty| Argument { ty: *ty, mode, ..Argument::default() }).collect(),
            input_types: types.to_vec(),
            variadic,
            result,
            // A bound of a range may be NULL, which means that there is none.
            is_strict: result == multirange,
            volatility: Volatility::Immutable,
            source: source.to_owned(),
            options: FunctionOptions { cost: 1.0, parallel: b's', ..FunctionOptions::default() },
            ..Function::default()
        });
    }

    let context = CoercionContext::Explicit;
    let method = CastMethod::Function(functions[3]);
    definition.push(Cast { oid: definer.part_oid(&Part::Cast(0)), source: oid, target: multirange, context, method });
    Ok(definition)
}

/// Returns the type of a definition that one of its stored RENAME or SET SCHEMA statements names.
pub(super) fn stored_target(definition: &Definition, node: &Node) -> Result<u32> {
    let name = match node {
        Node::RenameStmt(rename) => rename.object.as_ref(),
        Node::AlterObjectSchemaStmt(alter) => alter.object.as_ref(),
        _ => None,
    };
    let name = if let Some(Node::List(parts)) = name { names(parts).pop() } else { None };
    let mut types = definition.all::<Type>();
    Ok(require_row(types.find(|row| Some(&*row.name) == name).or(definition.first()))?.oid)
}

/// Moves a loaded range type to the schema of its descriptor.
pub(crate) fn settle(definer: &Definer<'_>, definition: &mut Definition) -> Result<()> {
    let Some(row) = definition.first::<Type>().filter(|row| row.range().is_some()).cloned() else { return Ok(()) };
    super::set_name(definition, row.oid, definer.creation_namespace(None)?, &row.name)
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition, row: &Type, range: &Range) -> Result<()> {
    let address = Address::new(PG_TYPE, row.oid);
    let multirange = require_row(definition.get::<Type>(range.multirange))?;
    for (class, oid) in [
        (PG_TYPE, range.subtype),
        (PG_OPCLASS, range.class),
        (PG_COLLATION, range.collation),
        (PG_PROC, range.difference),
    ] {
        writer.uses(address, class, [oid]);
    }
    writer.depend(Address::new(PG_TYPE, multirange.oid), DependencyKind::Internal, [address]);
    for function in definition.all::<Function>() {
        writer.depend(
            Address::new(PG_PROC, function.oid),
            DependencyKind::Internal,
            [Address::new(PG_TYPE, function.result)],
        );
    }
    for cast in definition.all::<Cast>() {
        let CastMethod::Function(constructor) = cast.method else { continue };
        let constructor = Address::new(PG_PROC, constructor);
        writer.depend(
            Address::new(PG_CAST, cast.oid),
            DependencyKind::Internal,
            [address, Address::new(PG_TYPE, cast.target), constructor],
        );
    }

    let mut clauses = vec![format!("subtype = {}", writer.type_name(range.subtype)?)];
    let class = require_row(writer.new.operator_class(range.class))?;
    if !class.is_default {
        clauses.push(format!("subtype_opclass = pg_catalog.{}", identifier(&class.name)));
    }
    if range.collation != require_row(writer.new.type_of(range.subtype))?.collation {
        clauses.push(format!("collation = {}", writer.deparser().collation_name(range.collation)?));
    }
    if range.difference != 0 {
        clauses.push(format!("subtype_diff = {}", writer.function_name(range.difference)?));
    }
    clauses.push(format!("multirange_type_name = {}", writer.qualified(multirange.namespace, &multirange.name)?));

    writer.push(format!(
        "CREATE TYPE {} AS RANGE ({})",
        writer.qualified(row.namespace, &row.name)?,
        clauses.join(", ")
    ));
    writer.stored.object.others.push(multirange.name.clone());
    Ok(())
}

//! User-defined operator families and operator classes (manual, 38.16).
//!
//! A family and each of its classes are separate objects. A member (an operator or a support function) is stored with
//! the class that it is an integral part of, or else with its family. An extension's class is one object together with
//! its family.

use std::sync::Arc;

use pg::{
    Address, DependencyKind, Error, ObjectKind, Result, SqlState,
    ast::{AlterOpFamilyStmt, CreateOpClassItem, CreateOpClassStmt, CreateOpFamilyStmt, List, Node, ObjectType},
    catalog::*,
    oid,
    oids::is_user_defined,
    pg_error,
};

use super::{
    address::type_names,
    definer::Definer,
    function, operator,
    options::{duplicate, duplicate_key, invalid_object, not_yet, syntax, undefined, written_type},
    writer::{Writer, require_row},
};
use crate::syntax::{names, nodes, required};

const GIST: u32 = 783;
const GIN: u32 = 2742;
const SPGIST: u32 = 4000;
/// The values of `CreateOpClassItem::itemtype`.
const OPERATOR_ITEM: i32 = 1;
const FUNCTION_ITEM: i32 = 2;

/// What an index access method allows in its classes.
#[derive(Clone, Copy)]
pub(super) struct Method {
    name: &'static str,
    oid: u32,
    /// The highest strategy number.
    strategies: i16,
    /// The highest number of a support function.
    functions: i16,
    /// The number of the support function that declares the options of a class.
    options_function: i16,
    /// The support functions without which a class cannot work.
    required: &'static [i16],
}

const fn method(
    name: &'static str,
    oid: u32,
    [strategies, functions, options_function]: [i16; 3],
    required: &'static [i16],
) -> Method {
    Method { name, oid, strategies, functions, options_function, required }
}

const METHODS: [Method; 6] = [
    method("btree", BTREE, [5, 6, 5], &[1]),
    method("hash", HASH, [1, 3, 3], &[1]),
    method("gist", GIST, [i16::MAX, 12, 10], &[1, 2, 5, 6, 7]),
    method("gin", GIN, [i16::MAX, 7, 7], &[2, 3]),
    method("spgist", SPGIST, [i16::MAX, 7, 7], &[1, 2, 3, 4, 5]),
    method("brin", 3580, [i16::MAX, 15, 5], &[]),
];

/// Returns the built-in access methods and those of extensions, which count as variants of GiST.
fn methods() -> impl Iterator<Item = Method> {
    let added = pg::extensions::ALL.iter().flat_map(|extension| extension.methods);
    METHODS.into_iter().chain(added.map(|&(name, oid)| Method { name, oid, ..METHODS[2] }))
}

pub(super) fn method_named(name: &str) -> Result<Method> {
    methods()
        .find(|method| method.name == name)
        .ok_or_else(|| undefined(format!("access method \"{name}\" does not exist")))
}

pub(super) fn method_name(oid: u32) -> &'static str {
    methods().find(|method| method.oid == oid).map_or("", |method| method.name)
}

fn described(noun: &str, name: &str, method: u32) -> String {
    format!("operator {noun} \"{name}\" for access method \"{}\"", method_name(method))
}

fn missing(noun: &str, parts: &[&str], method: Method) -> Error {
    undefined(format!("operator {noun} \"{}\" does not exist for access method \"{}\"", parts.join("."), method.name))
}

pub(super) fn find_class(definer: &Definer<'_>, method: Method, parts: &[&str]) -> Result<Arc<OperatorClass>> {
    let row =
        definer.search(parts, |namespace, name| definer.catalog().operator_class_named(method.oid, namespace, name))?;
    row.ok_or_else(|| missing("class", parts, method))
}

pub(super) fn find_family(definer: &Definer<'_>, method: Method, parts: &[&str]) -> Result<Arc<OperatorFamily>> {
    let row = definer
        .search(parts, |namespace, name| definer.catalog().operator_family_named(method.oid, namespace, name))?;
    row.ok_or_else(|| missing("family", parts, method))
}

/// Returns the access method of a new class or family. Only the script of an extension may use that extension's.
fn creation_method(definer: &Definer<'_>, name: Option<&str>) -> Result<Method> {
    let method = method_named(name.unwrap_or_default())?;
    if definer.is_loading() || METHODS.iter().any(|builtin| builtin.oid == method.oid) {
        Ok(method)
    } else {
        Err(not_yet(&format!("a user-defined operator class or family for access method {}", method.name)))
    }
}

pub(super) fn create_family(definer: &mut Definer<'_>, create: &CreateOpFamilyStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.opfamilyname))?;
    let method = creation_method(definer, create.amname.as_deref())?.oid;
    if !definer.is_loading() && definer.catalog().operator_family_named(method, namespace, name).is_some() {
        return Err(duplicate(format!("{} already exists", described("family", name, method))));
    }
    let mut definition = Definition::new(definer.id);
    definition.push(OperatorFamily { oid: definer.id, name: name.to_owned(), namespace, method });
    Ok(definition)
}

/// The members that a statement declares.
#[derive(Default)]
struct Members {
    operators: Vec<FamilyOperator>,
    functions: Vec<FamilyFunction>,
}

fn items(list: &List) -> impl Iterator<Item = &CreateOpClassItem> {
    nodes(list).filter_map(|node| if let Node::CreateOpClassItem(item) = node { Some(&**item) } else { None })
}

/// Resolves the one or two types in parentheses after the number of a member.
fn item_types(definer: &mut Definer<'_>, item: &CreateOpClassItem) -> Result<Option<[u32; 2]>> {
    match type_names(&item.class_args).map(|name| definer.type_oid(name)).collect::<Result<Vec<_>>>()?[..] {
        [] => Ok(None),
        [only] => Ok(Some([only, only])),
        [left, right] => Ok(Some([left, right])),
        _ => Err(syntax("one or two argument types must be specified")),
    }
}

fn item_number(item: &CreateOpClassItem, noun: &str, highest: i16) -> Result<i16> {
    let number = i16::try_from(item.number).ok().filter(|number| (1..=highest).contains(number));
    number.ok_or_else(|| {
        invalid_object(format!("invalid {noun} number {}, must be between 1 and {highest}", item.number))
    })
}

fn pair(definer: &Definer<'_>, left: u32, right: u32) -> String {
    format!("({},{})", definer.analyzer.type_text(left), definer.analyzer.type_text(right))
}

impl Members {
    /// Reads the OPERATOR and FUNCTION items. `input` is the type of the class, if there is one.
    fn read(definer: &mut Definer<'_>, list: &List, method: Method, family: u32, input: Option<u32>) -> Result<Self> {
        let mut members = Members::default();
        for item in items(list) {
            match item.itemtype {
                OPERATOR_ITEM => {
                    let row = FamilyOperator { family, ..read_operator(definer, item, method, input)? };
                    if members
                        .operators
                        .iter()
                        .any(|other| (other.left, other.right, other.strategy) == (row.left, row.right, row.strategy))
                    {
                        let types = pair(definer, row.left, row.right);
                        return Err(invalid_object(format!(
                            "operator number {} for {types} appears more than once",
                            row.strategy
                        )));
                    }
                    members.operators.push(row);
                }
                FUNCTION_ITEM => {
                    let row = FamilyFunction { family, ..read_function(definer, item, method, input)? };
                    if members
                        .functions
                        .iter()
                        .any(|other| (other.left, other.right, other.number) == (row.left, row.right, row.number))
                    {
                        let types = pair(definer, row.left, row.right);
                        return Err(invalid_object(format!(
                            "function number {} for {types} appears more than once",
                            row.number
                        )));
                    }
                    members.functions.push(row);
                }
                _ if input.is_none() => return Err(syntax("STORAGE cannot be specified in ALTER OPERATOR FAMILY")),
                _ => {}
            }
        }
        Ok(members)
    }

    /// Fails if the family already has one of the members. `name` is the family's name in ALTER OPERATOR FAMILY.
    fn check_new(&self, definer: &Definer<'_>, family: u32, name: Option<&str>) -> Result<()> {
        let operators = definer.catalog().family_operators(family);
        let functions = definer.catalog().family_functions(family);
        let conflict = |noun: &str, (left, right, number): (u32, u32, i16), index: &str| match name {
            Some(name) => duplicate(format!(
                "{noun} {number}{} already exists in operator family \"{name}\"",
                pair(definer, left, right)
            )),
            None => duplicate_key(index),
        };

        for (at, row) in self.operators.iter().enumerate() {
            let place = (row.left, row.right, row.strategy);
            if operators.iter().any(|other| (other.left, other.right, other.strategy) == place) {
                return Err(conflict("operator", place, "pg_amop_fam_strat_index"));
            }
            let mut others = operators.iter().chain(&self.operators[..at]);
            if others.any(|other| (other.operator, other.sort_family == 0) == (row.operator, row.sort_family == 0)) {
                return Err(duplicate_key("pg_amop_opr_fam_index"));
            }
        }

        for place in self.functions.iter().map(|row| (row.left, row.right, row.number)) {
            if functions.iter().any(|other| (other.left, other.right, other.number) == place) {
                return Err(conflict("function", place, "pg_amproc_fam_proc_index"));
            }
        }
        Ok(())
    }

    /// Marks the members that are an integral part of a class. `new` is the class that declares them, and `of_type`
    /// finds the family's class for a type.
    fn assign_classes(&mut self, method: Method, new: u32, of_type: impl Fn(u32) -> u32) {
        let class = |left: u32, right: u32, is_required: bool| match method.oid {
            _ if !is_required => 0,
            BTREE | HASH => Some(left).filter(|left| *left == right).map_or(0, &of_type),
            _ => new,
        };
        let is_ordered = matches!(method.oid, BTREE | HASH);
        let is_open = method.required.is_empty();

        for row in &mut self.operators {
            row.class = class(row.left, row.right, is_ordered || is_open);
        }
        for row in &mut self.functions {
            row.class = class(row.left, row.right, is_open || method.required.contains(&row.number));
        }
    }

    /// Adds the members whose class `belongs` accepts to a definition.
    fn add_to(&self, definer: &Definer<'_>, definition: &mut Definition, belongs: impl Fn(u32) -> bool) {
        for row in self.operators.iter().filter(|row| belongs(row.class)) {
            definition.push(FamilyOperator { oid: definer.part_oid(&Part::of_family_operator(row)), ..*row });
        }
        for row in self.functions.iter().filter(|row| belongs(row.class)) {
            definition.push(FamilyFunction { oid: definer.part_oid(&Part::of_family_function(row)), ..*row });
        }
    }

    /// Adds each member to the existing class that it belongs to, if that is not `new`.
    fn add_to_other_classes(&self, definer: &mut Definer<'_>, new: u32) -> Result<()> {
        let classes = self.operators.iter().map(|row| row.class).chain(self.functions.iter().map(|row| row.class));
        for class in std::collections::BTreeSet::from_iter(classes.filter(|class| ![0, new].contains(class))) {
            let mut definition = definer.definition(class, "a change of a built-in operator class")?;
            self.add_to(definer, &mut definition, |other| other == class);
            definer.others.push(definition);
        }
        Ok(())
    }
}

fn read_operator(
    definer: &mut Definer<'_>,
    item: &CreateOpClassItem,
    method: Method,
    input: Option<u32>,
) -> Result<FamilyOperator> {
    let strategy = item_number(item, "operator", method.strategies)?;
    let name = required(item.name.as_deref())?;
    let row = match input {
        _ if !name.objargs.is_empty() => operator::find(definer, name)?,
        Some(input) => operator::exact(definer, &names(&name.objname), [input, input])?,
        None => return Err(syntax("operator argument types must be specified in ALTER OPERATOR FAMILY")),
    };
    let sort_family = if item.order_family.is_empty() {
        0
    } else {
        find_family(definer, METHODS[0], &names(&item.order_family))?.oid
    };

    if row.left == 0 {
        return Err(invalid_object("index operators must be binary"));
    } else if sort_family != 0
        && METHODS.iter().any(|other| other.oid == method.oid && ![GIST, SPGIST].contains(&other.oid))
    {
        return Err(invalid_object(format!("access method \"{}\" does not support ordering operators", method.name)));
    } else if sort_family == 0 && row.result != oid::BOOL {
        return Err(invalid_object("index search operators must return boolean"));
    }

    let left = row.left;
    let right = row.right;
    let operator = row.oid;
    Ok(FamilyOperator { method: method.oid, left, right, strategy, operator, sort_family, ..FamilyOperator::default() })
}

fn read_function(
    definer: &mut Definer<'_>,
    item: &CreateOpClassItem,
    method: Method,
    input: Option<u32>,
) -> Result<FamilyFunction> {
    let number = item_number(item, "function", method.functions)?;
    let function = function::find(definer, ObjectType::OBJECT_FUNCTION, required(item.name.as_deref())?)?;
    let declared = item_types(definer, item)?;
    let implied = check_support(method, number, &function, declared, input)?;
    let [left, right] = declared
        .or(implied)
        .or(input.map(|input| [input, input]))
        .ok_or_else(|| invalid_object("associated data types must be specified for index support function"))?;
    Ok(FamilyFunction { left, right, number, function: function.oid, ..FamilyFunction::default() })
}

/// Checks the signature of a support function, and returns the types that it implies.
fn check_support(
    method: Method,
    number: i16,
    function: &Function,
    declared: Option<[u32; 2]>,
    input: Option<u32>,
) -> Result<Option<[u32; 2]>> {
    let arguments = &function.input_types[..];
    let result = function.result;
    let is_cross_type = declared.is_some_and(|[left, right]| left != right);
    let message = match (method.oid, number, arguments) {
        _ if number == method.options_function => match (input, declared) {
            (Some(input), Some(declared)) if declared != [input, input] => {
                "associated data types for operator class options parsing functions must match opclass input type"
            }
            _ if is_cross_type => {
                "left and right associated data types for operator class options parsing functions must match"
            }
            _ if (arguments, result) != (&[oid::INTERNAL], oid::VOID) => {
                return Err(invalid_object("invalid operator class options parsing function").with_hint(
                    "Valid signature of operator class options parsing function is (internal) RETURNS void.",
                ));
            }
            _ => return Ok(None),
        },
        (BTREE, 1, &[left, right]) if result == oid::INT4 => return Ok(Some([left, right])),
        (BTREE, 1, [_, _]) => "ordering comparison functions must return integer",
        (BTREE, 1, _) => "ordering comparison functions must have two arguments",
        (BTREE, 2, _) if arguments != [oid::INTERNAL] => {
            "ordering sort support functions must accept type \"internal\""
        }
        (BTREE, 2, _) if result != oid::VOID => "ordering sort support functions must return void",
        (BTREE, 3, &[left, _, right, _, _]) if result == oid::BOOL => return Ok(Some([left, right])),
        (BTREE, 3, [_, _, _, _, _]) => "ordering in_range functions must return boolean",
        (BTREE, 3, _) => "ordering in_range functions must have five arguments",
        (BTREE, 4, _) if arguments.len() != 1 => "ordering equal image functions must have one argument",
        (BTREE, 4, _) if result != oid::BOOL => "ordering equal image functions must return boolean",
        (BTREE, 4, _) if is_cross_type => "ordering equal image functions must not be cross-type",
        (BTREE, 6, _) if arguments != [oid::INTERNAL] => "btree skip support functions must accept type \"internal\"",
        (BTREE, 6, _) if result != oid::VOID => "btree skip support functions must return void",
        (BTREE, 6, _) if is_cross_type => "btree skip support functions must not be cross-type",
        (HASH, 1, _) if arguments.len() != 1 => "hash function 1 must have one argument",
        (HASH, 1, _) if result != oid::INT4 => "hash function 1 must return integer",
        (HASH, 2, _) if arguments.len() != 2 => "hash function 2 must have two arguments",
        (HASH, 2, _) if result != oid::INT8 => "hash function 2 must return bigint",
        (HASH, _, &[first, ..]) => return Ok(Some([first, first])),
        _ => return Ok(None),
    };
    Err(invalid_object(message))
}

/// Returns the oid of the user-defined class of a family for a type; 0 if there is none.
fn class_for(definer: &Definer<'_>, family: u32, input: u32) -> u32 {
    let definitions = definer.catalog().definitions(Key::Classes(input));
    let mut classes = definitions.iter().flat_map(|definition| definition.all::<OperatorClass>());
    classes.find(|class| (class.family, class.input_type) == (family, input)).map_or(0, |class| class.oid)
}

fn key_type(definer: &mut Definer<'_>, list: &List, method: Method, input: u32) -> Result<u32> {
    match Vec::from_iter(items(list).filter_map(|item| item.storedtype.as_deref()))[..] {
        [] => Ok(0),
        [name] => match definer.type_oid(name)? {
            stored if stored == input => Ok(0),
            _ if matches!(method.oid, BTREE | HASH) => Err(invalid_object(format!(
                "storage type cannot be different from data type for access method \"{}\"",
                method.name
            ))),
            stored => Ok(stored),
        },
        _ => Err(invalid_object("storage type specified more than once")),
    }
}

/// Returns the definition of a family whose members may change.
fn changeable_family(definer: &Definer<'_>, family: u32) -> Result<Definition> {
    let definition = definer.definition(family, "a change of a built-in operator family")?;
    if definition.first::<OperatorClass>().is_some() {
        Err(not_yet("a change of an extension's operator family"))
    } else {
        Ok(definition)
    }
}

pub(super) fn create_class(definer: &mut Definer<'_>, create: &CreateOpClassStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.opclassname))?;
    let method = creation_method(definer, create.amname.as_deref())?;
    let input_type = definer.type_oid(required(create.datatype.as_deref())?)?;
    let existing = if !create.opfamilyname.is_empty() {
        Some(find_family(definer, method, &names(&create.opfamilyname))?)
    } else if definer.is_loading() {
        None
    } else {
        definer.catalog().operator_family_named(method.oid, namespace, name)
    };

    // A stored statement without FAMILY is from the script of an extension, whose family is in the same object.
    let mut definition = Definition::new(definer.id + u32::from(!definer.is_loading()));
    let family_oid = if definer.is_loading() { definer.part_oid(&Part::Family) } else { definer.id };
    let own_family = OperatorFamily { oid: family_oid, name: name.to_owned(), namespace, method: method.oid };
    let family = existing.as_ref().map_or(own_family.oid, |row| row.oid);
    let oid = definition.id;

    let mut members = Members::read(definer, &create.items, method, family, Some(input_type))?;
    let key_type = key_type(definer, &create.items, method, input_type)?;
    let name = name.to_owned();
    let is_default = create.isDefault;
    let class = OperatorClass { oid, name, namespace, method: method.oid, family, input_type, key_type, is_default };

    if definer.is_loading() {
        members.assign_classes(method, oid, |_| oid);
        definition.push(class);
        if existing.is_none() {
            definition.push(own_family);
        }
        members.add_to(definer, &mut definition, |_| true);
        return Ok(definition);
    }

    check_class(definer, &class, &written_type(required(create.datatype.as_deref())?))?;
    members.check_new(definer, family, None)?;
    members.assign_classes(
        method,
        oid,
        |input| if input == input_type { oid } else { class_for(definer, family, input) },
    );

    // The family gets a new version even without new members, so that a concurrent change of its members conflicts.
    let mut of_family = match existing {
        Some(_) => changeable_family(definer, family)?,
        None => {
            let mut new_family = Definition::new(definer.id);
            new_family.push(own_family);
            new_family
        }
    };
    members.add_to(definer, &mut of_family, |class| class == 0);
    definer.others.push(of_family);
    members.add_to_other_classes(definer, oid)?;

    definition.push(class);
    members.add_to(definer, &mut definition, |class| class == oid);
    Ok(definition)
}

/// Fails if a class's name is taken or its type has a default class, and with 0A000 for a default class that would
/// define how its type is sorted or compared.
fn check_class(definer: &Definer<'_>, class: &OperatorClass, type_name: &str) -> Result<()> {
    let catalog = definer.catalog();
    if catalog.operator_class_named(class.method, class.namespace, &class.name).is_some() {
        return Err(duplicate(format!("{} already exists", described("class", &class.name, class.method))));
    }
    if !class.is_default {
        return Ok(());
    }
    if let Some(other) = catalog.default_class(class.method, class.input_type) {
        return Err(duplicate(format!(
            "could not make operator class \"{}\" be default for type {type_name}",
            class.name
        ))
        .with_detail(format!("Operator class \"{}\" already is the default.", other.name)));
    }

    let has_equality = definer
        .analyzer
        .default_operator_class(class.input_type, BTREE)
        .is_some_and(|other| !is_user_defined(other.oid));
    if class.method == BTREE || class.method == HASH && !has_equality {
        return Err(not_yet(&format!("a user-defined default {} operator class", method_name(class.method))));
    }
    Ok(())
}

fn alter_members(definer: &mut Definer<'_>, definition: &mut Definition, alter: &AlterOpFamilyStmt) -> Result<()> {
    let method = method_named(alter.amname.as_deref().unwrap_or_default())?;
    let name = names(&alter.opfamilyname).join(".");
    let family = require_row(definition.first::<OperatorFamily>())?.oid;
    if definer.is_loading() {
        Members::read(definer, &alter.items, method, family, None)?.add_to(definer, definition, |_| true);
        return Ok(());
    }

    changeable_family(definer, family)?;
    if !alter.isDrop {
        let mut members = Members::read(definer, &alter.items, method, family, None)?;
        members.check_new(definer, family, Some(&name))?;
        members.assign_classes(method, 0, |input| class_for(definer, family, input));
        members.add_to(definer, definition, |class| class == 0);
        return members.add_to_other_classes(definer, 0);
    }

    let operators = definer.catalog().family_operators(family);
    let functions = definer.catalog().family_functions(family);
    for item in items(&alter.items) {
        let is_operator = item.itemtype == OPERATOR_ITEM;
        let (noun, highest) =
            if is_operator { ("operator", method.strategies) } else { ("function", method.functions) };
        let number = item_number(item, noun, highest)?;
        let [left, right] = item_types(definer, item)?.unwrap_or_default();

        let member = if is_operator {
            operators
                .iter()
                .find(|row| (row.left, row.right, row.strategy) == (left, right, number))
                .map(|row| (row.oid, row.class, row.operator))
        } else {
            functions
                .iter()
                .find(|row| (row.left, row.right, row.number) == (left, right, number))
                .map(|row| (row.oid, row.class, row.function))
        };

        let message =
            || format!("{noun} {number}{} does not exist in operator family \"{name}\"", pair(definer, left, right));
        let (oid, class, object) = member.ok_or_else(|| undefined(message()))?;
        if let Some(class) = definer.catalog().operator_class(class) {
            let class = format!("operator class {} for access method {}", class.name, method.name);
            let left = definer.analyzer.type_text(left);
            let right = definer.analyzer.type_text(right);
            let reg_type = if is_operator { oid::REGOPERATOR } else { oid::REGPROCEDURE };
            let object =
                pg::kernel::object_name(&**definer.catalog(), &definer.analyzer.session.schemas, reg_type, object)
                    .unwrap_or_default();
            let member = format!(
                "{noun} {number} ({left}, {right}) of operator family {name} for access method {}: {object}",
                method.name
            );
            return Err(pg_error!(DEPENDENT_OBJECTS_STILL_EXIST, "cannot drop {member} because {class} requires it")
                .with_hint(format!("You can drop {class} instead.")));
        }
        definition.rows.retain(|row| row.address().oid != oid);
    }
    Ok(())
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let catalog = definer.catalog();
    if let Node::AlterOpFamilyStmt(alter) = node {
        return alter_members(definer, definition, alter);
    }

    if let Some(row) = definition.all_mut::<OperatorClass>().next() {
        let method = row.method;
        return definer.relocate(
            node,
            (&mut row.namespace, &mut row.name),
            SqlState::DUPLICATE_OBJECT,
            |namespace, name| {
                catalog.operator_class_named(method, namespace, name).map(|_| described("class", name, method))
            },
        );
    }

    let row = require_row(definition.all_mut::<OperatorFamily>().next())?;
    let method = row.method;
    definer.relocate(node, (&mut row.namespace, &mut row.name), SqlState::DUPLICATE_OBJECT, |namespace, name| {
        catalog.operator_family_named(method, namespace, name).map(|_| described("family", name, method))
    })
}

fn family_name(writer: &Writer<'_>, oid: u32) -> Result<String> {
    let row = require_row(writer.new.operator_family(oid))?;
    writer.qualified(row.namespace, &row.name)
}

/// Returns the OPERATOR and FUNCTION items of a definition's members, and records their dependencies.
fn member_clauses(writer: &mut Writer<'_>, definition: &Definition) -> Result<Vec<String>> {
    let mut clauses = Vec::new();
    let depend = |writer: &mut Writer<'_>, member: Address, (family, class): (u32, u32), used: &[Address]| {
        let (kind, owner_kind, owner) = match class {
            0 => (DependencyKind::Auto, DependencyKind::Auto, Address::new(PG_OPFAMILY, family)),
            _ => (DependencyKind::Normal, DependencyKind::Internal, Address::new(PG_OPCLASS, class)),
        };
        writer.depend(member, kind, used.iter().copied());
        writer.depend(member, owner_kind, [owner]);
    };

    for row in definition.all::<FamilyOperator>() {
        let used = [Address::new(PG_OPERATOR, row.operator), Address::new(PG_OPFAMILY, row.sort_family)];
        depend(writer, Address::new(PG_AMOP, row.oid), (row.family, row.class), &used);
        // The types are named in the statement, which must follow when they are renamed.
        writer.mention([row.left, row.right]);

        let order = if row.sort_family == 0 {
            String::new()
        } else {
            format!(" FOR ORDER BY {}", family_name(writer, row.sort_family)?)
        };
        let name = writer.operator_name(row.operator)?;
        let types = writer.type_list(&[row.left, row.right])?;
        clauses.push(format!("OPERATOR {} {name} ({types}){order}", row.strategy));
    }

    for row in definition.all::<FamilyFunction>() {
        let arguments = require_row(writer.new.function(row.function))?.input_types.clone();
        let types =
            [row.left, row.right].into_iter().filter(|ty| !arguments.contains(ty)).map(|ty| Address::new(PG_TYPE, ty));
        let used = Vec::from_iter(types.chain([Address::new(PG_PROC, row.function)]));
        depend(writer, Address::new(PG_AMPROC, row.oid), (row.family, row.class), &used);
        writer.mention(arguments);

        let types = writer.type_list(&[row.left, row.right])?;
        let name = writer.function_signature(row.function)?;
        clauses.push(format!("FUNCTION {} ({types}) {name}", row.number));
    }

    Ok(clauses)
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let mut items = member_clauses(writer, definition)?;
    for row in definition.all::<OperatorFamily>() {
        writer.uses(Address::new(PG_OPFAMILY, row.oid), PG_NAMESPACE, [row.namespace]);
    }

    let Some(class) = definition.first::<OperatorClass>() else {
        let row = require_row(definition.first::<OperatorFamily>())?;
        let name = writer.identify(ObjectKind::OperatorFamily, row.namespace, &row.name)?;
        let family = format!("OPERATOR FAMILY {name} USING {}", method_name(row.method));
        writer.push(format!("CREATE {family}"));
        if !items.is_empty() {
            writer.stored.statements.push(format!("ALTER {family} ADD {}", items.join(", ")));
        }
        return Ok(());
    };

    let name = writer.identify(ObjectKind::OperatorClass, class.namespace, &class.name)?;
    let address = Address::new(PG_OPCLASS, class.oid);
    writer.uses(address, PG_NAMESPACE, [class.namespace]);
    writer.uses(address, PG_TYPE, [class.input_type, class.key_type]);
    writer.depend(address, DependencyKind::Auto, [Address::new(PG_OPFAMILY, class.family)]);

    let storage_type = if class.key_type == 0 { class.input_type } else { class.key_type };
    items.push(format!("STORAGE {}", writer.type_name(storage_type)?));
    writer.push(format!(
        "CREATE OPERATOR CLASS {name}{} FOR TYPE {} USING {} FAMILY {} AS {}",
        if class.is_default { " DEFAULT" } else { "" },
        writer.type_name(class.input_type)?,
        method_name(class.method),
        family_name(writer, class.family)?,
        items.join(", ")
    ));
    Ok(())
}

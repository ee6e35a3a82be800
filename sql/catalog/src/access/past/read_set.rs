//! What a view, a policy's condition or a function reads, with all that it calls.
//!
//! The answer must never be too small. So a name in a function's body stands for every object that it could mean, and
//! code that cannot be followed, such as PL/pgSQL, may read anything. So may an aggregate, a window function or a
//! clause such as LIMIT, by which one row decides about another, and whatever reads the clock. A declared volatility is
//! only believed for functions that are compiled into the server.

use std::collections::{BTreeMap, BTreeSet};

use pg::{
    Catalog, ObjectKind, aliases,
    ast::{Node, SQLValueFunctionOp, SelectStmt, SetOperation},
    catalog::{Function, FunctionKind, RuleEvent, Volatility, builtin},
    oids,
    parse::walk::each_node,
    parsed::name_of,
};

use super::PastReader;
pub(super) use crate::snapshot::past::ReadSet;
use crate::{CatalogSnapshot, Object};

/// The built-in functions that read no stored rows, although they are volatile or ask the session.
const ROWLESS_FUNCTIONS: [&str; 5] = ["current_setting", "format_type", "gen_random_uuid", "random", "uuidv4"];

/// The stable built-in functions that read the clock.
const CLOCK_FUNCTIONS: [&str; 4] = ["age", "now", "statement_timestamp", "transaction_timestamp"];

/// The built-in functions that read all labels of an enum, to which others may have been added.
const LABEL_FUNCTIONS: [&str; 3] = ["enum_first", "enum_last", "enum_range"];

/// The built-in functions that get a type by its name, so that they may use any.
const TYPE_TESTS: [&str; 2] = ["pg_input_error_info", "pg_input_is_valid"];

/// The keywords for values that do not come from the clock.
const TIMELESS_KEYWORDS: [SQLValueFunctionOp; 6] = [
    SQLValueFunctionOp::SVFOP_CURRENT_CATALOG,
    SQLValueFunctionOp::SVFOP_CURRENT_ROLE,
    SQLValueFunctionOp::SVFOP_CURRENT_SCHEMA,
    SQLValueFunctionOp::SVFOP_CURRENT_USER,
    SQLValueFunctionOp::SVFOP_SESSION_USER,
    SQLValueFunctionOp::SVFOP_USER,
];

/// How deeply calls are followed. It bounds the stack.
const MAX_CALL_DEPTH: usize = 32;

impl ReadSet {
    const EMPTY: ReadSet = ReadSet { read_count: 0, relations: BTreeSet::new(), is_unchanged: true };
    const UNKNOWN: ReadSet = ReadSet { read_count: u32::MAX, relations: BTreeSet::new(), is_unchanged: false };

    /// Returns whether anything but a row itself and the session may decide whether the row is shown.
    pub fn decides_by_other_rows(&self) -> bool {
        self.read_count > 1
    }

    fn add(&mut self, other: ReadSet) {
        self.read_count = self.read_count.saturating_add(other.read_count);
        self.relations.extend(other.relations);
        self.is_unchanged &= other.is_unchanged;
    }
}

/// A name with its optional schema.
type Name = (Option<String>, String);

/// The names in some SQL.
#[derive(Default)]
struct Names {
    /// One entry for each mention.
    relations: Vec<Name>,
    common_tables: Vec<String>,
    /// The functions and operators.
    callees: BTreeSet<Name>,
    /// The targets of casts, without their schemas.
    types: BTreeSet<String>,
    has_unknown_part: bool,
}

impl Names {
    fn add_statement(&mut self, statement: &Node) {
        match statement {
            Node::List(statements) => statements.iter().flatten().for_each(|inner| self.add_statement(inner)),
            Node::SelectStmt(_) | Node::ReturnStmt(_) => each_node(&mut statement.clone(), &mut |node| self.add(node)),
            _ => self.has_unknown_part = true,
        }
    }

    fn add(&mut self, node: &Node) {
        let text = |name: &Option<pg::ast::Str>| name.as_ref().map(ToString::to_string);
        match node {
            Node::RangeVar(table) => {
                self.relations.push((text(&table.schemaname), text(&table.relname).unwrap_or_default()));
            }
            Node::SelectStmt(query) => self.has_unknown_part |= !judges_rows_singly(query),
            Node::TypeCast(cast) => self.types.extend(cast.typeName.iter().map(|target| name_of(&target.names).1)),
            Node::CommonTableExpr(query) => self.common_tables.extend(text(&query.ctename)),
            Node::FuncCall(call) => self.callees.extend([name_of(&call.funcname)]),
            Node::A_Expr(operation) => self.callees.extend([name_of(&operation.name)]),
            // `t.f` may be the call `f(t)` of a user's function. No built-in function is in the empty schema.
            Node::ColumnRef(column) if column.fields.len() > 1 => {
                self.callees.insert((Some(String::new()), name_of(&column.fields).1));
            }
            Node::SQLValueFunction(keyword) => self.has_unknown_part |= !TIMELESS_KEYWORDS.contains(&keyword.op),
            Node::JsonArrayAgg(_) | Node::JsonObjectAgg(_) => self.has_unknown_part = true,
            // The traversal does not enter these.
            Node::RangeTableFunc(_) | Node::RangeTableSample(_) | Node::XmlSerialize(_) => self.has_unknown_part = true,
            _ => {}
        }
    }
}

/// Returns whether no clause of a query lets one row displace another. A plain DISTINCT or UNION only drops copies.
fn judges_rows_singly(query: &SelectStmt) -> bool {
    // A plain DISTINCT is a list of one `None`. The traversal does not show the arms of a set operation as nodes.
    query.distinctClause.iter().all(Option::is_none)
        && query.limitCount.is_none()
        && query.limitOffset.is_none()
        && query.withClause.as_ref().is_none_or(|with| !with.recursive)
        && [SetOperation::SETOP_NONE, SetOperation::SETOP_UNION].contains(&query.op)
        && query.larg.as_deref().is_none_or(judges_rows_singly)
        && query.rarg.as_deref().is_none_or(judges_rows_singly)
}

/// Returns whether the built-in functions with this name may read the clock, or other rows than the current one.
fn is_reading_builtin(name: &str) -> bool {
    let is_rowless = |function: &Function| match function.volatility {
        _ if function.kind != FunctionKind::Function || CLOCK_FUNCTIONS.contains(&name) => false,
        _ if LABEL_FUNCTIONS.contains(&name) => false,
        Volatility::Immutable => true,
        Volatility::Stable => !pg::overrides::is_sessions(name) && !name.contains("_to_xml"),
        Volatility::Volatile => false,
    };
    let functions = builtin::functions_named(oids::PG_CATALOG, name);
    !ROWLESS_FUNCTIONS.contains(&name) && !functions.iter().all(|function| is_rowless(function))
}

/// Returns the ids and schemas of the objects that a name may mean: functions and operators, or else relations.
fn objects_named(catalog: &CatalogSnapshot, (schema, name): &Name, is_callee: bool) -> BTreeSet<(u32, String)> {
    let is_of_kind = |object: &&Object| match object.kind {
        ObjectKind::Function | ObjectKind::Operator => is_callee,
        ObjectKind::View => !is_callee,
        _ => false,
    };
    let qualified_name = |id: u32| {
        let table = catalog.by_id(id).map(|table| (&table.schema, &table.name));
        let sequence = catalog.sequence(id).map(|sequence| (&sequence.schema, &sequence.name));
        let object = catalog.object(id).filter(is_of_kind).map(|object| (&object.schema, &object.name));
        object.or(table.or(sequence).filter(|_| !is_callee))
    };
    let is_in_schema = |id: u32, actual: &str| match schema.as_deref() {
        None | Some("" | "pg_temp") => true,
        Some(schema) => schema == actual || aliases::id_of_schema(schema) == Some(id),
    };

    let mut found = BTreeSet::new();
    for id in catalog.candidates(name) {
        let meant = qualified_name(id).filter(|(schema, actual)| *actual == name && is_in_schema(id, schema));
        found.extend(meant.map(|(schema, _)| (id, schema.clone())));
    }
    found
}

/// Follows the calls of one definition.
struct Walk<'a> {
    past: PastReader<'a>,
    /// The objects that were entered. One that is not finished yet calls itself, and is unknown.
    entered: BTreeMap<u32, ReadSet>,
    depth: usize,
}

impl Walk<'_> {
    fn of_object(&mut self, id: u32) -> ReadSet {
        if let Some(known) = self.entered.get(&id) {
            return known.clone();
        }
        let catalog = self.past.catalog;
        let Some(object) = catalog.object(id) else { return ReadSet::EMPTY };
        if self.depth == MAX_CALL_DEPTH {
            return ReadSet::UNKNOWN;
        }

        self.entered.insert(id, ReadSet::UNKNOWN);
        self.depth += 1;
        let mut read_set = self.of_definition(object);
        read_set.is_unchanged &= self.past.has_same_definition(id);
        self.depth -= 1;

        self.entered.insert(id, read_set.clone());
        read_set
    }

    fn of_definition(&mut self, object: &Object) -> ReadSet {
        let catalog = self.past.catalog;
        let Some(mut names) = self.names_in(object) else { return ReadSet::UNKNOWN };
        let mut read_set = ReadSet::EMPTY;

        // The recorded dependencies add what has no name in the text, such as a cast or an aggregate's functions.
        let is_callee = |id: &u32| {
            let kind = catalog.object(*id).map(|object| object.kind);
            matches!(kind, Some(ObjectKind::Function | ObjectKind::Operator | ObjectKind::Cast))
        };
        let mut callees = BTreeSet::from_iter(object.objects.iter().copied().filter(is_callee));
        for name in &names.callees {
            let may_be_builtin = name.0.as_deref().is_none_or(|schema| schema == crate::name::PG_CATALOG);
            if may_be_builtin && is_reading_builtin(&name.1) {
                return ReadSet::UNKNOWN;
            }
            callees.extend(self.resolve(name, true, &mut read_set));
        }
        for id in callees {
            read_set.add(self.of_object(id));
        }

        for name in &names.relations {
            let relations = self.resolve(name, false, &mut read_set);
            // The first mention of a WITH query reads nothing beyond that query.
            let common_table = names.common_tables.iter().position(|common| name.0.is_none() && *common == name.1);
            match common_table.filter(|_| relations.is_empty()) {
                Some(at) => drop(names.common_tables.swap_remove(at)),
                None => read_set.add(self.of_relations(relations)),
            }
        }

        let has_same_types = self.has_same_types(object, &names, &read_set.relations);
        read_set.is_unchanged &= has_same_types;
        read_set
    }

    /// Returns whether the types that a definition may name, and its `relations`, mean the same today.
    fn has_same_types(&self, object: &Object, names: &Names, relations: &BTreeSet<u32>) -> bool {
        if self.past.changes.is_none() {
            return true;
        }

        let may_use_any = names.callees.iter().any(|(_, name)| TYPE_TESTS.contains(&name.as_str()));
        let is_named = |candidate: &&Object| {
            may_use_any
                || object.objects.contains(&candidate.id)
                || names.types.contains(&candidate.name)
                || names.callees.iter().any(|(_, name)| *name == candidate.name)
        };
        let named_in = |catalog: &CatalogSnapshot| {
            let named = catalog.of_kind(ObjectKind::Type).filter(is_named);
            Vec::from_iter(named.map(|named| (named.id, named.schema.clone(), named.name.clone())))
        };
        let named = named_in(self.past.catalog);

        // A function's body is bound at each call, so a new column may take the place of a parameter.
        let is_rebound = |id: u32| object.kind == ObjectKind::Function && self.past.has_new_fields(id);
        named == named_in(self.past.today)
            && named.iter().all(|(id, ..)| self.past.is_same_type(*id))
            && self.past.has_same_conversions()
            && relations.iter().chain(&object.tables).all(|id| self.past.has_same_shape(*id) && !is_rebound(*id))
    }

    /// Returns the read set of one mention of a relation, which is one of `candidates` or a system relation.
    fn of_relations(&mut self, candidates: Vec<u32>) -> ReadSet {
        let mut read_set = ReadSet::EMPTY;
        for id in candidates {
            // Such a view reads with the privileges of whoever uses it.
            let view = self.past.catalog.object(id).and_then(|_| Catalog::relation(self.past.catalog, id));
            if view.is_some_and(|view| view.has_option("security_invoker")) {
                read_set.add(self.of_object(id));
            }
            read_set.relations.insert(id);
        }
        read_set.read_count = read_set.read_count.max(1);
        read_set
    }

    /// Returns the ids of the objects that a name may mean, and notes in `read_set` if they are others today.
    fn resolve(&self, name: &Name, is_callee: bool, read_set: &mut ReadSet) -> Vec<u32> {
        let found = objects_named(self.past.catalog, name, is_callee);
        read_set.is_unchanged &= found == objects_named(self.past.today, name, is_callee);
        found.into_iter().map(|(id, _)| id).collect()
    }

    /// Returns the names in an object's SQL; `None` if it has code that cannot be followed.
    fn names_in(&self, object: &Object) -> Option<Names> {
        let mut names = Names::default();
        match object.kind {
            ObjectKind::View | ObjectKind::Condition => {
                let relation = Catalog::relation(self.past.catalog, object.id)?;
                names.add_statement(relation.view.as_ref()?.query.node().ok()?);
            }
            ObjectKind::Rule => {
                let definition = self.past.catalog.definition_of(object.id).ok()?;
                let rule = definition.first::<pg::catalog::Rule>()?;
                for action in &rule.actions {
                    names.add_statement(action.node().ok()?);
                }
                if let Some(condition) = &rule.condition {
                    each_node(&mut condition.node().ok()?.clone(), &mut |node| names.add(node));
                }
                // OLD is a read of the rule's own relation, which has no name in the text.
                if !matches!(rule.event, RuleEvent::Insert) {
                    names.relations.push((None, Catalog::relation(self.past.catalog, rule.relation)?.name.to_string()));
                }
            }
            ObjectKind::Function => {
                let function = Catalog::function(self.past.catalog, object.id)?;
                match (function.language, &function.sql_body) {
                    _ if function.kind != FunctionKind::Function => return None,
                    (oids::SQL, Some(body)) => names.add_statement(body.node().ok()?),
                    (oids::SQL, None) => {
                        pg::parse(&function.source).ok()?.iter().for_each(|parsed| names.add_statement(parsed.node()));
                    }
                    (oids::C | oids::INTERNAL, _) if function.volatility == Volatility::Immutable => {}
                    _ => return None,
                }
            }
            _ => {}
        }
        (!names.has_unknown_part).then_some(names)
    }
}

impl PastReader<'_> {
    /// Returns what the past's view, condition, rule or function with this id reads.
    pub(super) fn read_set(&self, id: u32) -> ReadSet {
        // A session's temporary objects may change what a name means.
        let cache = self.changes.filter(|_| !self.catalog.is_layered()).map(|past| &past.read_sets);
        let walk = || Walk { past: *self, entered: BTreeMap::new(), depth: 0 }.of_object(id);
        cache.map_or_else(walk, |cache| cache.get_or_derive(id, walk))
    }
}

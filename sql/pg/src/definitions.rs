//! Statements that make objects, written from what the objects are and not from what was said: what `pg_get_viewdef` and its kin show, and
//! what is kept of an object when a table or another object that it is made of gets other names.

use std::collections::BTreeSet;

use rupg_analyze::view_query;
use rupg_catalog::{ObjRef, PG_CLASS, PG_OPCLASS, PG_OPFAMILY, PG_PROC, PG_TRIGGER, PG_TS_DICT, PG_TYPE, RelKind};
use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_sql::Lexer;
use rupg_types::Value;

use crate::{
    Facts, Names, Object, ObjectKind,
    display::{Display, tidied},
    here::Here,
    oids::{self, INFORMATION_SCHEMA_NAME, OWN, object_of, oid_of},
    parsed::{qualified, quoted},
    relations, session_types, types,
};

/// Functions that show a definition, with `pg_proc.oid` of the form that takes the object's oid alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Shown {
    /// `pg_get_viewdef`
    View = 1641,
    /// `pg_get_ruledef`
    Rule = 1573,
    /// `pg_get_triggerdef`
    Trigger = 1662,
    /// `pg_get_functiondef`
    Function = 2098,
    /// `pg_get_function_arguments`
    Arguments = 2162,
    /// `pg_get_function_identity_arguments`
    IdentityArguments = 2232,
    /// `pg_get_function_result`
    Result = 2165,
    /// `pg_get_constraintdef`
    Constraint = 1387,
    /// `pg_get_function_sqlbody`
    SqlBody = 6197,
    /// `pg_get_partkeydef`
    PartitionKey = 3352,
    /// `pg_get_partition_constraintdef`
    PartitionConstraint = 3408,
}

/// An index as `pg_get_indexdef` and `pg_get_expr` show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownIndex {
    /// CREATE INDEX.
    pub definition: ShownExpression,
    /// Its keys.
    pub columns: Vec<String>,
    /// Keys that are no columns.
    pub expressions: Option<ShownExpression>,
    /// Which rows it has; `None`: all.
    pub predicate: Option<ShownExpression>,
}

/// COMMENT ON something that is no column, or a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comment {
    /// The system table that has the object: `pg_description.classoid`.
    pub class: u32,
    /// The object's oid here.
    pub oid: u32,
    /// The column's place among the visible ones, from 1; 0 for the object itself.
    pub column: i32,
    /// What is said.
    pub text: String,
}

/// A rule that changes statements which write rows: a row of `pg_rewrite`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Its oid.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// `pg_class.oid` of the table or view that it is of.
    pub relation: u32,
    /// `ev_type`: `2` UPDATE, `3` INSERT, `4` DELETE.
    pub event: char,
    /// DO INSTEAD.
    pub instead: bool,
}

/// An object that needs another: a row of `pg_depend` without columns. Objects are said by their system table's oid and their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// What needs the other.
    pub object: (u32, u32),
    /// What is needed.
    pub needed: (u32, u32),
    /// `deptype`: `n` normal, `a` automatic, `i` a part of it.
    pub kind: char,
}

/// An expression of a table as `pg_get_expr` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownExpression {
    /// With all parentheses.
    pub plain: String,
    /// With those that are needed.
    pub pretty: String,
}

/// What ALTER TABLE has made of a table's names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Altered {
    /// Its id.
    pub table: u32,
    /// Its schema and name from now on.
    pub name: (String, String),
    /// New names of the visible columns that were there, in their order; `None` for one that is gone.
    pub columns: Vec<Option<String>>,
}

impl Names {
    /// What PostgreSQL's function shows of the object with this oid; `None` where there is no such object. `schemas`: the search path, by which
    /// names are said without their schema. `pretty`: the function's second argument.
    pub fn shown(&self, what: Shown, oid: u32, (schemas, pretty): (&[String], bool)) -> Result<Option<String>> {
        let facts = Facts { schemas: schemas.to_vec(), ..Facts::default() };
        self.shown_with(what, (oid, pretty), &facts)
    }

    /// What DEFAULT and GENERATED of a table's columns say, with the columns' places among the visible ones, from 1.
    /// `schemas`: the search path, by which types and functions are said without their schema.
    pub fn shown_defaults(&self, table: u32, schemas: &[String]) -> Result<Vec<(i16, ShownExpression)>> {
        let oid = oid_of(table);
        let own = self.catalog().defaults().filter(|default| default.relation == oid);
        own.map(|default| Ok((default.column, self.shown_expression(&default.expr, oid, schemas)?))).collect()
    }

    /// What CHECK of a table says; `expr` is what the user has said.
    pub fn shown_check(&self, table: u32, expr: &str, schemas: &[String]) -> Result<ShownExpression> {
        const NAME: &str = "shown";
        let (oid, mut names) = (oid_of(table), self.clone());
        let gone = || Error::internal(format!("table {table} has gone"));
        let (schema, name) = self.relation(oid).ok_or_else(gone)?;
        names.make(&format!("ALTER TABLE {} ADD CONSTRAINT {NAME} CHECK ({expr})", qualified(schema, name)))?;
        let made = names.catalog().constraints_of(oid).find(|made| made.name == NAME);
        let stored = made.and_then(|made| made.expr.clone()).ok_or_else(gone)?;
        names.shown_expression(&stored, oid, schemas)
    }

    /// An index that `statement` makes, unless it is there.
    pub fn shown_index(&self, name: &str, statement: &str, schemas: &[String]) -> Result<ShownIndex> {
        const PG_GET_INDEXDEF: u32 = 2507;
        let found = |names: &Names| {
            let mut all = names.catalog().relations();
            let index = all.find(|relation| relation.name == name && relation.index.is_some())?;
            Some((index.oid, index.index.clone()?))
        };
        let mut names = self.clone();
        if found(&names).is_none() {
            names.make(statement)?;
        }
        let prepared = Display::new(&names, schemas).finish()?;
        let (oid, index) = found(&names).ok_or_else(|| Error::internal(format!("index {name} has not been made")))?;
        let facts = Facts { schemas: schemas.to_vec(), ..Facts::default() };
        let shown = |number: i32, pretty: bool| {
            let here = Here::naming(&facts, &prepared);
            let kernel = rupg_func::kernel(PG_GET_INDEXDEF).ok_or_else(|| Error::internal("indexes are not shown"))?;
            let (args, ret) = (&[crate::oid::OID, crate::oid::INT4, crate::oid::BOOL], crate::oid::TEXT);
            let call = Call { session: &here, args, ret, variadic: false, want: None };
            match kernel(&call, &[Value::Oid(oid), Value::Int4(number), Value::Bool(pretty)])? {
                Value::Text(text) => Ok(tidied(&text)),
                _ => Err(Error::internal(format!("index {name} has no text"))),
            }
        };
        let numbers = 1..=i32::from(index.key_count);
        let columns: Vec<String> = numbers.map(|number| shown(number, false)).collect::<Result<_>>()?;
        let expression = |stored: Option<&str>| {
            stored.map(|stored| names.shown_expression(stored, index.table, schemas)).transpose()
        };
        Ok(ShownIndex {
            definition: ShownExpression { plain: shown(0, false)?, pretty: shown(0, true)? },
            columns,
            expressions: expression(index.exprs.as_deref())?,
            predicate: expression(index.predicate.as_deref())?,
        })
    }

    /// `stored`: the expression as the crates behind the door keep it.
    pub(crate) fn shown_expression(&self, stored: &str, table: u32, schemas: &[String]) -> Result<ShownExpression> {
        const PG_GET_EXPR: u32 = 2509;
        let facts = Facts { schemas: schemas.to_vec(), ..Facts::default() };
        let mut display = Display::new(self, schemas);
        let (stored, names) = (display.stored(stored)?, display.finish()?);
        let here = Here::naming(&facts, &names);
        let kernel = rupg_func::kernel(PG_GET_EXPR).ok_or_else(|| Error::internal("expressions are not shown"))?;
        let (args, ret) = (&[crate::oid::PG_NODE_TREE, crate::oid::OID, crate::oid::BOOL], crate::oid::TEXT);
        let call = Call { session: &here, args, ret, variadic: false, want: None };
        let shown =
            |pretty: bool| match kernel(&call, &[Value::Text(stored.clone()), Value::Oid(table), Value::Bool(pretty)])?
            {
                Value::Text(text) => Ok(tidied(&text)),
                _ => Err(Error::internal("an expression without a text")),
            };
        Ok(ShownExpression { plain: shown(false)?, pretty: shown(true)? })
    }

    /// `pg_get_function_arg_default`: the default of a function's argument with this number, from 1.
    pub fn default_of_argument(&self, function: u32, number: i32, schemas: &[String]) -> Result<Option<String>> {
        const SHOWS: u32 = 3808;
        let facts = Facts { schemas: schemas.to_vec(), ..Facts::default() };
        let here = Here::naming(&facts, self);
        types::use_types(session_types::of(self.catalog(), true));
        let kernel = rupg_func::kernel(SHOWS).ok_or_else(|| Error::internal("no defaults of arguments"))?;
        let (args, ret) = (&[crate::oid::OID, crate::oid::INT4], crate::oid::TEXT);
        let call = Call { session: &here, args, ret, variadic: false, want: None };
        match kernel(&call, &[Value::Oid(function), Value::Int4(number)])? {
            Value::Text(text) => Ok(Some(text)),
            _ => Ok(None),
        }
    }

    /// The relations' columns that a view's query names: the relation's oid, and the column's place among the visible ones, from 1.
    pub fn read_by_view(&self, view: u32) -> BTreeSet<(u32, i32)> {
        let room = oids::of_object(view);
        let rules = self.catalog().depends().iter();
        let rules = rules.filter(|row| row.object.class == rupg_catalog::PG_REWRITE && room.contains(&row.object.oid));
        let relations = rules.filter(|row| row.referenced.class == PG_CLASS && !room.contains(&row.referenced.oid));
        relations.map(|row| (row.referenced.oid, row.referenced.sub)).collect()
    }

    /// A function's or an operator's name with the types of its arguments, as messages show it.
    pub fn signature(&self, id: u32) -> Option<String> {
        let room = oids::of_object(id);
        let operator = self.catalog().operators().find(|operator| room.contains(&operator.oid) && operator.code != 0);
        if let Some(operator) = operator {
            let operand = |oid: u32| if oid == 0 { "none".to_owned() } else { types::shown(oid) };
            return Some(format!("{}({},{})", operator.name, operand(operator.left), operand(operator.right)));
        }
        let function = self.catalog().function(self.oid_of_object(id)?)?;
        let types: Vec<String> = function.argtypes.iter().map(|oid| types::shown(*oid)).collect();
        Some(format!("{}({})", function.name, types.join(",")))
    }

    /// The statements that make the operators of an object, as they are now; none when all are gone.
    pub fn operators_of(&self, id: u32) -> Result<Vec<String>> {
        let (room, facts) = (oids::of_object(id), Facts { schemas: Vec::new(), ..Facts::default() });
        // Without a search path every name has its schema.
        let shown =
            |kind: u32, oid: u32| Ok::<_, Error>(self.output(kind, &Value::Oid(oid), &facts)?.unwrap_or_default());
        let named = |oid: u32| {
            let known = self.catalog().operator(oid).map(|row| (row.namespace, row.name.as_str()));
            let known = known.or_else(|| builtin::operator_by_oid(oid).map(|row| (row.namespace, row.name)));
            let (schema, name) = known.ok_or_else(|| Error::internal(format!("operator {oid} has gone")))?;
            Ok::<_, Error>(format!("{}.{name}", shown(crate::oid::REGNAMESPACE, schema)?))
        };
        let defined = self.catalog().operators().filter(|row| room.contains(&row.oid) && row.code != 0);
        let mut statements = Vec::new();
        for row in defined {
            let mut clauses = vec![format!("FUNCTION = {}", shown(crate::oid::REGPROC, row.code)?)];
            for (clause, oid) in [("LEFTARG", row.left), ("RIGHTARG", row.right)] {
                if oid != 0 {
                    clauses.push(format!("{clause} = {}", shown(crate::oid::REGTYPE, oid)?));
                }
            }
            for (clause, oid) in [("COMMUTATOR", row.commutator), ("NEGATOR", row.negator)] {
                if oid != 0 {
                    clauses.push(format!("{clause} = OPERATOR({})", named(oid)?));
                }
            }
            for (clause, oid) in [("RESTRICT", row.restrict), ("JOIN", row.join)] {
                if oid != 0 {
                    clauses.push(format!("{clause} = {}", shown(crate::oid::REGPROC, oid)?));
                }
            }
            clauses.extend(row.can_hash.then(|| "HASHES".to_owned()));
            clauses.extend(row.can_merge.then(|| "MERGES".to_owned()));
            statements.push(format!("CREATE OPERATOR {} ({})", named(row.oid)?, clauses.join(", ")));
        }
        Ok(statements)
    }

    /// All comments.
    pub fn comments(&self) -> Vec<Comment> {
        let comment = |(of, text): (ObjRef, &str)| Comment {
            class: of.class,
            oid: of.oid,
            column: of.sub,
            text: text.to_owned(),
        };
        self.catalog().descriptions().map(comment).collect()
    }

    /// What functions, types and operator classes need of each other.
    pub fn dependencies(&self) -> Vec<Dependency> {
        const CLASSES: [u32; 4] = [PG_PROC, PG_TYPE, PG_OPCLASS, PG_OPFAMILY];
        let rows = self.catalog().depends().iter();
        let rows = rows.filter(|row| [row.object.class, row.referenced.class].iter().all(|of| CLASSES.contains(of)));
        let dependency = |row: &rupg_catalog::Depend| Dependency {
            object: (row.object.class, row.object.oid),
            needed: (row.referenced.class, row.referenced.oid),
            kind: row.kind.code(),
        };
        rows.map(dependency).collect()
    }

    /// What an object is in the system tables: their oids and its own there. An operator class comes with its family.
    pub fn places(&self, id: u32) -> Vec<(u32, u32)> {
        let (catalog, room) = (self.catalog(), oids::of_object(id));
        let functions = catalog.functions().map(|row| (PG_PROC, row.oid));
        let operators = catalog.operators().filter(|row| row.code != 0).map(|row| (rupg_catalog::PG_OPERATOR, row.oid));
        let classes = catalog.opclasses().map(|row| (PG_OPCLASS, row.oid));
        let families = catalog.opfamilies().map(|row| (PG_OPFAMILY, row.oid));
        let types = catalog.types().filter(|row| row.element == 0).map(|row| (PG_TYPE, row.oid));
        let dictionaries = catalog.ts_dictionaries().map(|row| (PG_TS_DICT, row.oid));
        let all = functions.chain(operators).chain(classes).chain(families).chain(types).chain(dictionaries);
        all.filter(|(_, oid)| room.contains(oid)).collect()
    }

    /// All rules that change statements.
    pub fn rules(&self) -> Vec<Rule> {
        let rules = self.catalog().rules().filter(|rule| rule.event != oids::VIEWS);
        let rule = |rule: &rupg_catalog::Rule| Rule {
            oid: rule.oid,
            name: rule.name.clone(),
            relation: rule.relation,
            event: char::from(rule.event),
            instead: rule.instead,
        };
        rules.map(rule).collect()
    }

    /// `reloptions` of a view; none for another object.
    pub fn options_of_view(&self, id: u32) -> Vec<String> {
        let view = self.oid_of_object(id).and_then(|oid| self.catalog().relation(oid));
        view.map(|view| view.options.clone()).unwrap_or_default()
    }

    /// Names, types and type modifiers of the columns of a view; none for another object.
    pub fn columns_of_view(&self, id: u32) -> Vec<(String, u32, i32)> {
        let view = self.oid_of_object(id).and_then(|oid| self.catalog().relation(oid));
        let columns = view.into_iter().flat_map(|view| &view.columns);
        columns.map(|column| (column.name.clone(), column.ty, column.typmod)).collect()
    }

    /// How many attributes a composite type has had, dropped ones included; 0 for another object.
    pub fn attributes(&self, id: u32) -> usize {
        let room = oids::of_object(id);
        let is_it =
            |relation: &&rupg_catalog::Relation| relation.kind == RelKind::Composite && room.contains(&relation.oid);
        self.catalog().relations().find(is_it).map_or(0, |relation| {
            relation.columns.len() + relation.columns.iter().filter(|column| column.dropped).count()
        })
    }

    /// The oid here of a view, function or trigger.
    pub fn oid_of_object(&self, id: u32) -> Option<u32> {
        let (catalog, room) = (self.catalog(), oids::of_object(id));
        let views = catalog.relations().filter(|relation| relation.kind == RelKind::View).map(|view| view.oid);
        let functions = catalog.functions().map(|function| function.oid);
        views.chain(functions).chain(catalog.triggers().map(|trigger| trigger.oid)).find(|oid| room.contains(oid))
    }

    fn shown_with(&self, what: Shown, (oid, pretty): (u32, bool), facts: &Facts) -> Result<Option<String>> {
        if what == Shown::View && (!pretty || self.is_misshown(oid, facts)?) {
            return Ok(self.query_of_view(oid, (self, facts))?.map(|query| format!("{query};")));
        }
        let function = what as u32;
        let unknown = || Error::internal(format!("function {function} has no body"));
        let kernel = rupg_func::kernel(function).ok_or_else(unknown)?;
        let returns = builtin::proc_by_oid(function).ok_or_else(unknown)?.rettype;
        let names = Display::new(self, &facts.schemas).finish()?;
        let here = Here::naming(facts, &names);
        if what == Shown::Function {
            types::use_types(session_types::of(names.catalog(), true));
        }
        let call = Call { session: &here, args: &[crate::oid::OID], ret: returns, variadic: false, want: None };
        let arguments = [Value::Oid(oid), Value::Bool(pretty)];
        match kernel(&call, if pretty { &arguments } else { &arguments[..1] })? {
            Value::Text(text) if what == Shown::View => {
                let plain = self.query_of_view(oid, (self, facts))?.unwrap_or_default();
                Ok(Some(with_tables(&format!("{plain};"), &text)))
            }
            Value::Text(text) => Ok(Some(tidied(&text))),
            _ => Ok(None),
        }
    }

    /// The condition of a policy as `pg_get_expr` shows it. `id` is the object id of its view.
    pub fn shown_condition(&self, id: u32, schemas: &[String]) -> Result<String> {
        let facts = Facts { schemas: schemas.to_vec(), ..Facts::default() };
        let here = Here::naming(&facts, self);
        let gone = || Error::internal(format!("the condition {id} of a policy is missing"));
        let query = view_query(&here, oids::oid_of_relation(id))?.ok_or_else(gone)?;
        let text = rupg_func::view_statement(&query, "v", &[], &here)?;
        // A subquery is indented by one level less in an expression than in a query.
        Ok(text.split_once("\n  WHERE ").ok_or_else(gone)?.1.replace("\n        ", "\n"))
    }

    /// The query of one of PostgreSQL's own views, by its `pg_class.oid`; `None` for another relation.
    pub fn query_of_system_view(oid: u32) -> Result<Option<String>> {
        let Some(place) = relations::all().iter().position(|known| known.oid == oid) else { return Ok(None) };
        let mut names = Names::new();
        names.add_own(place)?;
        let schemas = vec![relations::INSIDE.to_owned(), INFORMATION_SCHEMA_NAME.to_owned()];
        let facts = Facts { schemas, ..Facts::default() };
        Ok(names.query_of_view(oids::system(OWN + place as u32), (&names, &facts))?.map(|query| format!("{query};")))
    }

    /// True for a view whose query the `rupg` crates would show with wrong types or operators.
    fn is_misshown(&self, view: u32, facts: &Facts) -> Result<bool> {
        let mut display = Display::new(self, &facts.schemas);
        if !display.is_needed() {
            return Ok(false);
        }
        let Some(query) = view_query(&Here::naming(facts, self), view)? else { return Ok(false) };
        let mut prepared = query.clone();
        display.query(&mut prepared);
        Ok(prepared != query)
    }

    /// The query of a view, with the names of `now`.
    fn query_of_view(&self, oid: u32, (now, facts): (&Names, &Facts)) -> Result<Option<String>> {
        let Some(view) = now.catalog().relation(oid).filter(|relation| relation.kind == RelKind::View) else {
            return Ok(None);
        };
        let Some(mut query) = view_query(&Here::naming(facts, self), oid)? else { return Ok(None) };
        let mut display = Display::new(now, &facts.schemas);
        display.query(&mut query);
        let now = display.finish()?;
        // PostgreSQL 15 has the view itself among the relations of its query, so that columns are said with their table's name.
        if let [only] = query.relations.as_slice() {
            query.relations.push(only.clone());
        }
        let columns: Vec<String> = view.columns.iter().map(|column| column.name.clone()).collect();
        let text = rupg_func::view_statement(&query, &view.name, &columns, &Here::naming(facts, &now))?;
        let query = text.split_once(&format!("{} AS ", quoted(&view.name))).map(|(_, query)| tidied(query));
        query.map(|query| now.with_aggregates(&query, &facts.schemas)).transpose()
    }

    /// A query with the schemas of the aggregates that the search path lacks. The `rupg` crates write them without.
    fn with_aggregates(&self, query: &str, schemas: &[String]) -> Result<String> {
        let aggregates = self.catalog().functions().filter(|function| function.kind == b'a');
        let objects = Vec::from_iter(aggregates.filter_map(|function| self.object(object_of(function.oid)?)));
        let hidden = objects.iter().filter(|object| !schemas.contains(&object.schema));
        let hidden = Vec::from_iter(hidden.map(|object| (object.kind, &*object.schema, &*object.name)));
        if hidden.is_empty() { Ok(query.to_owned()) } else { with_schemas(query, &hidden) }
    }

    /// The same names after ALTER TABLE.
    pub fn altered(&self, altered: &Altered) -> Result<Names> {
        let mut names = self.clone();
        let oid = oid_of(altered.table);
        let (schema, name) = &altered.name;
        let namespace = names.namespace(schema)?;
        let known = self.catalog().relation(oid).map(|known| (known.namespace, known.name.clone()));
        let mut catalog = rupg_catalog::Catalog::clone(names.catalog());
        if known.as_ref().is_some_and(|(known, _)| *known != namespace) {
            catalog.set_relation_namespace(oid, namespace)?;
        }
        if known.is_some_and(|(_, known)| known != *name) {
            catalog.rename_relation(oid, name)?;
        }
        for (number, column) in (1..).zip(&altered.columns) {
            if let Some(column) = column {
                catalog.rename_column(oid, number, column)?;
            }
        }
        names.set_catalog(catalog);
        names.call(oid, schema, name);
        Ok(names)
    }

    /// Ids of the objects that use a column of a table: the column's place among the visible ones.
    pub fn users_of_column(&self, table: u32, at: usize) -> Vec<u32> {
        let column = ObjRef { class: PG_CLASS, oid: oid_of(table), sub: i32::try_from(at + 1).unwrap_or(i32::MAX) };
        self.users(|row| row.referenced == column)
    }

    /// The statements that make an object again where names are those of `now`, and were these when it was made. `statements` are those that
    /// have made it. 0A000 for what cannot be written anew.
    pub fn restated(&self, (object, statements): (u32, &[String]), now: &Names) -> Result<Vec<String>> {
        let found = self.object(object).ok_or_else(|| Error::internal(format!("object {object} has gone")))?;
        // Without a search path every name has its schema.
        let facts = Facts { schemas: Vec::new(), ..Facts::default() };
        let cannot = || {
            let message = format!("such a change of what {} is made of is not supported yet", found.name);
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        };
        let comments = || statements.iter().filter(|text| is_comment(text)).cloned();
        let oid = match found.kind {
            ObjectKind::Operator => 0,
            _ => now.oid_of_object(object).ok_or_else(cannot)?,
        };
        match found.kind {
            ObjectKind::View => {
                let view = now.catalog().relation(oid).ok_or_else(cannot)?;
                let query = self.query_of_view(view.oid, (now, &facts))?.ok_or_else(cannot)?;
                let options = if view.options.is_empty() {
                    String::new()
                } else {
                    format!(" WITH ({})", view.options.join(", "))
                };
                let text = format!("CREATE VIEW {}{options} AS {query}", qualified(&found.schema, &view.name));
                Ok(std::iter::once(text).chain(comments()).collect())
            }
            ObjectKind::Trigger => {
                let trigger = now.catalog().trigger(oid).ok_or_else(cannot)?;
                let text = now.shown_with(Shown::Trigger, (trigger.oid, false), &facts)?.ok_or_else(cannot)?;
                let said = now.catalog().description(ObjRef { class: PG_TRIGGER, oid: trigger.oid, sub: 0 });
                let (schema, table) = now.relation(trigger.relation).ok_or_else(cannot)?;
                let said = said.map(|said| {
                    let (name, table) = (quoted(&trigger.name), qualified(schema, table));
                    format!("COMMENT ON TRIGGER {name} ON {table} IS {}", literal(said))
                });
                let switch = match trigger.enabled {
                    b'D' => Some("DISABLE"),
                    b'A' => Some("ENABLE ALWAYS"),
                    b'R' => Some("ENABLE REPLICA"),
                    _ => None,
                };
                let switch = switch.map(|verb| {
                    format!("ALTER TABLE {} {verb} TRIGGER {}", qualified(schema, table), quoted(&trigger.name))
                });
                Ok(std::iter::once(text).chain(said).chain(switch).collect())
            }
            ObjectKind::Function => {
                let function = now.catalog().function(oid);
                let function = function.filter(|function| function.kind != b'a').ok_or_else(cannot)?;
                let text = now.shown_with(Shown::Function, (function.oid, false), &facts)?.ok_or_else(cannot)?;
                Ok(std::iter::once(text).chain(comments()).collect())
            }
            ObjectKind::Operator => Ok(now.operators_of(object)?.into_iter().chain(comments()).collect()),
            ObjectKind::Schema
            | ObjectKind::Type
            | ObjectKind::Rule
            | ObjectKind::Note
            | ObjectKind::Query
            | ObjectKind::Condition
            | ObjectKind::Database
            | ObjectKind::OperatorClass
            | ObjectKind::Extension => Err(cannot()),
        }
    }

    /// Ids of the objects that are made of others of these which have another name in `now`.
    pub fn users_of_renamed(&self, changed: &[u32], now: &Names) -> Vec<u32> {
        let named = |object: Object| (object.schema, object.name);
        let is_renamed = |id: &u32| {
            self.object(*id).map(named) != now.object(*id).map(named)
                || now.columns_of_view(*id) != self.columns_of_view(*id)
        };
        let renamed: Vec<u32> = changed.iter().copied().filter(is_renamed).collect();
        let uses = |row: &&rupg_catalog::Depend| object_of(row.referenced.oid).is_some_and(|id| renamed.contains(&id));
        self.users(uses).into_iter().filter(|id| !changed.contains(id)).collect()
    }

    /// Ids of the objects that some of these rows of `pg_depend` are about.
    fn users(&self, uses: impl Fn(&&rupg_catalog::Depend) -> bool) -> Vec<u32> {
        let users = self.catalog().depends().iter().filter(uses).filter_map(|row| object_of(row.object.oid));
        users.collect::<BTreeSet<u32>>().into_iter().collect()
    }
}

/// An expression with another name for a function that it calls, or for a type that it casts to.
pub fn with_new_name(text: &str, kind: ObjectKind, (old, new): (&str, &str)) -> Result<String> {
    let (mut lexer, mut before) = (rupg_sql::Lexer::new(text), Vec::<&str>::new());
    let (mut renamed, mut copied) = (String::new(), 0);
    loop {
        let token = lexer.next_token()?;
        if token.kind == 0 {
            return Ok(renamed + &text[copied..]);
        }
        let word = &text[token.start..token.end];
        let is_placed = match (kind, &before[..]) {
            (ObjectKind::Function, _) => text[token.end..].starts_with('('),
            (_, [.., "::" | "AS"] | [.., "::" | "AS", _, "."]) => true,
            _ => false,
        };
        if is_placed && (word.to_ascii_lowercase() == old || word == format!("\"{old}\"")) {
            renamed.extend([&text[copied..token.start], &quoted(new)]);
            copied = token.end;
        }
        before.push(word);
    }
}

/// A statement with the schemas of the relations, functions and types that it names. `parts` has their kinds, schemas and names.
///
/// The `rupg` crates do not show statements that write rows. So a rule is shown as it was said, and must need no search path.
pub fn with_schemas(text: &str, parts: &[(ObjectKind, &str, &str)]) -> Result<String> {
    let (mut lexer, mut before) = (Lexer::new(text), String::new());
    // For each open parenthesis: a comma there separates relations.
    let (mut out, mut copied, mut lists) = (String::new(), 0, vec![false]);
    while let Some(token) = Some(lexer.next_token()?).filter(|token| token.kind != 0) {
        let (word, rest) = (&text[token.start..token.end], text[token.end..].trim_start());
        let lower = word.to_ascii_lowercase();
        let is_placed = |kind: ObjectKind| match (kind, before.as_str()) {
            (ObjectKind::Function, before) => before != "." && rest.starts_with('('),
            (ObjectKind::Type, before) => before == "::" || (before == "as" && rest.starts_with(')')),
            (_, "," | "(") => lists.last() == Some(&true),
            (_, before) => ["to", "into", "update", "from", "join", "using", "only"].contains(&before),
        };
        let is_it = |(kind, _, name): &&(ObjectKind, &str, &str)| {
            (lower == *name || word == format!("\"{name}\"")) && is_placed(*kind)
        };
        if let Some((_, schema, _)) = parts.iter().find(is_it).filter(|_| !rest.starts_with('.')) {
            out.extend([&text[copied..token.start], &quoted(schema), "."]);
            copied = token.start;
        }
        match (lower.as_str(), lists.last_mut()) {
            ("(", _) => lists.push(matches!(before.as_str(), "from" | "join")),
            (")", _) => drop(lists.pop()),
            ("from" | "using", Some(list)) => *list = true,
            ("select" | "where" | "by" | "returning" | ";", Some(list)) => *list = false,
            _ => {}
        }
        before = lower;
    }
    Ok(out + &text[copied..])
}

/// A statement about a function without its body, if the body is a string. Such a body is not read before the function runs.
pub fn without_body(text: &str) -> String {
    let (mut lexer, mut before) = (Lexer::new(text), 0);
    while let Some(token) = lexer.next_token().ok().filter(|token| token.kind != 0) {
        if (before, token.kind) == (rupg_sql::token::AS, rupg_sql::token::SCONST) {
            return format!("{} {}", &text[..token.start], &text[token.end..]);
        }
        before = token.kind;
    }
    text.to_owned()
}

/// The statement is COMMENT ON.
pub fn is_comment(statement: &str) -> bool {
    statement.get(..7).is_some_and(|word| word.eq_ignore_ascii_case("comment"))
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A view's query as `pretty` shows it, with the names of tables before columns that `plain` has: PostgreSQL 15 says them in both forms. The
/// two differ in these names and in parentheses alone.
fn with_tables(plain: &str, pretty: &str) -> String {
    let words = |text: &str| {
        let (mut lexer, mut found) = (Lexer::new(text), Vec::new());
        while let Some(token) = lexer.next_token().ok().filter(|token| token.kind != 0) {
            found.push((token.start, text[token.start..token.end].to_owned()));
        }
        found
    };
    let (full, shown) = (words(plain), words(pretty));
    let is = |at: usize, word: &str| full.get(at).is_some_and(|(_, known)| known == word);
    let (mut at, mut copied, mut out) = (0, 0, String::new());
    for (number, (start, word)) in shown.iter().enumerate() {
        while (is(at, "(") || is(at, ")")) && !is(at, word) {
            at += 1;
        }
        let is_schema = shown.get(number + 1).is_some_and(|(_, next)| next == ".");
        if !is_schema && is(at + 1, ".") && is(at + 2, word) {
            out.push_str(&pretty[copied..*start]);
            out.push_str(&format!("{}.", full[at].1));
            (copied, at) = (*start, at + 3);
        } else if is(at, word) {
            at += 1;
        } else {
            return pretty.to_owned();
        }
    }
    out + &pretty[copied..]
}

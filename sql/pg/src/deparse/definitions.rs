//! Deparses object definitions from the catalog, for `pg_get_viewdef` and similar functions. Also builds the catalog as
//! it will be after ALTER TABLE has renamed a table or its columns.

use rupg_analyze::{Expr, ExprKind, Query, node, view_query};
use rupg_catalog::{Column, RelKind};
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_sql::Lexer;
use rupg_types::Value;

use crate::{
    Address, AnalyzerCatalog, SessionSnapshot,
    catalog::{session_types, types},
    compat::rows::stored_in_lists::expand_in_lists,
    deparse::{
        display::{DeparsePreparer, strip_coalesce_markers},
        pretty,
        query::with_wait_policies,
        statement::{EnclosingDefinition, StatementDeparser},
    },
    extensions::base_type,
    oids,
    oids::{INFORMATION_SCHEMA_NAME, OWN, object_of, oid_of},
    parse::{
        collate::ParenthesesMode,
        parsed::{qualified_name, quoted},
    },
    relations,
    runtime::Runtime,
};

/// One of the `pg_get_…` functions that show an object's definition. The discriminant is the `pg_proc.oid` of the
/// overload that takes only an oid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum DefinitionFunction {
    /// The function `pg_get_viewdef`.
    View = 1641,
    /// The function `pg_get_ruledef`.
    Rule = 1573,
    /// The function `pg_get_triggerdef`.
    Trigger = 1662,
    /// The function `pg_get_functiondef`.
    Function = 2098,
    /// The function `pg_get_function_arguments`.
    Arguments = 2162,
    /// The function `pg_get_function_identity_arguments`.
    IdentityArguments = 2232,
    /// The function `pg_get_function_result`.
    Result = 2165,
    /// The function `pg_get_constraintdef`.
    Constraint = 1387,
    /// The function `pg_get_function_sqlbody`.
    SqlBody = 6197,
    /// The function `pg_get_partkeydef`.
    PartitionKey = 3352,
    /// The function `pg_get_partition_constraintdef`.
    PartitionConstraint = 3408,
}

/// An index as `pg_get_indexdef` and `pg_get_expr` show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownIndex {
    /// The CREATE INDEX statement.
    pub definition: ShownExpression,
    /// The SQL text of each column or expression of the index.
    pub columns: Vec<String>,
    /// The keys that are expressions rather than columns.
    pub expressions: Option<ShownExpression>,
    /// The WHERE condition of a partial index.
    pub predicate: Option<ShownExpression>,
}

/// A rewrite rule on INSERT, UPDATE or DELETE: a row of `pg_rewrite`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The rule's oid.
    pub oid: u32,
    /// The rule's name.
    pub name: String,
    /// `pg_class.oid` of the rule's table or view.
    pub relation: u32,
    /// The event that fires the rule (`ev_type`): `2` UPDATE, `3` INSERT, `4` DELETE.
    pub event: char,
    /// True for DO INSTEAD, false for DO ALSO.
    pub instead: bool,
}

/// An expression of a table as `pg_get_expr` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownExpression {
    /// The fully parenthesized form.
    pub plain: String,
    /// The pretty form, with only the necessary parentheses.
    pub pretty: String,
}

/// The name changes that an ALTER TABLE makes to a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlteredNames {
    /// The table's id.
    pub table: u32,
    /// The table's new schema and name.
    pub name: (String, String),
    /// The new name of each existing visible column, in order; `None` for a dropped column.
    pub columns: Vec<Option<String>>,
    /// The names of the added columns. Stored queries are checked against them, because a new column could change the
    /// meaning of USING or NATURAL JOIN.
    pub added: Vec<String>,
    /// The old and new name of each renamed unique constraint of the table.
    pub constraints: Vec<(String, String)>,
}

/// Removes the type modifier from a default that is a constant of an extension's type. The rupg library's analyser
/// gives it the column's modifier, which PostgreSQL applies in a cast that it does not show.
fn remove_extension_modifier(default: &mut Expr) {
    match &mut default.kind {
        ExprKind::CoerceToDomain(inner, _) => remove_extension_modifier(inner),
        ExprKind::Const(_) if base_type::find_through_arrays(default.ty).is_some() => default.typmod = -1,
        _ => {}
    }
}

impl AnalyzerCatalog {
    /// Runs `function`, such as `pg_get_viewdef`, for the object with this oid. Returns `None` if there is no such
    /// object. Names in the search path `schemas` are left unqualified, and `pretty` selects the pretty-printed form.
    pub fn shown(
        &self,
        function: DefinitionFunction,
        oid: u32,
        schemas: &[String],
        pretty: bool,
    ) -> Result<Option<String>> {
        let session_snapshot = SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() };
        let text = match self
            .catalog()
            .rule(oid)
            .filter(|rule| function == DefinitionFunction::Rule && rule.event != oids::VIEWS)
        {
            Some(rule) => {
                let deparser = StatementDeparser {
                    names: self,
                    definition: EnclosingDefinition::Rule(rule),
                    session_snapshot: &session_snapshot,
                    pretty,
                };
                deparser.deparse_rule(rule).map(Some)
            }
            None if matches!(function, DefinitionFunction::Function | DefinitionFunction::SqlBody) => {
                self.deparse_function(function, oid, &session_snapshot)
            }
            None => self.deparse_definition(function, oid, pretty, &session_snapshot),
        };
        let parentheses = if function == DefinitionFunction::PartitionKey {
            ParenthesesMode::ExceptKeys
        } else {
            ParenthesesMode::for_format(pretty)
        };
        Ok(text?.map(|text| self.finish_deparsed_text(&text, parentheses, schemas)))
    }

    /// Calls one of PostgreSQL's catalog information functions, given by its `pg_proc.oid`.
    pub fn inquire(&self, function: u32, arguments: &[Value], schemas: &[String]) -> Result<Value> {
        let session_snapshot = SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() };
        let runtime = Runtime::for_analysis(&session_snapshot, self);
        let unknown = || Error::internal(format!("function {function} has no body"));
        let (kernel, row) = rupg_func::kernel(function).zip(builtin::proc_by_oid(function)).ok_or_else(unknown)?;
        kernel(
            &Call { session: &runtime, args: row.argtypes, ret: row.rettype, variadic: false, want: None },
            arguments,
        )
    }

    /// Calls a catalog information function that prints stored expressions, so that each of its texts means the same
    /// under the search path `schemas`. The texts still have the markers of COLLATE and of casts.
    fn print_stored(&self, function: u32, arguments: &[Value], schemas: &[String]) -> Result<Value> {
        let printed = DeparsePreparer::new(self, schemas).finish()?.inquire(function, arguments, schemas);
        types::install_catalog_types(self);
        Ok(map_texts(printed?, &strip_coalesce_markers))
    }

    /// Calls `pg_get_statisticsobjdef` or one of its kin for the statistics object with this oid.
    pub fn shown_statistics(&self, function: u32, oid: u32, schemas: &[String]) -> Result<Value> {
        let printed = self.print_stored(function, &[Value::Oid(oid)], schemas)?;
        Ok(map_texts(printed, &|text| self.finish_deparsed_text(text, ParenthesesMode::Operands, schemas)))
    }

    /// Returns the CREATE STATISTICS to store for the object with this oid. It names collations by their ids.
    pub(crate) fn statistics_statement(&self, oid: u32) -> Result<Option<String>> {
        let printed = self.print_stored(crate::STATISTICS_DEFINITION, &[Value::Oid(oid)], &[])?;
        Ok(printed
            .as_str()
            .map(|text| crate::parse::collate::markers_to_clauses(text, ParenthesesMode::All, &str::to_owned)))
    }

    /// Deparses the DEFAULT of the domain with this type oid; `None` if it has none.
    pub fn shown_domain_default(&self, domain: u32, schemas: &[String]) -> Result<Option<ShownExpression>> {
        let stored = self.catalog().type_by_oid(domain).and_then(|row| row.domain.as_ref()?.default.as_ref());
        stored.map(|stored| self.deparse_default(stored, 0, schemas)).transpose()
    }

    /// Returns the comma-separated argument defaults of a function, or `None` if the oid is not a function.
    pub fn shown_argument_defaults(&self, function: u32, schemas: &[String]) -> Result<Option<String>> {
        let user_count =
            self.catalog().function(function).map(|function| function.argtypes.len().max(function.allargtypes.len()));
        let builtin_count = || builtin::proc_by_oid(function).map(|row| row.allargtypes.unwrap_or(row.argtypes).len());
        let Some(count) = user_count.or_else(builtin_count) else { return Ok(None) };
        let defaults =
            (1..=count as i32).filter_map(|number| self.default_of_argument(function, number, schemas).transpose());
        Ok(Some(defaults.collect::<Result<Vec<_>>>()?.join(", ")))
    }

    /// Deparses the DEFAULT and GENERATED expressions of a relation, each with its column's 1-based visible position.
    /// Types and functions in the search path `schemas` are unqualified.
    pub fn shown_defaults(&self, oid: u32, schemas: &[String]) -> Result<Vec<(i16, ShownExpression)>> {
        let own_defaults = self.catalog().defaults().filter(|default| default.relation == oid);
        own_defaults.map(|default| Ok((default.column, self.deparse_default(&default.expr, oid, schemas)?))).collect()
    }

    /// Like [`Self::deparse_expression`], for the default of a column or of a domain.
    fn deparse_default(&self, stored: &str, table: u32, schemas: &[String]) -> Result<ShownExpression> {
        types::install_catalog_types(self);
        if base_type::installed_types(self.catalog()).next().is_some()
            && let Ok(mut default) = node::read(stored)
        {
            remove_extension_modifier(&mut default);
            return self.deparse_expression(&node::write(&default)?, table, schemas);
        }
        self.deparse_expression(stored, table, schemas)
    }

    /// Deparses a table's CHECK condition, given as the SQL text `expr`.
    pub fn shown_check(&self, table: u32, expr: &str, schemas: &[String]) -> Result<ShownExpression> {
        const NAME: &str = "shown";
        let (oid, mut names) = (oid_of(table), self.clone());
        let missing_error = || Error::internal(format!("table {table} has gone"));
        let (schema, name) = self.relation(oid).ok_or_else(missing_error)?;
        let statement = format!("ALTER TABLE {} ADD CONSTRAINT {NAME} CHECK ({expr})", qualified_name(schema, name));
        names.run_ddl_text(&expand_in_lists(&statement))?;
        let constraint = names.catalog().constraints_of(oid).find(|constraint| constraint.name == NAME);
        let stored = constraint.and_then(|constraint| constraint.expr.clone()).ok_or_else(missing_error)?;
        names.deparse_expression(&stored, oid, schemas)
    }

    /// Deparses an expression of any type over a table's columns, given as the SQL text `expr`.
    pub fn shown_value(&self, table: u32, expr: &str, schemas: &[String]) -> Result<ShownExpression> {
        let ShownExpression { plain, pretty } = self.shown_check(table, &format!("num_nulls({expr}) = 0"), schemas)?;
        let argument = |text: &str| {
            let inner = text.split_once("num_nulls(").and_then(|(_, rest)| rest.rsplit_once(") = 0"));
            inner.map(|(inner, _)| inner.to_owned()).ok_or_else(|| Error::internal("an expression without a text"))
        };
        Ok(ShownExpression { plain: argument(&plain)?, pretty: argument(&pretty)? })
    }

    /// Deparses the index `name`, first creating it with `statement` if this catalog lacks it.
    pub fn shown_index(&self, name: &str, statement: &str, schemas: &[String]) -> Result<ShownIndex> {
        const PG_GET_INDEXDEF: u32 = 2507;
        let found = |names: &AnalyzerCatalog| {
            let mut all = names.catalog().relations();
            let index = all.find(|relation| relation.name == name && relation.index.is_some())?;
            Some((index.oid, index.index.clone()?))
        };
        let mut names = self.clone();
        // The catalog has a unique index with collations that the rupg library cannot show.
        let is_collated = self.has_declared_collations() || crate::parse::collate::may_have_clause(statement);
        if let Some((oid, _)) = found(&names).filter(|_| is_collated) {
            names = names.without(Address::relation(oid))?;
        }
        if found(&names).is_none() {
            names.run_ddl_text(&expand_in_lists(statement))?;
        }
        let prepared = DeparsePreparer::new(&names, schemas).finish()?;
        let (oid, index) = found(&names).ok_or_else(|| Error::internal(format!("index {name} has not been made")))?;
        let deparse = |number: i32, pretty: bool| {
            let arguments = [Value::Oid(oid), Value::Int4(number), Value::Bool(pretty)];
            match prepared.inquire(PG_GET_INDEXDEF, &arguments, schemas)? {
                Value::Text(text) => {
                    Ok(self.finish_deparsed_text(&strip_coalesce_markers(&text), ParenthesesMode::ExceptKeys, schemas))
                }
                _ => Err(Error::internal(format!("index {name} has no text"))),
            }
        };
        let numbers = 1..=i32::from(index.key_count);
        let columns: Vec<String> = numbers.map(|number| deparse(number, false)).collect::<Result<_>>()?;
        let expression = |stored: Option<&str>| {
            stored.map(|stored| names.deparse_expression(stored, index.table, schemas)).transpose()
        };
        Ok(ShownIndex {
            definition: ShownExpression { plain: deparse(0, false)?, pretty: deparse(0, true)? },
            columns,
            expressions: expression(index.exprs.as_deref())?,
            predicate: expression(index.predicate.as_deref())?,
        })
    }

    /// Deparses an expression of `table`. `stored` is the expression in the rupg library's serialized node format.
    pub(crate) fn deparse_expression(&self, stored: &str, table: u32, schemas: &[String]) -> Result<ShownExpression> {
        const PG_GET_EXPR: u32 = 2509;
        let mut display = DeparsePreparer::new(self, schemas);
        let (stored, names) = (display.prepare_stored(stored)?, display.finish()?);
        let deparse = |pretty: bool| {
            let arguments = [Value::Text(stored.clone()), Value::Oid(table), Value::Bool(pretty)];
            match names.inquire(PG_GET_EXPR, &arguments, schemas)? {
                Value::Text(text) => Ok(self.finish_deparsed_text(
                    &strip_coalesce_markers(&text),
                    ParenthesesMode::for_format(pretty),
                    schemas,
                )),
                _ => Err(Error::internal("an expression without a text")),
            }
        };
        Ok(ShownExpression { plain: deparse(false)?, pretty: deparse(true)? })
    }

    /// Implements `pg_get_function_arg_default`: returns the default of a function's argument, given its 1-based
    /// number.
    pub fn default_of_argument(&self, function: u32, number: i32, schemas: &[String]) -> Result<Option<String>> {
        const SHOWS: u32 = 3808;
        match self.print_stored(SHOWS, &[Value::Oid(function), Value::Int4(number)], schemas)? {
            Value::Text(text) => Ok(Some(self.finish_deparsed_text(&text, ParenthesesMode::All, schemas))),
            _ => Ok(None),
        }
    }

    /// Returns a CREATE OPERATOR statement for each operator whose oid is in the range reserved for object `id`.
    pub fn operators_of(&self, id: u32) -> Result<Vec<String>> {
        let (room, session_snapshot) =
            (oids::object_oid_range(id), SessionSnapshot { schemas: Vec::new(), ..SessionSnapshot::default() });
        // With an empty search path, every name is schema-qualified.
        let output_name = |kind: u32, oid: u32| {
            Ok::<_, Error>(self.output(kind, &Value::Oid(oid), &session_snapshot)?.unwrap_or_default())
        };
        let operator_name = |oid: u32| {
            let operator = self.catalog().operator(oid).map(|row| (row.namespace, row.name.as_str()));
            let operator = operator.or_else(|| builtin::operator_by_oid(oid).map(|row| (row.namespace, row.name)));
            let (schema, name) = operator.ok_or_else(|| Error::internal(format!("operator {oid} has gone")))?;
            Ok::<_, Error>(format!("{}.{name}", output_name(crate::oid::REGNAMESPACE, schema)?))
        };
        let defined = self.catalog().operators().filter(|row| room.contains(&row.oid) && row.code != 0);
        let mut statements = Vec::new();
        for row in defined {
            let mut clauses = vec![format!("FUNCTION = {}", output_name(crate::oid::REGPROC, row.code)?)];
            for (clause, oid) in [("LEFTARG", row.left), ("RIGHTARG", row.right)] {
                if oid != 0 {
                    clauses.push(format!("{clause} = {}", output_name(crate::oid::REGTYPE, oid)?));
                }
            }
            for (clause, oid) in [("COMMUTATOR", row.commutator), ("NEGATOR", row.negator)] {
                // Of two linked operators, the younger one's statement makes the link. The older one's would create a
                // placeholder, which takes the younger one's oid.
                let is_linked_later = self.catalog().operator(oid).is_some_and(|partner| {
                    let back = if clause == "COMMUTATOR" { partner.commutator } else { partner.negator };
                    partner.code != 0 && back == row.oid && oids::object_of(oid).is_some_and(|other| other > id)
                });
                if oid != 0 && !is_linked_later {
                    clauses.push(format!("{clause} = OPERATOR({})", operator_name(oid)?));
                }
            }
            for (clause, oid) in [("RESTRICT", row.restrict), ("JOIN", row.join)] {
                if oid != 0 {
                    clauses.push(format!("{clause} = {}", output_name(crate::oid::REGPROC, oid)?));
                }
            }
            clauses.extend(row.can_hash.then(|| "HASHES".to_owned()));
            clauses.extend(row.can_merge.then(|| "MERGES".to_owned()));
            statements.push(format!("CREATE OPERATOR {} ({})", operator_name(row.oid)?, clauses.join(", ")));
        }
        Ok(statements)
    }

    /// Returns all comments. A table column is numbered by its 1-based position among the visible columns.
    pub fn comments(&self) -> impl Iterator<Item = (Address, &str)> {
        self.catalog().descriptions().map(|(subject, text)| (Address::from_obj_ref(subject), text))
    }

    /// Returns all rewrite rules on INSERT, UPDATE and DELETE.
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

    /// Returns, for each column of the view that is object `id`, the relation and the column that it shows unchanged.
    pub fn origins_of_view(&self, id: u32) -> Vec<Option<(u32, i16)>> {
        let session_snapshot = SessionSnapshot::without_path();
        let query = view_query(&Runtime::for_analysis(&session_snapshot, self), oids::oid_of_relation(id));
        let targets = query.ok().flatten().map(|query| query.targets).unwrap_or_default();
        targets.iter().filter(|target| !target.junk).map(|target| target.origin).collect()
    }

    /// Returns the `reloptions` of a view. Empty for any other object.
    pub fn options_of_view(&self, id: u32) -> Vec<String> {
        let view = self.oid_of_object(id).and_then(|oid| self.catalog().relation(oid));
        view.map(|view| view.options.clone()).unwrap_or_default()
    }

    /// Returns the `attnum` and name of each column of the view or composite type with this object id.
    pub fn column_names(&self, id: u32) -> Vec<(u32, String)> {
        let room = oids::object_oid_range(id);
        let columns = self
            .catalog()
            .relations()
            .filter(|relation| room.contains(&relation.oid))
            .flat_map(|relation| &relation.columns);
        (1..)
            .zip(columns)
            .filter(|(_, column)| !column.dropped)
            .map(|(number, column)| (number, column.name.clone()))
            .collect()
    }

    /// Returns the name, type and type modifier of each column of a view. Empty for any other object.
    pub fn columns_of_view(&self, id: u32) -> Vec<(String, u32, i32)> {
        let view = self.oid_of_object(id).and_then(|oid| self.catalog().relation(oid));
        let columns = view.into_iter().flat_map(|view| &view.columns);
        columns.map(|column| (column.name.clone(), column.ty, column.typmod)).collect()
    }

    /// Like [`Self::columns_of_view`], with `citext` where the analyser has chosen `text` and queries get `citext`.
    pub fn shown_columns_of_view(&self, id: u32) -> Vec<(String, u32, i32)> {
        let (mut columns, session_snapshot) = (self.columns_of_view(id), SessionSnapshot::without_path());
        if base_type::has_citext(self.catalog())
            && let Ok(Some(mut query)) =
                view_query(&Runtime::for_analysis(&session_snapshot, self), oids::oid_of_relation(id))
        {
            base_type::retype(&mut query, self.catalog(), None);
            columns
                .iter_mut()
                .zip(&query.targets)
                .for_each(|((_, column_type, _), target)| *column_type = target.expr.ty);
        }
        columns
    }

    /// Name, type and type modifier of each attribute of a composite type; `None` for another object.
    pub fn columns_of_composite(&self, id: u32) -> Option<Vec<(String, u32, i32)>> {
        let room = oids::object_oid_range(id);
        let relation = self
            .catalog()
            .relations()
            .find(|relation| relation.kind == RelKind::Composite && room.contains(&relation.oid))?;
        let columns = relation.columns.iter().filter(|column| !column.dropped);
        Some(columns.map(|column| (column.name.clone(), column.ty, column.typmod)).collect())
    }

    /// Returns the `attnum` and type of each attribute of a composite type. Empty for any other object.
    pub fn attributes(&self, id: u32) -> Vec<(usize, u32)> {
        let room = oids::object_oid_range(id);
        let own_relations = self
            .catalog()
            .relations()
            .filter(|candidate| candidate.kind == RelKind::Composite && room.contains(&candidate.oid));
        let columns = (1..).zip(own_relations.flat_map(|relation| &relation.columns));
        columns.filter(|(_, column)| !column.dropped).map(|(number, column)| (number, column.ty)).collect()
    }

    /// Returns the name, type and type modifier of each attribute of the composite type with this object id. Fails with
    /// 0A000 if one has a collation of its own.
    pub fn attribute_definitions(&self, id: u32) -> Result<Vec<(String, u32, i32)>> {
        let room = oids::object_oid_range(id);
        let own_relations = self
            .catalog()
            .relations()
            .filter(|candidate| candidate.kind == RelKind::Composite && room.contains(&candidate.oid));
        let definition = |column: &Column| match types::row(column.ty) {
            Some(type_row) if column.collation != 0 && column.collation != type_row.collation => {
                Err(crate::parse::parsed::not_yet("a typed table whose type has an attribute with COLLATE"))
            }
            _ => Ok((column.name.clone(), column.ty, column.typmod)),
        };
        own_relations.flat_map(|relation| &relation.columns).filter(|column| !column.dropped).map(definition).collect()
    }

    /// Returns the oid of the view, function or trigger with this object id.
    pub fn oid_of_object(&self, id: u32) -> Option<u32> {
        let (catalog, room) = (self.catalog(), oids::object_oid_range(id));
        let views = catalog.relations().filter(|relation| relation.kind == RelKind::View).map(|view| view.oid);
        let functions = catalog.functions().map(|function| function.oid);
        views.chain(functions).chain(catalog.triggers().map(|trigger| trigger.oid)).find(|oid| room.contains(oid))
    }

    pub(super) fn deparse_definition(
        &self,
        definition_function: DefinitionFunction,
        oid: u32,
        pretty: bool,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        if definition_function == DefinitionFunction::View && !pretty {
            return Ok(self.deparse_view_query(oid, self, session_snapshot)?.map(|query| format!("{query};")));
        }
        let function = definition_function as u32;
        let unknown = || Error::internal(format!("function {function} has no body"));
        let kernel = rupg_func::kernel(function).ok_or_else(unknown)?;
        let returns = builtin::proc_by_oid(function).ok_or_else(unknown)?.rettype;
        let names = DeparsePreparer::new(self, &session_snapshot.schemas).finish()?;
        let runtime = Runtime::for_analysis(session_snapshot, &names);
        if definition_function == DefinitionFunction::Function {
            types::install_types(session_types::from_catalog(&names, true));
        }
        let call = Call { session: &runtime, args: &[crate::oid::OID], ret: returns, variadic: false, want: None };
        let arguments = [Value::Oid(oid), Value::Bool(pretty)];
        let result = kernel(&call, if pretty { &arguments } else { &arguments[..1] });
        // The rupg library analyses a view again by itself, and then lacks some of a user's objects.
        if definition_function == DefinitionFunction::View && result.is_err() {
            return self.deparse_definition(definition_function, oid, false, session_snapshot);
        }
        match result? {
            Value::Text(text) if definition_function == DefinitionFunction::View => {
                let plain = self.deparse_view_query(oid, self, session_snapshot)?.unwrap_or_default();
                let text =
                    self.finish_deparsed_text(&text, ParenthesesMode::for_format(pretty), &session_snapshot.schemas);
                Ok(Some(pretty::apply_plain_corrections(&format!("{plain};"), &text)))
            }
            Value::Text(text) => Ok(Some(strip_coalesce_markers(&text))),
            _ => Ok(None),
        }
    }

    /// Returns a policy's condition as `pg_get_expr` shows it. `id` is the id of the internal view that stores it.
    pub fn shown_condition(&self, id: u32, schemas: &[String]) -> Result<String> {
        let session_snapshot = SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() };
        let missing_error = || Error::internal(format!("the condition {id} of a policy is missing"));
        self.deparsed_condition(
            self.stored_query(oids::oid_of_relation(id), &session_snapshot)?.ok_or_else(missing_error)?,
            &session_snapshot,
        )
    }

    /// Returns the analysed query of the view with this oid.
    fn stored_query(&self, oid: u32, session_snapshot: &SessionSnapshot) -> Result<Option<Query>> {
        let query = view_query(&Runtime::for_analysis(session_snapshot, self), oid)?;
        let stored = self.catalog().relation(oid).and_then(|relation| relation.view.as_ref());
        query.map(|query| with_wait_policies(query, stored.map_or("", |stored| stored.text.as_str()), self)).transpose()
    }

    /// Returns the query of the system view with this `pg_class.oid`, or `None` for any other relation.
    pub fn query_of_system_view(oid: u32) -> Result<Option<String>> {
        let Some(place) = relations::all().iter().position(|relation| relation.oid == oid) else { return Ok(None) };
        let mut names = AnalyzerCatalog::new();
        names.add_relation_at(place)?;
        let schemas = vec![relations::INSIDE.to_owned(), INFORMATION_SCHEMA_NAME.to_owned()];
        let session_snapshot = SessionSnapshot { schemas, ..SessionSnapshot::default() };
        let query =
            names.deparse_view_query(oids::system_relation_oid(OWN + place as u32), &names, &session_snapshot)?;
        Ok(query.map(|query| format!("{};", query.replace(&format!("{}.", quoted(relations::INSIDE)), ""))))
    }

    /// Deparses the query of a view, possibly after a rename. Its names are resolved in this catalog, and then written
    /// as the names that those objects have in the catalog `now`.
    pub(crate) fn deparse_view_query(
        &self,
        oid: u32,
        now: &AnalyzerCatalog,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        let Some(view) = now.catalog().relation(oid).filter(|relation| relation.kind == RelKind::View) else {
            return Ok(None);
        };
        let Some(query) = self.stored_query(oid, session_snapshot)? else { return Ok(None) };
        let columns: Vec<String> = view.columns.iter().map(|column| column.name.clone()).collect();
        now.deparse_as_view(query, &columns, false, session_snapshot).map(Some)
    }

    /// Qualifies the calls of aggregates that are not on the search path. The rupg library writes them unqualified.
    pub(super) fn qualify_aggregates(&self, query: &str, schemas: &[String]) -> Result<String> {
        let aggregates = self.catalog().functions().filter(|function| function.kind == b'a');
        let objects = aggregates.filter_map(|function| self.object(object_of(function.oid)?));
        let hidden = Vec::from_iter(objects.filter(|object| !schemas.contains(&object.schema)));
        let (mut lexer, mut out, mut copied) = (Lexer::new(query), String::new(), 0);
        while let Some(token) = Some(lexer.next_token()?).filter(|token| token.kind != 0) {
            let is_call = query[token.end..].starts_with('(') && !query[..token.start].ends_with('.');
            if let Some(function) =
                hidden.iter().find(|function| is_call && quoted(&function.name) == query[token.start..token.end])
            {
                out.extend([&query[copied..token.start], &quoted(&function.schema), "."]);
                copied = token.start;
            }
        }
        Ok(out + &query[copied..])
    }

    /// Returns a copy of this catalog with the name changes of an ALTER TABLE applied.
    pub fn altered(&self, altered: &AlteredNames) -> Result<AnalyzerCatalog> {
        let mut names = self.clone();
        let oid = oid_of(altered.table);
        let (schema, name) = &altered.name;
        let namespace = names.ensure_schema(schema)?;
        let current = self.catalog().relation(oid).map(|relation| (relation.namespace, relation.name.clone()));
        let mut catalog = rupg_catalog::Catalog::clone(names.catalog());
        if current.as_ref().is_some_and(|(current_namespace, _)| *current_namespace != namespace) {
            catalog.set_relation_namespace(oid, namespace)?;
        }
        if current.is_some_and(|(_, current_name)| current_name != *name) {
            catalog.rename_relation(oid, name)?;
        }
        for (number, column) in (1..).zip(&altered.columns) {
            // A dropped column keeps its position, with an empty name.
            catalog.rename_column(oid, number, column.as_deref().unwrap_or_default())?;
        }
        for (old, new) in &altered.constraints {
            if let Some(constraint) = self.catalog().constraints_of(oid).find(|candidate| candidate.name == *old) {
                catalog.rename_constraint(constraint.oid, new)?;
            }
        }
        // Only the names of the added columns matter, because no stored query reads them yet. So use an arbitrary type.
        for name in &altered.added {
            catalog.add_column(oid, Column::new(name.as_str(), rupg_types::oid::INT4, -1, 0))?;
        }
        names.set_catalog(catalog);
        names.set_relation_name(oid, schema, name);
        Ok(names)
    }
}

/// Changes a text, or each text of an array.
fn map_texts(mut value: Value, change: &dyn Fn(&str) -> String) -> Value {
    match &mut value {
        Value::Text(text) => *text = change(text),
        Value::Array(all) => {
            all.values.iter_mut().flatten().for_each(|element| *element = map_texts(element.clone(), change))
        }
        _ => {}
    }
    value
}

/// Removes the quoted body (`AS '…'`) from a CREATE FUNCTION statement. Names in such a body are not resolved until the
/// function runs.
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

/// Returns true for a COMMENT ON statement.
pub fn is_comment(statement: &str) -> bool {
    statement.get(..7).is_some_and(|word| word.eq_ignore_ascii_case("comment"))
}

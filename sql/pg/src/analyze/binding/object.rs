//! Binds the statements that define views, types, functions, operators, triggers and rules: rewrites their names so
//! that they resolve to the same objects in every session.

use std::{borrow::Cow, collections::BTreeSet};

use rupg_analyze::{Env, Params, SqlBody};
use rupg_catalog::{Catalog, Function, FunctionBody, NewRule, PG_CONSTRAINT, PG_PROC, RangePart};
use rupg_common::{Error, Result};
use rupg_sql::nodes::{AlterTableType, ConstrType, DefElem, Node, ObjectType};

use super::{
    references::{Fingerprint, ReferenceCollector, References, type_name, with_assignment_cast},
    rewrite::{RenameMode, StoredSqlRewriter, full_name, relation_oid, type_oid},
    sites::NameLocations,
    source::{SourceEditor, parse_tree},
};
use crate::{
    Address, AnalyzerCatalog, Object, ObjectKind, SessionSnapshot,
    catalog::aliases,
    compat::{
        rows::stored_in_lists,
        rules::late_arbiters,
        views::view_writes::{with_writable_views, without_rules},
    },
    dialect::{Differences, differences::of_call},
    oids::{self, INLINE_CODE, PG_CATALOG, object_of, table_of},
    parse::{
        collate::{self, ParenthesesMode},
        parsed::{parse, qualified_name, quoted},
    },
    runtime::Runtime,
};

/// The definition of a view, function or other object, rewritten ("bound") so that it does not depend on the search
/// path.
#[derive(Clone, Debug)]
pub struct BoundObject {
    /// The object's kind, name and dependencies. The dependencies include everything that `statements` refer to.
    pub object: Object,
    /// The statements that recreate the object, with qualified names: its CREATE, later changes, and comments.
    pub statements: Vec<String>,
    /// The objects that the statements reference. A table column is numbered by its 1-based position among visible
    /// columns.
    pub references: BTreeSet<Address>,
    /// A name-independent summary of the statements' meaning. It is compared before and after a rewrite, to verify that
    /// the meaning is unchanged.
    pub fingerprint: Fingerprint,
    /// What the analysed statements use of the differences between PostgreSQL 15 and 18.
    pub differences: Differences,
}

/// Returns the BEGIN ATOMIC … END body of a CREATE FUNCTION, or `None` for any other kind of body.
pub fn standard_body(statement: &str) -> Option<&str> {
    let source = SourceEditor::new(statement).ok()?;
    let first =
        (0..source.token_count()).find(|at| source.is_keyword(*at, "begin") && source.is_keyword(at + 1, "atomic"))?;
    Some(source.slice(first, source.token_count() - 1))
}

/// Rewrites each `TABLE t` to `SELECT * FROM t`, so that the `*` can later be expanded to an explicit column list.
fn without_table_commands(text: &str) -> Result<String> {
    let mut source = SourceEditor::new(text)?;
    for table in NameLocations::from_nodes([&parse_tree(text)?]).from_tables {
        let name = source.token_index(table.location).unwrap_or(0);
        let before = (0..name).rfind(|at| !source.is_keyword(*at, "only") && !source.is_keyword(*at, "("));
        if let Some(keyword) = before.filter(|at| source.is_keyword(*at, "table")) {
            source.replace(keyword, keyword, "SELECT * FROM");
        }
    }
    Ok(source.finish())
}

impl AnalyzerCatalog {
    /// Returns the oids of a view and of all relations that it reads, for privilege checks. Each oid is paired with
    /// `Some(view)` if the relation is accessed as that view's owner, or with `None` if as the current user.
    pub fn relations_of_view(&self, schema: &str, name: &str) -> Result<Vec<(u32, Option<u32>)>> {
        let (statement, session_snapshot) =
            (parse_tree(&format!("TABLE {}", qualified_name(schema, name)))?, SessionSnapshot::default());
        let query =
            rupg_analyze::analyze(&statement, &Runtime::for_analysis(&session_snapshot, self), &Params::default())?;
        Ok(query.perms.iter().map(|perm| (perm.relid, crate::analyze::privileges::check_as_role(perm))).collect())
    }

    /// Returns a definition with the workarounds for the rupg library applied, and its user-defined casts written out.
    fn corrected_definition(&self, text: &str, session_snapshot: &SessionSnapshot) -> Result<String> {
        let text = &*stored_in_lists::expand_in_lists(text);
        let Some(parsed) = parse(text)?.pop() else { return Ok(text.to_owned()) };
        let corrected = parsed
            .with_workarounds(&[], || Runtime::for_analysis(session_snapshot, self))?
            .map(|(corrected, _)| corrected);
        let written = self.with_casts(corrected.as_ref().unwrap_or(&parsed), &Params::default(), session_snapshot)?;
        let edited = written.map(|(written, _)| written).or(corrected);
        Ok(edited.as_ref().map_or(text, |edited| edited.text()).to_owned())
    }

    /// Rewrites the statements that define object `id`, so that their names and constants depend on no session setting.
    ///
    /// Each name is resolved in this catalog, under the settings that come with its statement. It is then written as
    /// that object's name in the catalog `new`, which must contain object `id`.
    ///
    /// The CREATE statement gets the object's current name, so RENAME statements are left out of the result.
    pub fn bind_object(
        &self,
        id: u32,
        statements: &[(&str, &SessionSnapshot)],
        new: &AnalyzerCatalog,
        mode: RenameMode,
    ) -> Result<BoundObject> {
        let mut object = new.object(id).ok_or_else(|| Error::internal(format!("object {id} has gone")))?;
        let (mut texts, mut references, mut fingerprint) = (Vec::new(), BTreeSet::new(), Fingerprint::default());
        let mut differences = Differences::new();
        if object.kind.has_generated_definition() {
            texts = new.generated_statements(id)?;
        }
        if object.kind == ObjectKind::Operator {
            texts = new.operators_of(id)?;
            let own = new.catalog().operators().filter(|row| object_of(row.oid) == Some(id));
            differences.extend(own.filter_map(|row| of_call(row.code, &[])));
        }
        let is_generated = object.kind == ObjectKind::Operator || object.kind.has_generated_definition();
        for (text, session_snapshot) in statements.iter().filter(|_| !is_generated) {
            let (old, session_snapshot) =
                (self.with_aliases(text)?, SessionSnapshot::clone(session_snapshot).with_markers(text));
            let pinned = old.with_pinned_collations(text, &session_snapshot.schemas, new)?;
            let text = &collate::with_markers(&pinned).unwrap_or(pinned);
            let text = &without_table_commands(&old.corrected_definition(text, &session_snapshot)?)?;
            let binder = DefinitionBinder {
                id,
                object: &object,
                old_catalog: &old,
                new_catalog: new,
                session_snapshot: &session_snapshot,
                text,
                tree: parse_tree(text)?,
            };
            if !binder.is_redundant() {
                let (text, found) = binder.bind(mode).map_err(|error| error.with_position(None))?;
                texts.push(collate::markers_to_clauses(&text, ParenthesesMode::None, &str::to_owned));
                references.extend(found.addresses);
                fingerprint.extend(found.fingerprint);
                differences.extend(found.differences);
                old.check_no_io_coercion(&found.conversions, &session_snapshot)?;
            }
        }
        references.retain(|used| object_of(used.oid) != Some(id));
        let marked = texts.iter().flat_map(|text| aliases::ids(text)).filter(|used| new.object(*used).is_some());
        for used in references.iter().filter_map(|used| object_of(used.oid)).chain(marked) {
            object.objects.extend(Some(used).filter(|used| !object.objects.contains(used)));
        }
        for used in references.iter().filter(|used| used.class != PG_CONSTRAINT).filter_map(|used| table_of(used.oid)) {
            object.tables.extend(Some(used).filter(|used| !object.tables.contains(used)));
        }
        texts.extend(new.not_valid_statements(id));
        texts.extend(new.comment_statements(id));
        Ok(BoundObject { object, statements: texts, references, fingerprint, differences })
    }
}

/// Rewrites one statement of an object's definition, so that its names no longer depend on the search path.
struct DefinitionBinder<'a> {
    id: u32,
    object: &'a Object,
    old_catalog: &'a AnalyzerCatalog,
    new_catalog: &'a AnalyzerCatalog,
    session_snapshot: &'a SessionSnapshot,
    text: &'a str,
    tree: Node,
}

impl DefinitionBinder<'_> {
    /// If the object is a range type, returns the oid of its multirange type.
    fn multirange_oid(&self) -> Option<u32> {
        let own_types = self.new_catalog.catalog().types().filter(|row| object_of(row.oid) == Some(self.id));
        own_types.filter(|row| matches!(row.range, Some(RangePart::Multirange(_)))).map(|row| row.oid).next()
    }

    fn belongs_to_table(&self) -> bool {
        matches!(self.object.kind, ObjectKind::Trigger | ObjectKind::Rule)
    }

    /// Returns true if this statement can be left out of the object's stored definition. COMMENT and ALTER DOMAIN
    /// are regenerated from the catalog. RENAME and SET SCHEMA are unnecessary if the new name can be written into the
    /// CREATE statement.
    fn is_redundant(&self) -> bool {
        let parts = [ObjectType::OBJECT_COLUMN, ObjectType::OBJECT_ATTRIBUTE];
        let renames = match &self.tree {
            Node::CommentStmt(_) | Node::AlterDomainStmt(_) => return true,
            Node::RenameStmt(rename) => !parts.contains(&rename.renameType),
            other => matches!(other, Node::AlterObjectSchemaStmt(_)),
        };
        renames && self.object.kind != ObjectKind::Trigger && self.multirange_oid().is_none()
    }

    fn bind(&self, mode: RenameMode) -> Result<(String, References)> {
        let own_name = self.qualified_name();
        let references = self.references()?;
        let runtime = Runtime::for_analysis(self.session_snapshot, self.old_catalog);
        let mut rewriter = StoredSqlRewriter::new(
            SourceEditor::new(self.text)?,
            references,
            &runtime,
            [self.old_catalog, self.new_catalog],
        );
        rewriter.mode = mode;
        match &self.tree {
            Node::RenameStmt(rename) if self.belongs_to_table() => {
                rename.relation.iter().for_each(|table| _ = rewriter.rewrite_relation(table));
            }
            Node::AlterTableStmt(alter) if self.belongs_to_table() => {
                alter.relation.iter().for_each(|table| _ = rewriter.rewrite_relation(table));
            }
            Node::CreateTrigStmt(_) => _ = self.qualify_trigger_function(&mut rewriter.source),
            Node::RuleStmt(_) => {
                rewriter.is_rule = true;
                let source = &mut rewriter.source;
                if let Some(keyword) = (0..source.token_count()).find(|at| source.is_keyword(*at, "rule")) {
                    source.replace(keyword + 1, keyword + 1, &quoted(&self.object.name));
                }
            }
            _ => _ = self.replace_object_name(&mut rewriter, &own_name),
        }
        let options = match &self.tree {
            Node::DefineStmt(aggregate) => &aggregate.definition[..],
            Node::CreateRangeStmt(range) => &range.params[..],
            _ => &[],
        };
        for option in options.iter().flatten() {
            if let Node::DefElem(option) = option {
                self.rewrite_option(&mut rewriter, option);
            }
        }
        rewriter.finish(&NameLocations::from_nodes([&self.tree]))
    }

    /// Returns the object's schema-qualified name. In ALTER FUNCTION the argument types are appended, so that the name
    /// stays unambiguous if the function is overloaded later.
    fn qualified_name(&self) -> String {
        let function =
            self.new_catalog.oid_of_object(self.id).filter(|_| matches!(self.tree, Node::AlterFunctionStmt(_)));
        let signature = function.and_then(|oid| self.new_catalog.object_name(Address::new(PG_PROC, oid), &[]));
        signature.unwrap_or_else(|| qualified_name(&self.object.schema, &self.object.name))
    }

    /// Replaces the name of the object being created or altered, such as the `v` in `CREATE VIEW v`, with `name`. The
    /// parse tree has no location for it, so it is found by the preceding keyword.
    fn replace_object_name(&self, rewriter: &mut StoredSqlRewriter<'_>, name: &str) -> Option<()> {
        const KINDS: [&str; 8] = ["view", "table", "type", "domain", "function", "procedure", "routine", "aggregate"];
        let source = &mut rewriter.source;
        let mut first =
            1 + (0..source.token_count()).find(|at| KINDS.iter().any(|kind| source.is_keyword(*at, kind)))?;
        first += if source.is_keyword(first, "if") && source.is_keyword(first + 1, "exists") { 2 } else { 0 };
        first += usize::from(source.is_keyword(first, "only"));
        let mut last = source.name_end(first);
        if self.multirange_oid().is_some() {
            let schema = self.old_catalog.object(self.id).map_or_else(|| self.object.schema.clone(), |old| old.schema);
            let name = qualified_name(&schema, source.word(last));
            return (first == last || source.is_keyword(first, "pg_temp")).then(|| source.replace(first, last, &name));
        }
        // A function's body may refer to an argument as `function_name.argument`. Rename the function there too.
        for at in
            Vec::from_iter(rewriter.references.parameters.keys().filter_map(|location| source.token_index(*location)))
        {
            if source.is_keyword(at + 1, ".") && source.word(at) == source.word(last) {
                source.replace(at, at, &quoted(&self.object.name));
            }
        }
        if matches!(self.tree, Node::AlterFunctionStmt(_)) {
            last = source.closing_paren(last + 1).unwrap_or(last);
        }
        source.replace(first, last, name);
        Some(())
    }

    /// Schema-qualifies the function name at token `first`. Use this only where the function is looked up by its exact
    /// argument types: elsewhere, an overload created later could be chosen instead.
    fn qualify_function(&self, source: &mut SourceEditor<'_>, first: usize, function: u32) -> Option<()> {
        let (catalog, last) = (self.new_catalog.catalog(), source.name_end(first));
        let function = catalog.function(function)?;
        source.replace(first, last, &full_name(catalog, function.namespace, &function.name)?);
        Some(())
    }

    fn qualify_trigger_function(&self, source: &mut SourceEditor<'_>) -> Option<()> {
        let is_call = |at: &usize| {
            source.is_keyword(*at, "execute")
                && (source.is_keyword(at + 1, "function") || source.is_keyword(at + 1, "procedure"))
        };
        let first = 2 + (0..source.token_count()).rfind(is_call)?;
        self.qualify_function(
            source,
            first,
            self.new_catalog.catalog().trigger(self.new_catalog.oid_of_object(self.id)?)?.function,
        )
    }

    /// Rewrites the type or function name in one option of CREATE AGGREGATE or CREATE TYPE … AS RANGE.
    fn rewrite_option(&self, rewriter: &mut StoredSqlRewriter<'_>, option: &DefElem) -> Option<()> {
        let (catalog, first) = (self.new_catalog.catalog(), rewriter.source.token_index(option.location)? + 2);
        let last = rewriter.source.name_end(first);
        let aggregate = self.new_catalog.oid_of_object(self.id).and_then(|oid| catalog.aggregate(oid));
        let by_name = |source: &SourceEditor<'_>| {
            let used = self.new_catalog.dependencies(self.id).into_iter().map(|row| row.referenced.oid);
            used.filter_map(|oid| self.old_catalog.catalog().function(oid))
                .find(|function| function.name == source.word(last))
                .map(|function| function.oid)
        };
        match (option.defname.as_deref()?, option.arg.as_ref()?) {
            ("stype" | "stype1" | "mstype" | "basetype" | "subtype", Node::TypeName(name)) => {
                rewriter.rewrite_type_name(name)
            }
            ("multirange_type_name", _) if first == last => {
                let row = catalog.type_by_oid(self.multirange_oid()?)?;
                full_name(catalog, row.namespace, &row.name).map(|name| rewriter.source.replace(first, last, &name))
            }
            ("sfunc" | "sfunc1", _) => rewriter.rewrite_function_name(first, aggregate?.transfn),
            ("finalfunc", _) => rewriter.rewrite_function_name(first, aggregate?.finalfn),
            ("combinefunc" | "serialfunc" | "deserialfunc" | "msfunc" | "minvfunc" | "mfinalfunc", _) => {
                let function = by_name(&rewriter.source)?;
                rewriter.rewrite_function_name(first, function)
            }
            ("subtype_diff" | "canonical", _) => {
                let function = by_name(&rewriter.source)?;
                self.qualify_function(&mut rewriter.source, first, function)
            }
            _ => None,
        }
    }

    /// Adds a temporary copy of this rule or function to the catalog from before the schema change. Returns the
    /// resulting catalog and the copy's oid. The rupg library can analyse a rule or a function body only if it is in
    /// the catalog.
    fn catalog_with_copy(&self, runtime: &Runtime<'_>) -> Result<(Cow<'_, Catalog>, u32)> {
        let mut catalog = Cow::Borrowed(&**self.old_catalog.catalog());
        let (text, mut path) = (self.text.to_owned(), Env::search_path(runtime));
        if !path.contains(&PG_CATALOG) {
            path.insert(0, PG_CATALOG);
        }
        let (first, missing_error) =
            (oids::object_oid_range(INLINE_CODE).start + 1, || Error::internal("a bound object has gone"));
        let oid = match &self.tree {
            Node::RuleStmt(_) => {
                let new_rule = self
                    .new_catalog
                    .catalog()
                    .rules()
                    .find(|rule| object_of(rule.oid) == Some(self.id))
                    .ok_or_else(missing_error)?;
                let (relation, event, instead, qualified) =
                    (new_rule.relation, new_rule.event, new_rule.instead, new_rule.qualified);
                let copy = NewRule { name: new_rule.name.clone(), relation, event, instead, qualified, text, path };
                catalog.to_mut().set_next_oid(first);
                catalog.to_mut().create_rule(copy, true, &[], &[])?
            }
            Node::CreateFunctionStmt(create) if create.sql_body.is_some() => {
                let function =
                    self.new_catalog.oid_of_object(self.id).and_then(|oid| self.new_catalog.catalog().function(oid));
                let (name, body) =
                    (crate::parse::parsed::name_of(&create.funcname).1, Some(FunctionBody { text, path }));
                catalog.to_mut().set_next_oid(first);
                catalog.to_mut().create_function(
                    Function { name, namespace: 0, body, ..function.ok_or_else(missing_error)?.clone() },
                    &[],
                )?
            }
            _ => 0,
        };
        Ok((catalog, oid))
    }

    fn references(&self) -> Result<References> {
        let runtime = Runtime::for_analysis(self.session_snapshot, self.old_catalog);
        let (catalog, copy) = self.catalog_with_copy(&runtime)?;
        match self.references_in(&catalog, copy) {
            Err(_) if copy != 0 => {
                let mut lenient = with_writable_views(&catalog)?;
                late_arbiters::add_placeholder_arbiters(&mut lenient, &self.tree, self.text, &runtime);
                let is_function = matches!(self.tree, Node::CreateFunctionStmt(_));
                self.references_in(&if is_function { without_rules(&lenient)? } else { lenient }, copy)
            }
            result => result,
        }
    }

    fn references_in(&self, catalog: &Catalog, copy: u32) -> Result<References> {
        let runtime = Runtime::for_analysis(self.session_snapshot, self.old_catalog);
        let mut collector = ReferenceCollector::new(&runtime, catalog);
        let (expressions, from) = self.standalone_expressions(&runtime).unwrap_or_default();
        collector.visit_expressions(expressions, &from)?;
        match &self.tree {
            Node::ViewStmt(view) if let Some(query) = &view.query => {
                let query = rupg_analyze::analyze(query, &collector, &Params::default())?;
                collector.visit_query(&query, &[]);
            }
            Node::RuleStmt(_) => {
                let tree = rupg_analyze::rule_tree(&collector, copy)?.unwrap_or_default();
                tree.qual.iter().for_each(|condition| collector.visit_expression(condition, &[&tree.base]));
                tree.actions.iter().for_each(|action| collector.visit_query(action, &[&tree.base]));
            }
            Node::CreateFunctionStmt(_) if copy != 0 => match rupg_analyze::function_sqlbody(&collector, copy)? {
                Some(SqlBody::Return(value)) => collector.visit_expression(&value, &[]),
                Some(SqlBody::Atomic(queries)) => queries.iter().for_each(|query| collector.visit_query(query, &[])),
                None => {}
            },
            _ => {}
        }
        Ok(collector.finish())
    }

    /// Returns the expressions of a DDL statement that are outside any query, such as a trigger's WHEN condition or a
    /// parameter's default. Also returns a FROM clause that provides the columns they refer to, such as OLD and NEW.
    fn standalone_expressions(&self, runtime: &Runtime<'_>) -> Option<(Vec<Node>, String)> {
        let catalog = self.old_catalog.catalog();
        Some(match &self.tree {
            Node::CreateTrigStmt(trigger) => {
                let table = catalog.relation(relation_oid(runtime, trigger.relation.as_deref()?)?)?;
                let table = full_name(catalog, table.namespace, &table.name)?;
                (vec![trigger.whenClause.clone()?], format!("FROM ONLY {table} AS old, ONLY {table} AS new"))
            }
            Node::CreateFunctionStmt(function) => {
                let defaults = function.parameters.iter().flatten().filter_map(|parameter| match parameter {
                    Node::FunctionParameter(parameter) => {
                        Some(with_assignment_cast(parameter.defexpr.as_ref()?, parameter.argType.as_deref()))
                    }
                    _ => None,
                });
                (defaults.collect(), String::new())
            }
            Node::CreateDomainStmt(domain) => {
                let base = domain.typeName.as_deref()?;
                let clauses = domain.constraints.iter().flatten().filter_map(|clause| match clause {
                    Node::Constraint(constraint) => Some(with_assignment_cast(
                        constraint.raw_expr.as_ref()?,
                        (constraint.contype == ConstrType::CONSTR_DEFAULT).then_some(base),
                    )),
                    _ => None,
                });
                (clauses.collect(), self.old_catalog.domain_from_clause(type_oid(runtime, base.clone())?))
            }
            Node::AlterTableStmt(alter) => {
                let view = catalog.relation(self.old_catalog.oid_of_object(self.id)?)?;
                let defaults = alter.cmds.iter().flatten().filter_map(|command| match command {
                    Node::AlterTableCmd(command) if command.subtype == AlterTableType::AT_ColumnDefault => {
                        let column =
                            view.columns.iter().find(|column| Some(column.name.as_str()) == command.name.as_deref());
                        Some(with_assignment_cast(
                            command.def.as_ref()?,
                            column.map(|column| type_name(column.ty, column.typmod)).as_ref(),
                        ))
                    }
                    _ => None,
                });
                (defaults.collect(), String::new())
            }
            _ => return None,
        })
    }
}

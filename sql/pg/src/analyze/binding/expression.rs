//! Inspects and rewrites the expressions that tables and domains store as SQL text, such as defaults and CHECK
//! conditions. Rewriting ("binding") makes them independent of session settings.

use std::{borrow::Cow, collections::BTreeSet};

use rupg_analyze::{Env, Expr, ExprKind, Func, FuncForm, Params, node};
use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{ColumnRef, Equal, Node};
use rupg_types::oid;

use super::{
    references::{ReferenceCollector, References, select_of, type_name, with_assignment_cast},
    rewrite::{StoredSqlRewriter, full_name},
    sites::NameLocations,
    source::{SourceEditor, first_target, parse_tree},
};
use crate::{
    Address, AnalyzerCatalog, SessionSnapshot,
    analyze::{
        casts::probe::TypeProber,
        objects::dependencies::{PG_CLASS, PG_TYPE},
    },
    catalog::aliases,
    extensions::{self, base_type},
    functions::overrides,
    oids::{object_of, oid_of},
    parse::{
        collate::{self, ParenthesesMode},
        parsed::{name_of, not_yet, qualified_name, quoted},
    },
    runtime::Runtime,
};

/// The syntactic kind of a stored SQL text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextKind {
    /// An expression over a table's row.
    Expression,
    /// A DEFAULT, GENERATED or USING expression, with an assignment cast to the type with this oid and modifier.
    Assignment(u32, i32),
    /// A domain's CHECK condition. Holds the oid of the type that the keyword VALUE has in it.
    DomainCheck(u32),
    /// The text after PARTITION BY.
    PartitionKey,
    /// A CREATE INDEX statement.
    Index,
}

impl TextKind {
    /// Returns the prefix that turns a text of this kind into a complete statement.
    fn prefix(self) -> &'static str {
        match self {
            TextKind::PartitionKey => "CREATE TABLE t () PARTITION BY ",
            TextKind::Index => "",
            _ => "SELECT ",
        }
    }

    /// Parses the stored SQL fragment `text` by adding a prefix that makes it a complete statement. Returns that
    /// statement and the expressions in the fragment. An index or partition key that is a plain column is returned as a
    /// column reference.
    fn parse(self, text: &str) -> Result<(String, Vec<Node>)> {
        let statement = format!("{}{text}", self.prefix());
        let key = |key: &Node| {
            let (name, expression, location) = match key {
                Node::IndexElem(key) => (&key.name, &key.expr, key.location),
                Node::PartitionElem(key) => (&key.name, &key.expr, key.location),
                other => return Some(other.clone()),
            };
            let column =
                |name| Node::ColumnRef(Box::new(ColumnRef { fields: vec![Some(Node::String(name))], location }));
            name.clone().map(column).or_else(|| expression.clone())
        };
        let parts = match parse_tree(&statement)? {
            Node::IndexStmt(index) => [index.indexParams, index.indexIncludingParams, vec![index.whereClause]].concat(),
            Node::CreateStmt(table) => table.partspec.map(|spec| spec.partParams).unwrap_or_default(),
            select => vec![first_target(&select).cloned()],
        };
        Ok((statement, parts.iter().flatten().filter_map(key).collect()))
    }

    /// Returns the names of the columns that a text of this kind reads. Empty if the text does not parse.
    pub fn columns(self, text: &str) -> BTreeSet<String> {
        let sites = NameLocations::from_nodes(&self.parse(text).unwrap_or_default().1);
        sites.columns.iter().map(|column| name_of(&column.fields).1).collect()
    }
}

/// The names of the columns that an expression reads.
pub fn columns_of(expression: &str) -> BTreeSet<String> {
    TextKind::Expression.columns(expression)
}

/// Returns the function's name if the whole expression is a function call.
pub fn called_function(expression: &str) -> Option<String> {
    let call = TextKind::Expression.parse(expression).ok()?.1.pop()?;
    let is_call = match &call {
        Node::A_Expr(operation) => operation.kind == rupg_sql::nodes::A_Expr_Kind::AEXPR_NULLIF,
        other => matches!(
            other,
            Node::FuncCall(_)
                | Node::CoalesceExpr(_)
                | Node::MinMaxExpr(_)
                | Node::JsonFuncExpr(_)
                | Node::JsonSerializeExpr(_)
                | Node::JsonObjectConstructor(_)
                | Node::JsonArrayConstructor(_)
        ),
    };
    is_call.then(|| rupg_analyze::figure_colname(Some(&call)))
}

/// Returns true if two stored expressions differ only in whitespace, parentheses and letter case.
pub fn same_expression(one: &str, other: &str) -> bool {
    let tree = |text: &str| TextKind::Expression.parse(text).ok().and_then(|(_, mut all)| all.pop());
    let same_trees = || tree(one).zip(tree(other)).is_some_and(|(one, other)| one.equal(&other));
    one == other || (aliases::ids(one) == aliases::ids(other) && same_trees())
}

/// Returns true if the expression is a string literal or NULL without a cast, whose type is `unknown`.
pub fn is_untyped_literal(expression: &str) -> bool {
    let tree = TextKind::Expression.parse(expression).ok().and_then(|(_, mut all)| all.pop());
    matches!(&tree, Some(Node::A_Const(constant)) if constant.isnull || matches!(constant.val, Some(Node::String(_))))
}

/// Returns true if the expression contains a subquery.
pub fn has_subquery(expression: &str) -> bool {
    NameLocations::from_nodes(&TextKind::Expression.parse(expression).unwrap_or_default().1).has_subquery
}

/// Returns true if a stored expression can be evaluated only in a session, because it calls a function such as
/// `nextval`, `current_schema` or `pg_backend_pid`. Reading the current user, the time or a format setting does not
/// count.
pub fn needs_session(expression: &str) -> bool {
    const SEQUENCES: [&str; 4] = ["nextval", "currval", "setval", "lastval"];
    const SESSION_FUNCTIONS: [&str; 5] =
        ["current_schema", "current_schemas", "current_catalog", "current_database", "pg_backend_pid"];
    let (statement, expressions) = TextKind::Expression.parse(expression).unwrap_or_default();
    let (sites, Ok(source)) = (NameLocations::from_nodes(&expressions), SourceEditor::new(&statement)) else {
        return false;
    };
    let calls = sites.calls.iter().chain(&sites.keywords).filter_map(|location| source.token_index(*location));
    let mut names = calls.map(|first| source.word(source.name_end(first)));
    names.any(|name| SEQUENCES.contains(&name) || SESSION_FUNCTIONS.contains(&name) || overrides::is_sessions(name))
}

/// Returns the expression with references to the column `old` renamed to `new`.
pub fn rename_column(expression: &str, old: &str, new: &str) -> Result<String> {
    let (statement, expressions) = TextKind::Expression.parse(expression)?;
    let mut source = SourceEditor::new(&statement)?;
    for column in NameLocations::from_nodes(&expressions).columns {
        if let Some(at) = source.token_index(column.location).filter(|at| source.word(*at) == old) {
            source.replace(at, at, &quoted(new));
        }
    }
    Ok(source.finish().split_off(TextKind::Expression.prefix().len()))
}

impl AnalyzerCatalog {
    /// Returns this catalog plus the synthetic schemas `pg_object_<id>` that `text` mentions. Stored SQL uses such a
    /// schema to refer to an object by its id.
    pub(crate) fn with_aliases(&self, text: &str) -> Result<Cow<'_, AnalyzerCatalog>> {
        let mut names = Cow::Borrowed(self);
        if !aliases::ids(text).is_empty() {
            names.to_mut().add_aliases(text)?;
        }
        Ok(names)
    }

    /// Returns a FROM clause that gives a domain check's VALUE the type `base`.
    pub(super) fn domain_from_clause(&self, base: u32) -> String {
        format!(
            "FROM (SELECT NULL::{} AS value) own",
            self.object_name(Address::new(PG_TYPE, base), &[]).unwrap_or_default()
        )
    }

    /// Writes the user-defined casts into a statement that [`TextKind::parse`] has made. The FROM clause `from`
    /// supplies its columns. Returns the text without its prefix, or `None` if it needs no cast.
    fn expressions_with_casts(
        &self,
        kind: TextKind,
        statement: &str,
        from: &str,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        let runtime = Runtime::for_analysis(session_snapshot, self);
        if !self.applies_casts(&runtime) {
            return Ok(None);
        }
        let tree_of = |statement: &str| -> Result<Node> {
            Ok(Node::List(kind.parse(&statement[kind.prefix().len()..])?.1.into_iter().map(Some).collect()))
        };
        let analyse = |tree: Node, env: &dyn Env| {
            let items = if let Node::List(items) = tree { items } else { Vec::new() };
            let select = select_of(items.into_iter().flatten().collect(), from);
            select.and_then(|select| rupg_analyze::analyze(&select, env, &Params::default())).map(drop)
        };
        let results = Vec::from_iter(if let TextKind::Assignment(to, _) = kind { Some(to) } else { None });
        let subject = TypeProber { declared: None, results: &results, analyse: &analyse };
        let written = self.text_with_casts(statement, &tree_of, &subject, &runtime);
        Ok(written.map_err(|error| error.with_position(None))?.map(|(mut text, _)| text.split_off(kind.prefix().len())))
    }

    /// Names by id the overloads for `citext` that a query would call in place of built-in functions, such as `replace`.
    /// A stored expression is evaluated with only the functions that it names so. `trees` are the analysed expressions
    /// of `statement`. Returns `None` if there is no such call.
    fn with_citext_overloads(
        &self,
        statement: &str,
        trees: &[Expr],
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        if !base_type::has_citext(self.catalog()) {
            return Ok(None);
        }
        let (mut source, mut is_changed) = (SourceEditor::new(statement)?, false);
        for mut tree in trees.iter().cloned() {
            base_type::retype_expr(&mut tree);
            tree.find(0, &mut |part, _| {
                let ExprKind::Func(Func { oid, form: FuncForm::Call, .. }) = &part.kind else { return None };
                let (id, at) =
                    (object_of(*oid).filter(|_| extensions::is_native(*oid))?, source.token_index(part.location?)?);
                let object = self.object(id).filter(|object| session_snapshot.schemas.contains(&object.schema))?;
                if source.name_end(at) == at && source.word(at) == object.name {
                    source.replace(at, at, &qualified_name(&aliases::schema_name(id), &object.name));
                    is_changed = true;
                }
                None::<()>
            });
        }
        Ok(is_changed.then(|| source.finish()))
    }

    fn rewrite_text(
        &self,
        id: Option<u32>,
        (kind, text): (TextKind, &str),
        session_snapshot: &SessionSnapshot,
        new: &AnalyzerCatalog,
    ) -> Result<RewrittenText> {
        let (names, session_snapshot) = (self.with_aliases(text)?, session_snapshot.clone().with_markers(text));
        let pinned =
            format!("{}{}", kind.prefix(), names.with_pinned_collations(text, &session_snapshot.schemas, new)?);
        let marked = collate::expression_with_markers(&pinned).unwrap_or(pinned);
        let ((statement, mut expressions), catalog) = (kind.parse(&marked[kind.prefix().len()..])?, names.catalog());
        let sites = NameLocations::from_nodes(&expressions);
        let table = id.and_then(|id| catalog.relation(oid_of(id)));
        let table = table.and_then(|table| full_name(catalog, table.namespace, &table.name));
        let mut from = table.map_or_else(String::new, |table| format!("FROM ONLY {table}"));
        match kind {
            TextKind::DomainCheck(base) => from = names.domain_from_clause(base),
            TextKind::Assignment(oid, type_mod) => {
                expressions.iter_mut().for_each(|expression| {
                    *expression = with_assignment_cast(expression, Some(&type_name(oid, type_mod)))
                });
            }
            _ => {}
        }
        if let Some(text) = names.expressions_with_casts(kind, &statement, &from, &session_snapshot)? {
            return self.rewrite_text(id, (kind, &text), &session_snapshot, new);
        }
        let runtime = Runtime::for_analysis(&session_snapshot, &names);
        let mut collector = ReferenceCollector::new(&runtime, catalog);
        let trees = collector.visit_expressions(expressions, &from).map_err(|error| error.with_position(None))?;
        if let Some(text) = names.with_citext_overloads(&statement, &trees, &session_snapshot)? {
            return self.rewrite_text(id, (kind, &text[kind.prefix().len()..]), &session_snapshot, new);
        }
        let mut rewriter =
            StoredSqlRewriter::new(SourceEditor::new(&statement)?, collector.finish(), &runtime, [&names, new]);
        rewriter.is_of_table = true;
        let (mut bound, mut references) = rewriter.finish(&sites)?;
        let mut text =
            collate::markers_to_clauses(&bound.split_off(kind.prefix().len()), ParenthesesMode::None, &str::to_owned);
        if kind == TextKind::PartitionKey {
            let classes;
            (text, classes) = names.with_pinned_classes(&text, &session_snapshot, new)?;
            references.addresses.extend(classes);
        }
        Ok(RewrittenText { text, statement, references, trees })
    }

    /// Rewrites a stored expression so that its names and constants depend on no session setting. `table` is the id of
    /// the expression's table, or `None` for an expression of a domain.
    ///
    /// Each name is resolved in this catalog under the settings `session_snapshot`, and then written as that object's
    /// name in the catalog `new`. Fails if analysis fails, or with 0A000 if the rewrite would change the expression's
    /// meaning.
    pub fn bind_text(
        &self,
        table: Option<u32>,
        (kind, text): (TextKind, &str),
        session_snapshot: &SessionSnapshot,
        new: &AnalyzerCatalog,
    ) -> Result<String> {
        let plain = std::ptr::eq(self, new).then(|| self.without_row_types()).flatten();
        let plain_rewrite = plain.as_ref().and_then(|plain| {
            let rewrite = plain.rewrite_text(table, (kind, text), session_snapshot, plain).ok()?;
            (!rewrite.trees.iter().any(crate::analyze::row_types::needs_row_type)).then_some((rewrite, plain))
        });
        let (rewrite, new) = match plain_rewrite {
            Some(found) => found,
            None => (self.rewrite_text(table, (kind, text), session_snapshot, new)?, new),
        };
        let verified = |bound: String| {
            let again = new.rewrite_text(table, (kind, &bound), &SessionSnapshot::without_path(), new).ok()?;
            (again.references.fingerprint == rewrite.references.fingerprint).then_some(again.text)
        };
        // As a fallback, deparse the analysed tree. This is needed if rewriting the names in the SQL text has changed
        // the expression's meaning, as can happen with `(row).*` or with same-named fields of two composite types.
        let deparsed = || {
            let stored = node::write(rewrite.trees.first()?).ok()?;
            let names = new.with_aliases(&rewrite.text).ok()?.deparsing_aliases(None).ok()?;
            let expression = names.deparse_expression(&stored, table.map_or(0, oid_of), &[]).ok()?;
            verified(aliases::with_markers_of(expression.plain, &rewrite.text))
        };
        verified(rewrite.text.clone()).or_else(deparsed).ok_or_else(|| {
            not_yet("this use of a name in a stored expression").with_detail(format!("The expression is {text}."))
        })
    }

    /// Prepares a stored expression for changing a column's type to `to`. Adds an explicit cast to each quoted literal,
    /// such as `'1'::int4`, so that the literal keeps its current type.
    ///
    /// Except in a default, no cast is added if both the literal's type and `to` are `text` or `varchar`.
    pub fn with_literal_types(&self, table: u32, kind: TextKind, text: &str, to: u32) -> Result<String> {
        let RewrittenText { references, statement, .. } =
            self.rewrite_text(Some(table), (kind, text), &SessionSnapshot::without_path(), self)?;
        let (statement, expressions) = kind.parse(&statement[kind.prefix().len()..])?;
        let (mut source, sites, catalog) =
            (SourceEditor::new(&statement)?, NameLocations::from_nodes(&expressions), self.catalog());
        let typed = Vec::from_iter(sites.casts.iter().filter_map(|(_, constant)| source.token_index((*constant)?)));
        for (location, type_oid) in references.literal_types {
            let type_name = catalog.type_by_oid(type_oid).and_then(|row| full_name(catalog, row.namespace, &row.name));
            let name = type_name.or_else(|| Some(qualified_name("pg_catalog", builtin::type_by_oid(type_oid)?.name)));
            let are_strings = !matches!(kind, TextKind::Assignment(..))
                && [type_oid, to].iter().all(|oid| matches!(*oid, oid::TEXT | oid::VARCHAR));
            let name = name.filter(|_| type_oid != oid::UNKNOWN && !are_strings);
            let at = source.token_index(location).filter(|at| source.is_string(*at) && !typed.contains(at));
            if let Some((at, name)) = at.zip(name) {
                source.insert_after(at, &format!("::{name} "));
            }
        }
        Ok(collate::markers_to_clauses(
            source.finish()[kind.prefix().len()..].trim_end(),
            ParenthesesMode::None,
            &str::to_owned,
        ))
    }

    /// Returns what the tree of a table's stored expression uses of the differences between PostgreSQL 15 and 18.
    pub fn differences(&self, table: u32, text: (TextKind, &str)) -> Result<crate::dialect::Differences> {
        Ok(self.rewrite_text(Some(table), text, &SessionSnapshot::without_path(), self)?.references.differences)
    }

    /// Returns the functions, operators, types and relations, including built-in ones, that a table's stored expression
    /// references.
    pub fn references(&self, table: u32, text: (TextKind, &str)) -> Result<Vec<Address>> {
        let all = self.rewrite_text(Some(table), text, &SessionSnapshot::without_path(), self)?.references.addresses;
        Ok(all.into_iter().filter(|address| address.class != PG_CLASS || address.oid != oid_of(table)).collect())
    }
}

struct RewrittenText {
    text: String,
    /// The statement that was analysed, to which the locations in `references` refer.
    statement: String,
    references: References,
    trees: Vec<Expr>,
}

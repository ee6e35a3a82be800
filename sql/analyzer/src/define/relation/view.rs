//! CREATE VIEW and ALTER VIEW. The query of a materialized view and the condition of a policy are stored as views too.

use pg::{
    Address, DependencyKind, Error, ObjectKind, Result, SessionSnapshot, SqlState,
    ast::{AlterTableCmd, AlterTableType, DefElem, List, Node, ObjectType, RangeVar, ViewCheckOption, ViewStmt},
    catalog::{
        Attribute, Definition, PG_COLLATION, PG_NAMESPACE, PG_REWRITE, PG_TYPE, Part, Relation, RelationKind,
        StoredSql, Type, TypeKind, View,
    },
    oids, pg_bail, pg_error,
    tree::{Query, visit_queries},
};

use super::{unexpected_statement, unsupported, wrong_kind};
use crate::{
    Analyzer, Place,
    define::{Definer, Writer},
    deparse::{Deparser, Rows, check_same_trees, identifier, literal, store_expression, stored_text_reader},
    references,
    syntax::{names, nodes, required},
    table::{AssignedColumn, ROW_TYPE_HINT},
};

/// The most columns that a view may have.
const MAX_COLUMNS: usize = 1600;
/// The start of the names of the views in `information_schema` that stand for materialized views and policies.
const INTERNAL_PREFIX: &str = "flaredb_";

pub(super) fn check_is_view(relation: &Relation) -> Result<()> {
    let message = || format!("\"{}\" is not a view", relation.name);
    if relation.kind == RelationKind::View { Ok(()) } else { Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message())) }
}

/// Replaces the rows of a view's definition, but for its comments.
pub(super) fn replace_rows(definition: &mut Definition, view: Relation) {
    let array = definition.get::<Type>(view.row_type).map_or_else(oids::provisional, |row| row.array);
    set_rows(definition, view, array);
}

/// Like [`replace_rows`], with the oid for the array of the row type.
fn set_rows(definition: &mut Definition, view: Relation, array: u32) {
    definition.retain::<Relation>(|_| false);
    definition.retain::<Type>(|_| false);
    let row_type = Type::new(view.row_type, view.namespace, &view.name, TypeKind::Composite(view.oid));
    definition.push(view);
    definition.push_with_array(Type { array, ..row_type });
}

fn analyze_query(analyzer: &mut Analyzer<'_>, sql: &StoredSql) -> Result<Query> {
    analyzer.stored(sql, |analyzer| analyzer.statement(sql.node()?))
}

/// Analyses the query of a new view, and returns it with its stored form.
pub(super) fn bind_query(analyzer: &mut Analyzer<'_>, node: &Node) -> Result<(Query, StoredSql)> {
    if let Node::SelectStmt(select) = node
        && std::iter::successors(Some(&**select), |select| select.larg.as_deref()).any(|part| part.intoClause.is_some())
    {
        return Err(unsupported("views must not contain SELECT INTO"));
    }

    let query = analyzer.statement(node)?;
    if query.ctes.iter().any(|cte| cte.query.modify.is_some()) {
        return Err(unsupported("views must not contain data-modifying statements in WITH"));
    }

    let sql = StoredSql::statement(&Deparser::stored(analyzer.catalog).view_query(&query, &[])?, &[]);
    let again = analyze_query(&mut stored_text_reader(analyzer.catalog), &sql);
    check_same_trees(vec![query.clone()], sql.text(), again.map(|again| vec![again]))?;
    Ok((query, sql))
}

pub(super) fn create(definer: &mut Definer<'_>, create: &ViewStmt) -> Result<Definition> {
    let target = required(create.view.as_deref())?;
    let node = required(create.query.as_ref())?;
    let (query, sql) = if definer.is_loading() {
        let sql = definer.unbound(node);
        (analyze_query(&mut definer.analyzer, &sql)?, sql)
    } else {
        bind_query(&mut definer.analyzer, node)?
    };

    let mut options = read_options(&create.options)?;
    match create.withCheckOption {
        ViewCheckOption::LOCAL_CHECK_OPTION => options.push("check_option=local".to_owned()),
        ViewCheckOption::CASCADED_CHECK_OPTION => options.push("check_option=cascaded".to_owned()),
        _ => {}
    }
    if !definer.is_loading() {
        check_updatable(&definer.analyzer, &options, &query)?;
    }

    let columns = columns_of(&query, &names(&create.aliases))?;
    let name = target.relname.as_deref().unwrap_or_default();
    let namespace = choose_namespace(definer, target, &query)?;
    let mut view = Relation {
        name: name.to_owned(),
        namespace,
        kind: RelationKind::View,
        columns,
        options,
        ..Relation::default()
    };

    let mut definition = Definition::new(definer.id);
    if !definer.is_loading() {
        check_columns(&definer.analyzer, &view.columns)?;
        check_options(&view.options)?;
        match definer.analyzer.catalog.relation_named(namespace, name).filter(|_| create.replace) {
            Some(old) => definition = replace(&definer.analyzer, &old, &mut view)?,
            None => check_name_is_free(&definer.analyzer, namespace, name, None)?,
        }
    }

    view.oid = definition.id;
    let [array, row_type, rule] = [Part::Array, Part::RowType, Part::Rule]
        .map(|part| definition.parts.get(&part).unwrap_or_else(|| definer.part_oid(&part)));
    view.row_type = row_type;
    view.view = Some(View { rule, query: sql });
    set_rows(&mut definition, view, array);
    Ok(definition)
}

/// Returns the schema of a new view. A view that reads a temporary relation is temporary itself.
fn choose_namespace(definer: &mut Definer<'_>, target: &RangeVar, query: &Query) -> Result<u32> {
    let schema = target.schemaname.as_deref();
    let name = target.relname.as_deref().unwrap_or_default();
    if definer.is_loading() {
        return definer.creation_namespace(schema);
    }
    if schema == Some(oids::INFORMATION_SCHEMA_NAME) && name.starts_with(INTERNAL_PREFIX) {
        return Ok(oids::INFORMATION_SCHEMA);
    }
    if target.relpersistence == b'u' {
        pg_bail!(SYNTAX_ERROR, "views cannot be unlogged because they do not have storage");
    }

    let catalog = definer.analyzer.catalog;
    let is_temporary = |row: std::sync::Arc<Relation>| definer.schema_name(row.namespace).starts_with("pg_temp_");
    let mut reads_temporary = false;
    visit_queries(query, &mut |query| {
        reads_temporary |= query.relations.iter().any(|read| catalog.relation(read.oid).is_some_and(is_temporary));
    });
    if reads_temporary && target.relpersistence != b't' {
        let message = format!("view \"{name}\" will be a temporary view");
        definer.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, message).as_notice());
    }

    match schema {
        _ if !reads_temporary && target.relpersistence != b't' => definer.creation_namespace(schema),
        Some(schema) if schema != "pg_temp" && !schema.starts_with("pg_temp_") => {
            definer.creation_namespace(Some(schema))?;
            Err(pg_error!(INVALID_TABLE_DEFINITION, "cannot create temporary relation in non-temporary schema"))
        }
        _ => definer.temporary_namespace(),
    }
}

fn columns_of(query: &Query, aliases: &[&str]) -> Result<Vec<Attribute>> {
    if aliases.len() > query.outputs().count() {
        pg_bail!(SYNTAX_ERROR, "CREATE VIEW specifies more column names than columns");
    }
    let columns = query.outputs().enumerate().zip(1..).map(|((at, target), number)| {
        let name = aliases.get(at).copied().unwrap_or(&target.name);
        Attribute::new(name, number, target.expr.ty, target.expr.typmod, target.expr.collation)
    });
    Ok(columns.collect())
}

fn check_columns(analyzer: &Analyzer<'_>, columns: &[Attribute]) -> Result<()> {
    if columns.len() > MAX_COLUMNS {
        pg_bail!(TOO_MANY_COLUMNS, "tables can have at most {MAX_COLUMNS} columns");
    }
    for (at, Attribute { name, ty, collation, .. }) in columns.iter().enumerate() {
        if *collation == 0 && analyzer.type_collation(*ty) != 0 {
            let message = format!("could not determine which collation to use for view column \"{name}\"");
            return Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                .with_hint("Use the COLLATE clause to set the collation explicitly."));
        }
        if columns[..at].iter().any(|earlier| earlier.name == *name) {
            pg_bail!(DUPLICATE_COLUMN, "column \"{name}\" specified more than once");
        }
        if matches!(analyzer.type_row(*ty)?.kind, TypeKind::Pseudo) {
            pg_bail!(INVALID_TABLE_DEFINITION, "column \"{name}\" has pseudo-type {}", analyzer.type_text(*ty));
        }
    }
    Ok(())
}

/// Fails with 42P07 or 42710 if a relation or a type has a name. `schema` is set for the message of SET SCHEMA.
fn check_name_is_free(analyzer: &Analyzer<'_>, namespace: u32, name: &str, schema: Option<&str>) -> Result<()> {
    let place = schema.map(|schema| format!(" in schema \"{schema}\"")).unwrap_or_default();
    if analyzer.catalog.relation_named(namespace, name).is_some() {
        pg_bail!(DUPLICATE_TABLE, "relation \"{name}\" already exists{place}");
    }
    if analyzer.catalog.type_named(namespace, name).is_some_and(|row| !row.is_array()) {
        return Err(pg_error!(DUPLICATE_OBJECT, "type \"{name}\" already exists{place}").with_hint(ROW_TYPE_HINT));
    }
    Ok(())
}

/// Checks that `new` can replace the view `old`, and gives it the defaults of that. Returns the old definition.
fn replace(analyzer: &Analyzer<'_>, old: &Relation, new: &mut Relation) -> Result<Definition> {
    let invalid = |message: String| Error::new(SqlState::INVALID_TABLE_DEFINITION, message);
    check_is_view(old)?;
    super::check_not_system(old)?;
    if new.columns.len() < old.columns.len() {
        return Err(invalid("cannot drop columns from view".to_owned()));
    }

    for (was, now) in old.columns.iter().zip(&mut new.columns) {
        let name = &was.name;
        if *name != now.name {
            return Err(invalid(format!("cannot change name of view column \"{name}\" to \"{}\"", now.name))
                .with_hint("Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."));
        }
        if (was.ty, was.typmod) != (now.ty, now.typmod) {
            let from = analyzer.typmod_text(was.ty, was.typmod);
            let to = analyzer.typmod_text(now.ty, now.typmod);
            return Err(invalid(format!("cannot change data type of view column \"{name}\" from {from} to {to}")));
        }
        if was.collation != now.collation {
            let [from, to] = [was.collation, now.collation]
                .map(|oid| analyzer.catalog.collation(oid).map(|row| row.name.clone()).unwrap_or_default());
            return Err(invalid(format!(
                "cannot change collation of view column \"{name}\" from \"{from}\" to \"{to}\""
            )));
        }
        now.default.clone_from(&was.default);
    }
    Ok(Definition::clone(required(analyzer.catalog.definition(old.oid).as_deref())?))
}

fn elements(options: &List) -> impl Iterator<Item = &DefElem> {
    nodes(options).filter_map(|node| if let Node::DefElem(option) = node { Some(&**option) } else { None })
}

/// Converts the options of WITH or SET, each to `name=value`.
fn read_options(options: &List) -> Result<Vec<String>> {
    let read = |option: &DefElem| {
        if let Some(namespace) = option.defnamespace.as_deref() {
            pg_bail!(INVALID_PARAMETER_VALUE, "unrecognized parameter namespace \"{namespace}\"");
        }
        let value = match &option.arg {
            Some(Node::Integer(number)) => number.to_string(),
            Some(Node::Boolean(truth)) => truth.to_string(),
            Some(Node::String(text) | Node::Float(text)) => text.to_string(),
            Some(Node::TypeName(word)) => names(&word.names).join("."),
            _ => "true".to_owned(),
        };
        Ok(format!("{}={value}", option.defname.as_deref().unwrap_or_default()))
    };
    elements(options).map(read).collect()
}

fn split_option(option: &str) -> (&str, &str) {
    option.split_once('=').unwrap_or((option, ""))
}

/// Fails with 22023 for an unknown or a repeated option, and for an invalid value.
fn check_options(options: &[String]) -> Result<()> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    for (at, (name, value)) in options.iter().map(|option| split_option(option)).enumerate() {
        let word = value.to_ascii_lowercase();
        let is_boolean = ["on", "of", "off", "1", "0"].contains(&word.as_str())
            || (!word.is_empty() && ["true", "false", "yes", "no"].iter().any(|whole| whole.starts_with(&word)));
        return Err(match name {
            _ if options[..at].iter().any(|earlier| split_option(earlier).0 == name) => {
                invalid(format!("parameter \"{name}\" specified more than once"))
            }
            "check_option" if word == "local" || word == "cascaded" => continue,
            "check_option" => invalid(format!("invalid value for enum option \"{name}\": {value}"))
                .with_detail("Valid values are \"local\" and \"cascaded\"."),
            "security_barrier" | "security_invoker" if is_boolean => continue,
            "security_barrier" | "security_invoker" => {
                invalid(format!("invalid value for boolean option \"{name}\": {value}"))
            }
            _ => invalid(format!("unrecognized parameter \"{name}\"")),
        });
    }
    Ok(())
}

/// Fails with 0A000 if a view has a check option but is not automatically updatable.
fn check_updatable(analyzer: &Analyzer<'_>, options: &[String], query: &Query) -> Result<()> {
    if options.iter().any(|option| split_option(option).0 == "check_option")
        && let Some(reason) = analyzer.not_updatable_reason(query, true)?
    {
        return Err(
            unsupported("WITH CHECK OPTION is supported only on automatically updatable views").with_hint(reason)
        );
    }
    Ok(())
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let mut view = Relation::clone(required(definition.first::<Relation>())?);
    match node {
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_COLUMN => {
            let old = rename.subname.as_deref().unwrap_or_default();
            let new = rename.newname.as_deref().unwrap_or_default();
            let is_taken = view.column_named(new).is_some();
            let column = view.columns.iter_mut().find(|column| column.name == old);
            let missing = || pg_error!(UNDEFINED_COLUMN, "column \"{old}\" does not exist");
            new.clone_into(&mut column.ok_or_else(missing)?.name);
            if is_taken {
                pg_bail!(DUPLICATE_COLUMN, "column \"{new}\" of relation \"{}\" already exists", view.name);
            }
        }
        Node::AlterTableStmt(alter) => {
            let commands = nodes(&alter.cmds)
                .filter_map(|node| if let Node::AlterTableCmd(command) = node { Some(command) } else { None });
            let mut commands = Vec::from_iter(commands);
            // DROP DEFAULT runs before the other actions.
            commands.sort_by_key(|command| command.def.is_some());
            for command in commands {
                run_command(definer, &mut view, command)?;
            }
        }
        _ => {
            let (namespace, name) = definer.moved(node, view.namespace, &view.name)?;
            let schema = if let Node::AlterObjectSchemaStmt(alter) = node { alter.newschema.as_deref() } else { None };
            if !definer.is_loading() && (schema.is_none() || namespace != view.namespace) {
                check_name_is_free(&definer.analyzer, namespace, &name, schema)?;
            }
            view.namespace = namespace;
            view.name = name;
        }
    }
    replace_rows(definition, view);
    Ok(())
}

fn run_command(definer: &mut Definer<'_>, view: &mut Relation, command: &AlterTableCmd) -> Result<()> {
    let action = match (command.subtype, &command.def) {
        (AlterTableType::AT_ColumnDefault, value) => {
            return set_default(definer, view, command.name.as_deref().unwrap_or_default(), value.as_ref());
        }
        (AlterTableType::AT_SetRelOptions | AlterTableType::AT_ResetRelOptions, Some(Node::List(list))) => {
            let is_named = |name: &str| elements(list).any(|option| option.defname.as_deref() == Some(name));
            view.options.retain(|option| !is_named(split_option(option).0));
            if command.subtype == AlterTableType::AT_SetRelOptions {
                view.options.extend(read_options(list)?);
            } else if elements(list).any(|option| option.arg.is_some()) {
                pg_bail!(SYNTAX_ERROR, "RESET must not include values for parameters");
            }

            if definer.is_loading() {
                return Ok(());
            }
            check_options(&view.options)?;
            let query = analyze_query(&mut definer.analyzer, &required(view.view.as_ref())?.query)?;
            return check_updatable(&definer.analyzer, &view.options, &query);
        }
        (AlterTableType::AT_AddColumn, _) => "ADD COLUMN",
        (AlterTableType::AT_DropColumn, _) => "DROP COLUMN",
        (AlterTableType::AT_AlterColumnType, _) => "ALTER COLUMN ... SET DATA TYPE",
        (AlterTableType::AT_SetNotNull, _) => "ALTER COLUMN ... SET NOT NULL",
        (AlterTableType::AT_DropNotNull, _) => "ALTER COLUMN ... DROP NOT NULL",
        (AlterTableType::AT_AddConstraint, _) => "ADD CONSTRAINT",
        (AlterTableType::AT_DropConstraint, _) => "DROP CONSTRAINT",
        _ => return Err(unsupported("this action of ALTER VIEW is not supported yet")),
    };
    Err(wrong_kind(view, format!("ALTER action {action} cannot be performed on relation \"{}\"", view.name)))
}

fn analyze_default(analyzer: &mut Analyzer<'_>, column: &Attribute, node: &Node) -> Result<pg::tree::Expr> {
    let target = AssignedColumn { name: &column.name, ty: column.ty, typmod: column.typmod };
    let value = analyzer.table_expression(&Default::default(), node, Place::ColumnDefault, Some(target));
    value.map_err(|error| error.with_position(None))
}

fn set_default(definer: &mut Definer<'_>, view: &mut Relation, name: &str, value: Option<&Node>) -> Result<()> {
    let Some(column) = view.columns.iter_mut().find(|column| column.name == name) else {
        pg_bail!(UNDEFINED_COLUMN, "column \"{name}\" of relation \"{}\" does not exist", view.name);
    };
    column.default = match value {
        None => None,
        Some(node) if definer.is_loading() => Some(definer.unbound(node)),
        Some(node) => {
            let analyze = |analyzer: &mut Analyzer<'_>, node: &Node| analyze_default(analyzer, column, node);
            let value = analyze(&mut definer.analyzer, node)?;
            Some(store_expression(definer.analyzer.catalog, &value, Rows::None, analyze)?)
        }
    };
    Ok(())
}

pub(super) fn write(writer: &mut Writer<'_>, view: &Relation) -> Result<()> {
    let old = writer.old;
    let session = SessionSnapshot::without_path();
    let stored = view.view.as_ref().ok_or_else(unexpected_statement)?;
    let mut analyzer = Analyzer::new(old, &session);
    let deparser = Deparser::stored(writer.new).analysed_under(old);
    let name = writer.identify(ObjectKind::View, view.namespace, &view.name)?;
    let query = analyze_query(&mut analyzer, &stored.query)?;

    let list = |keyword: &str, items: Vec<String>| {
        if items.is_empty() { String::new() } else { format!("{keyword} ({})", items.join(", ")) }
    };
    let columns = list("", view.columns.iter().map(|column| identifier(&column.name)).collect());
    let options = view.options.iter().map(|option| split_option(option));
    let options = list(" WITH", options.map(|(name, value)| format!("{name}={}", literal(value))).collect());
    writer.push(format!("CREATE VIEW {name}{columns}{options} AS {}", deparser.view_query(&query, &[])?));

    let address = Address::relation(view.oid);
    let rule = Address::new(PG_REWRITE, stored.rule);
    let row_type = Address::new(PG_TYPE, view.row_type);
    writer.depend(address, DependencyKind::Normal, [Address::new(PG_NAMESPACE, view.namespace)]);
    writer.depend(row_type, DependencyKind::Internal, [address]);
    let array = required(writer.new.type_of(view.row_type).as_deref())?.array;
    writer.depend(Address::new(PG_TYPE, array), DependencyKind::Internal, [row_type]);
    writer.depend(rule, DependencyKind::Internal, [address]);
    writer.depend(rule, DependencyKind::Normal, references::of_query(&**old, &query, None));

    for (number, column) in (1..).zip(&view.columns) {
        let used = [Address::new(PG_TYPE, column.ty), Address::new(PG_COLLATION, column.collation)];
        // The rule has the dependency on a table whose row type a column has.
        let used = Vec::from_iter(used.into_iter().filter(|used| writer.table_id(used.oid).is_none()));
        writer.depend(Address { column: number, ..address }, DependencyKind::Normal, used);
        if let Some(default) = &column.default {
            let value = analyzer.stored(default, |analyzer| analyze_default(analyzer, column, default.node()?))?;
            let text = deparser.expression(&value, Rows::None)?;
            writer.push(format!("ALTER VIEW {name} ALTER COLUMN {} SET DEFAULT {text}", identifier(&column.name)));
            writer.depend(address, DependencyKind::Normal, references::of_expression(&**old, &value, None));
        }
    }
    Ok(())
}

//! CREATE STATISTICS and ALTER STATISTICS.

use std::sync::Arc;

use pg::{
    Address, DependencyKind, Error, ObjectKind, Result, SessionSnapshot, SqlState,
    ast::{CreateStatsStmt, Node},
    catalog::{Definition, PG_NAMESPACE, PG_STATISTIC_EXT, Relation, RelationKind, Statistics},
    pg_bail, pg_error,
    tree::Expr,
};

use super::{
    analyze_stored, check_not_system, column_addresses, invalid, open, skipping, unsupported, versions, wrong_kind,
};
use crate::{
    Analyzer, ExpressionScope, Place,
    define::{Definer, Writer},
    deparse::{Deparser, Rows, store_expression},
    references,
    syntax::{names, nodes},
    table::{SYSTEM_COLUMNS, find_column},
};

/// The most columns and expressions that a statistics object may have.
const MAX_KEYS: usize = 8;
/// The highest statistics target.
const MAX_TARGET: i16 = 10_000;
/// The letter and the name of each kind of statistics that a user can ask for.
const KINDS: [(u8, &str); 3] = [(b'd', "ndistinct"), (b'f', "dependencies"), (b'm', "mcv")];

fn named(analyzer: &Analyzer<'_>, namespace: u32, name: &str) -> Option<Arc<Statistics>> {
    analyzer.catalog.user_rows_named(namespace, name).pop()
}

pub(super) fn create(definer: &mut Definer<'_>, create: &CreateStatsStmt) -> Result<Definition> {
    let [Some(Node::RangeVar(from))] = &create.relations[..] else {
        return Err(match create.relations.len() {
            1 => unsupported("CREATE STATISTICS only supports relation names in the FROM clause"),
            _ => unsupported("only a single relation is allowed in CREATE STATISTICS"),
        });
    };

    let table = open(&definer.analyzer, from)?;
    let written = names(&create.defnames);
    if !matches!(table.kind, RelationKind::Table | RelationKind::Partitioned | RelationKind::MaterializedView) {
        return Err(wrong_kind(&table, format!("cannot define statistics for relation \"{}\"", table.name)));
    }
    check_not_system(&table)?;

    let mut row =
        Statistics { oid: definer.id, relation: table.oid, namespace: table.namespace, ..Statistics::default() };
    if let Some((name, qualifiers)) = written.split_last() {
        row.namespace = definer.creation_namespace(qualifiers.last().copied())?;
        row.name = (*name).to_owned();
        if !definer.is_loading() && named(&definer.analyzer, row.namespace, name).is_some() {
            let message = format!("statistics object \"{name}\" already exists");
            if !create.if_not_exists {
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
            definer.notice(skipping(message));
            return Ok(Definition::default());
        }
    }

    if create.exprs.len() > MAX_KEYS {
        pg_bail!(TOO_MANY_COLUMNS, "cannot have more than {MAX_KEYS} columns in statistics");
    }
    let (labels, has_repeated_expression) = read_keys(definer, &table, create, &mut row)?;
    row.kinds = read_kinds(&names(&create.stat_types), &row)?;
    if row.columns.windows(2).any(|pair| pair[0] == pair[1]) || has_repeated_expression {
        let key = if has_repeated_expression { "expression" } else { "column name" };
        pg_bail!(DUPLICATE_COLUMN, "duplicate {key} in statistics definition");
    }

    if written.is_empty() {
        let label = |number: usize| if number == 0 { "stat".to_owned() } else { format!("stat{number}") };
        let mut candidates =
            (0..).map(|number| crate::ddl::make_object_name([&table.name, &labels.join("_")], &label(number)));
        row.name = candidates.find(|name| named(&definer.analyzer, row.namespace, name).is_none()).unwrap_or_default();
    }

    let mut definition = Definition::new(definer.id);
    definition.push(row);
    Ok(definition)
}

/// Fills in the columns, in the table's order, and the expressions. Returns a word for each key, from which a name can be
/// made, and whether two expressions are equal.
fn read_keys(
    definer: &mut Definer<'_>,
    table: &Arc<Relation>,
    create: &CreateStatsStmt,
    row: &mut Statistics,
) -> Result<(Vec<String>, bool)> {
    let system_column = || unsupported("statistics creation on system columns is not supported");
    let mut labels = Vec::new();
    let mut trees = Vec::<Expr>::new();
    for key in nodes(&create.exprs) {
        let Node::StatsElem(key) = key else { continue };
        labels.push(key.name.as_deref().unwrap_or("expr").to_owned());
        let name = match (key.name.as_deref(), &key.expr) {
            (_, Some(node)) if definer.is_loading() => {
                row.expressions.push(definer.unbound(node));
                continue;
            }
            (_, Some(node)) => {
                let tree = analyze_key(&mut definer.analyzer, table, node)?;
                if find_column(&tree, |number| number <= 0).is_some() {
                    return Err(system_column());
                }
                let Some(column) = tree.as_var().and_then(|var| table.column(var.attnum)) else {
                    trees.push(tree);
                    continue;
                };
                &column.name
            }
            (name, None) => name.unwrap_or_default(),
        };

        let (_, column) = table.column_named(name).ok_or_else(|| {
            if SYSTEM_COLUMNS.contains(&name) {
                system_column()
            } else {
                pg_error!(UNDEFINED_COLUMN, "column \"{name}\" does not exist")
            }
        })?;
        if !definer.is_loading() {
            check_column(&definer.analyzer, column)?;
        }
        row.columns.push(name.to_owned());
    }
    row.columns.sort_by_key(|name| table.column_named(name).map(|(at, _)| at));

    for tree in &trees {
        let analyzer = &definer.analyzer;
        if find_column(tree, |number| table.column(number).is_some_and(|column| column.is_virtual)).is_some() {
            return Err(virtual_column());
        }
        if create.exprs.len() > 1 && analyzer.sort_operators(tree.ty).less == 0 {
            let ty = analyzer.type_text(tree.ty);
            return Err(unsupported(format!(
                "expression cannot be used in multivariate statistics because its type {ty} has no default btree operator class"
            )));
        }
        let analyze = |reader: &mut Analyzer<'_>, node: &Node| analyze_key(reader, table, node);
        row.expressions.push(store_expression(analyzer.catalog, tree, Rows::Table(table.oid), analyze)?);
    }
    Ok((labels, (1..trees.len()).any(|at| trees[..at].contains(&trees[at]))))
}

fn analyze_key(analyzer: &mut Analyzer<'_>, table: &Arc<Relation>, node: &Node) -> Result<Expr> {
    analyzer.standalone(node, Place::StatisticsExpression, ExpressionScope::Table(table), None)
}

fn virtual_column() -> Error {
    unsupported("statistics creation on virtual generated columns is not supported")
}

fn check_column(analyzer: &Analyzer<'_>, column: &pg::catalog::Attribute) -> Result<()> {
    if column.is_virtual {
        return Err(virtual_column());
    }
    if analyzer.sort_operators(column.ty).less != 0 {
        return Ok(());
    }
    let name = &column.name;
    let ty = analyzer.type_text(column.ty);
    Err(unsupported(format!(
        "column \"{name}\" cannot be used in statistics because its type {ty} has no default btree operator class"
    )))
}

/// Returns `stxkind` for the kinds that a statement names.
fn read_kinds(written: &[&str], row: &Statistics) -> Result<Vec<u8>> {
    let keys = row.columns.len() + row.expressions.len();
    if keys == 1 && row.columns.is_empty() && !written.is_empty() {
        return Err(unsupported(
            "when building statistics on a single expression, statistics kinds may not be specified",
        ));
    }
    if let Some(unknown) = written.iter().find(|name| KINDS.iter().all(|(_, kind)| kind != *name)) {
        pg_bail!(SYNTAX_ERROR, "unrecognized statistics kind \"{unknown}\"");
    }
    if keys == 1 && row.expressions.is_empty() {
        return Err(invalid("extended statistics require at least 2 columns"));
    }

    let kinds = KINDS.into_iter().filter(|(_, name)| keys > 1 && (written.is_empty() || written.contains(name)));
    Ok(kinds.map(|(letter, _)| letter).chain((!row.expressions.is_empty()).then_some(b'e')).collect())
}

/// Resolves the name of a statistics object. Fails with 3F000 or 42704.
pub(super) fn find(analyzer: &Analyzer<'_>, name: &[&str]) -> Result<Arc<Statistics>> {
    let (schemas, last) = analyzer.routine_schemas(name)?;
    let missing = || pg_error!(UNDEFINED_OBJECT, "statistics object \"{}\" does not exist", name.join("."));
    schemas.into_iter().find_map(|schema| named(analyzer, schema, last)).ok_or_else(missing)
}

pub(super) fn target(definer: &mut Definer<'_>, name: &[&str], missing_ok: bool) -> Result<Option<u32>> {
    match find(&definer.analyzer, name) {
        Err(_) if missing_ok => {
            definer.notice(skipping(format!("statistics object \"{}\" does not exist", name.join("."))));
            Ok(None)
        }
        statistics => Ok(Some(statistics?.oid)),
    }
}

pub(super) fn alter(definer: &mut Definer<'_>, row: &mut Statistics, node: &Node) -> Result<()> {
    let Node::AlterStatsStmt(alter) = node else {
        let (namespace, name) = definer.moved(node, row.namespace, &row.name)?;
        let stays = matches!(node, Node::AlterObjectSchemaStmt(_)) && namespace == row.namespace;
        if !definer.is_loading() && !stays && named(&definer.analyzer, namespace, &name).is_some() {
            let schema =
                definer.analyzer.catalog.schema(namespace).map(|schema| schema.name.clone()).unwrap_or_default();
            pg_bail!(DUPLICATE_OBJECT, "statistics object \"{name}\" already exists in schema \"{schema}\"");
        }
        row.namespace = namespace;
        row.name = name;
        return Ok(());
    };

    row.target = match alter.stxstattarget {
        Some(Node::Integer(low)) if low < -1 => {
            pg_bail!(INVALID_PARAMETER_VALUE, "statistics target {low} is too low");
        }
        Some(Node::Integer(target)) if target > i32::from(MAX_TARGET) => {
            let message = format!("lowering statistics target to {MAX_TARGET}");
            definer.notice(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            Some(MAX_TARGET)
        }
        Some(Node::Integer(target @ 0..)) => i16::try_from(target).ok(),
        _ => None,
    };
    Ok(())
}

pub(super) fn write(writer: &mut Writer<'_>, row: &Statistics) -> Result<()> {
    let (table, _) = versions(writer, row.relation)?;
    let old = writer.old;
    let session = SessionSnapshot::without_path();
    let deparser = Deparser::stored(writer.new).analysed_under(old);
    let address = Address::new(PG_STATISTIC_EXT, row.oid);

    let name = writer.identify(ObjectKind::Statistics, row.namespace, &row.name)?;
    let mut used = column_addresses(&table, &row.columns);
    let table_id = writer.table_id(table.oid);
    writer.stored.object.tables.extend(table_id);
    if used.is_empty() {
        used.push(Address::relation(table.oid));
    }
    for sql in &row.expressions {
        let scope = ExpressionScope::Table(&table);
        let tree = analyze_stored(&mut Analyzer::new(old, &session), sql, Place::StatisticsExpression, scope)?;
        used.extend(references::of_expression(&**old, &tree, Some(table.oid)));
    }

    let (of_table, others): (Vec<_>, Vec<_>) =
        used.into_iter().partition(|used| used.whole() == Address::relation(table.oid));
    writer.depend(address, DependencyKind::Auto, of_table);
    writer.depend(
        address,
        DependencyKind::Normal,
        others.into_iter().chain([Address::new(PG_NAMESPACE, row.namespace)]),
    );
    writer.push(deparser.statistics_definition(row)?);
    if let Some(target) = row.target {
        writer.push(format!("ALTER STATISTICS {name} SET STATISTICS {target}"));
    }
    Ok(())
}

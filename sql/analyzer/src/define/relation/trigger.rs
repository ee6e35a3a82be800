//! CREATE TRIGGER and ALTER TRIGGER. The trigger of a partitioned table is one object, which also fires for the
//! partitions. ENABLE and DISABLE are stored as statements of the trigger.

use std::sync::Arc;

use pg::{
    Address, DependencyKind, Error, ObjectKind, Result, SessionSnapshot,
    ast::{AlterTableType, CreateTrigStmt, Node},
    catalog::{
        Definition, PG_CONSTRAINT, PG_PROC, PG_TRIGGER, Part, Relation, RelationKind, StoredSql, Trigger,
        TriggerConstraint,
    },
    oid, pg_bail, pg_error,
    tree::Expr,
};

use super::{
    Member, analyze_stored, check_not_system, column_addresses, duplicate_member, invalid, member_named, open,
    unexpected_statement, unsupported, versions, wrong_kind,
};
use crate::{
    Analyzer, ExpressionScope, Place,
    define::{Definer, Writer},
    deparse::{Deparser, Rows, identifier, store_expression},
    references,
    syntax::{names, nodes, required},
};

/// Each value of `tgenabled`, and the subcommand of ALTER TABLE that sets it.
const STATES: [(u8, AlterTableType, &str); 4] = [
    (b'O', AlterTableType::AT_EnableTrig, "ENABLE"),
    (b'D', AlterTableType::AT_DisableTrig, "DISABLE"),
    (b'R', AlterTableType::AT_EnableReplicaTrig, "ENABLE REPLICA"),
    (b'A', AlterTableType::AT_EnableAlwaysTrig, "ENABLE ALWAYS"),
];

impl Member for Trigger {
    fn relation(&self) -> u32 {
        self.relation
    }
}

pub(super) fn create(definer: &mut Definer<'_>, create: &CreateTrigStmt) -> Result<Definition> {
    let table = open(&definer.analyzer, required(create.relation.as_deref())?)?;
    let mut trigger = Trigger {
        name: create.trigname.as_deref().unwrap_or_default().to_owned(),
        relation: table.oid,
        flags: create.timing | create.events | if create.row { Trigger::ROW } else { 0 },
        enabled: b'O',
        enabled_in_partitions: b'O',
        arguments: names(&create.args).into_iter().map(str::to_owned).collect(),
        columns: names(&create.columns).into_iter().map(str::to_owned).collect(),
        ..Trigger::default()
    };

    let is_new = !definer.is_loading();
    let mut definition = Definition::new(definer.id);
    if is_new {
        check_timing(&table, &trigger, create.whenClause.is_some())?;
    }

    let referenced = create.constrrel.as_deref().map(|name| open(&definer.analyzer, name)).transpose()?;
    read_transitions(&table, &mut trigger, create, is_new)?;
    trigger.condition = match &create.whenClause {
        Some(node) if is_new => Some(bind_condition(&mut definer.analyzer, &table, &trigger, node)?),
        node => node.as_ref().map(|node| definer.unbound(node)),
    };
    trigger.function = find_function(&definer.analyzer, &names(&create.funcname))?;

    if is_new {
        if let Some(old) = check_replacement(&definer.analyzer, &table, &trigger.name, create.replace)? {
            definition = Definition::clone(required(definer.analyzer.catalog.definition(old).as_deref())?);
            definition.retain::<Trigger>(|_| false);
        }
        check_columns(&table, &trigger.columns)?;
    }

    trigger.oid = definition.id;
    trigger.constraint = create.isconstraint.then(|| TriggerConstraint {
        oid: definer.part_oid(&Part::Constraint),
        referenced: referenced.map_or(0, |table| table.oid),
        is_deferrable: create.deferrable,
        is_deferred: create.initdeferred,
    });
    definition.push(trigger);
    Ok(definition)
}

fn refusal(table: &Relation, kind: &str, detail: &str) -> Error {
    pg_error!(WRONG_OBJECT_TYPE, "\"{}\" is a {kind}", table.name).with_detail(detail)
}

/// Checks that a relation can have a trigger with this timing, level and events.
fn check_timing(table: &Relation, trigger: &Trigger, has_condition: bool) -> Result<()> {
    let is_instead = trigger.has(Trigger::INSTEAD);
    let is_row = trigger.has(Trigger::ROW);
    match table.kind {
        RelationKind::Table | RelationKind::Partitioned if is_instead => {
            return Err(refusal(table, "table", "Tables cannot have INSTEAD OF triggers."));
        }
        RelationKind::View if is_row && !is_instead => {
            return Err(refusal(table, "view", "Views cannot have row-level BEFORE or AFTER triggers."));
        }
        RelationKind::View if trigger.has(Trigger::TRUNCATE) => {
            return Err(refusal(table, "view", "Views cannot have TRUNCATE triggers."));
        }
        RelationKind::Table | RelationKind::Partitioned | RelationKind::View => check_not_system(table)?,
        _ => return Err(wrong_kind(table, format!("relation \"{}\" cannot have triggers", table.name))),
    }

    let problems = [
        (is_row && trigger.has(Trigger::TRUNCATE), "TRUNCATE FOR EACH ROW triggers are not supported"),
        (is_instead && !is_row, "INSTEAD OF triggers must be FOR EACH ROW"),
        (is_instead && has_condition, "INSTEAD OF triggers cannot have WHEN conditions"),
        (is_instead && !trigger.columns.is_empty(), "INSTEAD OF triggers cannot have column lists"),
    ];
    problems.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, message)| Err(unsupported(message)))
}

/// Reads the REFERENCING clause. With `is_new`, it checks that the trigger can have transition tables.
fn read_transitions(table: &Relation, trigger: &mut Trigger, create: &CreateTrigStmt, is_new: bool) -> Result<()> {
    for node in nodes(&create.transitionRels) {
        let Node::TriggerTransition(transition) = node else { continue };
        if is_new {
            check_transition(table, trigger, transition.isTable)?;
        }

        let (word, event, events) =
            if transition.isNew { ("NEW", Trigger::INSERT, "an INSERT") } else { ("OLD", Trigger::DELETE, "a DELETE") };
        if trigger.flags & (event | Trigger::UPDATE) == 0 {
            return Err(invalid(format!("{word} TABLE can only be specified for {events} or UPDATE trigger")));
        }
        let slot = if transition.isNew { &mut trigger.new_table } else { &mut trigger.old_table };
        if slot.replace(transition.name.as_deref().unwrap_or_default().to_owned()).is_some() {
            return Err(invalid(format!("{word} TABLE cannot be specified multiple times")));
        }
    }

    if trigger.old_table.is_some() && trigger.old_table == trigger.new_table {
        return Err(invalid("OLD TABLE name and NEW TABLE name cannot be the same"));
    }
    Ok(())
}

fn check_transition(table: &Relation, trigger: &Trigger, is_table: bool) -> Result<()> {
    let is_row = trigger.has(Trigger::ROW);
    let events = (trigger.flags & (Trigger::INSERT | Trigger::DELETE | Trigger::UPDATE)).count_ones();
    Err(match table.kind {
        RelationKind::Partitioned if is_row => unsupported(format!("\"{}\" is a partitioned table", table.name))
            .with_detail("ROW triggers with transition tables are not supported on partitioned tables."),
        _ if !is_table => unsupported("ROW variable naming in the REFERENCING clause is not supported")
            .with_hint("Use OLD TABLE or NEW TABLE for naming transition tables."),
        RelationKind::View => refusal(table, "view", "Triggers on views cannot have transition tables."),
        _ if is_row && !table.parents.is_empty() => {
            let tables = if table.is_partition { "partitions" } else { "inheritance children" };
            unsupported(format!("ROW triggers with transition tables are not supported on {tables}"))
        }
        _ if trigger.has(Trigger::BEFORE) => {
            invalid("transition table name can only be specified for an AFTER trigger")
        }
        _ if trigger.has(Trigger::TRUNCATE) => {
            unsupported("TRUNCATE triggers with transition tables are not supported")
        }
        _ if events > 1 => unsupported("transition tables cannot be specified for triggers with more than one event"),
        _ if !trigger.columns.is_empty() => {
            unsupported("transition tables cannot be specified for triggers with column lists")
        }
        _ => return Ok(()),
    })
}

/// Analyses the WHEN condition of a new trigger, and returns its stored form.
fn bind_condition(
    analyzer: &mut Analyzer<'_>,
    table: &Arc<Relation>,
    trigger: &Trigger,
    node: &Node,
) -> Result<StoredSql> {
    let analyze = |analyzer: &mut Analyzer<'_>, node: &Node| {
        analyzer.standalone(node, Place::TriggerWhen, ExpressionScope::OldAndNew(table), None)
    };
    let condition = analyze(analyzer, node)?;
    let problem = |part: &Expr| {
        let var = part.as_var()?;
        let is_early = var.relation == 1 && trigger.has(Trigger::BEFORE);
        let generated = || invalid("BEFORE trigger's WHEN condition cannot reference NEW generated columns");
        Some(match (var.relation, table.column(var.attnum)) {
            _ if !trigger.has(Trigger::ROW) => {
                invalid("statement trigger's WHEN condition cannot reference column values")
            }
            (0, _) if trigger.has(Trigger::INSERT) => {
                invalid("INSERT trigger's WHEN condition cannot reference OLD values")
            }
            (1, _) if trigger.has(Trigger::DELETE) => {
                invalid("DELETE trigger's WHEN condition cannot reference NEW values")
            }
            _ if is_early && var.attnum < 0 => {
                unsupported("BEFORE trigger's WHEN condition cannot reference NEW system columns")
            }
            (_, Some(column)) if is_early && column.generated.is_some() => {
                generated().with_detail(format!("Column \"{}\" is a generated column.", column.name))
            }
            _ if is_early && var.attnum == 0 && table.columns.iter().any(|column| column.generated.is_some()) => {
                generated().with_detail("A whole-row reference is used and the table contains generated columns.")
            }
            _ => return None,
        })
    };

    if let Some(error) = condition.find(0, &mut |part, _| Some(problem(part)?.with_position(part.location))) {
        return Err(error);
    }
    store_expression(analyzer.catalog, &condition, Rows::OldAndNew(table.oid), analyze)
}

fn find_function(analyzer: &Analyzer<'_>, name: &[&str]) -> Result<u32> {
    let missing = || pg_error!(UNDEFINED_FUNCTION, "function {}() does not exist", name.join("."));
    let function = analyzer.exact_function(name, &[])?.ok_or_else(missing)?;
    match function.result {
        oid::TRIGGER => Ok(function.oid),
        _ => Err(invalid(format!("function {} must return type trigger", name.join(".")))),
    }
}

/// Returns the row-level trigger with this name that a partition has from a partitioned table, and its parent.
fn inherited(analyzer: &Analyzer<'_>, table: &Relation, name: &str) -> Option<(Arc<Relation>, Arc<Relation>)> {
    let parent = |table: &Relation| analyzer.catalog.relation(*table.parents.first().filter(|_| table.is_partition)?);
    let has_it = |above: &Arc<Relation>| {
        member_named::<Trigger>(analyzer, above.oid, name).is_some_and(|row| row.has(Trigger::ROW))
    };
    Some((std::iter::successors(parent(table), |above| parent(above)).find(has_it)?, parent(table)?))
}

/// Returns the oid of the trigger that a new one replaces. Fails with 42710 if it must not.
fn check_replacement(analyzer: &Analyzer<'_>, table: &Relation, name: &str, replaces: bool) -> Result<Option<u32>> {
    let old = member_named::<Trigger>(analyzer, table.oid, name);
    let is_inherited = inherited(analyzer, table, name).is_some();
    let kind = match old {
        None if !is_inherited => return Ok(None),
        _ if !replaces => return Err(duplicate_member("trigger", name, table)),
        Some(old) if old.constraint.is_none() => return Ok(Some(old.oid)),
        Some(_) => "a constraint",
        None => "an internal or a child",
    };
    Err(pg_error!(DUPLICATE_OBJECT, "trigger \"{name}\" for relation \"{}\" is {kind} trigger", table.name))
}

fn check_columns(table: &Relation, columns: &[String]) -> Result<()> {
    for (at, name) in columns.iter().enumerate() {
        if table.column_named(name).is_none() {
            pg_bail!(UNDEFINED_COLUMN, "column \"{name}\" of relation \"{}\" does not exist", table.name);
        }
        if columns[..at].contains(name) {
            pg_bail!(DUPLICATE_COLUMN, "column \"{name}\" specified more than once");
        }
    }
    Ok(())
}

/// Returns the oid of a trigger. Fails with 42704 if there is none, and with 2BP01 if a partition inherits it.
pub(super) fn find(analyzer: &Analyzer<'_>, table: &Relation, name: &str) -> Result<u32> {
    if let Some(trigger) = member_named::<Trigger>(analyzer, table.oid, name) {
        return Ok(trigger.oid);
    }
    let Some((holder, _)) = inherited(analyzer, table, name) else {
        pg_bail!(UNDEFINED_OBJECT, "trigger \"{name}\" for table \"{}\" does not exist", table.name);
    };

    let deparser = Deparser::display(analyzer.catalog, analyzer.session, false);
    let describe = |table: u32| Ok::<_, Error>(format!("trigger {name} on table {}", deparser.relation_name(table)?));
    let inherited_trigger = describe(table.oid)?;
    let above = describe(holder.oid)?;
    Err(pg_error!(DEPENDENT_OBJECTS_STILL_EXIST, "cannot drop {inherited_trigger} because {above} requires it")
        .with_hint(format!("You can drop {above} instead.")))
}

/// Like [`find`], for ALTER TRIGGER.
pub(super) fn renamed(analyzer: &Analyzer<'_>, table: &Relation, name: &str) -> Result<u32> {
    match inherited(analyzer, table, name) {
        Some((_, parent)) => Err(unsupported(format!("cannot rename trigger \"{name}\" on table \"{}\"", table.name))
            .with_hint(format!("Rename the trigger on the partitioned table \"{}\" instead.", parent.name))),
        None => find(analyzer, table, name),
    }
}

pub(super) fn alter(definer: &mut Definer<'_>, trigger: &mut Trigger, node: &Node) -> Result<()> {
    match node {
        Node::RenameStmt(rename) => {
            let name = rename.newname.as_deref().unwrap_or_default();
            if !definer.is_loading() && name != trigger.name {
                check_replacement(
                    &definer.analyzer,
                    &*definer.analyzer.relation_by_oid(trigger.relation)?,
                    name,
                    false,
                )?;
            }
            name.clone_into(&mut trigger.name);
        }
        Node::AlterTableStmt(alter) => {
            let Some(Node::AlterTableCmd(command)) = nodes(&alter.cmds).next() else {
                return Err(unexpected_statement());
            };
            trigger.enabled =
                STATES.into_iter().find(|state| state.1 == command.subtype).ok_or_else(unexpected_statement)?.0;
            if required(alter.relation.as_deref())?.inh {
                trigger.enabled_in_partitions = trigger.enabled;
            }
        }
        _ => return Err(unexpected_statement()),
    }
    Ok(())
}

pub(super) fn write(writer: &mut Writer<'_>, trigger: &Trigger) -> Result<()> {
    let (table, now) = versions(writer, trigger.relation)?;
    let old = writer.old;
    let session = SessionSnapshot::without_path();
    let deparser = Deparser::stored(writer.new).analysed_under(old);
    let address = Address::new(PG_TRIGGER, trigger.oid);
    let name = identifier(&trigger.name);
    let on = deparser.relation_name(table.oid)?;
    let updated = column_addresses(&table, &trigger.columns);

    writer.identify(ObjectKind::Trigger, now.namespace, &trigger.name)?;
    writer.stored.object.rule_of = writer.table_id(table.oid);
    writer.depend(address, DependencyKind::Auto, [Address::relation(table.oid)]);
    writer.depend(
        address,
        DependencyKind::Normal,
        updated.into_iter().chain([Address::new(PG_PROC, trigger.function)]),
    );
    if let Some(constraint) = trigger.constraint {
        writer.depend(Address::new(PG_CONSTRAINT, constraint.oid), DependencyKind::Internal, [address]);
        writer.depend(
            address,
            DependencyKind::Auto,
            (constraint.referenced != 0).then(|| Address::relation(constraint.referenced)),
        );
    }
    if let Some(sql) = &trigger.condition {
        let scope = ExpressionScope::OldAndNew(&table);
        let condition = analyze_stored(&mut Analyzer::new(old, &session), sql, Place::TriggerWhen, scope)?;
        writer.depend(address, DependencyKind::Normal, references::of_expression(&**old, &condition, Some(table.oid)));
    }

    writer.push(deparser.trigger_definition(trigger)?);
    for (only, state, before) in
        [("", trigger.enabled_in_partitions, b'O'), ("ONLY ", trigger.enabled, trigger.enabled_in_partitions)]
    {
        if let Some((.., verb)) = STATES.into_iter().find(|entry| entry.0 == state && state != before) {
            writer.push(format!("ALTER TABLE {only}{on} {verb} TRIGGER {name}"));
        }
    }
    Ok(())
}

//! Partitioning and inheritance (PostgreSQL manual, 5.10 and 5.11): which tables hold the rows of a parent table.
//!
//! ```text
//!   p  PARTITION BY RANGE (a)                   c INHERITS (b)
//!   ├─ p1  FOR VALUES FROM (1) TO (10)          rows of b: its own and those of c
//!   └─ p2  DEFAULT            rows of p: those of p1 and p2
//! ```

use rupg_analyze::{Expr, ExprKind, node};
use rupg_catalog::{PartitionBound, RangeDatum, RelKind, Relation};
use rupg_common::{Error, Result};
use rupg_sql::nodes::{Node, PartitionBoundSpec};

use super::partition_bounds::{PartitionBounds, hash_functions};
use crate::{
    AnalyzerCatalog, DefinitionFunction, SessionSnapshot,
    catalog::{aliases, thread_types},
    collation::Collator,
    extensions::{base_type::forms, object_names},
    functions::{
        collations::{apply_to_expression, runtime::is_marker},
        partition_classes::{hashed_pair, key_expressions, user_class},
    },
    oids::{id_of, object_of, oid_of},
    parse::parsed::{not_yet, parse, qualified_name},
    runtime::Runtime,
};

/// The partition key of a table: a row of `pg_partitioned_table`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionKey {
    /// The partitioning strategy (`partstrat`): `h` for hash, `l` for list, `r` for range.
    pub strategy: char,
    /// The key's columns (`partattrs`), as 1-based positions among the table's visible columns. 0 denotes an
    /// expression.
    pub columns: Vec<i16>,
    /// The operator class oid of each key column (`partclass`).
    pub classes: Vec<u32>,
    /// The collation oid of each key column (`partcollation`).
    pub collations: Vec<u32>,
}

impl AnalyzerCatalog {
    /// The partition key of a table; `None` for one that is not partitioned.
    pub fn partition_key(&self, id: u32) -> Option<PartitionKey> {
        let table = self.catalog().relation(oid_of(id))?;
        let key = table.partition_key.clone()?;
        let (mut columns, classes, mut collations) = (key.attrs, key.classes, key.collations);
        thread_types::include(self.types());
        for ((column, collation), mut expr) in columns.iter_mut().zip(&mut collations).zip(key_expressions(table).ok()?)
        {
            *column = column_of(without_collate(&expr)).unwrap_or(0);
            let derived =
                apply_to_expression(&mut expr, table.oid, self).ok().and_then(|collation| collation.collation_oid());
            *collation = derived.unwrap_or(*collation);
        }
        Some(PartitionKey { strategy: key.strategy.code(), columns, classes, collations })
    }

    /// Deparses the expressions in a table's partition key (`partexprs`). Returns `None` if it has none.
    pub fn shown_partition_expressions(&self, id: u32, schemas: &[String]) -> Result<Option<crate::ShownExpression>> {
        let keys = self.catalog().relation(oid_of(id)).map(key_expressions).transpose()?.unwrap_or_default();
        let computed = keys.iter().map(without_collate).filter(|key| column_of(key).is_none());
        let computed = Vec::from_iter(computed.cloned());
        if computed.is_empty() {
            return Ok(None);
        }
        self.deparse_expression(&node::write_list(&computed)?, oid_of(id), schemas).map(Some)
    }

    /// Attaches an existing table as a partition, without checks. `bound` is the text that
    /// [`AnalyzerCatalog::become_partition`] returned.
    pub fn attach(&mut self, id: u32, parent: u32, bound: &str) -> Result<()> {
        let bound = self.parse_bound(oid_of(parent), bound)?;
        self.catalog_mut().attach_partition(oid_of(id), oid_of(parent), bound)
    }

    /// Detaches a partition from its parent. The detached table keeps the triggers that it inherited from the parent.
    pub fn detach(&mut self, id: u32) -> Result<()> {
        self.catalog_mut().detach_partition(oid_of(id))
    }

    /// Records that an existing table inherits from `parents`.
    pub fn inherit(&mut self, id: u32, parents: &[u32]) -> Result<()> {
        self.catalog_mut().set_inherits(oid_of(id), parents.iter().map(|parent| oid_of(*parent)).collect())
    }

    /// Runs ATTACH PARTITION with PostgreSQL's checks of columns and bounds, and returns the bound in its stored form.
    /// `bound` is `FOR VALUES …` or `DEFAULT`.
    pub fn become_partition(
        &mut self,
        id: u32,
        parent: u32,
        bound: &str,
        session_snapshot: &SessionSnapshot,
    ) -> Result<String> {
        let name = |oid: u32| {
            let found = self.relation(oid).ok_or_else(|| Error::internal(format!("relation {oid} was not made")))?;
            Ok::<_, Error>(qualified_name(found.0, found.1))
        };
        let text = format!("ALTER TABLE {} ATTACH PARTITION {} {bound}", name(oid_of(parent))?, name(oid_of(id))?);
        self.collations.of_bounds = self.bound_collators(parent)?;
        let attached = parse(&text)?.iter().try_for_each(|parsed| self.run_ddl(parsed, session_snapshot).map(drop));
        self.collations.of_bounds.clear();
        attached.and_then(|()| self.partition_bound(id))
    }

    /// Returns the type and the collator of each column of the partition key of the table with this id. Fails with
    /// 0A000 if two columns of one type have different orders, because the rupg library asks for a comparison of bounds
    /// by their type alone. Also fails as [`PartitionBounds::of`] does.
    pub fn bound_collators(&self, id: u32) -> Result<Vec<(u32, Option<Collator>)>> {
        let Some(bounds) = PartitionBounds::of(self, oid_of(id))? else { return Ok(Vec::new()) };
        let all = Vec::from_iter(bounds.keys.iter().map(|key| key.ty).zip(bounds.collators));
        match all.iter().any(|one| all.iter().any(|other| one.0 == other.0 && one.1 != other.1)) {
            true => Err(not_yet("a partition key with different collations for one type")),
            false => Ok(all),
        }
    }

    /// Returns the bound of a partition in its stored form, with constants in ISO style and UTC.
    pub fn partition_bound(&self, id: u32) -> Result<String> {
        let partition_of = self.catalog().relation(oid_of(id)).and_then(|relation| relation.partition_of.as_ref());
        let partition_of = partition_of.ok_or_else(|| Error::internal("a table did not become a partition"))?;
        let (session_snapshot, mut bound) = (SessionSnapshot::default(), partition_of.bound.clone());
        let runtime = Runtime::for_analysis(&session_snapshot, self);
        for stored in constants_of(&mut bound) {
            let mut constant = node::read(stored)?;
            if let ExprKind::Const(value) = &mut constant.kind
                && object_names::value_has_reg_oids(constant.ty, value)
            {
                *value = object_names::to_printable(constant.ty, value, &runtime).into_owned();
                *stored = node::write(&constant)?;
            }
        }
        rupg_func::deparse_relation_expression(&node::write_bound(&bound), partition_of.parent, &runtime)
    }

    /// Returns the id and the partition constraint of each partition that `is_wanted` selects.
    pub fn partition_constraints(&self, is_wanted: impl Fn(u32) -> bool) -> Result<Vec<(u32, String)>> {
        let partitions = self.catalog().relations().filter(|relation| relation.partition_of.is_some());
        let (mut found, names) = (Vec::new(), self.with_builtin_keys()?.deparsing_aliases(None)?);
        for relation in partitions {
            let Some(id) = id_of(relation.oid).filter(|id| is_wanted(*id)) else { continue };
            let text = names.shown(DefinitionFunction::PartitionConstraint, relation.oid, &[], false)?;
            // A partition has no constraint if it is the only partition and accepts every row. Use `true` for that
            // case.
            found.push((id, text.unwrap_or_else(|| "true".to_owned())));
        }
        Ok(found)
    }

    /// Returns a copy of this catalog whose partition keys have the same effect without user-defined operator classes.
    fn with_builtin_keys(&self) -> Result<AnalyzerCatalog> {
        let (mut names, catalog) = (self.clone(), self.catalog());
        for (table, key) in catalog.relations().filter_map(|table| Some((table, table.partition_key.as_ref()?))) {
            if key.classes.iter().all(|class| user_class(catalog, *class).is_none()) {
                continue;
            }
            thread_types::include(self.types());
            let (functions, mut key, mut exprs) = (hash_functions(catalog, key)?, key.clone(), Vec::new());
            if functions.iter().all(Option::is_none) {
                names.use_builtin_classes(table.oid)?;
                continue;
            }
            for ((expr, function), column) in key_expressions(table)?.into_iter().zip(functions).zip(&mut key.attrs) {
                if let Some(function) = function {
                    object_of(function).map_or(Ok(()), |id| names.add_aliases(&aliases::marker(id)))?;
                    exprs.push(hashed_pair(expr, function));
                    *column = 0;
                } else if *column == 0 {
                    exprs.push(expr);
                }
            }
            key.exprs = Some(node::write_list(&exprs)?);
            names.catalog_mut().set_partition_key(table.oid, key)?;
        }
        Ok(names)
    }

    /// Returns the constraint of a partition as `pg_get_partition_constraintdef` shows it under the search path
    /// `schemas`, without the calls that user-defined operator classes add to the stored one.
    pub fn shown_partition_constraint(&self, id: u32, schemas: &[String]) -> Result<Option<String>> {
        let mut names = self.clone();
        self.catalog().relations().try_for_each(|table| names.use_builtin_classes(table.oid).map(drop))?;
        names.shown(DefinitionFunction::PartitionConstraint, oid_of(id), schemas, false)
    }

    /// Returns the oids of the tables that hold the rows of table `oid`. For a partitioned table, these are its leaf
    /// partitions. Otherwise they are the table itself and its inheritance descendants.
    pub fn family(&self, oid: u32) -> Vec<u32> {
        let has_rows =
            |oid: &u32| self.catalog().relation(*oid).is_none_or(|relation| relation.kind != RelKind::Partitioned);
        let mut all = self.catalog().all_inheritors(oid);
        all.insert(0, oid);
        all.retain(has_rows);
        all
    }

    /// Parses a stored bound into the form that the rupg library's catalog uses.
    fn parse_bound(&self, parent: u32, text: &str) -> Result<PartitionBound> {
        let unknown = || Error::internal(format!("{text} is no bound of a partition"));
        let statement = parse(&format!("ALTER TABLE p ATTACH PARTITION c {text}"))?.pop().ok_or_else(unknown)?;
        let bound_spec = attach_bound_spec(&statement.node).ok_or_else(unknown)?;
        let parent = self.catalog().relation(parent).ok_or_else(unknown)?;
        let types = key_types(parent)?;
        let session_snapshot = SessionSnapshot::default();
        // If the key has only built-in types, do not register the catalog's row types on this thread. Doing that for
        // each bound would make loading n partitions take O(n³) time.
        let is_builtin = types.iter().all(|(oid, _)| *oid < rupg_catalog::FIRST_NORMAL_OID);
        let runtime = if is_builtin {
            Runtime::for_type_io(&session_snapshot, 0)
        } else {
            Runtime::for_analysis(&session_snapshot, self)
        };
        let constant = |node: &Option<Node>, (oid, type_mod): (u32, i32)| {
            let Some(text) = node.as_ref().map(constant_text).transpose()?.flatten() else { return Ok(None) };
            let value = match object_names::type_has_reg_oids(oid, Some(&**self.catalog())) {
                true => forms::input(oid, &text, type_mod, &runtime)?,
                false => rupg_func::input(oid, &text, type_mod, &runtime)?,
            };
            node::write(&Expr::constant(value, oid, type_mod, None)).map(Some)
        };
        let edge = |(node, key_type): (&Option<Node>, &(u32, i32))| match node {
            Some(Node::ColumnRef(word)) => Ok(match word.fields.first() {
                Some(Some(Node::String(word))) if word.eq_ignore_ascii_case("minvalue") => RangeDatum::MinValue,
                _ => RangeDatum::MaxValue,
            }),
            node => constant(node, *key_type)?.map(RangeDatum::Value).ok_or_else(unknown),
        };
        Ok(match bound_spec.strategy {
            _ if bound_spec.is_default => PartitionBound::Default,
            b'h' => PartitionBound::Hash { modulus: bound_spec.modulus, remainder: bound_spec.remainder },
            b'l' => {
                let type_oid = types.first().copied().unwrap_or_default();
                PartitionBound::List(
                    bound_spec.listdatums.iter().map(|node| constant(node, type_oid)).collect::<Result<_>>()?,
                )
            }
            _ => PartitionBound::Range {
                lower: bound_spec.lowerdatums.iter().zip(&types).map(edge).collect::<Result<_>>()?,
                upper: bound_spec.upperdatums.iter().zip(&types).map(edge).collect::<Result<_>>()?,
            },
        })
    }
}

/// Returns an element of a partition key without its COLLATE clause.
fn without_collate(key: &Expr) -> &Expr {
    match &key.kind {
        ExprKind::Func(call) if is_marker(call.oid) => call.args.first().map_or(key, without_collate),
        _ => key,
    }
}

/// Returns the position of the column that an element of a partition key is, or `None` for an expression.
fn column_of(key: &Expr) -> Option<i16> {
    match &key.kind {
        ExprKind::Var(var) if var.attnum > 0 => Some(var.attnum),
        _ => None,
    }
}

/// Returns the constants of a bound, each in the rupg library's serialized node format.
fn constants_of(bound: &mut PartitionBound) -> Vec<&mut String> {
    match bound {
        PartitionBound::List(values) => values.iter_mut().flatten().collect(),
        PartitionBound::Range { lower, upper } => {
            let edges = lower.iter_mut().chain(upper);
            edges.filter_map(|edge| if let RangeDatum::Value(stored) = edge { Some(stored) } else { None }).collect()
        }
        PartitionBound::Default | PartitionBound::Hash { .. } => Vec::new(),
    }
}

fn attach_bound_spec(node: &Node) -> Option<&PartitionBoundSpec> {
    let Node::AlterTableStmt(alter) = node else { return None };
    let Some(Some(Node::AlterTableCmd(command))) = alter.cmds.first() else { return None };
    let Some(Node::PartitionCmd(partition)) = &command.def else { return None };
    partition.bound.as_deref()
}

/// Returns the text of a constant in a partition bound (`FOR VALUES …`), or `None` for NULL.
fn constant_text(node: &Node) -> Result<Option<String>> {
    Ok(match node {
        Node::A_Const(constant) if constant.isnull => None,
        Node::A_Const(constant) => match &constant.val {
            Some(Node::Integer(number)) => Some(number.to_string()),
            Some(Node::Boolean(truth)) => Some(truth.to_string()),
            Some(Node::Float(text) | Node::String(text) | Node::BitString(text)) => Some(text.to_string()),
            _ => return Err(Error::internal("a partition's bound has an unknown kind of constant")),
        },
        _ => return Err(Error::internal("a partition's bound has something else than constants")),
    })
}

/// Types and type modifiers of a partition key.
fn key_types(parent: &Relation) -> Result<Vec<(u32, i32)>> {
    let key = parent.partition_key.as_ref().ok_or_else(|| Error::internal("a table without a partition key"))?;
    let mut exprs = key.exprs.as_deref().map(node::read_list).transpose()?.unwrap_or_default().into_iter();
    let key_type_of = |number: &i16| match parent.column(*number) {
        Some(column) => Some((column.ty, column.typmod)),
        None => exprs.next().map(|expr| (expr.ty, expr.typmod)),
    };
    Ok(key.attrs.iter().filter_map(key_type_of).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NewColumn;

    fn column(name: &str, oid: u32) -> NewColumn {
        NewColumn {
            name: name.into(),
            oid,
            type_mod: -1,
            default: None,
            identity: None,
            generated: None,
            is_virtual: false,
        }
    }

    #[test]
    fn a_list_keeps_its_null_beside_constants_of_any_type() {
        let types = [
            (rupg_types::oid::INT4, "IN (-1, NULL)"),
            (rupg_types::oid::BOOL, "IN (true, NULL)"),
            (rupg_types::oid::VARBIT, "IN (B'101', NULL)"),
        ];
        for (oid, bound_text) in types {
            let family = || {
                let mut names = AnalyzerCatalog::new();
                names.add_partitioned(1, ("public", "p"), &[column("a", oid)], &[], "LIST (a)").unwrap();
                names.add_table(2, ("public", "c"), &[column("a", oid)], &[]).unwrap();
                names
            };
            let mut names = family();
            let bound =
                names.become_partition(2, 1, &format!("FOR VALUES {bound_text}"), &SessionSnapshot::default()).unwrap();
            let mut again = family();
            again.attach(2, 1, &bound).unwrap();
            assert_eq!(
                again.partition_constraints(|_| true).unwrap(),
                names.partition_constraints(|_| true).unwrap(),
                "{bound}"
            );
        }
    }

    #[test]
    fn bounds_are_kept_as_text_and_read_again() {
        let columns = [column("a", rupg_types::oid::INT4), column("d", rupg_types::oid::DATE)];
        let family = || {
            let mut names = AnalyzerCatalog::new();
            names.add_partitioned(1, ("public", "p"), &columns, &[], "RANGE (d, a)").unwrap();
            names.add_table(2, ("public", "c"), &columns, &[]).unwrap();
            names.add_table(3, ("public", "rest"), &columns, &[]).unwrap();
            names
        };
        let mut names = family();
        let bound_text = "FOR VALUES FROM ('2024-01-01'::date + 1, MINVALUE) TO ('2024-02-01', -5)";
        let bound = names.become_partition(2, 1, bound_text, &SessionSnapshot::default()).unwrap();
        assert_eq!(bound, "FOR VALUES FROM ('2024-01-02', MINVALUE) TO ('2024-02-01', '-5')");
        assert_eq!(names.become_partition(3, 1, "DEFAULT", &SessionSnapshot::default()).unwrap(), "DEFAULT");
        let mut again = family();
        again.attach(2, 1, &bound).unwrap();
        again.attach(3, 1, "DEFAULT").unwrap();
        assert_eq!(again.partition_constraints(|_| true).unwrap(), names.partition_constraints(|_| true).unwrap());
        assert_eq!(again.family(oid_of(1)), [oid_of(2), oid_of(3)]);
        let constraints = names.partition_constraints(|_| true).unwrap();
        assert!(constraints[0].1.starts_with("((d IS NOT NULL) AND (a IS NOT NULL)"), "{constraints:?}");
        assert!(constraints[1].1.starts_with("(NOT ("), "{constraints:?}");
    }
}

//! The keys of ORDER BY and DISTINCT (manual, 7.3.3 and 7.5).
//!
//! A key is a position in the target list. An expression that the select list lacks is appended to it as junk.

use pg::{
    Error, Result, SqlState,
    ast::{List, Node, SortBy, SortByDir, SortByNulls},
    oid,
    tree::{Expr, SortGroup, Target},
};

use crate::{
    Analyzer, Place,
    syntax::{error_at, names, nodes, or_at, position, required, start_of},
};

/// How a key finds its target, in a clause.
#[derive(Clone, Copy)]
pub(super) enum Matching {
    /// A name or a number means an output column, if it can.
    Outputs(Place),
    /// Every key is an expression over the input columns.
    Expressions(Place),
}

/// Returns the items of an ORDER BY.
pub(super) fn sort_items(list: &List) -> impl Iterator<Item = &SortBy> {
    nodes(list).filter_map(|node| if let Node::SortBy(item) = node { Some(&**item) } else { None })
}

impl Analyzer<'_> {
    /// Returns the position of a key among the targets, and adds it if need be.
    pub(super) fn key_target(&mut self, node: &Node, targets: &mut Vec<Target>, matching: Matching) -> Result<usize> {
        let (Matching::Outputs(place) | Matching::Expressions(place)) = matching;
        if matches!(matching, Matching::Outputs(_))
            && let Some(index) = self.named_output(node, targets, place)?
        {
            if place == Place::GroupBy {
                self.check_group_key(&targets[index].expr)?;
            }
            return Ok(index);
        }

        let expr = self.expr(node, place)?;
        if let Some(index) = targets.iter().position(|target| *target.expr.strip_implicit() == expr) {
            return Ok(index);
        }
        targets.push(Target { name: String::new(), expr, origin: None, junk: true });
        Ok(targets.len() - 1)
    }

    /// Returns the output column that a key names or numbers. In GROUP BY, an input column hides an output column.
    fn named_output(&self, node: &Node, targets: &[Target], place: Place) -> Result<Option<usize>> {
        let clause = place.name();
        let at = start_of(node);
        let mut outputs = targets.iter().enumerate().filter(|(_, target)| !target.junk);
        match node {
            Node::ColumnRef(reference) => {
                let [Some(Node::String(name))] = &reference.fields[..] else { return Ok(None) };
                if place == Place::GroupBy && self.level_column(0, name, at)?.is_some() {
                    return Ok(None);
                }

                let Some((index, first)) = outputs.find(|(_, target)| target.name == **name) else { return Ok(None) };
                if outputs.any(|(_, other)| other.name == **name && other.expr != first.expr) {
                    return Err(error_at(SqlState::AMBIGUOUS_COLUMN, format!("{clause} \"{name}\" is ambiguous"), at));
                }
                Ok(Some(index))
            }
            Node::A_Const(constant) => {
                let Some(Node::Integer(number)) = constant.val else {
                    return Err(error_at(SqlState::SYNTAX_ERROR, format!("non-integer constant in {clause}"), at));
                };
                let output = usize::try_from(i64::from(number) - 1).ok().and_then(|index| outputs.nth(index));
                output.map(|(index, _)| Some(index)).ok_or_else(|| {
                    let message = format!("{clause} position {number} is not in select list");
                    error_at(SqlState::INVALID_COLUMN_REFERENCE, message, at)
                })
            }
            _ => Ok(None),
        }
    }

    /// Analyses ORDER BY of a query, a window or an aggregate.
    pub(super) fn sort_clause(
        &mut self,
        list: &List,
        targets: &mut Vec<Target>,
        matching: Matching,
    ) -> Result<Vec<SortGroup>> {
        let mut keys: Vec<SortGroup> = Vec::new();
        for item in sort_items(list) {
            let target = self.key_target(required(item.node.as_ref())?, targets, matching)?;
            let key = self.sort_item(&mut targets[target].expr, target, item)?;
            let reverse = || self.catalog.operator(key.operator).map(|operator| operator.commutator);
            let repeats = |earlier: &SortGroup| {
                earlier.target == target && (earlier.operator == key.operator || Some(earlier.operator) == reverse())
            };
            if !keys.iter().any(repeats) {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// Returns the key that sorts by `expr`, which is at the position `target`, in the direction of `by`.
    pub(crate) fn sort_item(&mut self, expr: &mut Expr, target: usize, by: &SortBy) -> Result<SortGroup> {
        if expr.ty == oid::UNKNOWN {
            *expr = self.resolve_unknown(expr.take())?;
        }

        let at = position(by.location).or_else(|| by.node.as_ref().and_then(start_of));
        let (operator, equal, hashable, descends) = if by.sortby_dir == SortByDir::SORTBY_USING {
            let name = names(&by.useOp);
            let operator = self.sort_operator(&name, expr.ty, at)?;
            let (equal, descends) = self.ordering_operator(operator).ok_or_else(|| {
                let message = format!("operator {} is not a valid ordering operator", name.last().unwrap_or(&""));
                error_at(SqlState::WRONG_OBJECT_TYPE, message, at)
                    .with_hint("Ordering operators must be \"<\" or \">\" members of btree operator families.")
            })?;
            let default = self.sort_operators(expr.ty);
            (operator, equal, default.hashable && default.equal == equal, descends)
        } else {
            let default = self.require_sort_operators(expr.ty, true, at)?;
            let descends = by.sortby_dir == SortByDir::SORTBY_DESC;
            (if descends { default.greater } else { default.less }, default.equal, default.hashable, descends)
        };

        let nulls_first = match by.sortby_nulls {
            SortByNulls::SORTBY_NULLS_DEFAULT => descends,
            stated => stated == SortByNulls::SORTBY_NULLS_FIRST,
        };
        let sort = self.operator_function(operator);
        let equal = self.operator_function(equal);
        Ok(SortGroup { target, operator, sort, equal, nulls_first, hashable })
    }

    /// Looks up the operator after USING, which must take values of the type as they are.
    fn sort_operator(&self, name: &[&str], ty: u32, at: Option<usize>) -> Result<u32> {
        let operator = self.resolve_operator(name, ty, ty, at).map_err(or_at(at))?;
        if self.is_binary_coercible(ty, operator.left) && self.is_binary_coercible(ty, operator.right) {
            return Ok(operator.oid);
        }
        let message =
            format!("operator requires run-time type coercion: {0} {1} {0}", self.type_text(ty), name.join("."));
        Err(error_at(SqlState::UNDEFINED_FUNCTION, message, at))
    }

    fn operator_function(&self, operator: u32) -> u32 {
        self.catalog.operator(operator).map_or(0, |operator| operator.function)
    }

    /// Returns the key that groups the values of a type at the position `target`.
    pub(super) fn equality_key(&self, ty: u32, target: usize, at: Option<usize>) -> Result<SortGroup> {
        let default = self.require_sort_operators(ty, false, at)?;
        let sort = self.operator_function(default.less);
        let equal = self.operator_function(default.equal);
        Ok(SortGroup { target, operator: default.less, sort, equal, nulls_first: false, hashable: default.hashable })
    }

    /// Adds a target to `keys`, unless it is there already.
    pub(super) fn add_equality_key(
        &mut self,
        keys: &mut Vec<SortGroup>,
        targets: &mut [Target],
        target: usize,
        at: Option<usize>,
    ) -> Result<()> {
        self.resolve_unknown_targets(&mut targets[target..=target])?;
        if keys.iter().all(|key| key.target != target) {
            keys.push(self.equality_key(targets[target].expr.ty, target, at)?);
        }
        Ok(())
    }

    /// Returns the keys of DISTINCT in a query or an aggregate: those of its ORDER BY, and then the other columns.
    pub(super) fn distinct_keys(
        &mut self,
        targets: &mut [Target],
        sort: &[SortGroup],
        is_aggregate: bool,
    ) -> Result<Vec<SortGroup>> {
        if let Some(extra) = sort.iter().map(|key| &targets[key.target]).find(|target| target.junk) {
            let message = if is_aggregate {
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list"
            } else {
                "for SELECT DISTINCT, ORDER BY expressions must appear in select list"
            };
            return Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, extra.expr.place()));
        }

        let mut keys = sort.to_vec();
        for target in 0..targets.iter().take_while(|target| !target.junk).count() {
            let at = targets[target].expr.place();
            self.add_equality_key(&mut keys, targets, target, at)?;
        }

        if keys.is_empty() {
            let message = if is_aggregate {
                "an aggregate with DISTINCT must have at least one argument"
            } else {
                "SELECT DISTINCT must have at least one column"
            };
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        Ok(keys)
    }

    /// Returns the keys of DISTINCT ON. Unless ORDER BY has no other keys, it must begin with all of them.
    pub(super) fn distinct_on_keys(
        &mut self,
        list: &List,
        targets: &mut Vec<Target>,
        sort: &[SortGroup],
    ) -> Result<Vec<SortGroup>> {
        let mut written = Vec::new();
        for node in nodes(list) {
            written.push((self.key_target(node, targets, Matching::Outputs(Place::DistinctOn))?, start_of(node)));
        }

        let find = |key: &SortGroup| written.iter().find(|(target, _)| *target == key.target);
        let mut keys = Vec::from_iter(sort.iter().take_while(|key| find(key).is_some()).copied());
        if let rest @ [_, ..] = &sort[keys.len()..] {
            let unsorted = || written.iter().find(|(target, _)| keys.iter().all(|key| key.target != *target));
            if let Some((_, at)) = rest.iter().find_map(find).or_else(unsorted) {
                let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
                return Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, *at));
            }
        }

        for (target, at) in written {
            self.add_equality_key(&mut keys, targets, target, at)?;
        }
        Ok(keys)
    }
}

//! Random queries: FROM with joins of all kinds, GROUP BY, DISTINCT, set operations, WITH.

use std::collections::BTreeMap;

use super::{
    expression::{Name, Scope, StatementGenerator},
    kind::Kind,
    script::is_ordered,
    tree::{Sort, Tree},
};

/// A table or a subquery in FROM.
struct Relation {
    alias: String,
    columns: Vec<(String, Kind)>,
    /// Whether the column `id` is unique among the relation's rows.
    has_unique_id: bool,
}

/// A generated FROM clause and the columns it provides.
struct FromClause {
    tree: Tree,
    relations: Vec<Relation>,
    /// For each unqualified column name: the number of columns in scope that it could refer to, and their type.
    unqualified_columns: BTreeMap<String, (usize, Kind)>,
}

/// The join types that take a condition. For FULL JOIN, the condition must be an equality.
const JOINS: [&str; 5] = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "INNER JOIN"];
const SETS: [&str; 6] = ["UNION", "UNION ALL", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL"];
/// Aggregates, with their argument type (`None`: any) and result type (`None`: the argument's).
const AGGREGATES: [(&str, Option<Kind>, Option<Kind>); 14] = [
    ("count({})", None, Some(Kind::Int8)),
    ("count(DISTINCT {})", None, Some(Kind::Int8)),
    ("sum({})", Some(Kind::Int4), Some(Kind::Int8)),
    ("sum({})", Some(Kind::Int2), Some(Kind::Int8)),
    ("sum({})", Some(Kind::Numeric), Some(Kind::Numeric)),
    ("sum({})", Some(Kind::Float8), Some(Kind::Float8)),
    ("avg({})", Some(Kind::Int4), Some(Kind::Numeric)),
    ("bool_and({})", Some(Kind::Bool), Some(Kind::Bool)),
    ("bool_or({})", Some(Kind::Bool), Some(Kind::Bool)),
    ("min({})", Some(Kind::Text), Some(Kind::Text)),
    ("max({})", Some(Kind::Int4), Some(Kind::Int4)),
    ("min({})", Some(Kind::Date), Some(Kind::Date)),
    ("max({})", Some(Kind::Numeric), Some(Kind::Numeric)),
    ("max({})", Some(Kind::Timestamp), Some(Kind::Timestamp)),
];

impl StatementGenerator<'_> {
    /// Generates a query with columns of the types `kinds`.
    pub fn query(&mut self, kinds: &[Kind], outer: &Scope, depth: usize) -> Tree {
        match self.below(if depth == 0 { 10 } else { 16 }) {
            0..9 => self.select(kinds, outer, depth),
            9 => self.grouped_query(kinds, outer, depth),
            10..12 => {
                let operation = self.pick(&SETS);
                let sides = [self.select(kinds, outer, depth - 1), self.select(kinds, outer, depth - 1)];
                let template = if sides.iter().any(|side| is_ordered(&side.outline())) {
                    format!("({{}}) {operation} ({{}})")
                } else {
                    format!("{{}} {operation} {{}}")
                };
                Tree::form(Sort::Query, &template, sides)
            }
            12 => self.with_query(kinds, outer, depth),
            13 => {
                let rows: Vec<Tree> = (0..3).map(|_| self.row(kinds)).collect();
                Tree::form(Sort::Query, "VALUES {}", [Tree::list(", ", 1, rows)])
            }
            _ => self.grouped_query(kinds, outer, depth),
        }
    }

    /// Generates a query with one column and at most one row.
    pub fn scalar_query(&mut self, kind: Kind, outer: &Scope, depth: usize) -> Tree {
        let source = self.build_from_clause(outer, 1, depth);
        let scope = source.scope(outer);
        let condition = self.filter(&scope, depth);

        let aggregate =
            if kind.has_extremes() && self.once_in(2) { Some(self.pick(&["min({})", "max({})"])) } else { None };
        match (aggregate, source.unique_order()) {
            (Some(aggregate), _) => {
                let item = Tree::form(Sort::Value, aggregate, [self.value(kind, &scope, depth.min(1))]);
                Tree::form(Sort::Query, "SELECT {} FROM {}{}", [item, source.tree, condition])
            }
            (None, Some(order)) => {
                let item = self.value(kind, &scope, depth.min(1));
                let descending = self.pick(&["", " DESC"]);
                let order = Tree::text(Sort::Order, format!(" ORDER BY {order}{descending} LIMIT 1"));
                Tree::form(Sort::Query, "SELECT {} FROM {}{}{}", [item, source.tree, condition, order])
            }
            (None, None) => {
                let item = self.literal(kind);
                Tree::form(Sort::Query, "SELECT {}", [item])
            }
        }
    }

    fn row(&mut self, kinds: &[Kind]) -> Tree {
        let values: Vec<Tree> = kinds.iter().map(|&kind| self.literal(kind)).collect();
        Tree::form(Sort::Part, "({})", [Tree::list(", ", 1, values)])
    }

    fn filter(&mut self, scope: &Scope, depth: usize) -> Tree {
        let mut clause = None;
        if !self.once_in(3) {
            let condition = self.condition(scope, depth);
            clause = Some(Tree::form(Sort::Part, " WHERE {}", [condition]));
        }
        Tree::list("", 0, clause)
    }

    fn select(&mut self, kinds: &[Kind], outer: &Scope, depth: usize) -> Tree {
        let most = 1 + self.below(3);
        let source = self.build_from_clause(outer, most, depth);
        let scope = source.scope(outer);

        let distinct = self.once_in(8).then(|| Tree::text(Sort::Part, "DISTINCT "));
        let order = match (&distinct, source.unique_order()) {
            (None, Some(order)) if self.once_in(2) => Some(self.order_by_clause(order)),
            _ => None,
        };

        let mut item_scope = scope.clone();
        if let Some(order) = source.unique_order()
            && self.once_in(6)
        {
            item_scope.extend(kinds.iter().map(|&kind| self.window(kind, &scope, &order)));
        }
        let items: Vec<Tree> = kinds.iter().map(|&kind| self.value(kind, &item_scope, depth.min(2))).collect();
        let condition = self.filter(&scope, depth);

        Tree::form(
            Sort::Query,
            "SELECT {}{} FROM {}{}{}",
            [Tree::list("", 0, distinct), Tree::list(", ", 1, items), source.tree, condition, Tree::list("", 0, order)],
        )
    }

    /// Generates an ORDER BY clause, sometimes with LIMIT and OFFSET. The column list `order` must leave no ties.
    fn order_by_clause(&mut self, order: String) -> Tree {
        let mut clauses = Vec::new();
        if self.once_in(3) {
            let rows = self.number_of(&["1", "2", "3"]);
            clauses.push(Tree::form(Sort::Part, " LIMIT {}", [rows]));
        }
        if self.once_in(6) {
            let rows = self.number_of(&["0", "1", "2"]);
            clauses.push(Tree::form(Sort::Part, " OFFSET {}", [rows]));
        }
        let pages = Tree::list("", 0, clauses);

        let descending = self.pick(&["", " DESC"]);
        Tree::form(Sort::Order, &format!(" ORDER BY {order}{descending}{{}}"), [pages])
    }

    /// Generates an aggregate query that groups by up to two columns.
    fn grouped_query(&mut self, kinds: &[Kind], outer: &Scope, depth: usize) -> Tree {
        let source = self.build_from_clause(outer, 2, depth);
        let scope = source.scope(outer);
        let own_scope = source.scope(&Scope::new());

        let count = self.below(3);
        let comparable: Scope = own_scope.iter().filter(|name| name.kind.has_order()).cloned().collect();
        let keys: Vec<Name> = (0..count).filter(|_| !comparable.is_empty()).map(|_| self.pick(&comparable)).collect();

        let mut names = keys.clone();
        for _ in 0..4 {
            names.push(self.aggregate(&own_scope, depth));
        }
        names.extend(kinds.iter().filter_map(|&kind| self.min_or_max_call(kind, &own_scope)));

        let items: Vec<Tree> = kinds.iter().map(|&kind| self.value(kind, &names, depth.min(1))).collect();
        let condition = self.filter(&scope, depth);

        let mut group = None;
        if !keys.is_empty() {
            let keys = Tree::list(", ", 1, keys.into_iter().map(|key| key.tree));
            let template = self.pick(&[
                " GROUP BY {}",
                " GROUP BY {}",
                " GROUP BY {}",
                " GROUP BY ROLLUP ({})",
                " GROUP BY CUBE ({})",
            ]);
            group = Some(Tree::form(Sort::Part, template, [keys]));
        }

        let mut having = None;
        if self.once_in(3) {
            let condition = self.condition(&names, depth.min(1));
            having = Some(Tree::form(Sort::Part, " HAVING {}", [condition]));
        }

        Tree::form(
            Sort::Query,
            "SELECT {} FROM {}{}{}{}",
            [Tree::list(", ", 1, items), source.tree, condition, Tree::list("", 0, group), Tree::list("", 0, having)],
        )
    }

    fn aggregate(&mut self, scope: &Scope, depth: usize) -> Name {
        let (template, takes, gives) = self.pick(&AGGREGATES);
        let takes = takes.unwrap_or_else(|| self.kind(scope));
        let argument = self.value(takes, scope, depth.min(1));
        let mut tree = Tree::form(Sort::Value, template, [argument]);
        if self.once_in(6) {
            let condition = self.condition(scope, 0);
            tree = Tree::form(Sort::Value, "{} FILTER (WHERE {})", [tree, condition]);
        }
        Name { tree, kind: gives.unwrap_or(takes), aggregate: true }
    }

    /// Generates a call of `min` or `max` over the type `kind`. Returns `None` if the type lacks these aggregates.
    fn min_or_max_call(&mut self, kind: Kind, scope: &Scope) -> Option<Name> {
        if !kind.has_extremes() {
            return None;
        }
        let argument = self.value(kind, scope, 0);
        let template = self.pick(&["min({})", "max({})"]);
        Some(Name { tree: Tree::form(Sort::Value, template, [argument]), kind, aggregate: true })
    }

    fn with_query(&mut self, kinds: &[Kind], outer: &Scope, depth: usize) -> Tree {
        self.relations += 1;
        let name = format!("w{}", self.relations);
        if kinds == [Kind::Int4] && self.once_in(3) {
            let first = self.number_of(&["0", "1", "2"]);
            let last = self.number_of(&["1", "3", "5"]);
            let template = format!(
                "WITH RECURSIVE {name}(c1) AS (SELECT {{}} UNION ALL SELECT c1 + 1 FROM {name} WHERE c1 < {{}}) SELECT c1 FROM {name}"
            );
            return Tree::form(Sort::Query, &template, [first, last]);
        }

        let inner = self.query(kinds, outer, depth - 1);
        let columns: Vec<String> = (1..=kinds.len()).map(|at| format!("c{at}")).collect();
        let columns = columns.join(", ");
        let scope: Scope = (1..=kinds.len())
            .map(|at| Name { tree: Tree::text(Sort::Value, format!("c{at}")), kind: kinds[at - 1], aggregate: false })
            .collect();

        let condition = self.filter(&scope, 1);
        let template = format!("WITH {name}({columns}) AS ({{}}) SELECT {columns} FROM {name}{{}}");
        Tree::form(Sort::Query, &template, [inner, condition])
    }

    fn relation(&mut self, outer: &Scope, depth: usize) -> (Tree, Relation) {
        self.relations += 1;
        if depth > 1 && self.once_in(6) {
            let kinds = [self.kind(outer), self.kind(outer)];
            let inner = self.query(&kinds, &Scope::new(), depth - 1);
            let alias = format!("q{}", self.relations);
            let tree = Tree::form(Sort::Source, &format!("({{}}) AS {alias}(c1, c2)"), [inner]);
            let columns = vec![("c1".to_owned(), kinds[0]), ("c2".to_owned(), kinds[1])];
            return (tree, Relation { alias, columns, has_unique_id: false });
        }

        let at = self.below(self.schema.tables.len());
        let table = &self.schema.tables[at];
        // The first relation has no alias, as in most real statements.
        let (alias, text) = match self.relations {
            1 => (table.name.to_owned(), table.name.to_owned()),
            number => (format!("{}{number}", table.name), format!("{} {}{number}", table.name, table.name)),
        };
        let columns = table.columns.iter().map(|column| (column.name.to_owned(), column.kind)).collect();
        (Tree::text(Sort::Source, text), Relation { alias, columns, has_unique_id: true })
    }

    fn build_from_clause(&mut self, outer: &Scope, most: usize, depth: usize) -> FromClause {
        let (tree, relation) = self.relation(outer, depth);
        let bare = relation.columns.iter().map(|(name, kind)| (name.clone(), (1, *kind))).collect();
        let mut source = FromClause { tree, relations: vec![relation], unqualified_columns: bare };
        for _ in 1..most {
            source = self.join(source, outer, depth);
        }
        source
    }

    /// Joins a LATERAL subquery that can refer to the relations on its left.
    fn join_lateral(&mut self, mut left: FromClause, depth: usize) -> FromClause {
        self.relations += 1;
        let scope = left.scope(&Scope::new());
        let kind = self.kind(&scope);
        let inner = self.query(&[kind], &scope, depth - 1);
        let alias = format!("l{}", self.relations);
        let join =
            self.pick(&["JOIN LATERAL ({}) AS {alias}(c3) ON true", "LEFT JOIN LATERAL ({}) AS {alias}(c3) ON true"]);
        let template = format!("{{}} {}", join.replace("{alias}", &alias));
        left.tree = Tree::form(Sort::Source, &template, [left.tree, inner]);
        left.relations.push(Relation { alias, columns: vec![("c3".to_owned(), kind)], has_unique_id: false });
        left.unqualified_columns.entry("c3".to_owned()).or_insert((0, kind)).0 += 1;
        left
    }

    fn join(&mut self, mut left: FromClause, outer: &Scope, depth: usize) -> FromClause {
        if depth > 1 && self.once_in(10) {
            return self.join_lateral(left, depth);
        }

        let (right, relation) = self.relation(outer, depth);
        let shared: Vec<String> = relation
            .columns
            .iter()
            .filter(|(name, kind)| {
                kind.has_order() && left.unqualified_columns.get(name).is_some_and(|&(count, _)| count == 1)
            })
            .map(|(name, _)| name.clone())
            .collect();

        let join = self.pick(&JOINS);
        let way = self.below(8);
        // NATURAL joins on all common columns, so each of them must be comparable and occur only once on the left.
        let unclear = relation.columns.iter().any(|(name, kind)| {
            left.unqualified_columns.get(name).is_some_and(|&(count, _)| count > 1 || !kind.has_order())
        });
        let merged = match way {
            0 if !unclear => shared,
            1..4 if !shared.is_empty() => {
                let first = self.below(shared.len());
                let more = self.once_in(3);
                shared.into_iter().enumerate().filter(|(at, _)| *at == first || more).map(|(_, name)| name).collect()
            }
            _ => Vec::new(),
        };

        for (name, kind) in &relation.columns {
            let count = left.unqualified_columns.entry(name.clone()).or_insert((0, *kind));
            count.0 += usize::from(!merged.contains(name));
        }
        left.relations.push(relation);

        left.tree = match way {
            0 if !unclear => Tree::form(Sort::Source, &format!("{{}} NATURAL {join} {{}}"), [left.tree, right]),
            _ if !merged.is_empty() => {
                let columns = Tree::list(", ", 1, merged.into_iter().map(|name| Tree::text(Sort::Part, name)));
                Tree::form(Sort::Source, &format!("{{}} {join} {{}} USING ({{}})"), [left.tree, right, columns])
            }
            4 => Tree::form(Sort::Source, "{} CROSS JOIN {}", [left.tree, right]),
            _ => {
                let scope = left.scope(&Scope::new());
                let condition = match join {
                    "FULL JOIN" => self.join_equality(&left),
                    _ => self.condition(&scope, depth.min(1)),
                };
                Tree::form(Sort::Source, &format!("{{}} {join} {{}} ON {{}}"), [left.tree, right, condition])
            }
        };
        left
    }

    /// Generates an equality between a column of the last relation and a column of an earlier one.
    fn join_equality(&mut self, source: &FromClause) -> Tree {
        let (last, before) = source.relations.split_last().expect("a join has two sides");
        let (name, kind) = self.pick(&last.columns);
        if !kind.has_order() {
            return Tree::text(Sort::Value, "true");
        }

        let partners: Vec<String> = before
            .iter()
            .flat_map(|relation| relation.columns.iter().map(move |column| (relation, column)))
            .filter(|(_, column)| column.1 == kind)
            .map(|(relation, column)| format!("{}.{}", relation.alias, column.0))
            .collect();
        if partners.is_empty() {
            Tree::text(Sort::Value, "true")
        } else {
            Tree::text(Sort::Value, format!("{}.{name} = {}", last.alias, self.pick(&partners)))
        }
    }
}

impl FromClause {
    /// Returns the columns that an expression over this FROM clause can refer to: its own, and those of outer queries.
    fn scope(&self, outer: &Scope) -> Scope {
        let name = |text: String, kind| Name { tree: Tree::text(Sort::Value, text), kind, aggregate: false };
        let mut scope = Scope::new();
        for relation in &self.relations {
            for (column, kind) in &relation.columns {
                scope.push(name(format!("{}.{column}", relation.alias), *kind));
            }
        }
        for (column, &(_, kind)) in self.unqualified_columns.iter().filter(|(_, (count, _))| *count == 1) {
            scope.push(name(column.clone(), kind));
        }
        // From the outer query, take only qualified columns. An unqualified name could resolve to a column of the
        // subquery, and an outer aggregate call would aggregate the subquery's rows.
        let outside = |name: &&Name| !name.aggregate && name.tree.sql(0).contains('.');
        scope.extend(outer.iter().filter(outside).cloned());
        scope
    }

    /// Returns a column list that orders the rows uniquely, if every relation has a key.
    fn unique_order(&self) -> Option<String> {
        let keyed = self.relations.iter().all(|relation| relation.has_unique_id);
        let columns: Vec<String> = self.relations.iter().map(|relation| format!("{}.id", relation.alias)).collect();
        keyed.then(|| columns.join(", "))
    }
}

//! Generates calls of every PostgreSQL function, operator, aggregate and set-returning function over a few rows.
//!
//! ```text
//!   SELECT n, date_trunc('day', x1) FROM (VALUES (1, '2020-02-29'::timestamp), (2, NULL)) AS v(n, x1) ORDER BY n
//! ```
//!
//! Each statement contains only one call, because with two failing calls it is unspecified which fails first.

use super::{
    expression::{Name, Scope, StatementGenerator},
    grammar::{self, Hole, Rule},
    kind::{KINDS, Kind},
    tree::{Literal, LiteralStyle, Sort, Tree},
};

const MAX_ROWS: usize = 4;
const FRAMES: [&str; 8] = [
    "",
    "",
    " ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
    " ROWS UNBOUNDED PRECEDING",
    " RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
    " GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW",
    " ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING EXCLUDE CURRENT ROW",
    " GROUPS BETWEEN CURRENT ROW AND 1 FOLLOWING EXCLUDE TIES",
];

impl StatementGenerator<'_> {
    /// Generates a statement that calls one scalar, aggregate, window or set-returning function.
    pub fn call(&mut self) -> Tree {
        match self.below(10) {
            0..7 => self.scalar_call(),
            7 => self.aggregate_call(),
            8 => self.window_call(),
            _ => self.set_returning_call(),
        }
    }

    /// Generates a window function call, with the result type `kind` if possible. `order` is an ORDER BY list without
    /// ties.
    pub fn window(&mut self, kind: Kind, scope: &Scope, order: &str) -> Name {
        let rules = if self.once_in(3) { grammar::aggregates() } else { grammar::windows() };
        let fitting: Vec<&Rule> = rules.iter().filter(|rule| rule.gives.is_none_or(|gives| gives == kind)).collect();
        let rule = if fitting.is_empty() { &grammar::windows()[0] } else { self.pick(&fitting) };
        let call = self.apply(rule, kind, scope, 0);
        Name { tree: self.add_over_clause(call, scope, order), kind: rule.gives.unwrap_or(kind), aggregate: true }
    }

    fn add_over_clause(&mut self, call: Tree, scope: &Scope, order: &str) -> Tree {
        let mut partition = None;
        if self.once_in(2) {
            let keys: Scope = scope.iter().filter(|name| name.kind.has_order()).cloned().collect();
            partition = Some(Tree::form(Sort::Part, "PARTITION BY {} ", [self.pick(&keys).tree]));
        }

        let descending = self.pick(&["", "", " DESC"]);
        let frame = self.pick(&FRAMES);
        let template = format!("{{}} OVER ({{}}ORDER BY {order}{descending}{frame})");
        Tree::form(Sort::Value, &template, [call, Tree::list("", 0, partition)])
    }

    fn scalar_call(&mut self) -> Tree {
        let rule = &grammar::functions()[self.below(grammar::functions().len())];
        let kind = rule.gives.unwrap_or_else(|| self.pick(&KINDS));
        if self.once_in(5) {
            return Tree::form(Sort::Query, "SELECT {}", [self.apply(rule, kind, &Scope::new(), 0)]);
        }
        let (rows, scope) = self.argument_rows(rule, kind);
        let call = self.apply(rule, kind, &scope, 0);
        Tree::form(Sort::Query, "SELECT n, {} FROM {} ORDER BY n", [call, rows])
    }

    fn aggregate_call(&mut self) -> Tree {
        let rule = &grammar::aggregates()[self.below(grammar::aggregates().len())];
        let kind = rule.gives.unwrap_or_else(|| self.pick(&KINDS));
        let (rows, scope) = self.argument_rows(rule, kind);
        let call = self.apply(rule, kind, &scope, 0);

        // Some aggregates depend on the order of their input.
        let (name, arguments) = rule.template.split_once('(').expect("a call");
        let call = match self.below(4) {
            0 => Tree::form(Sort::Value, "{} FILTER (WHERE n <> 2)", [call]),
            1 if rule.holes.len() == 1 && arguments == "{})" => {
                let argument = self.value(argument_kind(rule, kind), &scope, 0);
                Tree::form(Sort::Value, &format!("{name}(DISTINCT {{}})"), [argument])
            }
            _ => call,
        };

        let group = self.pick(&["", "", " GROUP BY n % 2"]);
        Tree::form(Sort::Query, &format!("SELECT {{}} FROM {{}}{group}"), [call, rows])
    }

    fn window_call(&mut self) -> Tree {
        let rules = if self.once_in(2) { grammar::aggregates() } else { grammar::windows() };
        let rule = &rules[self.below(rules.len())];
        let kind = rule.gives.unwrap_or_else(|| self.pick(&KINDS));
        let (rows, scope) = self.argument_rows(rule, kind);
        let call = self.apply(rule, kind, &scope, 0);
        let call = self.add_over_clause(call, &scope, "n");
        Tree::form(Sort::Query, "SELECT n, {} FROM {} ORDER BY n", [call, rows])
    }

    fn set_returning_call(&mut self) -> Tree {
        let rule = &grammar::sets()[self.below(grammar::sets().len())];
        let (rows, scope) = self.argument_rows(rule, Kind::Text);
        let call = self.apply(rule, Kind::Text, &scope, 0);
        let template = self.pick(&[
            "SELECT n, s FROM {}, {} WITH ORDINALITY AS s ORDER BY n, s.ordinality",
            "SELECT n, s.* FROM {} LEFT JOIN LATERAL {} WITH ORDINALITY AS s ON true ORDER BY n, s.ordinality",
        ]);
        if self.once_in(3) {
            Tree::form(Sort::Query, "SELECT n, {} FROM {}", [call, rows])
        } else {
            Tree::form(Sort::Query, template, [rows, call])
        }
    }

    /// Generates a VALUES list with a row number `n` and one column for each argument type of `rule`.
    fn argument_rows(&mut self, rule: &Rule, kind: Kind) -> (Tree, Scope) {
        let mut kinds: Vec<Kind> = rule.holes.iter().filter_map(|hole| hole_kind(*hole, kind)).collect();
        if rule.holes.iter().any(|hole| matches!(hole, Hole::Any | Hole::Other)) && rule.gives.is_some() {
            kinds.push(self.pick(&KINDS));
        }

        let count = 1 + self.below(MAX_ROWS);
        let rows: Vec<Tree> = (1..=count)
            .map(|number| {
                let template = format!("({number}{})", ", {}".repeat(kinds.len()));
                let values: Vec<Tree> = kinds.iter().map(|&kind| self.typed_literal(kind)).collect();
                Tree::form(Sort::Part, &template, values)
            })
            .collect();

        let names: Vec<String> = (1..=kinds.len()).map(|at| format!("x{at}")).collect();
        let columns: String = names.iter().map(|name| format!(", {name}")).collect();
        let tree = Tree::form(Sort::Source, &format!("(VALUES {{}}) AS v(n{columns})"), [Tree::list(", ", 1, rows)]);

        let name = |text: &str, kind| Name { tree: Tree::text(Sort::Value, text), kind, aggregate: false };
        let scope = names.iter().zip(&kinds).map(|(text, &kind)| name(text, kind));
        (tree, scope.chain([name("n", Kind::Int4)]).collect())
    }

    /// Generates a literal with a cast, or a typed NULL.
    fn typed_literal(&mut self, kind: Kind) -> Tree {
        if self.once_in(8) {
            return Tree::text(Sort::Value, format!("NULL::{kind}"));
        }
        let values = [self.pick(kind.values()), self.pick(kind.values())].map(|value| Some(value.to_owned()));
        Tree::literal(Literal { kind, look: LiteralStyle::Cast, values })
    }
}

fn hole_kind(hole: Hole, any: Kind) -> Option<Kind> {
    match hole {
        Hole::Kind(kind) => Some(kind),
        Hole::Any => Some(any),
        _ => None,
    }
}

fn argument_kind(rule: &Rule, any: Kind) -> Kind {
    rule.holes.first().and_then(|hole| hole_kind(*hole, any)).unwrap_or(any)
}

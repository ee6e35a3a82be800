//! Generates random conditions and expressions from the rules in `expressions.txt`.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{
    grammar::{self, Hole, Rule},
    kind::{KINDS, Kind, NUMBERS},
    schema::Schema,
    tree::{Literal, LiteralStyle, Sort, Tree},
};

/// A column or aggregate that an expression can refer to.
#[derive(Clone, Debug)]
pub struct Name {
    /// The SQL text of the reference: a column such as `t.a` or `a`, or an aggregate call.
    pub tree: Tree,
    /// The SQL type of the column or aggregate.
    pub kind: Kind,
    /// Whether this is an aggregate call. It must not be used inside a subquery, where it would aggregate the
    /// subquery's rows instead of the outer query's.
    pub aggregate: bool,
}

/// The names that are visible at one place in a statement, including those of outer queries.
pub type Scope = Vec<Name>;

/// Generates random SQL statements over the tables of a schema.
pub struct StatementGenerator<'a> {
    /// The source of all random choices.
    pub rng: ChaCha8Rng,
    /// The tables that the generated statements use.
    pub schema: &'a Schema,
    /// The number of relation aliases assigned so far. Aliases are unique in a statement, so that shrinking can move
    /// its parts without name clashes.
    pub relations: usize,
}

const PATTERNS: [&str; 10] = ["%", "_", "a%", "%b", "_b", "a_", "", "a", "__", "%a%"];
const REGEXES: [&str; 8] = ["a", "^a", "b$", "^a.?$", "[ab]+", "^$", "^..$", "a|b"];
const OPERATORS: [&str; 8] = ["=", "=", "=", "<>", "<", "<=", ">", ">="];
/// The maximum number of items in an IN list.
const MAX_LIST: usize = 4;

/// The random choices made once for each use of a grammar rule, so that its placeholders agree: the types for `{any}`
/// and `{other}`, and the column for `{column}`.
struct RuleBindings {
    any_kind: Kind,
    other_kind: Kind,
    column: Tree,
}

impl StatementGenerator<'_> {
    /// Returns a random number below `end`.
    pub fn below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end)
    }

    /// Returns `true` with probability 1 / `whole`.
    pub fn once_in(&mut self, whole: usize) -> bool {
        self.below(whole) == 0
    }

    /// Returns a random element of `from`.
    pub fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        let at = self.below(from.len());
        from[at].clone()
    }

    /// Picks a type, usually that of a name in scope.
    pub fn kind(&mut self, scope: &Scope) -> Kind {
        if scope.is_empty() || self.once_in(8) {
            self.pick(&KINDS)
        } else {
            let at = self.below(scope.len());
            scope[at].kind
        }
    }

    /// Generates a condition, nested at most `depth` levels deep.
    pub fn condition(&mut self, scope: &Scope, depth: usize) -> Tree {
        self.value(Kind::Bool, scope, depth)
    }

    /// Generates an expression of type `kind`.
    pub fn value(&mut self, kind: Kind, scope: &Scope, depth: usize) -> Tree {
        let leaf = match kind {
            Kind::Bool => depth == 0 && self.once_in(3),
            _ => depth == 0 || self.below(5) < 3,
        };
        if leaf {
            return self.leaf(kind, scope);
        }
        if depth == 0 {
            let any = self.kind(scope);
            let operator = self.pick(&OPERATORS);
            let sides = [self.leaf(any, scope), self.leaf(any, scope)];
            return Tree::form(Sort::Value, &format!("{{}} {operator} {{}}"), sides);
        }
        let rule = self.pick_rule(kind);
        self.apply(rule, kind, scope, depth - 1)
    }

    fn pick_rule(&mut self, kind: Kind) -> &'static Rule {
        let fits = |rule: &&Rule| rule.gives.is_none_or(|gives| gives == kind);
        let total: u32 = grammar::expressions().iter().filter(fits).map(|rule| rule.weight).sum();
        let mut left = self.rng.random_range(0..total);
        let mut chosen = grammar::expressions().iter().filter(fits);
        loop {
            let rule = chosen.next().expect("weights add up");
            if left < rule.weight {
                return rule;
            }
            left -= rule.weight;
        }
    }

    /// Picks a random type that has `=` and `<`, because a grammar rule may compare values of that type.
    fn ordered_kind(&mut self, scope: &Scope) -> Kind {
        let kind = self.kind(scope);
        if kind.has_order() { kind } else { Kind::Text }
    }

    /// Generates an expression from a grammar rule by filling its placeholders.
    pub fn apply(&mut self, rule: &Rule, kind: Kind, scope: &Scope, depth: usize) -> Tree {
        let any = match rule.gives {
            None => kind,
            Some(_) => self.ordered_kind(scope),
        };
        let other = self.ordered_kind(scope);
        let column = self.column(any, scope).unwrap_or_else(|| self.literal(any));
        let shared = RuleBindings { any_kind: any, other_kind: other, column };
        let holes: Vec<Tree> = rule.holes.iter().map(|&hole| self.fill_hole(hole, &shared, scope, depth)).collect();
        Tree::form(Sort::Value, &rule.template, holes)
    }

    fn fill_hole(&mut self, hole: Hole, shared: &RuleBindings, scope: &Scope, depth: usize) -> Tree {
        match hole {
            Hole::Kind(kind) => self.value(kind, scope, depth),
            Hole::Any => self.operand(shared.any_kind, scope, depth),
            Hole::Other => self.operand(shared.other_kind, scope, depth),
            Hole::Number => {
                let kind = self.pick(&NUMBERS);
                self.value(kind, scope, depth)
            }
            Hole::Column => shared.column.clone(),
            Hole::Literal => self.literal(shared.any_kind),
            Hole::List => {
                let count = 1 + self.below(MAX_LIST);
                let items: Vec<Tree> = (0..count).map(|_| self.list_item(shared.any_kind, scope, depth)).collect();
                Tree::list(", ", 1, items)
            }
            Hole::Operator => {
                let operator = self.pick(&OPERATORS);
                Tree::text(Sort::Part, operator)
            }
            Hole::Pattern => self.text_literal_from(&PATTERNS),
            Hole::Regex => self.text_literal_from(&REGEXES),
            Hole::Small => self.number_of(&["1", "2", "3"]),
            Hole::Query => self.query(&[shared.any_kind], scope, depth),
            Hole::Pair => self.query(&[shared.any_kind, shared.other_kind], scope, depth),
            Hole::Scalar => self.scalar_query(shared.any_kind, scope, depth),
            Hole::Rows => {
                let kind = self.kind(scope);
                self.query(&[kind], scope, depth)
            }
        }
    }

    /// Generates an operand. A compound condition gets parentheses, because `a = b = c` is a syntax error.
    fn operand(&mut self, kind: Kind, scope: &Scope, depth: usize) -> Tree {
        let value = self.value(kind, scope, depth);
        if kind == Kind::Bool && value.size() > 1 { Tree::form(Sort::Value, "({})", [value]) } else { value }
    }

    /// Generates a list item: usually a literal, sometimes NULL or an expression.
    fn list_item(&mut self, kind: Kind, scope: &Scope, depth: usize) -> Tree {
        match self.below(10) {
            0 => Tree::text(Sort::Value, "NULL"),
            1 => self.value(kind, scope, depth),
            _ => self.literal(kind),
        }
    }

    fn leaf(&mut self, kind: Kind, scope: &Scope) -> Tree {
        let column = match self.below(10) {
            0..7 => self.column(kind, scope),
            _ => None,
        };
        column.unwrap_or_else(|| self.literal(kind))
    }

    fn column(&mut self, kind: Kind, scope: &Scope) -> Option<Tree> {
        let fitting: Vec<usize> = (0..scope.len()).filter(|&at| scope[at].kind == kind).collect();
        if fitting.is_empty() {
            return None;
        }
        Some(scope[self.pick(&fitting)].tree.clone())
    }

    /// Generates a literal of type `kind`, written plain, quoted or with a cast.
    pub fn literal(&mut self, kind: Kind) -> Tree {
        let plain = !kind.plain().is_empty() && !self.once_in(8);
        // An unquoted number gets its type from its spelling, not from `kind`: integer without a decimal point, else
        // numeric.
        let (style, pool) = if plain {
            (LiteralStyle::Plain, kind.plain())
        } else if self.once_in(3) {
            (LiteralStyle::Quoted, kind.values())
        } else {
            (LiteralStyle::Cast, kind.values())
        };

        let values = [self.pick(pool), self.pick(pool)];
        let kind = match (style, kind) {
            (LiteralStyle::Plain, Kind::Int2 | Kind::Int8) => Kind::Int4,
            (LiteralStyle::Plain, Kind::Float4 | Kind::Float8) => Kind::Numeric,
            _ => kind,
        };

        let mut literal = Literal { kind, look: style, values: values.map(|value| Some(value.to_owned())) };
        if self.once_in(30) {
            literal.values[1] = None;
        }
        Tree::literal(literal)
    }

    fn text_literal_from(&mut self, pool: &[&str]) -> Tree {
        let values = [self.pick(pool), self.pick(pool)].map(|value| Some(value.to_owned()));
        Tree::literal(Literal { kind: Kind::Text, look: LiteralStyle::Quoted, values })
    }

    /// Generates an integer literal from `pool`.
    pub fn number_of(&mut self, pool: &[&str]) -> Tree {
        let values = [self.pick(pool), self.pick(pool)].map(|value| Some(value.to_owned()));
        Tree::literal(Literal { kind: Kind::Int4, look: LiteralStyle::Plain, values })
    }
}

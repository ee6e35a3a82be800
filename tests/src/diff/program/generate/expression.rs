//! Generates random values and conditions. The argument `row` is the prefix for column names: `x.`, `NEW.` or empty.

use super::{Effect, Feature, Generator, Tree};

impl Generator {
    /// Returns the names of the columns that generated statements may write. Some exist only in programs that test time
    /// zones, JSON or domains.
    pub(super) fn writable_columns(&self) -> Vec<&'static str> {
        let optional = [(Feature::TimeZones, "at"), (Feature::Json, "doc"), (Feature::Domains, "pair")];
        let optional = optional.into_iter().filter(|(feature, _)| self.has_feature(*feature)).map(|(_, name)| name);
        ["id", "ref", "u", "n", "s"].into_iter().chain(optional).collect()
    }

    /// Generates a value of the column `id` that is likely to exist, or the parameter `$1`.
    pub(super) fn likely_key(&self) -> Tree {
        choose!(self;
            12 if self.has_parameter.get() => "$1".into(),
            14 if self.is_contended => 1.into(),
            5 => self.random_between(1, 2).into(),
            3 => self.random_between(1, 5).into(),
            1 => self.serial.get().into(),
        )
    }

    /// Generates a value for `column`, in text form. With `valid`, the value satisfies all generated constraints.
    pub(super) fn datum(&self, column: &str, valid: bool) -> String {
        match (column, valid) {
            ("id" | "u", true) => self.next_serial().to_string(),
            ("id" | "u", false) => self.random_between(1, 4).to_string(),
            ("ref", true) => self.random_between(1, 3).to_string(),
            ("n", true) => self.random_between(0, 4).to_string(),
            ("s", true) if self.chance(6) => self.pick(&["o'c", "o''c", "o\\'c"]).to_owned(),
            ("s", true) => self.pick(&["a", "b", "A", "c"]).to_owned(),
            ("s", false) => "bad".to_owned(),
            ("at", true) => format!("2024-01-0{} {}:00", self.random_between(1, 2), self.pick(&["03", "12", "21"])),
            ("at", false) => "2023-12-31 21:00".to_owned(),
            ("doc", _) => self.pick(&["[]", "[1, 2]", "[\"a\"]", "[2, \"b\", {\"k\": 1}]"]).to_owned(),
            ("pair", _) => format!("({},1.255)", self.datum("n", valid)),
            _ => self.pick(&["-1", "99"]).to_owned(),
        }
    }

    pub(super) fn literal(&self, column: &str, valid: bool) -> String {
        let datum = self.datum(column, valid);
        if ["id", "ref", "u", "n"].contains(&column) { datum } else { format!("'{}'", datum.replace('\'', "''")) }
    }

    /// An immutable expression without columns, as in a default or VALUES.
    pub(super) fn constant(&self, column: &str) -> Tree {
        let is_valid = self.chance(94);
        // PostgreSQL checks the domains in a composite literal at parse time, FlareDB at run time. A cast defers the
        // check to run time in both.
        let literal = self.literal(column, is_valid) + if column == "pair" && !is_valid { "::text::pair" } else { "" };
        let has_functions = self.has_feature(Feature::PureFunctions);
        choose!(self;
            12 => literal.into(),
            1 if column != "id" => "NULL".into(),
            1 if column == "n" && self.chance(20) => sql!("- -{}", self.random_between(0, 4)).or("1"),
            5 if column == "n" && has_functions => sql!("weight({})", literal).or("1"),
            5 if column == "s" && has_functions => sql!("{}({}::varchar)", self.pick(&["norm", "upper"]), literal).or("'a'"),
            4 if column == "pair" => sql!("ROW({}, 2.345)::pair", self.constant("n")),
        )
    }

    /// An immutable integer expression over a row.
    pub(super) fn integer_expression(&self, row: &str) -> Tree {
        let column = format!("{row}{}", self.pick(&["n", "n", "n", "id", "ref", "u"]));
        choose!(self;
            6 => column.into(),
            3 => sql!("{} {} {}", column, self.pick(&["+", "+", "%"]), self.random_between(1, 3)),
            1 => sql!("coalesce({}, 0)", column),
            1 => sql!("length({}s)", row),
            1 => sql!("CASE WHEN {} THEN {} ELSE 2 END", self.predicate(row), column).or("2"),
            5 if self.has_feature(Feature::PureFunctions) => sql!("weight({})", column).or("1"),
            1 if self.has_feature(Feature::Domains) => sql!("({}pair).a", row).or("1"),
            1 if self.has_feature(Feature::Json) => sql!("jsonb_array_length({}doc)", row).or("1"),
        )
    }

    /// An immutable text expression over a row.
    pub(super) fn text_expression(&self, row: &str) -> Tree {
        choose!(self;
            2 => sql!("{}s", row),
            2 => sql!("upper({}s::varchar)", row),
            2 => sql!("{}s || {}", row, self.literal("s", true)),
            4 if self.has_feature(Feature::PureFunctions) => sql!("norm({}s::varchar)", row).or("'a'"),
        )
    }

    /// An immutable condition on a row.
    pub(super) fn predicate(&self, row: &str) -> Tree {
        let operator = self.pick(&["=", "<", "<=", ">", ">=", "<>"]);
        choose!(self;
            8 => sql!("{} {} {}", self.integer_expression(row), operator, self.random_between(1, 3)),
            2 => sql!("{} {} {}", self.text_expression(row), operator, self.literal("s", true)),
            1 => sql!("{}{} IS {}NULL", row, self.pick(&["ref", "u", "n"]), self.pick(&["", "NOT ", "NOT "])),
            1 => sql!("{}s <> '{}'", row, self.pick(&["for update", "skip locked", "nowait", "returning", "--"])),
            2 => sql!("({})", Tree::list(self.pick(&[" AND ", " OR "]), 1, [self.predicate(row), self.predicate(row)])),
            9 if self.has_feature(Feature::TimeZones) => sql!("{}at {} {}", row, operator, self.literal("at", true)),
            2 if self.has_feature(Feature::Json) => sql!("{}doc @> '[2]'", row),
        )
    }

    /// Generates a condition, which may contain a subquery. `row` is the prefix of its column names, such as `x.`.
    pub(super) fn condition(&self, row: &str) -> Tree {
        let column = self.pick(&["id", "ref", "n"]);
        let other = self.read_source(&self.pick_relation());
        let condition = choose!(self;
            9 => sql!("{}id = {}", row, self.likely_key()),
            3 => sql!("{}{} = {}", row, self.pick(&["u", "u", "ref", "n"]), self.likely_key()),
            2 => sql!("{}id IN ({}, {})", row, self.likely_key(), self.likely_key()),
            2 => sql!("{}{} BETWEEN {} AND 4", row, column, self.likely_key()),
            8 => self.predicate(row),
            2 => sql!("{}id IN (SELECT y.{} FROM {} y WHERE {})", row, column, other, self.predicate("y.").or("true")),
            2 if !row.is_empty() => sql!(
                "{}EXISTS (SELECT FROM {} y WHERE y.{} = {}{}{})",
                self.pick(&["", "NOT "]), other, column, row, self.pick(&[column, "id"]),
                self.maybe(50, || sql!(" AND y.id < {}id", row)),
            ),
        );
        condition.or("true")
    }

    /// Generates a call of a volatile function. Use it only where SQL defines how often the call is evaluated, because
    /// the two servers could otherwise differ legitimately.
    pub(super) fn volatile_call(&self, argument: Tree) -> Tree {
        let call = choose!(self;
            6 => sql!("note({})", argument),
            1 => sql!("next_number()").with(Effect::DrawsNumber),
            2 => sql!("peek()").with(Effect::Uses("peek".into())),
        );
        call.or("1")
    }

    /// A value for a column of an inserted row.
    pub(super) fn new_value(&self, column: &str) -> Tree {
        choose!(self;
            10 => self.constant(column),
            6 if column == "n" && self.has_feature(Feature::VolatileFunctions) => self.volatile_call(self.likely_key()),
            1 if column == "n" => sql!("(SELECT count(*)::int FROM {})", self.read_source(&self.pick_relation())).or("1"),
            3 if column == "s" && self.has_feature(Feature::Roles) => "current_user".into(),
        )
    }

    /// Generates the SET list of an UPDATE. The new values read the columns of `row`, which is the target or a joined
    /// row.
    pub(super) fn assignments(&self, row: &str) -> Tree {
        let mut columns = self.writable_columns();
        columns.retain(|column| self.chance(if *column == "n" { 60 } else { 16 }));
        if columns.is_empty() {
            columns.push("n");
        }
        let assignment = |column| sql!("{} = {}", column, self.updated_value(column, row));
        Tree::list(", ", 1, columns.into_iter().map(assignment))
    }

    fn updated_value(&self, column: &str, row: &str) -> Tree {
        choose!(self;
            4 => self.new_value(column),
            2 => sql!("{}{}", row, column),
            1 if column != "id" => "DEFAULT".into(),
            6 if column == "id" || column == "u" => sql!("x.{} + {}", column, self.pick(&[1, 10, 10, 20, 20, 30])),
            5 if column == "n" => sql!("x.n + {}", self.integer_expression(row).or("1")),
            3 if column == "n" => self.integer_expression(row),
            1 if column == "n" => self.scalar_subquery(row),
            5 if column == "n" && self.has_feature(Feature::VolatileFunctions) => self.volatile_call(self.integer_expression(row)),
            5 if column == "s" => self.text_expression(row),
            4 if column == "at" => sql!("date_trunc('day', {}at) + interval '1 day'", row),
            8 if column == "doc" => self.json_subquery(row),
        )
    }

    pub(super) fn scalar_subquery(&self, row: &str) -> Tree {
        let aggregate = self.pick(&["count", "max", "sum"]);
        let source = self.read_source(&self.pick_relation());
        sql!("(SELECT {}(y.n)::int FROM {} y WHERE y.{} = {}id)", aggregate, source, self.pick(&["id", "ref"]), row)
            .or("1")
    }

    pub(super) fn json_subquery(&self, row: &str) -> Tree {
        let element = self.pick(&["e", "e.value", "value", "e.value::text"]);
        let suffix = self.pick(&["", "_text"]);
        sql!("(SELECT jsonb_agg({}) FROM jsonb_array_elements{}({}doc) e)", element, suffix, row)
    }

    /// A subquery that turns columns of `row` into XML, and reads them back with XMLTABLE.
    pub(super) fn xml_subquery(&self, row: &str) -> Tree {
        let column = self.pick(&["e.k", "e.v", "e.o"]);
        let default = self.pick(&["", " DEFAULT '7'"]);
        sql!(
            "(SELECT max({}) FROM XMLTABLE('/r' PASSING (xmlelement(NAME r, xmlattributes({}n AS k), xmlforest({}s AS v))) \
             COLUMNS o FOR ORDINALITY, k int PATH '@k'{}, v text) e)",
            column,
            row,
            row,
            default,
        )
    }
}

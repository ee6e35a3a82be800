//! What a run has found, one entry for each kind.

use std::{collections::BTreeMap, fmt::Write};

use super::{answer::Class, kind::OWN_TYPES, pair::Judgement, schema::Schema};

/// Differences by class and the outline of their smallest statement.
#[derive(Default)]
pub struct Report {
    /// Statements that were compared.
    pub statements: u64,
    /// Those that PostgreSQL has refused.
    pub refused: u64,
    /// The cases that PostgreSQL answers like FlareDB only with another plan.
    pub open: Vec<Origin>,
    found: BTreeMap<(Class, String), Entry>,
}

struct Entry {
    count: u64,
    text: String,
}

/// Where a difference was found.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Of the round.
    pub seed: u64,
    /// Of the statement in it.
    pub position: u64,
}

impl Report {
    /// Whether a kind was found before; counts it then.
    pub fn knows(&mut self, class: &Class, outline: &str) -> bool {
        let entry = self.found.get_mut(&(class.clone(), outline.to_owned()));
        entry.map(|entry| entry.count += 1).is_some()
    }

    /// How many kinds there are of a class.
    pub fn kinds(&self, class: &Class) -> usize {
        self.found.keys().filter(|(known, _)| known == class).count()
    }

    /// Adds a kind; its text.
    pub fn add(&mut self, class: Class, outline: String, text: String) -> &str {
        let entry = self.found.entry((class, outline)).or_insert(Entry { count: 0, text });
        entry.count += 1;
        &entry.text
    }

    /// The texts of the failures.
    pub fn failures(&self) -> Vec<&str> {
        self.found.iter().filter(|((class, _), _)| class.is_failure()).map(|(_, entry)| entry.text.as_str()).collect()
    }

    /// The texts of those where FlareDB has answered with other rows, or changed others.
    pub fn wrong_rows(&self) -> Vec<&str> {
        self.found
            .iter()
            .filter(|((class, _), _)| *class == Class::Wrong)
            .map(|(_, entry)| entry.text.as_str())
            .collect()
    }

    /// Counts by class, then by kind.
    pub fn summary(&self) -> String {
        let mut text = format!("{} statements, {} refused by PostgreSQL\n", self.statements, self.refused);
        for Origin { seed, position } in &self.open {
            writeln!(text, "PostgreSQL agrees with another plan: --seed {seed} --position {position}")
                .expect("a String takes everything");
        }
        let mut classes: BTreeMap<&Class, (u64, u64)> = BTreeMap::new();
        for ((class, _), entry) in &self.found {
            let sums = classes.entry(class).or_default();
            *sums = (sums.0 + entry.count, sums.1 + 1);
        }
        for (class, (count, kinds)) in classes {
            let kinds = if kinds > 1 { format!(" ({kinds} kinds)") } else { String::new() };
            writeln!(text, "{count:6} {class}{kinds}").expect("a String takes everything");
        }
        text
    }
}

/// A difference as it is shown: all it takes to see it again by hand, and how to replay it.
pub fn show(class: &Class, schema: &Schema, judgement: &Judgement, origin: Origin) -> String {
    let (seed, position) = (origin.seed, origin.position);
    let script = format!("{}{judgement}", schema.script());
    let types: String = OWN_TYPES.lines().filter(|line| uses(&script, line)).map(|line| format!("{line}\n")).collect();
    format!("-- {class}\n{types}{script}-- ./dev diff --seed {seed} --position {position}\n")
}

/// Whether a script names the type that a line makes.
fn uses(script: &str, line: &str) -> bool {
    let name = line.split(' ').nth(2);
    script.split(|letter: char| !letter.is_ascii_alphanumeric()).any(|word| Some(word) == name)
}

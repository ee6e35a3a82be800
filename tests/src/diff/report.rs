//! The differences that a run has found, with one entry for each kind of difference.

use std::{collections::BTreeMap, fmt::Write};

use super::{answer::Class, kind::OWN_TYPES, pair::Judgement, schema::Schema};

/// The mismatches between the two servers that a run has found. Mismatches are grouped if they are of the same kind
/// (`Class`) and their shrunk statements look alike.
#[derive(Default)]
pub struct Report {
    /// The number of statements that were compared.
    pub statements: u64,
    /// The number of compared statements that failed on PostgreSQL.
    pub refused: u64,
    /// The test cases whose answer depends on the query plan: PostgreSQL agreed with FlareDB only when it was forced to
    /// use another plan.
    pub open: Vec<Origin>,
    findings: BTreeMap<(Class, String), Finding>,
}

struct Finding {
    count: u64,
    text: String,
}

/// Where a difference was found.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// The seed of the round (one random schema with its statements).
    pub seed: u64,
    /// The statement's number among those generated from the seed. `--position` selects it for a replay.
    pub position: u64,
}

impl Report {
    /// Returns whether this kind of difference was found before, and if so counts the new occurrence.
    pub fn knows(&mut self, class: &Class, outline: &str) -> bool {
        let entry = self.findings.get_mut(&(class.clone(), outline.to_owned()));
        entry.map(|entry| entry.count += 1).is_some()
    }

    /// Returns how many distinct mismatches of the kind `class` have been found. Those whose statements look alike
    /// count once.
    pub fn kinds(&self, class: &Class) -> usize {
        self.findings.keys().filter(|(candidate, _)| candidate == class).count()
    }

    /// Counts a mismatch between the servers. Mismatches with the same `class` and `outline` (the statement's general
    /// shape) share one report, which is the `text` of the first. Returns that report.
    pub fn add(&mut self, class: Class, outline: String, text: String) -> &str {
        let entry = self.findings.entry((class, outline)).or_insert(Finding { count: 0, text });
        entry.count += 1;
        &entry.text
    }

    /// Returns the reports of those differences that make the run fail.
    pub fn failures(&self) -> Vec<&str> {
        self.findings
            .iter()
            .filter(|((class, _), _)| class.is_failure())
            .map(|(_, entry)| entry.text.as_str())
            .collect()
    }

    /// Returns the reports of the mismatches in which the two servers returned or changed different rows.
    pub fn wrong_rows(&self) -> Vec<&str> {
        self.findings
            .iter()
            .filter(|((class, _), _)| *class == Class::Wrong)
            .map(|(_, entry)| entry.text.as_str())
            .collect()
    }

    /// Formats the summary of the run: for each class of difference, how often it occurred and in how many distinct
    /// forms.
    pub fn summary(&self) -> String {
        let mut text = format!("{} statements, {} refused by PostgreSQL\n", self.statements, self.refused);
        for Origin { seed, position } in &self.open {
            writeln!(text, "PostgreSQL agrees with another plan: --seed {seed} --position {position}")
                .expect("a String takes everything");
        }
        let mut classes: BTreeMap<&Class, (u64, u64)> = BTreeMap::new();
        for ((class, _), entry) in &self.findings {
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

/// Formats a difference: a script that reproduces it by hand, and the command that replays it.
pub fn show(class: &Class, schema: &Schema, judgement: &Judgement, origin: Origin) -> String {
    let seed = origin.seed;
    let position = origin.position;
    let script = format!("{}{judgement}", schema.script());
    let types: String =
        OWN_TYPES.lines().filter(|line| uses_type(&script, line)).map(|line| format!("{line}\n")).collect();
    format!("-- {class}\n{types}{script}-- ./dev compat diff --seed {seed} --position {position}\n")
}

/// Returns whether `script` uses the type that `line` creates.
fn uses_type(script: &str, line: &str) -> bool {
    let name = line.split(' ').nth(2);
    script.split(|letter: char| !letter.is_ascii_alphanumeric()).any(|word| Some(word) == name)
}

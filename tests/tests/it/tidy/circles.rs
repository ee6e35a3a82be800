//! Limits the circles in which the files of a crate import each other.
//!
//! A file imports another if a `use` or a path in its code names an item of that file. Re-exports are followed to the
//! file that defines the item.

use std::collections::{BTreeMap, BTreeSet};

use tests::source;

use super::none;

/// A few files that describe one thing may need each other. More cannot be read in any order.
const CIRCLE_MAX: usize = 5;
const CRATES: [&str; 2] = ["kv/src/", "sql/session/src/"];

/// The names from the crate's root to a module, or those of a path as it is written.
type Path = Vec<String>;

#[derive(Default)]
struct Module {
    /// What each name that a `use` declares stands for.
    uses: BTreeMap<String, Path>,
    paths: Vec<Path>,
}

impl Module {
    fn parse(code: &str) -> Module {
        let spaced = code.replace("::", " \u{2237} ");
        let spaced = String::from_iter(spaced.chars().map(|letter| match letter {
            _ if letter.is_alphanumeric() || letter == '_' => letter.to_string(),
            _ => format!(" {letter} "),
        }));

        let mut module = Module::default();
        let mut tokens = spaced.split_whitespace().peekable();
        while let Some(token) = tokens.next() {
            if token == "use" {
                module.parse_use(&mut tokens);
                continue;
            }

            // `pub(in crate::client)` grants access, and imports nothing.
            let is_visibility = token == "in" && tokens.next_if_eq(&"crate").is_some();
            let mut path = vec![token.to_owned()];
            while tokens.next_if_eq(&"\u{2237}").is_some() {
                path.extend(tokens.next().map(String::from));
            }
            if path.len() > 1 && !is_visibility {
                module.paths.push(path);
            }
        }
        module
    }

    /// Reads the tree of a `use`, up to its semicolon.
    fn parse_use<'a>(&mut self, tokens: &mut impl Iterator<Item = &'a str>) {
        let mut path = Path::new();
        let mut alias = None;
        // The length of the path at each open brace.
        let mut prefix_lengths = vec![0];
        while let Some(token) = tokens.next() {
            match token {
                "\u{2237}" => {}
                // `impl Trait + use<>` is no import.
                "<" => return,
                "as" => alias = tokens.next(),
                "{" => prefix_lengths.push(path.len()),
                "," | "}" | ";" => {
                    if path.len() > prefix_lengths[prefix_lengths.len() - 1] {
                        self.declare(&path, alias.take());
                    }
                    if token == "}" {
                        prefix_lengths.pop();
                    }
                    path.truncate(prefix_lengths[prefix_lengths.len() - 1]);
                    if token == ";" {
                        return;
                    }
                }
                name => path.push(name.to_owned()),
            }
        }
    }

    fn declare(&mut self, path: &[String], alias: Option<&str>) {
        let path = path.strip_suffix(&["self".to_owned()]).unwrap_or(path);
        let name = alias.map_or_else(|| path[path.len() - 1].clone(), String::from);
        self.uses.insert(name, path.to_vec());
        self.paths.push(path.to_vec());
    }
}

/// Returns the module that defines what `path` names in the module `from`. `None` for an item of another crate.
fn resolve(modules: &BTreeMap<Path, Module>, from: &Path, path: &[String]) -> Option<Path> {
    let mut at = from.clone();
    for (index, name) in path.iter().enumerate() {
        let child = [&at[..], std::slice::from_ref(name)].concat();
        match name.as_str() {
            "crate" => at.clear(),
            "super" => _ = at.pop(),
            "self" => {}
            _ if modules.contains_key(&child) => at = child,
            _ => {
                return match modules.get(&at)?.uses.get(name).filter(|target| target[0] != *name) {
                    Some(target) => resolve(modules, &at, &[target, &path[index + 1..]].concat()),
                    None => (index > 0).then_some(at),
                };
            }
        }
    }
    Some(at)
}

/// Returns the groups of modules in which each imports each other, directly or not.
fn circles(modules: &BTreeMap<Path, Module>) -> BTreeSet<BTreeSet<Path>> {
    let imports: BTreeMap<&Path, BTreeSet<Path>> =
        BTreeMap::from_iter(modules.iter().map(|(name, module)| {
            (name, module.paths.iter().filter_map(|path| resolve(modules, name, path)).collect())
        }));

    let reach = |from: &Path| {
        let mut reached = BTreeSet::new();
        let mut unvisited = vec![from];
        while let Some(module) = unvisited.pop() {
            unvisited.extend(imports.get(module).into_iter().flatten().filter(|next| reached.insert((*next).clone())));
        }
        reached
    };
    let reached = BTreeMap::from_iter(modules.keys().map(|name| (name, reach(name))));

    let leads_to = |from: &Path, to: &Path| reached.get(from).is_some_and(|modules| modules.contains(to));
    let circle_of = |name: &Path| reached[name].iter().filter(|other| leads_to(other, name)).cloned().collect();
    modules.keys().map(circle_of).filter(|circle: &BTreeSet<Path>| circle.len() > 1).collect()
}

/// Returns the module of a file, whose path starts below the crate's `src`.
fn module_name(path: &str) -> Path {
    let names = path.trim_end_matches(".rs").split('/');
    names.filter(|name| !["mod", "lib"].contains(name)).map(String::from).collect()
}

#[test]
fn files_import_each_other_in_small_circles_only() {
    let files = source::rust_files();
    let mut findings = Vec::new();
    for folder in CRATES {
        let parse = |file: &source::SourceFile| {
            Some((module_name(file.path.strip_prefix(folder)?), Module::parse(&file.code())))
        };
        let modules = BTreeMap::from_iter(files.iter().filter_map(parse));
        assert!(modules.len() > 100, "{folder} has moved");

        for circle in circles(&modules).into_iter().filter(|circle| circle.len() > CIRCLE_MAX) {
            let names = Vec::from_iter(circle.iter().map(|name| name.join("::")));
            findings.push(format!("{folder}: {}", names.join(", ")));
        }
    }
    none("circles of more than five files", findings);
}

#[test]
fn a_circle_is_found_through_groups_re_exports_and_paths() {
    let files = [
        ("lib.rs", "pub use a::A; use std::fmt;"),
        ("a.rs", "use crate::{b::{self, inner::C as D}, fmt}; pub(in crate::leaf) struct A;"),
        ("b/mod.rs", "fn f() -> impl Send + use<> {}"),
        ("b/inner.rs", "fn g() { crate::A::new() }"),
        ("leaf.rs", "use super::A;"),
    ];
    let modules = BTreeMap::from_iter(files.map(|(path, code)| (module_name(path), Module::parse(code))));
    let expected = BTreeSet::from(["a.rs", "b/inner.rs"].map(module_name));
    assert_eq!(circles(&modules), BTreeSet::from([expected]));
}

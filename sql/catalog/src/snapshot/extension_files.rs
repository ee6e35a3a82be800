//! The control and script files of extensions that are written in SQL (PostgreSQL manual, 36.17). Pure logic, without
//! I/O.
//!
//! The files lie in the record of the cluster's settings, so each node has them, and so has each backup.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
};

/// The end of a control file's name.
pub const CONTROL_SUFFIX: &str = ".control";
/// The end of a script's name.
pub const SCRIPT_SUFFIX: &str = ".sql";
/// What stands between an extension's name and its versions in the name of a file.
pub const SEPARATOR: &str = "--";

/// The parameters of a control file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Control {
    /// The version that is installed unless the statement names one.
    pub default_version: Option<String>,
    /// The comment that a new extension gets.
    pub comment: Option<String>,
    /// What replaces `MODULE_PATHNAME` in the scripts.
    pub module_pathname: Option<String>,
    /// The names of the extensions that must be installed first.
    pub requires: Vec<String>,
    /// Whether only superusers may run the scripts.
    pub superuser: bool,
    /// Whether other users may run them as a superuser.
    pub trusted: bool,
    /// Whether the members may move to another schema.
    pub relocatable: bool,
    /// The only schema into which the extension may be installed.
    pub schema: Option<String>,
}

/// Splits a line of a control file into a parameter and its value. Returns `None` if it is malformed.
fn parse_line(line: &str) -> Option<(&str, String)> {
    let (name, rest) = line.split_at(line.find(|sign: char| sign == '=' || sign.is_whitespace())?);
    let rest = rest.trim_start();
    let rest = rest.strip_prefix('=').unwrap_or(rest).trim_start();
    let Some(quoted) = rest.strip_prefix('\'') else {
        let word = rest.split('#').next()?.trim_end();
        return (!word.is_empty() && !word.contains(char::is_whitespace)).then(|| (name, word.to_owned()));
    };

    let mut value = String::new();
    let mut signs = quoted.chars();
    loop {
        match signs.next()? {
            '\'' if signs.as_str().starts_with('\'') => value.push(signs.next()?),
            '\'' => break,
            '\\' => value.push(signs.next().filter(|sign| matches!(sign, '\'' | '"' | '\\'))?),
            sign => value.push(sign),
        }
    }
    let rest = signs.as_str().trim_start();
    (rest.is_empty() || rest.starts_with('#')).then_some((name, value))
}

/// Splits a list of names at its commas. Names without quotes are folded to lower case.
fn parse_names(list: &str) -> Vec<String> {
    let name = |word: &str| match word.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None => word.to_ascii_lowercase(),
    };
    list.split(',').map(str::trim).filter(|word| !word.is_empty()).map(name).collect()
}

impl Control {
    /// Parses the control file with the name `file`. Fails with 42601, or with 22023 for a bad Boolean value.
    pub fn parse(file: &str, text: &str) -> SqlResult<Self> {
        let mut control = Control { superuser: true, ..Control::default() };
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let malformed = || SqlError::syntax(format!("syntax error in file \"{file}\"")).with_detail(line);
            let (name, value) = parse_line(line).ok_or_else(malformed)?;
            let flag = pg::settings::parse_bool(&value).ok_or_else(|| {
                let message = format!("parameter \"{name}\" requires a Boolean value");
                SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            });

            match name {
                "default_version" => control.default_version = Some(value),
                "comment" => control.comment = Some(value),
                "module_pathname" => control.module_pathname = Some(value),
                "schema" => control.schema = Some(value),
                "requires" => control.requires = parse_names(&value),
                "superuser" => control.superuser = flag?,
                "trusted" => control.trusted = flag?,
                "relocatable" => control.relocatable = flag?,
                // Stored files have no folder, and were converted from the client's encoding.
                "directory" | "encoding" => {}
                "no_relocate" => return Err(SqlError::unsupported("the parameter no_relocate of an extension")),
                _ => return Err(SqlError::syntax(format!("unrecognized parameter \"{name}\" in file \"{file}\""))),
            }
        }

        if control.relocatable && control.schema.is_some() {
            return Err(SqlError::syntax("parameter \"schema\" cannot be specified when \"relocatable\" is true"));
        }
        Ok(control)
    }
}

/// A script that installs or updates an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Script<'a> {
    /// The version that the script updates; `None` if it installs the extension.
    pub from: Option<&'a str>,
    /// The version that the extension has afterwards.
    pub to: &'a str,
    /// The contents of the file.
    pub text: &'a [u8],
}

/// The files of one extension.
#[derive(Clone, Debug)]
pub struct Package<'a> {
    /// The extension's name.
    pub name: &'a str,
    /// The parameters of its control file.
    pub control: Control,
    /// Its scripts, ordered by their versions as text.
    scripts: Vec<Script<'a>>,
}

impl<'a> Package<'a> {
    /// Returns the fewest scripts that lead from the version `from` to `to`, or `None` if none do. Without `from`, the
    /// first script installs the extension.
    pub fn path(&self, from: Option<&str>, to: &str) -> Option<Vec<Script<'a>>> {
        let Some(from) = from else {
            // As in PostgreSQL, the greatest first version wins among paths of the same length.
            let installing = self.scripts.iter().rev().filter(|script| script.from.is_none());
            let paths = installing.filter_map(|first| Some([vec![*first], self.path(Some(first.to), to)?].concat()));
            return paths.min_by_key(Vec::len);
        };

        let mut paths = BTreeMap::from([(from, Vec::new())]);
        let mut queue = VecDeque::from([from]);
        while let Some(version) = queue.pop_front() {
            if version == to {
                return paths.remove(version);
            }
            for script in self.scripts.iter().filter(|script| script.from == Some(version)) {
                if !paths.contains_key(script.to) {
                    let mut path: Vec<Script<'a>> = paths[version].clone();
                    path.push(*script);
                    paths.insert(script.to, path);
                    queue.push_back(script.to);
                }
            }
        }
        None
    }

    /// Returns the versions that can be installed.
    pub fn versions(&self) -> BTreeSet<&'a str> {
        self.scripts.iter().map(|script| script.to).filter(|version| self.path(None, version).is_some()).collect()
    }
}

impl CatalogSnapshot {
    /// Returns the stored files of the extension with this name; `None` if it has no control file.
    pub fn extension_package(&self, name: &str) -> SqlResult<Option<Package<'_>>> {
        let files = &self.roles().extension_files;
        let Some(file) = files.iter().find(|file| file.name.strip_suffix(CONTROL_SUFFIX) == Some(name)) else {
            return Ok(None);
        };
        let control = Control::parse(&file.name, &String::from_utf8_lossy(&file.contents))?;

        let mut scripts = Vec::from_iter(files.iter().filter_map(|file| {
            let versions = file.name.strip_suffix(SCRIPT_SUFFIX)?.strip_prefix(name)?.strip_prefix(SEPARATOR)?;
            let (from, to) = versions.split_once(SEPARATOR).map_or((None, versions), |(from, to)| (Some(from), to));
            Some(Script { from, to, text: &file.contents[..] })
        }));
        scripts.sort_by_key(|script| (script.from, script.to));
        Ok(Some(Package { name: &file.name[..name.len()], control, scripts }))
    }

    /// Returns the stored files of all extensions.
    pub fn extension_packages(&self) -> SqlResult<Vec<Package<'_>>> {
        let names = self.roles().extension_files.iter().filter_map(|file| file.name.strip_suffix(CONTROL_SUFFIX));
        names.filter_map(|name| self.extension_package(name).transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_files_are_parsed() {
        let text = "# note\ncomment = 'it''s #1' # note\nrequires 'A, \"B\"'\nsuperuser=false\n";
        let control = Control::parse("a.control", text).unwrap();
        assert_eq!(control.comment.as_deref(), Some("it's #1"));
        assert_eq!(control.requires, ["a", "B"]);
        assert!(!control.superuser);

        for text in ["comment = 'open", "comment", "colour = red", "trusted = maybe", "relocatable = on\nschema = s"] {
            assert!(Control::parse("a.control", text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_shortest_path_wins() {
        let steps = [(None, "1"), (Some("1"), "2"), (Some("1"), "3"), (Some("2"), "3"), (Some("8"), "9")];
        let scripts = steps.map(|(from, to)| Script { from, to, text: &[] }).to_vec();
        let package = Package { name: "a", control: Control::default(), scripts };
        let path = package.path(None, "3").unwrap();
        assert_eq!(Vec::from_iter(path.iter().map(|script| script.to)), ["1", "3"]);
        assert_eq!(package.path(Some("3"), "1"), None);
        assert_eq!(package.versions(), BTreeSet::from(["1", "2", "3"]));
    }
}

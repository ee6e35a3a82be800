//! The control and script files of extensions that are written in SQL (PostgreSQL manual, 36.17). Pure logic, without
//! I/O.
//!
//! Each file is a record of the catalog's cluster part, so each node has it in memory, and each backup has it.

mod control_syntax;

use std::collections::{BTreeMap, BTreeSet};

use self::control_syntax::BareValues;
use crate::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, sql_bail, sql_error},
};

/// The end of a control file's name.
pub const CONTROL_SUFFIX: &str = ".control";
/// The end of a script's name.
pub const SCRIPT_SUFFIX: &str = ".sql";
/// What stands between an extension's name and its versions in the name of a file.
pub const SEPARATOR: &str = "--";

/// The parameters of a control file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlFile {
    /// The version that is installed unless the statement names one.
    pub default_version: Option<String>,
    /// The comment that a new extension gets.
    pub comment: Option<String>,
    /// What replaces `MODULE_PATHNAME` in the scripts.
    pub module_pathname: Option<String>,
    /// The names of the extensions that must be installed first.
    pub requires: Vec<String>,
    /// Those of `requires` that must stay in their schemas.
    pub no_relocate: Vec<String>,
    /// Whether only superusers may run the scripts.
    pub superuser: bool,
    /// Whether a user with CREATE on the database may have them run as a superuser.
    pub trusted: bool,
    /// Whether the members may move to another schema.
    pub relocatable: bool,
    /// The only schema into which the extension may be installed.
    pub schema: Option<String>,
}

/// Returns a file as it is stored: without a byte order mark, and with LF as the end of its lines.
pub fn normalized(text: &str) -> String {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // Among lines that end with LF, a single CR may be a part of a literal.
    text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n")
}

/// Splits a list of names at its commas. Names without quotes are folded to lower case.
fn parse_names(list: &str) -> Vec<String> {
    let name = |word: &str| match word.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None => word.to_ascii_lowercase(),
    };
    list.split(',').map(str::trim).filter(|word| !word.is_empty()).map(name).collect()
}

impl ControlFile {
    /// Parses a new control file with the name `file`. Fails with 42601, with 22023 for a bad Boolean value or list,
    /// or with 42704 for an unknown encoding.
    pub fn parse(file: &str, text: &str) -> SqlResult<Self> {
        // Stored files are not held to these checks.
        for (name, value) in control_syntax::parameters(file, text, BareValues::Tokens)? {
            let is_list = matches!(name, "requires" | "no_relocate");
            if is_list && value.contains(',') && value.split(',').any(|word| word.trim().is_empty()) {
                sql_bail!(INVALID_PARAMETER_VALUE, "parameter \"{name}\" must be a list of extension names");
            }
            if name == "encoding" && matches!(pg::Encoding::named(&value), Ok(None)) {
                sql_bail!(UNDEFINED_OBJECT, "\"{value}\" is not a valid encoding name");
            }
        }
        ControlFile::without_parameters().overridden_by(file, text, BareValues::Tokens)
    }

    fn without_parameters() -> Self {
        ControlFile { superuser: true, ..ControlFile::default() }
    }

    /// Returns these parameters, with those of a file in their place.
    fn overridden_by(&self, file: &str, text: &str, bare: BareValues) -> SqlResult<Self> {
        let is_secondary = file.contains(SEPARATOR);
        let mut control = self.clone();
        for (name, value) in control_syntax::parameters(file, text, bare)? {
            let flag = pg::settings::parse_bool(&value)
                .ok_or_else(|| sql_error!(INVALID_PARAMETER_VALUE, "parameter \"{name}\" requires a Boolean value"));

            match name {
                "default_version" | "directory" if is_secondary => {
                    let message = format!("parameter \"{name}\" cannot be set in a secondary extension control file");
                    return Err(SqlError::syntax(message));
                }
                "default_version" => control.default_version = Some(value),
                "comment" => control.comment = Some(value),
                "module_pathname" => control.module_pathname = Some(value),
                "schema" => control.schema = Some(value),
                "requires" => control.requires = parse_names(&value),
                "no_relocate" => control.no_relocate = parse_names(&value),
                "superuser" => control.superuser = flag?,
                "trusted" => control.trusted = flag?,
                "relocatable" => control.relocatable = flag?,
                // Stored files have no folder, and were converted from the client's encoding.
                "directory" | "encoding" => {}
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

impl Script<'_> {
    /// Returns the name of the script's file.
    pub fn file_name(&self, extension: &str) -> String {
        let parts = Vec::from_iter([Some(extension), self.from, Some(self.to)].into_iter().flatten());
        parts.join(SEPARATOR) + SCRIPT_SUFFIX
    }
}

/// The files of one extension.
#[derive(Clone, Debug)]
pub struct Package<'a> {
    /// The extension's name.
    pub name: &'a str,
    /// The parameters of its primary control file.
    pub control: ControlFile,
    /// The contents of its secondary control files, by version.
    secondary_controls: BTreeMap<&'a str, &'a [u8]>,
    /// Its scripts, ordered by their versions as text.
    scripts: Vec<Script<'a>>,
}

impl<'a> Package<'a> {
    /// Returns the parameters for one version: those of its secondary control file, and else those of the primary one.
    /// Fails with 42601 if the two files contradict each other.
    pub fn control_of(&self, version: &str) -> SqlResult<ControlFile> {
        let Some(contents) = self.secondary_controls.get(version) else { return Ok(self.control.clone()) };
        let file = format!("{}{SEPARATOR}{version}{CONTROL_SUFFIX}", self.name);
        self.control.overridden_by(&file, &String::from_utf8_lossy(contents), BareValues::Words)
    }

    /// Returns the fewest scripts that lead from the version `from` to `to`, or `None` if none do. Without `from`, the
    /// first script installs the extension.
    pub fn path(&self, from: Option<&str>, to: &str) -> Option<Vec<Script<'a>>> {
        let Some(from) = from else {
            // As in PostgreSQL, the greatest first version wins among paths of the same length.
            let installing = self.scripts.iter().rev().filter(|script| script.from.is_none());
            let paths = installing.filter_map(|first| Some([vec![*first], self.path(Some(first.to), to)?].concat()));
            return paths.min_by_key(Vec::len);
        };
        self.paths_from(from).remove(to)
    }

    /// Returns each version to which `from` can be updated, itself included, with the fewest scripts that lead there.
    pub fn paths_from<'b>(&self, from: &'b str) -> BTreeMap<&'b str, Vec<Script<'a>>>
    where
        'a: 'b,
    {
        let mut paths = BTreeMap::from([(from, Vec::new())]);
        let mut frontier = BTreeSet::from([from]);
        while !frontier.is_empty() {
            // The scripts are sorted, so the least previous version wins among paths of one length, as in PostgreSQL.
            let versions = std::mem::take(&mut frontier);
            for script in &self.scripts {
                if let Some(previous) = script.from
                    && versions.contains(previous)
                    && !paths.contains_key(script.to)
                {
                    let mut path: Vec<Script<'a>> = paths[previous].clone();
                    path.push(*script);
                    paths.insert(script.to, path);
                    frontier.insert(script.to);
                }
            }
        }
        paths
    }

    /// Returns the versions that the names of the scripts mention.
    pub fn versions(&self) -> BTreeSet<&'a str> {
        self.scripts.iter().flat_map(|script| script.from.into_iter().chain([script.to])).collect()
    }
}

/// Returns the name of the extension if `file` names a primary control file.
fn extension_of_control(file: &str) -> Option<&str> {
    file.strip_suffix(CONTROL_SUFFIX).filter(|name| !name.contains(SEPARATOR))
}

impl CatalogSnapshot {
    /// Returns the stored files of the extension with this name; `None` if it has no primary control file.
    pub fn extension_package(&self, name: &str) -> SqlResult<Option<Package<'_>>> {
        let mut files = self.roles().extension_files();
        let Some((file, contents)) = files.find(|(file, _)| extension_of_control(file) == Some(name)) else {
            return Ok(None);
        };
        let text = String::from_utf8_lossy(contents);
        let control = ControlFile::without_parameters().overridden_by(file, &text, BareValues::Words)?;

        let mut secondary_controls = BTreeMap::new();
        let mut scripts = Vec::new();
        for (file, text) in self.roles().extension_files() {
            let Some(rest) = file.strip_prefix(name).and_then(|rest| rest.strip_prefix(SEPARATOR)) else { continue };
            if let Some(version) = rest.strip_suffix(CONTROL_SUFFIX) {
                secondary_controls.insert(version, text);
            } else if let Some(versions) = rest.strip_suffix(SCRIPT_SUFFIX) {
                scripts.push(match versions.split_once(SEPARATOR) {
                    Some((from, to)) => Script { from: Some(from), to, text },
                    None => Script { from: None, to: versions, text },
                });
            }
        }
        scripts.sort_by_key(|script| (script.from, script.to));
        Ok(Some(Package { name: &file[..name.len()], control, secondary_controls, scripts }))
    }

    /// Returns the stored files of all extensions.
    pub fn extension_packages(&self) -> SqlResult<Vec<Package<'_>>> {
        let names = self.roles().extension_files().filter_map(|(file, _)| extension_of_control(file));
        names.filter_map(|name| self.extension_package(name).transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_files_are_parsed() {
        let text = "# note\ncomment = 'it''s #1' # note\nrequires 'A, \"B\"'\nsuperuser=false\n";
        let control = ControlFile::parse("a.control", text).unwrap();
        assert_eq!(control.comment.as_deref(), Some("it's #1"));
        assert_eq!(control.requires, ["a", "B"]);
        assert!(!control.superuser);

        for text in [
            "comment = 'open",
            "comment",
            "colour = red",
            "trusted = maybe",
            "relocatable = on\nschema = s",
            "requires = 'a,'",
            "encoding = foo",
        ] {
            assert!(ControlFile::parse("a.control", text).is_err(), "{text}");
        }
    }

    #[test]
    fn values_have_the_escapes_of_postgresql() {
        for (written, value) in [
            (r"'a\nb\tc\rd\be\ff'", "a\nb\tc\rd\u{8}e\u{c}f"),
            (r"'\'\\\q\1012\303\251'", "'\\qA2é"),
            ("'a''b'", "a'b"),
            ("''", ""),
            ("1.0#note", "1.0"),
            ("v1.2-a/é", "v1.2-a/é"),
        ] {
            let control = ControlFile::parse("a.control", &format!("comment={written}")).unwrap();
            assert_eq!(control.comment.as_deref(), Some(value));
        }
    }

    #[test]
    fn a_syntax_error_names_its_line_and_token() {
        for (line, place) in [
            ("comment = # none", "end of line"),
            ("comment = 'open", "token \"'\""),
            ("comment = two words", "token \"words\""),
            ("schema = \"s\"", "token \"\"\""),
            ("schema = ‘s’", "token \"‘\""),
            ("default_version = 1.0.0", "token \".0\""),
            ("comment = 'a';", "token \";\""),
            ("= 1", "token \"=\""),
        ] {
            let error = ControlFile::parse("a.control", &format!("# note\n\n{line}")).unwrap_err();
            assert_eq!(error.message, format!("syntax error in file \"a.control\" line 3, near {place}"));
        }
    }

    #[test]
    fn a_stored_file_may_have_any_word_as_a_value() {
        let text = "default_version = 1.0.0\r\nmodule_pathname = $libdir/a # note\r";
        let control = ControlFile::default().overridden_by("a.control", text, BareValues::Words).unwrap();
        assert_eq!(control.default_version.as_deref(), Some("1.0.0"));
        assert_eq!(control.module_pathname.as_deref(), Some("$libdir/a"));
    }

    #[test]
    fn the_shortest_path_wins() {
        let steps = [(None, "1"), (Some("1"), "2"), (Some("1"), "3"), (Some("2"), "3"), (Some("8"), "9")];
        let scripts = steps.map(|(from, to)| Script { from, to, text: &[] }).to_vec();
        let package =
            Package { name: "a", control: ControlFile::default(), secondary_controls: BTreeMap::new(), scripts };
        let path = package.path(None, "3").unwrap();
        assert_eq!(Vec::from_iter(path.iter().map(|script| script.to)), ["1", "3"]);
        assert_eq!(package.path(Some("3"), "1"), None);
        assert_eq!(package.versions(), BTreeSet::from(["1", "2", "3", "8", "9"]));
        assert_eq!(package.path(None, "9"), None);
    }
}

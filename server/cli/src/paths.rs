//! Refuses a path that was written for something else than the file system to interpret, such as a shell.
//!
//! Nothing expands a path of the config file, of `--flag=~/x`, or of a container's arguments. Taken literally, it would
//! put data or an audit log where nobody looks for it. A file or folder that exists under such a name is meant.

use std::{
    any::TypeId,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use clap::{ArgMatches, Command};

/// What other programs take for a standard stream.
const STREAMS: [&str; 4] = ["-", "stdin", "stdout", "stderr"];

/// Checks each path among the arguments of `command` and of its subcommand.
pub(crate) fn check_all(command: &Command, matches: &ArgMatches) -> anyhow::Result<()> {
    for flag in command.get_arguments().filter(|flag| flag.get_value_parser().type_id() == TypeId::of::<PathBuf>()) {
        let name = flag.get_long().map_or("the path".to_owned(), |name| format!("--{name}"));
        for path in matches.get_many::<PathBuf>(flag.get_id().as_str()).into_iter().flatten() {
            check(path).with_context(|| format!("{name} {path:?}"))?;
        }
    }

    if let Some((name, given)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        check_all(subcommand, given)?;
    }
    Ok(())
}

fn check(path: &Path) -> anyhow::Result<()> {
    if path.exists() {
        return Ok(());
    }

    let text = path.to_string_lossy();
    ensure!(!text.starts_with('~'), "~ is not expanded; write the whole path");
    ensure!(!text.contains("://"), "a path is expected, and no URL");
    if STREAMS.contains(&&*text) {
        bail!("this names no standard stream; write /dev/stdout or the like, or ./{text} for a file of that name");
    }

    let new_names = path.ancestors().take_while(|part| !part.exists()).filter_map(Path::file_name);
    for name in new_names {
        check_new_name(&name.to_string_lossy())?;
    }
    Ok(())
}

fn check_new_name(name: &str) -> anyhow::Result<()> {
    let has_variable = name.contains(['$', '%', '`']) || name.contains("{{");
    ensure!(!has_variable, "variables and patterns with $, %, ` or {{{{ are not expanded; write the whole path");
    ensure!(name.trim() == name, "a name in it begins or ends with a blank");
    ensure!(!name.contains('\\'), "folders are separated by /, and not by a backslash");
    ensure!(!name.starts_with(['"', '\'', '“', '‘', '„']), "its quotes would become a part of the name");

    // Controls, unassigned characters, blanks but the usual one, and those without width.
    let invisible = regex::Regex::new(r"[\p{Other}\p{Separator}--[ ]]")?;
    if let Some(letter) = invisible.find(name).and_then(|found| found.as_str().chars().next()) {
        bail!("it has the invisible character U+{:04X}", u32::from(letter));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_means_something_else_is_refused() {
        for (path, cause) in [
            ("~/flaredb", "not expanded"),
            ("x/${HOME}", "not expanded"),
            ("/srv/node-$(POD_NAME)/data", "not expanded"),
            ("%APPDATA%/flaredb", "not expanded"),
            ("audit-%Y.log", "not expanded"),
            ("/srv/{{ name }}", "not expanded"),
            ("-", "standard stream"),
            ("stderr", "standard stream"),
            ("s3://bucket/data", "URL"),
            ("C:\\data", "backslash"),
            ("'/srv/data'", "quotes"),
            ("a /b", "blank"),
            ("a\tb", "U+0009"),
            ("data\u{200b}", "U+200B"),
        ] {
            let error = check(Path::new(path)).expect_err(path).to_string();
            assert!(error.contains(cause), "{path}: {error}");
        }
    }

    #[test]
    fn ordinary_names_and_those_that_exist_are_taken() {
        for path in ["./-", "./~/x", "/dev/stdout", "Ann's data/a+b@2,c=d (1)", "données/e\u{301}/データ/डेटा"]
        {
            check(Path::new(path)).expect(path);
        }

        let dir = tempfile::tempdir().unwrap();
        let odd = dir.path().join("${HOME}");
        std::fs::create_dir(&odd).unwrap();
        check(&odd).unwrap();
        check(&odd.join("audit.log")).unwrap();
    }
}

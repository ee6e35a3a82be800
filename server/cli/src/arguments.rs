//! Puts the program's arguments together: those of the command line, and those of the config file of `start`.
//!
//! A key of the file becomes the flag of the same name, and goes through that flag's parser. So every flag is a key, and
//! takes the same values there. Each key is parsed by itself first, so that an error can name its line.

use std::{
    any::TypeId,
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fmt, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, Parser, parser::ValueSource};
use toml::{Spanned, Table, Value};

use crate::{Cli, paths};

/// The flag that names the config file.
const CONFIG: &str = "config";
/// The only key that takes effect in a running node.
const LOG: &str = "log";
/// The only key whose value may be a table.
const LABELS: &str = "labels";
/// Flags that say the same thing in different ways. One of them on the command line replaces all of them in the file.
const ALTERNATIVES: [&str; 2] = ["encryption-key-file", "encryption-key-command"];

/// Parses the command line, together with the config file that it names. Exits if the command line is wrong, or asks
/// for help.
pub fn parse(mut arguments: Vec<OsString>) -> anyhow::Result<Cli> {
    let command = Cli::command();
    let matches = command.clone().get_matches_from(&arguments);
    paths::check_all(&command, &matches)?;

    let mut config_file = None;
    if let Some(start) = command.find_subcommand("start")
        && let Some(given) = matches.subcommand_matches("start")
        && let Some(path) = given.get_one::<PathBuf>(CONFIG)
    {
        let flags = read_file(path, start, given).with_context(|| format!("config file {}", path.display()))?;
        arguments.extend(flags.iter().map(OsString::from));
        config_file = Some(ConfigFile { path: path.clone(), start: start.clone(), given: given.clone(), flags });
    }

    let mut cli = Cli::parse_from(arguments);
    if let crate::Command::Start(start) = &mut cli.command {
        start.config_file = config_file;
    }
    Ok(cli)
}

/// The config file, as the process has read it at its start.
pub(crate) struct ConfigFile {
    path: PathBuf,
    start: Command,
    /// The command line, which overrules the file.
    given: ArgMatches,
    /// The flags that came from the file, each as `--KEY=VALUE`.
    flags: Vec<String>,
}

impl fmt::Debug for ConfigFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// What the config file says now.
pub(crate) struct ConfigChanges {
    /// The value of `--log`, where empty means the default. `None` if the command line has one.
    pub log_filter: Option<String>,
    /// The other keys whose values differ from those at the start.
    pub awaiting_restart: Vec<String>,
}

impl ConfigFile {
    /// Reads the file again. Fails if a start would refuse one of its keys.
    pub fn read_again(&self) -> anyhow::Result<ConfigChanges> {
        let name = format!("config file {}", self.path.display());
        // A pipe would be empty now, or block.
        ensure!(self.path.is_file(), "{name} is missing, or is no regular file");
        let flags = read_file(&self.path, &self.start, &self.given).context(name)?;

        let before = values_by_key(&self.flags);
        let now = values_by_key(&flags);
        let keys = BTreeSet::from_iter(before.keys().chain(now.keys()).copied());
        let changed = keys.into_iter().filter(|key| *key != LOG && before.get(key) != now.get(key));
        let awaiting_restart = changed.map(str::to_owned).collect();

        let is_filter_given = self.given.value_source(LOG) == Some(ValueSource::CommandLine);
        let filter = now.get(LOG).map(|values| values.concat()).unwrap_or_default();
        Ok(ConfigChanges { log_filter: (!is_filter_given).then_some(filter), awaiting_restart })
    }
}

fn values_by_key(flags: &[String]) -> BTreeMap<&str, Vec<&str>> {
    let mut values: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, value) in flags.iter().filter_map(|flag| flag.trim_start_matches('-').split_once('=')) {
        values.entry(key).or_default().push(value);
    }
    values
}

/// Returns the flags of the config file at `path`, except for those that the command line has `given`.
fn read_file(path: &Path, start: &Command, given: &ArgMatches) -> anyhow::Result<Vec<String>> {
    let text = platform::text::decode(&fs::read(path)?)?;
    let entries: BTreeMap<Spanned<String>, Value> =
        toml::from_str(&text).map_err(|error| syntax_error(&text, error))?;
    let is_given = |key: &str| {
        let source = find_flag(start, key).and_then(|flag| given.value_source(flag.get_id().as_str()));
        source == Some(ValueSource::CommandLine)
    };

    let mut all_flags = Vec::new();
    for (key, value) in &entries {
        let line = text[..key.span().start].matches('\n').count() + 1;
        let key = key.get_ref().as_str();
        let flags = flags_of(start, key, value).with_context(|| format!("line {line}, key {key}"))?;

        let is_replaced = is_given(key) || (ALTERNATIVES.contains(&key) && ALTERNATIVES.into_iter().any(is_given));
        if !is_replaced {
            all_flags.extend(flags);
        }
    }
    Ok(all_flags)
}

/// Names the character at which `error` points, if that is one of those that only look like a blank or a quote.
fn syntax_error(text: &str, error: toml::de::Error) -> anyhow::Error {
    let rest = error.span().and_then(|span| text.get(span.start..)).unwrap_or_default();
    match rest.chars().next().filter(|character| !character.is_ascii()) {
        Some(character) => {
            let code = u32::from(character);
            anyhow!("{error}The character U+{code:04X} is not ASCII: write a plain blank or quote in its place.")
        }
        None => error.into(),
    }
}

fn find_flag<'a>(start: &'a Command, key: &str) -> Option<&'a Arg> {
    start.get_arguments().find(|flag| flag.get_long() == Some(key) && key != CONFIG)
}

fn has_type<T: 'static>(flag: &Arg) -> bool {
    flag.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Returns the arguments that one entry of the file stands for. Fails if the flag would refuse them.
fn flags_of(start: &Command, key: &str, value: &Value) -> anyhow::Result<Vec<String>> {
    ensure!(!value.is_table() || key == LABELS, "the file has no sections: all keys stand at its top level");
    let Some(flag) = find_flag(start, key) else {
        let respelled = key.trim_start_matches('-').to_lowercase().replace('_', "-");
        ensure!(find_flag(start, &respelled).is_none(), "the key is written {respelled}");
        bail!("there is no such key: the keys are the flags of `flaredb start --help`");
    };

    let values = match value {
        Value::Array(values) if matches!(flag.get_action(), ArgAction::Append) => values.clone(),
        Value::Table(table) => labels_of(table)?,
        _ => vec![value.clone()],
    };
    let takes_text = has_type::<String>(flag) || has_type::<PathBuf>(flag);
    let mut flags = Vec::new();
    for value in &values {
        flags.push(match value {
            Value::String(text) => format!("--{key}={text}"),
            Value::Integer(_) | Value::Float(_) | Value::Boolean(_) if !takes_text => format!("--{key}={value}"),
            _ if takes_text => bail!("expected text in quotes, and found: {}", value.type_str()),
            _ => bail!("expected a single value, and found: {}", value.type_str()),
        });
    }

    let matches = start.clone().no_binary_name(true).try_get_matches_from(&flags).map_err(|error| {
        let message = error.to_string();
        let reason = message.split("\n\n").next().unwrap_or_default();
        anyhow!("{}", reason.trim_start_matches("error: "))
    })?;
    paths::check_all(start, &matches)?;
    Ok(flags)
}

/// Returns the `KEY=VALUE` of `--labels` for each entry of a table.
fn labels_of(table: &Table) -> anyhow::Result<Vec<Value>> {
    let mut labels = Vec::new();
    for (key, value) in table {
        let Value::String(text) = value else {
            bail!("{key}: expected text in quotes, and found: {}", value.type_str())
        };
        ensure!(!text.contains(','), "{key}: a label has one value");
        labels.push(Value::String(format!("{key}={text}")));
    }
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the parsed command, or the error, for a config file and further flags.
    fn parse_with(file: impl AsRef<[u8]>, flags: &[&str]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("flaredb.toml");
        fs::write(&path, file).unwrap();

        let path = path.to_str().unwrap();
        let line = ["flaredb", "start", "--config", path].into_iter().chain(flags.iter().copied());
        match parse(line.map(OsString::from).collect()) {
            Ok(cli) => format!("{cli:?}").replace(path, ""),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn every_flag_is_a_key_with_the_same_effect() {
        let command = Cli::command();
        let start = command.find_subcommand("start").unwrap();
        for name in start.get_arguments().filter_map(Arg::get_long).filter(|name| *name != CONFIG) {
            let is_taken =
                |value: &&str| start.clone().try_get_matches_from(["start", &format!("--{name}={value}")]).is_ok();
            let values = ["20", "true", "1GiB", "json", "zone=a", "en_US.UTF-8", "8-8", "10.0.0.0/8"];
            let value = values.into_iter().find(is_taken).expect(name);

            let from_file = parse_with(format!("{name} = '{value}'"), &[]);
            assert_eq!(from_file, parse_with("", &[&format!("--{name}={value}")]), "{name}");
            assert_ne!(from_file, parse_with("", &[]), "{name}");
        }
    }

    #[test]
    fn a_flag_replaces_its_key() {
        let file = "log = 'debug'\njoin = ['a:1', 'b:1']\nencryption-key-file = 'k'";
        let flags = ["--log=info", "--join=c:1", "--encryption-key-command=c"];
        assert_eq!(parse_with(file, &flags), parse_with("", &flags));
    }

    #[test]
    fn a_second_reading_gives_the_log_filter_and_names_the_other_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("flaredb.toml");
        let read_again = |text: &str, flags: &[&str]| {
            fs::write(&path, "log = 'warn'\ncpus = 1\njoin = ['a:1']").unwrap();
            let line = ["flaredb", "start", "--config", path.to_str().unwrap()];
            let cli = parse(line.iter().chain(flags).map(OsString::from).collect()).unwrap();
            let crate::Command::Start(start) = cli.command else { panic!("another command") };

            fs::write(&path, text).unwrap();
            let changes = start.config_file.as_ref().unwrap().read_again().unwrap();
            format!("{:?} {}", changes.log_filter, changes.awaiting_restart.join(" "))
        };

        assert_eq!(read_again("log = 'debug'\ncpus = 1\njoin = ['a:1']", &[]), "Some(\"debug\") ");
        assert_eq!(read_again("join = ['a:1', 'b:1']\ninsecure = true", &[]), "Some(\"\") cpus insecure join");
        assert_eq!(read_again("log = 'debug'\njoin = ['a:1']", &["--log=info", "--cpus=2"]), "None ");
    }

    #[test]
    fn values_are_read_in_each_way_of_writing_them() {
        let expected = parse_with("", &["--labels=rack=1,zone=a", "--cpus=0.5", "--insecure", "--gc-retention=1h"]);
        for file in [
            "labels = ['rack=1', 'zone=a']\ncpus = 0.5\ninsecure = true\ngc-retention = 3_600",
            "labels = ['rack=1,zone=a']\ncpus = '0.5'\ninsecure = 'true'\ngc-retention = '60 min'",
            "labels = { rack = '1', zone = 'a' }\ncpus = 0.5\ninsecure = true\ngc-retention = '1h'",
            "cpus = 0.5\ninsecure = true\ngc-retention = '1h'\n[labels]\nrack = '1'\nzone = 'a'",
            "\u{feff}labels = 'rack = 1, zone=a'\r\ncpus = 5e-1\r\ninsecure = true\r\ngc-retention = '3600'\r\n",
        ] {
            assert_eq!(parse_with(file, &[]), expected, "{file}");
        }
    }

    #[test]
    fn another_encoding_is_read_by_its_byte_order_mark_or_named() {
        let file = "log = 'info'\r\ndata-dir = 'données'\r\n";
        let marked = format!("\u{feff}{file}");
        for unit_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(unit_bytes));
            assert_eq!(parse_with(&utf16, &[]), parse_with(file, &[]));
            assert!(parse_with(&utf16[2..20], &[]).contains("UTF-16"));
        }

        let latin1 = Vec::from_iter(file.chars().map(|letter| letter as u8));
        assert!(parse_with(latin1, &[]).contains("line 2 is not UTF-8"));
    }

    #[test]
    fn the_paths_of_other_commands_are_checked_too() {
        for line in ["flaredb cert create-ca --certs-dir=~/certs", "flaredb debug bundle --out=$NAME.tar.zst"] {
            let error = parse(line.split(' ').map(OsString::from).collect()).unwrap_err();
            assert!(format!("{error:#}").contains("not expanded"), "{error:#}");
        }
    }

    #[test]
    fn a_character_from_a_word_processor_is_named() {
        assert!(parse_with("data-dir =\u{a0}'d'", &[]).contains("U+00A0"));
        assert!(parse_with("data-dir = \u{201c}d\u{201d}", &[]).contains("U+201C"));
    }

    #[test]
    fn a_refusal_names_the_line_the_key_and_the_cause() {
        for (entry, key, cause) in [
            ("cpus = '500m'", "cpus", "number of cores"),
            ("data-dir = '~/flaredb'", "data-dir", "not expanded"),
            ("audit-log = '$HOME/audit'", "audit-log", "not expanded"),
            ("data-dir = 'x/${HOME}'", "data-dir", "not expanded"),
            ("audit-log = '-'", "audit-log", "standard stream"),
            ("labels = { colour = 'red' }", "labels", "the keys are"),
            ("labels = { rack = 1.10 }", "labels", "rack: expected text in quotes"),
            ("labels = { zone = 'a,rack=1' }", "labels", "one value"),
            ("data-dir = 'd '", "data-dir", "blank"),
            ("data-dir = true", "data-dir", "text in quotes"),
            ("data_dir = 'd'", "data_dir", "written data-dir"),
            ("data-dri = 'd'", "data-dri", "no such key"),
            ("config = 'other.toml'", "config", "no such key"),
            ("max-connections = 'many'", "max-connections", "invalid digit"),
            ("memory = ['4GiB']", "memory", "single value"),
            ("labels = ['zone=a rack=1']", "labels", "commas"),
            ("log-format = 'xml'", "log-format", "text, json"),
            ("[server]", "server", "no sections"),
        ] {
            let error = parse_with(format!("# a node\nlog = 'info'\n{entry}"), &[]);
            assert!(error.contains(&format!("line 3, key {key}: ")) && error.contains(cause), "{error}");
        }
    }
}

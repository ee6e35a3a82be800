//! What the interpreters of golden scripts share: their trait, and the parsing of arguments.

use std::{error::Error, str::FromStr};

use goldenscript::{ArgumentConsumer, Command, Runner};

pub(super) type Outcome = Result<String, Box<dyn Error>>;

/// The interpreter of one kind of golden script: runs a command by name, and returns its output.
pub(super) trait Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome;
}

struct Adapter<'a, S>(&'a mut S);

impl<S: Script> Runner for Adapter<'_, S> {
    type Command = Command;
    fn run(&mut self, command: &Command, _: &goldenscript::Context) -> Outcome {
        let mut args = command.consume_args();
        let output = self.0.command(&command.name, &mut args)?;
        args.reject_next()?;
        Ok(output)
    }
}

pub(super) fn run(script: &mut impl Script, path: &std::path::Path) {
    goldenscript::run(&mut Adapter(script), path).expect("the script runs");
}

pub(super) fn next<T: FromStr>(args: &mut ArgumentConsumer<'_>, description: &str) -> Result<T, Box<dyn Error>> {
    let text = args.next_pos().ok_or_else(|| format!("{description} is missing"))?;
    text.parse().map_err(|_| format!("{text} is no {description}").into())
}

pub(super) fn key<T: FromStr + Default>(args: &mut ArgumentConsumer<'_>, key: &str) -> Result<T, Box<dyn Error>> {
    let Some(text) = args.take_key(key) else { return Ok(T::default()) };
    text.parse().map_err(|_| format!("{key}={text} is not understood").into())
}

pub(super) fn rest(args: &mut ArgumentConsumer<'_>) -> Vec<String> {
    std::iter::from_fn(|| args.next_pos().map(String::from)).collect()
}

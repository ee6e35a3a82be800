//! `flaredb-diff`: random statements or programs on FlareDB and on PostgreSQL; see [`tests::diff`].

use std::{io::Write, ops::Range, process::ExitCode};

use tests::diff::{
    Settings, Subject, compare_random, compare_scripts,
    nested::{self, Backend},
    program,
};

const USAGE: &str = "usage: ./dev compat diff [--release] [ARGUMENTS]
  --statements N   so many statements, over new seeds until then (10000)
  --seed N         begins with this seed; alone: only this round
  --seeds A..B     these rounds
  --position N     only this statement of each round, as a difference names it
  --workers N      so many FlareDB clusters at a time (2)
  --replay FILE    the scripts of a file instead, as differences are printed
  --columnar MODE  auto, force or off: the setting flaredb.columnar, also for programs (auto)
  --distribute     three nodes, with flaredb.columnar and flaredb.distribute set to force; each leads a part
                   of the generated tables (not of those of --replay). Not for programs
  --control        PostgreSQL in FlareDB's place: what differs then is the generator's fault

  --nested         query blocks inside of each other instead; takes --statements, --seed, --seeds and --position
  --backends LIST  what runs them; the first is the reference (postgres,rows,columns,distributed).
                   control is PostgreSQL with other plans
  --shrink N       shrinks only the first N differences (10)

  --programs N             so many whole programs instead, one for each seed from --seed on
  --replay-programs FILE   the programs of a file, as differences are printed
  --show-known             also prints the differences that SQL leaves unspecified
  --no-integrity-check     for a server without flaredb.check_table
  --print                  prints the programs, or the nested statements of --seed, and runs nothing";

struct Arguments {
    settings: Settings,
    subject: Subject,
    workers: usize,
    replay: Option<String>,
    programs: ProgramArguments,
    is_nested: bool,
    backends: Vec<Backend>,
    max_shrunk: usize,
    only_prints: bool,
}

#[derive(Default)]
struct ProgramArguments {
    count: Option<u64>,
    replay: Option<String>,
    shows_known: bool,
    skips_integrity_check: bool,
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments = match parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(reason) => {
            eprintln!("{reason}\n{USAGE}");
            return Ok(ExitCode::from(2));
        }
    };

    let failed = match &arguments.replay {
        _ if arguments.programs.count.is_some() || arguments.programs.replay.is_some() => {
            run_programs(&arguments).await?
        }
        _ if arguments.is_nested => run_nested(&arguments).await?,
        Some(file) => {
            let differences = compare_scripts(&std::fs::read_to_string(file)?, arguments.subject).await?;
            for script in &differences {
                println!("{script}");
            }
            println!("{} scripts differ", differences.len());
            !differences.is_empty()
        }
        None => {
            let on_finding = |difference: &str| println!("{difference}");
            let report = compare_random(&arguments.settings, arguments.subject, arguments.workers, &on_finding).await?;
            println!("{}", report.summary());
            !report.failures().is_empty()
        }
    };

    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Compares nested statements. Returns whether any failed.
async fn run_nested(arguments: &Arguments) -> anyhow::Result<bool> {
    if arguments.only_prints {
        write!(std::io::stdout(), "{}", nested::script(arguments.settings.seeds.start))?;
        return Ok(false);
    }

    let Settings { seeds, statements, position } = arguments.settings.clone();
    let backends = arguments.backends.clone();
    let options = nested::Options { backends, max_shrunk: arguments.max_shrunk, statements, position };
    let summary = nested::compare_nested(seeds, &options, &|script| println!("{script}")).await?;
    for line in summary.to_string().lines() {
        println!("-- {line}");
    }
    Ok(!summary.failures.is_empty())
}

/// Generates or replays multi-session test programs, and compares their runs on both servers. Returns whether any
/// failed.
async fn run_programs(arguments: &Arguments) -> anyhow::Result<bool> {
    let Arguments { programs, settings, workers, subject, .. } = arguments;
    anyhow::ensure!(!matches!(subject, Subject::Distributed), "programs cannot run with --distribute");

    let checks_integrity = !programs.skips_integrity_check;
    if let Some(file) = &programs.replay {
        let differences = program::replay_programs(&std::fs::read_to_string(file)?, checks_integrity).await?;
        for script in &differences {
            println!("{script}");
        }
        println!("-- {} programs differ", differences.len());
        return Ok(!differences.is_empty());
    }

    let seeds = settings.seeds.start..settings.seeds.start.saturating_add(programs.count.unwrap_or_default());
    if arguments.only_prints {
        for seed in seeds {
            writeln!(std::io::stdout(), "-- seed {seed}\n{}", program::script(seed))?;
        }
        return Ok(false);
    }

    let columnar = if let Subject::FlareDb(mode) = *subject { mode } else { "auto" };
    let options = program::Options { columnar, workers: *workers, checks_integrity, shows_known: programs.shows_known };
    let summary = program::compare_programs(seeds, options, &|script| println!("{script}")).await?;

    // Print the summary as SQL comments, so that the whole output can be replayed.
    for line in summary.to_string().lines() {
        println!("-- {line}");
    }
    Ok(!summary.failures.is_empty() || summary.races > 0)
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let settings = Settings { seeds: 1..u64::MAX, statements: 10_000, position: None };
    let mut parsed = Arguments {
        settings,
        subject: Subject::FlareDb("auto"),
        workers: 2,
        replay: None,
        programs: ProgramArguments::default(),
        is_nested: false,
        backends: vec![Backend::Postgres, Backend::Rows, Backend::Columns, Backend::Distributed],
        max_shrunk: 10,
        only_prints: false,
    };

    let mut statements = None;
    while let Some(name) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{name} needs a value"));
        let number = |value: String| value.parse::<u64>().map_err(|_| format!("{name}: not a number: {value}"));
        match name.as_str() {
            "--control" => parsed.subject = Subject::Control,
            "--distribute" => parsed.subject = Subject::Distributed,
            "--columnar" => {
                let argument = value()?;
                let mode = ["auto", "force", "off"].into_iter().find(|mode| *mode == argument);
                parsed.subject = Subject::FlareDb(mode.ok_or("--columnar: not auto, force or off")?);
            }
            "--statements" => statements = Some(number(value()?)?),
            "--seed" => parsed.settings.seeds = number(value()?)?..u64::MAX,
            "--seeds" => parsed.settings.seeds = parse_range(&value()?)?,
            "--position" => parsed.settings.position = Some(number(value()?)?),
            "--workers" => parsed.workers = number(value()?)?.max(1) as usize,
            "--replay" => parsed.replay = Some(value()?),
            "--programs" => parsed.programs.count = Some(number(value()?)?),
            "--replay-programs" => parsed.programs.replay = Some(value()?),
            "--show-known" => parsed.programs.shows_known = true,
            "--no-integrity-check" => parsed.programs.skips_integrity_check = true,
            "--print" => parsed.only_prints = true,
            "--nested" => parsed.is_nested = true,
            "--backends" => parsed.backends = value()?.split(',').map(str::parse).collect::<Result<_, _>>()?,
            "--shrink" => parsed.max_shrunk = number(value()?)? as usize,
            _ => return Err(format!("no option is called {name}")),
        }
    }

    let seeds = &mut parsed.settings.seeds;
    match statements {
        Some(statements) => parsed.settings.statements = statements,
        // Seeds that were requested explicitly run to their end, without a statement limit.
        None if seeds.end < u64::MAX => parsed.settings.statements = u64::MAX,
        None if seeds.start > 1 || parsed.settings.position.is_some() => {
            *seeds = seeds.start..seeds.start + 1;
            parsed.settings.statements = u64::MAX;
        }
        None => {}
    }
    Ok(parsed)
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let numbers = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    numbers.ok_or(format!("--seeds: not A..B: {text}"))
}

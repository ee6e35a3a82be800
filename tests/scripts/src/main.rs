//! Runs the scripts of `tests/slt`, `tests/psql`, `tests/schedules` and `tests/races`.
//!
//! They run on FlareDB, or with `FLAREDB_SCRIPT_ENGINE=postgresql` on PostgreSQL (`./dev compat scripts`).
//! PostgreSQL is the reference: with `UPDATE_GOLDENFILES=1` its tests write their answers into the files.
//!
//! Each test has a process and a server of its own. To start those costs more than a short script, so on FlareDB a test
//! runs a *batch* of scripts, and has a name such as `flaredb::slt::2_of_4`. A filter that does not select a batch
//! selects among its scripts, whose names are the engine and the path under `tests`, such as `flaredb::slt::pg_keys`
//! or `flaredb::psql::ddl::alter`.
//!
//! A script starts in a new database, unless `tests/scripts/own_cluster.txt` lists it: see [`shared_server`].
//! `FLAREDB_SCRIPT_VARIANT` runs the scripts on another [variant](Variant) of the cluster.
//! A script that is listed in `tests/known_failures.txt` must fail on FlareDB, so that the list cannot go stale.
//! A script that runs a program of `$FLAREDB_POSTGRES_BIN`, such as pg_dump, is ignored unless that variable is set.

mod engine;
mod psql;
mod races;
mod schedules;
mod script;
mod shared_server;
mod slt;
mod variant;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
};

use libtest_mimic::{Arguments, Failed, Trial};
use tests::postgres::REFERENCE_BIN;

use crate::{
    engine::{DEFAULT_DATABASE, Engine, Instance},
    script::{Script, Suite},
    shared_server::SharedServer,
    variant::Variant,
};

/// The server measures its memory through this allocator.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The maximum number of scripts in a batch. Larger batches would save little more, and leave cores idle.
const BATCH_SCRIPTS_MAX: usize = 16;

fn main() {
    let arguments = Arguments::from_args();
    let engine = match std::env::var("FLAREDB_SCRIPT_ENGINE").as_deref() {
        Ok("postgresql") => Engine::PostgreSql,
        Ok("flaredb") | Err(_) => Engine::FlareDb,
        Ok(other) => panic!("FLAREDB_SCRIPT_ENGINE is flaredb or postgresql, not {other}"),
    };

    libtest_mimic::run(&arguments, trials(&arguments, engine)).exit();
}

/// Returns the tests. Apart from the sample, each script is in exactly one of them.
fn trials(arguments: &Arguments, engine: Engine) -> Vec<Trial> {
    // `--skip` may name any script of a batch. A matrix of races takes as long as a batch by itself.
    let uses_batches = engine == Engine::FlareDb && arguments.skip.is_empty();
    let (batch_scripts, mut single_scripts): (Vec<_>, Vec<_>) = Script::all().into_iter().partition(|script| {
        uses_batches && !script.needs_own_cluster && !script.needs_reference && script.suite != Suite::Races
    });

    let mut trials = Vec::new();
    for suite_scripts in batch_scripts.chunk_by(|left, right| left.suite == right.suite) {
        let batches = suite_scripts.chunks(BATCH_SCRIPTS_MAX);
        let count = batches.len();
        for (number, batch) in (1..).zip(batches) {
            let name = format!("{}::{}::{number}_of_{count}", engine.name(), batch[0].suite.folder());
            let scripts = batch.to_vec();
            let trial = process_trial(arguments, name, move || run_batch(engine, &scripts));
            if arguments.is_filtered_out(&trial) {
                single_scripts.extend_from_slice(batch);
            } else {
                trials.push(trial);
            }
        }
    }

    for script in single_scripts {
        let is_ignored = script.needs_reference && std::env::var_os(REFERENCE_BIN).is_none();
        let trial = process_trial(arguments, script.test_name(engine), move || run_single(engine, &script));
        trials.push(trial.with_ignored_flag(is_ignored));
    }

    if engine == Engine::FlareDb && Variant::of_this_run() == Variant::Default {
        trials.extend(sample_trials());
    }
    trials
}

/// Returns a test for each script of the [sample](variant::SAMPLE) on each other variant of the cluster.
fn sample_trials() -> Vec<Trial> {
    let engine = Engine::FlareDb.name();
    let mut trials = Vec::new();
    for (variant, _) in Variant::OTHERS {
        for script in variant::SAMPLE {
            let run = move || run_in_child_process(&format!("{engine}::{script}"), Some(variant));
            trials.push(Trial::test(format!("{engine}::{variant}::{script}"), run));
        }
    }
    trials
}

/// Returns a test that runs in a process of its own. With `--exact`, which nextest passes, that is this process.
fn process_trial(
    arguments: &Arguments,
    name: String,
    run: impl FnOnce() -> Result<(), Failed> + Send + 'static,
) -> Trial {
    if arguments.exact {
        return Trial::test(name, run);
    }
    Trial::test(name.clone(), move || run_in_child_process(&name, None))
}

fn run_single(engine: Engine, script: &Script) -> Result<(), Failed> {
    let instance = Instance::start(engine, script.suite.nodes());
    if script.needs_own_cluster {
        return script.run(&instance.database(DEFAULT_DATABASE));
    }

    let server = SharedServer::new(instance);
    if engine == Engine::PostgreSql {
        return script.run(&server.create_database());
    }
    run_and_reset(&server, script)
}

/// Runs all `scripts`, which are of one suite, and fails with the names of those that have failed.
fn run_batch(engine: Engine, scripts: &[Script]) -> Result<(), Failed> {
    let mut server = Some(SharedServer::new(Instance::start(engine, scripts[0].suite.nodes())));
    let mut failures = Vec::new();

    for script in scripts {
        // The output names the script even if that hangs or ends the process.
        let name = script.test_name(engine);
        println!("running {name}");

        let outcome = match &server {
            Some(server) => catch_unwind(AssertUnwindSafe(|| run_and_reset(server, script)))
                .unwrap_or_else(|_| Err("it has panicked".into())),
            None => run_in_child_process(&name, None),
        };
        if let Err(failure) = outcome {
            println!("{name} has failed: {}\n", failure.message().unwrap_or_default());
            failures.push(name);
            // The failure may have left anything behind, so each further script gets a new server.
            server = None;
        }
    }

    if failures.is_empty() {
        return Ok(());
    }
    Err(format!("these scripts have failed; ./dev test --scripts NAME runs one:\n  {}", failures.join("\n  ")).into())
}

fn run_and_reset(server: &SharedServer, script: &Script) -> Result<(), Failed> {
    script.run(&server.create_database())?;

    let advice = "undo that at the script's end, or list the script in tests/scripts/own_cluster.txt";
    server.reset().map_err(|error| format!("the script leaves something behind; {advice}\n{error:#}").into())
}

/// Runs the test `name`. A process can have only one cluster, because the memory limit and the spill folder are
/// process-wide. Without the name of a `variant`, it runs on that of this process.
fn run_in_child_process(name: &str, variant: Option<&str>) -> Result<(), Failed> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--exact", "--quiet", name]).envs(variant.map(|variant| (variant::VARIABLE, variant)));

    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

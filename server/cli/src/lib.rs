//! The command line. One binary runs a local demo cluster, a node of a real cluster, and the administration tools.
//!
//! ```text
//!   start             runs a `server::process::Server` until a signal comes
//!   proxy             runs a `server::proxy::ProxyServer` until a signal comes
//!   demo              starts this binary as child processes, and proxies their console
//!   backup, restore   call the crate `backup`, and so does promote
//!   the others        call the crate `tools`
//! ```
//!
//! What the whole process shares is set here: the allocator, the log, the signal handlers and the exit code. So tests can
//! run several servers in one process.

pub mod arguments;
mod backup;
mod banner;
mod demo;
mod generate;
mod hangup;
mod logging;
mod paths;
mod proxy;
mod start;

use clap::{Parser, Subcommand};
use tools::{
    cert,
    ctl::{self, CtlOptions},
    remote,
    workload::{self, WorkloadOptions},
};

use self::{demo::DemoOptions, start::StartCommand};

/// A PostgreSQL-wire, distributed SQL database.
#[derive(Debug, Parser)]
#[command(name = "flaredb", version, propagate_version = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs a whole cluster on this machine, with a web console, to try things out.
    Demo(DemoOptions),
    /// Runs one node of a cluster; without flags, a single node for this machine.
    Start(Box<StartCommand>),
    /// Gives clients one address for all nodes. Their sessions outlast the restart of a node.
    Proxy(Box<proxy::ProxyCommand>),
    /// Inspects and administers a cluster.
    Ctl(CtlOptions),
    /// Creates certificates for nodes, administrators and clients.
    Cert(cert::CertOptions),
    /// Backs up the whole cluster while clients go on writing, now or on a schedule.
    Backup(backup::BackupOptions),
    /// Restores a backup or a point in time into a new cluster, or one database into a running cluster.
    Restore(backup::RestoreOptions),
    /// Makes a standby writable. It follows its source no more.
    Promote(backup::PromoteOptions),
    /// Turns the copy of a data directory into a node of a new cluster, such as a staging system.
    Fork(tools::fork::ForkOptions),
    /// Allows a stopped node's data directory to start once at another address. A copy would need `fork` instead.
    ConfirmMove(tools::offline_store::ConfirmMoveOptions),
    /// Moves a database from PostgreSQL into a cluster, while its application goes on writing. May be repeated after a
    /// failure.
    Migrate(tools::migrate::MigrateOptions),
    /// Runs a test workload against a database, and checks the recorded transactions for anomalies.
    Workload(WorkloadOptions),
    /// Collects diagnostics for a bug report.
    Debug(tools::debug::DebugOptions),
    /// Writes shell completions or manual pages.
    #[command(subcommand)]
    Generate(generate::GenerateVerb),
}

/// Runs a command to its end.
pub fn run(cli: Cli) -> anyhow::Result<()> {
    demo::exit_with_parent()?;
    match cli.command {
        Command::Demo(options) => demo::run(options),
        Command::Start(command) => start::run(*command).inspect(|()| platform::telemetry::flush()),
        Command::Proxy(command) => proxy::run(*command),
        Command::Debug(options) => remote::print(tools::debug::run(options)),
        Command::Generate(verb) => generate::run(verb),
        Command::Ctl(options) => remote::print(ctl::answer(&options)),
        Command::Cert(options) => cert::run(options),
        Command::Backup(options) => remote::print(backup::run(options)),
        Command::Restore(options) => remote::print(backup::restore(options)),
        Command::Promote(options) => remote::print(backup::promote(options)),
        Command::Fork(options) => tools::fork::run(&options),
        Command::ConfirmMove(options) => tools::offline_store::confirm_move(&options),
        Command::Migrate(options) => tools::migrate::run(options),
        Command::Workload(options) => workload::run(options),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_contract_of_the_design_parses() {
        for line in [
            "flaredb demo",
            "flaredb demo --workload tpcc --warehouses 2 --rate 10",
            "flaredb demo --nodes 3 --data-dir d --sql-listen 127.0.0.1:5433",
            "flaredb start --data-dir d --listen h:1 --sql-listen h:2 --http-listen h:3 --join h:1,i:1 --advertise h:1 --insecure --config f",
            "flaredb start --data-dir d --join h:1 --certs-dir c --log info --log-format json",
            "flaredb ctl --endpoint h:1 cluster status --output json",
            "flaredb ctl --endpoint h:1 --output table cluster wait-ready",
            "flaredb proxy --listen h:1 --join h:2,i:2 --http-listen h:3 --certs-dir c --proxy-protocol-from 10.0.0.0/8",
            "flaredb ctl --endpoint h:1 region list",
            "flaredb ctl --endpoint h:1 region show 2",
            "flaredb ctl --endpoint h:1 region split 2 --key x",
            "flaredb ctl --endpoint h:1 region verify --all",
            "flaredb ctl --endpoint h:1 store list",
            "flaredb ctl --endpoint h:1 pd leader",
            "flaredb ctl cluster finalize-upgrade",
            "flaredb backup schedule set --to s3://b/p --every 6h --keep 14days --key-file k --endpoint h:1",
            "flaredb restore --from d --to-time -10min --database shop --as shop_before",
            "flaredb restore --follow --from d --endpoint h:1",
            "flaredb promote --from d --key-file k --endpoint h:1",
            "flaredb fork --data-dir d --name staging",
            "flaredb backup rotate-key --in d --key-command c",
            "flaredb ctl encryption retire-data-keys --store 2 --timeout 1h",
            "flaredb debug bundle --endpoint h:1 --out f",
            "flaredb migrate --from postgresql://h/shop --to h:1 --cut-over --quiet-period 5s",
            "flaredb generate completions bash",
            "flaredb generate man --out d",
            "flaredb workload init bank --dsn h:1,i:1 --dsn host=h",
            "flaredb workload run append --dsn h:1 --sessions 4 --duration 5 --isolation repeatable-read --rate 10 --history f",
            "flaredb workload check f --level strict",
            "flaredb workload check write-skew f",
            "flaredb workload tpcc init --dsn h:1 --warehouses 4 --items 1000 --customers 30 --split",
            "flaredb workload tpcc run --dsn h:1,i:1 --sessions 4 --duration 5 --think-times --output json",
            "flaredb workload tpcc check --dsn h:1",
            "flaredb ctl unsafe-recover survey --data-dir d --out f",
            "flaredb ctl unsafe-recover plan --lost 2,3 --out p f g",
            "flaredb ctl unsafe-recover apply --data-dir d --plan p --yes",
        ] {
            if let Err(e) = Cli::try_parse_from(line.split(' ')) {
                panic!("{line}: {e}");
            }
        }
    }
}

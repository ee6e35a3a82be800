//! `ctl login`: restores access when no SQL login works.

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use clap::Subcommand;
use platform::admin_api::{ResetLoginRulesRequest, SetPasswordRequest};
use serde_json::json;

use super::{Client, describe_status};
use crate::output::{Output, render_fields};

#[derive(Debug, Subcommand)]
pub(super) enum LoginCommand {
    /// Gives a role LOGIN and a password without expiry. Prompts for the password, or reads it from standard input.
    SetPassword {
        /// An existing role, such as postgres.
        role: String,
    },
    /// Restores the default login rules, as ALTER SYSTEM RESET hba does.
    ResetRules,
}

pub(super) async fn run(client: &mut Client, verb: &LoginCommand, output: Output) -> anyhow::Result<String> {
    let outcome = match verb {
        LoginCommand::SetPassword { role } => {
            let verifier = scram::verifier(&read_password()?, uuid::Uuid::new_v4().as_bytes());
            client.set_password(SetPasswordRequest { role: role.clone(), verifier }).await.map_err(describe_status)?;
            format!("{role} has the new password")
        }
        LoginCommand::ResetRules => {
            client.reset_login_rules(ResetLoginRulesRequest {}).await.map_err(describe_status)?;
            "the default login rules hold".to_owned()
        }
    };

    Ok(render_fields([("outcome", json!(outcome))], output))
}

fn read_password() -> anyhow::Result<String> {
    let password = if std::io::stdin().is_terminal() {
        let first = rpassword::prompt_password("New password: ")?;
        ensure!(first == rpassword::prompt_password("Again: ")?, "the two passwords differ");
        first
    } else {
        let line = std::io::stdin().lines().next().transpose().context("the password must be text in UTF-8")?;
        // Windows begins a file with a byte order mark, and `$(…)` leaves the CR of its last line.
        line.unwrap_or_default().trim_start_matches('\u{feff}').trim_end_matches('\r').to_owned()
    };
    ensure!(!password.contains(['\r', '\0']), "the password has a carriage return or a zero byte; is it UTF-16?");
    ensure!(!password.is_empty(), "the password is empty");
    Ok(password)
}

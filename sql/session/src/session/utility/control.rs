//! Runs the statements that control a session: SHOW, DISCARD, DEALLOCATE, CLOSE, NOTIFY, LISTEN and UNLISTEN.

use std::sync::Arc;

use catalog::{
    error::SqlResult,
    types::{Datum, FormatSettings, PgType},
};
use gateway::{notification::Change, notify};
use pg::control::{ControlStatement, DiscardTarget};

use crate::{
    field::Field,
    keyplan::run::Rows,
    session::{
        Session, TransactionAccess,
        protocol::step::RowShape,
        settings::{
            Settings,
            definitions::{ROLE_SETTING, SESSION_AUTHORIZATION_SETTING},
            descriptions::short_description,
        },
        state::{CommandTag, RunningStatement, completed_statement_with_rows, no_statement_error},
    },
};

impl Session {
    /// Runs a control statement. `single` means that it is alone in its message and outside of a transaction. The
    /// futures of rare statements are boxed, to keep this future small for BEGIN and COMMIT.
    pub(crate) async fn run_session_control_statement(
        &mut self,
        statement: &ControlStatement,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        if let Some(action) = change_of_session(statement) {
            self.state.settings.check_not_security_restricted(action)?;
        }

        let tag = match statement {
            ControlStatement::Transaction(control) => self.run_transaction_statement(control, single).await?,
            ControlStatement::Show(name) => return self.run_show(name),
            ControlStatement::Discard(target) => Box::pin(self.run_discard(*target, single)).await?,
            ControlStatement::Deallocate(None) => {
                self.state.prepared_statements.clear();
                "DEALLOCATE ALL"
            }
            ControlStatement::Deallocate(Some(name)) => {
                self.state.prepared_statements.remove(name).ok_or_else(|| no_statement_error(name))?;
                "DEALLOCATE"
            }
            ControlStatement::Close(None) => {
                self.state.portals.close_all_cursors()?;
                "CLOSE CURSOR ALL"
            }
            ControlStatement::Close(Some(name)) => {
                self.state.portals.close_cursor(name)?;
                "CLOSE CURSOR"
            }
            ControlStatement::Notify { channel, payload } => {
                self.ensure_open_transaction()?;
                self.gateway.check_not_standby("NOTIFY")?;
                self.backend.pending.lock().notify(channel, payload)?;
                "NOTIFY"
            }
            ControlStatement::Listen(channel) => {
                self.transaction().queue_listen_change(Change::Listen(channel.clone()))?;
                "LISTEN"
            }
            ControlStatement::Unlisten(channel) => {
                let change = channel.clone().map_or(Change::UnlistenAll, Change::Unlisten);
                self.transaction().queue_listen_change(change)?;
                "UNLISTEN"
            }
        };
        Ok(RunningStatement::new_completed(tag))
    }

    /// Runs SHOW for the setting `name`, for `all`, or for the node's counter `flaredb.planner_runs`.
    fn run_show(&mut self, name: &str) -> SqlResult<RunningStatement> {
        let runs = self.node.planner_runs().to_string();
        let rows: Vec<Vec<Datum>> = match name.to_lowercase().as_str() {
            "all" => {
                let description = |name: &str| short_description(name).map_or(Datum::Null, Datum::text);
                let row = |(name, value): (&str, &str)| vec![Datum::text(name), Datum::text(value), description(name)];
                self.view().settings_with_transaction_modes()?.all().map(row).collect()
            }
            "flaredb.planner_runs" => vec![vec![Datum::text(runs)]],
            _ => vec![vec![Datum::text(self.view().settings_with_transaction_modes()?.show(name)?)]],
        };
        Ok(completed_with_text_rows(&self.state.settings.format, "SHOW", rows))
    }

    /// Runs DISCARD, and returns its command tag.
    async fn run_discard(&mut self, target: DiscardTarget, single: bool) -> SqlResult<&'static str> {
        Ok(match target {
            DiscardTarget::All => {
                self.view().prevent_in_transaction_block("DISCARD ALL")?;

                // A value of `None` resets the setting.
                let is_local = false;
                for name in [SESSION_AUTHORIZATION_SETTING, ROLE_SETTING] {
                    self.settings_editor().assign_setting(name, None, is_local)?;
                }
                self.state.prepared_statements.clear();
                self.state.portals.clear();
                self.backend.sequences.forget();
                self.backend.advisory.unlock_all().await;
                self.gateway.channels().unlisten(self.backend.pid, None);
                self.settings_editor().reset_all();
                self.drop_temp_objects(single).await?;
                "DISCARD ALL"
            }
            DiscardTarget::Plans => {
                self.state.prepared_statements.discard_plans();
                "DISCARD PLANS"
            }
            DiscardTarget::Sequences => {
                self.backend.sequences.forget();
                "DISCARD SEQUENCES"
            }
            DiscardTarget::Temporary => {
                self.drop_temp_objects(single).await?;
                "DISCARD TEMP"
            }
        })
    }
}

impl TransactionAccess<'_> {
    /// Queues a LISTEN or UNLISTEN, which takes effect at COMMIT.
    fn queue_listen_change(&mut self, change: Change) -> SqlResult<()> {
        self.get_or_begin_transaction()?;
        let mut pending = self.backend.pending.lock();
        if matches!(change, Change::Listen(_)) {
            notify::check_room_for_channels(pending.change_count() + 1)?;
        }
        pending.change(change);
        Ok(())
    }
}

/// Returns the words for a statement that changes the session for good, as they complete "cannot …".
fn change_of_session(statement: &ControlStatement) -> Option<&'static str> {
    match statement {
        ControlStatement::Transaction(_) | ControlStatement::Show(_) | ControlStatement::Notify { .. } => None,
        ControlStatement::Discard(_) => Some("execute DISCARD"),
        ControlStatement::Deallocate(_) => Some("execute DEALLOCATE"),
        ControlStatement::Close(_) => Some("execute CLOSE"),
        ControlStatement::Listen(_) => Some("execute LISTEN"),
        ControlStatement::Unlisten(_) => Some("execute UNLISTEN"),
    }
}

/// Returns the result columns of SHOW for the setting `name`, or for `all`.
pub(crate) fn show_fields(name: &str, settings: &Settings) -> Arc<[Field]> {
    if name.eq_ignore_ascii_case("all") {
        return Arc::new(["name", "setting", "description"].map(|name| Field::computed(name, PgType::Text)));
    }
    Arc::new([Field::computed(settings.setting_display_name(name), PgType::Text)])
}

/// Returns a completed statement with this command tag and these rows, whose columns are all of type text.
fn completed_with_text_rows(format: &FormatSettings, tag: &str, rows: Vec<Vec<Datum>>) -> RunningStatement {
    let width = rows.first().map_or(1, Vec::len);
    let types = vec![PgType::Text.plain(); width];
    let shape = Arc::new(RowShape { types, settings: format.clone() });

    let count = rows.len();
    let datums = rows.into_iter().flatten().collect();
    completed_statement_with_rows(shape, Rows { count, datums }, CommandTag::Fixed(tag.to_owned()))
}

//! System tables about the session that reads them: its settings, prepared statements and cursors.

use std::sync::atomic::Ordering;

use catalog::{
    error::SqlResult,
    name::PG_CATALOG,
    system_table::{SystemTable, text, truth},
    types::{Datum, PgType},
};
use gateway::login::{
    self,
    rules::{ClientCert, Method, Rule, Word},
    user_maps::Mapping,
};
use pg::Value;
use system::access::privileges;

use crate::session::{
    SessionView,
    settings::{
        Settings,
        definitions::ignored_setting_default,
        descriptions::{DESCRIBED, convert_to_unit},
    },
    state::{CursorHoldState, Portals, PreparedStatements},
};

fn text_or_null(value: &str) -> Datum {
    if value.is_empty() { Datum::Null } else { text(value) }
}

fn pg_settings(settings: &Settings) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_settings");
    let default = Settings::default();
    let mut at_login = settings.clone();
    at_login.reset_all();

    for (name, value) in settings.all() {
        // Like PostgreSQL, omit the few settings that have no description.
        let Some(description) = DESCRIBED.get(&name.to_lowercase()) else { continue };
        let in_own_unit = |value: &str| text(convert_to_unit(value, description.unit));
        let value_in = |settings: &Settings| settings.show(name).map_or(Datum::Null, in_own_unit);
        let is_changed = at_login.show(name).is_ok_and(|first| first != value);
        let source = if is_changed { "session" } else { settings.login_value_source(name) };

        let mut row = vec![
            ("name", text(name)),
            ("setting", in_own_unit(value)),
            ("unit", text_or_null(description.unit)),
            ("vartype", text(description.vartype)),
            ("source", text(source)),
            ("boot_val", value_in(&default)),
            ("reset_val", value_in(&at_login)),
            ("pending_restart", truth(false)),
        ];

        let is_ignored = ignored_setting_default(name).is_some();
        row.extend(description.rest.iter().map(|(column, value)| match *column {
            "extra_desc" if is_ignored => (*column, text("This parameter has no effect in FlareDB.")),
            _ => (*column, text_or_null(value)),
        }));
        rows.push(&row);
    }
    rows
}

/// Returns the rows of a system view that the session itself fills, such as `pg_settings`; `None` for any other.
pub(super) fn session_system_view(
    name: &str,
    view: &SessionView<'_>,
    statements: &PreparedStatements,
    portals: &Portals,
) -> SqlResult<Option<SystemTable>> {
    let rows = match name {
        "pg_settings" => pg_settings(&view.settings_with_transaction_modes()?),
        "pg_prepared_statements" => pg_prepared_statements(statements),
        "pg_hba_file_rules" => {
            let catalog = view.snapshot();
            pg_hba_file_rules(login::rules_in_force(catalog.roles(), catalog.configuration(), view.gateway.trust())?)
        }
        "pg_ident_file_mappings" => pg_ident_file_mappings(view.snapshot().configuration().user_maps()?),
        "pg_file_settings" => pg_file_settings(&view.snapshot()),
        "pg_cursors" => pg_cursors(portals),
        _ => return Ok(None),
    };
    Ok(Some(rows))
}

/// Builds `pg_file_settings` from the values of ALTER SYSTEM, which are in no file.
fn pg_file_settings(catalog: &catalog::CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_file_settings");
    for (number, (name, value)) in (1..).zip(&catalog.configuration().listed_parameters()) {
        let applied = ("applied", truth(true));
        rows.push(&[("seqno", Datum::Int4(number)), ("name", text(name)), ("setting", text(value)), applied]);
    }
    rows
}

/// Builds `pg_hba_file_rules` from the login rules. Its `error` column is NULL, because rules are validated when set.
fn pg_hba_file_rules(rules: &[Rule]) -> SystemTable {
    let word = |text: &str| Value::Text(text.to_owned());
    let list = |words: &[Word]| privileges::array(words.iter().map(|word| word.text.clone()));
    let row = |(number, rule): (i32, &Rule)| {
        let method = match rule.method {
            Method::Trust => "trust",
            Method::Reject => "reject",
            Method::Scram => "scram-sha-256",
            Method::Md5 => "md5",
            Method::Cert => "cert",
            Method::OAuth => "oauth",
            Method::Ldap => "ldap",
        };
        let option =
            rule.client_cert.map(|check| if check == ClientCert::VerifyCa { "verify-ca" } else { "verify-full" });
        let mut options = rule.shown_options.clone();
        options.extend(option.map(|option| format!("clientcert={option}")));

        vec![
            Value::Int4(number),
            Value::Null,
            Value::Int4(rule.line as i32),
            word(rule.tls.map_or("host", |tls| if tls { "hostssl" } else { "hostnossl" })),
            list(&rule.databases),
            list(&rule.users),
            rule.network.map_or(word("all"), |network| word(&network.addr().to_string())),
            rule.network.map_or(Value::Null, |network| word(&network.netmask().to_string())),
            word(method),
            if options.is_empty() { Value::Null } else { privileges::array(options.into_iter()) },
            Value::Null,
        ]
    };

    let mut rows = SystemTable::of(PG_CATALOG, "pg_hba_file_rules");
    rows.extend((1..).zip(rules).map(row).collect());
    rows
}

/// Builds `pg_ident_file_mappings` from the user maps.
fn pg_ident_file_mappings(mappings: &[Mapping]) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_ident_file_mappings");
    for (number, mapping) in (1..).zip(mappings) {
        rows.push(&[
            ("map_number", Datum::Int4(number)),
            ("line_number", Datum::Int4(mapping.line as i32)),
            ("map_name", text(&mapping.map)),
            ("sys_name", text(&mapping.identity)),
            ("pg_username", text(&mapping.role.text)),
        ]);
    }
    rows
}

fn pg_cursors(portals: &Portals) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_cursors");
    for (name, cursor) in portals.iter() {
        let Some(named) = &cursor.prepared.named else { continue };
        rows.push(&[
            ("name", text(name)),
            ("statement", text(&named.statement)),
            ("is_holdable", truth(cursor.hold != CursorHoldState::No)),
            ("is_binary", truth(cursor.cursor.is_some_and(|options| options.is_binary))),
            ("is_scrollable", truth(cursor.is_scrollable())),
            ("creation_time", Datum::TimestampTz(named.at_us as i64)),
        ]);
    }
    rows
}

fn pg_prepared_statements(statements: &PreparedStatements) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_prepared_statements");
    for (name, prepared) in statements.iter() {
        let Some(named) = prepared.named.as_ref().filter(|_| !name.is_empty()) else { continue };
        let type_list = |types: Vec<PgType>| {
            let names = Vec::from_iter(types.iter().map(|pg_type| pg_type.oid().to_string()));
            text(format!("{{{}}}", names.join(",")))
        };
        let fields = prepared.plan.fields.as_ref();
        let result_types = fields.map(|fields| fields.iter().map(|field| field.column_type.pg_type).collect());
        rows.push(&[
            ("name", text(name)),
            ("statement", text(&named.statement)),
            ("prepare_time", Datum::TimestampTz(named.at_us as i64)),
            ("parameter_types", type_list(prepared.plan.param_types.clone())),
            ("result_types", result_types.map_or(Datum::Null, type_list)),
            ("from_sql", truth(named.by_sql)),
            ("custom_plans", Datum::Int8(named.plan_counts[0].load(Ordering::Relaxed))),
            ("generic_plans", Datum::Int8(named.plan_counts[1].load(Ordering::Relaxed))),
        ]);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_in_the_settings_own_units() {
        let shown = [("4MB", "kB"), ("4GB", "8kB"), ("2s", "ms"), ("1min", "ms"), ("0", "ms"), ("1.1", ""), ("on", "")];
        let shown = shown.map(|(value, unit)| convert_to_unit(value, unit));
        assert_eq!(shown, ["4096", "524288", "2000", "60000", "0", "1.1", "on"]);
    }
}

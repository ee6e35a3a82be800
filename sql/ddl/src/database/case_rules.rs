//! Decides whether a new database takes the cases of letters from its locale provider everywhere, as PostgreSQL 18 does
//! ([`DatabaseLocale::has_provider_cases`]). Index keys and stored columns hold the results, so that never changes later.

use catalog::{CatalogSnapshot, error::SqlResult};
use gateway::Gateway;
use pg::collation::DatabaseLocale;
use proto::version::Feature;

/// Returns `locale`, which has the rules of `template`, with the provider's cases if the new database can have them.
pub(super) async fn choose(
    gateway: &Gateway,
    template: &CatalogSnapshot,
    locale: DatabaseLocale,
) -> SqlResult<DatabaseLocale> {
    // The copy of a table keeps its keys, and so needs the rules that made them.
    if locale.of_provider.is_none() || template.tables().next().is_some() {
        return Ok(locale);
    }

    let version = gateway.config().pd.cluster_version().await?;
    Ok(DatabaseLocale { has_provider_cases: version.allows(Feature::ProviderCases), ..locale })
}

//! The keys and values of the cluster's [configuration](crate::configuration), and of the record that all roles share.
//! Cluster version 8 has both under one key.

use std::sync::Arc;

use bytes::Bytes;
use kv::Txn;
use prost::Message;

use super::{CONFIGURATION, id_key, role_key};
use crate::{
    CatalogSnapshot, Roles,
    configuration::{ConfigurationChange, stored::StoredPart},
    envelope::versioned,
    error::SqlResult,
    role::records::RoleKey,
};

/// The id of the configuration's record in its system table. The other ids are those of `proto::settings::Setting`.
pub(super) const RECORD_ID: u32 = 0;

/// Returns the writes that give the committed catalog `old` these `roles`' shared record, and the `change`. `None`
/// deletes a key.
pub(super) fn writes(
    old: &CatalogSnapshot,
    roles: &Roles,
    change: Option<&ConfigurationChange>,
) -> Vec<(Bytes, Option<Bytes>)> {
    let stored = &old.cluster.configuration;
    let parts = change.map(|change| stored.parts_for(&change.edited, change.allows_record));

    let mut writes = Vec::new();
    let mut version_8 = Arc::clone(stored.version_8());
    for part in parts.unwrap_or_default() {
        match part {
            StoredPart::Version8(fields) => version_8 = fields,
            StoredPart::Record(record) => {
                writes.push((id_key(CONFIGURATION, RECORD_ID), record.as_deref().map(versioned)));
            }
            StoredPart::Number(setting, value) => {
                let value = value.map(|value| Bytes::copy_from_slice(&value.to_be_bytes()));
                writes.push((id_key(CONFIGURATION, setting as u32), value));
            }
        }
    }

    let shared = roles.shared_record();
    if shared != old.roles().shared_record() || version_8 != *stored.version_8() {
        // Two Protobuf messages in a row read as one that has the fields of both.
        let value = [&versioned(&shared)[..], &version_8.encode_to_vec()[..]].concat();
        writes.push((role_key(RoleKey::Shared), Some(value.into())));
    }
    writes
}

/// Writes a change of the configuration in `txn`, whose cluster part is `catalog`. The caller must raise the catalog
/// version without a journal entry, so that the gateways load the cluster part again.
pub fn put(txn: &Txn, catalog: &CatalogSnapshot, change: &ConfigurationChange) -> SqlResult<()> {
    for (key, value) in writes(catalog, catalog.roles(), Some(change)) {
        match value {
            Some(value) => txn.put(key, value)?,
            None => txn.delete(key)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::settings::Setting;

    use super::*;
    use crate::{database, store::journal::catalog_of};

    type Rows = BTreeMap<Bytes, Bytes>;

    /// The shared record as cluster version 8 defines it, without grants and stashes.
    #[derive(Clone, PartialEq, Message)]
    struct Version8Record {
        #[prost(bytes = "vec", tag = "5")]
        secret: Vec<u8>,
        #[prost(string, optional, tag = "6")]
        login_rules: Option<String>,
        #[prost(btree_map = "string, string", tag = "7")]
        placement: BTreeMap<String, String>,
        #[prost(btree_map = "string, string", tag = "8")]
        system_settings: BTreeMap<String, String>,
    }

    fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    fn old_record() -> Version8Record {
        Version8Record {
            secret: b"secret".to_vec(),
            login_rules: Some("host all all all trust".to_owned()),
            placement: texts(&[("replicas", "5")]),
            system_settings: texts(&[("flaredb.gc_retention", "2h"), ("ident", "m a b"), ("lock_timeout", "1s")]),
        }
    }

    fn load(rows: &Rows) -> CatalogSnapshot {
        catalog_of(rows.iter().map(|(key, value)| (&key[..], &value[..])), database::NONE).unwrap()
    }

    fn shared_record(rows: &Rows) -> Version8Record {
        crate::envelope::record_of(&rows[&role_key(RoleKey::Shared)]).unwrap()
    }

    fn commit(rows: &mut Rows, writes: Vec<(Bytes, Option<Bytes>)>) {
        for (key, value) in writes {
            rows.remove(&key);
            rows.extend(value.map(|value| (key, value)));
        }
    }

    fn set(rows: &mut Rows, name: &str, text: Option<&str>, allows_record: bool) {
        let catalog = load(rows);
        let base = Arc::clone(catalog.configuration());
        let edited = Arc::new(base.with_parameter(name, text).unwrap());
        commit(rows, writes(&catalog, catalog.roles(), Some(&ConfigurationChange { base, edited, allows_record })));
    }

    #[test]
    fn version_8_keeps_its_format() {
        let mut expected = old_record();
        let mut rows = Rows::from([(role_key(RoleKey::Shared), versioned(&expected))]);

        set(&mut rows, "cron.log_run", Some("no"), false);
        expected.system_settings.extend(texts(&[("cron.log_run", "off")]));
        assert_eq!(shared_record(&rows), expected);

        let catalog = load(&rows);
        let mut roles = Roles::clone(catalog.roles());
        roles.secret = Bytes::from_static(b"other");
        commit(&mut rows, writes(&catalog, &roles, None));
        assert_eq!(shared_record(&rows), Version8Record { secret: b"other".to_vec(), ..expected });
        assert_eq!(rows.len(), 1);
    }

    #[test]
    fn the_first_change_under_version_9_moves_everything() {
        let number = (id_key(CONFIGURATION, Setting::DownAfter as u32), 60_000u64.to_be_bytes().to_vec().into());
        let mut rows = Rows::from([(role_key(RoleKey::Shared), versioned(&old_record())), number]);
        let before = Arc::clone(load(&rows).configuration());
        let listed =
            [("flaredb.down_after", "1min"), ("flaredb.gc_retention", "2h"), ("lock_timeout", "1s"), ("replicas", "5")];
        assert_eq!(before.listed_parameters(), texts(&listed));

        set(&mut rows, "lock_timeout", None, true);
        assert_eq!(Vec::from_iter(rows.keys().cloned()), [role_key(RoleKey::Shared), id_key(CONFIGURATION, RECORD_ID)]);
        assert_eq!(shared_record(&rows), Version8Record { secret: b"secret".to_vec(), ..Version8Record::default() });

        // This transaction has begun before the upgrade was finalized.
        set(&mut rows, "lock_timeout", Some("1s"), false);
        assert_eq!(load(&rows).configuration(), &before);
    }
}

"""A rolling upgrade, a rollback and a second upgrade with every feature in use. `__main__` describes the run."""

# `OLDEST` and `LATEST` of proto/src/version.rs.
OLD_CLUSTER_VERSION = 8
NEW_CLUSTER_VERSION = 9

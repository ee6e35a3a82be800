apiVersion: v2
name: flaredb
description: The operator of FlareDB, a distributed SQL database that speaks PostgreSQL's wire protocol, and a cluster
type: application
# packaging/build sets both versions to that of Cargo.toml.
version: "0.3.0"
appVersion: "0.3.0"
kubeVersion: ">=1.31.0-0"

apiVersion: v2
name: flaredb
description: A distributed SQL database that speaks PostgreSQL's wire protocol
type: application
# packaging/build sets both versions to that of Cargo.toml.
version: "0.2.0"
appVersion: "0.2.0"
kubeVersion: ">=1.25.0-0"

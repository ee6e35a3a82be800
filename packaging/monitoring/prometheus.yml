# An example configuration of Prometheus. The targets are the three nodes of `flaredb demo`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: flaredb
    static_configs:
      # The --http-listen address of every node.
      - targets: ["127.0.0.1:5634", "127.0.0.1:5635", "127.0.0.1:5636"]
    # Nodes without --certs-dir and --insecure ask for a copy of the file METRICS_TOKEN of their data directory:
    #authorization:
    #  credentials_file: /etc/prometheus/flaredb.token
    # Nodes with --certs-dir ask for the client certificate of a role that has pg_monitor:
    #   flaredb cert create-client prometheus --ca-dir ca --certs-dir certs
    #   CREATE ROLE prometheus LOGIN IN ROLE pg_monitor;
    #scheme: https
    #tls_config:
    #  ca_file: certs/ca.crt
    #  cert_file: certs/client.prometheus.crt
    #  key_file: certs/client.prometheus.key

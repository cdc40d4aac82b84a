# Scrapes a secured cluster. The certificate is that of a role with MONITOR: deploy/README.md.
global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: kula
    scheme: https
    tls_config: {ca_file: certs/ca.crt, cert_file: certs/client.crt, key_file: certs/client.key}
    static_configs:
      - targets: ["db-1.example:7080", "db-2.example:7080", "db-3.example:7080"]
        labels:
          # Each further cluster gets an entry in static_configs, with a name of its own here.
          kula_cluster: production
          # Remove this label if the cluster needs no backups.
          kula_backups: "on"

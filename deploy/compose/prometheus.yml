# Scrapes the cluster of deploy/compose.yaml. For production, start from deploy/prometheus/prometheus.yml, which
# verifies the nodes' certificates and uses a read-only token.
rule_files: [rules.yml]

scrape_configs:
  - job_name: holdline
    scrape_interval: 5s
    scheme: https
    tls_config:
      insecure_skip_verify: true
    authorization:
      credentials_file: /run/secrets/admin.token
    static_configs:
      - targets: ["node1:8060", "node2:8060", "node3:8060"]
        labels: {cluster: compose}

# Scrapes one Holdline cluster. The rules and dashboards require the job name `holdline` and the label `cluster`.
rule_files: [rules.yml]

scrape_configs:
  - job_name: holdline
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: admin-ca.pem               # copy it from the data directory of any node
    authorization:
      credentials_file: holdline.token    # holdline token create prometheus --role viewer --ttl forever
    static_configs:
      - targets: ["10.0.0.1:8060", "10.0.0.2:8060", "10.0.0.3:8060"]
        labels: {cluster: prod}

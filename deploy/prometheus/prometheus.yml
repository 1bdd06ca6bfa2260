# Scrapes one cluster. Rules and dashboards need the job's name and the label `cluster`.
rule_files: [rules.yml]

scrape_configs:
  - job_name: holdline
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: admin-ca.pem               # from any node's data folder
    authorization:
      credentials_file: holdline.token    # holdline token create prometheus --role viewer --ttl forever
    static_configs:
      - targets: ["10.0.0.1:8060", "10.0.0.2:8060", "10.0.0.3:8060"]
        labels: {cluster: prod}

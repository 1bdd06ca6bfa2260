apiVersion: 1
providers:
  - {name: holdline, type: file, options: {path: /etc/grafana/dashboards}}

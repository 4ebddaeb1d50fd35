# An example configuration. Use one job per bus, with a name that starts with "unibus".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: unibus
    scheme: https
    tls_config:
      ca_file: ../tls/ca.crt
    static_configs:
      - targets: ["n1.example:8470", "n2.example:8470", "n3.example:8470"]

  # If you run a gateway:
  # - job_name: unibus-gateway
  #   static_configs:
  #     - targets: ["127.0.0.1:8471"]

global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: vltava
    authorization: {credentials_file: secrets/metrics.token}
    static_configs:
      - targets: ["broker-1:9644", "broker-2:9644", "broker-3:9644"]

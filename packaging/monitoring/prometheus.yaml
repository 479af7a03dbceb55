# A Prometheus configuration that scrapes three nodes and loads riverrun's alerts.
global:
  scrape_interval: 15s
rule_files:
  - alerts.yaml
scrape_configs:
  - job_name: riverrun
    static_configs:
      - targets: ["node-1:9180", "node-2:9180", "node-3:9180"]
  # A standby also scrapes its copier:
  # - job_name: riverrun-mirror
  #   static_configs:
  #     - targets: ["copier:9181"]

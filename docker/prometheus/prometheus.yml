global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: synapse
    static_configs:
      - targets: [n1:7403, n2:7403, n3:7403]
    file_sd_configs:
      - files: [more-nodes.yml]

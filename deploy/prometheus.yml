# Each cluster needs its own job, with a name that begins with raftkv.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [../docs/prometheus/rules.yml]
scrape_configs:
  - job_name: raftkv
    static_configs:
      - targets: ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080"]
        # The backup that the alerts expect: archive or file.
        labels: {backup: archive}

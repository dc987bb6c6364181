# Scrapes one Redoubt cluster, and loads its alerts: prometheus --config.file=prometheus.yml
# Give each cluster a job of its own, whose name begins with "redoubt": the alerts go by that.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: redoubt
    static_configs:
      # The http-port of every node. These are those of make up.
      - targets: ["127.0.0.1:7300", "127.0.0.1:7301", "127.0.0.1:7302",
                  "127.0.0.1:7303", "127.0.0.1:7304", "127.0.0.1:7305"]

    # With a password, after ACL SETUSER prometheus on >PASSWORD +info:
    # basic_auth: {username: prometheus, password_file: /etc/prometheus/redoubt-password}

    # With TLS:
    # scheme: https
    # tls_config: {ca_file: ca.crt, cert_file: client.crt, key_file: client.key}

# Gives the Prometheus of monitoring.yml the metrics token of secured.yml. In this directory, after make-secrets:
#   docker compose -f secured.yml -f monitoring.yml -f monitoring-token.yml up

services:
  prometheus:
    volumes:
      - ./prometheus/secured.yml:/etc/prometheus/prometheus.yml:ro
      - ./secrets/prometheus:/etc/prometheus/secrets:ro

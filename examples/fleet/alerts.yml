# Prometheus's alerting rules for metrics.py, for machines that report once a minute.
groups:
  - name: fleet
    rules:
      - alert: FleetMachineSilent
        # A machine's own clock gives the time. With abs, a clock that is ahead cannot hide a silence.
        # Unlike time(), timestamp() is the time of the scrape, so the wait since then does not count as silence.
        expr: abs(timestamp(fleet_last_report_timestamp_seconds) - fleet_last_report_timestamp_seconds) > 120
        # After an outage of the bus, every report is old. This wait lets the machines report again.
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.machine }} is silent"

      - alert: FleetScrapeFailing
        expr: up{job="fleet"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The fleet's reports cannot be read
          description: No machine is watched. Check metrics.py and the bus.

# Values of the chart prometheus-adapter: metrics by which a HorizontalPodAutoscaler can scale memring.
#   helm install prometheus-adapter prometheus-community/prometheus-adapter --values prometheus-adapter.yaml
# The metrics need the labels namespace and pod, which a ServiceMonitor sets. deploy/chart/memring/README.md has their targets.
# tests/e2e/adapter.py runs each query in a real Prometheus.
rules:
  custom:
    # Client commands.
    - seriesQuery: memcached_commands_total{namespace!="",pod!=""}
      resources: &resources
        overrides:
          namespace: {resource: namespace}
          pod: {resource: pod}
      name: {as: memring_operations_per_second}
      metricsQuery: sum(rate(<<.Series>>{<<.LabelMatchers>>}[2m])) by (<<.GroupBy>>)
    # Evictions of live items. More nodes have more memory.
    - seriesQuery: memcached_items_evicted_total{namespace!="",pod!=""}
      resources: *resources
      name: {as: memring_evictions_per_second}
      metricsQuery: sum(rate(<<.Series>>{<<.LabelMatchers>>}[2m])) by (<<.GroupBy>>)
    # Percentage of commands that took more than 10 ms. The time must be a bucket of the histogram: see docs/reference/metrics.md. A node
    # without clients has no histogram, and counts as 0.
    - seriesQuery: memring_requests_in_flight{namespace!="",pod!=""}
      resources: *resources
      name: {as: memring_slow_commands_percent}
      metricsQuery: >-
        100 * (sum(rate(memring_request_duration_seconds_count{<<.LabelMatchers>>}[2m])) by (<<.GroupBy>>)
        - sum(rate(memring_request_duration_seconds_bucket{<<.LabelMatchers>>,le="0.01"}[2m])) by (<<.GroupBy>>))
        / clamp_min(sum(rate(memring_request_duration_seconds_count{<<.LabelMatchers>>}[2m])) by (<<.GroupBy>>), 0.001)
        or 0 * sum(<<.Series>>{<<.LabelMatchers>>}) by (<<.GroupBy>>)

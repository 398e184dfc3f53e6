# A test of the rules of `mews metrics alerts`, for `promtool test rules`.
rule_files: [alerts.yml]
tests:
  - name: a lasting problem fires, and two reboots in a row do not
    interval: 1m
    input_series:
      - { series: 'mews_pressing_problems{code="missing-copies",severity="error"}', values: 1x10 }
      - { series: 'mews_pressing_problems{code="node-down",severity="error",id="a"}', values: 1 1 1 0 0 0 }
      - { series: 'mews_pressing_problems{code="node-down",severity="error",id="b"}', values: 0 0 1 1 1 0 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - { labels: 'ALERTS{alertname="MewsProblem",alertstate="firing",code="missing-copies",severity="error"}', value: 1 }

  - name: a planned absence fires only after its time
    interval: 1m
    input_series:
      - { series: 'up{job="mews",instance="a"}', values: 1x60 }
      - { series: 'up{job="mews",instance="b"}', values: 0x60 }
      - { series: 'cluster_healthy{job="mews",instance="a"}', values: 0x60 }
      - { series: 'cluster_storage_nodes{job="mews",instance="a"}', values: 3x60 }
      - { series: 'cluster_storage_nodes_ok{job="mews",instance="a"}', values: 2x60 }
      - { series: 'mews_storage_nodes_away{job="mews",instance="a"}', values: 1x30 0x30 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 25m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - { labels: '{alertname="MewsDown"}', value: 1 }
          - { labels: '{alertname="MewsDegraded"}', value: 1 }

  - name: each full quota has an alert with its name, or else with its ID
    interval: 1m
    input_series:
      - { series: 'mews_pressing_problems{code="quota-full",severity="warning",id="1d",name="photos"}', values: 1x10 }
      - { series: 'mews_pressing_problems{code="quota-full",severity="warning",id="GK1"}', values: 1x10 }
    alert_rule_test:
      - alertname: MewsProblem
        eval_time: 4m
        exp_alerts:
          - exp_labels: { code: quota-full, severity: warning, id: 1d, name: photos }
            exp_annotations:
              summary: Mews has the problem quota-full (photos)
              description: "`mews status` shows its cause and the next step."
          - exp_labels: { code: quota-full, severity: warning, id: GK1 }
            exp_annotations:
              summary: Mews has the problem quota-full (GK1)
              description: "`mews status` shows its cause and the next step."

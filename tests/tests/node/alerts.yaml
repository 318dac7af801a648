# What the rules say of made-up nodes: `promtool test rules`.
rule_files: [../../../config/prometheus/alerts.yaml]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      - { series: 'up{job="brokerd", instance="a"}', values: "1x20" }
      - { series: 'up{job="brokerd", instance="b"}', values: "1x4 0x16" }
      - { series: 'brokerd_cluster_members_up{instance="a"}', values: "2x20" }
      - { series: 'brokerd_cluster_members_up{instance="b"}', values: "1x20" }
      - { series: 'brokerd_messages_dropped_not_kept_total{instance="a"}', values: "0x20" }
      - { series: 'brokerd_messages_dropped_not_kept_total{instance="b"}', values: "0x10 1+1x10" }
      # 99 of 100 commits take half a second to a second.
      - { series: 'brokerd_store_commit_seconds_bucket{instance="a", le="0.5"}', values: "0+1x40" }
      - { series: 'brokerd_store_commit_seconds_bucket{instance="a", le="1"}', values: "0+100x40" }
      - { series: 'brokerd_store_commit_seconds_bucket{instance="a", le="+Inf"}', values: "0+100x40" }
    alert_rule_test:
      - { eval_time: 2m, alertname: BrokerdDown }
      - eval_time: 5m
        alertname: BrokerdDown
        exp_alerts:
          - exp_labels: { severity: critical, job: brokerd, instance: b }
            exp_annotations:
              summary: "b does not answer"
              description: "The other nodes serve its clients. Run on any of them: brokerctl status"
      - eval_time: 5m
        alertname: BrokerdNodesDisagree
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "The nodes do not see the same cluster"
              description: "There is a network partition. Run for each node: brokerctl cluster status --node NAME"
      - { eval_time: 5m, alertname: BrokerdMessagesNotKept }
      - eval_time: 7m
        alertname: BrokerdMessagesNotKept
        exp_alerts:
          - exp_labels: { severity: critical, instance: b }
            exp_annotations:
              summary: "b refuses messages that it has to store"
              description: "Its store is full or does not answer. Run: brokerctl status"
      - eval_time: 10m
        alertname: BrokerdStoreSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "The store of a takes 994.9ms for a commit"
              description: "Acknowledgements wait for the store. Run: brokerctl doctor"

groups:
  - name: brokerd
    rules:
      - alert: BrokerdDown
        expr: up{job="brokerd"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The other nodes serve its clients. Run on any of them: brokerctl status"

      - alert: BrokerdAlarm
        expr: brokerd_alarms > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} alarms"
          description: "For the alarms and their remedies, run: brokerctl status"

      - alert: BrokerdNodesDisagree
        expr: max(brokerd_cluster_members_up) != min(brokerd_cluster_members_up)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The nodes do not see the same cluster"
          description: "There is a network partition. Run for each node: brokerctl cluster status --node NAME"

      - alert: BrokerdMessagesNotKept
        expr: increase(brokerd_messages_dropped_not_kept_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses messages that it has to store"
          description: "Its store is full or does not answer. Run: brokerctl status"

      - alert: BrokerdQueuesOverflow
        expr: rate(brokerd_delivery_dropped_queue_full_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Clients lose messages on {{ $labels.instance }}: {{ $value | humanize }} a second"
          description: "The queues of slow or offline clients are full. Run: brokerctl clients list --sort -dropped_msgs --limit 10"

      # Typical cause: passwords were changed, but not on the devices.
      - alert: BrokerdLoginsRefused
        expr: rate(brokerd_packets_connack_auth_error_total[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} logins a second"
          description: "Its log names the clients and the reasons. Run: brokerctl status"

      - alert: BrokerdOverloaded
        expr: increase(brokerd_overload_clients_refused_total[5m]) + increase(brokerd_overload_publishers_held_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is short of memory"
          description: "It refuses clients and slows publishers down. To find the largest queues, run: brokerctl top --once"

      - alert: BrokerdStoreSlow
        expr: histogram_quantile(0.99, rate(brokerd_store_commit_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The store of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a commit"
          description: "Acknowledgements wait for the store. Run: brokerctl doctor"

      - alert: BrokerdWorkersSlow
        expr: histogram_quantile(0.99, rate(brokerd_worker_turn_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a worker thread"
          description: "The node lacks CPU. Run: brokerctl top --once"

      - alert: BrokerdNodesSlow
        expr: histogram_quantile(0.99, rate(brokerd_messages_forward_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Publications on {{ $labels.instance }} wait {{ $value | humanizeDuration }} for other nodes"
          description: "A node or its link is slow. Run: brokerctl cluster status"

      # Only the node that runs a bridge reports its state. The rules leave out `instance`, so that a failover does not restart `for`.
      - alert: BrokerdBridgeDown
        expr: max by (job, name) (brokerd_bridge_up) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The bridge {{ $labels.name }} is down"
          description: "For the reason, run: brokerctl bridges list --columns name,why"

      - alert: BrokerdBridgeNotRunning
        expr: max by (job, name) (brokerd_bridge_configured) unless on (job, name) brokerd_bridge_up
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No node runs the bridge {{ $labels.name }}"
          description: "The node with its queue may be down, or lack its section. Run: brokerctl status"

      - alert: BrokerdBridgeBehind
        expr: max by (job, name) (brokerd_bridge_oldest_waiting_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Messages have waited {{ $value | humanizeDuration }} for the bridge {{ $labels.name }}"
          description: "The other side is slow or unreachable. Run: brokerctl bridges list"

      - alert: BrokerdBridgeRejected
        expr: max by (job, name) (brokerd_bridge_rejected) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The bridge {{ $labels.name }} has {{ $value }} messages in its dead-letter queue"
          description: "For the reasons, run: brokerctl bridges rejected {{ $labels.name }}"

      - alert: BrokerdBridgeDrops
        expr: sum by (job, name) (increase(brokerd_bridge_dropped_total[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The bridge {{ $labels.name }} loses messages"
          description: "They have expired, or one of its queues is full. Run: brokerctl bridges list"

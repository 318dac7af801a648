# Values that turn on everything in the chart.
users:
  ann: { password: "ann's <secret>" }
acl:
  - allow user ann all sensors/#
bridges:
  shop: { address: "http://127.0.0.1:9/hook", queue_bytes: 100000000, body: '{"text": "${payload} <&>"}' }
rules:
  hot:
    sql: |
      SELECT payload.celsius AS celsius
      FROM "sensors/+/air" WHERE celsius > 30
    actions: [{ function: republish, args: { topic: sensors/hot, qos: 1, payload: "${celsius}" } }]
config:
  mqtt: { max_inflight: 200 }
  persistence: { max_retained: 2000000 }
  rewrite: [{ action: all, source: "x/#", regex: '^x/(\d+)$', destination: "z/$1" }]
  listeners: { tls: { default: { max_connections: 1000 } } }
extraSecrets: [hub]
listeners: { tls: { enabled: true }, ws: { enabled: true }, wss: { enabled: true, port: 443 } }
tls: { certManager: { issuerRef: { kind: ClusterIssuer, name: ca } } }
service: { type: LoadBalancer, externalTrafficPolicy: Local, annotations: { a: b }, loadBalancerSourceRanges: [127.0.0.0/8] }
dashboard: { service: { enabled: true }, hosts: [mqtt.test] }
persistence: { size: 1Gi, storageClass: fast }
imagePullSecrets: [{ name: pull }]
nodeSelector: { disk: ssd }
tolerations: [{ key: mqtt, operator: Exists }]
podAnnotations: { a: b }
podLabels: { team: iot }
metrics: { serviceMonitor: { enabled: true }, alerts: { enabled: true }, labels: { release: prometheus } }
backup: { enabled: true, keep: 2 }

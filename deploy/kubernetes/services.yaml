# Gives each pod a name. Nodes must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: nodes
  namespace: holdfast
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: holdfast}
  ports:
    - {name: link, port: 7400, protocol: UDP, targetPort: link}
    - {name: api, port: 7401, targetPort: api}
    - {name: metrics, port: 7402, targetPort: metrics}
    - {name: s3, port: 7403, targetPort: s3}
---
# For clients: the nodes of the region that are ready.
apiVersion: v1
kind: Service
metadata:
  name: api
  namespace: holdfast
spec:
  selector: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}
  ports:
    - {name: api, port: 7401, targetPort: api}
    - {name: s3, port: 7403, targetPort: s3}
---
# For senders of events. A port responds once the pipeline has a source there.
apiVersion: v1
kind: Service
metadata:
  name: events
  namespace: holdfast
spec:
  selector: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}
  # The records of one exchange must reach one node, also after a quiet night. A day is the longest timeout.
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 86400}}
  # No number is there twice, because `kubectl apply` merges ports by their number alone.
  ports:
    - {name: syslog-udp, port: 5514, protocol: UDP, targetPort: syslog-udp}
    - {name: syslog-tcp, port: 5601, targetPort: syslog-tcp}
    - {name: syslog-tls, port: 6514, targetPort: syslog-tls}
    - {name: otlp-grpc, port: 4317, targetPort: otlp-grpc}
    - {name: otlp-http, port: 4318, targetPort: otlp-http}

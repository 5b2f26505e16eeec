# The nodes of the region `eu`: docs/operate/kubernetes.md. No Kubernetes cluster has run these manifests.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: eu
  namespace: holdfast
spec:
  serviceName: nodes
  replicas: 3
  # The pods are named as `holdfast init` names nodes: eu-1, eu-2, eu-3.
  ordinals: {start: 1}
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}
  template:
    metadata:
      labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}
      initContainers:
        - name: prepare
          image: registry.example.com/holdfast:VERSION
          command: [/usr/share/holdfast/prepare, /run/setup, $(POD)]
          # Options of `holdfast join`. --host puts the name of the clients' Service into the node's certificate.
          args:
            - --host=api.holdfast.svc.cluster.local
            - --link=$(POD).nodes.holdfast.svc.cluster.local:7400
            - --api=$(POD).nodes.holdfast.svc.cluster.local:7401
            - --metrics=$(POD).nodes.holdfast.svc.cluster.local:7402
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: setup, mountPath: /run/setup, readOnly: true}
            - {name: secrets, mountPath: /run/secrets/holdfast, readOnly: true}
            - {name: config, mountPath: /etc/holdfast}
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: holdfast
          image: registry.example.com/holdfast:VERSION
          args: [start, --config, /etc/holdfast/node/node.toml]
          ports:
            - {name: link, containerPort: 7400, protocol: UDP}
            - {name: api, containerPort: 7401}
            - {name: metrics, containerPort: 7402}
            - {name: s3, containerPort: 7403}
            - {name: syslog-udp, containerPort: 5514, protocol: UDP}
            - {name: syslog-tcp, containerPort: 5601}
            - {name: syslog-tls, containerPort: 6514}
            - {name: otlp-grpc, containerPort: 4317}
            - {name: otlp-http, containerPort: 4318}
          # The port opens after the storage. A node that joins or has no quorum is alive and not ready.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With /readyz, a drained node would hold every rolling update and eviction back.
          readinessProbe:
            httpGet: {path: /serving, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: "2", memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/holdfast, readOnly: true}
            - {name: config, mountPath: /etc/holdfast}
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Needed only for the first start of a pod, and to hold one.
        - name: setup
          secret: {secretName: setup, optional: true, defaultMode: 416} # 0640
        # The files that the settings name, and the token for metrics.
        - name: secrets
          secret: {secretName: secrets, optional: true, defaultMode: 416}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    # The node's folder has the root key, so it is not on the volume that the key encrypts.
    - metadata: {name: config}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
    # It also has the node's copies of recordings: size it for them.
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 200Gi}}

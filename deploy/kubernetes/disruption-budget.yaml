# A group has three copies, so one node may be away. A joining node is not ready, and counts as that one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: eu
  namespace: holdfast
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: eu}

# Three nodes without TLS and users. Set the image, then run: kubectl apply -f deploy/kubernetes.yaml
# The Helm chart in deploy/helm secures the cluster and manages its members; see docs/operations/kubernetes.md.

# Addresses of the nodes, which must find each other before they are ready.
apiVersion: v1
kind: Service
metadata: {name: raftkv}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: raftkv}
  ports: [{name: native, port: 7001}]
---
# For HTTP clients: nodes that are ready.
apiVersion: v1
kind: Service
metadata: {name: raftkv-http}
spec:
  selector: {app: raftkv}
  ports: [{name: http, port: 8080}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: raftkv}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: raftkv}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: raftkv}
spec:
  serviceName: raftkv
  replicas: 3
  # The first pod can not become ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector: {matchLabels: {app: raftkv}}
  template:
    metadata: {labels: {app: raftkv}}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector: {matchLabels: {app: raftkv}}
      containers:
        - name: raftkv
          image: raftkv:0.8.0
          env:
            - name: RAFTKV_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RAFTKV_ADVERTISE
              value: $(RAFTKV_ID).raftkv.$(NAMESPACE).svc:7001
            - name: RAFTKV_PEERS
              value: >-
                raftkv-0=raftkv-0.raftkv.$(NAMESPACE).svc:7001,
                raftkv-1=raftkv-1.raftkv.$(NAMESPACE).svc:7001,
                raftkv-2=raftkv-2.raftkv.$(NAMESPACE).svc:7001
            # This port never needs a certificate or a token.
            - name: RAFTKV_PROBES
              value: "[::]:9090"
            # The top directory of the volume belongs to root.
            - name: RAFTKV_DATA_DIR
              value: /var/lib/raftkv/node
          ports:
            - {name: native, containerPort: 7001}
            - {name: http, containerPort: 8080}
            - {name: probes, containerPort: 9090}
          startupProbe: {httpGet: {path: /healthz, port: probes}, failureThreshold: 60, periodSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: probes}, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: probes}, periodSeconds: 2}
          resources:
            requests: {cpu: 250m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /var/lib/raftkv}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}

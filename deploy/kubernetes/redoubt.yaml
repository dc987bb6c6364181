# One master with two replicas, each on a machine of its own. Build the image by
# deploy/docker/Dockerfile, put it where your machines find it, and name it in both "image" lines.
#
#   kubectl create secret generic redoubt --from-literal=password="$(openssl rand -hex 32)"
#   kubectl apply -f deploy/kubernetes/redoubt.yaml

# Names for the pods. A pod gets ready only when it has found the others, so all are published.
apiVersion: v1
kind: Service
metadata:
  name: redoubt-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
  ports:
    - {name: cluster, port: 7000, targetPort: cluster}
    - {name: bus, port: 17000, targetPort: bus}
    - {name: http, port: 7300, targetPort: http}
---
# For clients: redoubt:6379 is one ordinary Redis, and cluster clients begin at redoubt:7000.
apiVersion: v1
kind: Service
metadata:
  name: redoubt
spec:
  selector: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
  ports:
    - {name: standalone, port: 6379, targetPort: standalone}
    - {name: cluster, port: 7000, targetPort: cluster}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redoubt
spec:
  serviceName: redoubt-nodes
  replicas: 3
  # No pod gets ready alone.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update of Kubernetes before 1.37 may delete a pod while another is down,
  # which takes the majority. So you replace the pods yourself: docs/install.md has the steps.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
    spec:
      # Redoubt tells machines apart by their addresses, and takes each pod for one.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        fsGroup: 7000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: redoubt
          image: redoubt:0.4.0
          args:
            # The probes call the pod's first address, be it IPv4 or IPv6.
            - --bind
            - $(POD_IP)
            - 127.0.0.1
            # By these names the pods find each other when all come back under new addresses.
            - --cluster-announce-hostname
            - $(POD_NAME).redoubt-nodes.$(POD_NAMESPACE).svc
            # A node takes up to 1.5 times this and 100 MB: see the limit below.
            - --maxmemory
            - 1250mb
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: redoubt, key: password}}
          ports:
            - {name: cluster, containerPort: 7000}
            - {name: standalone, containerPort: 7100}
            - {name: http, containerPort: 7300}
            - {name: bus, containerPort: 17000}
          # The Service sends new clients to a pod for some seconds after its deletion.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          # Up to an hour for reading the log and the snapshot.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      # A backup that goes to standard output waits there until it is whole.
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# A group of three voters can do without one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redoubt
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: node}
---
# Forms the cluster, and is repeated until all pods answer. It changes nothing in a formed cluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: redoubt-create
spec:
  backoffLimit: 20
  # A Job cannot be changed, so it must be gone before this file is applied with a new image.
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels: {app.kubernetes.io/name: redoubt, app.kubernetes.io/component: create}
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: create
          image: redoubt:0.4.0
          args:
            - redoubt-cluster
            - create
            - --replicas
            - "2"
            - redoubt-0.redoubt-nodes:7000
            - redoubt-1.redoubt-nodes:7000
            - redoubt-2.redoubt-nodes:7000
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: redoubt, key: password}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}

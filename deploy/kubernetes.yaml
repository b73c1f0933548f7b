# Three nodes of Tidewire. Put in your image, brokers and topics, and a value for TIDEWIRE_AUTH, then:
#
#   kubectl create secret generic tidewire \
#     --from-literal=cluster-secret="$(openssl rand -base64 32)" --from-literal=admin-token="$(openssl rand -hex 24)"
#   kubectl apply -f kubernetes.yaml
#
# The nodes do not start while TIDEWIRE_AUTH is empty. jwt requires tokens, and needs a key (docs/authentication.md).
# With none, everybody who reaches the nodes may read and write the topics.
#
# These settings are for a trial: the admin port has no TLS. If you set TIDEWIRE_ADMIN_TLS_CERT, give both
# probes the scheme HTTPS. For production, this writes a manifest that has all of it:
#
#   helm template tidewire helm/tidewire -f helm/production.yaml
#
# Made from the chart in helm/tidewire, which can do more: go test ./lab/e2e/installtest -update
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tidewire
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tidewire
      app.kubernetes.io/instance: tidewire
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: cluster}, {port: admin}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: tidewire
              app.kubernetes.io/instance: tidewire
    - ports: [{port: clients}]
    - ports: [{port: admin}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tidewire
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewire
      app.kubernetes.io/instance: tidewire
      app.kubernetes.io/component: voter
---
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: tidewire
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
  ports:
    - {name: clients, port: 8080, targetPort: clients}
---
# Names for the nodes. Prometheus reads here.
apiVersion: v1
kind: Service
metadata:
  name: tidewire-nodes
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
  ports:
    - {name: cluster, port: 7070}
    - {name: admin, port: 8081}
---
# Where the others find this voter, also before it is ready. Its pod's own address changes, and DNS tells of that late.
apiVersion: v1
kind: Service
metadata:
  name: tidewire-0
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: tidewire-0}
  ports:
    - {name: cluster, port: 7070}
---
# Where the others find this voter, also before it is ready. Its pod's own address changes, and DNS tells of that late.
apiVersion: v1
kind: Service
metadata:
  name: tidewire-1
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: tidewire-1}
  ports:
    - {name: cluster, port: 7070}
---
# Where the others find this voter, also before it is ready. Its pod's own address changes, and DNS tells of that late.
apiVersion: v1
kind: Service
metadata:
  name: tidewire-2
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: tidewire-2}
  ports:
    - {name: cluster, port: 7070}
---
# The nodes that vote and have a disk.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tidewire
  labels:
    app.kubernetes.io/name: tidewire
    app.kubernetes.io/instance: tidewire
spec:
  serviceName: tidewire-nodes
  replicas: 3
  # A new cluster begins when all its nodes are there. Upgrades still go node by node.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: tidewire
      app.kubernetes.io/instance: tidewire
      app.kubernetes.io/component: voter
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidewire
        app.kubernetes.io/instance: tidewire
        app.kubernetes.io/component: voter
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 45
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: voter
            app.kubernetes.io/instance: tidewire
            app.kubernetes.io/name: tidewire
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: voter
            app.kubernetes.io/instance: tidewire
            app.kubernetes.io/name: tidewire
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: secrets
        secret:
          defaultMode: 288
          secretName: tidewire
      containers:
        - name: tidewire
          image: registry.example.com/tidewire:v1.2.3
          env:
            - name: TIDEWIRE_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TIDEWIRE_ADMIN_LISTEN
              value: ":8081"
            - name: TIDEWIRE_ADMIN_TOKEN_FILE
              value: "/secrets/admin-token"
            - name: TIDEWIRE_AUTH
              value: ""
            - name: TIDEWIRE_CLUSTER_ADVERTISE
              value: "$(TIDEWIRE_NODE_ID):7070"
            - name: TIDEWIRE_CLUSTER_LISTEN
              value: ":7070"
            - name: TIDEWIRE_CLUSTER_PEERS
              value: "tidewire-0=tidewire-0:7070,tidewire-1=tidewire-1:7070,tidewire-2=tidewire-2:7070"
            - name: TIDEWIRE_CLUSTER_SECRET_FILE
              value: "/secrets/cluster-secret"
            - name: TIDEWIRE_KAFKA_BROKERS
              value: "kafka:9092"
            - name: TIDEWIRE_KAFKA_PUBLISH_TOPICS
              value: "chat"
            - name: TIDEWIRE_KAFKA_START
              value: "earliest"
            - name: TIDEWIRE_KAFKA_TOPICS
              value: "prices,chat"
            - name: TIDEWIRE_LISTEN
              value: ":8080"
          ports:
            - {name: clients, containerPort: 8080}
            - {name: admin, containerPort: 8081}
            - {name: cluster, containerPort: 7070}
          # Clients go to ready nodes only. One that is not ready needs no restart.
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTP}
            periodSeconds: 3
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTP}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi

apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: vltava
spec:
  serviceName: vltava-headless
  replicas: 3
  # No broker becomes ready without a quorum, so the pods must start together. rollout-policy.yaml makes updates wait for all.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without this, a pod that is deleted during an update may return with the old template.
    rollingUpdate:
      partition: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: vltava
  template:
    metadata:
      labels:
        app.kubernetes.io/name: vltava
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
    spec:
      # Controlled shutdown moves leadership away first; then logs are closed.
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      # Kubernetes would tell a pod of every service by variables, those of a service named kafka among them.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: vltava
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: vltava
      containers:
        - name: broker
          image: vltava
          # The default for the tag latest is Always, which ignores an image that was loaded onto the node.
          imagePullPolicy: IfNotPresent
          ports:
            - name: kafka
              containerPort: 9092
            - name: controller
              containerPort: 9093
            - name: http
              containerPort: 9644
            - name: schema-registry
              containerPort: 8081
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The ordinal (Kubernetes 1.28 or later). The first three vote; a pod beyond them is not among the voters and
            # follows the metadata as a learner: process.roles is left unset for this.
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: KAFKA_LISTENERS
              value: PLAINTEXT://:9092,CONTROLLER://:9093
            - name: KAFKA_ADVERTISED_LISTENERS
              value: >-
                PLAINTEXT://$(POD_NAME).vltava-headless.$(POD_NAMESPACE).svc.cluster.local:9092,CONTROLLER://$(POD_NAME).vltava-headless.$(POD_NAMESPACE).svc.cluster.local:9093
            - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
              value: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
            - name: KAFKA_CONTROLLER_LISTENER_NAMES
              value: CONTROLLER
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: >-
                0@vltava-0.vltava-headless.$(POD_NAMESPACE).svc.cluster.local:9093,1@vltava-1.vltava-headless.$(POD_NAMESPACE).svc.cluster.local:9093,2@vltava-2.vltava-headless.$(POD_NAMESPACE).svc.cluster.local:9093
            - name: KAFKA_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_MIN_INSYNC_REPLICAS
              value: "2"
            - name: KAFKA_LOG_DIRS
              value: /var/lib/vltava/data
            - name: KAFKA_VLTAVA_HTTP_LISTENER
              value: 0.0.0.0:9644
            # Remove this for an image of 0.1.1 or older.
            - name: KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER
              value: 0.0.0.0:8081
          # Live from the first second, recovery included: a broker that reads its logs again after a crash is not
          # restarted for it, however long that takes.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/vltava
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi

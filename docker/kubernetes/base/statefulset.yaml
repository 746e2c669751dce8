apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvd
spec:
  replicas: 3
  serviceName: kvd-nodes
  # Pods that start or stop together do so at once. Updates still replace one after the other.
  podManagementPolicy: Parallel
  template:
    spec:
      # Longer than a node needs to hand over its data: 16 s per GiB and core, and up to a minute for its clients.
      terminationGracePeriodSeconds: 600
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      # The scheduler ignores both spread constraints on machines without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: kvd
                    app.kubernetes.io/instance: kvd
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
      containers:
        - name: kvd
          # A placeholder: replace it with `images` in your kustomization.
          image: kvd:0.5.0
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: KVD_CLUSTER
              value: $(NAMESPACE).kvd
            - name: KVD_CLUSTER_KEY_FILE
              value: /etc/kvd/key
            - name: KVD_JOIN
              value: kvd-nodes
            # Kubernetes 1.35 and later copy this label from the machine. Without it the node has no zone.
            - name: KVD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: http
              containerPort: 3000
            - name: peer
              containerPort: 3100
            - name: peer-udp
              protocol: UDP
              containerPort: 3100
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            # kvd sizes itself by the memory limit. It needs no CPU limit, which would only slow it down.
            limits:
              memory: 2Gi
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 1
            # A node verifies its snapshots before it responds.
            failureThreshold: 600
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
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: key
              mountPath: /etc/kvd
              readOnly: true
      volumes:
        - name: key
          secret:
            secretName: kvd-key
            defaultMode: 0440

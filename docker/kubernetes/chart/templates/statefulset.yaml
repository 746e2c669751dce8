apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-nodes
  # Pods that start or stop together do so at once. Updates still replace one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "kvd.labels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kvd.labels" . | nindent 8 }}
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
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "kvd.labels" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "kvd.labels" . | nindent 14 }}
      containers:
        - name: kvd
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: KVD_CLUSTER
              value: $(NAMESPACE).{{ .Release.Name }}
            - name: KVD_CLUSTER_KEY_FILE
              value: /etc/kvd/key
            - name: KVD_JOIN
              value: {{ .Release.Name }}-nodes
            {{- if .Values.storage }}
            - name: KVD_DATA_DIR
              value: /var/lib/kvd
            {{- end }}
            {{- range $name, $value := .Values.env }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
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
              cpu: {{ .Values.cpu | quote }}
              memory: {{ .Values.memory }}
            # kvd sizes itself by the memory limit. It needs no CPU limit, which would only slow it down.
            limits:
              memory: {{ .Values.memory }}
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
            {{- if .Values.storage }}
            - name: data
              mountPath: /var/lib/kvd
            {{- end }}
      volumes:
        - name: key
          secret:
            secretName: {{ .Values.keySecret | default (printf "%s-key" .Release.Name) }}
            defaultMode: 0440
  {{- if .Values.storage }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        {{- with .Values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage }}
  {{- end }}

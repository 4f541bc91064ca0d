# SPDX-License-Identifier: Apache-2.0
{{- $name := include "ringpost.name" . }}
{{- $device := include "ringpost.device" . }}
{{- $hugepages := and $device .Values.dpdk.hugepages.amount }}

{{- /* The volume of each Secret. */}}
{{- $secrets := dict "cluster" (required "secrets.cluster is missing; set it to the name of a Secret with the key `secret`" .Values.secrets.cluster) }}
{{- range $volume, $secret := dict "root-password" .Values.secrets.rootPassword "client-tls" .Values.secrets.clientTLS "peer-tls" .Values.secrets.peerTLS }}
{{- if $secret }}
{{- $_ := set $secrets $volume $secret }}
{{- end }}
{{- end }}

{{- $devices := dict }}
{{- if .Values.dpdk.resourceName }}
{{- $_ := set $devices .Values.dpdk.resourceName "1" }}
{{- end }}
{{- if $hugepages }}
{{- $_ := set $devices (printf "hugepages-%s" .Values.dpdk.hugepages.size) $hugepages }}
{{- end }}
{{- $resources := deepCopy (.Values.resources | default dict) }}
{{- if $devices }}
{{- $_ := merge $resources (dict "limits" $devices) }}
{{- end }}

{{- /* A change of the configuration restarts the pods. A change of the members does not. */}}
{{- $settings := omit (include "ringpost.config" (dict "root" . "ordinal" 0) | fromJson) "initial_cluster" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringpost.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # A pod is not ready without a majority, so an ordered start would wait for the first pod forever.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      {{- include "ringpost.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "ringpost.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "checksum/config" (toJson $settings | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: {{ add (mul .Values.stopGraceSeconds 2) 10 }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        {{- /* Kubernetes gives added capabilities only to root. */}}
        runAsUser: {{ if $device }}0{{ else }}10001{{ end }}
        runAsNonRoot: {{ empty $device }}
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" "affinity" }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "ringpost.selector" . | nindent 20 }}
      {{- end }}
      containers:
        - name: ringpost
          image: "{{ required "image.repository is missing; set it to the repository of your image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [ringpostd]
          args:
            - --config=/etc/ringpost/config/$(POD_NAME).yml
            {{- if $device }}
            - {{ printf "--ports-0-device=%s" $device | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # DPDK would otherwise write to the root file system, which is read-only.
            - name: RUNTIME_DIRECTORY
              value: /run/ringpost
            # `kubectl exec` can then run etcdctl and ringpostctl without an address or a certificate.
            - name: ETCDCTL_ENDPOINTS
              value: unix:///run/ringpost/admin.sock
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: nats, containerPort: 4222}
            - {name: links, containerPort: 7400}
          # /livez does not depend on the peers. A restart for a lost majority would only lose messages.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div .Values.startupSeconds 2 }}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            {{- toYaml $resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              {{- if $device }}
              add: {{ toJson .Values.dpdk.capabilities }}
              {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringpost}
            - {name: run, mountPath: /run/ringpost}
            - {name: config, mountPath: /etc/ringpost/config, readOnly: true}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/ringpost/{{ $volume }}, readOnly: true}
            {{- end }}
      volumes:
        - name: run
          emptyDir: {medium: Memory}
        - name: config
          configMap: {name: {{ $name }}}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          # 288 is mode 0440. The node refuses a secret that other accounts can read.
          secret: {secretName: {{ quote $secret }}, defaultMode: 288}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}

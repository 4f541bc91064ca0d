# SPDX-License-Identifier: Apache-2.0
# Before an upgrade or a rollback changes anything, this pod tries the image with the configuration and Secrets.
# A rollout stops at the first pod that fails, but a pod that is deleted meanwhile may get the new revision too.
{{- $name := include "ringpost.name" . }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- /* The Services and the disruption budget must not select this pod. */}}
    {{- merge (dict "app.kubernetes.io/name" "ringpost-check") (include "ringpost.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- merge (include "ringpost.annotations" . | fromYaml) .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "ringpost.pod" . | nindent 2 }}
  {{- with (.Values.affinity).nodeAffinity }}
  affinity:
    nodeAffinity: {{ toJson . }}
  {{- end }}
  containers:
    - name: check
      {{- include "ringpost.container" . | nindent 6 }}
      args:
        {{- include "ringpost.arguments" . | nindent 8 }}
        {{- if not .Values.secrets.metricsLogin }}
        - --metrics-password-file=
        {{- end }}
        {{- if include "ringpost.device" . }}
        # This pod lacks the device, the hugepages and the CPUs of a node, so it checks only the options.
        - --ports-0-device=0000:00:00.0
        - --dump-config
        {{- else }}
        - --check-config
        {{- end }}
      env:
        - {name: POD_NAME, value: {{ $name }}-0}
        - {name: MEMBERS, value: {{ include "ringpost.members" . | quote }}}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {{ pick ((.Values.resources).limits | default dict) "cpu" "memory" | toJson }}
  volumes:
    - name: data
      emptyDir: {}
    {{- include "ringpost.volumes" (dict "isCheck" true "Values" .Values "Release" .Release "Chart" .Chart) | nindent 4 }}

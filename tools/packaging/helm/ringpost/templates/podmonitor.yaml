# SPDX-License-Identifier: Apache-2.0
{{- if .Values.podMonitor.enabled }}
# The Prometheus Operator then scrapes the nodes, the front doors, and the relays that have this release's label.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "ringpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "ringpost.labels" . | fromYaml) (.Values.podMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  # The alert rules expect the nodes, and only the nodes, in the job "ringpost".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [ringpost, ringpost-http, ringpost-relay]}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      {{- with include "ringpost.metricsLogin" . }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
{{- end }}

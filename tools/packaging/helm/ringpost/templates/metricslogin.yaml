# SPDX-License-Identifier: Apache-2.0
{{- if and .Values.secrets.rootPassword (not .Values.secrets.metricsLogin) }}
# The login with which Prometheus reads the nodes' metrics, and nothing else. An upgrade keeps the password.
{{- $name := include "ringpost.metricsLogin" . }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringpost.labels" . | nindent 4 }}
data:
  username: {{ b64enc "prometheus" }}
  password: {{ $installed.password | default (randAlphaNum 40 | b64enc) }}
{{- end }}

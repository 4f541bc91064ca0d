# SPDX-License-Identifier: Apache-2.0
# One configuration file for each pod.
{{- $name := include "ringpost.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringpost.labels" . | nindent 4 }}
data:
  {{- range $i := until (int .Values.replicas) }}
  {{ $name }}-{{ $i }}.yml: |
    {{- include "ringpost.config" (dict "root" $ "ordinal" $i) | nindent 4 }}
  {{- end }}

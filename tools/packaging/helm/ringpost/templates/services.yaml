# SPDX-License-Identifier: Apache-2.0
# The Service for clients, which leads to the ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringpost.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "ringpost.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: nats, port: 4222, targetPort: nats}
---
# The headless Service, which gives each pod a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringpost.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringpost.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A pod becomes ready only after it has found its peers by name.
  publishNotReadyAddresses: true
  selector:
    {{- include "ringpost.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 2380, targetPort: peer}
    - {name: links, port: 7400, targetPort: links}
    - {name: metrics, port: 2381, targetPort: metrics}

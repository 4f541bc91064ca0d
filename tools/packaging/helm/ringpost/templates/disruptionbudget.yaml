# SPDX-License-Identifier: Apache-2.0
# A restarted pod is not ready until its copies have been refilled, so the next eviction waits for the refill.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ringpost.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringpost.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ringpost.selector" . | nindent 6 }}

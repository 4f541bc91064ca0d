{{/* SPDX-License-Identifier: Apache-2.0 */}}
{{/* The parts that the nodes' pods share with the pod that checks an upgrade, and partly with the front doors. */}}

{{/*
The configuration files are annotations, so each revision of the StatefulSet has its own. In a ConfigMap, a wrong file
would also reach the pods that a rollout has not replaced. The pods share one file unless they have DPDK addresses.
*/}}
{{- define "ringpost.annotations" -}}
{{- $files := dict -}}
{{- if not (include "ringpost.device" .) -}}
{{- $_ := set $files "ringpost/node.yml" (include "ringpost.config" (dict "root" .)) -}}
{{- else if lt (len .Values.dpdk.addresses) (int .Values.replicas) -}}
{{- fail "dpdk.addresses has fewer entries than there are replicas; list an address for each pod" -}}
{{- end -}}
{{- range $i, $address := .Values.dpdk.addresses -}}
{{- $key := printf "ringpost/%s-%d.yml" (include "ringpost.name" $) $i -}}
{{- $_ := set $files $key (include "ringpost.config" (dict "root" $ "address" $address)) -}}
{{- end -}}
{{- toYaml $files -}}
{{- end -}}

{{/* The arguments of ringpostd, which need the variables POD_NAME and MEMBERS. */}}
{{- define "ringpost.arguments" -}}
{{- $host := printf "$(POD_NAME).%s" (include "ringpost.domain" .) -}}
- --config=/etc/ringpost/config/{{ if include "ringpost.device" . }}$(POD_NAME){{ else }}node{{ end }}.yml
- --name=$(POD_NAME)
- --advertise-client-urls={{ if .Values.secrets.clientTLS }}https{{ else }}http{{ end }}://{{ $host }}:2379
- --nats-advertise={{ $host }}:4222
- --initial-cluster=$(MEMBERS)
{{- end -}}

{{/* The Secret of each volume. */}}
{{- define "ringpost.secrets" -}}
cluster: {{ required "secrets.cluster is missing; set it to the name of a Secret with the key `secret`" .Values.secrets.cluster | quote }}
{{- range $volume, $secret := dict "root-password" .Values.secrets.rootPassword "client-tls" .Values.secrets.clientTLS "peer-tls" .Values.secrets.peerTLS
  "metrics-login" (include "ringpost.metricsLogin" .)
  "clickhouse-url" .Values.secrets.clickhouseURL "postgres-url" .Values.secrets.postgresURL "redis-url" .Values.secrets.redisURL }}
{{- if $secret }}
{{ $volume }}: {{ quote $secret }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "ringpost.pod" -}}
{{- $device := include "ringpost.device" . -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- /* Kubernetes gives added capabilities only to root. */}}
  runAsUser: {{ if $device }}0{{ else }}10001{{ end }}
  runAsNonRoot: {{ empty $device }}
  runAsGroup: 10001
  fsGroup: 10001
  {{- /* The user depends on the device, and reaches the files of the other user only through the group. */}}
  fsGroupChangePolicy: Always
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "ringpost.image" -}}
image: "{{ required "image.repository is missing; set it to the repository of your image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{- define "ringpost.container" -}}
{{ include "ringpost.image" . }}
command: [ringpostd]
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
    {{- if include "ringpost.device" . }}
    add: {{ toJson .Values.dpdk.capabilities }}
    {{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/ringpost}
  - {name: run, mountPath: /run/ringpost}
  - {name: config, mountPath: /etc/ringpost/config, readOnly: true}
  {{- range $volume, $_ := include "ringpost.secrets" . | fromYaml }}
  - {name: {{ $volume }}, mountPath: /etc/ringpost/{{ $volume }}, readOnly: true}
  {{- end }}
{{- end -}}

{{/* All volumes except `data`. */}}
{{- define "ringpost.volumes" -}}
- name: run
  emptyDir: {medium: Memory}
- name: config
  downwardAPI:
    items:
      {{- range $key, $_ := include "ringpost.annotations" . | fromYaml }}
      - path: {{ base $key }}
        fieldRef: {fieldPath: "metadata.annotations['{{ $key }}']"}
      {{- end }}
{{- range $volume, $secret := include "ringpost.secrets" . | fromYaml }}
- name: {{ $volume }}
  # 288 is mode 0440. The node refuses a secret that other accounts can read.
  {{- /* The pod that checks an upgrade runs before the chart has created its own Secret. */}}
  {{- $mayLack := and (eq $volume "metrics-login") $.isCheck (not $.Values.secrets.metricsLogin) }}
  secret: {secretName: {{ quote $secret }}, defaultMode: 288{{ if $mayLack }}, optional: true{{ end }}}
{{- end }}
{{- end -}}

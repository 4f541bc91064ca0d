{{/* SPDX-License-Identifier: Apache-2.0 */}}

{{/* The name of the StatefulSet and of the Service for clients. */}}
{{- define "ringpost.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ringpost" .Release.Name) (contains "ringpost" .Release.Name) -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "the name %s is longer than the 52 characters that a StatefulSet allows; choose a shorter release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The DNS domain of the headless Service, in which each pod has a name. */}}
{{- define "ringpost.domain" -}}
{{ include "ringpost.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "ringpost.selector" -}}
app.kubernetes.io/name: ringpost
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ringpost.labels" -}}
{{ include "ringpost.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The Secret with the login for /metrics, or nothing while authentication is off. */}}
{{- define "ringpost.metricsLogin" -}}
{{- if .Values.secrets.rootPassword -}}
{{- .Values.secrets.metricsLogin | default (printf "%s-metrics" (include "ringpost.name" .)) -}}
{{- end -}}
{{- end -}}

{{/* The DPDK device, or nothing. The SR-IOV device plugin names a variable after its resource. */}}
{{- define "ringpost.device" -}}
{{- with .Values.dpdk -}}
{{- if .device -}}
{{ .device }}
{{- else if .resourceName -}}
$(PCIDEVICE_{{ .resourceName | upper | replace "." "_" | replace "/" "_" }})
{{- else if or .addresses .port -}}
{{- fail "dpdk.addresses and dpdk.port have no effect without a device; set dpdk.resourceName or dpdk.device" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Fails if the dictionary `user` has an option of the dictionary `own`. `path` names `user` in the error. */}}
{{- define "ringpost.refuseOverlap" -}}
{{- range $key, $value := .user -}}
{{- $own := get $.own (replace "-" "_" $key) -}}
{{- if and (kindIs "map" $own) (kindIs "map" $value) -}}
{{- include "ringpost.refuseOverlap" (dict "own" $own "user" $value "path" (printf "%s.%s" $.path $key)) -}}
{{- else if hasKey $.own (replace "-" "_" $key) -}}
{{- fail (printf "%s.%s: the chart sets this option from its other values; remove the option" $.path $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Fails if an option of the dictionary `user` has a password. `path` names `user` in the error. */}}
{{- define "ringpost.refusePasswords" -}}
{{- range $key, $value := .user -}}
{{- $path := printf "%s.%s" $.path $key -}}
{{- if kindIs "map" $value -}}
{{- include "ringpost.refusePasswords" (dict "user" $value "path" $path) -}}
{{- else if and (hasSuffix "url" $key) (regexMatch "://[^/]*:.*@|password\\s*=" (toString $value)) -}}
{{- fail (printf "%s has a password, which everybody who may list pods would see; put the URL into the key `url` of a Secret, and name that Secret in secrets.clickhouseURL, secrets.postgresURL or secrets.redisURL" $path) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The option initial_cluster. A pod with an empty volume asks these peers whether to found the cluster or to join. */}}
{{- define "ringpost.members" -}}
{{- $scheme := ternary "http" "https" (empty .Values.secrets.peerTLS) -}}
{{- $members := list -}}
{{- range $i := until (int .Values.replicas) -}}
{{- $pod := printf "%s-%d" (include "ringpost.name" $) $i -}}
{{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod $scheme $pod (include "ringpost.domain" $)) -}}
{{- end -}}
{{- join "," $members -}}
{{- end -}}

{{/* A configuration file. `root` is the chart's context, and `address` is that of the DPDK device, if there is one. */}}
{{- define "ringpost.config" -}}
{{- $values := .root.Values -}}
{{- $name := include "ringpost.name" .root -}}
{{- $service := printf "%s.%s" $name .root.Release.Namespace -}}
{{- $any := $values.listenAddress -}}
{{- $clientScheme := ternary "http" "https" (empty $values.secrets.clientTLS) -}}
{{- $peerScheme := ternary "http" "https" (empty $values.secrets.peerTLS) -}}

{{- $own := dict
  "data_dir" "/var/lib/ringpost/data"
  "admin_socket" "/run/ringpost/admin.sock"
  "listen_client_urls" (printf "%s://%s:2379" $clientScheme $any)
  "listen_peer_urls" (printf "%s://%s:2380" $peerScheme $any)
  "nats" (dict "listen" (printf "%s:4222" $any))
  "metrics" (dict "listen" (printf "%s:2381" $any))
  "links" (dict "listen" 7400 "secret_file" "/etc/ringpost/cluster/secret")
  "stop" (dict "grace_ms" (mul $values.stopGraceSeconds 1000)) -}}
{{- if and $values.secrets.rootPassword $values.allowUnauthenticated -}}
{{- fail "secrets.rootPassword turns authentication on, which contradicts allowUnauthenticated; remove one of the two values" -}}
{{- else if $values.secrets.rootPassword -}}
{{- $_ := set $own "auth" (dict "required" true "root_password_file" "/etc/ringpost/root-password/password") -}}
{{- $_ := merge $own.metrics (dict "listen_needs_login" true "password_file" "/etc/ringpost/metrics-login/password") -}}
{{- else if $values.allowUnauthenticated -}}
{{- $_ := set $own "auth" (dict "allow_unauthenticated" true) -}}
{{- else -}}
{{- fail "secrets.rootPassword is missing; set it to the name of a Secret with the key `password`, or set allowUnauthenticated=true to let every pod use every queue" -}}
{{- end -}}
{{- if $values.secrets.clientTLS -}}
{{- $_ := set $own "tls" (dict "cert_file" "/etc/ringpost/client-tls/tls.crt" "key_file" "/etc/ringpost/client-tls/tls.key") -}}
{{- if $values.requireClientCertificates -}}
{{- $_ := set $own.tls "ca_file" "/etc/ringpost/client-tls/ca.crt" -}}
{{- end -}}
{{- else if $values.requireClientCertificates -}}
{{- fail "requireClientCertificates needs TLS for clients; set secrets.clientTLS" -}}
{{- end -}}
{{- if $values.secrets.peerTLS -}}
{{- $_ := merge $own (dict "links" (dict "tls" true) "tls" (dict
  "peer_cert_file" "/etc/ringpost/peer-tls/tls.crt"
  "peer_key_file" "/etc/ringpost/peer-tls/tls.key"
  "peer_ca_file" "/etc/ringpost/peer-tls/ca.crt")) -}}
{{- end -}}
{{- if $values.secrets.clickhouseURL -}}
{{- $_ := set $own "clickhouse_url_file" "/etc/ringpost/clickhouse-url/url" -}}
{{- end -}}
{{- if $values.secrets.postgresURL -}}
{{- $_ := set $own "postgres" (dict "url_file" "/etc/ringpost/postgres-url/url") -}}
{{- end -}}
{{- if $values.secrets.redisURL -}}
{{- $_ := set $own "store" (dict "url_file" "/etc/ringpost/redis-url/url") -}}
{{- end -}}
{{- if include "ringpost.device" .root -}}
{{- /* The device is an argument of the container, because Kubernetes expands variables only there. */ -}}
{{- $port := dict "device" (include "ringpost.device" .root) (ternary "ipv6" "ipv4" (contains ":" .address)) .address -}}
{{- include "ringpost.refuseOverlap" (dict "own" $port "user" $values.dpdk.port "path" "dpdk.port") -}}
{{- $_ := set $own "ports" (list (merge (omit $port "device") $values.dpdk.port)) -}}
{{- $_ := set $own "dpdk" (dict "hugepages" (ternary "off" "on" (empty $values.dpdk.hugepages.amount))) -}}
{{- end -}}

{{- $flags := dict "name" "" "advertise_client_urls" "" "initial_cluster" "" "nats" (dict "advertise" "") -}}
{{- include "ringpost.refuseOverlap" (dict "own" $flags "user" $values.config "path" "config") -}}
{{- include "ringpost.refuseOverlap" (dict "own" $own "user" $values.config "path" "config") -}}
{{- include "ringpost.refusePasswords" (dict "user" $values.config "path" "config") -}}
{{- $defaults := dict "host_whitelist" (list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service $values.clusterDomain)) -}}
{{- /* JSON is valid YAML, and toYaml would write a large number with an exponent. */ -}}
{{- mergeOverwrite $defaults (deepCopy $values.config) $own | toPrettyJson -}}
{{- end -}}

{{/* The name of the StatefulSet. Kubernetes adds 11 characters to it in a label of at most 63. */}}
{{- define "riverrun.name" -}}
{{- $name := ternary .Release.Name (printf "%s-riverrun" .Release.Name) (contains "riverrun" .Release.Name) -}}
{{- $name | trunc 51 | trimSuffix "-" -}}
{{- end -}}

{{/* The name of the headless Service in DNS, below which each pod has its own. */}}
{{- define "riverrun.domain" -}}
{{ include "riverrun.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "riverrun.selector" -}}
app.kubernetes.io/name: riverrun
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "riverrun.labels" -}}
{{ include "riverrun.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "riverrun.protocol" -}}
{{- if .Values.sasl.secretName }}SASL_{{ end }}{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end -}}
{{- end -}}

{{/* Is not empty if the admin port needs a login. */}}
{{- define "riverrun.hasLogins" -}}
{{- if or .Values.sasl.secretName .Values.acls.enabled (ne .Values.tls.clientAuth "none") }}true{{ end -}}
{{- end -}}

{{/*
A single node is a cluster of one voter. If it were standalone, the nodes that are added later would wait for its
restart, and the StatefulSet would not restart it before they are ready.
*/}}
{{- define "riverrun.voters" -}}
{{- range $id := until (ternary 1 (int .Values.voters) (eq (int .Values.replicas) 1)) -}}
{{ if $id }},{{ end }}{{ $id }}@{{ include "riverrun.name" $ }}-{{ $id }}.{{ include "riverrun.domain" $ }}:9093
{{- end -}}
{{- end -}}

{{/* Turns a prefix and a map into arguments. `helm --set config.a.b=1` nests the parts of a key. */}}
{{- define "riverrun.arguments" -}}
{{- range $name, $value := last . }}
{{- $key := print (first $) $name }}
{{- if hasPrefix "admin.ssl." (lower $key) }}
{{- fail "config: the chart's probes need an admin port without TLS" }}
{{- else if kindIs "map" $value }}
{{- include "riverrun.arguments" (list (print $key ".") $value) }}
{{- else if kindIs "slice" $value }}
- {{ printf "--set=%s=%s" $key (join "," $value) | quote }}
{{- else if kindIs "string" $value }}
- {{ printf "--set=%s=%s" $key $value | quote }}
{{- else if not (kindIs "invalid" $value) }}
{{- /* Helm would print a large number with an exponent. */}}
- {{ printf "--set=%s=%s" $key (toJson $value) | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The file for `riverrun apply`. */}}
{{- define "riverrun.applyFile" -}}
{{- range $kind, $entries := . }}
{{- if and (kindIs "slice" $entries) (not $entries) }}{{ printf "%s = []\n" $kind }}{{ end }}
{{- end -}}
{{ .file | default "" }}
{{- range $kind := list "topics" "acls" "quotas" }}
{{- range get $ $kind | default list }}
[[{{ $kind }}]]
{{- include "riverrun.tomlKeys" (list "" .) }}
{{- end }}
{{- end }}
{{ end -}}

{{/* Turns a prefix and a map into lines of TOML. `toToml` would write every number as a float. */}}
{{- define "riverrun.tomlKeys" -}}
{{- range $name, $value := last . }}
{{- $key := print (first $) (toJson $name) }}
{{- if kindIs "map" $value }}
{{- include "riverrun.tomlKeys" (list (print $key ".") $value) }}
{{- else }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

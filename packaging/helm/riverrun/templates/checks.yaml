{{- $replicas := int .Values.replicas }}
{{- if and (ne $replicas 1) (lt $replicas (int .Values.voters)) }}
{{- fail (printf "replicas must be 1, or at least the number of voters, which is %d" (int .Values.voters)) }}
{{- end }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "riverrun.name" .) }}
{{- if and (eq $replicas 1) (gt (int (dig "spec" "replicas" 0 $installed)) 1) }}
{{- fail "replicas: a cluster cannot shrink to one node, which would lack a majority of the voters" }}
{{- end }}
{{- if and (not .Values.tls.secretName) (or .Values.tls.keystore (ne .Values.tls.clientAuth "none")) }}
{{- fail "tls.keystore and tls.clientAuth need tls.secretName" }}
{{- end }}
{{- if and .Values.acls.enabled (not .Values.acls.superUsers) }}
{{- fail "acls.enabled needs acls.superUsers, or nobody could add the first ACL" }}
{{- end }}
{{- if and .Values.external.enabled (lt (len .Values.external.nodes) $replicas) }}
{{- fail "external.nodes needs an advertised address for each node" }}
{{- end }}
{{- $needsLogin := or .Values.sasl.secretName (eq .Values.tls.clientAuth "required") }}
{{- if and .Values.external.enabled (not $needsLogin) (not .Values.external.allowAnonymous) }}
{{- fail "external access needs a login: set sasl.secretName, or tls.clientAuth to required, or else external.allowAnonymous" }}
{{- end }}
{{- if and .Values.acls.superUsers (not .Values.acls.enabled) }}
{{- fail "acls.superUsers restricts nobody without acls.enabled" }}
{{- end }}
{{- if and .Values.external.sourceRanges (ne .Values.external.type "LoadBalancer") }}
{{- fail "external.sourceRanges needs the type LoadBalancer" }}
{{- end }}
{{- if and .Values.metrics.serviceMonitor.enabled (include "riverrun.hasLogins" .) (not .Values.metrics.public) }}
{{- fail "metrics.serviceMonitor needs metrics.public, because the admin port accepts no remote logins without TLS" }}
{{- end }}
{{- $store := .Values.tieredStorage | default dict }}
{{- $isStatic := eq ($store.credentialsSource | default "static") "static" }}
{{- if and (not $store.url) (or $store.region $store.endpoint $store.secretName $store.caSecretName) }}
{{- fail "tieredStorage needs a url" }}
{{- end }}
{{- if and $store.url (not $store.region) }}
{{- fail "tieredStorage needs the region of the bucket" }}
{{- end }}
{{- if and $store.url (ne $isStatic (not (empty $store.secretName))) }}
{{- fail "tieredStorage needs either a secretName or a credentialsSource other than static" }}
{{- end }}

{{/*
The configuration of a node. It must not depend on the number of nodes beyond the voters, or scaling would restart all
of them.
*/}}
{{- define "riverrun.environment" -}}
{{- $copies := min 3 (int .Values.replicas) -}}
{{- $protocol := include "riverrun.protocol" . -}}
{{- $bind := .Values.bindAddress -}}
{{- $listen := printf "internal://%s:9092" $bind -}}
{{- $advertised := printf "internal://$(POD_NAME).%s:9092" (include "riverrun.domain" .) -}}
{{- $protocols := printf "internal:%s" $protocol -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: RIVERRUN_NODE_ID
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
{{- /* The variable is empty, which leaves the key unset, unless Kubernetes copies this label from the machine. */}}
- name: RIVERRUN_RACK
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- if .Values.external.enabled }}
{{- $listen = printf "%s,external://%s:9094" $listen $bind }}
{{- /* Kubernetes replaces the inner variable, and the node's config provider the outer one. */}}
{{- $advertised = print $advertised ",external://${env:EXTERNAL_$(RIVERRUN_NODE_ID)}" }}
{{- $protocols = printf "%s,external:%s" $protocols $protocol }}
- name: HOST_IP
  valueFrom: {fieldRef: {fieldPath: status.hostIP}}
{{- range $id, $node := .Values.external.nodes }}
- name: EXTERNAL_{{ $id }}
  value: {{ $node.advertised | quote }}
{{- end }}
{{- end }}
{{- /* The data is in a subdirectory, so that the node owns it whoever owns the volume. */}}
{{- $keys := dict
  "data.dir" "/var/lib/riverrun/data"
  "data.mount.required" true
  "listen" $listen
  "advertised" $advertised
  "listener.security.protocol.map" $protocols
  "listener.downgrade.enable" (.Values.allowWeakerSecurity | default false)
  "admin.listen" (printf "%s:9180" $bind)
  "admin.metrics.public" .Values.metrics.public
  "cluster.listen" (printf "%s:9093" $bind)
  "cluster.advertised" (printf "$(POD_NAME).%s:9093" (include "riverrun.domain" .))
  "cluster.secret.file" "/etc/riverrun/cluster/secret"
  "quorum.voters" (include "riverrun.voters" .)
  "default.replication.factor" $copies
  "offsets.topic.replication.factor" $copies
  "min.insync.replicas" 2
  "config.providers" "env,dir"
  "config.providers.env.class" "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
  "config.providers.dir.class" "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
}}
{{- if .Values.tls.keystore }}
{{- $_ := set $keys "ssl.keystore.location" (print "/etc/riverrun/tls/" .Values.tls.keystore) }}
{{- else if .Values.tls.secretName }}
{{- $_ := set $keys "ssl.keystore.key" "${dir:/etc/riverrun/tls:tls.key}" }}
{{- $_ := set $keys "ssl.keystore.certificate.chain" "${dir:/etc/riverrun/tls:tls.crt}" }}
{{- end }}
{{- if ne .Values.tls.clientAuth "none" }}
{{- $_ := set $keys "ssl.truststore.location" "/etc/riverrun/tls/ca.crt" }}
{{- end }}
{{- if or (ne .Values.tls.clientAuth "none") (and .Values.tls.secretName .Values.allowWeakerSecurity) }}
{{- /* With SASL, this key counts only with a listener's prefix. */}}
{{- $_ := set $keys "listener.name.internal.ssl.client.auth" .Values.tls.clientAuth }}
{{- if .Values.external.enabled }}
{{- $_ := set $keys "listener.name.external.ssl.client.auth" .Values.tls.clientAuth }}
{{- end }}
{{- end }}
{{- if .Values.sasl.secretName }}
{{- $_ := set $keys "sasl.enabled.mechanisms" (join "," .Values.sasl.mechanisms) }}
{{- $_ := set $keys "sasl.scram.bootstrap.file" "/etc/riverrun/sasl/users" }}
{{- end }}
{{- if .Values.acls.enabled }}
{{- $_ := set $keys "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
{{- $_ := set $keys "super.users" (join ";" .Values.acls.superUsers) }}
{{- end }}
{{- $store := .Values.tieredStorage | default dict }}
{{- if $store.url }}
{{- $_ := set $keys "remote.log.storage.system.enable" true }}
{{- $_ := set $keys "remote.storage.url" $store.url }}
{{- $_ := set $keys "remote.storage.region" $store.region }}
{{- $_ := set $keys "remote.storage.credentials.source" ($store.credentialsSource | default "static") }}
{{- with $store.endpoint }}
{{- $_ := set $keys "remote.storage.endpoint" . }}
{{- end }}
{{- if $store.secretName }}
{{- $_ := set $keys "remote.storage.credentials.file" "/etc/riverrun/store/credentials" }}
{{- end }}
{{- if $store.caSecretName }}
{{- $_ := set $keys "remote.storage.truststore.location" "/etc/riverrun/store-ca/ca.crt" }}
{{- end }}
{{- end }}
{{- range $key, $value := $keys }}
- name: RIVERRUN_{{ $key | upper | replace "." "_" }}
  value: {{ $value | quote }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

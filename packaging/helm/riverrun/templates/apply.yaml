{{- $apply := .Values.apply | default dict }}
{{- if include "riverrun.applyFile" $apply | trim }}
{{- if and (ne (include "riverrun.protocol" .) "PLAINTEXT") (not $apply.secretName) }}
{{- fail "apply needs a secretName with client.properties, because clients use TLS or SASL" }}
{{- end }}
{{- if and $apply.acls (not .Values.acls.enabled) }}
{{- fail "apply.acls needs acls.enabled" }}
{{- end }}
{{- $name := include "riverrun.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  labels: {{- include "riverrun.labels" . | nindent 4 }}
data:
  kafka.toml: {{ include "riverrun.applyFile" $apply | toJson }}
---
# A Job applies the file, so that a change restarts no node and a mistake stops none.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply
  labels: {{- include "riverrun.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 1
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # The Services and the disruption budget must not select this pod.
      labels:
        app.kubernetes.io/name: riverrun-apply
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        {{- $defaults := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
        {{- toYaml (mergeOverwrite $defaults (.Values.podSecurityContext | default dict)) | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: apply
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - riverrun
            - apply
            - /etc/riverrun/apply/kafka.toml
            - --bootstrap={{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9092
            - --wait=5m
            {{- if $apply.secretName }}
            - --command-config=/etc/riverrun/client/client.properties
            {{- end }}
            {{- if $apply.prune }}
            - --prune
            {{- end }}
            {{- if $apply.reduceRetention }}
            - --reduce-retention
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits: {cpu: 250m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: apply, mountPath: /etc/riverrun/apply, readOnly: true}
            {{- if $apply.secretName }}
            - {name: client, mountPath: /etc/riverrun/client, readOnly: true}
            {{- end }}
      volumes:
        - name: apply
          configMap: {name: {{ $name }}-apply}
        {{- with $apply.secretName }}
        - name: client
          secret: {secretName: {{ . | quote }}, defaultMode: 288}
        {{- end }}
{{- end }}

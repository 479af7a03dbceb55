{{- if not .Values.clusterSecretName }}
{{- $name := print (include "riverrun.name" .) "-cluster" }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "riverrun.labels" . | nindent 4 }}
  # This is the only copy, and going back from clusterSecretName needs it.
  annotations: {helm.sh/resource-policy: keep}
# `helm template` cannot see the installed secret. Applying a new one must fail, or the next node to restart would be
# locked out.
immutable: true
data:
  secret: {{ dig "data" "secret" (randAlphaNum 64 | b64enc) $installed | quote }}
{{- end }}

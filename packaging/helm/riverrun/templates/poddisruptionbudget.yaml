{{- if gt (int .Values.replicas) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "riverrun.name" . }}
  labels: {{- include "riverrun.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "riverrun.selector" . | nindent 6 }}
{{- end }}

apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "riverrun.name" . }}
  labels: {{- include "riverrun.labels" . | nindent 4 }}
data:
  replicas: {{ .Values.replicas | quote }}
  wait-for-others: |
    {{- .Files.Get "wait-for-others" | nindent 4 }}

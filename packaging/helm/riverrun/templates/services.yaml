{{- $name := include "riverrun.name" . -}}
# Clients bootstrap from this Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "riverrun.labels" . | nindent 4 }}
spec:
  selector: {{- include "riverrun.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092, targetPort: clients}
---
# This Service gives each pod its name in DNS.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "riverrun.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # A node becomes ready only after the others have reached it.
  publishNotReadyAddresses: true
  selector: {{- include "riverrun.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092, targetPort: clients}
    - {name: nodes, port: 9093, targetPort: nodes}
    - {name: admin, port: 9180, targetPort: admin}
{{- if .Values.external.enabled }}
{{- range $id, $node := slice .Values.external.nodes 0 (min (len .Values.external.nodes) .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $id }}-external
  labels: {{- include "riverrun.labels" $ | nindent 4 }}
  {{- with $node.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $.Values.external.type }}
  {{- with $.Values.external.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  # The ranges do not apply to a node port.
  allocateLoadBalancerNodePorts: false
  {{- end }}
  # A node can lead partitions while it is not ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "riverrun.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
  ports:
    - name: external
      port: 9094
      targetPort: external
      {{- if or $node.nodePort (eq $.Values.external.type "NodePort") }}
      nodePort: {{ required "with the type NodePort, each of external.nodes needs a nodePort" $node.nodePort }}
      {{- end }}
{{- end }}
{{- end }}

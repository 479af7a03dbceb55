{{- $name := include "riverrun.name" . -}}
{{- $store := .Values.tieredStorage | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "riverrun.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # A new voter is not ready until the others run.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.update.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "riverrun.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "riverrun.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The wait for the other nodes, and five minutes to hand over partitions and flush data.
      terminationGracePeriodSeconds: {{ add .Values.update.waitSeconds 300 }}
      securityContext:
        {{- $defaults := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" }}
        {{- toYaml (mergeOverwrite $defaults (.Values.podSecurityContext | default dict)) | nindent 8 }}
        seccompProfile:
          {{- if .Values.seccompProfile }}
          type: Localhost
          localhostProfile: {{ .Values.seccompProfile | quote }}
          {{- else }}
          type: RuntimeDefault
          {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread.machines "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "riverrun.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "riverrun.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq .Values.spread.zones "required") }}
          labelSelector:
            matchLabels: {{- include "riverrun.selector" . | nindent 14 }}
      containers:
        - name: riverrun
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [riverrun, serve]
          {{- with include "riverrun.arguments" (list "" .Values.config) }}
          args: {{- . | trim | nindent 12 }}
          {{- end }}
          env: {{- include "riverrun.environment" . | nindent 12 }}
          ports:
            - {name: clients, containerPort: 9092}
            - {name: nodes, containerPort: 9093}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
            - {name: admin, containerPort: 9180}
          # This route also succeeds while the node starts, however long that takes.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                command:
                  - timeout
                  - {{ int .Values.update.waitSeconds | quote }}
                  - bash
                  - /etc/riverrun/chart/wait-for-others
                  - {{ $name }}
                  - {{ include "riverrun.domain" . }}
                  {{- /* With the policy Parallel, an update ignores minReadySeconds before this version. */}}
                  {{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
                  - {{ int .Values.update.minReadySeconds | quote }}
                  {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/riverrun}
            - {name: chart, mountPath: /etc/riverrun/chart, readOnly: true}
            - {name: cluster, mountPath: /etc/riverrun/cluster, readOnly: true}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/riverrun/tls, readOnly: true}
            {{- end }}
            {{- if .Values.sasl.secretName }}
            - {name: sasl, mountPath: /etc/riverrun/sasl, readOnly: true}
            {{- end }}
            {{- if $store.secretName }}
            - {name: store, mountPath: /etc/riverrun/store, readOnly: true}
            {{- end }}
            {{- if $store.caSecretName }}
            - {name: store-ca, mountPath: /etc/riverrun/store-ca, readOnly: true}
            {{- end }}
      volumes:
        - name: chart
          configMap: {name: {{ $name }}}
        # The mode 288 is 0440.
        - name: cluster
          secret: {secretName: {{ .Values.clusterSecretName | default (print $name "-cluster") | quote }}, defaultMode: 288}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ . | quote }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.sasl.secretName }}
        - name: sasl
          secret: {secretName: {{ . | quote }}, defaultMode: 288}
        {{- end }}
        {{- with $store.secretName }}
        - name: store
          secret: {secretName: {{ . | quote }}, defaultMode: 288}
        {{- end }}
        {{- with $store.caSecretName }}
        - name: store-ca
          secret: {secretName: {{ . | quote }}, defaultMode: 288, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}

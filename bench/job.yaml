# Runs one workload of riverrun-bench in several pods. See "Load from several machines" in docs/benchmarking.md.
# Needs Kubernetes 1.29 or later.
apiVersion: batch/v1
kind: Job
metadata:
  name: riverrun-bench
spec:
  completionMode: Indexed
  # These two and PARTS must be equal.
  completions: 4
  parallelism: 4
  # A part cannot be repeated alone. Unlike backoffLimit, this lets the others finish and keeps their logs.
  backoffLimitPerIndex: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              job-name: riverrun-bench
      securityContext:
        runAsNonRoot: true
        runAsUser: 9092
        runAsGroup: 9092
        fsGroup: 9092
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: part
          image: riverrun:0.8.0
          # With a single stream, no message can end up inside the result's line in the log.
          command:
            - sh
            - -c
            - exec riverrun-bench run "$@" --part "$((JOB_COMPLETION_INDEX + 1))/$PARTS" --run-id "$RUN_ID" --json 2>&1
            - sh
          args:
            - steady
            - --broker=riverrun:9092
          env:
            - name: PARTS
              value: "4"
            - name: RUN_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/controller-uid']
          resources:
            limits:
              cpu: 2
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]

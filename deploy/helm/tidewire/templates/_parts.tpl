{{- define "name" -}}
{{ if contains "tidewire" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-tidewire{{ end }}
{{- end }}

{{- define "selector" -}}
app.kubernetes.io/name: tidewire
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "labels" -}}
{{ include "selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- /* Flux adds the commit to the version, after a + that no label may have. */}}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{- /* Whether this is rendered for a cluster: by `helm install`, Flux or Argo CD. It then spells out defaults inside lists that the API server
keeps as one value. Argo CD compares such a list as a whole, and would show it as out of sync for ever. */}}
{{- define "explicit" -}}
{{ if .Capabilities.APIVersions.Has "apps/v1/StatefulSet" }}true{{ end }}
{{- end }}

{{- /* The voters: Kubernetes gives their pods names that stay. */}}
{{- define "peers" -}}
{{- $name := include "name" . }}
{{- range $i := until (int .Values.replicas) }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}={{ $name }}-{{ $i }}:7070{{ end }}
{{- end }}

{{- /* The number of Raft groups, or nothing for the program's default. It is fixed for the life of a cluster, and a pod without data
needs it to join. So it is noted on the disks, which outlast a release. A cluster is new only if Kubernetes says that it has no disks:
`helm template` and Argo CD cannot ask, and get an empty answer even for a list. */}}
{{- define "groups" -}}
{{- $name := include "name" . }}
{{- $disk := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- range dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}{{ $disk = . }}{{ end }}
{{- if $disk }}
{{- dig "metadata" "annotations" "tidewire/groups" "" $disk }}
{{- else if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}
{{- get .Values.env "TIDEWIRE_GROUPS" | default 3 }}
{{- end }}
{{- end }}

{{- /* The template of the pods of a component: a dict of root, component, secret, resources, env and, with a disk, data. */}}
{{- define "pod" -}}
{{- $values := .root.Values }}
{{- $env := merge .env (dict "TIDEWIRE_LISTEN" ":8080" "TIDEWIRE_ADMIN_LISTEN" ":8081" "TIDEWIRE_ADMIN_TOKEN_FILE" "/secrets/admin-token"
  "TIDEWIRE_CLUSTER_PEERS" (include "peers" .root)) }}
{{- if $values.edges.secret }}{{ $_ := set $env "TIDEWIRE_EDGE_SECRET_FILE" "/secrets/edge-secret" }}{{ end }}
{{- if $values.monitoring.enabled }}{{ $_ := set $env "TIDEWIRE_ADMIN_READ_TOKEN_FILE" "/secrets/prometheus-token" }}{{ end }}
{{- if ($values.schemas).configMap }}{{ $_ := set $env "TIDEWIRE_SCHEMA_FILES" "/schemas" }}{{ end }}
{{- with include "groups" .root }}{{ $_ := set $env "TIDEWIRE_GROUPS" . }}{{ end }}
{{- range $variable, $value := $values.env }}{{ $_ := set $env $variable $value }}{{ end }}
{{- $_ := required "set env.TIDEWIRE_KAFKA_BROKERS to some of your brokers: kafka:9092" (get $env "TIDEWIRE_KAFKA_BROKERS") }}
{{- $_ := required "set env.TIDEWIRE_KAFKA_TOPICS to the topics that apps may read: prices,chat" (get $env "TIDEWIRE_KAFKA_TOPICS") }}
{{- $scheme := ternary "HTTPS" "HTTP" (hasKey $env "TIDEWIRE_ADMIN_TLS_CERT") -}}
metadata:
  labels:
    {{- include "selector" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
spec:
  {{- mergeOverwrite (include "spec" . | fromYaml) $values.pod | toYaml | nindent 2 }}
  containers:
    - name: tidewire
      image: {{ required "set image to the one that you built and pushed: registry.example.com/tidewire:v1.2.3" $values.image }}
      env:
        - name: TIDEWIRE_NODE_ID
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- /* Numbers of a file come as 1.048576e+06. */}}
        {{- range $variable, $value := $env }}
        - name: {{ $variable }}
          value: {{ kindIs "float64" $value | ternary (int64 $value) $value | toString | quote }}
        {{- end }}
      ports:
        - {name: clients, containerPort: 8080}
        - {name: admin, containerPort: 8081}
        - {name: cluster, containerPort: 7070}
      # Clients go to ready nodes only. One that is not ready needs no restart.
      readinessProbe:
        httpGet: {path: /readyz, port: admin, scheme: {{ $scheme }}}
        periodSeconds: 3
      livenessProbe:
        httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
        timeoutSeconds: 5
        failureThreshold: 6
      resources: {{- toYaml .resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        {{- if .data }}
        - {name: data, mountPath: /data}
        {{- end }}
        - {name: secrets, mountPath: /secrets, readOnly: true}
        {{- if ($values.schemas).configMap }}
        - {name: schemas, mountPath: /schemas, readOnly: true}
        {{- end }}
{{- end }}

{{- /* What the value pod may change. */}}
{{- define "spec" }}
terminationGracePeriodSeconds: 45
automountServiceAccountToken: false
enableServiceLinks: false # they would look like settings
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
topologySpreadConstraints:
  {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- include "selector" $.root | nindent 8 }}
        app.kubernetes.io/component: {{ $.component }}
  {{- end }}
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
volumes:
  - name: secrets
    secret:
      secretName: {{ .secret }}
      defaultMode: 0440
  {{- with (.root.Values.schemas).configMap }}
  - name: schemas
    configMap:
      name: {{ quote . }}
  {{- end }}
{{- end }}

{{- $name := include "name" . }}
{{- $secret := required "set secret to the name of a Secret with cluster-secret and admin-token: values.yaml has the command that makes it" .Values.secret }}
{{- $env := dict "TIDEWIRE_CLUSTER_LISTEN" ":7070" "TIDEWIRE_CLUSTER_ADVERTISE" "$(TIDEWIRE_NODE_ID):7070"
  "TIDEWIRE_CLUSTER_SECRET_FILE" "/secrets/cluster-secret" }}
{{- $there := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- range $i := untilStep (int .Values.replicas) (dig "spec" "replicas" 0 $there | int) 1 }}
{{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $i)) }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "%s-%d is a member. Remove it, and try again when its pod is not ready any more: kubectl exec -n %s %s-0 -- tidectl members remove %s-%d"
  $name $i $.Release.Namespace $name $name $i) }}
{{- end }}
{{- end }}
{{- end }}
# The nodes that vote and have a disk.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # A new cluster begins when all its nodes are there. Upgrades still go node by node.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "selector" . | nindent 6 }}
      app.kubernetes.io/component: voter
  template:
    {{- include "pod" (dict "root" . "component" "voter" "secret" $secret "resources" .Values.resources "env" $env "data" true) | nindent 4 }}
  volumeClaimTemplates:
    {{- with dig "spec" "volumeClaimTemplates" list $there }}
    {{- toYaml . | nindent 4 }} {{- /* Kubernetes refuses any change */}}
    {{- else }}
    - metadata:
        name: data
        {{- with include "groups" . }}
        annotations: {tidewire/groups: {{ quote . }}}
        {{- end }}
      {{- if include "explicit" . }}
      apiVersion: v1
      kind: PersistentVolumeClaim
      {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "selector" . | nindent 6 }}
      app.kubernetes.io/component: voter

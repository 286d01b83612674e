{{/* The broker's configuration: the keys of `config`, and the chart's values for the others. */}}
{{- define "ciqadamq.config" -}}
{{- $own := fromToml .Values.config -}}
{{- with $own.Error }}{{ fail (print "config is not valid TOML: " .) }}{{ end -}}
{{- include "ciqadamq.refuseKeys" $own -}}

{{- include "ciqadamq.checkValues" . -}}

{{- $mqtt := dict -}}
{{- /* A changed Secret reaches the pods minutes apart, and the backend needs a time in which all accept both tokens. */ -}}
{{- $api := dict "token_overlap_secs" 300 -}}
{{- $config := dict "mqtt" $mqtt "api" $api "db" (dict "url" "sled:///var/lib/ciqadamq/users") -}}

{{- if .Values.preset -}}
  {{- $_ := set $config "preset" (include "ciqadamq.preset" . | fromYaml) -}}
  {{- with .Values.backendUrl }}{{ $_ := set $config.preset "backend_url" . }}{{ end -}}
{{- else -}}
  {{- /* The broker derives the store's limits from this and from the variable LIMITS_DISK_BYTES. */ -}}
  {{- $_ := set $config "limits" (dict "memory_bytes" .Values.memory) -}}
{{- end -}}
{{- if .Values.awaitRestore }}{{ $_ := set $config "await_restore" true }}{{ end -}}

{{- if gt (int .Values.replicas) 1 -}}
  {{- $name := include "ciqadamq.name" . -}}
  {{- $grpc := list -}}
  {{- $raft := list -}}
  {{- range $id := untilStep 1 (add1 .Values.replicas | int) 1 -}}
    {{- $grpc = append $grpc (printf "%d@%s-%d.%s-nodes:5363" $id $name $id $name) -}}
    {{- $raft = append $raft (printf "%d@%s-%d.%s-nodes:6003" $id $name $id $name) -}}
  {{- end -}}
  {{- $_ := set $config "cluster" (dict "enabled" true "leader_id" 1 "node_grpc_addrs" $grpc) -}}
  {{- if include "ciqadamq.hasRoutingPort" . }}{{ $_ := set $config.cluster "raft_peer_addrs" $raft }}{{ end -}}
{{- end -}}

{{- if .Values.tls.secretName -}}
  {{- $_ := set $mqtt "tls_addr" "0.0.0.0:8883" -}}
  {{- $_ := set $mqtt "wss_addr" "0.0.0.0:8443" -}}
  {{- $_ := set $mqtt "tls_cert" "/run/secrets/ciqadamq-tls/tls.crt" -}}
  {{- $_ := set $mqtt "tls_key" "/run/secrets/ciqadamq-tls/tls.key" -}}
{{- end -}}

{{- if .Values.amqp.enabled -}}
  {{- $_ := set $config "rabbitmq" (dict "amqp_addr" "0.0.0.0:5672") -}}
  {{- if .Values.tls.secretName }}{{ $_ := set $config.rabbitmq "amqp_tls_addr" "0.0.0.0:5671" }}{{ end -}}
{{- end -}}

{{- if .Values.prometheus.enabled -}}
  {{- $_ := set $api "tokens" (dict "prometheus" (dict "scopes" (list "read"))) -}}
{{- end -}}

{{- $config = mergeOverwrite $config $own -}}
{{- if .Values.preset }}{{ include "ciqadamq.declarePrivatePorts" (dict "chart" . "config" $config) }}{{ end -}}
{{- include "ciqadamq.serveIPv6" $config -}}
{{- toToml $config -}}
{{- end }}

{{/* Refuses the values that the schema cannot judge, or for which it could show only a pattern. */}}
{{- define "ciqadamq.checkValues" -}}
{{- $ownLimits := pick ((fromToml .Values.config).mqtt | default dict) "msg_max_msgs" "msg_max_bytes" -}}
{{- $hasLimits := or .Values.preset (eq (len $ownLimits) 2) -}}
{{- if not (regexMatch "^[1-9][0-9]*[MG](i|i?B)$" .Values.memory) -}}
  {{- fail "memory must be a whole number of Mi, Gi, MB or GB, such as 1536Mi or 12Gi" -}}
{{- else if not (regexMatch "^[1-9][0-9]*[GT](i|i?B)$" .Values.volume.size) -}}
  {{- fail "volume.size must be a whole number of Gi, Ti, GB or TB, such as 50Gi" -}}
{{- else if lt (include "ciqadamq.bytes" .Values.memory | int64) (mul 256 1024 1024) -}}
  {{- fail "memory must be at least 256Mi, because the node needs 100 MB before it stores a message" -}}
{{- else if regexMatch `^v?2\.[0-7]([.-]|$)` (toString .Values.image.tag) -}}
  {{- fail (printf "this chart needs an image of 2.8.0 or later, but image.tag is %v; upgrade to 2.8.0 with that release's chart first" .Values.image.tag) -}}
{{- else if and (regexMatch `^v?2\.8([.-]|$)` (toString .Values.image.tag)) (not $hasLimits) -}}
  {{- fail "an image of 2.8 cannot derive the store's limits; use a later image, or set mqtt.msg_max_bytes and mqtt.msg_max_msgs in config to the values that `ciqadamq check-config --print` shows in a pod" -}}
{{- else if and (hasKey ((fromToml .Values.config).limits | default dict) "memory_bytes") (not .Values.preset) -}}
  {{- fail "remove limits.memory_bytes from config: the chart derives it from memory" -}}
{{- else if and .Values.backendUrl (not .Values.preset) -}}
  {{- fail "backendUrl has no effect without a preset; set preset to chat, or remove it" -}}
{{- else if regexMatch `\?|//[^/]*@` (.Values.backendUrl | default "") -}}
  {{- fail "backendUrl has a query or a login, which all who can list the pods would see; give the URL as PRESET_BACKEND_URL in extraEnv, with a secretKeyRef" -}}
{{- end -}}
{{- end }}

{{/* Moves the listeners on 0.0.0.0 to `[::]`, which serves the pod's addresses of either family. */}}
{{- define "ciqadamq.serveIPv6" -}}
{{- $config := . -}}
{{- $defaultPorts := dict
  "mqtt" (dict "tcp_addr" 1883 "ws_addr" 8083 "tls_addr" 0 "wss_addr" 0)
  "api" (dict "addr" 8090)
  "cluster" (dict "grpc_laddr" 5363 "raft_laddr" 6003)
  "rabbitmq" (dict "amqp_addr" 0 "amqp_tls_addr" 0 "management_addr" 0) -}}
{{- range $name, $ports := $defaultPorts -}}
  {{- if hasKey $config $name -}}
    {{- $section := get $config $name -}}
    {{- range $key, $port := $ports -}}
      {{- $addr := dig $key (eq $port 0 | ternary "" (print "0.0.0.0:" $port)) $section | toString -}}
      {{- if hasPrefix "0.0.0.0:" $addr }}{{ $_ := set $section $key (replace "0.0.0.0" "[::]" $addr) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Refuses the keys with which the pods, the probes or the jobs could not work. */}}
{{- define "ciqadamq.refuseKeys" -}}
{{- $own := . -}}
{{- $refused := dict
  "the chart derives it from replicas" (list "cluster.enabled" "cluster.node_id" "cluster.leader_id"
    "cluster.node_grpc_addrs" "cluster.raft_peer_addrs" "cluster.node_api_addrs")
  "the chart derives it from preset, memory, volume.size and backendUrl" (list "preset.name" "preset.memory"
    "preset.disk" "preset.backend_url" "limits.disk_bytes")
  "the data belongs on the pod's volume" (list "db.url")
  "the secrets come from a Secret; see existingSecret" (list "api.token" "api.read_token" "api.repl_token" "auth.pepper"
    "secrets.provider" "secrets.dir")
  "the probes, the jobs and the nodes use plain HTTP on port 8090" (list "api.tls_cert" "api.internal_addr"
    "cluster.peer_tls") -}}
{{- range $reason, $keys := $refused -}}
  {{- range $key := $keys -}}
    {{- $path := split "." $key -}}
    {{- if hasKey (get $own $path._0 | default dict) $path._1 -}}
      {{- fail (printf "remove %s from config: %s" $key $reason) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $name, $token := dig "api" "tokens" dict $own -}}
  {{- if and (kindIs "map" $token) (hasKey $token "token") -}}
    {{- fail (printf "remove api.tokens.%s.token from config: it is the key api-token-%s of the Secret" $name $name) -}}
  {{- end -}}
{{- end -}}
{{- range $key, $port := dict "api.addr" 8090 "cluster.grpc_laddr" 5363 "cluster.raft_laddr" 6003 -}}
  {{- $path := split "." $key -}}
  {{- $allowed := list (print "0.0.0.0:" $port) (print "[::]:" $port) -}}
  {{- if not (has (dig $path._0 $path._1 (first $allowed) $own) $allowed) -}}
    {{- fail (printf "%s in config must be %s, where the other pods reach it" $key (join " or " $allowed)) -}}
  {{- end -}}
{{- end -}}
{{- end }}

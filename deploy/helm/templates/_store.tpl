{{/*
The store's limits of a release without a preset, and the number of connected devices that fit beside a full store, as YAML.

This formula is frozen, because other limits could make a running store drop or refuse messages. It counts a cluster's
disk also for a single node, so that it can grow. It leaves no room for the queues of HTTP groups, and only warns of them.
*/}}
{{- define "ciqadamq.store" -}}
{{- $own := fromToml .Values.config -}}
{{- $mqtt := $own.mqtt | default dict -}}
{{- include "ciqadamq.checkValues" . -}}
{{- $volume := include "ciqadamq.bytes" .Values.volume.size | float64 -}}
{{- $memory := include "ciqadamq.bytes" .Values.memory | float64 -}}
{{- $ownLimit := dig "limits" "memory_bytes" 0 $own | include "ciqadamq.bytes" | float64 -}}
{{- $memory = minf $memory ($ownLimit | default $memory) -}}
{{- if lt $memory (mulf 256 1024 1024) -}}
  {{- fail "memory must be at least 256Mi, because the node needs 100 MB before it stores a message" -}}
{{- end -}}
{{- $checkpoint := dig "checkpoint_bytes" "64MB" $mqtt | include "ciqadamq.bytes" | float64 -}}
{{- $inMemory := or (eq (dig "durability" "" $mqtt) "memory") (not (dig "persist_messages" true $mqtt)) -}}
{{- $payloads := $inMemory | ternary 1 0 -}}

{{- /*
The node sheds clients from 75 % of its memory on, and needs 100 MB itself. The store gets two thirds of the rest, and
80 % of the volume. With one message in 400 bytes, each byte takes up to 0.94 bytes of memory and 3.7 bytes of disk.
It gives way to mqtt.max_connections and mqtt.idempotency_keys, down to a tenth of the rest.
*/ -}}
{{- $room := subf (mulf $memory 0.75) 100e6 -}}
{{- $connections := mulf 12e3 (dig "max_connections" 0 $mqtt) -}}
{{- $keys := mulf 48 (dig "idempotency_keys" 0 $mqtt) -}}
{{- $share := subf $room $connections $keys | maxf (divf $room 10) | minf (divf (mulf $room 2) 3) -}}
{{- $byMemory := divf $share (addf 0.94 $payloads) -}}
{{- $byVolume := divf (subf (mulf $volume 0.8) (mulf 4 $checkpoint)) 3.7 -}}
{{- $bytes := $inMemory | ternary $byMemory (minf $byMemory $byVolume) | floor -}}
{{- if le $bytes 0.0 }}{{ fail "volume.size must be more than five times mqtt.checkpoint_bytes" }}{{ end -}}
{{- $bytes = dig "msg_max_bytes" (int64 $bytes) $mqtt | include "ciqadamq.bytes" | float64 -}}
{{- $messages := dig "msg_max_msgs" (divf $bytes 400 | ceil | minf 1e9) $mqtt | float64 -}}

{{- $most := divf $bytes 48 -}}
{{- $held := minf $most ($messages | default $most) -}}
{{- $small := minf $held (divf $bytes 100) -}}
{{- $entries := addf $small (divf (subf $bytes (mulf $small 100)) 48) -}}
{{- $peak := addf (mulf $payloads $bytes) (mulf 1.5 (addf (mulf $small 75) (mulf $entries 24))) -}}
{{- $usualDisk := addf (mulf 3 (addf $bytes (mulf $held 28))) (mulf 4 (maxf $checkpoint (mulf 16 (minf $most (mulf $held 3))))) -}}
{{- $roomsDisk := addf (mulf 3 $held 76) (mulf 4 (maxf $checkpoint (mulf 26 $most))) -}}
{{- $disk := $inMemory | ternary 0.0 (maxf $usualDisk $roomsDisk) -}}
{{- $needed := addf $peak 100e6 $connections $keys -}}

{{- if .Values.checkStoreLimits -}}
  {{- $remedy := "lower mqtt.msg_max_bytes, mqtt.msg_max_msgs or mqtt.max_connections in config, or set checkStoreLimits=false" -}}
  {{- if eq $bytes 0.0 -}}
    {{- fail "mqtt.msg_max_bytes = 0 lets the store fill the volume; remove it from config, or set checkStoreLimits=false" -}}
  {{- else if gt $needed $memory -}}
    {{- fail (printf "a node with a full store takes up to %s of memory; raise memory, %s" (include "ciqadamq.gigabytes" $needed) $remedy) -}}
  {{- else if gt $disk $volume -}}
    {{- fail (printf "a full store takes up to %s of disk; raise volume.size, %s" (include "ciqadamq.gigabytes" $disk) $remedy) -}}
  {{- end -}}
{{- end -}}
bytes: {{ int64 $bytes }}
messages: {{ int64 $messages }}
devices: {{ divf (subf $room $peak) 15e3 | int64 | max 0 }}
{{- if and .Values.checkStoreLimits (gt $needed (mulf $memory 0.75)) }}
wantedMemory: {{ divf $needed 0.75 1073741824 | ceil }}Gi
{{- end }}
{{- /* Work queues can hold three quarters of the entries, and each takes 75 bytes more. */ -}}
{{- $withWorkQueues := addf $needed (mulf $most 0.75 75) }}
{{- if and $own.http_groups (gt $withWorkQueues $memory) }}
memoryWithHttpGroups: {{ include "ciqadamq.gigabytes" $withWorkQueues }}
{{- end }}
{{- end }}

{{/* The bytes in a number, or in a size such as "4Gi" or "10GB". The broker's units are powers of 1,024 too. */}}
{{- define "ciqadamq.bytes" -}}
{{- $text := toString . | trim | upper -}}
{{- if not (regexMatch "^[0-9]+ *([KMGT]I?)?B?$" $text) }}{{ fail (printf "`%v` is not a size, such as \"10GB\"" .) }}{{ end -}}
{{- $units := dict "" 1 "K" 1024 "M" 1048576 "G" 1073741824 "T" 1099511627776 -}}
{{- mul (regexFind "^[0-9]+" $text | atoi) (get $units (regexFind "[KMGT]" $text)) -}}
{{- end }}

{{- define "ciqadamq.gigabytes" -}}
{{- printf "%.1f GB" (divf (divf . 1e8 | ceil) 10) -}}
{{- end }}

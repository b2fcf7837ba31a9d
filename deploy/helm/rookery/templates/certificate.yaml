{{- /* The server certificate, and the CA that reissues it when tls.names changes. */ -}}
{{- if not .Values.tls.secretName }}
{{- include "rookery.mayGenerate" . }}
{{- $full := include "rookery.fullname" . }}
{{- $days := .Values.tls.days | int }}

{{- $names := list "localhost" $full }}
{{- range $service := list $full (printf "%s-api" $full) }}
{{- $short := printf "%s.%s.svc" $service $.Release.Namespace }}
{{- $names = concat $names (list $short (printf "%s.%s" $short $.Values.clusterDomain)) }}
{{- end }}
{{- $addresses := list "127.0.0.1" }}
{{- range .Values.tls.names }}
{{- if regexMatch "^[0-9.]+$|:" . }}
{{- $addresses = append $addresses . }}
{{- else }}
{{- $names = append $names . }}
{{- end }}
{{- end }}
{{- $wanted := printf "%s for %d days" (concat $names $addresses | sortAlpha | uniq | join ",") $days }}

{{- $live := lookup "v1" "Secret" .Release.Namespace (printf "%s-tls" $full) }}
{{- $data := $live.data | default dict }}
{{- $issued := dig "metadata" "annotations" "rookery/issued" "" $live }}
{{- $ca := (lookup "v1" "Secret" .Release.Namespace (printf "%s-ca" $full)).data | default dict }}
{{- $isForeign := and $data (or (not $ca) (ne (get $data "ca.crt") (get $ca "tls.crt"))) }}

{{- if $isForeign }}
{{- /* The certificate cannot be reissued: an earlier chart discarded the CA's key, or the operator replaced the
certificate. Only check its names. */}}
{{- $certificate := regexReplaceAll "-----[A-Z ]+-----|\\s" (get $data "tls.crt" | b64dec | splitList "-----END" | first) "" | b64dec }}
{{- range .Values.tls.names }}
{{- /* DER stores a DNS name as text after a length byte. IP addresses are binary, so a template cannot check
them. */}}
{{- if not (or (regexMatch "^[0-9.]+$|:" .) (contains (printf "%c%s" (len .) .) $certificate)) }}
{{- fail (printf "the certificate in the secret %s-tls lacks %s of tls.names, and the key of its CA is not in the secret %s-ca. Take the name out, or give a certificate of yours in tls.secretName, or delete the secret %s-tls: the next upgrade then makes one with another CA, which every device must be given" $full . $full $full) }}
{{- end }}
{{- end }}
{{- else if ne $issued $wanted }}
{{- $authority := "" }}
{{- if $ca }}
{{- $authority = buildCustomCert (get $ca "tls.crt") (get $ca "tls.key") }}
{{- else }}
{{- $authority = genCA (printf "%s CA" $full) (max $days 3650 | int) }}
---
# The CA's private key. No pod mounts this secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $full }}-ca
  {{- include "rookery.metadata" (dict "root" . "annotations" (include "rookery.madeOnce" . | fromYaml)) | nindent 2 }}
type: kubernetes.io/tls
data:
  tls.crt: {{ $authority.Cert | b64enc }}
  tls.key: {{ $authority.Key | b64enc }}
{{- end }}
{{- $made := genSignedCert $full $addresses $names $days $authority }}
{{- $data = dict "ca.crt" ($authority.Cert | b64enc) "tls.crt" ($made.Cert | b64enc) "tls.key" ($made.Key | b64enc) }}
{{- $issued = $wanted }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $full }}-tls
  {{- include "rookery.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep" "rookery/issued" $issued)) | nindent 2 }}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end }}

{{- /* Nodes find each other here, before they are ready. Not for clients. */ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "memring.metadata" (dict "root" . "suffix" "-peers" "component" "peers") | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  {{- with include "memring.ipFamilies" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "memring.selectorLabels" . | nindent 4 }}
  ports:
    - name: peers
      port: 11212
      targetPort: peers
      protocol: TCP
      {{- include "memring.appProtocol" $ }}
    - name: peers-udp
      port: 11212
      targetPort: peers-udp
      protocol: UDP

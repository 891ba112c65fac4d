apiVersion: v1
kind: Pod
metadata:
  name: downward
  labels: {app: shop}
  annotations: {note: some text}
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      resources: {limits: {memory: 64Mi, cpu: 500m}}
      env:
        - {name: T_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: T_LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
        - {name: T_NOTE, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['note']"}}}
        - {name: T_MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
        - {name: T_CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
      command:
        - sh
        - -c
        - |
          env | grep ^T_ | sort
          echo end

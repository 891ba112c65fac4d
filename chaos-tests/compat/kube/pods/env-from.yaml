apiVersion: v1
kind: ConfigMap
metadata: {name: env-from}
data: {T_A: config, T_B: config, T_C: config}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prefixed}
data: {PREFIXED: config}
---
apiVersion: v1
kind: Secret
metadata: {name: env-from}
data: {T_B: c2VjcmV0, T_C: c2VjcmV0}
---
apiVersion: v1
kind: Pod
metadata:
  name: env-from
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      envFrom:
        - configMapRef: {name: env-from}
        - secretRef: {name: env-from}
        - {configMapRef: {name: prefixed}, prefix: T_}
        - configMapRef: {name: absent, optional: true}
      env:
        - {name: T_C, value: pod}
        - {name: T_KEY, valueFrom: {configMapKeyRef: {name: env-from, key: T_B}}}
        - {name: T_ABSENT, valueFrom: {secretKeyRef: {name: env-from, key: absent, optional: true}}}
      command:
        - sh
        - -c
        - |
          env | grep ^T_ | sort
          echo end

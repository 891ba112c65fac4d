apiVersion: v1
kind: ConfigMap
metadata: {name: sub-path}
data: {key: "setting\n"}
---
apiVersion: v1
kind: Pod
metadata:
  name: sub-path
spec:
  restartPolicy: Never
  volumes: [{name: sub-path-data, emptyDir: {}}, {name: config, configMap: {name: sub-path}}]
  initContainers:
    - name: fill
      image: localhost/busybox:1
      volumeMounts: [{name: sub-path-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          mkdir -p /data/a/b; echo nested >/data/a/b/file
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts:
        - {name: config, mountPath: /etc/app.conf, subPath: key}
        - {name: sub-path-data, mountPath: /part, subPath: a/b}
      command:
        - sh
        - -c
        - |
          cat /etc/app.conf /part/file
          ls /etc/passwd
          echo end

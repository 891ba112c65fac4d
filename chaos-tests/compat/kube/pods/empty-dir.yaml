apiVersion: v1
kind: Pod
metadata:
  name: empty-dir
spec:
  restartPolicy: Always
  volumes: [{name: empty-dir-data, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory}}]
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: empty-dir-data, mountPath: /data}, {name: memory, mountPath: /memory}]
      command:
        - sh
        - -c
        - |
          until [ -s /data/file ]; do sleep 1; done
          cat /data/file
          stat -fc %T /memory
          echo end
          exec sleep 3000
    - name: writer
      image: localhost/busybox:1
      volumeMounts: [{name: empty-dir-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          echo shared >/data/file; exec sleep 3000

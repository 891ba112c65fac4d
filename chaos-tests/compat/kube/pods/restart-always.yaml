apiVersion: v1
kind: Pod
metadata:
  name: restart-always
spec:
  restartPolicy: Always
  volumes:
    - {name: restart-always-data, emptyDir: {}}
    - {name: host, hostPath: {path: /run/pods/always, type: DirectoryOrCreate}}
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: restart-always-data, mountPath: /data}, {name: host, mountPath: /host}]
      command:
        - sh
        - -c
        - |
          echo | tee -a /host/runs /data/runs >>/runs
          [ `wc -l </host/runs` -gt 1 ] || exit 0
          grep -c ^ /host/runs /data/runs /runs
          echo end
          exec sleep 3000

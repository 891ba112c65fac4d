apiVersion: v1
kind: Pod
metadata:
  name: restart-on-failure
spec:
  restartPolicy: OnFailure
  volumes:
    - {name: restart-on-failure-data, emptyDir: {}}
    - {name: host, hostPath: {path: /run/pods/on-failure, type: DirectoryOrCreate}}
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: restart-on-failure-data, mountPath: /data}, {name: host, mountPath: /host}]
      command:
        - sh
        - -c
        - |
          echo | tee -a /host/runs /data/runs >>/runs
          [ `wc -l </host/runs` -gt 1 ] || exit 1
          grep -c ^ /host/runs /data/runs /runs
          echo end

apiVersion: v1
kind: Pod
metadata:
  name: liveness
spec:
  restartPolicy: Always
  terminationGracePeriodSeconds: 1
  volumes:
    - {name: liveness-data, emptyDir: {}}
    - {name: host, hostPath: {path: /run/pods/liveness, type: DirectoryOrCreate}}
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: liveness-data, mountPath: /data}, {name: host, mountPath: /host}]
      livenessProbe:
        exec: {command: [sh, -c, '! rm /host/sick']}
        periodSeconds: 1
        timeoutSeconds: 30
        failureThreshold: 1
      command:
        - sh
        - -c
        - |
          echo | tee -a /host/runs /data/runs >>/runs
          [ `wc -l </host/runs` -gt 1 ] || { touch /host/sick; exec sleep 3000; }
          grep -c ^ /host/runs /data/runs /runs
          echo end
          exec sleep 3000

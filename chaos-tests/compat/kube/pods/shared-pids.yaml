apiVersion: v1
kind: Pod
metadata:
  name: shared-pids
spec:
  restartPolicy: Always
  shareProcessNamespace: true
  containers:
    - name: main
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          until ps | grep -o 'sleep 123[4]'; do sleep 1; done
          read pid rest </proc/self/stat
          [ $pid = 1 ] || echo not PID 1
          echo end
          exec sleep 3000
    - name: other
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          exec sleep 1234

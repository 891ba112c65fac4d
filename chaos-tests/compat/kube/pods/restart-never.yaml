apiVersion: v1
kind: Pod
metadata:
  name: restart-never
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          echo end; exit 1

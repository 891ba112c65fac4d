apiVersion: v1
kind: Pod
metadata:
  name: user
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000, runAsNonRoot: true}
  containers:
    - name: main
      image: localhost/busybox:1
      securityContext: {runAsUser: 1234}
      command:
        - sh
        - -c
        - |
          echo "user `id -u`"
          echo "group `id -g`"
          echo groups `id -G | xargs -n 1 | sort -n`
          echo "home $HOME"
          echo end

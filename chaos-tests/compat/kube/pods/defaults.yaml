apiVersion: v1
kind: Pod
metadata:
  name: defaults
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          echo "user `id -u`"
          echo "group `id -g`"
          echo groups `id -G | xargs -n 1 | sort -n`
          hostname
          pwd
          umask
          grep -E '^(CapEff|NoNew)' /proc/self/status | tr '\t' ' '
          echo end

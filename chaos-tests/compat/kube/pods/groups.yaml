apiVersion: v1
kind: Pod
metadata:
  name: groups
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000, runAsGroup: 2000, supplementalGroups: [3000], fsGroup: 4000}
  volumes: [{name: groups-data, emptyDir: {}}]
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: groups-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          echo "user `id -u`"
          echo "group `id -g`"
          echo groups `id -G | xargs -n 1 | sort -n`
          touch /data/file
          stat -c '%n %a %u:%g' /data /data/file
          echo end

apiVersion: v1
kind: Pod
metadata:
  name: read-only
spec:
  restartPolicy: Never
  volumes: [{name: read-only-data, emptyDir: {}}]
  containers:
    - name: main
      image: localhost/busybox:1
      securityContext: {readOnlyRootFilesystem: true}
      volumeMounts: [{name: read-only-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          for dir in / /tmp /data /dev/shm; do
            touch $dir/new 2>/dev/null && echo "$dir writable" || echo "$dir read-only"
          done
          echo end

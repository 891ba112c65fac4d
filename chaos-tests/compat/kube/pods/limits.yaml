apiVersion: v1
kind: Pod
metadata:
  name: limits
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      resources:
        limits: {memory: 64Mi, cpu: 250m}
        requests: {memory: 32Mi, cpu: 100m}
      command:
        - sh
        - -c
        - |
          cd /sys/fs/cgroup
          cat memory.max cpu.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us 2>/dev/null
          echo end

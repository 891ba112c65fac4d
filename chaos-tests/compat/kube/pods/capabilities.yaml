apiVersion: v1
kind: Pod
metadata:
  name: capabilities
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      securityContext:
        capabilities: {drop: [ALL], add: [NET_ADMIN, CHOWN]}
        allowPrivilegeEscalation: false
        seccompProfile: {type: RuntimeDefault}
      command:
        - sh
        - -c
        - |
          grep -E '^(Cap|NoNew|Seccomp:)' /proc/self/status | tr '\t' ' '
          echo end

# What run-kubelet runs.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      imagePullSecrets: [{name: login}]
      securityContext: {seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: www, emptyDir: {}}]
      initContainers:
        - name: prepare
          image: 127.0.0.1:5000/busybox:1
          command: [sh, -c, echo prepared >/www/index.html]
          volumeMounts: [{name: www, mountPath: /www}]
      containers:
        - name: web
          image: 127.0.0.1:5000/busybox:1
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: app, key: password}}}]
          volumeMounts: [{name: www, mountPath: /www}]
          resources: {requests: {memory: 16Mi}, limits: {memory: 64Mi}}
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 10}
          livenessProbe: {exec: {command: [test, "!", -e, /tmp/sick]}, periodSeconds: 1, timeoutSeconds: 10}
        - name: sidecar
          image: 127.0.0.1:5000/busybox:1
          command: [sleep, "3000"]
---
apiVersion: batch/v1
kind: Job
metadata: {name: sum}
spec:
  template:
    spec:
      restartPolicy: Never
      shareProcessNamespace: true
      imagePullSecrets: [{name: login}]
      containers:
        - name: main
          image: 127.0.0.1:5000/busybox:1
          command: [sh, -c, 'grep -q pause /proc/1/cmdline && expr 40 + 2']
---
apiVersion: v1
kind: Pod
metadata: {name: hungry}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  imagePullSecrets: [{name: login}]
  containers:
    - name: main
      image: 127.0.0.1:5000/busybox:1
      command: [dd, if=/dev/zero, of=/dev/null, bs=200M, count=1]
      resources: {limits: {memory: 32Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: typo}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  imagePullSecrets: [{name: login}]
  containers:
    - name: main
      image: 127.0.0.1:5000/busybox:1
      command: [no-such-command]
---
apiVersion: v1
kind: Pod
metadata: {name: chatty}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  imagePullSecrets: [{name: login}]
  containers:
    - name: main
      image: 127.0.0.1:5000/busybox:1
      command: [sh, -c, 'while sleep 0.2; do seq 100; done']
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: gvisor}
handler: gvisor
---
apiVersion: v1
kind: Pod
metadata: {name: sandboxed}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  imagePullSecrets: [{name: login}]
  runtimeClassName: gvisor
  containers:
    - name: main
      image: 127.0.0.1:5000/busybox:1
      command: [sh, -c, 'dmesg | grep -o -m 1 gVisor']

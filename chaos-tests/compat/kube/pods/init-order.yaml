apiVersion: v1
kind: Pod
metadata:
  name: init-order
spec:
  restartPolicy: Never
  volumes: [{name: init-order-data, emptyDir: {}}]
  initContainers:
    - name: z
      image: localhost/busybox:1
      volumeMounts: [{name: init-order-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          sleep 1; echo first >>/data/order
    - name: a
      image: localhost/busybox:1
      volumeMounts: [{name: init-order-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          echo second >>/data/order
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: init-order-data, mountPath: /data}]
      command:
        - sh
        - -c
        - |
          cat /data/order
          echo end

apiVersion: v1
kind: Pod
metadata:
  name: localhost
spec:
  restartPolicy: Always
  hostname: pair
  containers:
    - name: main
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          until wget -qO- 127.0.0.1:8080/name 2>/dev/null; do sleep 1; done
          for kind in net ipc pid; do
            [ `wget -qO- localhost:8080/$kind` = `readlink /proc/self/ns/$kind` ] && echo "$kind shared" || echo "$kind private"
          done
          echo end
          exec sleep 3000
    - name: server
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          for kind in net ipc pid; do readlink /proc/self/ns/$kind >/tmp/$kind; done
          hostname >/tmp/name
          exec httpd -f -p 8080 -h /tmp

apiVersion: v1
kind: Pod
metadata:
  name: hosts
spec:
  restartPolicy: Never
  hostname: chosen
  hostAliases: [{ip: 192.0.2.1, hostnames: [one, two.test]}]
  containers:
    - name: main
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          hostname
          echo "$HOSTNAME"
          cat /etc/hostname | xargs
          for name in one two.test; do grep -w $name /etc/hosts | awk '{ print $1 }'; done
          ip address | grep -c "inet `hostname -i`/"
          echo end

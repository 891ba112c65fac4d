apiVersion: v1
kind: Pod
metadata:
  name: dns
spec:
  restartPolicy: Never
  dnsPolicy: None
  dnsConfig:
    nameservers: [192.0.2.53]
    searches: [a.test, b.test]
    options: [{name: ndots, value: '2'}, {name: edns0}]
  containers:
    - name: main
      image: localhost/busybox:1
      command:
        - sh
        - -c
        - |
          grep '^[a-z]' /etc/resolv.conf | sort
          echo end

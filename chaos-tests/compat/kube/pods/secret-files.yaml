apiVersion: v1
kind: Secret
metadata: {name: secret-files}
stringData: {text: hidden, Upper: x, empty: ""}
data: {binary: AP8K}
---
apiVersion: v1
kind: Secret
metadata: {name: secret-items}
stringData: {text: x, Upper: z, unused: u}
---
apiVersion: v1
kind: Pod
metadata:
  name: secret-files
spec:
  restartPolicy: Never
  volumes:
    - name: all
      secret: {secretName: secret-files}
    - name: some
      secret: {secretName: secret-items, defaultMode: 0440, items: [{key: text, path: a}, {key: Upper, path: b, mode: 0755}]}
  containers:
    - name: main
      image: localhost/busybox:1
      volumeMounts: [{name: all, mountPath: /all}, {name: some, mountPath: /some}]
      command:
        - sh
        - -c
        - |
          for file in /all/* /some/*; do echo "`stat -Lc '%n %a %u:%g' $file` `base64 $file`"; done
          dir=/all
          touch $dir/new 2>/dev/null && echo "$dir writable" || echo "$dir read-only"
          echo end

apiVersion: v1
kind: ConfigMap
metadata: {name: config-files}
data: {text: "$a {{b}}\n", Upper: x}
binaryData: {binary: AP8K}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-items}
data: {text: x, Upper: z, unused: u}
---
apiVersion: v1
kind: Pod
metadata:
  name: config-files
spec:
  restartPolicy: Never
  volumes:
    - name: all
      configMap: {name: config-files}
    - name: some
      configMap: {name: config-items, defaultMode: 0440, items: [{key: text, path: a}, {key: Upper, path: b, mode: 0755}]}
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

apiVersion: v1
kind: Secret
metadata: {name: expansion}
stringData: {key: hidden}
---
apiVersion: v1
kind: Pod
metadata:
  name: expansion
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:1
      env:
        - {name: T_A, value: a}
        - {name: T_EARLIER, value: $(T_A)}
        - {name: T_ESCAPED, value: $$(T_A)}
        - {name: T_LATER, value: $(T_SECRET)}
        - {name: T_SECRET, valueFrom: {secretKeyRef: {name: expansion, key: key}}}
        - {name: T_URL, value: 'db://$(T_SECRET)'}
      args: [$(T_A) $(T_SECRET) $(UNSET)]
      command:
        - sh
        - -c
        - |
          env | grep ^T_ | sort
          echo "$0"
          echo end

apiVersion: v1
kind: Pod
metadata:
  name: env
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/print:1
      env:
        - {name: T_EMPTY}
        - {name: T_TEXT, value: 'a=b "c" $d ${e} {{f}} ü'}
        - {name: T_TWICE, value: first}
        - {name: T_TWICE, value: second}
        - {name: T_REPLACED, value: pod}
      command:
        - sh
        - -c
        - |
          env | grep ^T_ | sort
          echo end
